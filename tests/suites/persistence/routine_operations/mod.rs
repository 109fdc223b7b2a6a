//! Routine operations leave a node's snapshot, append-only file and backups intact.

mod compressed;
mod continuity;
mod flush;
mod loading;
mod locks;
mod module_blocks;

use std::time::Duration;

use almandine_tests::process::{ServerProcess, wait_for_field, wait_until};
use almandine_tests::resp::{Client, Value, info_field};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a command that must succeed.
#[track_caller]
fn ok(client: &mut Client, line: &str) -> Value {
    let reply = client.line(line).expect("a reply");
    assert!(!reply.is_error(), "{line}: {:?}", reply.text());
    reply
}

/// Runs a command that must fail, and returns the error.
#[track_caller]
fn error(client: &mut Client, line: &str) -> String {
    match client.line(line).expect("a reply") {
        Value::Error(text) => String::from_utf8_lossy(&text).into_owned(),
        other => panic!("{line}: {other:?}"),
    }
}

#[track_caller]
fn field(client: &mut Client, name: &str) -> Option<String> {
    let info = ok(client, "INFO").text().expect("a string reply");
    info_field(&info, name).map(str::to_owned)
}

/// Waits until an append-only file that was turned on at run time is complete.
#[track_caller]
fn wait_for_aof(client: &mut Client) {
    let has_base = || field(client, "aof_base_size").is_some();
    assert!(wait_until(TIMEOUT, has_base), "no append-only file");
    wait_for_field(client, "aof_rewrite_in_progress", "0");
}

#[track_caller]
fn wait_for_backup_state(client: &mut Client, state: &str) {
    let reached = wait_until(TIMEOUT, || {
        let status = ok(client, "BACKUP STATUS").elements().expect("a map");
        status[1].text().as_deref() == Some(state)
    });
    assert!(reached, "{:?}", ok(client, "BACKUP STATUS"));
}

#[track_caller]
fn keys(node: &ServerProcess) -> i64 {
    ok(&mut node.client(), "DBSIZE").integer().expect("a count")
}
