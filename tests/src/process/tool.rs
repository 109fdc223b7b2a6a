//! Runs third-party programs.

use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use super::build;
use super::server::{Server, find_in_path};
use super::spawn::spawn;
use super::wait_for;

/// How long a program may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A program and its first arguments.
#[derive(Debug, Clone)]
pub struct Tool {
    program: PathBuf,
    args: Vec<OsString>,
}

/// A program's exit status and output.
#[derive(Debug)]
pub struct Output {
    /// `None` if the program was killed at its time limit, as by [`Tool::run_for`].
    pub status: Option<ExitStatus>,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

/// A program that runs until this is dropped.
#[derive(Debug)]
pub struct BackgroundProcess(Child);

impl BackgroundProcess {
    /// Sends a signal, and waits for the program to exit.
    pub fn stop(mut self, signal: i32) -> Option<ExitStatus> {
        crate::sys::signal(self.0.id(), signal).ok()?;
        wait(&mut self.0, TIMEOUT)
    }

    pub fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Writes a line to the stdin of a program from [`Tool::start_with_output`].
    pub(crate) fn send_line(&self, line: &str) -> std::io::Result<()> {
        let mut stdin = self
            .0
            .stdin
            .as_ref()
            .ok_or(std::io::ErrorKind::BrokenPipe)?;
        writeln!(stdin, "{line}")
    }
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Tool {
    /// The `almandine` binary, for running its subcommands.
    pub fn almandine() -> Tool {
        Tool {
            program: build::almandine().into(),
            args: Vec::new(),
        }
    }

    /// The program at `path`.
    pub(crate) fn at(path: impl Into<PathBuf>) -> Tool {
        Tool {
            program: path.into(),
            args: Vec::new(),
        }
    }

    /// The program called `name` in PATH, if it is installed.
    pub(crate) fn find(name: &str) -> Option<Tool> {
        let program = find_in_path(name)?;
        Some(Tool {
            program,
            args: Vec::new(),
        })
    }

    /// The program that an environment variable names.
    ///
    /// # Panics
    /// If the variable is not set.
    pub fn from_variable(variable: &str) -> Tool {
        Tool::at(required(
            std::env::var_os(variable),
            &format!("the program in {variable}"),
        ))
    }

    /// Returns the program `name`, such as redis-cli, from the directory of a Redis or Valkey server binary.
    pub fn next_to(peer: &Server, name: &str) -> Tool {
        Tool {
            program: peer.program().with_file_name(name),
            args: Vec::new(),
        }
    }

    /// Returns an example binary of this package.
    ///
    /// # Panics
    /// If it has not been built.
    pub fn example(name: &str) -> Tool {
        let program = Some(build::example(name)).filter(|it| it.is_file());
        let what = format!("the example {name}, which `cargo test --workspace` builds,");
        Tool::at(required(program, &what))
    }

    /// The program called `name` in PATH.
    ///
    /// # Panics
    /// If it is missing.
    pub fn named(name: &str) -> Tool {
        required(Tool::find(name), name)
    }

    /// A Python interpreter that can import `modules`.
    ///
    /// # Panics
    /// If there is none.
    pub fn python_with(modules: &str) -> Tool {
        // Also try the system interpreter, which has the distribution's packages.
        let candidates = Tool::find("python3")
            .into_iter()
            .chain([Tool::at("/usr/bin/python3")]);
        let found = candidates
            .filter(|python| python.program.is_file())
            .find(|python| python.succeeds(&["-c", &format!("import {modules}")]));
        required(found, &format!("Python with {modules}"))
    }

    /// Node.js with this package, which must be in a directory that NODE_PATH names.
    ///
    /// # Panics
    /// If either is missing.
    pub fn node_with(package: &str) -> Tool {
        let program = format!("require('{package}')");
        let found = Tool::find("node").filter(|node| node.succeeds(&["-e", &program]));
        required(found, &format!("Node.js with {package}"))
    }

    /// Returns strace.
    ///
    /// # Panics
    /// If it is missing or not permitted to trace.
    pub fn strace() -> Tool {
        let usable = Tool::find("strace").filter(|it| it.succeeds(&["-o", "/dev/null", "true"]));
        required(usable, "strace with ptrace permission")
    }

    /// Returns `unshare` with these flags.
    ///
    /// # Panics
    /// If it is missing or not permitted to create the namespaces.
    pub fn unshare(flags: &[&str]) -> Tool {
        let unshare = Tool::named("unshare").args(flags);
        let usable = Some(unshare).filter(|it| it.succeeds(&["true"]));
        required(usable, "permission to create namespaces")
    }

    /// Returns whether the program exits successfully with `args`.
    fn succeeds(&self, args: &[&str]) -> bool {
        let trial = self.clone().args(args.iter().copied()).run(b"");
        trial.succeeded()
    }

    /// Runs the program with only these space-separated `NAME=VALUE` variables.
    pub fn with_environment(self, variables: &str) -> Tool {
        Tool::at("env")
            .args(["-i"])
            .args(variables.split(' '))
            .args([self.program])
            .args(self.args)
    }

    /// Adds arguments.
    pub fn args<A: Into<OsString>>(mut self, args: impl IntoIterator<Item = A>) -> Tool {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Starts the program and discards its output.
    ///
    /// # Panics
    /// If it does not start.
    pub(super) fn start(&self) -> Child {
        let mut command = Command::new(&self.program);
        command
            .args(&self.args)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        spawn(command, None).unwrap_or_else(|error| panic!("{self:?} does not start: {error}"))
    }

    /// Starts the program and appends its output to `log`. Dropping the result kills it.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_with_log(&self, log: &Path) -> BackgroundProcess {
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(log)
                .expect("open the log")
        };
        let mut command = Command::new(&self.program);
        command
            .args(&self.args)
            .stdin(Stdio::null())
            .stdout(log())
            .stderr(log());
        BackgroundProcess(
            spawn(command, None).unwrap_or_else(|error| panic!("{self:?} does not start: {error}")),
        )
    }

    /// Starts the program and passes each line of its stdout to `on_line`. Dropping the result kills it.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_with_output(
        &self,
        mut on_line: impl FnMut(&str) + Send + 'static,
    ) -> BackgroundProcess {
        let mut command = Command::new(&self.program);
        command
            .args(&self.args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child =
            spawn(command, None).unwrap_or_else(|error| panic!("{self:?} does not start: {error}"));
        let lines = child.stdout.take().map(BufReader::new);
        std::thread::spawn(move || {
            for line in lines.into_iter().flat_map(BufRead::lines) {
                // Treat a read error as the end of the output.
                let Ok(line) = line else { return };
                on_line(&line);
            }
        });
        BackgroundProcess(child)
    }

    /// Runs the program to completion with `input` on stdin.
    ///
    /// # Panics
    /// If it does not start or times out.
    pub fn run(&self, input: &[u8]) -> Output {
        let run = self.run_at_most(input, TIMEOUT);
        assert!(run.status.is_some(), "{self:?} timed out: {run:?}");
        run
    }

    /// Runs the program for at most `time`, then kills it.
    ///
    /// # Panics
    /// If it does not start.
    pub fn run_for(&self, time: Duration) -> Output {
        self.run_at_most(b"", time)
    }

    fn run_at_most(&self, input: &[u8], time: Duration) -> Output {
        let mut command = Command::new(&self.program);
        command
            .args(&self.args)
            // Ignore the user's redis-cli configuration.
            .env("REDISCLI_RCFILE", "/dev/null")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child =
            spawn(command, None).unwrap_or_else(|error| panic!("{self:?} does not start: {error}"));
        let out = read(child.stdout.take());
        let err = read(child.stderr.take());
        let (stdin, input) = (child.stdin.take(), input.to_vec());
        let written = std::thread::spawn(move || {
            // A program that ends before it has read everything is judged by its output.
            let _ = stdin.map(|mut stdin| stdin.write_all(&input));
        });
        let status = wait(&mut child, time);
        let join = |thread: JoinHandle<Vec<u8>>| {
            let bytes = thread.join().expect("reading does not panic");
            String::from_utf8_lossy(&bytes).into_owned()
        };
        written.join().expect("writing does not panic");
        Output {
            status,
            out: join(out),
            err: join(err),
        }
    }
}

impl Output {
    /// Returns whether the program exited with code 0.
    pub fn succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.success())
    }

    /// Returns stdout.
    ///
    /// # Panics
    /// If the program failed or wrote to stderr.
    #[track_caller]
    pub fn success(self) -> String {
        let succeeded = self.succeeded();
        assert!(succeeded && self.err.is_empty(), "{self:?}");
        self.out
    }
}

/// Returns `found`, a program or permission that a test needs. Such a test is marked as ignored, with the reason.
///
/// # Panics
/// If it is `None`, so that a test that is asked to run never passes without its checks.
pub(crate) fn required<T>(found: Option<T>, description: &str) -> T {
    found.unwrap_or_else(|| panic!("{description} is not available; see tests/README.md"))
}

fn read(stream: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        // Treat a read error as the end of the output.
        let _ = stream.map(|mut stream| stream.read_to_end(&mut bytes));
        bytes
    })
}

/// Waits for `child` to exit, and kills it after `time`.
fn wait(child: &mut Child, time: Duration) -> Option<ExitStatus> {
    let poll_exit = || child.try_wait().expect("a child can be waited for");
    let status = wait_for(time, poll_exit);
    if status.is_some() {
        return status;
    }
    // It may have ended meanwhile.
    let _ = child.kill();
    let _ = child.wait();
    None
}
