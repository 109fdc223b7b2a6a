//! AOFs with holes, garbage and torn tails. Only a torn tail is truncated; any other damage stops the start with repair
//! instructions.

use std::fs;
use std::path::PathBuf;

use almandine_tests::process::{Directory, Server, Start, StartError};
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
    fs::write(file(&dir, "appendonly.aof.manifest"), manifest).expect("written");
    fs::write(file(&dir, names[0]), first).expect("written");
    fs::write(file(&dir, names[1]), last).expect("written");
    dir
}

fn file(dir: &Directory, name: &str) -> PathBuf {
    dir.path("appendonlydir").join(name)
}

fn start(dir: &Directory) -> Result<(i64, String), StartError> {
    let node = Start::new(Server::Almandine).args(["--appendonly", "yes"]);
    let node = node.dir(dir).run()?;
    let keys = node.client().call(&["DBSIZE"]).expect("it answers");
    let Value::Integer(keys) = keys else {
        panic!("{keys:?}")
    };
    Ok((keys, node.log()))
}

fn all_files(dir: &Directory) -> Vec<(PathBuf, Vec<u8>)> {
    let files = fs::read_dir(dir.path("appendonlydir")).expect("a directory");
    let paths = files.map(|file| file.expect("a file").path());
    let mut files: Vec<_> = paths
        .map(|path| (path.clone(), fs::read(path).expect("read")))
        .collect();
    files.sort();
    files
}

/// Asserts that the node refuses to start, logs the offset and the remedy, and changes no file.
#[track_caller]
fn is_refused(name: &str, offset: usize, change: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>)) {
    let dir = directory(change);
    let before = all_files(&dir);
    match start(&dir) {
        Err(StartError::Ended { log, .. }) => {
            for text in [
                format!("{name}: "),
                format!("at offset {offset}: "),
                format!("truncate -s {offset} "),
            ] {
                assert!(log.contains(&text), "no '{text}' in\n{log}");
            }
        }
        Err(error) => panic!("{error}"),
        Ok((keys, log)) => panic!("it starts with {keys} keys\n{log}"),
    }
    assert!(before == all_files(&dir), "a file was changed");
}

/// Asserts that the node starts with `keys` keys after truncating `bytes` bytes.
#[track_caller]
fn is_cut(keys: i64, bytes: usize, change: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>)) {
    let dir = directory(change);
    let whole = fs::read(file(&dir, LAST)).expect("read");
    let (found, log) = start(&dir).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(found, keys, "{log}");
    let told = log.contains(&format!("bytes={bytes}"));
    assert!(told && log.contains("was not written whole"), "{log}");
    let left = fs::read(file(&dir, LAST)).expect("read");
    assert_eq!(left, whole[..whole.len() - bytes]);
}

#[test]
fn a_hole_before_good_commands_stops_the_start() {
    let hole = sets(100..110).len();
    is_refused(LAST, hole, |_, last| {
        last.splice(hole..hole, vec![0; 4096]);
    });
    // This hole starts and ends in the middle of commands.
    is_refused(LAST, hole, |_, last| last[hole + 9..hole + 100].fill(0));
}

#[test]
fn garbage_before_good_commands_stops_the_start() {
    let hole = sets(100..110).len();
    is_refused(LAST, hole, |_, last| {
        last.splice(hole..hole, b"*garbage".repeat(50));
    });
    is_refused(LAST, hole, |_, last| last[hole + 9..hole + 100].fill(b'*'));
}

#[test]
fn a_length_beyond_the_end_does_not_swallow_good_commands() {
    let start = sets(100..110).len();
    is_refused(LAST, start, |_, last| {
        // Changes the first bulk length from 3 to 900,003.
        last.splice(start + 5..start + 6, *b"900003");
    });
}

#[test]
fn only_the_last_file_may_have_a_torn_end() {
    let first = "appendonly.aof.1.incr.aof";
    let whole = sets(0..99).len();
    is_refused(first, whole, |first, _| first.truncate(whole + 12));
    is_refused(first, sets(0..100).len(), |first, _| first.extend([0; 512]));
}

#[test]
fn a_command_that_was_not_written_to_its_end_is_cut() {
    let whole = sets(100..199).len();
    is_cut(199, 12, |_, last| last.truncate(whole + 12));
    is_cut(200, 14, |_, last| {
        last.extend_from_slice(b"*1\r\n$5\r\nMULTI\r\n");
        last.truncate(sets(100..200).len() + 14);
    });
}

#[test]
fn a_transaction_that_was_not_written_to_its_end_is_cut() {
    let mut bytes = Vec::new();
    encode_request(&["MULTI"], &mut bytes);
    bytes.extend(sets(300..305));
    is_cut(200, bytes.len(), |_, last| last.extend_from_slice(&bytes));
}

#[test]
fn zeros_up_to_the_end_are_cut() {
    is_cut(200, 5000, |_, last| last.extend([0; 5000]));
    // Half of the last command has reached the disk.
    let (whole, length) = (sets(100..199).len(), sets(199..200).len());
    is_cut(199, length + 5000, |_, last| {
        last[whole + 9..].fill(0);
        last.extend([0; 5000]);
    });
}
