//! `rename-command` with clients, the AOF and replicas.

use std::fs;
use std::time::Duration;

use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, TestNode, wait_until,
};
use almandine_tests::resp::{Client, Value};

const TIMEOUT: Duration = Duration::from_secs(30);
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

fn start(server: Server, dir: &Directory, args: &[&str]) -> ServerProcess {
    let start = ServerBuilder::new(server)
        .config_file(renames(dir))
        .args(args);
    start.run().unwrap_or_else(|error| panic!("{error}"))
}

fn call(client: &mut Client, line: &str) -> Value {
    client
        .line(line)
        .unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Checks how renamed commands are dispatched and how they appear in errors and in COMMAND.
fn check_renames(server: &ServerProcess) {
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
            call(&mut client, line),
            Value::Error(error.into()),
            "{line}"
        );
    }
    assert_eq!(call(&mut client, "More a b"), Value::Integer(1));
    let port = call(&mut client, &format!("{SECRET} GET port"));
    assert_eq!(
        port,
        Value::Array(
            ["port", &server.address().port().to_string()]
                .map(Value::bulk)
                .to_vec()
        )
    );
    let Value::Array(found) = call(&mut client, "COMMAND INFO more APPEND flushall") else {
        panic!("COMMAND INFO");
    };
    let Value::Array(entry) = &found[0] else {
        panic!("{found:?}")
    };
    assert_eq!(
        (entry[0].clone(), found[1] == found[2]),
        (Value::bulk("append"), true)
    );
    let listed = call(&mut client, "COMMAND LIST FILTERBY PATTERN flush*");
    assert_eq!(listed, Value::Array(vec![Value::bulk("flushdb")]));
}

#[test]
fn commands_are_renamed_for_clients() {
    check_renames(&start(Server::Almandine, &Directory::new(), &[]));
}

#[test]
#[ignore = "needs Redis 7"]
fn redis_renames_commands_in_the_same_way() {
    check_renames(&start(Server::redis(), &Directory::new(), &[]));
}

/// The AOF has the new names for client commands, and the original names for commands that the node generates.
#[test]
fn aof_with_renamed_commands_loads() {
    let dir = Directory::new();
    let mut node = start(Server::Almandine, &dir, &["--appendonly", "yes"]);
    let mut client = node.client();
    assert_eq!(call(&mut client, "MORE kept value"), Value::Integer(5));
    assert_eq!(call(&mut client, "SET expires soon PX 1"), Value::ok());
    assert_eq!(call(&mut client, "SET gone 1"), Value::ok());
    assert_eq!(call(&mut client, "REMOVE gone"), Value::Integer(1));
    // An expired key counts until it is deleted, also after a restart.
    let has_one_key =
        |client: &mut Client| wait_until(TIMEOUT, || call(client, "DBSIZE") == Value::Integer(1));
    assert!(has_one_key(&mut client));
    node.restart(&[]);
    let mut client = node.client();
    assert_eq!(call(&mut client, "GET kept"), Value::bulk("value"));
    assert!(has_one_key(&mut client));
}

fn check_replication(primary_server: &Server, replica_server: &Server) {
    let dir = Directory::new();
    let primary = start(primary_server.clone(), &dir, &[]);
    let (ip, port) = (
        primary.address().ip().to_string(),
        primary.address().port().to_string(),
    );
    let replica = start(replica_server.clone(), &dir, &["--replicaof", &ip, &port]);
    let (mut writes, mut reads) = (primary.client(), replica.client());
    let is_linked = wait_until(TIMEOUT, || {
        let info = call(&mut reads, "INFO replication").text();
        info.is_some_and(|info| info.contains("master_link_status:up"))
    });
    assert!(
        is_linked,
        "{replica_server:?} of {primary_server:?}:\n{}",
        replica.log()
    );
    call(&mut writes, "MORE key value");
    call(&mut writes, "SET gone 1");
    call(&mut writes, "REMOVE gone");
    let is_replicated = wait_until(TIMEOUT, || {
        call(&mut reads, "GET key") == Value::bulk("value")
            && call(&mut reads, "DBSIZE") == Value::Integer(1)
    });
    assert!(
        is_replicated,
        "{replica_server:?} of {primary_server:?}:\n{}",
        replica.log()
    );
}

#[test]
fn renamed_commands_replicate() {
    check_replication(&Server::Almandine, &Server::Almandine);
}

#[test]
#[ignore = "needs Redis 7"]
fn renamed_commands_replicate_to_and_from_redis() {
    check_replication(&Server::Almandine, &Server::redis());
    check_replication(&Server::redis(), &Server::Almandine);
}

/// The primary may have no renames configured.
#[test]
fn replica_accepts_original_names() {
    let dir = Directory::new();
    let mut primary = TestNode::start();
    primary.allow_lost_links();
    let (ip, port) = (
        primary.address().ip().to_string(),
        primary.address().port().to_string(),
    );
    let replica = start(Server::Almandine, &dir, &["--replicaof", &ip, &port]);
    let (mut writes, mut reads) = (primary.client(), replica.client());
    call(&mut writes, "APPEND key value");
    let is_replicated = |reads: &mut Client| call(reads, "GET key") == Value::bulk("value");
    assert!(
        wait_until(TIMEOUT, || is_replicated(&mut reads)),
        "{}",
        replica.log()
    );
    call(&mut writes, "FLUSHALL");
    let is_empty = wait_until(TIMEOUT, || call(&mut reads, "DBSIZE") == Value::Integer(0));
    assert!(is_empty, "{}", replica.log());
}
