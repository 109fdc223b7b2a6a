//! The files decide what a node loads, and not its flags.

use std::fs::{self, File};
use std::time::SystemTime;

use almandine_tests::process::{Directory, Server, ServerBuilder, ServerProcess, StartError};
use almandine_tests::resp::Value;

fn try_start(dir: &Directory, appendonly: &str) -> Result<ServerProcess, StartError> {
    let start = ServerBuilder::new(Server::Almandine).dir(dir);
    start.args(["--appendonly", appendonly]).run()
}

/// Starts a node, runs `lines` and kills it, unless a line has stopped it. Returns the value of `k` at the start.
fn run(dir: &Directory, appendonly: &str, lines: &[&str]) -> Value {
    let mut node = try_start(dir, appendonly).unwrap_or_else(|error| panic!("{error}"));
    let mut client = node.client();
    let value = client.line("GET k").expect("a reply");
    for line in lines {
        match client.line(line) {
            Ok(reply) => assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}"),
            Err(_) => assert!(
                node.wait_for_exit().is_some_and(|it| it.success()),
                "{line}"
            ),
        }
    }
    value
}

#[test]
fn the_newest_data_is_loaded_whatever_the_flag_says() {
    let dir = Directory::new();
    run(&dir, "no", &["SET k 1", "SAVE"]);
    assert_eq!(run(&dir, "yes", &["SET k 2"]), Value::bulk("1"));
    assert_eq!(run(&dir, "no", &["SET k 3", "SAVE"]), Value::bulk("2"));
    assert_eq!(
        run(&dir, "yes", &["SET k 4", "SHUTDOWN NOSAVE"]),
        Value::bulk("3")
    );
    assert_eq!(run(&dir, "no", &[]), Value::bulk("4"));
}

#[test]
fn a_snapshot_that_continues_the_aof_replaces_it() {
    let (dir, elsewhere) = (Directory::new(), Directory::new());
    run(&dir, "yes", &["SET k 1", "SHUTDOWN SAVE"]);
    // As by a server that ignores the AOF.
    fs::copy(dir.path("dump.rdb"), elsewhere.path("dump.rdb")).expect("a copy");
    run(&elsewhere, "no", &["SET k 2", "SAVE"]);
    fs::copy(elsewhere.path("dump.rdb"), dir.path("dump.rdb")).expect("a copy");
    assert_eq!(run(&dir, "yes", &[]), Value::bulk("2"));
}

#[test]
fn a_copied_snapshot_is_refused_until_the_aof_is_moved_away() {
    let (dir, other) = (Directory::new(), Directory::new());
    run(&other, "no", &["SET k foreign", "SAVE"]);
    run(&dir, "yes", &["SET k earlier", "SAVE"]);
    let backups = [&other, &dir].map(|it| fs::read(it.path("dump.rdb")).expect("a snapshot"));
    run(&dir, "yes", &["SET k mistake", "SHUTDOWN SAVE"]);
    for backup in backups {
        fs::write(dir.path("dump.rdb"), backup).expect("a copy");
        let Err(StartError::Exited { log, .. }) = try_start(&dir, "yes") else {
            panic!("the node has started");
        };
        assert!(
            log.contains("To load the snapshot, move 'appendonlydir'"),
            "{log}"
        );
    }
    fs::rename(dir.path("appendonlydir"), dir.path("mistake")).expect("a rename");
    assert_eq!(run(&dir, "yes", &[]), Value::bulk("earlier"));
}

const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";
const AMBIGUOUS: &str = "To load the snapshot, move";

#[track_caller]
fn assert_refused(start: Result<ServerProcess, StartError>, reason: &str) {
    let Err(StartError::Exited { log, .. }) = start else {
        panic!("the node has started");
    };
    assert!(log.contains(reason), "{log}");
}

fn write_stale_aof(dir: &Directory, name: &str) {
    fs::write(
        dir.path(name),
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nstale\r\n",
    )
    .expect("a file");
    let file = File::options().write(true).open(dir.path(name));
    file.and_then(|it| it.set_modified(SystemTime::UNIX_EPOCH))
        .expect("a time");
}

#[test]
fn a_stale_single_file_aof_does_not_replace_a_newer_snapshot() {
    let dir = Directory::new();
    run(&dir, "no", &["SET k current", "SAVE"]);
    write_stale_aof(&dir, "appendonly.aof");
    let start = ServerBuilder::new(Server::Almandine).own_defaults();
    assert_refused(start.dir(&dir).run(), AMBIGUOUS);
    assert!(dir.path("appendonly.aof").exists());
    assert_eq!(run(&dir, "no", &[]), Value::bulk("current"));
}

#[test]
fn an_aof_that_is_superseded_by_its_age_alone_is_kept() {
    let dir = Directory::new();
    run(&dir, "no", &["SET k current", "SAVE"]);
    fs::create_dir(dir.path("appendonlydir")).expect("a directory");
    write_stale_aof(&dir, "appendonlydir/appendonly.aof");
    fs::write(dir.path(MANIFEST), "file appendonly.aof seq 1 type b\n").expect("a manifest");
    for appendonly in ["no", "yes"] {
        assert_eq!(run(&dir, appendonly, &[]), Value::bulk("current"));
    }
    let entries = fs::read_dir(dir.path("appendonlydir")).expect("a directory");
    assert!(
        entries
            .flatten()
            .any(|it| it.path().join("appendonly.aof").exists())
    );
}

#[test]
fn a_node_does_not_load_the_aof_of_its_neighbour() {
    let dir = Directory::new();
    let neighbour = |appendonly| {
        let start = ServerBuilder::new(Server::Almandine).dir(&dir);
        start
            .args(["--dbfilename", "b.rdb", "--appendonly", appendonly])
            .run()
    };
    run(&dir, "yes", &["SET k 1"]);
    let start = ServerBuilder::new(Server::Almandine).own_defaults();
    let start = start.dir(&dir).args(["--dbfilename", "b.rdb"]);
    assert_refused(start.run(), "its own appenddirname or appendfilename");
    let node = neighbour("no").expect("the node starts");
    assert_eq!(
        node.client().line("GET k").expect("a reply"),
        Value::NilBulk
    );
    assert_eq!(node.client().line("SAVE").expect("a reply"), Value::ok());
    assert_eq!(run(&dir, "yes", &[]), Value::bulk("1"));
    drop(node);
    assert_refused(neighbour("yes"), "its own appenddirname or appendfilename");
}

#[test]
fn a_restored_aof_is_refused_until_the_later_snapshot_is_moved_away() {
    let (dir, increment) = (Directory::new(), "appendonlydir/appendonly.aof.1.incr.aof");
    run(&dir, "yes", &["SET k earlier"]);
    let backup = fs::read(dir.path(increment)).expect("an increment");
    let manifest = fs::read_to_string(dir.path(MANIFEST)).expect("a manifest");
    run(&dir, "yes", &["SET k mistake", "SAVE"]);
    // The manifest of a backup names no snapshot.
    fs::write(dir.path(MANIFEST), manifest.replace("# snapshot", "#")).expect("a manifest");
    fs::write(dir.path(increment), backup).expect("an increment");
    assert_refused(try_start(&dir, "yes"), AMBIGUOUS);
    fs::remove_file(dir.path("dump.rdb")).expect("a snapshot");
    assert_eq!(run(&dir, "yes", &[]), Value::bulk("earlier"));
}

#[test]
fn a_downloaded_or_unreadable_snapshot_is_refused_after_a_crash() {
    let dir = Directory::new();
    let start = ServerBuilder::new(Server::Almandine).dir(&dir);
    let node = start
        .args(["--appendonly", "yes", "--enable-protected-configs", "yes"])
        .run();
    let node = node.expect("the node starts");
    // Like a download, a save under another name is not recorded.
    for line in [
        "SET k 1",
        "CONFIG SET dbfilename copy.rdb",
        "SAVE",
        "SET k mistake",
    ] {
        assert_eq!(node.client().line(line).expect("a reply"), Value::ok());
    }
    drop(node);
    let copy = fs::read(dir.path("copy.rdb")).expect("a snapshot");
    for bytes in [copy, b"REDIS9999".to_vec()] {
        fs::write(dir.path("dump.rdb"), bytes).expect("a copy");
        assert_refused(try_start(&dir, "yes"), AMBIGUOUS);
    }
}
