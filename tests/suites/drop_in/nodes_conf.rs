//! Removing `nodes.conf`, which is how scripts reset a Redis node.

use std::fs;
use std::time::Duration;

use almandine_probe::free_port;
use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, wait_until};
use almandine_tests::resp::Value;

use super::link;

fn call(node: &ServerProcess, line: &str) -> Value {
    node.client().line(line).unwrap()
}

fn start(dir: &Directory, name: &str) -> ServerProcess {
    let bus_port = free_port().unwrap().to_string();
    let builder = ServerBuilder::new(Server::AlmandineAt(link(dir, name))).dir(dir);
    let builder = builder.args(["--cluster-enabled", "yes", "--appendonly", "yes"]);
    builder.args(["--cluster-port", &bus_port]).run().unwrap()
}

/// A change is committed only after a missing file has been written.
fn add_slots(node: &ServerProcess, range: &str) {
    let reply = call(node, &format!("CLUSTER ADDSLOTSRANGE {range}"));
    assert_eq!(reply, Value::ok());
}

/// Returns whether the node has a new ID afterwards.
fn restart_without(node: &mut ServerProcess, file: &str) -> bool {
    let before = call(node, "CLUSTER MYID");
    node.kill();
    fs::remove_file(node.dir().join(file)).unwrap();
    node.restart(&[]);
    call(node, "CLUSTER MYID") != before
}

#[test]
fn removal_resets_a_redis_server_and_keeps_its_keys() {
    let dir = Directory::new();
    let mut node = start(&dir, "redis-server");
    add_slots(&node, "0 16383");
    let is_written = || call(&node, "SET k v") == Value::ok();
    assert!(wait_until(Duration::from_secs(60), is_written));
    // The removal must count after a short run too.
    node.restart(&[]);
    assert!(restart_without(&mut node, "nodes.conf"));
    assert_eq!(call(&node, "DBSIZE"), Value::Integer(1));
    let mut names = fs::read_dir(node.dir())
        .unwrap()
        .map(|it| it.unwrap().file_name());
    assert!(names.any(|it| it.to_string_lossy().starts_with("nodes.db.old-")));
}

#[test]
fn removal_keeps_the_identity_under_our_own_name() {
    let dir = Directory::new();
    let mut node = start(&dir, "almandine");
    add_slots(&node, "0 0");
    assert!(!restart_without(&mut node, "nodes.conf"));
    assert!(node.log().contains("--clean-cluster-config"));
}

#[test]
fn a_file_with_a_new_name_does_not_count_as_removed() {
    let dir = Directory::new();
    let mut node = start(&dir, "valkey-server");
    add_slots(&node, "0 0");
    let id = call(&node, "CLUSTER MYID");
    node.restart(&["--cluster-config-file", "nodes.cfg"]);
    assert_eq!(call(&node, "CLUSTER MYID"), id);
    add_slots(&node, "1 1");
    assert!(restart_without(&mut node, "nodes.cfg"));
}

#[test]
fn a_file_that_could_not_be_written_does_not_count_as_removed() {
    let dir = Directory::new();
    let mut node = start(&dir, "redis-server");
    add_slots(&node, "0 0");
    let id = call(&node, "CLUSTER MYID");
    // A directory takes the name of the temporary file, as soon as no export is using it.
    let temporary = dir.path(&format!("nodes.conf.{}.tmp", node.pid()));
    assert!(wait_until(Duration::from_secs(60), || fs::create_dir(
        &temporary
    )
    .is_ok()));
    fs::remove_file(dir.path("nodes.conf")).unwrap();
    call(&node, "CLUSTER SAVECONFIG");
    add_slots(&node, "1 1");
    node.restart(&[]);
    assert_eq!(call(&node, "CLUSTER MYID"), id);
}
