//! The process list shows the command line of a node or a tool, but none of its secrets.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use almandine_probe::free_port;
use almandine_tests::process::{Directory, TestNode, Tool, build, wait_until};
use almandine_tests::resp::Value;
use almandine_tests::sys;

use super::TIMEOUT;

fn command_line(pid: impl ToString) -> String {
    let path = Path::new("/proc").join(pid.to_string()).join("cmdline");
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).replace('\0', " ")
}

#[test]
fn node_uses_the_secrets_that_it_masks() {
    let line = "--requirepass first-s3cret --masterauth=second-s3cret --user bob on >third-s3cret +@all --hz 20";
    let node = TestNode::start_with(&Vec::from_iter(line.split(' ')));
    let shown = command_line(node.pid());
    let expected = "--requirepass ************ --masterauth=************* --user bob on >************ +@all --hz 20";
    assert!(shown.contains(expected), "{shown}");
    let mut client = node.client();
    for login in ["AUTH first-s3cret", "AUTH bob third-s3cret"] {
        assert_eq!(client.line(login).unwrap(), Value::ok());
    }
    let setting = client.line("CONFIG GET masterauth").unwrap().elements();
    assert_eq!(setting.unwrap()[1], Value::bulk("second-s3cret"));
}

#[test]
fn daemon_masks_its_secrets() {
    let (dir, port) = (Directory::new(), free_port().unwrap());
    let line =
        format!("--port {port} --requirepass s3cret --daemonize yes --pidfile pid --logfile log");
    let daemon = Tool::almandine().args(line.split(' ')).args(["--dir"]);
    let started = daemon.args([dir.path("")]).run(b"");
    assert!(started.succeeded(), "{started:?}");
    let pid = fs::read_to_string(dir.path("pid")).unwrap();
    let shown = command_line(pid.trim());
    sys::signal(pid.trim().parse().unwrap(), libc::SIGKILL).unwrap();
    assert!(shown.contains(&line.replace("s3cret", "******")), "{shown}");
}

#[test]
fn tools_log_in_with_the_passwords_that_they_mask() {
    let (dir, node) = (
        Directory::new(),
        TestNode::start_with(&["--requirepass", "s3cret"]),
    );
    let (ours, alias) = (build::almandine(), dir.path("redis-cli"));
    symlink(ours, &alias).unwrap();
    let (address, port) = (node.address(), node.address().port());
    let mut client = node.client();
    assert_eq!(client.line("AUTH s3cret").unwrap(), Value::ok());
    let logins = [
        (ours, format!("cli -p {port} --password s3cret")),
        (ours, format!("cli -n redis://s3cret@{address}")),
        (&alias, format!("-p {port} -a s3cret")),
    ];
    for (number, (program, login)) in logins.into_iter().enumerate() {
        let line = format!("{login} SUBSCRIBE channel-{number}");
        let tool = Tool::named("env").args([program]).args(line.split(' '));
        let tool = tool.start_with_log(&dir.path("log"));
        let publish = format!("PUBLISH channel-{number} hello");
        let has_subscribed = || client.line(&publish).unwrap() == Value::Integer(1);
        assert!(wait_until(TIMEOUT, has_subscribed), "{line}");
        let shown = command_line(tool.pid());
        assert!(shown.contains(&line.replace("s3cret", "******")), "{shown}");
    }
}
