//! Nothing writes an incomplete dataset to disk while a node loads its files or a full resync.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use almandine_probe::free_port;
use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, wait_for, wait_for_field,
};
use almandine_tests::resp::Client;

use crate::persistence::routine_operations::{
    TIMEOUT, error, field, keys, ok, wait_for_aof, wait_for_backup_state,
};

/// Enough keys that loading takes many time slices, between which clients are served.
const KEYS: i64 = 400_000;

/// Returns an RDB file with `keys` keys.
fn snapshot(keys: i64) -> Vec<u8> {
    let node = ServerBuilder::new(Server::Almandine)
        .run()
        .expect("the server starts");
    ok(&mut node.client(), &format!("DEBUG POPULATE {keys}"));
    ok(&mut node.client(), "SAVE");
    fs::read(node.dir().join("dump.rdb")).expect("a snapshot")
}

/// Starts a node from a snapshot of [`KEYS`] keys and runs `lines` while it is loading. Returns their errors.
fn run_while_loading(dir: &Directory, lines: &[&str]) -> (ServerProcess, Vec<Option<String>>) {
    let snapshot = snapshot(KEYS);
    let mut requests: Vec<Vec<&str>> = lines.iter().map(|it| it.split(' ').collect()).collect();
    requests.push(vec!["DBSIZE"]);
    // Retry, because on a busy host the client can miss the loading phase.
    let attempt = || {
        let _ = fs::remove_dir_all(dir.path("appendonlydir"));
        fs::write(dir.path("dump.rdb"), &snapshot).expect("a snapshot");
        let port = free_port().expect("a port");
        let start = ServerBuilder::new(Server::Almandine).dir(dir).port(port);
        let start = start.args(["--enable-protected-configs", "yes"]);
        thread::scope(|scope| {
            let node = scope.spawn(|| start.run());
            let connect = || Client::connect(SocketAddr::from(([127, 0, 0, 1], port))).ok();
            let replies = wait_for(TIMEOUT, connect)?.pipeline(&requests).ok()?;
            let node = node.join().expect("the thread does not panic").ok()?;
            let errors = replies
                .iter()
                .map(|it| it.is_error().then(|| it.text().expect("a string reply")));
            let mut errors: Vec<_> = errors.collect();
            errors.pop()?.map(|_| (node, errors))
        })
    };
    wait_for(TIMEOUT, attempt).expect("the node is seen loading")
}

#[test]
fn aof_enabled_during_loading_has_all_keys() {
    let dir = Directory::new();
    let (mut node, errors) = run_while_loading(&dir, &["CONFIG SET appendonly yes"]);
    assert_eq!(errors, [None]);
    let mut client = node.client();
    ok(&mut client, "SET one more");
    wait_for_aof(&mut client);
    node.restart(&["--appendonly", "yes"]);
    assert_eq!(keys(&node), KEYS + 1);
}

#[test]
fn commands_that_write_or_move_files_are_refused_during_loading() {
    let lines = [
        "DEBUG RELOAD",
        "DEBUG LOADAOF",
        "SAVE",
        "BGSAVE",
        "BGREWRITEAOF",
        "BACKUP START",
        "CONFIG SET dbfilename other.rdb",
        "CONFIG SET dir ..",
    ];
    let dir = Directory::new();
    let (mut node, errors) = run_while_loading(&dir, &lines);
    for (line, error) in lines.iter().zip(errors) {
        assert!(
            error.as_ref().is_some_and(|it| it.contains("loading")),
            "{line}: {error:?}"
        );
    }
    node.restart(&[]);
    assert_eq!(keys(&node), KEYS);
}

/// A primary that sends a snapshot of 100 keys as slowly as the test wants.
pub(super) struct Primary {
    link: TcpStream,
    unsent: Vec<u8>,
}

impl Primary {
    /// Makes `replica` start a full resync, and sends all but the end of the snapshot.
    fn start_resync(replica: &ServerProcess) -> Primary {
        Primary::start_resync_with(replica, snapshot(100))
    }

    pub(super) fn start_resync_with(replica: &ServerProcess, mut file: Vec<u8>) -> Primary {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        ok(
            &mut replica.client(),
            &format!("REPLICAOF 127.0.0.1 {port}"),
        );
        let (mut link, _) = listener.accept().expect("a replica");
        link.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        for line in BufReader::new(link.try_clone().expect("a socket")).lines() {
            match line.expect("a handshake").to_uppercase().as_str() {
                "PING" => link
                    .write_all(b"+PONG\r\n")
                    .expect("the write to the socket succeeds"),
                "REPLCONF" => link
                    .write_all(b"+OK\r\n")
                    .expect("the write to the socket succeeds"),
                "PSYNC" => break,
                _ => {}
            }
        }
        write!(
            link,
            "+FULLRESYNC {} 0\r\n${}\r\n",
            "a".repeat(40),
            file.len()
        )
        .expect("the write to the socket succeeds");
        let unsent = file.split_off(file.len() / 2);
        link.write_all(&file)
            .expect("the write to the socket succeeds");
        let received = file.len().to_string();
        wait_for_field(&mut replica.client(), "master_sync_read_bytes", &received);
        Primary { link, unsent }
    }

    pub(super) fn finish_resync(&mut self, replica: &ServerProcess) {
        self.link
            .write_all(&self.unsent)
            .expect("the write to the socket succeeds");
        wait_for_field(&mut replica.client(), "master_link_status", "up");
    }
}

pub(super) fn replica(load: &str) -> ServerProcess {
    let start = ServerBuilder::new(Server::Almandine).args(["--repl-diskless-load", load]);
    let node = start.run().expect("the server starts");
    ok(&mut node.client(), "SET old 1");
    node
}

#[test]
fn aof_enabled_during_full_resync_has_new_keys() {
    for load in ["disabled", "swapdb", "flush-before-load"] {
        let mut node = replica(load);
        let (mut primary, mut client) = (Primary::start_resync(&node), node.client());
        ok(&mut client, "CONFIG SET appendonly yes");
        if load != "flush-before-load" {
            // This AOF holds the old keys, which are still being served.
            wait_for_aof(&mut client);
        }
        primary.finish_resync(&node);
        wait_for_aof(&mut client);
        let status = field(&mut client, "aof_last_bgrewrite_status");
        assert_eq!(status.as_deref(), Some("ok"), "{load}");
        node.restart(&["--appendonly", "yes"]);
        assert_eq!(keys(&node), 100, "{load}");
    }
}

#[test]
fn a_replica_emptied_for_a_full_resync_keeps_its_snapshot() {
    let mut node = replica("flush-before-load");
    ok(&mut node.client(), "SAVE");
    let _primary = Primary::start_resync(&node);
    assert!(error(&mut node.client(), "DEBUG RELOAD").starts_with("LOADING"));
    node.restart(&[]);
    assert_eq!(keys(&node), 1);
}

#[test]
fn diskless_load_flushdb_discards_the_dataset_before_the_snapshot_arrives() {
    let node = replica("flushdb");
    let mut primary = Primary::start_resync(&node);
    assert!(error(&mut node.client(), "GET old").starts_with("LOADING"));
    primary.finish_resync(&node);
    assert_eq!(keys(&node), 100);
}

#[test]
fn a_backup_fails_when_a_full_resync_replaces_the_dataset() {
    let node = replica("disabled");
    let mut client = node.client();
    ok(&mut client, "BACKUP START");
    wait_for_backup_state(&mut client, "incrementing");
    Primary::start_resync(&node).finish_resync(&node);
    error(&mut client, "BACKUP SEAL");
    wait_for_backup_state(&mut client, "failed");
}
