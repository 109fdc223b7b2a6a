//! The destinations and formats of the log.

use std::io::Write;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::process::Stdio;
use std::{fs, iter};

use almandine_tests::process::{Directory, wait};

use super::process::{Node, spawn};

const SYSLOG: &str =
    "syslog-enabled yes\nsyslog-socket syslog.sock\nsyslog-ident cache\nsyslog-facility local3\n";

fn listen(node: &Node) -> UnixDatagram {
    let socket = UnixDatagram::bind(node.dir.path("syslog.sock")).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket
}

/// Makes the node log a notice and a warning.
fn change_parameter(node: &mut Node, value: u32) {
    assert_eq!(
        node.call(&format!("CONFIG SET list-compress-depth {value}")),
        "+OK\r\n"
    );
}

/// Causes messages until syslog receives one with `priority` that contains `text`.
fn wait_for_message(node: &mut Node, socket: &UnixDatagram, priority: u8, text: &str) {
    let header = format!("<{priority}>cache[{}]: ", node.pid());
    let (mut buffer, mut round) = ([0; 4096], 0);
    wait(text, || {
        round += 1;
        change_parameter(node, round);
        iter::from_fn(|| {
            let len = socket.recv(&mut buffer).ok()?;
            Some(String::from_utf8_lossy(&buffer[..len]).into_owned())
        })
        .any(|it| it.starts_with(&header) && it.contains(text))
    });
}

#[test]
fn syslog_daemon_may_start_late_and_restart() {
    let mut node = Node::start(SYSLOG, &[], &[], "");
    assert!(node.log().contains("Cannot reach syslog at syslog.sock"));
    for (priority, text) in [(156, "Dropped messages"), (157, "list-compress-depth")] {
        let socket = listen(&node);
        wait_for_message(&mut node, &socket, priority, text);
        fs::remove_file(node.dir.path("syslog.sock")).unwrap();
    }
}

#[test]
fn full_syslog_socket_does_not_stall_the_node() {
    let mut node = Node::start(SYSLOG, &[], &[], "");
    let socket = listen(&node);
    wait_for_message(&mut node, &socket, 156, "Dropped messages");
    let fill = || {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        iter::from_fn(|| sender.send_to(b"x", node.dir.path("syslog.sock")).ok()).count()
    };
    // One sender's buffer may be smaller than the queue.
    wait("the queue is full", || fill() == 0);
    for name in ["lfu-log-factor", "lfu-decay-time"] {
        assert_eq!(node.call(&format!("CONFIG SET {name} 7")), "+OK\r\n");
        wait("the main log continues", || node.log().contains(name));
    }
    wait_for_message(&mut node, &socket, 156, "Dropped messages");
}

#[test]
fn logfmt_quotes_values() {
    let node = Node::start("log-format logfmt\n", &[("ALMANDINE_A\"\nB", "1")], &[], "");
    let log = node.log();
    assert!(log.starts_with("timestamp="), "{log}");
    assert!(
        log.contains(r#" level=WARN message="Ignoring ALMANDINE_A\"\u000aB, "#),
        "{log}"
    );
}

#[test]
fn the_log_goes_to_stdout_by_default() {
    let dir = Directory::new();
    let [path, socket] = ["", "node.sock"].map(|name| dir.path(name).display().to_string());
    let args = ["--port", "0", "--dir", &path, "--unixsocket", &socket];
    let child = spawn(&[], &args, "", Stdio::piped());
    wait("the socket", || UnixStream::connect(&socket).is_ok());
    let mut stream = UnixStream::connect(&socket).unwrap();
    stream.write_all(b"SHUTDOWN NOSAVE\r\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(" INFO "),
        "{output:?}"
    );
    assert!(output.stderr.is_empty(), "{output:?}");
}
