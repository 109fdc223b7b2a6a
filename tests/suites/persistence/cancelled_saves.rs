//! BGSAVE CANCEL.

use almandine_tests::process::{TestNode, wait_until};
use almandine_tests::resp::info_field;

use crate::fixture::{TIMEOUT, call, start_node};

const NO_SAVE: &str = "ERR Background saving is currently not in progress or scheduled";

/// Starts a node whose snapshot takes far longer than a pipelined request.
fn large_node() -> TestNode {
    let node = start_node(&["--save", ""]);
    call(&node, &["DEBUG", "POPULATE", "200000"]);
    node
}

fn pipeline(node: &TestNode, lines: &[&str]) -> Vec<String> {
    let mut client = node.client();
    let requests = lines.join("\r\n") + "\r\n";
    client.send_raw(requests.as_bytes()).unwrap();
    let replies = lines.iter().map(|_| client.receive().unwrap());
    replies.map(|it| it.text().unwrap_or_default()).collect()
}

/// Returns INFO persistence once no snapshot is running or scheduled.
fn settled(node: &TestNode) -> String {
    let info = || call(node, &["INFO", "persistence"]).text().unwrap();
    let is_settled = wait_until(TIMEOUT, || {
        let info = info();
        info.contains("rdb_bgsave_in_progress:0") && info.contains("aof_rewrite_in_progress:0")
    });
    assert!(is_settled, "{}", info());
    info()
}

#[test]
fn a_cancelled_save_is_no_failure_and_leaves_no_file() {
    let node = large_node();
    let replies = pipeline(&node, &["BGSAVE CANCEL", "BGSAVE", "BGSAVE CANCEL"]);
    let started = "Background saving started";
    assert_eq!(replies, [NO_SAVE, started, "Background saving cancelled"]);
    let info = settled(&node);
    assert_eq!(info_field(&info, "rdb_last_bgsave_status"), Some("ok"));
    assert_eq!(info_field(&info, "rdb_saves"), Some("0"));
    for file in node.dir().read_dir().unwrap() {
        let name = file.unwrap().file_name();
        assert!(!name.to_string_lossy().ends_with(".rdb"), "{name:?}");
    }
    call(&node, &["BGSAVE"]);
    assert_eq!(info_field(&settled(&node), "rdb_saves"), Some("1"));
}

#[test]
fn cancelling_a_scheduled_save_leaves_the_rewrite_running() {
    let node = large_node();
    let cancel = "BGSAVE CANCEL";
    let replies = pipeline(&node, &["BGREWRITEAOF", "BGSAVE SCHEDULE", cancel, cancel]);
    let cancelled = "Scheduled background saving cancelled";
    assert_eq!(replies[2..], [cancelled, NO_SAVE]);
    let info = settled(&node);
    assert_eq!(info_field(&info, "aof_rewrites"), Some("1"));
    assert_eq!(info_field(&info, "rdb_saves"), Some("0"));
}
