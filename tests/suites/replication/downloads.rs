//! A tool that reads a snapshot slowly, as a backup does, delays only itself.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use almandine_tests::process::{Directory, TestNode, wait_until};
use almandine_tests::resp::Value;
use almandine_tests::sys::{Tmpfs, free_space};

use crate::replication::fixture::{TIMEOUT, field, replicate_from, wait_for_link};
use crate::replication::slow::rewrite;

/// Together 32 MB, which is more than a stalled link buffers in memory.
const KEYS: usize = 3200;
const VALUE_BYTES: usize = 10_000;

/// A download that reads nothing until it is finished.
struct Download {
    socket: BufReader<TcpStream>,
    marker: String,
}

impl Download {
    fn start(node: &TestNode) -> Download {
        let mut socket = TcpStream::connect(node.address()).expect("a connection");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        socket
            .write_all(b"REPLCONF capa eof rdb-only 1\r\nPSYNC ? -1\r\n")
            .expect("the requests are sent");
        let mut socket = BufReader::new(socket);
        let marker = (&mut socket)
            .lines()
            .take(60)
            .find_map(|line| Some(line.expect("a line").strip_prefix("$EOF:")?.to_owned()));
        Download {
            socket,
            marker: marker.expect("the snapshot starts"),
        }
    }

    /// Returns the snapshot, unless the node has closed the download early.
    fn finish(mut self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        self.socket
            .read_to_end(&mut bytes)
            .expect("the node closes the link");
        bytes
            .strip_suffix(self.marker.as_bytes())
            .map(<[u8]>::to_vec)
    }

    /// Asserts that the snapshot has the values that [`start`] wrote.
    fn assert_complete(self) {
        let dir = Directory::new();
        fs::write(
            dir.path("dump.rdb"),
            self.finish().expect("a complete snapshot"),
        )
        .expect("a file");
        let copy = TestNode::start_in(&dir, &[]);
        let mut client = copy.client();
        for number in 0..KEYS {
            let first = client.line(&format!("GETRANGE key:{number} 0 0"));
            assert_eq!(first.expect("a reply"), Value::bulk("a"));
        }
    }
}

pub(crate) fn fill(node: &TestNode, prefix: &str, letter: char) {
    let mut client = node.client();
    client.timeout(TIMEOUT);
    let value = letter.to_string().repeat(VALUE_BYTES);
    for number in 0..KEYS {
        let reply = client
            .call(&["SET", &format!("{prefix}:{number}"), &value])
            .expect("a reply");
        assert!(!reply.is_error(), "{:?}", reply.text());
    }
}

fn start(dir: &Directory, args: &str) -> TestNode {
    let args = format!("--rdbcompression no --repl-timeout 600 --repl-backlog-size 16384 {args}");
    let mut node = TestNode::start_in(dir, &Vec::from_iter(args.split_whitespace()));
    node.allow_lost_links();
    fill(&node, "key", 'a');
    node
}

#[track_caller]
fn ok(node: &TestNode, line: &str) {
    let mut client = node.client();
    client.timeout(TIMEOUT);
    assert!(!client.line(line).expect("a reply").is_error(), "{line}");
}

fn sync_replica(primary: &TestNode) {
    let replica = TestNode::start();
    replicate_from(&replica, primary.address());
    wait_for_link(&replica);
}

#[test]
fn stalled_downloads_finish_after_resyncs_saves_and_rewrites() {
    let dir = Directory::new();
    let node = start(&dir, "--appendonly yes");
    let downloads = [Download::start(&node), Download::start(&node)];
    sync_replica(&node);
    for letter in ['b', 'c'] {
        ok(&node, "SAVE");
        rewrite(&node);
        fill(&node, "key", letter);
        assert!(wait_until(TIMEOUT, || field(
            &mut node.client(),
            "aof_rewrite_in_progress"
        ) == "0"));
    }
    downloads.into_iter().for_each(Download::assert_complete);
}

#[test]
fn a_full_tier_accepts_writes_during_a_stalled_download() {
    let dir = Directory::new();
    let mut node = start(
        &dir,
        "--maxmemory 24mb --maxmemory-policy allkeys-lru --tier-dir tier --tier-size 64mb",
    );
    node.allow_warning("The tier is full");
    fill(&node, "second", 'a');
    fill(&node, "third", 'a');
    assert_ne!(field(&mut node.client(), "evicted_keys"), "0");
    let download = Download::start(&node);
    fill(&node, "later", 'b');
    assert!(download.finish().is_some());
}

#[test]
fn a_download_exceeds_the_spill_limit_when_the_node_would_wait() {
    let dir = Directory::new();
    let mut node = start(&dir, "--repl-spill-limit 1mb");
    node.allow_warning("Cannot spill a snapshot");
    let needs: [fn(&TestNode); 2] = [sync_replica, |node| fill(node, "key", 'b')];
    for need in needs {
        let download = Download::start(&node);
        need(&node);
        download.assert_complete();
    }
}

#[test]
fn a_download_that_cannot_be_spilled_gives_way() {
    let dir = Directory::new();
    let node = start(&dir, "--repl-spill-limit 0");
    ok(&node, "SETRANGE large 30000000 x");
    let needs: [fn(&TestNode); 4] = [
        sync_replica,
        |node| ok(node, "SAVE"),
        |node| ok(node, "APPEND large x"),
        |node| fill(node, "key", 'b'),
    ];
    for (index, need) in needs.into_iter().enumerate() {
        let download = Download::start(&node);
        need(&node);
        assert!(download.finish().is_none(), "case {index}");
    }
    node.wait_for_log("blocks other work");
}

#[test]
fn a_download_that_cannot_be_spilled_outlasts_a_save_point() {
    let dir = Directory::new();
    let node = start(&dir, "--repl-spill-limit 0");
    let download = Download::start(&node);
    let mut client = node.client();
    client.call(&["CONFIG", "SET", "save", "1 1"]).expect("OK");
    assert!(wait_until(TIMEOUT, || field(
        &mut client,
        "rdb_current_bgsave_time_sec"
    )
    .parse()
    .is_ok_and(|seconds: i64| seconds >= 3)));
    download.assert_complete();
    node.wait_for_log("Background saving terminated with success");
}

#[test]
#[ignore = "needs root"]
fn a_download_returns_the_space_that_the_aof_needs() {
    let dir = Directory::new();
    let _volume = Tmpfs::mount(&dir.path(""), 150_000_000);
    let node = start(&dir, "--appendonly yes --auto-aof-rewrite-percentage 0");
    let download = Download::start(&node);
    assert!(wait_until(TIMEOUT, || free_space(&dir.path(""))
        .expect("a volume")
        < 100_000_000));
    for letter in ['b', 'c', 'd'] {
        fill(&node, "key", letter);
    }
    node.wait_for_log("needs the disk space");
    assert!(download.finish().is_none());
}

#[test]
#[ignore = "needs root"]
fn a_stalled_recorder_returns_the_space_of_replaced_aof_files() {
    let dir = Directory::new();
    let _volume = Tmpfs::mount(&dir.path(""), 145_000_000);
    let node = start(&dir, "--appendonly yes --auto-aof-rewrite-percentage 0");
    let id = field(&mut node.client(), "master_replid");
    let mut recorder = TcpStream::connect(node.address()).expect("a connection");
    write!(recorder, "REPLCONF capa recorder\r\nPSYNC {id} 1\r\n").expect("the requests are sent");
    node.wait_for_log("Partial resynchronization request accepted");
    fill(&node, "key", 'b');
    rewrite(&node);
    fill(&node, "key", 'c');
    node.wait_for_log("needs the disk space");
    assert!(wait_until(TIMEOUT, || free_space(&dir.path(""))
        .expect("a volume")
        > 60_000_000));
}

#[test]
fn a_download_is_no_replica_for_a_failover_or_a_shutdown() {
    let dir = Directory::new();
    let node = start(&dir, "--shutdown-timeout 600");
    let _download = Download::start(&node);
    let mut client = node.client();
    assert_eq!(field(&mut client, "connected_slaves"), "1");
    assert!(client.line("FAILOVER").expect("a reply").is_error());
    assert!(client.line("SHUTDOWN SAVE").is_err());
    node.wait_for_log("ready to exit");
}
