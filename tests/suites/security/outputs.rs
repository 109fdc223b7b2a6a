//! Logs that go to inherited descriptors, and to journald.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use almandine_tests::process::build::almandine;
use almandine_tests::process::{Directory, Tool, wait_for};

use super::TIMEOUT;
use crate::fixture::path;

/// A socket cannot be opened through its path, like the pipe of another user, and systemd passes one as stdout.
#[test]
fn both_logs_reach_an_inherited_socket() {
    for name in [
        "/dev/stdout",
        "/dev/stderr",
        "/dev/fd/1",
        "/proc/self/fd/2",
        "link",
    ] {
        let (dir, (mut ours, theirs)) = (Directory::new(), UnixStream::pair().expect("sockets"));
        symlink("/dev/stdout", dir.path("link")).expect("create the link");
        let output = || OwnedFd::from(theirs.try_clone().expect("a descriptor"));
        let mut node = Command::new(almandine())
            .args(["--port", "0", "--unixsocket", "socket", "--save", ""])
            .args(["--logfile", name, "--audit-log", name])
            .current_dir(dir.path(""))
            .stdin(Stdio::null())
            .stdout(output())
            .stderr(output())
            .spawn()
            .expect("start the node");
        drop(theirs);
        let has_flushed = wait_for(TIMEOUT, || flush(&path(&dir, "socket")));
        let _ = almandine_tests::sys::signal(node.id(), libc::SIGTERM);
        let mut text = String::new();
        ours.read_to_string(&mut text).expect("read the output");
        node.wait().expect("an exit status");
        assert!(has_flushed.is_some(), "{name}: {text}");
        assert!(
            text.contains(r#""flushall""#) && text.contains("INFO"),
            "{name}: {text}"
        );
    }
}

/// systemd opens the file of `StandardOutput=file:` at its start, and does not truncate it.
#[test]
fn records_are_appended_to_an_inherited_file() {
    let dir = Directory::new();
    fs::write(dir.path("output"), "an earlier record\n").expect("write the file");
    let output = File::options().write(true).open(dir.path("output"));
    let mut node = Command::new(almandine())
        .args(["--port", "0", "--unixsocket", "socket", "--save", ""])
        .args(["--logfile", "log", "--audit-log", "/dev/stdout"])
        .current_dir(dir.path(""))
        .stdin(Stdio::null())
        .stdout(output.expect("open the file"))
        .spawn()
        .expect("start the node");
    wait_for(TIMEOUT, || flush(&path(&dir, "socket")));
    let _ = almandine_tests::sys::signal(node.id(), libc::SIGTERM);
    node.wait().expect("an exit status");
    let text = fs::read_to_string(dir.path("output")).expect("read the file");
    assert!(
        text.starts_with("an earlier record\n") && text.contains(r#""flushall""#),
        "{text}"
    );
}

fn flush(socket: &str) -> Option<()> {
    let (mut client, mut reply) = (UnixStream::connect(socket).ok()?, [0; 3]);
    client.write_all(b"FLUSHALL\r\n").ok()?;
    client.read_exact(&mut reply).ok()?;
    (&reply == b"+OK").then_some(())
}

#[test]
fn a_descriptor_that_is_not_an_inherited_output_is_refused() {
    for (name, reason) in [
        ("/dev/fd/0", "not open for writing"),
        ("/dev/fd/987", "not inherited"),
    ] {
        let output = Tool::almandine()
            .args(["--check-config", "--audit-log", name])
            .run(b"");
        assert!(
            !output.succeeded() && format!("{output:?}").contains(reason),
            "{output:?}"
        );
    }
}

/// Some versions of systemd take 0 for the default limit.
#[test]
fn the_unit_has_a_log_rate_limit_that_no_node_reaches() {
    let unit = include_str!("../../../deploy/almandine.service").lines();
    let limits = Vec::from_iter(unit.filter(|it| it.starts_with("LogRateLimit")));
    assert_eq!(
        limits,
        ["LogRateLimitIntervalSec=1s", "LogRateLimitBurst=10000000"]
    );
}
