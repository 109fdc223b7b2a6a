//! New files are private, existing ones keep their permissions, and no rewrite puts a secret into a public file.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use almandine_probe::free_port;
use almandine_tests::process::{
    Directory, Server, ServerBuilder, ServerProcess, TestNode, Tool, build, wait_until,
};
use almandine_tests::resp::{Client, Value};

use super::{AUDIT, AUDIT_FILE, TIMEOUT};

const PERSISTENT: [&str; 4] = ["--appendonly", "yes", "--save", "3600 1"];
const MANIFEST: &str = "appendonlydir/appendonly.aof.manifest";

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Returns everything under `dir`.
fn tree(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let with_contents = |entry: fs::DirEntry| [vec![entry.path()], tree(&entry.path())].concat();
    entries.flat_map(with_contents).collect()
}

#[track_caller]
fn run(client: &mut Client, lines: &[&str]) {
    for line in lines {
        let reply = client.line(line).unwrap();
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    }
}

/// Runs `action`, and waits until the AOF consists of a new base and a new increment.
#[track_caller]
fn replace_aof(dir: &Directory, action: impl FnOnce()) {
    let list = || tree(&dir.path("appendonlydir"));
    let mut old = list();
    old.retain(|it| *it != dir.path(MANIFEST));
    action();
    let is_replaced = |files: Vec<PathBuf>| {
        let is_temporary = |it: &PathBuf| it.to_string_lossy().contains("/temp-");
        files.len() == 3 && !files.iter().any(|it| old.contains(it) || is_temporary(it))
    };
    assert!(wait_until(TIMEOUT, || is_replaced(list())), "{:?}", list());
}

/// Returns the binary, started in `dir` with a umask that restricts nothing.
fn without_umask(dir: &Directory, line: &str) -> Tool {
    let script = format!("umask 0 && cd \"$1\" && exec \"$0\" {line}");
    let shell = Tool::named("sh").args(["-c", &script]);
    shell.args([build::almandine(), &dir.path("")])
}

#[test]
fn node_and_tools_create_private_files_under_any_umask() {
    let (dir, output) = (Directory::new(), Directory::new());
    let (port, bus) = (free_port().unwrap(), free_port().unwrap());
    let line = format!(
        "--port {port} --cluster-port {bus} --replication-group --appendonly yes --logfile log --audit-log audit \
         --pidfile pid --unixsocket socket --unixsocketperm 770"
    );
    let node = without_umask(&dir, &line).start_with_log(&output.path("log"));
    for task in [
        format!("status -p {port} --wait 60"),
        format!("cli -p {port} SET key value"),
        format!("cli -p {port} SAVE"),
        format!("backup -p {port} backups/first"),
    ] {
        let done = without_umask(&dir, &task).run(b"");
        assert!(done.succeeded(), "{task}: {done:?}");
    }
    drop(node);
    let files = tree(&dir.path(""));
    for name in ["dump.rdb", MANIFEST, "nodes.db/db", "log", "audit", "pid"] {
        assert!(files.contains(&dir.path(name)), "{name}: {files:?}");
    }
    for path in files {
        let expected = match path.file_name().unwrap().to_str().unwrap() {
            "pid" => 0o666,
            "socket" => 0o770,
            _ if path.is_dir() => 0o700,
            _ => 0o600,
        };
        assert_eq!(mode(&path), expected, "{path:?}");
    }
}

#[test]
fn man_pages_follow_the_umask() {
    let dir = Directory::new();
    assert!(without_umask(&dir, "man --dir man").run(b"").succeeded());
    assert_eq!(mode(&dir.path("man")), 0o777);
    assert_eq!(mode(&dir.path("man/almandine.1")), 0o666);
}

/// Gives the data files the mode 0640 and `group`, and checks them after each operation that replaces them.
fn check_that_data_files_stay_shared(group: Option<u32>) {
    let (dir, mut primary) = (Directory::new(), TestNode::start());
    let mut node = TestNode::start_in(&dir, &PERSISTENT);
    primary.allow_lost_links();
    node.allow_lost_links();
    let mut client = node.client();
    run(&mut client, &["SET key value", "SAVE"]);
    let files = || [vec![dir.path("dump.rdb")], tree(&dir.path("appendonlydir"))].concat();
    for path in files() {
        chown(&path, None, group).unwrap();
        chmod(&path, 0o640);
    }
    let access = |path: &Path| (mode(path), path.metadata().unwrap().gid());
    let expected = access(&dir.path("dump.rdb"));
    let check = |operation: &str| {
        for path in files() {
            assert_eq!(access(&path), expected, "{path:?} after {operation}");
        }
    };
    let manifest = || fs::read(dir.path(MANIFEST)).unwrap();
    for line in ["SAVE", "DEBUG RELOAD", "FLUSHALL"] {
        let before = manifest();
        run(&mut client, &[line]);
        // DEBUG RELOAD records its snapshot in the manifest after the reply.
        let is_recorded = || line != "DEBUG RELOAD" || manifest() != before;
        assert!(wait_until(TIMEOUT, is_recorded));
        check(line);
    }
    let resync = format!("REPLICAOF 127.0.0.1 {}", primary.address().port());
    for line in ["BGREWRITEAOF", &resync] {
        replace_aof(&dir, || run(&mut client, &[line]));
        check(line);
    }
}

#[test]
fn replaced_data_files_keep_their_mode() {
    check_that_data_files_stay_shared(None);
}

#[test]
#[ignore = "needs root"]
fn replaced_data_files_keep_their_group() {
    check_that_data_files_stay_shared(Some(4242));
}

#[test]
#[ignore = "needs root"]
fn service_that_cannot_keep_a_group_opens_the_file_to_no_other_group() {
    let start = ServerBuilder::new(Server::Almandine).as_service();
    let node = start.run().unwrap();
    let snapshot = node.dir().join("dump.rdb");
    run(&mut node.client(), &["SAVE"]);
    chown(&snapshot, None, Some(4242)).unwrap();
    chmod(&snapshot, 0o640);
    run(&mut node.client(), &["SAVE"]);
    assert_eq!(mode(&snapshot), 0o600);
}

#[test]
fn logs_keep_their_mode_through_a_rotation() {
    let dir = Directory::new();
    let logs = ["node.log", AUDIT_FILE].map(|name| PathBuf::from(dir.write(name, "")));
    for log in &logs {
        chmod(log, 0o640);
    }
    let node = TestNode::start_in(&dir, &[&AUDIT[..], &["--logfile", "node.log"]].concat());
    for log in &logs {
        assert_eq!(mode(log), 0o640, "{log:?}");
        fs::rename(log, log.with_added_extension("old")).unwrap();
    }
    run(&mut node.client(), &["CONFIG SET hz 20", "SAVE"]);
    for log in &logs {
        let has_line = || log.metadata().is_ok_and(|it| it.len() > 0);
        assert!(wait_until(TIMEOUT, has_line), "{log:?}");
        assert_eq!(mode(log), 0o640, "{log:?}");
    }
}

/// Prepares a node whose configuration file has `text` and `mode`. Also returns the file's path.
fn configured(dir: &Directory, text: &str, mode: u32) -> (ServerBuilder, PathBuf) {
    let path = PathBuf::from(dir.write("node.conf", text));
    chmod(&path, mode);
    let start = ServerBuilder::new(Server::Almandine).dir(dir);
    (start.config_file(path.clone()), path)
}

#[track_caller]
fn assert_requires_login(node: &ServerProcess, login: &str) {
    let mut client = node.client();
    assert_eq!(client.line(login).unwrap(), Value::ok());
    let wrong = client.line(&format!("{login}-wrong")).unwrap();
    assert!(matches!(wrong, Value::Error(_)), "{wrong:?}");
}

#[test]
fn config_rewrite_copies_no_secret_from_the_environment() {
    let dir = Directory::new();
    let (start, path) = configured(&dir, "masterauth known\n", 0o644);
    let start = start.environment(&[("ALMANDINE_REQUIREPASS", "s3cret")]);
    let mut node = start.run().unwrap();
    run(&mut node.client(), &["AUTH s3cret", "CONFIG REWRITE"]);
    let text = fs::read_to_string(&path).unwrap();
    assert!(!text.contains("s3cret") && !text.contains("user"), "{text}");
    assert_eq!(mode(&path), 0o644);
    node.restart(&[]);
    assert_requires_login(&node, "AUTH s3cret");
}

#[test]
fn config_rewrite_hides_a_new_secret_from_other_users_and_keeps_it() {
    for (change, login) in [
        ("CONFIG SET requirepass s3cret", "AUTH s3cret"),
        ("ACL SETUSER bob on >s3cret", "AUTH bob s3cret"),
    ] {
        for (before, after) in [(0o644, 0o600), (0o640, 0o640)] {
            let dir = Directory::new();
            let (start, path) = configured(&dir, "hz 20\n", before);
            let mut node = start.run().unwrap();
            run(&mut node.client(), &[change, "CONFIG REWRITE"]);
            assert_eq!(mode(&path), after, "{change}");
            node.restart(&[]);
            assert_requires_login(&node, login);
        }
    }
}

#[test]
fn acl_save_hides_a_new_hash_from_other_users_and_keeps_it() {
    let dir = Directory::new();
    let path = PathBuf::from(dir.write("users.acl", "user bob on\n"));
    chmod(&path, 0o644);
    let mut node = TestNode::start_in(&dir, &["--aclfile", "users.acl"]);
    run(&mut node.client(), &["ACL SAVE"]);
    assert_eq!(mode(&path), 0o644);
    run(&mut node.client(), &["ACL SETUSER bob >s3cret", "ACL SAVE"]);
    assert_eq!(mode(&path), 0o600);
    node.restart(&[]);
    assert_requires_login(&node, "AUTH bob s3cret");
}

#[test]
fn node_with_a_password_warns_of_data_that_every_user_can_read() {
    const WARNING: &str = "Every user of this host can read the data files";
    // The usual test directory may be inside a private one.
    let dir = Path::new("/tmp").join(format!("almandine-exposed-{}", std::process::id()));
    fs::create_dir(&dir).unwrap();
    let args = ["--requirepass", "s3cret", "--dir", dir.to_str().unwrap()];
    run(
        &mut TestNode::start_with(&args).client(),
        &["AUTH s3cret", "SAVE"],
    );
    let warns = |dir_mode, file_mode| {
        chmod(&dir, dir_mode);
        chmod(&dir.join("dump.rdb"), file_mode);
        TestNode::start_with(&args).log().contains(WARNING)
    };
    let warned = [
        warns(0o755, 0o644),
        warns(0o755, 0o640),
        warns(0o750, 0o644),
    ];
    fs::remove_dir_all(&dir).unwrap();
    assert_eq!(warned, [true, false, false]);
}
