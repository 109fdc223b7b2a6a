//! Runs the binary with only the flags, files and variables that a test names.

use std::io::{Read, Write};
use std::ops::Deref;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use almandine_probe::NodeProcess;
use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, wait_with};

/// Timeout for a reply, generous enough for a busy host.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Exit code and output of a finished process.
pub(crate) struct RunOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// Runs the binary to completion.
pub(crate) fn almandine(args: &[&str]) -> RunOutput {
    almandine_with(&[], args, "")
}

/// Runs the binary to completion with the given environment and stdin.
pub(crate) fn almandine_with(
    environment: &[(&str, &str)],
    args: &[&str],
    input: &str,
) -> RunOutput {
    let child = spawn(environment, args, input, Stdio::piped());
    decode(child.wait_with_output().unwrap())
}

/// Runs the binary to completion with `dir` as its working directory.
pub(crate) fn almandine_in(dir: &Directory, args: &[&str]) -> RunOutput {
    decode(
        command()
            .args(args)
            .current_dir(dir.path(""))
            .output()
            .unwrap(),
    )
}

fn decode(output: Output) -> RunOutput {
    RunOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Spawns the binary and discards its stdout.
pub(crate) fn run(environment: &[(&str, &str)], args: &[&str]) -> Child {
    spawn(environment, args, "", Stdio::null())
}

fn command() -> Command {
    NodeProcess::command(almandine_tests::process::build::almandine(), &[])
}

pub(crate) fn spawn(environment: &[(&str, &str)], args: &[&str], input: &str, out: Stdio) -> Child {
    let mut child = command()
        .args(args)
        .envs(environment.iter().copied())
        .stdin(Stdio::piped())
        .stdout(out)
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    // The process may have closed stdin without reading it.
    let _ = stdin.write_all(input.as_bytes());
    child
}

/// A node that has only the parameters of its test, and a connection to its Unix socket that returns raw replies.
pub(crate) struct Node {
    process: ServerProcess,
    stream: UnixStream,
    pub(crate) dir: Directory,
}

impl Deref for Node {
    type Target = ServerProcess;

    fn deref(&self) -> &ServerProcess {
        &self.process
    }
}

impl Node {
    /// Starts a node in a new directory with `file` as its `node.conf`, and waits until it replies.
    pub(crate) fn start(
        file: &str,
        environment: &[(&str, &str)],
        args: &[&str],
        input: &str,
    ) -> Self {
        let dir = Directory::new();
        dir.write("node.conf", file);
        Node::run(
            Node::builder(&dir)
                .environment(environment)
                .args(args)
                .input(input),
            dir,
        )
    }

    /// Stops the node with SIGTERM and restarts it from the same config file.
    pub(crate) fn restart(node: Node) -> Node {
        Node::restart_after(node, libc::SIGTERM, Some(0))
    }

    /// Stops the node with `signal`, checks its exit code and restarts it without the test's arguments.
    pub(crate) fn restart_after(mut node: Node, signal: i32, code: Option<i32>) -> Node {
        node.signal(signal);
        assert_eq!(node.exit_code(), code, "signal {signal}");
        Node::run(
            Node::builder(&node.dir).port(node.address().port()),
            node.dir,
        )
    }

    fn builder(dir: &Directory) -> ServerBuilder {
        ServerBuilder::new(Server::Almandine)
            .without_test_settings()
            .dir(dir)
            .config_file(dir.path("node.conf"))
            .args(["--unixsocket"])
            .args([dir.path("node.sock")])
    }

    fn run(builder: ServerBuilder, dir: Directory) -> Self {
        let process = builder.run().unwrap_or_else(|error| panic!("{error}"));
        let stream = UnixStream::connect(dir.path("node.sock")).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Node {
            process,
            stream,
            dir,
        }
    }

    /// Sends an inline command without waiting for a reply.
    pub(crate) fn send(&mut self, line: &str) {
        write!(self.stream, "{line}\r\n").unwrap();
    }

    /// Sends an inline command and returns its one-line reply. Works for clients that may not run PING.
    pub(crate) fn call_single_line(&mut self, line: &str) -> String {
        self.send(line);
        let reply = self.read_until(|reply| reply.ends_with(b"\r\n"));
        String::from_utf8(reply).unwrap()
    }

    /// Sends an inline command and returns the raw reply, retrying on LOADING.
    pub(crate) fn call(&mut self, line: &str) -> String {
        const END: &[u8] = b"+PONG\r\n";
        const LOADING: &[u8] = b"-LOADING Redis is loading the dataset in memory\r\n";
        let attempt = || {
            write!(self.stream, "{line}\r\nPING\r\n").unwrap();
            let reply = self.read_until(|replies| {
                // While loading, the PING that marks the end of the reply also gets LOADING.
                let is_second = replies.len() > LOADING.len();
                replies.ends_with(END) || (is_second && replies.ends_with(LOADING))
            });
            if reply.starts_with(LOADING) {
                return None;
            }
            Some(String::from_utf8(reply.strip_suffix(END)?.to_vec()).unwrap())
        };
        wait_with("the end of the load", attempt, String::new)
    }

    fn read_until(&mut self, is_complete: impl Fn(&[u8]) -> bool) -> Vec<u8> {
        let mut reply = Vec::new();
        while !is_complete(&reply) {
            let mut bytes = [0; 4096];
            let count = self.stream.read(&mut bytes).unwrap();
            assert!(count > 0, "the node has closed the connection");
            reply.extend_from_slice(&bytes[..count]);
        }
        reply
    }

    /// Returns a parameter's value from CONFIG GET.
    pub(crate) fn get(&mut self, name: &str) -> String {
        let reply = self.call(&format!("CONFIG GET {name}"));
        reply.split("\r\n").nth(4).unwrap_or_default().to_owned()
    }

    /// Waits for the node to exit and returns its exit code.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        let status = self.process.wait_for_exit();
        status.expect("node did not exit").code()
    }
}
