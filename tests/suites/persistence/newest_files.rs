//! The files decide what a node loads, and not its flags.

use std::fs;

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
