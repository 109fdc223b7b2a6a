//! End-to-end tests of `almandine dev`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use almandine_tests::process::{Directory, wait};
use almandine_tests::resp::{Client, Value};

use crate::command_line::process::{almandine, almandine_in};

/// A running `almandine dev` process.
struct Dev {
    child: Child,
    port: u16,
    /// Lines printed at startup.
    output: Vec<String>,
    /// Later lines.
    events: Receiver<String>,
}

/// Returns the first of `count` consecutive free ports whose bus ports are also free. Each call returns a different
/// range.
pub(crate) fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = 11_000 + (std::process::id() % 1000) as u16;
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let are_free = |first: &u16| {
        (*first..first + 32).all(almandine_probe::reserve_port)
            && (*first..first + count).all(|port| is_free(port) && is_free(port + 10_000))
    };
    // The gap covers the ports that `dev` probes when it suggests another range.
    let candidates = std::iter::repeat_with(|| start + NEXT.fetch_add(32, Ordering::SeqCst));
    let first = candidates.take(250).find(are_free);
    first.expect("some ports are free")
}

impl Dev {
    fn start(dir: &Directory, args: &[&str], nodes: u16) -> Dev {
        // Each node also has an HTTP port, and the witness has two ports.
        let port = free_ports(2 * nodes + 2);
        let mut child = Command::new(almandine_tests::process::build::almandine())
            .args(["dev", "--port", &port.to_string(), "--dir"])
            .arg(dir.path("nodes"))
            .args(args)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut output = Vec::new();
        let (sender, events) = mpsc::channel();
        std::thread::spawn(move || {
            lines
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        while let Ok(line) = events.recv() {
            output.push(line);
            if output.last().unwrap().starts_with("Ctrl-C") {
                return Dev {
                    child,
                    port,
                    output,
                    events,
                };
            }
        }
        panic!("{output:?}: {:?}", child.wait());
    }

    /// Connects to the port that ends the printed line with this label.
    fn connect(&self, label: &str) -> Client {
        let line = self.output.iter().find(|it| it.trim().starts_with(label));
        let port: u16 = line
            .unwrap()
            .rsplit([':', ' '])
            .next()
            .unwrap()
            .parse()
            .unwrap();
        assert!((self.port..self.port + 14).contains(&port));
        Client::connect(([127, 0, 0, 1], port).into()).unwrap()
    }

    /// Waits until each of `texts` has been printed.
    fn expect_events(&self, texts: &[&str]) {
        let mut printed = String::new();
        while !texts.iter().all(|text| printed.contains(text)) {
            let line = self.events.recv_timeout(Duration::from_secs(60));
            printed += &line.unwrap_or_else(|_| panic!("expected {texts:?} in {printed}"));
        }
    }

    fn kill_as_suggested(&self) {
        let mut lines = self.output.iter();
        let kill = lines.find_map(|line| line.strip_prefix("  fail over"));
        let killed = Command::new("sh").args(["-c", kill.unwrap()]).status();
        assert!(killed.unwrap().success());
    }

    fn interrupt(mut self) {
        let kill = format!("kill -INT {}", self.child.id());
        let status = Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(status.success());
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
        wait("the nodes have exited", || {
            TcpStream::connect(("127.0.0.1", self.port)).is_err()
        });
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn group_accepts_writes_and_keeps_files() {
    let dir = Directory::new();
    let dev = Dev::start(&dir, &[], 3);
    assert!(
        dev.output[0].contains("'mymaster' (1 primary, 2 replicas, 1 witness) is ready"),
        "{:?}",
        dev.output
    );
    assert_eq!(
        dev.connect("connect").line("SET kept 1").unwrap(),
        Value::ok()
    );
    let page = TcpStream::connect(("127.0.0.1", dev.port + 3));
    assert!(page.is_ok(), "{:?}", dev.output);
    dev.interrupt();
    assert_eq!(fs::read_dir(dir.path("nodes")).unwrap().count(), 4);
}

#[test]
fn cluster_accepts_writes() {
    let dir = Directory::new();
    let dev = Dev::start(&dir, &["--cluster"], 6);
    let reply = dev.connect("url").line("MSET a 1 b 2 c 3");
    assert_eq!(reply.unwrap(), Value::ok());
    dev.interrupt();
}

#[test]
fn rejects_invalid_flags() {
    let run = almandine(&["dev", "--nodes", "7"]);
    assert_eq!(run.code, 2);
    assert!(run.err.contains("--nodes"), "{}", run.err);
}

#[test]
fn shows_a_failover_and_an_exit() {
    let dir = Directory::new();
    let dev = Dev::start(&dir, &[], 3);
    wait("the failover is accepted", || {
        dev.connect("primary").line("FAILOVER").unwrap() == Value::ok()
    });
    dev.expect_events(&["is now primary (in place of port", "replicates from port"]);
    dev.kill_as_suggested();
    dev.expect_events(&["has exited"]);
    dev.interrupt();
}

#[test]
fn a_client_of_the_url_outlives_the_suggested_kill() {
    let dir = Directory::new();
    let dev = Dev::start(&dir, &[], 3);
    let mut client = dev.connect("url");
    assert_eq!(client.line("INCR visits").unwrap(), Value::Integer(1));
    dev.kill_as_suggested();
    assert_eq!(client.line("INCR visits").unwrap(), Value::Integer(2));
    dev.expect_events(&["is now primary (in place of port"]);
    dev.interrupt();
}

#[test]
fn reports_a_taken_client_http_or_bus_port() {
    let dir = Directory::new();
    for offset in [1, 3, 7, 10_002] {
        let first = free_ports(8);
        let mut listener = None;
        // A child that another test is spawning may briefly hold a copy of the socket that probed this port.
        wait("the port is bound", || {
            listener = TcpListener::bind(("127.0.0.1", first + offset)).ok();
            listener.is_some()
        });
        let run = almandine_in(
            &dir,
            &["dev", "--dir", "nodes", "--port", &first.to_string()],
        );
        assert_eq!((run.code, run.out.as_str()), (1, ""));
        for text in [&(first + offset).to_string(), "in use", "use --port "] {
            assert!(run.err.contains(text), "{}", run.err);
        }
        assert!(!dir.path("nodes").exists());
    }
}
