//! A replica's AOF records the selected database, even if the stream's last SELECT was long ago.

use std::fs;

use almandine_tests::contents::{differences, read_contents};
use almandine_tests::process::{
    Directory, Proxy, Server, ServerBuilder, ServerProcess, TestNode, wait_for, wait_until,
};
use almandine_tests::resp::Client;

use crate::replication::fixture::{
    TIMEOUT, assert_same, field, full_and_partial_syncs, replicate_from, wait_for_link,
    wait_for_offset,
};

/// Arguments for replicas with an AOF and a small backlog.
const REPLICA: [&str; 6] = [
    "--appendonly",
    "yes",
    "--auto-aof-rewrite-percentage",
    "0",
    "--repl-backlog-size",
    "16384",
];

/// Writes more than a backlog holds, always in the same database.
fn write(client: &mut Client, name: &str) {
    for n in 0..100 {
        let value = format!("{name}{n}").repeat(100);
        let key = format!("{name}:{}", n % 10);
        client.call(&["APPEND", &key, &value]).expect("a length");
    }
}

fn rewrite(server: &ServerProcess) {
    let mut client = server.client();
    client
        .line("BGREWRITEAOF")
        .expect("a reply to BGREWRITEAOF");
    let is_done = wait_until(TIMEOUT, || {
        field(&mut client, "aof_rewrite_in_progress") == "0"
            && field(&mut client, "aof_rewrite_scheduled") == "0"
    });
    assert!(is_done);
    assert_eq!(field(&mut client, "aof_last_bgrewrite_status"), "ok");
}

/// Asserts that each of `readers` loads the AOF of `server` to the dataset of `expected`.
#[track_caller]
fn assert_file_holds(server: &ServerProcess, expected: &ServerProcess, readers: &[Server]) {
    let expected = read_contents(&mut expected.client());
    for reader in readers {
        let dir = Directory::new();
        copy_files(server, &dir);
        let args = ["--appendonly", "yes"];
        let reader = ServerBuilder::new(reader.clone())
            .args(args)
            .dir(&dir)
            .run();
        let reader = reader.unwrap_or_else(|error| panic!("{error}"));
        let found = differences(&expected, &read_contents(&mut reader.client()));
        assert!(found.is_empty(), "{}: {found:?}", reader.identity());
    }
}

fn copy_files(server: &ServerProcess, into: &Directory) {
    let (from, into) = (
        server.dir().join("appendonlydir"),
        into.path("appendonlydir"),
    );
    fs::create_dir(&into).expect("a directory");
    for file in fs::read_dir(&from).expect("files") {
        let file = file.expect("a file");
        fs::copy(file.path(), into.join(file.file_name())).expect("the file is copied");
    }
}

/// Waits until the replica's AOF reaches the primary's offset.
#[track_caller]
fn wait_for_file(primary: &ServerProcess, replica: &ServerProcess) {
    wait_for_offset(primary, replica);
    let offset = field(&mut primary.client(), "master_repl_offset");
    let (dir, offset) = (
        replica.dir().join("appendonlydir"),
        offset.parse::<u64>().expect("an offset"),
    );
    let has_all = wait_for(TIMEOUT, || {
        let text = fs::read_to_string(dir.join("appendonly.aof.manifest")).ok()?;
        let last = text.lines().rfind(|line| line.contains(" type i "))?;
        let words: Vec<&str> = last.split(' ').collect();
        let value = |name: &str| {
            let at = words.iter().position(|word| *word == name);
            at.map(|at| words[at + 1])
        };
        let number = |name| value(name).map_or(0, |text| text.parse::<u64>().expect("a number"));
        let bytes = fs::read(dir.join(value("file")?)).ok()?;
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let requests = lines.filter(|line| !line.starts_with(b"#CRC:"));
        let length: u64 = requests.map(|line| line.len() as u64).sum();
        // `preamble` counts the bytes at the start of the file that are not part of the replication stream.
        (number("startoffset") + length - number("preamble") == offset).then_some(())
    });
    assert!(
        has_all.is_some(),
        "the AOF does not end at the replication offset"
    );
}

fn check_selected_database(more: &[&str], readers: &[Server]) {
    let mut primary = TestNode::start();
    let args = [REPLICA.as_slice(), more].concat();
    let mut replica = TestNode::start_with(&args);
    let mut sub_replica = TestNode::start_with(&args);
    for node in [&mut primary, &mut replica, &mut sub_replica] {
        node.allow_lost_links();
    }
    let address = primary.address();
    replicate_from(&replica, address);
    wait_for_link(&replica);
    let mut client = primary.client();
    client.line("SELECT 5").expect("OK");
    write(&mut client, "before");
    rewrite(&replica);
    write(&mut client, "after");
    wait_for_file(&primary, &replica);
    assert_file_holds(&replica, &primary, readers);

    // A sub-replica syncs in mid-stream and then receives the forwarded stream, which has no new SELECT.
    let proxy = Proxy::to(replica.address());
    replicate_from(&sub_replica, proxy.address());
    wait_for_offset(&primary, &sub_replica);
    write(&mut client, "copied");
    wait_for_file(&primary, &sub_replica);
    assert_file_holds(&sub_replica, &primary, readers);

    // A replica beyond the backlog catches up from the AOF, and must receive only the bytes of the stream.
    proxy.close();
    write(&mut client, "missed");
    wait_for_file(&primary, &replica);
    proxy.open();
    assert_same(&primary, &sub_replica);
    assert_eq!(
        full_and_partial_syncs(&replica),
        (1, 1),
        "{}",
        replica.log()
    );

    let replicaof = format!("{} {}", address.ip(), address.port());
    replica.restart(&["--replicaof", &replicaof]);
    wait_for_link(&replica);
    assert_eq!(
        full_and_partial_syncs(&primary),
        (1, 1),
        "expected a partial resync"
    );
    write(&mut client, "restarted");
    assert_same(&primary, &replica);
    assert_same(&primary, &sub_replica);
    assert_eq!(
        full_and_partial_syncs(&replica),
        (0, 1),
        "{}",
        replica.log()
    );
    for node in [&replica, &sub_replica] {
        wait_for_file(&primary, node);
        assert_file_holds(node, &primary, readers);
    }
}

#[test]
fn replica_aof_records_selected_database() {
    check_selected_database(&[], &[Server::Almandine]);
}

#[test]
fn replica_aof_records_selected_database_without_rdb_preamble() {
    check_selected_database(&["--aof-use-rdb-preamble", "no"], &[Server::Almandine]);
}

#[test]
#[ignore = "needs Redis 7, Redis 8 and Valkey"]
fn peers_find_the_selected_database_in_the_aof_of_a_replica() {
    for preamble in ["yes", "no"] {
        check_selected_database(&["--aof-use-rdb-preamble", preamble], &Server::peers());
    }
}
