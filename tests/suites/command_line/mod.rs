//! End-to-end tests of the binary: output, exit codes, configuration sources and signals.

mod check;
mod dev;
mod directives;
mod drill;
mod garnet;
mod logging;
mod mistakes;
mod process;
mod sentinel_conf;
mod shipped;
mod subcommands;
mod supervisors;

use std::fs;

use almandine_tests::process::{Directory, wait};

use self::process::{Node, almandine};

#[test]
fn prints_version_and_help() {
    for flag in ["-v", "-V", "--version"] {
        let run = almandine(&[flag]);
        assert_eq!((run.code, run.err.as_str()), (0, ""), "{flag}");
        assert!(run.out.starts_with("almandine "), "{}", run.out);
    }
    let (short, long) = (almandine(&["--help"]), almandine(&["--help-all"]));
    assert_eq!((short.code, long.code), (0, 0));
    for text in [
        "--port <0..65535>",
        "[default: 6379]",
        "--endpoint-port",
        "Examples:",
    ] {
        assert!(
            short.out.contains(text) && long.out.contains(text),
            "{text}"
        );
    }
    assert_eq!(short.out, almandine(&["-h"]).out);
    assert!(long.out.contains("Memory:"));
    assert!(long.out.contains("--maxmemory-policy <volatile-lru|"));
    let sections = short.out.split_inclusive("\n\n");
    let flags = sections.filter(|section| !section.starts_with("Commands:"));
    assert!(flags.flat_map(str::lines).count() <= 80, "{}", short.out);
    assert!(!short.out.contains("--activedefrag ") && long.out.contains("--activedefrag "));
}

#[test]
fn invalid_flag_exits_with_2() {
    for (args, reason) in [
        (
            &["--prot", "7000"][..],
            "a similar argument exists: '--port'",
        ),
        (&["--xyzzy"], "unexpected argument '--xyzzy'"),
        (&["--port"], "a value is required for '--port"),
        (
            &["--port", "x"],
            "--port: argument couldn't be parsed into an integer",
        ),
        (&["--port", "1", "2"], "--port: wrong number of arguments"),
        (
            &["--port", "70000"],
            "--port: argument must be between 0 and 65535 inclusive",
        ),
        (
            &["--maxmemory", "1.5gb"],
            "--maxmemory: argument must be a memory value",
        ),
        (
            &["--maxmemory-policy", "x"],
            "--maxmemory-policy: argument(s) must be one of the following: volatile-lru, ",
        ),
        (&["--save", "60"], "--save: Invalid save parameters"),
        (
            &["--dir", "/nonexistent"],
            "--dir: No such file or directory",
        ),
        (
            &["--preload-file", "a.rdb"],
            "--preload-file: preloading is not supported",
        ),
        (&["--lua", "false"], "--lua: not supported"),
        (&["--cluster-timeout", "0"], "positive number of seconds"),
        (&["--tls"], "--tls: not supported"),
        (
            &["--auth", "AclWithAad"],
            "--auth: AclWithAad needs --aad-issuers",
        ),
        (&["--auth", "Password"], "--auth: Password needs --password"),
        (&["a.conf", "b.conf"], "unexpected argument 'b.conf'"),
    ] {
        let run = almandine(args);
        assert_eq!((run.code, run.out.as_str()), (2, ""), "{args:?}");
        assert!(run.err.contains(reason), "{args:?}: {}", run.err);
    }
}

#[test]
fn invalid_config_file_exits_with_1() {
    let dir = Directory::new();
    for (text, line, reason) in [
        ("port x\n", 1, "argument couldn't be parsed into an integer"),
        (
            "# a\n\nhz \"5\n",
            3,
            "Unbalanced quotes in configuration line",
        ),
        ("requirepass my s3cret", 1, "'requirepass (redacted)'"),
        ("requirepas s3cret", 1, "'requirepas (redacted)'"),
        ("masterauth \"s3cret", 1, "'masterauth (redacted)'"),
        ("requirepass=s3cret", 1, "with a space, not '='"),
        ("user app on s3cret", 1, "a password starts with '>'"),
        ("user=app on >s3cret", 1, "(redacted)"),
        ("requirepass:s3cret", 1, "(redacted)"),
        ("maxmemry 1gb\n", 1, "did you mean 'maxmemory'?"),
        (
            "rename-command gte ''\n",
            1,
            "No such command in rename-command",
        ),
        (
            "hz 5\ninclude /nonexistent\n",
            0,
            "can't open config file '/nonexistent'",
        ),
    ] {
        let file = dir.write("a.conf", text);
        let run = almandine(&[&file]);
        assert_eq!((run.code, run.out.as_str()), (1, ""), "{text}");
        assert!(run.err.contains(reason), "{text}: {}", run.err);
        assert!(!run.err.contains("s3cret"), "{}", run.err);
        if line > 0 {
            let head = format!("\nReading the configuration file, at line {line}\n>>> '");
            assert!(
                run.err.contains("*** FATAL CONFIG FILE ERROR (Almandine ")
                    && run.err.contains(&head)
            );
        }
    }
    let run = almandine(&["/nonexistent"]);
    assert!(
        run.code == 1 && run.err.contains("'/nonexistent'"),
        "{}",
        run.err
    );
    let run = almandine(&["--port", "0"]);
    assert!(
        run.code == 1 && run.err.contains("nothing to listen on"),
        "{}",
        run.err
    );
    let run = almandine(&["--logfile", "/nonexistent/log"]);
    assert!(
        run.code == 1 && run.err.contains("log file '/nonexistent/log'"),
        "{}",
        run.err
    );
}

#[test]
fn invalid_env_var_exits_with_1() {
    let run = process::almandine_with(&[("ALMANDINE_HZ", "x")], &[], "");
    assert_eq!(run.code, 1);
    assert!(
        run.err
            .contains("ALMANDINE_HZ: argument couldn't be parsed"),
        "{}",
        run.err
    );
}

#[test]
fn unrelated_env_var_is_only_a_warning() {
    let node = Node::start("", &[("ALMANDINE_VERSION", "it's 1")], &[], "");
    assert!(
        node.log().contains("Ignoring ALMANDINE_VERSION"),
        "{}",
        node.log()
    );
}

#[test]
fn flags_override_env_and_env_overrides_file() {
    let file = "hz 20\ntimeout 21\nmaxmemory 22mb\nsave 60 1\nactive-defrag-cycle-min 5\n";
    let environment = [("ALMANDINE_HZ", "30"), ("ALMANDINE_TIMEOUT", "31")];
    let mut node = Node::start(
        file,
        &environment,
        &["--hz", "40", "--bind", "127.0.0.1", "-::1"],
        "",
    );
    assert_eq!(node.get("hz"), "40");
    assert_eq!(node.get("timeout"), "31");
    assert_eq!(node.get("maxmemory"), "23068672");
    assert_eq!(node.get("bind"), "127.0.0.1 -::1");
    assert_eq!(node.get("save"), "60 1");
    assert_eq!(node.get("databases"), "16");
    assert!(
        node.log()
            .contains("'active-defrag-cycle-min' has no effect: memory compaction paces itself")
    );
}

/// Garnet is Microsoft's Redis-compatible server.
#[test]
fn dash_reads_config_from_stdin() {
    let mut node = Node::start(
        "hz 20\ntimeout 300\n",
        &[],
        &["-"],
        "hz 25\n# that is all\n",
    );
    assert_eq!(
        (node.get("hz"), node.get("timeout")),
        ("25".into(), "300".into())
    );
}

#[test]
fn rewrite_updates_only_changed_lines() {
    let file = "# mine\nmaxmemory   1gb\nhz 20\n# end\n";
    let mut node = Node::start(file, &[], &["--timeout", "900"], "");
    assert_eq!(node.call("CONFIG SET hz 33"), "+OK\r\n");
    assert_eq!(node.call("CONFIG REWRITE"), "+OK\r\n");
    let text = fs::read_to_string(node.dir.path("node.conf")).unwrap();
    assert!(
        text.starts_with("# mine\nmaxmemory   1gb\nhz 33\n# end\n# Generated by CONFIG REWRITE\n"),
        "{text}"
    );
    assert!(text.contains("\ntimeout 900\n"), "{text}");
    let mut restarted = Node::restart(node);
    assert_eq!(
        (restarted.get("hz"), restarted.get("timeout")),
        ("33".into(), "900".into())
    );
}

#[test]
fn full_rewrite_round_trips() {
    let file = "enable-debug-command yes\nhz 20\n";
    let mut node = Node::start(file, &[], &["--timeout", "900"], "");
    assert_eq!(node.call("DEBUG CONFIG-REWRITE-FORCE-ALL"), "+OK\r\n");
    let before = node.call("CONFIG GET *");
    let text = fs::read_to_string(node.dir.path("node.conf")).unwrap();
    assert!(text.contains("\nmaxmemory-policy noeviction\n"), "{text}");
    let mut restarted = Node::restart(node);
    assert_eq!(restarted.call("CONFIG GET *"), before);
}

#[test]
fn signal_shuts_down_cleanly() {
    for signal in [libc::SIGTERM, libc::SIGINT] {
        let mut node = Node::start("pidfile node.pid\n", &[], &[], "");
        let pid = fs::read_to_string(node.dir.path("node.pid")).unwrap();
        assert_eq!(pid.trim(), node.pid().to_string());
        node.signal(signal);
        assert_eq!(node.exit_code(), Some(0), "{signal}");
        assert!(!node.dir.path("node.pid").exists(), "{signal}");
        assert!(node.log().contains("bye bye"), "{signal}");
    }
}

/// Settings used by the Redis and Valkey test suites.
const SUITE: &str = "# a comment
always-show-logo yes
notify-keyspace-events KEA
daemonize no
pidfile suite.pid
timeout 0
loglevel verbose
logfile ''
databases 16
latency-monitor-threshold 1
repl-diskless-sync-delay 0
save ''
save 900 1
rdbcompression yes
dbfilename \"dump.rdb\"
slave-serve-stale-data yes
appendonly no
appendfsync everysec
no-appendfsync-on-rewrite no
activerehashing yes
enable-protected-configs yes
enable-debug-command yes
enable-module-command yes
enable-debug-assert yes
hide-user-data-from-log yes
propagation-error-behavior panic
shutdown-on-sigterm force
client-output-buffer-limit normal 0 0 0
client-output-buffer-limit slave 256mb 64mb 60
hash-max-ziplist-entries 128
list-max-ziplist-size -2
zset-max-ziplist-value 64
";

#[test]
fn accepts_upstream_test_suite_config() {
    let mut node = Node::start(SUITE, &[], &["--loglevel", "debug"], "");
    for (name, value) in [
        ("notify-keyspace-events", "AKE"),
        ("save", "900 1"),
        ("dbfilename", "dump.rdb"),
        ("replica-serve-stale-data", "yes"),
        ("propagation-error-behavior", "panic"),
        ("shutdown-on-sigterm", "force"),
        ("hash-max-listpack-entries", "128"),
        ("loglevel", "debug"),
    ] {
        assert_eq!(node.get(name), value, "{name}");
    }
    assert_eq!(node.call("DEBUG SLEEP 0"), "+OK\r\n");
    node.signal(libc::SIGTERM);
    assert_eq!(node.exit_code(), Some(0));
}

#[test]
fn restarts_in_same_directory_after_kill() {
    let file = "pidfile node.pid\nhz 33\n";
    let node = Node::start(file, &[], &[], "");
    let old = node.pid();
    let mut restarted = Node::restart_after(node, libc::SIGKILL, None);
    assert_ne!(restarted.pid(), old);
    assert_eq!(restarted.get("hz"), "33");
    let pid = fs::read_to_string(restarted.dir.path("node.pid")).unwrap();
    assert_eq!(pid.trim(), restarted.pid().to_string());
}

#[test]
fn reports_bind_failure_on_stderr_and_in_log() {
    let taken = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let dir = Directory::new();
    let pid_file = dir.path("node.pid");
    let run = almandine(&[
        "--port",
        &port,
        "--bind",
        "127.0.0.1",
        "--pidfile",
        pid_file.to_str().unwrap(),
    ]);
    assert_eq!(run.code, 3, "{}", run.out);
    let reason = format!("Failed listening on port {port} (tcp), aborting: 127.0.0.1: ");
    assert!(run.err.starts_with(&reason), "{}", run.err);
    assert_eq!(run.err.lines().count(), 1);
    assert!(run.out.contains(&reason), "{}", run.out);
    assert!(!pid_file.exists());
    let run = almandine(&["--unixsocket", "/nonexistent/socket", "--port", "0"]);
    assert_eq!(run.code, 3, "{}", run.out);
    assert!(
        run.err.contains("Failed opening Unix socket"),
        "{}",
        run.err
    );
}

#[test]
fn logs_panics() {
    let file = "logfile node.log\nenable-debug-command yes\n";
    let mut node = Node::start(file, &[], &[], "");
    node.send("DEBUG PANIC");
    assert_eq!(node.exit_code(), Some(1));
    let log = fs::read_to_string(node.dir.path("node.log")).unwrap();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("ERROR")).collect();
    assert!(
        lines[0].contains("panicked at ") && lines[0].contains("triggered by DEBUG PANIC"),
        "{log}"
    );
}

#[test]
fn sighup_reopens_log() {
    let mut node = Node::start("logfile node.log\n", &[], &[], "");
    let (log, old) = (node.dir.path("node.log"), node.dir.path("node.log.1"));
    wait("the node logs that it is ready", || {
        fs::read_to_string(&log)
            .unwrap()
            .contains("Ready to accept connections")
    });
    fs::rename(&log, &old).unwrap();
    node.signal(libc::SIGHUP);
    wait("the log is reopened", || log.exists());
    assert_eq!(node.call("CONFIG SET timeout 500"), "+OK\r\n");
    wait("the new log is written", || {
        fs::read_to_string(&log).unwrap().contains("timeout")
    });
}

#[test]
fn log_level_changes_at_runtime() {
    let mut node = Node::start("logfile node.log\nlog-format json\n", &[], &[], "");
    let log = node.dir.path("node.log");
    let read = || fs::read_to_string(&log).unwrap();
    assert_eq!(node.call("CONFIG SET timeout 500"), "+OK\r\n");
    wait("the change is logged", || read().contains("timeout"));
    assert!(
        read()
            .lines()
            .all(|line| line.starts_with("{\"timestamp\":\"") && line.ends_with('}'))
    );
    assert_eq!(node.call("CONFIG SET loglevel warning"), "+OK\r\n");
    wait("the level change is logged", || read().contains("loglevel"));
    let before = read();
    // The first change logs below the level and the second above it. Once the second appears, the first must have been
    // filtered out.
    assert_eq!(node.call("CONFIG SET timeout 600"), "+OK\r\n");
    assert_eq!(node.call("CONFIG SET active-defrag-cycle-min 5"), "+OK\r\n");
    wait("the warning is logged", || read().contains("no effect"));
    assert!(!read()[before.len()..].contains("timeout"), "{}", read());
}

#[test]
fn protected_parameters_need_permission() {
    let mut node = Node::start("", &[], &[], "");
    assert!(
        node.call("CONFIG SET dir /")
            .contains("can't set protected config")
    );
    let mut node = Node::start("enable-protected-configs local\n", &[], &[], "");
    assert!(
        node.call("CONFIG SET dir /nonexistent")
            .contains("No such file or directory")
    );
    assert_eq!(node.call("CONFIG SET save \"\" dir /"), "+OK\r\n");
    assert_eq!(node.get("dir"), "/");
}

#[test]
fn config_set_accepts_config_get_output() {
    let mut node = Node::start("", &[], &[], "");
    let all = node.call("CONFIG GET *");
    let words: Vec<&str> = all.split("\r\n").collect();
    // The reply is `*n` followed by alternating `$length` and value lines.
    let texts: Vec<&str> = words[1..]
        .as_chunks()
        .0
        .iter()
        .map(|[_, text]| *text)
        .collect();
    assert!(texts.len() > 400, "{}", texts.len());
    for pair in texts.as_chunks::<2>().0 {
        let reply = node.call(&format!("CONFIG SET {} \"{}\"", pair[0], pair[1]));
        let is_read_only =
            reply.contains("can't set immutable") || reply.contains("can't set protected");
        assert!(reply == "+OK\r\n" || is_read_only, "{pair:?}: {reply}");
    }
}
