//! At the open file limit, new clients get an error instead of hanging, and the node keeps working.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use almandine_tests::process::{
    Server, ServerBuilder, ServerProcess, StartError, build, wait_for_info,
};
use almandine_tests::resp::{Client, Value};
use almandine_tests::sys;

/// Starts a node through a shell script that first runs the commands in `limits`.
pub(crate) fn start(name: &str, limits: &str, args: &[&str]) -> Result<ServerProcess, StartError> {
    // The harness recognizes Almandine by the name of the executable.
    let dir = build::scratch_dir().join(format!("{name}-{}", std::process::id()));
    fs::create_dir_all(&dir).expect("a directory for the script");
    let script: PathBuf = dir.join("almandine");
    let text = format!(
        "#!/bin/sh\n{limits}\nexec '{}' \"$@\"\n",
        build::almandine().display()
    );
    fs::write(&script, text).expect("the script is written");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("the script may be run");
    let started = ServerBuilder::new(Server::at(&script)).args(args).run();
    fs::remove_dir_all(&dir).expect("the script is removed");
    started
}

fn maxclients(client: &mut Client) -> String {
    let reply = client.line("CONFIG GET maxclients").expect("CONFIG GET");
    let pair = reply.elements().expect("a pair");
    pair[1].text().expect("a number")
}

#[test]
fn raises_soft_limit() {
    let _sockets = crate::reserve_sockets();
    let node =
        start("raised", "ulimit -Sn 150", &["--maxclients", "300"]).expect("the node starts");
    let mut clients: Vec<Client> = (0..300).map(|_| node.client()).collect();
    for client in &mut clients {
        assert_eq!(
            client.line("PING").expect("PING").text().as_deref(),
            Some("PONG")
        );
    }
    assert_eq!(maxclients(&mut clients[0]), "300");
    assert!(!node.log().contains("maxclients"), "{}", node.log());
}

#[test]
fn hard_limit_lowers_maxclients() {
    let node = start("hard-limit", "ulimit -n 198", &["--threads", "2"]).expect("the node starts");
    let mut first = node.client();
    assert_eq!(maxclients(&mut first), "22");
    assert!(
        node.log()
            .contains("reduced from 10000 to 22, because the open file limit is 198. Raise 'ulimit -n' to 10176"),
        "{}",
        node.log()
    );
    let _clients: Vec<Client> = (1..22).map(|_| node.client()).collect();
    let mut extra = node.client();
    let refusal = extra.until_closed().expect("the node closes");
    assert_eq!(
        refusal,
        [Value::Error(b"ERR max number of clients reached".to_vec())]
    );
    let more = first.line("CONFIG SET maxclients 23").expect("CONFIG SET");
    assert_eq!(
        more.text().as_deref(),
        Some(
            "ERR CONFIG SET failed (possibly related to argument 'maxclients') - The operating system is not able to handle \
             the specified number of clients, try with 22"
        )
    );
    assert_eq!(
        first.line("CONFIG SET maxclients 10").expect("CONFIG SET"),
        Value::ok()
    );
}

#[test]
fn refuses_to_start_with_too_few_descriptors() {
    match start("too-few-fds", "ulimit -n 100", &["--threads", "2"]) {
        Err(StartError::Exited { status, log }) => {
            assert_eq!(status.code(), Some(1));
            assert!(
                log.contains("The open file limit of 100 leaves no room"),
                "{log}"
            );
        }
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("the node must not start"),
    }
}

/// Asserts that a new client gets the maxclients error.
#[track_caller]
fn assert_client_refused(node: &ServerProcess) {
    let refusal = node.client().until_closed().expect("the node closes");
    let text = b"ERR max number of clients reached";
    assert_eq!(refusal, [Value::Error(text.to_vec())], "{}", node.log());
}

fn ok(client: &mut Client, line: &str) -> Value {
    let reply = client.line(line).expect("a reply");
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    reply
}

/// Asserts that writes, BGSAVE and BGREWRITEAOF all succeed.
fn assert_persistence_works(node: &ServerProcess, client: &mut Client) {
    ok(client, "SET k v");
    wait_for_info(
        client,
        &["aof_rewrite_in_progress:0", "rdb_bgsave_in_progress:0"],
    );
    ok(client, "BGSAVE");
    wait_for_info(
        client,
        &["rdb_bgsave_in_progress:0", "rdb_last_bgsave_status:ok"],
    );
    ok(client, "BGREWRITEAOF");
    wait_for_info(
        client,
        &["aof_rewrite_in_progress:0", "aof_last_bgrewrite_status:ok"],
    );
    ok(client, "SET k v");
    assert_eq!(
        ok(client, "WAITAOF 1 0 5000").elements().expect("two")[0],
        Value::Integer(1)
    );
    let log = node.log();
    assert!(
        !log.contains("ERROR") && !log.contains("(os error 24)"),
        "{log}"
    );
}

const PERSISTENT: [&str; 4] = ["--appendonly", "yes", "--save", "3600 1000000"];

#[test]
fn maxclients_reserves_descriptors_for_files() {
    let _sockets = crate::reserve_sockets();
    for threads in ["1", "32"] {
        let mut args = PERSISTENT.to_vec();
        args.extend(["--threads", threads]);
        let node = start("at-maxclients", "ulimit -n 600", &args).expect("the node starts");
        let mut first = node.client();
        let max: usize = maxclients(&mut first).parse().expect("a number");
        let mut clients: Vec<Client> = (1..max).map(|_| node.client()).collect();
        for client in &mut clients {
            ok(client, "PING");
        }
        assert_client_refused(&node);
        assert_persistence_works(&node, &mut first);
    }
}

#[test]
fn persistence_survives_descriptor_exhaustion() {
    let node = start("fds-exhausted", "", &PERSISTENT).expect("the node starts");
    let mut client = node.client();
    ok(&mut client, "SET k v");
    let files = fs::read_dir(format!("/proc/{}/fd", node.pid())).expect("the node is running");
    let numbers = files.map(|file| file.expect("a file").file_name());
    let numbers = numbers.filter_map(|name| name.to_str()?.parse::<u64>().ok());
    let highest = numbers.max().expect("the node has open files");
    sys::change_open_files(node.pid(), highest + 1).expect("the limit can be lowered");
    // Use up the remaining descriptors with clients.
    let mut clients = Vec::new();
    let mut is_served = || {
        let mut client = node.client();
        let reply = client.line("PING");
        clients.push(client);
        matches!(reply, Ok(Value::Simple(_)))
    };
    while is_served() {}
    for _ in 0..40 {
        assert_client_refused(&node);
    }
    assert_persistence_works(&node, &mut client);
    assert_client_refused(&node);
    sys::change_open_files(node.pid(), 1024).expect("the limit can be raised");
    ok(&mut node.client(), "PING");
}
