//! The padding at the end of the AOF is never taken for data or for damage.

use std::fs;

use almandine_tests::process::{Directory, TestNode, Tool};
use almandine_tests::resp::Value;

const ARGS: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

fn is_padded(dir: &Directory) -> bool {
    let files = fs::read_dir(dir.path("appendonlydir")).expect("a directory");
    let mut contents = files.map(|file| fs::read(file.expect("a file").path()));
    contents.any(|bytes| bytes.is_ok_and(|it| it.ends_with(b"~\0~\0")))
}

/// Pushes elements until the AOF has padding, and returns the length of the list.
fn write_until_padded(node: &TestNode, dir: &Directory) -> Value {
    let (mut client, element) = (node.client(), "x".repeat(200));
    for _ in 0..1000 {
        let length = client.call(&["RPUSH", "list", &element]).expect("a reply");
        if is_padded(dir) {
            return length;
        }
    }
    panic!("the AOF has no padding");
}

#[test]
fn a_killed_node_loads_every_write_before_its_padding_without_a_warning() {
    let dir = Directory::new();
    let mut expected = Value::Integer(0);
    for _ in 0..3 {
        let mut node = TestNode::start_in(&dir, &ARGS);
        assert_eq!(node.client().line("LLEN list").expect("a reply"), expected);
        expected = write_until_padded(&node, &dir);
        node.kill();
        let check = Tool::almandine().args(["check"]);
        let check = check.args([dir.path("appendonlydir")]);
        check.run(b"").success();
    }
}

#[test]
fn a_running_node_can_reload_its_padded_aof_and_continue_it() {
    let dir = Directory::new();
    let args = [&ARGS[..], &["--enable-debug-command", "yes"]].concat();
    let mut node = TestNode::start_in(&dir, &args);
    write_until_padded(&node, &dir);
    let reloaded = node.client().line("DEBUG LOADAOF").expect("a reply");
    assert!(!reloaded.is_error(), "{reloaded:?}");
    let length = write_until_padded(&node, &dir);
    node.kill();
    let node = TestNode::start_in(&dir, &ARGS);
    assert_eq!(node.client().line("LLEN list").expect("a reply"), length);
}

#[test]
fn a_stop_leaves_no_padding_even_if_the_aof_was_turned_off() {
    for appendonly in ["yes", "no"] {
        let dir = Directory::new();
        let mut node = TestNode::start_in(&dir, &ARGS);
        write_until_padded(&node, &dir);
        let mut client = node.client();
        let changed = client.call(&["CONFIG", "SET", "appendonly", appendonly]);
        assert!(!changed.expect("a reply").is_error());
        client.line("SHUTDOWN NOSAVE").expect_err("the node stops");
        assert!(node.wait_for_exit().is_some_and(|it| it.success()));
        assert!(!is_padded(&dir), "appendonly {appendonly}");
    }
}
