//! What containers ask of the binary: PID 1, volumes on NFS, health checks without a shell, and the Compose file.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use almandine_probe::{NodeProcess, free_port};
use almandine_tests::process::{Directory, Output, TestNode, Tool, build, wait_for, wait_until};
use almandine_tests::resp::Value;
use almandine_tests::sys;

use crate::clients::open_files::start;

const TIMEOUT: Duration = Duration::from_secs(30);

fn data(name: &str) -> std::path::PathBuf {
    Path::new(almandine_tests::DIR)
        .join("data/deployments")
        .join(name)
}

#[test]
#[ignore = "needs root"]
fn a_signal_ends_a_subcommand_that_runs_as_pid_1() {
    // `status` has no handler, and `restore` prints an explanation before it exits.
    let dir = Directory::new();
    let node = TestNode::start_with(&[]);
    node.client().line("SAVE").expect("SAVE");
    let snapshot = node.dir().join("dump.rdb").display().to_string();
    for (words, signal, printed) in [
        (&["status", "--wait=100"][..], libc::SIGTERM, ""),
        (&["cli", "PING"], libc::SIGINT, ""),
        (&["restore", &snapshot], libc::SIGTERM, "Interrupted"),
    ] {
        let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
        silent.set_nonblocking(true).expect("set the mode");
        let address = silent.local_addr().expect("an address").to_string();
        let mut command = Command::new("unshare");
        command
            .args(["--pid", "--fork", "--kill-child"])
            .arg(build::almandine())
            .args([words[0], "--connect-timeout=100", "--node", &address])
            .args(&words[1..])
            .stdin(Stdio::null())
            .stderr(fs::File::create(dir.path("log")).expect("create the log"));
        let mut unshare = NodeProcess(command.spawn().expect("unshare starts"));
        let _connection = wait_for(TIMEOUT, || silent.accept().ok()).expect("it connects");
        let parent = unshare.0.id();
        let child = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
        let child = child.expect("the children").trim().parse().expect("a PID");
        sys::signal(child, signal).expect("send the signal");
        let status = wait_for(TIMEOUT, || unshare.exit_status()).expect("it exits");
        let log = fs::read_to_string(dir.path("log")).expect("read the log");
        assert_eq!(status.code(), Some(128 + signal), "{words:?}: {log}");
        assert!(log.contains(printed), "{words:?}: {log}");
    }
}

/// Returns the shell command that makes later programs see the rules of NFS.
fn nfs_rules(dir: &Directory) -> String {
    let library = dir.path("nfs.so");
    let compiler = Tool::named("cc").args(["-shared", "-fPIC", "-o"]);
    compiler.args([&library, &data("nfs.c")]).run(b"").success();
    format!("export LD_PRELOAD='{}'", library.display())
}

#[test]
fn a_member_starts_and_restarts_under_the_rules_of_nfs() {
    let (build_dir, volume) = (Directory::new(), Directory::new());
    let rules = nfs_rules(&build_dir);
    let (dir, tier) = (volume.path(""), volume.path("tier"));
    let bus = free_port().expect("a free port").to_string();
    let flags = [
        ["--dir", dir.to_str().expect("UTF-8")],
        ["--tier-dir", tier.to_str().expect("UTF-8")],
        ["--replication-group", "mymaster"],
        ["--cluster-port", &bus],
        ["--appendonly", "yes"],
    ];
    for starts in 1..=2 {
        let node = start("nfs", &rules, flags.as_flattened());
        let node = node.unwrap_or_else(|error| panic!("{error}"));
        let mut client = node.client();
        let count = wait_for(TIMEOUT, || client.line("INCR starts").ok()?.integer());
        assert_eq!(count, Some(starts), "{}", node.log());
        assert!(!node.log().contains("file lock"), "{}", node.log());
    }
}

#[test]
#[ignore = "needs root"]
fn a_lock_file_of_another_user_is_respected_under_the_rules_of_nfs() {
    // Without this capability, root may not write to a read-only file either.
    const AS_USER: &str =
        r#"[ -n "$INSIDE" ] || INSIDE=1 exec setpriv --bounding-set=-dac_override "$0" "$@""#;
    let (build_dir, volume) = (Directory::new(), Directory::new());
    let script = format!("{AS_USER}\n{}", nfs_rules(&build_dir));
    let path = volume.path("dump.rdb.lock");
    let owner = fs::File::create(&path).expect("create the lock file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o444)).expect("set the mode");
    let dir = volume.path("");
    let flags = ["--dir", dir.to_str().expect("UTF-8"), "--save", "60 1"];
    let node = start("nfs-user", &script, &flags).unwrap_or_else(|error| panic!("{error}"));
    assert!(owner.try_lock().is_err(), "{}", node.log());
}

fn probe(words: &str) -> Output {
    let probe = Tool::almandine().args(["probe"]);
    probe.args(words.split(' ')).run(b"")
}

#[track_caller]
fn assert_fails(words: &str, code: i32, reason: &str) {
    let output = probe(words);
    let status = output.status.and_then(|it| it.code());
    assert!(
        status == Some(code) && output.err.contains(reason),
        "{words}: {output:?}"
    );
}

#[test]
fn probe_requires_every_address_to_accept_a_write_and_changes_nothing() {
    let (primary, replica) = (TestNode::start_with(&[]), TestNode::start_with(&[]));
    let both = format!("-n {},{}", primary.address(), replica.address());
    assert!(probe(&both).success().starts_with("Writes are accepted"));
    let mut client = replica.client();
    assert_eq!(client.line("DBSIZE").expect("DBSIZE").integer(), Some(0));
    let mut call = |line: &str| assert!(!Value::is_error(&client.line(line).expect(line)));
    call("CONFIG SET min-replicas-to-write 1");
    assert_fails(&both, 1, "NOREPLICAS");
    call("CONFIG SET requirepass secret");
    assert_fails(&format!("{both} --wait 1000"), 1, "NOAUTH");
}

#[test]
fn probe_passes_only_if_the_http_route_does() {
    let port = free_port().expect("a free port");
    let node = TestNode::start_with(&["--http-port", &port.to_string()]);
    let http = format!("--http http://127.0.0.1:{port}");
    assert!(wait_until(TIMEOUT, || probe(&format!("{http}/primary")).succeeded()));
    assert_fails(&format!("{http}/replica"), 1, "503");
    assert_fails(&format!("{http}/misspelt"), 1, "404");
    assert_fails("--http https://127.0.0.1:1/healthz", 2, "expected http://");
    assert_fails("--http http://127.0.0.1/healthz", 2, "expected http://");
    drop(node);
    assert_fails(&format!("{http}/healthz"), 1, "no response");
}

#[test]
#[ignore = "needs root, ip, HAProxy and Python with yaml"]
fn compose_waits_for_writes_and_each_container_has_its_own_health() {
    let dir = Directory::new();
    let python = Tool::python_with("yaml").args([data("compose.py"), dir.path("")]);
    let run = python.args([build::almandine()]).run(b"");
    assert!(run.succeeded(), "{}\n{}", run.out, run.err);
}
