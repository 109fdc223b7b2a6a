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

    /// The program called `name` in PATH.
    pub fn find(name: &str) -> Option<Tool> {
        let program = find_in_path(name)?;
        Some(Tool {
            program,
            args: Vec::new(),
        })
    }

    /// The program that an environment variable names; see [`Tool::if_installed`].
    ///
    /// # Panics
    /// If the variable is not set and `CI` is.
    pub fn from_variable(variable: &str) -> Option<Tool> {
        let program = std::env::var_os(variable).map(PathBuf::from);
        let program = report_if_missing(program, &format!("the program in {variable}"));
        let args = Vec::new();
        program.map(|program| Tool { program, args })
    }

    /// Returns the program `name`, such as redis-cli, from the directory of a Redis or Valkey server binary.
    pub fn next_to(peer: &Server, name: &str) -> Tool {
        Tool {
            program: peer.program().with_file_name(name),
            args: Vec::new(),
        }
    }

    /// Returns an example binary of this package; see [`Tool::if_installed`]. `cargo test` builds examples unless a
    /// test target is selected.
    ///
    /// # Panics
    /// If it is missing and `CI` is set.
    pub fn example(name: &str) -> Option<Tool> {
        let program = build::example(name);
        let args = Vec::new();
        let found = program.is_file().then_some(Tool { program, args });
        report_if_missing(found, &format!("the example {name}"))
    }

    /// Finds `name` in PATH. If it is missing, prints a notice and returns `None` so that the caller can skip its
    /// check.
    ///
    /// # Panics
    /// If it is missing and `CI` is set.
    pub fn if_installed(name: &str) -> Option<Tool> {
        report_if_missing(Tool::find(name), name)
    }

    /// Finds a Python interpreter that can import `modules`; see [`Tool::if_installed`].
    ///
    /// # Panics
    /// If there is none and `CI` is set.
    pub fn python_with(modules: &str) -> Option<Tool> {
        // Also try the system interpreter, which has the distribution's packages.
        let system = Tool {
            program: "/usr/bin/python3".into(),
            args: Vec::new(),
        };
        let candidates = Tool::find("python3").into_iter().chain([system]);
        let found = candidates
            .filter(|python| python.program.is_file())
            .find(|python| python.succeeds(&["-c", &format!("import {modules}")]));
        report_if_missing(found, &format!("Python with {modules}"))
    }

    /// Node.js with this package, if that is in a directory that NODE_PATH names; see [`Tool::if_installed`].
    ///
    /// # Panics
    /// If it is missing where `CI` is set.
    pub fn node_with(package: &str) -> Option<Tool> {
        let program = format!("require('{package}')");
        let found = Tool::find("node").filter(|node| node.succeeds(&["-e", &program]));
        report_if_missing(found, &format!("Node.js with {package}"))
    }

    /// Returns strace if it is permitted to trace; see [`Tool::if_installed`].
    ///
    /// # Panics
    /// If it is unusable and `CI` is set.
    pub fn strace_if_usable() -> Option<Tool> {
        let usable = Tool::find("strace").filter(|it| it.succeeds(&["-o", "/dev/null", "true"]));
        report_if_missing(usable, "strace with ptrace permission")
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

/// Passes through `found`, a program or kernel feature that a test needs. If it is `None`, prints a notice with
/// `description`.
///
/// # Panics
/// If it is `None` and `CI` is set, because CI must not skip a test.
pub fn report_if_missing<T>(found: Option<T>, description: &str) -> Option<T> {
    if found.is_none() {
        let missing = format!("{description} is not available: the checks that need it cannot run");
        assert!(std::env::var_os("CI").is_none(), "{missing}");
        eprintln!("{missing}");
    }
    found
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
