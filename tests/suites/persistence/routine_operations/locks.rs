//! Two nodes in one directory never write the same files.

use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, StartError, wait_for_field,
};

use crate::persistence::routine_operations::{error, keys, ok, wait_for_backup_state};

const LOCKED: &str = "another process writes this node's";

fn try_start(dir: &Directory, args: &[&str]) -> Result<ServerProcess, StartError> {
    ServerBuilder::new(Server::Almandine)
        .dir(dir)
        .args(args)
        .run()
}

#[track_caller]
fn start(dir: &Directory, args: &[&str]) -> ServerProcess {
    try_start(dir, args).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn a_second_node_with_the_same_files_does_not_start() {
    for args in [["--appendonly", "yes"], ["--save", "3600 1"]] {
        let dir = Directory::new();
        let mut first = start(&dir, &args);
        match try_start(&dir, &args) {
            Err(StartError::Exited { log, .. }) => assert!(log.contains(LOCKED), "{log}"),
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("two nodes run with {args:?}"),
        }
        // The lock is released when its process exits.
        first.kill();
        start(&dir, &args);
    }
}

#[test]
fn nodes_with_different_file_names_or_none_share_a_directory() {
    let dir = Directory::new();
    let with_names = |rdb, aof| {
        let names = ["--dbfilename", rdb, "--appendfilename", aof];
        start(
            &dir,
            &[&names[..], &["--appendonly", "yes", "--save", "3600 1"]].concat(),
        )
    };
    let mut nodes = [
        with_names("dump.rdb", "appendonly.aof"),
        with_names("b.rdb", "b.aof"),
    ];
    let _without_files = [start(&dir, &[]), start(&dir, &[])];
    for (number, node) in nodes.iter().enumerate() {
        for line in [&format!("SET key{number} 1"), "SAVE", "BGREWRITEAOF"] {
            ok(&mut node.client(), line);
        }
    }
    for node in &mut nodes {
        node.restart(&[]);
        assert_eq!(keys(node), 1);
    }
}

#[test]
fn a_running_node_cannot_start_writing_the_files_of_another() {
    let dir = Directory::new();
    let mut owner = start(&dir, &["--appendonly", "yes", "--save", "3600 1"]);
    ok(&mut owner.client(), "SET a 1");
    ok(&mut owner.client(), "SAVE");
    let other = start(&dir, &[]);
    let mut client = other.client();
    assert!(error(&mut client, "CONFIG SET appendonly yes").contains(LOCKED));
    let reply = client.call(&["CONFIG", "SET", "save", "1 1"]);
    assert!(reply.expect("a reply").is_error());
    error(&mut client, "SAVE");
    error(&mut client, "DEBUG RELOAD");
    ok(&mut client, "BGREWRITEAOF");
    wait_for_field(&mut client, "aof_last_bgrewrite_status", "err");
    for appendonly in ["yes", "no"] {
        owner.restart(&["--appendonly", appendonly]);
        assert_eq!(keys(&owner), 1);
    }
}

#[test]
fn the_lock_of_the_snapshot_follows_its_name() {
    let (dir, elsewhere) = (Directory::new(), Directory::new());
    let args = ["--save", "3600 1", "--enable-protected-configs", "yes"];
    let (first, second) = (start(&dir, &args), start(&elsewhere, &args));
    let join = format!("CONFIG SET dir {}", first.dir().display());
    assert!(error(&mut second.client(), &join).contains(LOCKED));
    ok(&mut first.client(), "CONFIG SET dbfilename first.rdb");
    ok(&mut second.client(), &join);
    let rename = "CONFIG SET dbfilename first.rdb";
    assert!(error(&mut second.client(), rename).contains(LOCKED));
}

#[test]
fn a_backup_is_not_removed_by_another_node() {
    let dir = Directory::new();
    let (first, second) = (start(&dir, &[]), start(&dir, &[]));
    let (mut owner, mut other) = (first.client(), second.client());
    ok(&mut owner, "BACKUP START");
    wait_for_backup_state(&mut owner, "incrementing");
    assert!(error(&mut other, "BACKUP CLEANUP").contains(LOCKED));
    ok(&mut owner, "BACKUP SEAL");
    assert!(error(&mut other, "BACKUP CLEANUP").contains(LOCKED));
    ok(&mut owner, "BACKUP CLEANUP");
    ok(&mut other, "BACKUP START");
    wait_for_backup_state(&mut other, "incrementing");
}
