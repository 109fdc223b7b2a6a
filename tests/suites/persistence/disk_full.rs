//! Full disk: writes are refused as in Redis, reads continue, no acknowledged write is lost, and the node recovers once
//! space is freed.

use std::fs;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, wait_for_info, wait_until,
};
use almandine_tests::resp::{Client, Value, info_field};
use almandine_tests::sys;

const TIMEOUT: Duration = Duration::from_secs(30);
const DISK_SIZE: u64 = 2 << 20;

fn start(dir: &Directory, policy: &str, limit: Option<u64>) -> ServerProcess {
    let start = ServerBuilder::new(Server::Almandine)
        .args(["--appendonly", "yes", "--appendfsync", policy])
        .dir(dir);
    let start = match limit {
        Some(bytes) => start.file_limit(bytes),
        None => start,
    };
    start
        .run()
        .unwrap_or_else(|error| panic!("the node does not start: {error}"))
}

fn push(client: &mut Client, number: u64) -> Result<Value, String> {
    let element = format!("{number:01000}");
    client
        .call(&["RPUSH", "list", &element])
        .map_err(|error| error.to_string())
}

/// The reply to a write that was executed but could not be appended to the AOF.
const UNCERTAIN: &[u8] =
    b"UNCERTAIN The disk is full: writes were applied in memory and may be kept or lost.";

/// Pushes 0, 1, 2, ... until the disk is full. Returns the number of acknowledged writes.
fn fill(node: &ServerProcess) -> u64 {
    let mut client = node.client();
    for number in 0.. {
        match push(&mut client, number) {
            Ok(Value::Integer(length)) => assert_eq!(length, number as i64 + 1),
            Ok(Value::Error(text)) => {
                assert!(
                    text == UNCERTAIN || text.starts_with(b"MISCONF"),
                    "{}",
                    text.escape_ascii()
                );
                return number;
            }
            other => panic!("{other:?}: {}", node.log()),
        }
    }
    unreachable!("the disk must fill up")
}

#[track_caller]
fn assert_writes_refused(client: &mut Client, reason: &str) {
    for request in [
        &["SET", "k", "v"][..],
        &["RPUSH", "list", "x"],
        &["DEL", "list"],
    ] {
        let reply = client.call(request).expect("a reply");
        let text = format!("MISCONF Errors writing to the AOF file: {reason}");
        assert_eq!(reply, Value::Error(text.into_bytes()), "{request:?}");
    }
}

/// Asserts that the list has every acknowledged element and at most one more. Returns its length.
#[track_caller]
fn check_list(client: &mut Client, acknowledged: u64) -> u64 {
    let reply = client
        .call(&["LRANGE", "list", "0", "-1"])
        .expect("reads still work");
    let Value::Array(elements) = reply else {
        panic!("{reply:?}")
    };
    for (number, element) in elements.iter().enumerate() {
        assert_eq!(*element, Value::bulk(format!("{number:01000}")));
    }
    let count = elements.len() as u64;
    assert!(
        count == acknowledged || count == acknowledged + 1,
        "{count} of {acknowledged}"
    );
    count
}

/// Fills the disk, checks the refusals, then calls `free_space` and checks the recovery.
fn fill_and_recover(
    dir: &Directory,
    policy: &str,
    limit: Option<u64>,
    reason: &str,
    free_space: impl Fn(&ServerProcess),
) {
    let mut node = start(dir, policy, limit);
    let acknowledged = fill(&node);
    assert!(acknowledged > 1000, "{acknowledged}: {}", node.log());
    let mut client = node.client();
    assert_writes_refused(&mut client, reason);
    if policy == "always" {
        let reply = client.line("LLEN list").expect("a reply");
        let hidden = Value::Error(UNCERTAIN.to_vec());
        assert_eq!(reply, hidden, "the last element can still be lost");
    } else {
        check_list(&mut client, acknowledged);
    }
    assert_eq!(
        client.line("PUBLISH news 1").expect("a reply"),
        Value::Integer(0)
    );
    assert_eq!(
        client.call(&["GET", "k"]).expect("reads still work"),
        Value::NilBulk
    );

    free_space(&node);
    let recovered = wait_until(TIMEOUT, || {
        client.call(&["SET", "k", "v"]).expect("a reply") == Value::ok()
    });
    assert!(recovered, "writes are still refused");
    let count = check_list(&mut client, acknowledged);
    assert_eq!(
        push(&mut client, count),
        Ok(Value::Integer(count as i64 + 1))
    );
    assert!(node.log().contains("AOF writes have recovered"));

    node.kill();
    let node = start(dir, policy, None);
    let mut client = node.client();
    assert_eq!(check_list(&mut client, count + 1), count + 1);
    assert_eq!(
        client.call(&["GET", "k"]).expect("a reply"),
        Value::bulk("v")
    );
}

#[test]
fn recovers_from_file_size_limit() {
    for policy in ["always", "everysec"] {
        let dir = Directory::new();
        let reason = "File too large";
        fill_and_recover(&dir, policy, Some(DISK_SIZE), reason, |node| {
            sys::change_file_limit(node.pid(), u64::MAX).expect("the limit can be raised");
        });
    }
}

/// Writes twice as much data as fits on the disk. Returns the number of elements.
fn fill_memory(client: &mut Client) -> u64 {
    let count = 2 * DISK_SIZE / 1000;
    for number in 0..count {
        assert_eq!(push(client, number), Ok(Value::Integer(number as i64 + 1)));
    }
    count
}

fn temp_files(dir: &Directory) -> Vec<String> {
    let files = fs::read_dir(dir.path("")).expect("the directory is there");
    let names = files
        .flatten()
        .map(|file| file.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("temp")).collect()
}

#[test]
fn failed_snapshot_is_reported_and_recoverable() {
    let dir = Directory::new();
    let start = ServerBuilder::new(Server::Almandine)
        .dir(&dir)
        .file_limit(DISK_SIZE);
    let start = start.args(["--save", "3600 100000000", "--rdbcompression", "no"]);
    let node = start.run().unwrap_or_else(|error| panic!("{error}"));
    let mut client = node.client();
    let count = fill_memory(&mut client);
    let save = ["BGSAVE"];
    client.call(&save).expect("a reply");
    wait_for_info(
        &mut client,
        &["rdb_last_bgsave_status:err", "rdb_bgsave_in_progress:0"],
    );
    let reply = client.call(&["SET", "k", "v"]).expect("a reply");
    let text = "MISCONF Redis is configured to save RDB snapshots";
    assert!(
        matches!(&reply, Value::Error(error) if error.starts_with(text.as_bytes())),
        "{reply:?}"
    );
    assert_eq!(check_list(&mut client, count), count);
    assert!(node.log().contains("Background saving error"));
    assert!(temp_files(&dir).is_empty(), "{:?}", temp_files(&dir));
    for (stops, is_accepted) in [("no", true), ("yes", false)] {
        let reply = client.call(&["CONFIG", "SET", "stop-writes-on-bgsave-error", stops]);
        assert_eq!(reply.expect("a reply"), Value::ok());
        let reply = client.call(&["SET", "k", "v"]).expect("a reply");
        assert_eq!(reply == Value::ok(), is_accepted, "{reply:?}");
    }

    sys::change_file_limit(node.pid(), u64::MAX).expect("the limit can be raised");
    client.call(&save).expect("a reply");
    wait_for_info(
        &mut client,
        &["rdb_last_bgsave_status:ok", "rdb_bgsave_in_progress:0"],
    );
    let reply = client.call(&["SET", "k", "v"]);
    assert_eq!(reply.expect("a reply"), Value::ok());
}

#[test]
fn failed_rewrite_loses_no_data() {
    let dir = Directory::new();
    // Starting with any file size limit makes the process ignore SIGXFSZ, which would kill it at the lower limit below.
    let mut node = start(&dir, "everysec", Some(u64::MAX));
    let mut client = node.client();
    client
        .call(&["CONFIG", "SET", "rdbcompression", "no"])
        .expect("a reply");
    let count = fill_memory(&mut client);
    sys::change_file_limit(node.pid(), DISK_SIZE).expect("the limit can be lowered");
    let rewrite = ["BGREWRITEAOF"];
    client.call(&rewrite).expect("a reply");
    wait_for_info(
        &mut client,
        &["aof_last_bgrewrite_status:err", "aof_rewrite_in_progress:0"],
    );
    assert_eq!(check_list(&mut client, count), count);
    sys::change_file_limit(node.pid(), u64::MAX).expect("the limit can be raised");
    assert_eq!(
        push(&mut client, count),
        Ok(Value::Integer(count as i64 + 1))
    );
    client.call(&rewrite).expect("a reply");
    wait_for_info(
        &mut client,
        &["aof_last_bgrewrite_status:ok", "aof_rewrite_in_progress:0"],
    );
    assert_eq!(
        push(&mut client, count + 1),
        Ok(Value::Integer(count as i64 + 2))
    );
    node.kill();
    let node = start(&dir, "everysec", None);
    assert_eq!(check_list(&mut node.client(), count + 2), count + 2);
}

/// Writes until refused. Returns the number of acknowledged writes, and whether the last write is
/// uncertain.
fn write_until_refused(node: &ServerProcess, name: usize) -> (u64, bool) {
    let mut client = node.client();
    let (key, element) = (format!("list{name}"), "x".repeat(500));
    for count in 0.. {
        let reply = client.call(&["RPUSH", &key, &element]);
        match reply.expect("a reply") {
            Value::Integer(_) => {}
            Value::Error(text) if text == UNCERTAIN => return (count, true),
            Value::Error(text) if text.starts_with(b"MISCONF") => return (count, false),
            other => panic!("{other:?}"),
        }
    }
    unreachable!("the disk must fill up")
}

#[test]
fn all_writers_get_a_reply_within_a_second() {
    const WRITERS: usize = 100;
    for policy in ["always", "everysec"] {
        let dir = Directory::new();
        let mut node = start(&dir, policy, Some(DISK_SIZE));
        let mut reader = node.client();
        for number in 0..100 {
            let set = ["SET", &format!("short{number}"), "v", "PX", "500"];
            assert_eq!(reader.call(&set).expect("a reply"), Value::ok());
        }
        let written: Vec<_> = thread::scope(|scope| {
            let writers = (0..WRITERS).map(|name| {
                let node = &node;
                scope.spawn(move || write_until_refused(node, name))
            });
            let writers: Vec<_> = writers.collect();
            let ended = writers.into_iter().map(|writer| writer.join());
            ended
                .map(|end| end.expect("the writer does not panic"))
                .collect()
        });
        // Deleting an expired key cannot be appended to the AOF either, but must not block readers.
        for number in 0..100 {
            let get = ["GET", &format!("short{number}")];
            let is_gone = wait_until(TIMEOUT, || {
                let reply = reader.call(&get).expect("reads still work");
                assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
                reply == Value::NilBulk
            });
            assert!(is_gone);
        }

        sys::change_file_limit(node.pid(), u64::MAX).expect("the limit can be raised");
        let recovered = wait_until(TIMEOUT, || {
            reader.call(&["SET", "k", "v"]).expect("a reply") == Value::ok()
        });
        assert!(recovered);
        node.kill();
        let node = start(&dir, policy, None);
        let mut client = node.client();
        for (name, (acknowledged, is_uncertain)) in written.into_iter().enumerate() {
            let length = client.call(&["LLEN", &format!("list{name}")]);
            let length = length.expect("a reply");
            let max = acknowledged + u64::from(is_uncertain);
            let possible = [acknowledged, max].map(|count| Value::Integer(count as i64));
            assert!(possible.contains(&length), "{length:?} of {possible:?}");
        }
    }
}

#[test]
fn snapshot_is_retried_when_space_is_freed() {
    let dir = Directory::new();
    let start = ServerBuilder::new(Server::Almandine)
        .dir(&dir)
        .file_limit(DISK_SIZE);
    let start = start.args(["--save", "3600 100000000", "--rdbcompression", "no"]);
    let node = start.run().unwrap_or_else(|error| panic!("{error}"));
    let mut client = node.client();
    fill_memory(&mut client);
    client.call(&["BGSAVE"]).expect("a reply");
    wait_for_info(&mut client, &["rdb_last_bgsave_status:err"]);
    let write = |client: &mut Client| client.call(&["SET", "k", "v"]).expect("a reply");
    assert!(matches!(write(&mut client), Value::Error(_)));
    sys::change_file_limit(node.pid(), u64::MAX).expect("the limit can be raised");
    let recovered = wait_until(TIMEOUT, || write(&mut client) == Value::ok());
    assert!(recovered, "the snapshot was not retried: {}", node.log());
}

#[test]
#[ignore = "needs root"]
fn recovers_from_full_disk() {
    for policy in ["always", "everysec"] {
        let dir = Directory::new();
        let _volume = sys::Tmpfs::mount(&dir.path(""), 2 * DISK_SIZE);
        let filler_file = dir.path("ballast");
        fs::write(&filler_file, vec![0; DISK_SIZE as usize]).expect("enough free space");
        let reason = "No space left on device";
        fill_and_recover(&dir, policy, None, reason, |_| {
            fs::remove_file(&filler_file).expect("the ballast is there");
        });
    }
}

/// Writes `count` values of 64 KiB. Every call uses the same keys.
fn write_values(client: &mut Client, count: u64) {
    let value = "x".repeat(64 << 10);
    for key in 0..count {
        let reply = client.call(&["SET", &key.to_string(), &value]);
        assert_eq!(reply.expect("a reply"), Value::ok());
    }
}

/// Waits until the AOF has a base of at least `bytes`.
#[track_caller]
fn wait_for_base(client: &mut Client, bytes: u64) {
    let is_rewritten = wait_until(TIMEOUT, || {
        let info = client.call(&["INFO", "persistence"]).expect("a reply");
        let info = info.text().expect("a string reply");
        let size = info_field(&info, "aof_base_size").and_then(|it| it.parse().ok());
        size >= Some(bytes)
    });
    assert!(is_rewritten, "no rewrite has written {bytes} bytes");
}

#[test]
#[ignore = "needs root"]
fn rewrite_starts_while_the_cold_values_still_fit() {
    let (dir, tier) = (Directory::new(), Directory::new());
    let _volume = sys::Tmpfs::mount(&dir.path(""), 40 << 20);
    let start = ServerBuilder::new(Server::Almandine)
        .dir(&dir)
        .args(["--appendonly", "yes", "--rdbcompression", "no"])
        .args(["--tier-dir", &tier.path("").to_string_lossy()])
        .args(["--tier-size", "64mb", "--tier-spill-all", "yes"]);
    let node = start.run().unwrap_or_else(|error| panic!("{error}"));
    let mut client = node.client();
    // The data takes 12 MiB and the AOF 22 MiB, which is far below `auto-aof-rewrite-min-size`.
    write_values(&mut client, 192);
    write_values(&mut client, 160);
    wait_for_base(&mut client, 12 << 20);
    assert!(!node.log().contains("rewrite terminated with error"));
}

#[test]
fn growth_before_a_restart_counts_toward_the_next_rewrite() {
    let dir = Directory::new();
    let start = || {
        let start = ServerBuilder::new(Server::Almandine)
            .dir(&dir)
            .args(["--appendonly", "yes", "--rdbcompression", "no"])
            .args(["--auto-aof-rewrite-min-size", "1"]);
        start.run().unwrap_or_else(|error| panic!("{error}"))
    };
    let mut node = start();
    let mut client = node.client();
    let value = "x".repeat(1 << 20);
    let reply = client.call(&["SET", "large", &value]);
    assert_eq!(reply.expect("a reply"), Value::ok());
    wait_for_base(&mut client, 1 << 20);
    // Each run adds five eighths of the base, so only both together double the AOF.
    write_values(&mut client, 10);
    node.kill();
    let node = start();
    let mut client = node.client();
    write_values(&mut client, 10);
    wait_for_info(
        &mut client,
        &["aof_rewrites:1", "aof_last_bgrewrite_status:ok"],
    );
}

/// Waits until the space that the node needs for its next rewrite is in `range`, in MiB.
#[track_caller]
fn wait_for_needed_space(client: &mut Client, range: Range<u64>) {
    let mut needed = None;
    let is_reached = wait_until(TIMEOUT, || {
        client.line("HEALTH REHEARSE").expect("a reply");
        let info = client.line("INFO health").expect("a reply");
        let info = info.text().expect("a string reply");
        needed = info_field(&info, "disk_needed_bytes").and_then(|it| it.parse::<u64>().ok());
        needed.is_some_and(|it| range.contains(&(it >> 20)))
    });
    assert!(is_reached, "{needed:?} is not in {range:?}");
}

#[test]
fn the_needed_space_covers_data_that_short_commands_add_and_survives_a_restart() {
    let dir = Directory::new();
    let start = || {
        let start = ServerBuilder::new(Server::Almandine).dir(&dir);
        let start = start.args(["--appendonly", "yes", "--save", ""]);
        start.run().unwrap_or_else(|error| panic!("{error}"))
    };
    let mut node = start();
    let mut client = node.client();
    let for_each_key = |client: &mut Client, line: &str| {
        for key in 0..2000 {
            let reply = client.line(&line.replace('#', &key.to_string()));
            assert!(!reply.expect("a reply").is_error());
        }
    };
    for_each_key(&mut client, "SETRANGE a# 10000 x");
    wait_for_needed_space(&mut client, 20..50);
    client.line("BGREWRITEAOF").expect("a reply");
    wait_for_base(&mut client, 1000);
    wait_for_needed_space(&mut client, 0..8);
    for_each_key(&mut client, "COPY a# b#");
    wait_for_needed_space(&mut client, 20..35);
    node.kill();
    wait_for_needed_space(&mut start().client(), 15..35);
}

#[test]
#[ignore = "needs root"]
fn a_series_that_is_larger_on_disk_than_in_memory_is_measured_while_its_base_fits() {
    let dir = Directory::new();
    let _volume = sys::Tmpfs::mount(&dir.path(""), 32 << 20);
    let start = ServerBuilder::new(Server::Almandine).dir(&dir).args([
        "--appendonly",
        "yes",
        "--rdbcompression",
        "no",
    ]);
    let node = start.run().unwrap_or_else(|error| panic!("{error}"));
    let mut client = node.client();
    client.line("TS.CREATE s UNCOMPRESSED").expect("a reply");
    for first in (0..600_000).step_by(1000) {
        let samples = String::from_iter((first..first + 1000).map(|it| format!(" s {it} 1")));
        let reply = client.line(&format!("TS.MADD{samples}"));
        assert!(!reply.expect("a reply").is_error());
    }
    wait_for_needed_space(&mut client, 8..16);
    assert!(!node.log().contains("rewrite terminated with error"));
}
