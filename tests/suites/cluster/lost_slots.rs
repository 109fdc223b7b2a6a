//! Only a completed migration deletes the keys of a slot. The hash tag `{b}` is in slot 3300, which node 0 owns at first.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use almandine_probe::Deployment;
use almandine_tests::cluster::{Cluster, Plan};
use almandine_tests::process::TestNode;
use almandine_tests::resp::Value;

const SLOT: usize = 3300;
const KEYS: usize = 100;
const KEPT: &str = "Keeping the keys of slots";

fn start(shards: usize) -> Cluster {
    let mut cluster = Plan::new().start_shards(shards, 0);
    cluster.allow_warning(KEPT);
    cluster.fill("{b}", 0..KEYS);
    cluster
}

fn assign(cluster: &Cluster, on: usize, to: usize) -> Value {
    cluster.call(
        on,
        &format!("CLUSTER SETSLOT {SLOT} NODE {}", cluster.id(to)),
    )
}

/// Waits until node `number` has lost the slot, and asserts that it can serve the keys again.
#[track_caller]
fn assert_kept(cluster: &Cluster, number: usize) {
    cluster.wait("a redirect", |it| {
        let reply = it.call(number, "GET {b}:0").text();
        reply.is_some_and(|text| text.starts_with("MOVED"))
    });
    let count = cluster.call(number, &format!("CLUSTER COUNTKEYSINSLOT {SLOT}"));
    assert_eq!(count, Value::Integer(KEYS as i64));
    assert_eq!(assign(cluster, number, number), Value::ok());
    cluster.wait_until_ok();
    cluster.assert_filled("{b}", 0..KEYS);
}

#[test]
fn setslot_on_a_third_node_moves_no_slot() {
    let cluster = start(3);
    let refusal = assign(&cluster, 2, 1).text().unwrap_or_default();
    assert!(
        refusal.contains("neither its owner nor the new one"),
        "{refusal}"
    );
    assert_eq!(assign(&cluster, 2, 0), Value::ok());
    // At the end of a migration, older tools may send the command to a third node first.
    cluster.call_ok(
        1,
        &format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", cluster.id(0)),
    );
    assert_eq!(assign(&cluster, 2, 1), Value::ok());
    assert_eq!(cluster.owner_of(SLOT), 0);
    cluster.assert_filled("{b}", 0..KEYS);
}

#[test]
fn the_owner_keeps_the_keys_of_a_slot_that_another_node_takes() {
    let cluster = start(2);
    assert_eq!(assign(&cluster, 1, 1), Value::ok());
    assert_kept(&cluster, 0);
    assert!(cluster.node(0).log().contains(KEPT));

    let (delete, add) = (
        ["CLUSTER", "DELSLOTS", "3300"],
        ["CLUSTER", "ADDSLOTS", "3300"],
    );
    let replies = cluster.client(1).pipeline(&[delete.to_vec(), add.to_vec()]);
    assert_eq!(
        replies.expect("the node replies"),
        [Value::ok(), Value::ok()]
    );
    assert_kept(&cluster, 0);
}

#[test]
fn a_node_with_keys_joins_only_when_its_slots_are_free() {
    let mut cluster = Plan::new().start_shards(2, 0);
    cluster.allow_warning("both sides own these slots");
    let new = cluster.add(&[]);
    cluster.call_ok(new, "CLUSTER ADDSLOTSRANGE 0 16383");
    cluster.wait("a write", |it| it.call(new, "SET b 1") == Value::ok());
    for (from, to) in [(new, 0), (0, new), (1, new)] {
        let line = format!(
            "CLUSTER MEET 127.0.0.1 {} {}",
            cluster.port(to),
            cluster.bus(to).port()
        );
        let refusal = cluster.call(from, &line).text().unwrap_or_default();
        assert!(
            refusal.contains("a slot is assigned on both sides"),
            "{refusal}"
        );
    }
    assert!(
        cluster
            .node(new)
            .log()
            .contains("both sides own these slots")
    );
    assert_eq!(cluster.call(new, "GET b"), Value::bulk("1"));

    for empty in [0, 1] {
        cluster.call_ok(empty, "CLUSTER FLUSHSLOTS");
    }
    cluster.meet(new, 0);
    cluster.wait_for_topology("three nodes", |it| it.nodes.len() == 3);
    cluster.wait("the key", |it| it.call(new, "GET b") == Value::bulk("1"));
}

#[test]
fn a_migration_quarantines_the_keys_that_its_target_has_kept() {
    let mut cluster = start(2);
    cluster.allow_warning("Quarantined keys");
    // Several steps of the export.
    cluster.call_ok(0, "SETRANGE {b}large 1000000 x");
    let digest = cluster.call_ok(0, "DEBUG DIGEST");
    assert_eq!(assign(&cluster, 1, 1), Value::ok());
    cluster.wait_until_ok();
    cluster.call_ok(1, "SET b new");
    cluster.migrate(0, SLOT..=SLOT);
    assert_eq!(
        cluster.call(0, "KEYS *"),
        Value::Array(vec![Value::bulk("b")])
    );

    let files = std::fs::read_dir(cluster.dir(0).path("quarantine")).expect("a quarantine");
    let files: Vec<_> = files.map(|it| it.expect("an entry").path()).collect();
    assert_eq!(files.len(), 1, "{files:?}");
    let node = TestNode::start();
    let mut socket = TcpStream::connect(node.address()).expect("a connection");
    let commands = std::fs::read(&files[0]).expect("the file is readable");
    socket.write_all(&commands).expect("the node reads");
    socket
        .shutdown(Shutdown::Write)
        .expect("the socket is open");
    socket
        .read_to_end(&mut Vec::new())
        .expect("the node replies");
    assert_eq!(node.client().line("DEBUG DIGEST").expect("a reply"), digest);
}

#[test]
fn kept_keys_are_quarantined_although_the_target_restarts() {
    let mut cluster = start(2);
    for text in ["Quarantined keys", "Cannot quarantine", "migration"] {
        cluster.allow_warning(text);
    }
    assert_eq!(assign(&cluster, 1, 1), Value::ok());
    cluster.wait_until_ok();
    cluster.call_ok(0, "SAVE");
    let quarantine = cluster.dir(0).path("quarantine");
    std::fs::write(&quarantine, "in the way").expect("a file");
    cluster.call_ok(0, &format!("CLUSTER MIGRATION IMPORT {SLOT} {SLOT}"));
    cluster.wait("the quarantine to fail", |it| {
        it.logs().contains("Cannot quarantine")
    });
    cluster.kill(0);
    std::fs::remove_file(&quarantine).expect("the file exists");
    cluster.restart(0).expect("the node starts");
    cluster.wait("the quarantine", |it| {
        it.logs().contains("Quarantined keys")
    });
}

#[test]
fn an_empty_node_at_the_address_of_a_primary_does_not_answer_for_its_keys() {
    let plan = Plan::new().own_defaults();
    let mut cluster = plan
        .args(&["--cluster-primaries", "3", "--cluster-replicas", "0"])
        .start_seeded(3);
    cluster.wait_until_ok();
    cluster.wait("three voters", |it| {
        (0..3).all(|node| it.raft_status(node).is_some_and(|raft| raft.voters == 3))
    });
    cluster.kill(2);
    cluster.erase(2).expect("the files are removed");
    cluster.start_with_seeds(2);
    cluster.wait("the refusal", |it| {
        let reply = it.call(2, "SCAN 0").text();
        reply.is_some_and(|text| text.contains("has the address of a primary"))
    });
}
