//! Process lifecycle: startup and shutdown logs, signals and exit codes.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use almandine_probe::free_port;
use almandine_tests::authority::CertificateAuthority;
use almandine_tests::process::{Server, ServerBuilder, StartError, TestNode, wait_until};
use almandine_tests::resp::{Client, ClientError, Value};
use almandine_tests::sys;

/// How long supervisors wait for an exit after SIGTERM.
const TIMEOUT: Duration = Duration::from_secs(10);

fn signal(node: &TestNode, number: i32) {
    sys::signal(node.pid(), number).expect("the node runs");
}

fn wait_for_exit(node: &mut TestNode) -> ExitStatus {
    let started = Instant::now();
    let status = node.wait_for_exit().expect("the node exits");
    assert!(
        started.elapsed() < TIMEOUT,
        "it took {:?}",
        started.elapsed()
    );
    status
}

fn error(client: &mut Client, line: &str) -> String {
    match client.line(line) {
        Ok(Value::Error(text)) => String::from_utf8_lossy(&text).into_owned(),
        other => panic!("{line}: {other:?}"),
    }
}

fn ok(client: &mut Client, line: &str) {
    assert_eq!(client.line(line).ok(), Some(Value::ok()), "{line}");
}

#[test]
fn logs_startup_and_shutdown() {
    let mut node = TestNode::start();
    node.wait_for_log("Ready to accept connections");
    let log = node.log();
    let pid = format!(" PID: {}", node.pid());
    let started = log.find(&pid).expect("the log names the process");
    assert!(log[started..].contains("Server initialized"), "{log}");
    assert_eq!(log.matches("Ready to accept connections tcp\n").count(), 1);
    assert_eq!(log.matches("Ready to accept connections").count(), 1);
    signal(&node, libc::SIGTERM);
    assert_eq!(wait_for_exit(&mut node).code(), Some(0));
    let log = node.log();
    let lines = [
        "Received SIGTERM scheduling shutdown...",
        "User requested shutdown...",
        "Almandine is now ready to exit, bye bye...",
    ];
    let positions = lines.map(|line| log.find(line).expect(line));
    assert!(positions.is_sorted(), "{log}");
}

/// Under Debian's systemd unit, the kernel kills a server that tries to set a priority or a resource limit.
#[test]
fn runs_under_systemd_syscall_filter() {
    let start = ServerBuilder::new(Server::Almandine).args(["--appendonly", "yes"]);
    let (authority, port) = (
        CertificateAuthority::new(),
        free_port().expect("a port is free"),
    );
    let start = start
        .args(authority.args("server"))
        .args(["--tls-port", &port.to_string()]);
    let mut node = start.as_service().run().expect("the node starts");
    let over_tls = (node.address().ip(), port).into();
    authority.client(over_tls, Some("client")).ping();
    let mut client = node.client();
    ok(&mut client, "SET key value");
    ok(&mut client, "SAVE");
    sys::signal(node.pid(), libc::SIGTERM).expect("the node runs");
    let status = node.wait_for_exit().expect("the node exits");
    assert_eq!(status.code(), Some(0), "{}", node.log());
}

#[test]
fn background_threads_get_their_priority_under_our_own_unit() {
    let unit = include_str!("../../deploy/almandine.service");
    // Otherwise a filter in a drop-in file would kill the node.
    assert!(unit.contains("\nSystemCallErrorNumber=EPERM\n"));
    let variables = unit
        .lines()
        .filter_map(|it| it.strip_prefix("Environment="));
    let mut variables = Vec::from_iter(variables.filter_map(|it| it.split_once('=')));
    variables.push(("INVOCATION_ID", "a-test"));
    // Like that of `PrivateDevices`, this filter permits the calls for scheduling.
    let start = ServerBuilder::new(Server::Almandine).without_io_uring();
    let node = start
        .environment(&variables)
        .run()
        .expect("the node starts");
    let is_batch = |thread: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The policy is the 39th field after the name.
        let policy = stat
            .rsplit_once(") ")
            .and_then(|it| it.1.split(' ').nth(38));
        policy == Some(&libc::SCHED_BATCH.to_string())
    };
    assert!(wait_until(TIMEOUT, || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid()));
        threads.expect("the node runs").flatten().any(is_batch)
    }));
}

#[test]
fn every_kind_of_listener_is_ready() {
    let node = TestNode::start_with(&["--unixsocket", "node.sock"]);
    node.wait_for_log("Ready to accept connections unix\n");
    assert!(node.log().contains("Ready to accept connections tcp\n"));
}

#[test]
fn exits_when_port_is_in_use() {
    let node = TestNode::start();
    let port = node.address().port().to_string();
    let second =
        ServerBuilder::new(Server::Almandine).args(["--port", &port, "--bind", "127.0.0.1"]);
    let Err(StartError::Exited { status, log }) = second.run() else {
        panic!("the second node runs");
    };
    assert_eq!(status.code(), Some(3));
    let text = format!("Failed listening on port {port} (tcp), aborting: 127.0.0.1: ");
    assert!(log.contains(&text), "{log}");
}

#[test]
fn handles_pending_sigterm_after_sigcont() {
    let mut node = TestNode::start();
    node.freeze();
    signal(&node, libc::SIGTERM);
    assert!(node.exit_status().is_none());
    node.thaw();
    assert_eq!(wait_for_exit(&mut node).code(), Some(0));
}

/// Returns a primary that has received SIGTERM and is waiting for its frozen replica, and that replica.
fn start_pending_shutdown() -> (TestNode, TestNode) {
    let mut node = TestNode::start_with(&["--save", "3600 1", "--shutdown-timeout", "60"]);
    let address = node.address();
    let (ip, port) = (address.ip().to_string(), address.port().to_string());
    let mut replica = TestNode::start_with(&["--replicaof", &ip, &port]);
    node.allow_lost_links();
    replica.allow_lost_links();
    replica.wait_for_log("MASTER <-> REPLICA sync: Finished with success");
    replica.freeze();
    ok(&mut node.client(), "SET key value");
    signal(&node, libc::SIGTERM);
    node.wait_for_log("Waiting for replicas before shutting down.");
    (node, replica)
}

/// Supervisors and impatient scripts send SIGTERM more than once.
#[test]
fn second_sigterm_does_not_interrupt_shutdown() {
    let (mut node, replica) = start_pending_shutdown();
    signal(&node, libc::SIGTERM);
    node.wait_for_log("Received SIGTERM during shutdown");
    assert!(node.exit_status().is_none());
    replica.thaw();
    assert_eq!(wait_for_exit(&mut node).code(), Some(0));
    node.restart(&[]);
    let value = node.client().line("GET key").ok();
    assert_eq!(value, Some(Value::bulk("value")));
}

#[test]
fn a_kill_during_the_wait_for_replicas_loses_no_write() {
    let (mut node, _replica) = start_pending_shutdown();
    node.kill();
    node.restart(&[]);
    let value = node.client().line("GET key").ok();
    assert_eq!(value, Some(Value::bulk("value")));
}

#[test]
fn a_shutdown_after_an_aborted_one_saves_the_writes_in_between() {
    let (mut node, replica) = start_pending_shutdown();
    node.allow_warning("Shutdown manually aborted");
    let mut client = node.client();
    ok(&mut client, "SHUTDOWN ABORT");
    ok(&mut client, "SET key later");
    replica.thaw();
    signal(&node, libc::SIGTERM);
    assert_eq!(wait_for_exit(&mut node).code(), Some(0));
    node.restart(&[]);
    let value = node.client().line("GET key").ok();
    assert_eq!(value, Some(Value::bulk("later")));
}

#[test]
fn sigint_during_shutdown_exits_immediately() {
    let (mut node, _replica) = start_pending_shutdown();
    node.allow_warning("discarding unsaved data");
    signal(&node, libc::SIGINT);
    assert_eq!(wait_for_exit(&mut node).code(), Some(130));
}

#[test]
fn a_slow_command_does_not_keep_the_node_alive() {
    let mut node = TestNode::start();
    let mut client = node.client();
    client.send(&["DEBUG", "SLEEP", "60"]).unwrap();
    // The command is running once PING times out.
    let mut other = node.client();
    other.timeout(Duration::from_millis(200));
    let started = Instant::now();
    while other.call(&["PING"]).is_ok() {
        assert!(started.elapsed() < TIMEOUT, "DEBUG SLEEP did not start");
    }
    signal(&node, libc::SIGTERM);
    assert_eq!(wait_for_exit(&mut node).code(), Some(0));
}

#[test]
fn shutdown_exits_without_reply() {
    for words in ["SHUTDOWN", "shutdown nosave", "SHUTDOWN NOW FORCE NOSAVE"] {
        let mut node = TestNode::start();
        let (mut client, mut other) = (node.client(), node.client());
        ok(&mut other, "SET a 1");
        let requests = format!("SET b 1\r\n{words}\r\nSET c 1\r\n");
        client.send_raw(requests.as_bytes()).unwrap();
        // The node may exit before it replies to the first SET. Commands after SHUTDOWN are not executed.
        let replies = client.until_closed().unwrap();
        assert!(
            replies.is_empty() || replies == [Value::ok()],
            "{words}: {replies:?}"
        );
        assert_eq!(wait_for_exit(&mut node).code(), Some(0), "{words}");
        assert!(node.log().contains("ready to exit, bye bye"), "{words}");
    }
}

#[test]
fn debug_needs_permission() {
    const REFUSED: &str = "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can run \
         it from a local connection, otherwise you need to set this option in the configuration file, and then restart the \
         server.";
    let node = TestNode::start_with(&["--enable-debug-command", "no"]);
    let mut client = node.client();
    assert_eq!(error(&mut client, "DEBUG SLEEP 0"), REFUSED);
    assert_eq!(error(&mut client, "DEBUG nope"), REFUSED);
    assert_eq!(
        error(&mut client, "DEBUG"),
        "ERR wrong number of arguments for 'debug' command"
    );
    ok(&mut client, "MULTI");
    assert_eq!(error(&mut client, "DEBUG SLEEP 0"), REFUSED);
    assert_eq!(
        error(&mut client, "EXEC"),
        "EXECABORT Transaction discarded because of previous errors."
    );
    let node = TestNode::start_with(&["--enable-debug-command", "local"]);
    ok(&mut node.client(), "DEBUG SLEEP 0");
}

#[test]
fn debug_simulates_crashes() {
    for (word, code, exit_signal, text) in [
        (
            "PANIC",
            Some(1),
            None,
            "Software Failure: triggered by DEBUG PANIC",
        ),
        (
            "ASSERT",
            Some(1),
            None,
            "ASSERTION FAILED: triggered by DEBUG ASSERT",
        ),
        (
            "OOM",
            None,
            Some(libc::SIGABRT),
            "Out Of Memory: triggered by DEBUG OOM",
        ),
        (
            "SEGFAULT",
            None,
            Some(libc::SIGSEGV),
            "crashed by signal: 11",
        ),
    ] {
        let mut node = TestNode::start();
        node.allow_warning(text);
        node.allow_warning("panicked");
        let reply = node.client().call(&["DEBUG", word]);
        let is_closed = matches!(reply, Err(ClientError::Closed | ClientError::Io(_)));
        assert!(is_closed, "{word}: {reply:?}");
        let status = wait_for_exit(&mut node);
        assert_eq!(
            (status.code(), status.signal()),
            (code, exit_signal),
            "{word}"
        );
        assert!(node.log().contains(text), "{word}: {}", node.log());
    }
}

#[test]
fn active_expiry_can_be_paused() {
    let node = TestNode::start();
    let mut client = node.client();
    let size = |client: &mut Client| client.line("DBSIZE").unwrap();
    for (off, on) in [
        ("DEBUG SET-ACTIVE-EXPIRE 0", "DEBUG SET-ACTIVE-EXPIRE 1"),
        ("DEBUG PAUSE-CRON 1", "DEBUG PAUSE-CRON 0"),
    ] {
        ok(&mut client, off);
        ok(&mut client, "SET a 1 PX 1");
        let changes = || size(&mut client) != Value::Integer(1);
        assert!(!wait_until(Duration::from_millis(100), changes), "{off}");
        ok(&mut client, on);
        let started = Instant::now();
        while size(&mut client) != Value::Integer(0) {
            assert!(started.elapsed() < TIMEOUT, "{on}");
        }
    }
}

fn check_short_forms_of_flags(server: Server) {
    let args = ["--save 60 1", "--save", "--hz 33", "--masterauth 'a b=c'"];
    let node = ServerBuilder::new(server)
        .args(args)
        .run()
        .expect("a server");
    for (name, value) in [("save", ""), ("hz", "33"), ("masterauth", "a b=c")] {
        let reply = node.client().call(&["CONFIG", "GET", name]);
        let pair = reply.expect("a reply").elements().expect("a pair");
        assert_eq!(pair[1].text().as_deref(), Some(value), "{name}");
    }
}

#[test]
fn flags_accept_the_short_forms_of_redis() {
    check_short_forms_of_flags(Server::Almandine);
}

#[test]
#[ignore = "needs Redis 8"]
fn flags_accept_the_short_forms_in_redis_too() {
    check_short_forms_of_flags(Server::newest_redis());
}
