//! Starts the node with the files and flags that packages, containers and Helm charts use for redis-server.

use std::fs;
use std::io::{Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixStream};
use std::time::Duration;

use almandine_probe::NodeProcess;
use almandine_tests::process::{Directory, wait};
use almandine_tests::sys;

use super::process::{Node, almandine, almandine_with, run};

/// Read timeout that keeps a test from hanging on a silent socket.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Waits for a notification that starts with `prefix`, skipping repeats of earlier stages.
fn recv_notification(socket: &UnixDatagram, prefix: &str) -> String {
    loop {
        let mut message = [0; 4096];
        let count = socket.recv(&mut message).expect(prefix);
        let message = String::from_utf8_lossy(&message[..count]).into_owned();
        if message.starts_with(prefix) {
            return message;
        }
    }
}

#[test]
fn notifies_systemd_of_each_stage() {
    let dir = Directory::new();
    let path = dir.path("notify").to_str().unwrap().to_owned();
    let name = format!("almandine-test-{}", std::process::id());
    let abstract_addr = SocketAddr::from_abstract_name(&name).unwrap();
    for (address, socket) in [
        (path.clone(), UnixDatagram::bind(&path)),
        (format!("@{name}"), UnixDatagram::bind_addr(&abstract_addr)),
    ] {
        let socket = socket.unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let environment = [("NOTIFY_SOCKET", address.as_str())];
        // As in Debian's unit: the file enables `daemonize` and a flag disables it.
        let unit = ["--supervised", "systemd", "--daemonize", "no"];
        let mut node = Node::start("daemonize yes\n", &environment, &unit, "");
        let loading = recv_notification(&socket, "STATUS=Loading");
        assert!(loading.contains("\nEXTEND_TIMEOUT_USEC="), "{loading}");
        recv_notification(&socket, "READY=1\n");
        assert_eq!(node.call("DBSIZE"), ":0\r\n");
        node.signal(libc::SIGTERM);
        recv_notification(&socket, "STOPPING=1\n");
        assert_eq!(node.exit_code(), Some(0));
    }
}

/// systemd never takes a unit back from `STOPPING=1`.
#[test]
fn a_shutdown_that_fails_does_not_stop_the_unit() {
    let dir = Directory::new();
    let path = dir.path("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let environment = [("NOTIFY_SOCKET", path.to_str().unwrap())];
    let mut node = Node::start("supervised systemd\n", &environment, &[], "");
    recv_notification(&socket, "READY=1\n");
    fs::create_dir(node.dir.path("dump.rdb")).unwrap();
    assert!(node.call_single_line("SHUTDOWN").starts_with("-ERR"));
    let mut last = String::new();
    while !last.starts_with("READY=1\n") {
        last = recv_notification(&socket, "");
        assert!(!last.contains("STOPPING"), "{last}");
    }
    node.send("SHUTDOWN NOSAVE");
    recv_notification(&socket, "STOPPING=1\n");
    assert_eq!(node.exit_code(), Some(0));
}

#[test]
fn missing_supervisor_only_warns() {
    let mut node = Node::start("supervised systemd\n", &[], &[], "");
    assert_eq!(node.call("DBSIZE"), ":0\r\n");
    assert!(
        node.log().contains("systemd has not set NOTIFY_SOCKET"),
        "{}",
        node.log()
    );
}

#[test]
fn raises_sigstop_for_upstart_when_first_ready() {
    let dir = Directory::new();
    let socket = dir.path("node.sock").to_str().unwrap().to_owned();
    let data = dir.path("");
    let flags = [
        "--port",
        "0",
        "--supervised",
        "auto",
        "--unixsocket",
        &socket,
        "--dir",
        data.to_str().unwrap(),
        "--save",
        "",
    ];
    let mut child = NodeProcess(run(&[("UPSTART_JOB", "almandine")], &flags));
    let stat = format!("/proc/{}/stat", child.0.id());
    wait("the node stops itself", || {
        fs::read_to_string(&stat).is_ok_and(|stat| stat.contains(") T "))
    });
    let mut client = UnixStream::connect(&socket).unwrap();
    sys::signal(child.0.id(), libc::SIGCONT).unwrap();
    // A shutdown that fails makes the node ready again, but Upstart would not resume it.
    fs::create_dir(dir.path("dump.rdb")).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.write_all(b"SHUTDOWN SAVE\r\n").unwrap();
    client.read_exact(&mut [0; 4]).unwrap();
    sys::signal(child.0.id(), libc::SIGTERM).unwrap();
    wait("the node exits", || child.exit_status().is_some());
    assert_eq!(child.exit_status().unwrap().code(), Some(0));
}

/// The PID of a process that is not a child of the test.
struct Daemon(String);

impl Daemon {
    fn is_running(&self) -> bool {
        // It may be a zombie that its new parent has not reaped yet.
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0));
        stat.is_ok_and(|stat| !stat.contains(") Z "))
    }

    fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.0);
        let sent = std::process::Command::new("sh")
            .args(["-c", &kill])
            .output();
        assert!(sent.is_ok());
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if self.is_running() {
            self.signal("KILL");
        }
    }
}

/// `Type=forking` units and init scripts expect the socket and PID file to exist when the parent exits.
#[test]
fn daemon_is_reachable_when_parent_exits() {
    let dir = Directory::new();
    let path_in_dir = |name: &str| dir.path(name).to_str().unwrap().to_owned();
    let file = format!(
        "daemonize yes\nsupervised no\nport 0\nunixsocket {}\npidfile {}\nlogfile {}\ndir {}\nsave ''\n",
        path_in_dir("node.sock"),
        path_in_dir("node.pid"),
        path_in_dir("node.log"),
        path_in_dir(".")
    );
    let file = dir.write("node.conf", &file);
    let parent = almandine(&[&file]);
    assert_eq!(
        (parent.code, parent.out.as_str(), parent.err.as_str()),
        (0, "", "")
    );
    let pid = fs::read_to_string(dir.path("node.pid")).expect("the PID file exists");
    let daemon = Daemon(pid.trim().to_owned());
    assert!(UnixStream::connect(path_in_dir("node.sock")).is_ok());
    let stat = fs::read_to_string(format!("/proc/{}/stat", daemon.0)).unwrap();
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap().split(' ').collect();
    assert_eq!(
        (fields[3], fields[4]),
        (daemon.0.as_str(), "0"),
        "a session without a terminal"
    );
    daemon.signal("TERM");
    wait("the daemon exits", || !daemon.is_running());
    assert!(!dir.path("node.pid").exists());
    assert!(
        fs::read_to_string(path_in_dir("node.log"))
            .unwrap()
            .contains("bye bye")
    );
}

#[test]
fn parent_reports_daemon_startup_failure() {
    let dir = Directory::new();
    let socket = dir.path("no/such/node.sock");
    let flags = [
        "--port",
        "0",
        "--unixsocket",
        socket.to_str().unwrap(),
        "--daemonize",
        "yes",
    ];
    let parent = almandine(&flags);
    assert_eq!(parent.code, 3, "{}", parent.err);
    assert!(
        parent
            .err
            .contains("daemonize is enabled but logfile is not set"),
        "{}",
        parent.err
    );
    assert!(parent.err.contains("node.sock"), "{}", parent.err);
}

/// Bitnami's chart passes its config files with `--include` and disables commands in them.
#[test]
fn include_flags_load_helm_chart_configs() {
    let dir = Directory::new();
    let common = dir.write("redis.conf", "\tappendonly no\n\tsave \"\"\n\ttimeout 7\n");
    let role = "\tdir /tmp\n\trename-command FLUSHDB \"\"\n\trename-command FLUSHALL \"\"\n\trename-command CONFIG Settings\n";
    let role = dir.write("master.conf", role);
    let flags = [
        "--requirepass",
        "secret",
        "--include",
        &common,
        "--include",
        &role,
    ];
    let mut node = Node::start("", &[], &flags, "");
    assert!(node.call_single_line("GET a").starts_with("-NOAUTH "));
    assert_eq!(node.call("AUTH secret"), "+OK\r\n");
    for name in ["FLUSHALL", "flushdb", "CONFIG"] {
        let unknown = format!("-ERR unknown command '{name}'\r\n");
        assert_eq!(node.call(name), unknown);
    }
    assert!(node.call("SETTINGS GET timeout").ends_with("\r\n7\r\n"));
    assert_eq!(
        node.call("COMMAND INFO flushall config settings")
            .matches("-1\r\n")
            .count(),
        2
    );
}

/// CONFIG REWRITE in Redis 6+ and Valkey adds a `user default` line.
#[test]
fn loads_default_user_from_rewritten_config() {
    let hash = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    let nopass_user = "user default on nopass sanitize-payload ~* &* +@all";
    let mut node = Node::start(&format!("{nopass_user}\n"), &[], &[], "");
    assert_eq!(node.call("CONFIG SET requirepass other"), "+OK\r\n");
    assert_eq!(node.call("CONFIG REWRITE"), "+OK\r\n");
    let mut node = Node::restart(node);
    assert!(node.call_single_line("GET a").starts_with("-NOAUTH "));
    let hashed = format!("user default on sanitize-payload #{hash} ~* &* alldbs +@all\n");
    let mut node = Node::start(&hashed, &[], &[], "");
    assert!(node.call_single_line("GET a").starts_with("-NOAUTH "));
    assert!(
        node.call_single_line("AUTH other")
            .starts_with("-WRONGPASS ")
    );
    assert_eq!(node.call("AUTH secret"), "+OK\r\n");
    assert_eq!(node.call("CONFIG REWRITE"), "+OK\r\n");
    let file = fs::read_to_string(node.dir.path("node.conf")).unwrap();
    assert!(
        file.starts_with(&hashed) && !file.contains("requirepass"),
        "{file}"
    );
    let dir = Directory::new();
    let rules = dir.write(
        "ruled.conf",
        "timeout 5\n\nuser default on >secret ~* &* +@all -nothing\n",
    );
    let run = almandine(&[&rules]);
    assert_eq!(run.code, 1);
    let line = ">>> 'user default on >(redacted) ~* &* +@all -nothing'";
    assert!(
        run.err.contains("at line 3") && run.err.contains(line),
        "{}",
        run.err
    );
    assert!(
        run.err.contains("'-nothing': Unknown command"),
        "{}",
        run.err
    );
}

#[test]
fn accepts_directives_as_flags() {
    let run = almandine_with(&[], &["--user", "alice", "on", "nopaas"], "");
    assert!(
        run.code == 1
            && run
                .err
                .contains("--user: Error in user declaration 'nopaas'"),
        "{}",
        run.err
    );
    let user = ["--user", "alice", "on", "nopass", "+ping"];
    let mut node = Node::start("", &[], &user, "");
    assert_eq!(node.call("AUTH alice x"), "+OK\r\n");
    assert!(node.call_single_line("GET a").starts_with("-NOPERM "));
    // Flags passed by the entry point of the Redis 8 image.
    let modules = [
        "--loadmodule",
        "/usr/local/lib/redis/modules//rejson.so",
        "--io-threads-do-reads",
        "yes",
    ];
    let node = Node::start("", &[], &modules, "");
    assert!(
        node.log()
            .contains("the commands of rejson.so are built in"),
        "{}",
        node.log()
    );
}

#[test]
fn recreates_rotated_log() {
    let mut node = Node::start("logfile node.log\n", &[], &[], "");
    let log = node.dir.path("node.log");
    for round in 1..=3 {
        let old = node.dir.path(&format!("node.log.{round}"));
        fs::rename(&log, &old).unwrap();
        let before = fs::read(&old).unwrap();
        // Mimic logrotate's `compress`.
        fs::remove_file(&old).unwrap();
        assert!(!before.is_empty());
        assert_eq!(
            node.call(&format!("CONFIG SET timeout {}", 500 + round)),
            "+OK\r\n"
        );
        wait("the change is in the new file", || {
            fs::read_to_string(&log).is_ok_and(|log| log.contains("timeout"))
        });
    }
}
