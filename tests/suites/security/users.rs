//! ACLs end to end: file compatibility with Redis, changes across threads, replica authentication and password
//! redaction.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, TestNode, wait_until,
};
use almandine_tests::resp::{Client, Value, info_field};

const TIMEOUT: Duration = Duration::from_secs(30);
const RULES: &[&str] = &[
    "user app on >secret ~app:* %R~conf:* &app:* +@all -@dangerous +info",
    "user odd'name on nopass ~a\"b (~c +get) (%W~* +set)",
    "user zoe off resetchannels +select|0 +config|get",
];

fn call(client: &mut Client, line: &str) -> Value {
    client
        .line(line)
        .unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[track_caller]
fn ok(client: &mut Client, line: &str) {
    assert_eq!(call(client, line), Value::Simple(b"OK".to_vec()), "{line}");
}

#[track_caller]
fn assert_error(client: &mut Client, line: &str, reason: &str) {
    let reply = call(client, line);
    let is_refused = matches!(&reply, Value::Error(text) if text.starts_with(reason.as_bytes()));
    assert!(is_refused, "{line}: {reply:?}");
}

fn create_users(client: &mut Client) {
    for rules in RULES {
        let words: Vec<&str> = rules.split(' ').skip(1).collect();
        let request: Vec<&str> = ["ACL", "SETUSER"].into_iter().chain(words).collect();
        let reply = client.call(&request).expect("ACL SETUSER");
        assert_eq!(reply, Value::Simple(b"OK".to_vec()), "{rules}");
    }
}

/// Returns ACL LIST in Redis's format, without Valkey's `alldbs` flag.
fn users(server: &ServerProcess) -> Vec<String> {
    let lines = call(&mut server.client(), "ACL LIST").elements();
    let lines = lines.expect("a list").into_iter();
    lines
        .map(|line| line.text().expect("a line").replace(" alldbs", ""))
        // Valkey 9.1 accepts this flag but does not list it.
        .map(|line| line.replace(" sanitize-payload", ""))
        .collect()
}

fn start(server: Server, dir: &Directory, args: &[&str]) -> ServerProcess {
    let start = ServerBuilder::new(server).dir(dir).args(args);
    start.run().unwrap_or_else(|error| panic!("{error}"))
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn acl_file_round_trips_through_redis() {
    for peer in Server::newer_peers() {
        let dir = Directory::new();
        fs::write(dir.path("users.acl"), "").expect("a file");
        let args = ["--aclfile", "users.acl"];
        let saved = {
            let ours = start(Server::Almandine, &dir, &args);
            create_users(&mut ours.client());
            ok(&mut ours.client(), "ACL SAVE");
            users(&ours)
        };
        let text = fs::read_to_string(dir.path("users.acl")).expect("the file");
        assert!(!text.contains("secret"), "{text}");
        {
            let theirs = start(peer, &dir, &args);
            assert_eq!(users(&theirs), saved);
            ok(&mut theirs.client(), "ACL SETUSER app -info");
            ok(&mut theirs.client(), "ACL SAVE");
        }
        let ours = start(Server::Almandine, &dir, &args);
        let expected: Vec<String> = saved
            .iter()
            .map(|line| line.replace("+info", "-info"))
            .collect();
        assert_eq!(users(&ours), expected);
    }
}

#[test]
fn invalid_acl_file_changes_no_user() {
    let dir = Directory::new();
    let file = dir.path("users.acl");
    fs::write(&file, "\u{feff}user bob on nopass\t~* +get\r\n").expect("a file");
    let node = TestNode::start_in(&dir, &["--aclfile", "users.acl"]);
    let (mut client, mut bob) = (node.client(), node.client());
    ok(&mut bob, "AUTH bob x");
    assert_eq!(call(&mut bob, "GET a"), Value::NilBulk);
    fs::write(&file, "user eve on\nuser bob on +nothing\n").expect("a file");
    assert_error(
        &mut client,
        "ACL LOAD",
        "ERR users.acl:2: Error in applying operation '+nothing'",
    );
    assert_eq!(users(&node).len(), 2);
    assert_eq!(call(&mut bob, "GET a"), Value::NilBulk);
    // Clients of remaining users stay connected under the new rules; clients of removed users are disconnected.
    fs::write(&file, "user bob on nopass ~* +set").expect("a file");
    ok(&mut client, "ACL LOAD");
    assert_error(&mut bob, "GET a", "NOPERM ");
    ok(&mut bob, "SET a x");
    fs::write(&file, "").expect("a file");
    ok(&mut client, "ACL LOAD");
    assert!(bob.line("SET a y").is_err());
    fs::remove_file(&file).expect("the file");
    assert_error(
        &mut client,
        "ACL LOAD",
        "ERR Error loading ACLs, opening file 'users.acl': No such file or directory",
    );
}

fn check_users_after_config_rewrite(redis: Option<Server>) {
    let dir = Directory::new();
    let file = dir.path("node.conf");
    fs::write(&file, "# mine\nuser bob on >x ~* +get # not a comment\n").expect("a file");
    let start_server = |server| {
        let start = ServerBuilder::new(server)
            .dir(&dir)
            .config_file(file.clone());
        start.run()
    };
    assert!(
        start_server(Server::Almandine).is_err(),
        "'#' is not a valid rule"
    );
    fs::write(&file, "# mine\nuser bob on >x ~* +get\nuser gone on\n").expect("a file");
    let before = {
        let node = start_server(Server::Almandine).unwrap_or_else(|error| panic!("{error}"));
        let mut client = node.client();
        create_users(&mut client);
        ok(&mut client, "ACL SETROLE reader ~r* +get");
        ok(&mut client, "ACL SETUSER zoe role=reader");
        assert_eq!(call(&mut client, "ACL DELUSER gone"), Value::Integer(1));
        ok(&mut client, "CONFIG REWRITE");
        users(&node)
    };
    let text = fs::read_to_string(&file).expect("the file");
    // A line that is still accurate is kept verbatim.
    assert!(
        text.starts_with("# mine\nuser bob on >x ~* +get\n"),
        "{text}"
    );
    assert!(
        !text.contains("gone") && !text.contains("user default"),
        "{text}"
    );
    let mut node = start_server(Server::Almandine).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(users(&node), before);
    // A password that differs from `requirepass` is stored in the `user` directive.
    let mut client = node.client();
    ok(&mut client, "CONFIG SET requirepass one");
    ok(&mut client, "ACL SETUSER default resetpass >two");
    ok(&mut client, "ACL SETUSER zoe resetroles");
    assert_eq!(call(&mut client, "ACL DELROLE reader"), Value::Integer(1));
    ok(&mut client, "CONFIG REWRITE");
    node.kill();
    let node = start_server(Server::Almandine).unwrap_or_else(|error| panic!("{error}"));
    assert_error(&mut node.client(), "AUTH one", "WRONGPASS ");
    ok(&mut node.client(), "AUTH two");
    drop(node);
    if let Some(redis) = redis {
        // Redis does not know all parameters that we write.
        let text = fs::read_to_string(&file).expect("the file");
        let lines = text.lines();
        let known =
            lines.filter(|line| line.starts_with("user ") || line.starts_with("requirepass "));
        fs::write(&file, known.collect::<Vec<_>>().join("\n")).expect("a file");
        let theirs = start_server(redis).unwrap_or_else(|error| panic!("{error}"));
        assert_error(&mut theirs.client(), "AUTH one", "WRONGPASS ");
        ok(&mut theirs.client(), "AUTH two");
    }
}

#[test]
fn config_rewrite_keeps_users_over_a_restart() {
    check_users_after_config_rewrite(None);
}

#[test]
#[ignore = "needs Redis 8"]
fn redis_reads_the_users_of_config_rewrite() {
    check_users_after_config_rewrite(Some(Server::newest_redis()));
}

/// Uses several command threads, so that both connections and keys are distributed across threads.
#[test]
fn acl_change_applies_on_all_threads_before_reply() {
    let node = TestNode::start_with(&[
        "--cluster-enabled",
        "yes",
        "--threads",
        "3",
        "--shards",
        "3",
    ]);
    let mut admin = node.client();
    ok(&mut admin, "CLUSTER ADDSLOTSRANGE 0 16383");
    assert!(wait_until(TIMEOUT, || {
        matches!(call(&mut node.client(), "SET a x"), Value::Simple(_))
    }));
    ok(&mut admin, "ACL SETUSER bob on nopass ~* +@all -cluster");
    let mut clients: Vec<Client> = (0..12).map(|_| node.client()).collect();
    let keys: Vec<String> = (0..12).map(|number| format!("key:{number}")).collect();
    for client in &mut clients {
        ok(client, "AUTH bob x");
    }
    for round in 0..30 {
        ok(&mut admin, "ACL SETUSER bob +set");
        for (client, key) in clients.iter_mut().zip(&keys) {
            ok(client, &format!("SET {key} {round}"));
        }
        ok(&mut admin, "ACL SETUSER bob -set");
        for (client, key) in clients.iter_mut().zip(&keys) {
            assert_error(client, &format!("SET {key} {round}"), "NOPERM ");
        }
    }
    let stats = call(&mut admin, "INFO stats")
        .text()
        .expect("a string reply");
    let denied = info_field(&stats, "acl_access_denied_cmd");
    assert_eq!(denied, Some("360"));
    assert_eq!(call(&mut admin, "ACL DELUSER bob"), Value::Integer(1));
    for client in &mut clients {
        assert!(client.line("GET a").is_err());
    }
}

fn check_masteruser(replicas: Vec<Server>) {
    let user = "ACL SETUSER replica on >secret +psync +replconf +ping";
    let mut primary = TestNode::start();
    primary.allow_lost_links();
    ok(&mut primary.client(), user);
    ok(&mut primary.client(), "SET a x");
    ok(&mut primary.client(), "ACL SETUSER default >other");
    let address = primary.address();
    let args = [
        "--replicaof",
        &format!("{} {}", address.ip(), address.port()),
        "--masteruser",
        "replica",
        "--masterauth",
        "secret",
    ];
    for server in replicas {
        let start = ServerBuilder::new(server).args(match args {
            // Redis and Valkey need the port as a separate argument.
            [flag, _, rest @ ..] => {
                let host_port = [address.ip().to_string(), address.port().to_string()];
                let mut words = vec![flag.to_owned(), host_port[0].clone(), host_port[1].clone()];
                words.extend(rest.map(str::to_owned));
                words
            }
        });
        let replica = start.run().unwrap_or_else(|error| panic!("{error}"));
        let is_replicated = || call(&mut replica.client(), "GET a") == Value::bulk("x");
        assert!(wait_until(TIMEOUT, is_replicated), "{}", replica.log());
    }
}

#[test]
fn replicas_authenticate_with_masteruser() {
    check_masteruser(vec![Server::Almandine]);
}

#[test]
#[ignore = "needs Redis 8 and Valkey"]
fn peer_replicas_authenticate_with_masteruser() {
    check_masteruser(Server::newer_peers());
}

#[test]
fn acl_load_disconnects_removed_caller_but_not_primary() {
    let (mut primary, dir) = (TestNode::start(), Directory::new());
    primary.allow_lost_links();
    let file = dir.path("users.acl");
    fs::write(&file, "user bob on nopass ~* +@all").expect("a file");
    let address = primary.address();
    let upstream = format!("{} {}", address.ip(), address.port());
    let args = ["--aclfile", "users.acl", "--replicaof", &upstream];
    let mut replica = TestNode::start_in(&dir, &args);
    replica.allow_lost_links();
    let assert_replicates = |value: &str| {
        ok(&mut primary.client(), &format!("SET a {value}"));
        let is_replicated = || call(&mut replica.client(), "GET a") == Value::bulk(value);
        assert!(wait_until(TIMEOUT, is_replicated), "{}", replica.log());
    };
    assert_replicates("1");
    let mut bob = replica.client();
    ok(&mut bob, "AUTH bob x");
    fs::write(&file, "user eve on nopass ~* +get").expect("a file");
    ok(&mut bob, "ACL LOAD");
    assert!(bob.line("PING").is_err(), "there is no such user");
    assert_replicates("2");
    let stats = call(&mut primary.client(), "INFO stats").text();
    let stats = stats.expect("a string reply");
    let syncs = ["sync_full", "sync_partial_ok"].map(|field| info_field(&stats, field));
    assert_eq!(syncs, [Some("1"), Some("0")], "the link has not broken");
}

#[test]
fn deleting_replica_user_stops_replication() {
    let mut primary = TestNode::start();
    primary.allow_lost_links();
    let user = "ACL SETUSER replica on >secret +psync +replconf +ping";
    ok(&mut primary.client(), user);
    let address = primary.address();
    let upstream = format!("{} {}", address.ip(), address.port());
    let login = ["--masteruser", "replica", "--masterauth", "secret"];
    let args = [&["--replicaof", &upstream][..], &login].concat();
    let mut replica = TestNode::start_with(&args);
    replica.allow_lost_links();
    replica.allow_warning("check masterauth");
    let count = |expected: &str| {
        wait_until(TIMEOUT, || {
            let info = call(&mut primary.client(), "INFO replication").text();
            info.is_some_and(|info| info_field(&info, "connected_slaves") == Some(expected))
        })
    };
    let has_synced = || call(&mut replica.client(), "GET a") == Value::NilBulk;
    assert!(wait_until(TIMEOUT, has_synced), "{}", replica.log());
    assert!(count("1"), "{}", replica.log());
    assert_eq!(
        call(&mut primary.client(), "ACL DELUSER replica"),
        Value::Integer(1)
    );
    assert!(count("0"), "{}", primary.log());
    ok(&mut primary.client(), "SET a x");
    let is_refused = || replica.log().contains("WRONGPASS");
    assert!(wait_until(TIMEOUT, is_refused), "{}", replica.log());
    assert_eq!(call(&mut replica.client(), "GET a"), Value::NilBulk);
}

#[test]
fn acl_save_respects_file_permissions() {
    let dir = Directory::new();
    let file = dir.path("users.acl");
    fs::write(&file, "user bob on\n").expect("a file");
    let mut node = TestNode::start_in(&dir, &["--aclfile", "users.acl"]);
    node.allow_warning("ACL SAVE failed");
    let chmod = |bits| {
        fs::set_permissions(&file, Permissions::from_mode(bits))
            .expect("the permissions can be changed")
    };
    chmod(0o440);
    assert_error(
        &mut node.client(),
        "ACL SAVE",
        "ERR There was an error trying to save the ACLs",
    );
    assert_eq!(
        fs::read_to_string(&file).expect("the file"),
        "user bob on\n"
    );
    chmod(0o640);
    ok(&mut node.client(), "ACL SAVE");
    let saved = fs::metadata(&file).expect("the file").permissions().mode();
    assert_eq!(saved & 0o777, 0o640);
}

#[test]
fn unix_socket_has_permissions_before_it_accepts() {
    let (dir, stop) = (Directory::new(), AtomicBool::new(false));
    let observe_modes = || {
        let mut seen = BTreeSet::new();
        while !stop.load(Ordering::Relaxed) {
            for file in fs::read_dir(dir.path("")).expect("a directory").flatten() {
                if UnixStream::connect(file.path()).is_ok() {
                    let mode = file
                        .metadata()
                        .map(|file| file.permissions().mode() & 0o777);
                    seen.extend(mode);
                }
            }
        }
        seen
    };
    let seen = thread::scope(|scope| {
        let watch = scope.spawn(observe_modes);
        let node = TestNode::start_in(&dir, &["--unixsocket", "node.sock"]);
        let is_listening = || UnixStream::connect(dir.path("node.sock")).is_ok();
        assert!(wait_until(TIMEOUT, is_listening), "{}", node.log());
        stop.store(true, Ordering::Relaxed);
        watch.join().expect("the watcher does not panic")
    });
    assert!(seen.iter().all(|mode| *mode == 0o700), "{seen:?}");
}

#[test]
fn passwords_are_redacted_and_log_lines_escaped() {
    const SECRET: &str = "hunter2hunter2";
    let mut node = TestNode::start_with(&["--enable-debug-command", "yes", "--loglevel", "debug"]);
    node.allow_warning("DEBUG LOG");
    let (mut client, mut monitor) = (node.client(), node.client());
    ok(&mut monitor, "MONITOR");
    ok(
        &mut client,
        "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 1000",
    );
    for line in [
        "ACL SETUSER bob on >SECRET +@all",
        "ACL SETUSER bob <SECRETx",
        "ACL SETUSER bob on >SECRET (+get",
        "ACL SETUSER bob (+get >SECRET)",
        "AUTH bob SECRET",
        "AUTH bob SECRETx",
        "HELLO 2 AUTH bob SECRETx",
        "MIGRATE 127.0.0.1 1 k 0 10 AUTH SECRET",
        "MIGRATE 127.0.0.1 1 k 0 10 AUTH2 bob SECRET",
        "CONFIG SET masterauth SECRET requirepass SECRET",
        "CONFIG SET cluster-secret SECRET cluster-secret-accepted SECRET",
        "CONFIG SET tls-key-file-pass SECRET tls-client-key-file-pass SECRET",
        "MULTI",
        "AUTH bob SECRET",
        "EXEC",
    ] {
        let reply = call(&mut client, &line.replace("SECRET", SECRET));
        assert!(!format!("{reply:?}").contains(SECRET), "{line}: {reply:?}");
    }
    for line in [
        "SLOWLOG GET -1",
        "CLIENT LIST",
        "ACL LOG",
        "ACL LIST",
        "INFO all",
    ] {
        let reply = call(&mut client, line);
        let output = format!("{reply:?}");
        assert!(!matches!(reply, Value::Error(_)), "{line}: {output}");
        assert!(!output.contains(SECRET), "{line}: {output}");
        let bytes = format!("{:?}", SECRET.as_bytes());
        assert!(!output.contains(bytes.trim_matches(['[', ']'])), "{line}");
    }
    let open = client.call(&["CONFIG", "SET", "requirepass", ""]);
    assert_eq!(open.expect("a reply"), Value::Simple(b"OK".to_vec()));
    ok(&mut client, "AUTH default x");
    ok(&mut client, "SET last one");
    let mut seen = String::new();
    while !seen.contains("\"last\"") {
        let line = monitor.receive().expect("a MONITOR line");
        seen.push_str(&String::from_utf8_lossy(match &line {
            Value::Simple(line) => line,
            other => panic!("{other:?}"),
        }));
    }
    assert!(!seen.contains(SECRET), "{seen}");
    let injected = "one\r\n2026-12-24 FALSE line\0\x1b[2J";
    let output = client.call(&["DEBUG", "LOG", injected]);
    assert_eq!(output.expect("a reply"), Value::Simple(b"OK".to_vec()));
    let log = node.log();
    assert!(!log.contains(SECRET), "{log}");
    let output = log
        .lines()
        .find(|line| line.contains("FALSE"))
        .expect("the line");
    assert!(output.contains("DEBUG LOG: one\\r\\n"), "{output}");
    assert!(
        !output.bytes().any(|byte| byte.is_ascii_control()),
        "{output:?}"
    );
}

#[test]
fn acl_log_groups_database_denials_by_command() {
    let node = TestNode::start();
    let mut client = node.client();
    ok(&mut client, "ACL SETUSER app on nopass +@all ~* db=1");
    ok(&mut client, "AUTH app any");
    assert_error(&mut client, "GET k", "NOPERM");
    assert_error(&mut client, "gEt k", "NOPERM");
    let mut entries = call(&mut node.client(), "ACL LOG")
        .elements()
        .expect("a list");
    assert_eq!(entries.len(), 1, "{entries:?}");
    let fields = entries.remove(0).elements().expect("fields");
    assert!(fields.contains(&Value::bulk("get")), "{fields:?}");
}
