//! `rename-command` with clients, the AOF and replicas.

use std::fs;
use std::time::Duration;

use almandine_tests::process::{Directory, Running, Server, Start, TestNode, wait_until};
use almandine_tests::resp::{Client, Value};

const PATIENCE: Duration = Duration::from_secs(30);
/// Longer than any built-in command name.
const SECRET: &str = "b840fc02d524045429941cc15f59e41cb7be6c52";

/// Writes the configuration file that all servers of a test share.
fn renames(dir: &Directory) -> std::path::PathBuf {
    let lines = [
        "rename-command FLUSHALL ''",
        "rename-command APPEND more",
        "rename-command DEL remove",
        &format!("rename-command CONFIG {SECRET}"),
    ];
    let path = dir.path("renames.conf");
    fs::write(&path, lines.join("\n")).expect("a file");
    path
}

fn start(server: Server, dir: &Directory, args: &[&str]) -> Running {
    let start = Start::new(server).config_file(renames(dir)).args(args);
    start.run().unwrap_or_else(|error| panic!("{error}"))
}

fn answer(client: &mut Client, line: &str) -> Value {
    client
        .line(line)
        .unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Checks how renamed commands are dispatched and how they appear in errors and in COMMAND.
fn clients_find_commands_by_the_new_names(server: &Running) {
    let mut client = server.client();
    for (line, error) in [
        (
            "FLUSHALL SYNC",
            "ERR unknown command 'FLUSHALL', with args beginning with: 'SYNC' ",
        ),
        (
            "append a b",
            "ERR unknown command 'append', with args beginning with: 'a' 'b' ",
        ),
        (
            "MORE a",
            "ERR wrong number of arguments for 'append' command",
        ),
        (
            &format!("{SECRET} nothing"),
            &format!(
                "ERR unknown subcommand 'nothing'. Try {} HELP.",
                SECRET.to_uppercase()
            ),
        ),
    ] {
        assert_eq!(
            answer(&mut client, line),
            Value::Error(error.into()),
            "{line}"
        );
    }
    assert_eq!(answer(&mut client, "More a b"), Value::Integer(1));
    let port = answer(&mut client, &format!("{SECRET} GET port"));
    assert_eq!(
        port,
        Value::Array(
            ["port", &server.address().port().to_string()]
                .map(Value::bulk)
                .to_vec()
        )
    );
    let Value::Array(found) = answer(&mut client, "COMMAND INFO more APPEND flushall") else {
        panic!("COMMAND INFO");
    };
    let Value::Array(entry) = &found[0] else {
        panic!("{found:?}")
    };
    assert_eq!(
        (entry[0].clone(), found[1] == found[2]),
        (Value::bulk("append"), true)
    );
    let listed = answer(&mut client, "COMMAND LIST FILTERBY PATTERN flush*");
    assert_eq!(listed, Value::Array(vec![Value::bulk("flushdb")]));
}

#[test]
fn commands_are_renamed_for_clients_as_in_redis() {
    let dir = Directory::new();
    clients_find_commands_by_the_new_names(&start(Server::Almandine, &dir, &[]));
    if let Some(peer) = Server::redis_if_installed() {
        clients_find_commands_by_the_new_names(&start(peer, &dir, &[]));
    }
}

/// The AOF has the new names for client commands, and the original names for commands that the node generates.
#[test]
fn what_was_written_by_new_names_is_read_again() {
    let dir = Directory::new();
    let mut node = start(Server::Almandine, &dir, &["--appendonly", "yes"]);
    let mut client = node.client();
    assert_eq!(answer(&mut client, "MORE kept value"), Value::Integer(5));
    assert_eq!(answer(&mut client, "SET expires soon PX 1"), Value::ok());
    assert_eq!(answer(&mut client, "SET gone 1"), Value::ok());
    assert_eq!(answer(&mut client, "REMOVE gone"), Value::Integer(1));
    // An expired key counts until it is deleted, also after a restart.
    let is_alone = |client: &mut Client| {
        wait_until(PATIENCE, || answer(client, "DBSIZE") == Value::Integer(1))
    };
    assert!(is_alone(&mut client));
    node.restart(&[]);
    let mut client = node.client();
    assert_eq!(answer(&mut client, "GET kept"), Value::bulk("value"));
    assert!(is_alone(&mut client));
}

/// Covers Almandine and Redis in either role.
#[test]
fn replicas_with_the_same_names_follow() {
    let dir = Directory::new();
    let pairs = [(Server::Almandine, Server::Almandine)].into_iter();
    let peers = Server::redis_if_installed().into_iter();
    let mixed =
        peers.flat_map(|peer| [(peer.clone(), Server::Almandine), (Server::Almandine, peer)]);
    for (above, below) in pairs.chain(mixed) {
        let primary = start(above.clone(), &dir, &[]);
        let (ip, port) = (
            primary.address().ip().to_string(),
            primary.address().port().to_string(),
        );
        let replica = start(below.clone(), &dir, &["--replicaof", &ip, &port]);
        let (mut writes, mut reads) = (primary.client(), replica.client());
        let follows = wait_until(PATIENCE, || {
            let info = answer(&mut reads, "INFO replication").text();
            info.is_some_and(|info| info.contains("master_link_status:up"))
        });
        assert!(follows, "{below:?} of {above:?}:\n{}", replica.log());
        answer(&mut writes, "MORE key value");
        answer(&mut writes, "SET gone 1");
        answer(&mut writes, "REMOVE gone");
        let has_it = wait_until(PATIENCE, || {
            answer(&mut reads, "GET key") == Value::bulk("value")
                && answer(&mut reads, "DBSIZE") == Value::Integer(1)
        });
        assert!(has_it, "{below:?} of {above:?}:\n{}", replica.log());
    }
}

/// The primary may have no renames configured.
#[test]
fn names_of_the_table_are_understood_from_a_primary() {
    let dir = Directory::new();
    let mut primary = TestNode::start();
    primary.announce_lost_links();
    let (ip, port) = (
        primary.address().ip().to_string(),
        primary.address().port().to_string(),
    );
    let replica = start(Server::Almandine, &dir, &["--replicaof", &ip, &port]);
    let (mut writes, mut reads) = (primary.client(), replica.client());
    answer(&mut writes, "APPEND key value");
    let has_it = |reads: &mut Client| answer(reads, "GET key") == Value::bulk("value");
    assert!(
        wait_until(PATIENCE, || has_it(&mut reads)),
        "{}",
        replica.log()
    );
    answer(&mut writes, "FLUSHALL");
    let is_empty = wait_until(PATIENCE, || {
        answer(&mut reads, "DBSIZE") == Value::Integer(0)
    });
    assert!(is_empty, "{}", replica.log());
}
