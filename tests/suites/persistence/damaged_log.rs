//! AOFs with holes, garbage and torn tails. Only a torn tail is truncated; any other damage stops the start with repair
//! instructions.

use std::fs;
use std::path::PathBuf;

use almandine_tests::process::{Directory, Server, ServerBuilder, StartError};
use almandine_tests::resp::{Value, encode_request};

const LAST: &str = "appendonly.aof.2.incr.aof";

/// Encodes `SET k<n> v` for each number.
fn sets(numbers: std::ops::Range<usize>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for number in numbers {
        encode_request(&["SET", &format!("k{number}"), "v"], &mut bytes);
    }
    bytes
}

/// Creates two incremental AOFs with 100 keys each, modified by `change`.
fn directory(change: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>)) -> Directory {
    let dir = Directory::new();
    let (mut first, mut last) = (sets(0..100), sets(100..200));
    change(&mut first, &mut last);
    let names = ["appendonly.aof.1.incr.aof", LAST];
    let manifest = format!(
        "file {} seq 1 type i\nfile {} seq 2 type i\n",
        names[0], names[1]
    );
    fs::create_dir(dir.path("appendonlydir")).expect("a directory");
    fs::write(file(&dir, "appendonly.aof.manifest"), manifest).expect("the file is written");
    fs::write(file(&dir, names[0]), first).expect("the file is written");
    fs::write(file(&dir, names[1]), last).expect("the file is written");
    dir
}

fn file(dir: &Directory, name: &str) -> PathBuf {
    dir.path("appendonlydir").join(name)
}

fn start(dir: &Directory) -> Result<(i64, String), StartError> {
    let node = ServerBuilder::new(Server::Almandine).args(["--appendonly", "yes"]);
    let node = node.dir(dir).run()?;
    let keys = node.client().call(&["DBSIZE"]).expect("a reply");
    let Value::Integer(keys) = keys else {
        panic!("{keys:?}")
    };
    Ok((keys, node.log()))
}

fn all_files(dir: &Directory) -> Vec<(PathBuf, Vec<u8>)> {
    let files = fs::read_dir(dir.path("appendonlydir")).expect("a directory");
    let paths = files.map(|file| file.expect("a file").path());
    let mut files: Vec<_> = paths
        .map(|path| (path.clone(), fs::read(path).expect("the file is readable")))
        .collect();
    files.sort();
    files
}

/// Asserts that the node refuses to start, logs the offset and the remedy, and changes no file.
#[track_caller]
fn assert_start_refused(
    name: &str,
    offset: usize,
    change: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>),
) {
    let dir = directory(change);
    let before = all_files(&dir);
    match start(&dir) {
        Err(StartError::Exited { log, .. }) => {
            for text in [
                format!("{name}: "),
                format!("at offset {offset}: "),
                format!("truncate -s {offset} "),
            ] {
                assert!(log.contains(&text), "no '{text}' in\n{log}");
            }
        }
        Err(error) => panic!("{error}"),
        Ok((keys, log)) => panic!("the node started with {keys} keys\n{log}"),
    }
    assert!(before == all_files(&dir), "a file was changed");
}

/// Asserts that the node starts with `keys` keys after truncating `bytes` bytes.
#[track_caller]
fn assert_truncated(keys: i64, bytes: usize, change: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>)) {
    let dir = directory(change);
    let original = fs::read(file(&dir, LAST)).expect("the file is readable");
    let (found, log) = start(&dir).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(found, keys, "{log}");
    let is_logged = log.contains(&format!("bytes={bytes}"));
    assert!(
        is_logged && log.contains("The AOF ends with an incomplete command"),
        "{log}"
    );
    let left = fs::read(file(&dir, LAST)).expect("the file is readable");
    assert_eq!(left, original[..original.len() - bytes]);
}

#[test]
fn a_hole_before_good_commands_stops_the_start() {
    let hole = sets(100..110).len();
    assert_start_refused(LAST, hole, |_, last| {
        last.splice(hole..hole, vec![0; 4096]);
    });
    // This hole starts and ends in the middle of commands.
    assert_start_refused(LAST, hole, |_, last| last[hole + 9..hole + 100].fill(0));
}

#[test]
fn garbage_before_good_commands_stops_the_start() {
    let hole = sets(100..110).len();
    assert_start_refused(LAST, hole, |_, last| {
        last.splice(hole..hole, b"*garbage".repeat(50));
    });
    assert_start_refused(LAST, hole, |_, last| last[hole + 9..hole + 100].fill(b'*'));
}

#[test]
fn a_length_beyond_the_end_does_not_swallow_good_commands() {
    let start = sets(100..110).len();
    assert_start_refused(LAST, start, |_, last| {
        // Changes the first bulk length from 3 to 900,003.
        last.splice(start + 5..start + 6, *b"900003");
    });
}

#[test]
fn only_the_last_file_may_have_a_torn_end() {
    let first = "appendonly.aof.1.incr.aof";
    let intact_len = sets(0..99).len();
    assert_start_refused(first, intact_len, |first, _| {
        first.truncate(intact_len + 12)
    });
    assert_start_refused(first, sets(0..100).len(), |first, _| first.extend([0; 512]));
}

#[test]
fn torn_command_is_truncated() {
    let intact_len = sets(100..199).len();
    assert_truncated(199, 12, |_, last| last.truncate(intact_len + 12));
    assert_truncated(200, 14, |_, last| {
        last.extend_from_slice(b"*1\r\n$5\r\nMULTI\r\n");
        last.truncate(sets(100..200).len() + 14);
    });
}

#[test]
fn a_torn_argument_that_holds_a_reply_is_truncated() {
    let torn = b"*2\r\n$4\r\nPING\r\n$61\r\nALR1\0\0*1\r\n$1\r\n4\r\n:1\r\n";
    assert_truncated(200, torn.len(), |_, last| last.extend(torn));
}

#[test]
fn torn_transaction_is_truncated() {
    let mut bytes = Vec::new();
    encode_request(&["MULTI"], &mut bytes);
    bytes.extend(sets(300..305));
    assert_truncated(200, bytes.len(), |_, last| last.extend_from_slice(&bytes));
}

#[test]
fn trailing_zeros_are_truncated() {
    assert_truncated(200, 5000, |_, last| last.extend([0; 5000]));
    // Half of the last command has reached the disk.
    let (intact_len, length) = (sets(100..199).len(), sets(199..200).len());
    assert_truncated(199, length + 5000, |_, last| {
        last[intact_len + 9..].fill(0);
        last.extend([0; 5000]);
    });
}

/// Has a node write `k0` and then a long `k1`, and returns the bytes of its incremental file.
fn written_by_a_node(dir: &Directory, stops_cleanly: bool) -> (PathBuf, Vec<u8>) {
    let node = ServerBuilder::new(Server::Almandine).args(["--appendonly", "yes"]);
    let mut node = node.dir(dir).run().expect("the node starts");
    let mut client = node.client();
    for request in [["SET", "k0", "v"], ["SET", "k1", &"v".repeat(2000)]] {
        assert_eq!(client.call(&request).expect("a reply"), Value::ok());
    }
    if stops_cleanly {
        assert!(client.line("SHUTDOWN NOSAVE").is_err() && node.wait_for_exit().is_some());
    }
    drop(node);
    let path = file(dir, "appendonly.aof.1.incr.aof");
    let bytes = fs::read(&path).expect("the file is readable");
    (path, bytes)
}

#[track_caller]
fn assert_checksum_refused(dir: &Directory) {
    let Err(StartError::Exited { log, .. }) = start(dir) else {
        panic!("the node has started");
    };
    assert!(log.contains("do not match their checksum"), "{log}");
}

#[test]
fn a_flipped_bit_in_the_last_write_stops_the_start() {
    let dir = Directory::new();
    let (path, mut bytes) = written_by_a_node(&dir, false);
    bytes[1000] ^= 8;
    fs::write(path, bytes).expect("the file is written");
    assert_checksum_refused(&dir);
}

#[test]
fn a_blank_sector_in_the_last_write_is_torn_only_after_a_crash() {
    for stops_cleanly in [true, false] {
        let dir = Directory::new();
        let (path, mut bytes) = written_by_a_node(&dir, stops_cleanly);
        bytes[512..1024].fill(0);
        fs::write(path, bytes).expect("the file is written");
        match stops_cleanly {
            true => assert_checksum_refused(&dir),
            false => assert_eq!(start(&dir).expect("the node starts").0, 1),
        }
    }
}

#[test]
fn commands_that_another_server_has_appended_are_loaded() {
    let dir = Directory::new();
    let (path, bytes) = written_by_a_node(&dir, false);
    fs::write(path, [bytes, sets(2..5)].concat()).expect("the file is written");
    for _ in 0..2 {
        assert_eq!(start(&dir).expect("the node starts").0, 5);
    }
}

#[test]
fn a_blank_first_write_keeps_the_preamble_and_ends_the_record_of_fsyncs() {
    const SELECT: &[u8] = b"*2\r\n$6\r\nSELECT\r\n$1\r\n5\r\n";
    for next_sector in ["", "v\r\n#CRC:\r\n"] {
        let dir = directory(|_, last| {
            *last = SELECT.to_vec();
            last.resize(512, 0);
            last.extend(next_sector.as_bytes());
        });
        let manifest =
            format!("file {LAST} seq 2 type i startoffset 0 preamble 23 checksums crc32c\n");
        fs::write(file(&dir, "appendonly.aof.manifest"), manifest).expect("a manifest");
        let record = file(&dir, "appendonly.aof.synced");
        fs::write(&record, "").expect("a record");
        start(&dir).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(fs::read(file(&dir, LAST)).expect("a file"), SELECT);
        assert!(!record.exists());
    }
}
