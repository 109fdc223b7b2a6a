//! Memory stays within its limit: through compaction, with a tier, with indexes, and while replies are built.
//!
//! `SOAK_MINUTES`, `SOAK_MAXMEMORY_MIB`, `QUEUE_MIB` and `QUEUE_MAXMEMORY_MIB` set the sizes of the two long tests.
//! `compression.rs` runs every long operation on data that fits only when it is compressed. `cold_values.rs` does so
//! with more data than memory, and covers a full, damaged or hung tier. The tools `tier` and `pressure` make longer
//! runs.

mod cold_values;
mod compaction;
mod compression;
mod indexes;
mod maxmemory;
mod pressure;
mod queues;
mod replies;
mod tier;

use almandine_tests::process::{ServerProcess, TestNode};
use almandine_tests::resp::{Value, info_field};

use crate::fixture::TIMEOUT;

fn start(line: &str) -> TestNode {
    TestNode::start_with(&Vec::from_iter(line.split(' ').chain(["--save", ""])))
}

fn reply(node: &ServerProcess, line: &str) -> Value {
    let mut client = node.client();
    client.timeout(TIMEOUT);
    client.line(line).expect("a reply")
}

#[track_caller]
fn ok(node: &ServerProcess, line: &str) -> Value {
    let reply = reply(node, line);
    assert!(!reply.is_error(), "{line:.80}: {:?}", reply.text());
    reply
}

/// Sends the requests in pipelines. All must succeed.
#[track_caller]
fn send(node: &ServerProcess, mut lines: impl Iterator<Item = String>) {
    let mut client = node.client();
    client.timeout(TIMEOUT);
    while let batch @ [_, ..] = &Vec::from_iter(lines.by_ref().take(200))[..] {
        let requests = Vec::from_iter(batch.iter().map(|line| Vec::from_iter(line.split(' '))));
        let replies = client.pipeline(&requests).expect("replies");
        assert_eq!(
            replies
                .into_iter()
                .find(Value::is_error)
                .map(|error| error.text()),
            None
        );
    }
}

fn peak_resident(node: &ServerProcess) -> u64 {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("the node runs");
    let kib = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:")
        .nth(1);
    kib.and_then(|kib| kib.parse::<u64>().ok()).expect("a peak") << 10
}

/// Reads the size of a test from a variable, which the nightly job sets.
fn scale(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Returns a numeric INFO field, which must exist.
fn figure(node: &ServerProcess, name: &str) -> u64 {
    let info = ok(node, "INFO everything").text().unwrap_or_default();
    info_field(&info, name)
        .and_then(|text| text.parse().ok())
        .unwrap_or_else(|| panic!("INFO has no {name}"))
}
