//! `backup --follow` and `restore --until`.

use std::path::Path;
use std::time::SystemTime;
use std::{fs, thread};

use almandine_tests::contents::{LIBRARY, fill, samples};
use almandine_tests::process::{
    BackgroundProcess, Directory, TestNode, Tool, wait_for, wait_until,
};
use almandine_tests::resp::Value;
use almandine_tests::scaling::Writers;

use crate::fixture::{
    TIMEOUT, assert_refused, call, copy_files, digest, path, plan, port, run, start_node,
    wait_for_text, with_role,
};

pub(crate) struct Recorder<'a> {
    process: BackgroundProcess,
    dir: &'a Directory,
}

impl<'a> Recorder<'a> {
    pub(crate) fn start(dir: &'a Directory, port: u16, flags: &str) -> Self {
        let line = format!(
            "backup {} --follow --node {port} --connect-timeout 20 {flags}",
            path(dir, "series")
        );
        fs::write(dir.path("log"), "").expect("empty the log");
        let process = Tool::almandine()
            .args(line.split_whitespace())
            .start_with_log(&dir.path("log"));
        wait_for_text(&dir.path("log"), "Recording to");
        Recorder { process, dir }
    }

    /// Waits for a point after now, and returns the command that restores it. `write` keeps the recorder from idling.
    pub(crate) fn mark(&self, write: impl Fn()) -> String {
        // A point may be sampled between `now` and the next write, and tests expect at least one to be restored.
        write();
        let now = SystemTime::UNIX_EPOCH
            .elapsed()
            .expect("a time")
            .as_millis();
        let list = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
        let latest = || {
            write();
            let files = list(&self.dir.path("series")).flat_map(|it| list(&it.path()));
            files
                .filter_map(|it| {
                    it.file_name()
                        .to_str()?
                        .rsplit('-')
                        .next()?
                        .parse::<u128>()
                        .ok()
                })
                .max()
                .filter(|&it| it > now)
        };
        let time = wait_for(TIMEOUT, latest)
            .unwrap_or_else(|| panic!("{:?}", fs::read_to_string(self.dir.path("log"))));
        restore_at(self.dir, time)
    }
}

fn restore_at(dir: &Directory, ms: u128) -> String {
    format!(
        "restore {} --flush --yes --until {}.{:03}",
        path(dir, "series"),
        ms / 1000,
        ms % 1000
    )
}

fn run_all(node: &TestNode, lines: &str) {
    let mut client = node.client();
    for line in lines.split("; ") {
        assert!(!client.line(line).expect("a reply").is_error(), "{line}");
    }
}

/// Returns a write that changes no key.
fn publish(node: &TestNode) -> impl Fn() {
    || run_all(node, "PUBLISH channel x")
}

fn source_node() -> TestNode {
    let mut node = start_node(&[]);
    node.allow_lost_links();
    node
}

#[test]
fn every_type_database_and_extended_ttl_is_restored_and_persisted() {
    let (source, mut target, dir) = (
        source_node(),
        start_node(&["--appendonly", "yes"]),
        Directory::new(),
    );
    run_all(&source, "SET flushed 1");
    let recorder = Recorder::start(&dir, port(&source), "");
    assert_eq!(call(&source, &["WAIT", "1", "1"]), Value::Integer(0));
    run_all(&source, "FLUSHALL");
    fill(&mut source.client(), &samples());
    run_all(
        &source,
        "FT.SUGADD words tea 1; FT.SUGADD words jam 2; FT.SUGDEL words tea",
    );
    call(&source, &["FUNCTION", "LOAD", LIBRARY]);
    run_all(
        &source,
        "MULTI; SET session 1 PX 1; INCR session; PERSIST session; HSETEX h PX 1 FIELDS 1 f v; HPERSIST h FIELDS 1 f; EXEC",
    );
    run_all(
        &source,
        "RENAME h renamed; RPUSH queue a b c; BLPOP queue 0; PFADD log a; PFCOUNT log; SELECT 7; SET x 1; SWAPDB 7 8; SET y 1; FLUSHDB",
    );
    let (restore, expected) = (recorder.mark(publish(&source)), digest(&source));
    run_all(&source, "FLUSHALL; FUNCTION FLUSH");
    assert!(
        recorder
            .process
            .stop(libc::SIGTERM)
            .is_some_and(|it| it.success())
    );

    let mut worker = target.client();
    let blocked = thread::spawn(move || worker.line("BLPOP queue 0").expect("a reply"));
    assert!(wait_until(TIMEOUT, || call(&target, &["CLIENT", "LIST"])
        .text()
        .is_some_and(|it| it.contains("cmd=blpop"))));
    run(port(&target), &restore).success();
    assert!(blocked.join().expect("the worker ends").is_error());
    assert_eq!(digest(&target), expected);
    target.kill();
    target.restart(&[]);
    assert_eq!(digest(&target), expected);
    assert_eq!(call(&target, &["FCALL", "one", "0"]), Value::Integer(1));
    let cluster = plan().start_shards(2, 0);
    assert_refused(cluster.port(0), &restore, "nothing was changed");
}

#[test]
fn writes_survive_a_failover_migrations_and_the_flush_of_a_shard() {
    let (mut source, dir) = (
        plan()
            .args(&["--ack-mode", "durable", "--appendonly", "yes"])
            .start_shards(2, 1),
        Directory::new(),
    );
    source.fill("k", 0..200);
    let recorder = Recorder::start(&dir, source.port(0), "--prefer-replica");
    source.call_ok(0, "FT.CREATE i SCHEMA t TEXT");
    source.call_ok(1, "FLUSHALL");
    let writers = Writers::start(&source, "w");
    source.migrate(1, 0..=3000);
    source.kill(0);
    writers.wait_for_progress(&source);
    let added = source.join(&[]);
    source.migrate(added, 9000..=12000);
    source.migrate(2, 0..=1000);
    writers.wait_for_progress(&source);
    writers.finish(&source);
    let restore = recorder.mark(|| drop(source.call(1, "SPUBLISH a x")));
    run(
        source.port(1),
        &format!("backup {}", path(&dir, "expected")),
    )
    .success();
    for node in with_role(&source, "master") {
        source.call_ok(node, "FLUSHALL");
    }
    source.call_ok(1, "FT.DROPINDEX i");
    run(source.port(1), &restore).success();
    source.call_ok(1, "FT.INFO i");
    run(source.port(1), &format!("backup {}", path(&dir, "found"))).success();
    let [expected, found] = ["expected", "found"].map(|name| {
        let node = start_node(&[]);
        run(port(&node), &format!("restore {}", path(&dir, name))).success();
        digest(&node)
    });
    assert_eq!(found, expected);
}

#[test]
fn writes_that_a_failover_abandons_are_dropped() {
    let (mut source, target, dir) = (plan().start_shards(1, 2), start_node(&[]), Directory::new());
    let recorder = Recorder::start(&dir, source.port(0), "");
    source.call_ok(0, "RPUSH list kept");
    source.wait_until_replicas_match();
    for replica in [1, 2] {
        source.call_ok(replica, "CONFIG SET masterauth wrong");
        source.call_ok(replica, "CLIENT KILL TYPE master");
    }
    source.allow_warning("authentication failed");
    source.call_ok(0, "RPUSH list abandoned");
    recorder.mark(|| drop(source.call(0, "INCR n")));
    source.kill(0);
    let promoted = wait_for(TIMEOUT, || {
        (1..3).find(|&it| !source.call(it, "RPUSH list later").is_error())
    })
    .expect("a failover");
    run(
        port(&target),
        &recorder.mark(|| drop(source.call(promoted, "INCR n"))),
    )
    .success();
    assert_eq!(
        call(&target, &["LRANGE", "list", "0", "-1"]),
        Value::Array(["kept", "later"].map(Value::bulk).into())
    );
    assert!(
        !fs::read_to_string(dir.path("log"))
            .expect("a log")
            .contains("Added a snapshot")
    );
}

#[test]
fn a_killed_recorder_leaves_a_refused_gap_and_a_lost_stream_gets_a_snapshot() {
    let (mut source, target, dir) = (source_node(), start_node(&[]), Directory::new());
    let recorder = Recorder::start(&dir, port(&source), "");
    run_all(&source, "SET k first");
    let first = recorder.mark(publish(&source));
    drop(recorder);
    run_all(&source, "SET k missed; DEBUG SLEEP 0.01");
    let missed = restore_at(
        &dir,
        SystemTime::UNIX_EPOCH
            .elapsed()
            .expect("a time")
            .as_millis(),
    );
    assert_refused(port(&target), &missed, "after the recording");
    let recorder = Recorder::start(&dir, port(&source), "--keep 1");
    assert_refused(port(&target), &missed, "in a gap");
    source.kill();
    source.restart(&[]);
    run_all(&source, "SET k restarted");
    wait_for_text(&dir.path("log"), "may have lost writes");
    for (restore, value) in [
        (recorder.mark(publish(&source)), "restarted"),
        (first, "first"),
    ] {
        run(port(&target), &restore).success();
        assert_eq!(call(&target, &["GET", "k"]), Value::bulk(value));
    }
}

#[test]
fn the_recording_of_format_1_is_restored_unless_it_is_damaged() {
    let (target, dir) = (start_node(&[]), Directory::new());
    copy_files(Path::new("../tests/data/golden/recording-1"), &dir.path(""));
    let restore = format!("restore {} --until latest --flush --yes", path(&dir, ""));
    run(port(&target), &restore).success();
    fs::write(dir.path("stream-0000000000"), "x").expect("damage the file");
    assert_refused(port(&target), &restore, "damaged");
    fs::remove_file(dir.path("stream-0000000000")).expect("remove the file");
    assert_refused(port(&target), &restore, "lacks segment 0");
    assert_eq!(
        call(&target, &["GET", "k"]),
        Value::bulk("base,recorded,promoted")
    );
}

#[test]
fn a_replay_excludes_other_writers_and_obeys_permissions() {
    let node = start_node(&[]);
    run_all(
        &node,
        "ACL SETUSER weak on >p ~a +backup +set +persist; ACL SETUSER app on >p +@write",
    );
    let (mut restoring, mut other) = (node.client(), node.client());
    for (is_restoring, line, reply) in [
        (true, "AUTH app p", "OK"),
        (true, "BACKUP REPLAY", "NOPERM"),
        (true, "AUTH weak p", "OK"),
        (true, "BACKUP REPLAY SET b 1", "NOPERM"),
        (true, "BACKUP REPLAY SHUTDOWN", "cannot be replayed"),
        (true, "BACKUP REPLAY SET a 1 PXAT 5", "OK"),
        (false, "TYPE a", "none"),
        (false, "DEL a", "LOADING"),
        (false, "BACKUP REPLAY", "LOADING"),
        (true, "BACKUP REPLAY PERSIST a", "OK"),
        (false, "GET a", "1"),
    ] {
        let client = if is_restoring {
            &mut restoring
        } else {
            &mut other
        };
        let found = client
            .line(line)
            .expect("a reply")
            .text()
            .unwrap_or_default();
        assert!(found.contains(reply), "{line}: {found}");
    }
    drop(restoring);
    assert!(wait_until(TIMEOUT, || other
        .line("DEL a")
        .is_ok_and(|it| it == Value::Integer(1))));
}

#[test]
fn the_lock_of_one_database_stops_only_its_own_writes_and_expiry() {
    let node = start_node(&[]);
    let (mut restoring, mut other) = (node.client(), node.client());
    let script = "EVAL redis.call('select',3)redis.call('set','a',2) 0";
    for (is_restoring, line, reply) in [
        (true, "SELECT 3", "OK"),
        (true, "BACKUP LOCK", "OK"),
        (true, "BACKUP REPLAY SET a 1 PXAT 5", "OK"),
        (true, "BACKUP REPLAY FLUSHALL", "another database"),
        (true, "BACKUP REPLAY MOVE a 1", "another database"),
        (false, "SET b 1", "OK"),
        (false, "SET brief 1 PX 1", "OK"),
        (false, "MOVE b 3", "LOADING"),
        (false, "SWAPDB 0 3", "LOADING"),
        (false, "FLUSHALL", "LOADING"),
        (false, "BACKUP REPLAY", "LOADING"),
        (false, script, "LOADING"),
        (false, "MULTI", "OK"),
        (false, "SELECT 3", "QUEUED"),
        (false, "SET a 2", "QUEUED"),
        (false, "EXEC", ""),
        (false, "TYPE a", "none"),
        (false, "DEL a", "LOADING"),
        (false, "BACKUP LOCK", "LOADING"),
        (false, "SELECT 4", "OK"),
        (false, "BACKUP LOCK", "OK"),
    ] {
        let client = if is_restoring {
            &mut restoring
        } else {
            &mut other
        };
        let found = client.line(line).expect("a reply").text();
        let found = found.unwrap_or_default();
        assert!(found.contains(reply), "{line}: {found}");
    }
    let has_expired = || call(&node, &["DBSIZE"]) == Value::Integer(1);
    assert!(wait_until(TIMEOUT, has_expired));
    restoring.line("BACKUP REPLAY PERSIST a").expect("a reply");
    assert_eq!(restoring.line("GET a").expect("a reply"), Value::bulk("1"));
}

#[test]
fn a_replay_into_a_full_node_fails_instead_of_evicting() {
    let node = start_node(&["--maxmemory-policy", "allkeys-lru"]);
    let (mut restoring, mut other) = (node.client(), node.client());
    let stored = restoring.line("BACKUP REPLAY SET a 1").expect("a reply");
    assert_eq!(stored, Value::ok());
    run_all(&node, "CONFIG SET maxmemory 1");
    for (client, line, reply) in [
        (&mut restoring, "BACKUP REPLAY SET b 1", "OOM"),
        (&mut other, "SET b 1", "LOADING"),
    ] {
        let found = client.line(line).expect("a reply").text();
        assert!(
            found.as_ref().is_some_and(|it| it.starts_with(reply)),
            "{line}: {found:?}"
        );
    }
    assert_eq!(other.line("DBSIZE").expect("a reply"), Value::Integer(1));
    let flushed = restoring.line("BACKUP REPLAY FLUSHALL").expect("a reply");
    assert_eq!(flushed, Value::ok(), "a full target can be replaced");
}

#[test]
fn a_recorder_with_an_old_password_says_so() {
    let (source, dir) = (source_node(), Directory::new());
    run_all(&source, "CONFIG SET requirepass old");
    let _recorder = Recorder::start(&dir, port(&source), "-a old");
    run_all(&source, "AUTH old; CONFIG SET requirepass new");
    wait_for_text(&dir.path("log"), "WRONGPASS");
}
