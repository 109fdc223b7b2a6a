//! At the open file limit, new clients get an error instead of hanging, and the node keeps working.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use almandine_tests::process::{Running, Server, Start, StartError, build, wait_until};
use almandine_tests::resp::{Client, Value};
use almandine_tests::sys;

const PATIENCE: Duration = Duration::from_secs(30);

/// Starts a node through a shell script that first runs the `ulimit` commands in `limits`.
fn start(name: &str, limits: &str, args: &[&str]) -> Result<Running, StartError> {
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
    let started = Start::new(Server::at(&script)).args(args).run();
    fs::remove_dir_all(&dir).expect("the script is removed");
    started
}

fn maxclients(client: &mut Client) -> String {
    let reply = client.line("CONFIG GET maxclients").expect("CONFIG GET");
    let pair = reply.elements().expect("a pair");
    pair[1].text().expect("a number")
}

#[test]
fn a_limit_that_may_be_raised_is_raised() {
    let node =
        start("raised", "ulimit -Sn 150", &["--maxclients", "300"]).expect("the node starts");
    let mut crowd: Vec<Client> = (0..300).map(|_| node.client()).collect();
    for client in &mut crowd {
        assert_eq!(
            client.line("PING").expect("PING").text().as_deref(),
            Some("PONG")
        );
    }
    assert_eq!(maxclients(&mut crowd[0]), "300");
    assert!(!node.log().contains("maxclients"), "{}", node.log());
}

#[test]
fn maxclients_is_lowered_where_the_limit_is_firm() {
    let node = start("firm", "ulimit -n 150", &["--threads", "2"]).expect("the node starts");
    let mut first = node.client();
    assert_eq!(maxclients(&mut first), "22");
    assert!(
        node.log()
            .contains("You requested maxclients of 10000 requiring at least 10128"),
        "{}",
        node.log()
    );
    let _crowd: Vec<Client> = (1..22).map(|_| node.client()).collect();
    let mut beyond = node.client();
    let refusal = beyond.until_closed().expect("the node closes");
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
fn without_room_for_anybody_the_node_does_not_start() {
    match start("none", "ulimit -n 100", &["--threads", "2"]) {
        Err(StartError::Ended { status, log }) => {
            assert_eq!(status.code(), Some(1));
            assert!(
                log.contains("Your current 'ulimit -n' of 100 is not enough"),
                "{log}"
            );
        }
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it has started"),
    }
}

/// Asserts that a new client gets the maxclients error.
#[track_caller]
fn is_refused(node: &Running) {
    let refusal = node.client().until_closed().expect("the node closes");
    let text = b"ERR max number of clients reached";
    assert_eq!(refusal, [Value::Error(text.to_vec())], "{}", node.log());
}

fn ok(client: &mut Client, line: &str) -> Value {
    let reply = client.line(line).expect("a node that answers");
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    reply
}

/// Waits until INFO persistence contains all of `fields`.
#[track_caller]
fn becomes(client: &mut Client, fields: &[&str]) {
    let is_so = wait_until(PATIENCE, || {
        let info = ok(client, "INFO persistence").text().expect("a text");
        fields.iter().all(|field| info.contains(field))
    });
    assert!(is_so, "INFO does not say {fields:?}");
}

/// Asserts that writes, BGSAVE and BGREWRITEAOF all succeed.
fn goes_on(node: &Running, client: &mut Client) {
    ok(client, "SET k v");
    becomes(
        client,
        &["aof_rewrite_in_progress:0", "rdb_bgsave_in_progress:0"],
    );
    ok(client, "BGSAVE");
    becomes(
        client,
        &["rdb_bgsave_in_progress:0", "rdb_last_bgsave_status:ok"],
    );
    ok(client, "BGREWRITEAOF");
    becomes(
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
fn as_many_clients_as_are_permitted_leave_room_for_files_whatever_threads_there_are() {
    for threads in ["1", "32"] {
        let mut args = PERSISTENT.to_vec();
        args.extend(["--threads", threads]);
        let node = start("crowd", "ulimit -n 600", &args).expect("the node starts");
        let mut first = node.client();
        let most: usize = maxclients(&mut first).parse().expect("a number");
        let mut crowd: Vec<Client> = (1..most).map(|_| node.client()).collect();
        for client in &mut crowd {
            ok(client, "PING");
        }
        is_refused(&node);
        goes_on(&node, &mut first);
    }
}

#[test]
fn a_node_without_descriptors_refuses_clients_and_goes_on_writing() {
    let node = start("empty", "", &PERSISTENT).expect("the node starts");
    let mut client = node.client();
    ok(&mut client, "SET k v");
    let files = fs::read_dir(format!("/proc/{}/fd", node.pid())).expect("it runs");
    let numbers = files.map(|file| file.expect("a file").file_name());
    let numbers = numbers.filter_map(|name| name.to_str()?.parse::<u64>().ok());
    let highest = numbers.max().expect("it has files");
    sys::change_open_files(node.pid(), highest + 1).expect("the limit can be lowered");
    // Use up the remaining descriptors with clients.
    let mut crowd = Vec::new();
    let mut is_served = || {
        let mut client = node.client();
        let reply = client.line("PING");
        crowd.push(client);
        matches!(reply, Ok(Value::Simple(_)))
    };
    while is_served() {}
    for _ in 0..40 {
        is_refused(&node);
    }
    goes_on(&node, &mut client);
    is_refused(&node);
    sys::change_open_files(node.pid(), 1024).expect("the limit can be raised");
    ok(&mut node.client(), "PING");
}
