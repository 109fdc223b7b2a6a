//! Which backups of a series are pruned, and which one is restored.

use std::fs;
use std::path::{Path, PathBuf};

use almandine_tests::process::{Directory, Output, TestNode, Tool, wait_for_field, wait_until};
use almandine_tests::resp::Value;
use serde_json::Value as Json;

use crate::fixture::{
    TIMEOUT, assert_refused, call, join, path, plan, port, run, start_group, start_node,
    wait_for_text, wait_until_healthy, with_role,
};

const DAY: i64 = 24 * 3600;

struct Series(Directory);

fn entries(dir: &Path) -> Vec<PathBuf> {
    let found = fs::read_dir(dir).expect("a directory").flatten();
    let mut paths = Vec::from_iter(found.map(|entry| entry.path()));
    paths.sort();
    paths
}

impl Series {
    fn new() -> Series {
        Series(Directory::new())
    }

    fn line(&self, verb: &str, flags: &str) -> String {
        format!("{verb} {} {flags}", path(&self.0, "series"))
    }

    fn backups(&self) -> Vec<PathBuf> {
        entries(&self.0.path("series"))
    }

    /// Runs `backup`, and checks how many backups remain.
    #[track_caller]
    fn back_up(&self, port: u16, flags: &str, remaining: usize) -> Output {
        let output = run(port, &self.line("backup", flags));
        assert!(output.succeeded(), "{output:?}");
        assert_eq!(self.backups().len(), remaining, "{output:?}");
        output
    }

    /// Checks that the newest backup outlasts two more, until the operator gives it up.
    #[track_caller]
    fn assert_held(&self, port: u16, reason: &str) {
        let held = self.backups().pop().expect("a backup");
        let output = self.back_up(port, "--keep 1", 2);
        assert!(output.err.contains(reason), "{output:?}");
        self.back_up(port, "--keep 1", 2);
        self.back_up(port, "--prune --keep 1 --include-held --dry-run", 2);
        assert!(held.exists());
        self.back_up(port, "--prune --keep 1 --include-held", 1);
        assert!(!held.exists());
    }

    fn edit_manifests(&self, edit: impl Fn(&mut Json)) {
        for backup in self.backups() {
            let file = backup.join("manifest.json");
            let mut manifest =
                serde_json::from_slice(&fs::read(&file).expect("a manifest")).expect("valid JSON");
            edit(&mut manifest);
            fs::write(file, manifest.to_string()).expect("write the manifest");
        }
    }

    fn age_by(&self, seconds: i64) {
        self.edit_manifests(|manifest| {
            manifest["started_at"] =
                (manifest["started_at"].as_i64().expect("a time") - seconds).into();
        });
    }

    fn record(&self, node: &TestNode, writes: impl FnOnce()) {
        let log = self.0.path("log");
        fs::write(&log, "").expect("empty the log");
        let line = self.line(
            "backup",
            &format!("--follow --node {} --connect-timeout 20", port(node)),
        );
        let recorder = Tool::almandine().args(line.split(' ')).start_with_log(&log);
        wait_for_text(&log, "Recording to");
        writes();
        assert!(
            recorder
                .stop(libc::SIGTERM)
                .is_some_and(|status| status.success())
        );
    }
}

fn fill(node: &TestNode, prefix: &str, count: usize) {
    let script = "for n = 1, ARGV[2] do redis.call('SET', ARGV[1] .. n, n) end";
    call(node, &["EVAL", script, "0", prefix, &count.to_string()]);
}

fn delete_all(node: &TestNode) {
    let script = "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('DEL', key) end";
    call(node, &["EVAL", script, "0"]);
}

fn wait_for_dropped_history(node: &TestNode) {
    wait_for_field(&mut node.client(), "repl_backlog_active", "0");
}

/// Returns a node with 2,000 keys, and a series with one backup of it.
fn backed_up(args: &[&str]) -> (TestNode, Series) {
    let mut node = start_node(args);
    node.allow_lost_links();
    fill(&node, "k", 2000);
    let series = Series::new();
    series.back_up(port(&node), "--keep 1", 1);
    (node, series)
}

#[test]
fn deployments_that_share_a_series_prune_only_their_backups() {
    let (first, series) = backed_up(&[]);
    series.back_up(port(&first), "--keep 2", 2);
    let own = series.backups();
    let second = start_node(&[]);
    let groups = [start_group(1, &[]), start_group(1, &[])];
    for (port, remaining) in [port(&second), groups[0].port(0), groups[1].port(0)]
        .into_iter()
        .zip(3..)
    {
        run(port, &format!("restore {}", own[0].display())).success();
        for _ in 0..2 {
            assert!(
                series
                    .back_up(port, "--keep 1", remaining)
                    .err
                    .contains("another deployment")
            );
        }
    }
    assert_eq!(series.backups()[..2], own);
    for (verb, flags) in [
        ("restore", "--replace"),
        ("restore", "--until latest"),
        ("backup", "--prune --keep 1"),
    ] {
        assert_refused(
            port(&first),
            &series.line(verb, flags),
            "several deployments",
        );
    }
    series.back_up(port(&first), "--keep 1", 4);
    series.back_up(port(&first), "--keep 1 --include-held", 1);
    run(port(&first), &series.line("restore", "--replace")).success();
}

#[test]
fn the_backup_before_a_restart_without_files_is_held() {
    let (mut node, series) = backed_up(&["--save", ""]);
    node.restart(&[]);
    fill(&node, "other", 3000);
    series.assert_held(port(&node), "a shard lost its data");
}

#[test]
fn a_new_node_at_the_same_address_is_another_deployment() {
    let (mut node, series) = backed_up(&["--save", ""]);
    let dir = Directory::new();
    node.restart(&["--dir", &path(&dir, "")]);
    fill(&node, "k", 2000);
    series.assert_held(port(&node), "another deployment");
}

/// Starts a node from a copy of the snapshot of `original`.
fn start_clone(original: &TestNode, dir: &Directory) -> TestNode {
    call(original, &["SAVE"]);
    fs::copy(original.dir().join("dump.rdb"), dir.path("dump.rdb")).expect("a copy");
    TestNode::start_in(dir, &[])
}

fn start_detached_replica(original: &TestNode, series: &Series) -> TestNode {
    let mut replica = start_node(&[]);
    replica.allow_lost_links();
    call(
        &replica,
        &["REPLICAOF", "127.0.0.1", &port(original).to_string()],
    );
    assert!(wait_until(TIMEOUT, || {
        replica.client().line("DBSIZE").ok() == Some(Value::Integer(2000))
    }));
    series.back_up(port(original), "--keep 2", 2);
    call(original, &["INCR", "k1"]);
    call(original, &["WAIT", "1", "0"]);
    call(&replica, &["REPLICAOF", "NO", "ONE"]);
    replica
}

#[test]
fn a_clone_never_prunes_the_backups_of_its_original() {
    for is_replica in [false, true] {
        let (original, series) = backed_up(&["--appendonly", "yes"]);
        let dir = Directory::new();
        let clone = if is_replica {
            start_detached_replica(&original, &series)
        } else {
            series.back_up(port(&original), "--keep 2", 2);
            start_clone(&original, &dir)
        };
        let own = series.backups();
        call(&clone, &["SET", "k1", "anonymised"]);
        let output = series.back_up(port(&clone), "--keep 1", 3);
        assert!(output.err.contains("may be clones"), "{output:?}");
        series.back_up(port(&clone), "--keep 1", 4);
        series.back_up(port(&original), "--keep 14", 5);
        // Soon no backup of the clone precedes one of the original.
        for _ in 0..3 {
            series.age_by(3 * DAY);
            let output = series.back_up(port(&clone), "--keep 1", 4);
            assert!(output.err.contains("another deployment"), "{output:?}");
        }
        assert_eq!(series.backups()[..2], own);
    }
}

#[test]
fn a_node_that_has_moved_prunes_once_the_original_has_missed_its_backups() {
    let (original, series) = backed_up(&[]);
    let dir = Directory::new();
    let moved = start_clone(&original, &dir);
    for (days, remaining) in [(0, 2), (1, 3), (0, 3), (1, 1)] {
        series.age_by(days * DAY);
        series.back_up(port(&moved), "--keep 1", remaining);
        let restore = run(port(&moved), &series.line("restore", "--replace"));
        assert!(restore.succeeded(), "{restore:?}");
        assert_eq!(restore.err.contains("may be clones"), remaining > 1);
    }
}

#[test]
fn a_clone_waits_for_the_schedule_of_the_original() {
    let (original, series) = backed_up(&[]);
    // Just under a week, so that two intervals end before day 14 however long the backups take.
    series.age_by(7 * DAY - 3600);
    series.back_up(port(&original), "--keep 2", 2);
    let dir = Directory::new();
    let clone = start_clone(&original, &dir);
    for remaining in [3, 4, 4, 4, 4, 4, 1] {
        series.age_by(2 * DAY);
        series.back_up(port(&clone), "--keep 1", remaining);
    }
}

#[test]
fn the_backup_before_a_sync_from_another_server_is_held() {
    let (node, series) = backed_up(&[]);
    let mut source = start_node(&[]);
    source.allow_lost_links();
    fill(&source, "other", 3000);
    call(
        &node,
        &["REPLICAOF", "127.0.0.1", &port(&source).to_string()],
    );
    assert!(wait_until(TIMEOUT, || {
        node.client().line("DBSIZE").ok() == Some(Value::Integer(3000))
    }));
    call(&node, &["REPLICAOF", "NO", "ONE"]);
    series.assert_held(port(&node), "a shard lost its data");
}

#[test]
fn routine_flushes_hold_only_the_last_two_backups_and_any_larger_one() {
    let (node, series) = backed_up(&[]);
    let larger = series.backups().remove(0);
    for (round, remaining) in [2, 3, 4, 4, 4].into_iter().enumerate() {
        call(&node, &["FLUSHDB"]);
        fill(&node, &format!("round{round}:"), 1500);
        series.back_up(port(&node), "--keep 1", remaining);
    }
    assert!(larger.exists());
}

#[test]
fn a_restart_with_other_keys_and_no_history_continues_the_series() {
    let (mut node, series) = backed_up(&["--repl-backlog-ttl", "1"]);
    wait_for_dropped_history(&node);
    delete_all(&node);
    fill(&node, "next", 2000);
    call(&node, &["SAVE"]);
    node.restart(&[]);
    series.back_up(port(&node), "--keep 1", 2);
    series.back_up(port(&node), "--prune --keep 1", 2);
    let restore = run(port(&node), &series.line("restore", "--replace"));
    assert!(restore.succeeded(), "{restore:?}");
}

#[test]
fn the_backup_before_a_flush_is_held_unless_its_keys_return() {
    let (node, series) = backed_up(&[]);
    call(&node, &["FLUSHALL"]);
    fill(&node, "k", 2000);
    series.back_up(port(&node), "--keep 1", 1);
    for (prefix, count) in [("many", 3000), ("few", 3)] {
        call(&node, &["FLUSHALL"]);
        fill(&node, prefix, count);
        series.assert_held(port(&node), "flushed");
    }
}

#[test]
fn a_larger_backup_is_held_until_the_dataset_has_grown_again() {
    let (node, series) = backed_up(&[]);
    delete_all(&node);
    fill(&node, "few", 3);
    series.back_up(port(&node), "--keep 1", 2);
    assert!(
        series
            .back_up(port(&node), "--list", 2)
            .out
            .contains("much less data")
    );
    let restore = run(port(&node), &series.line("restore", "--replace"));
    assert!(
        restore.succeeded() && restore.err.contains("much less data"),
        "{restore:?}"
    );
    fill(&node, "next", 1500);
    series.back_up(port(&node), "--keep 1", 1);
}

#[test]
fn keys_that_have_expired_are_not_missed() {
    let (node, series) = backed_up(&[]);
    series.edit_manifests(|manifest| {
        for key in manifest["sample"]
            .as_object_mut()
            .expect("a sample")
            .values_mut()
        {
            key[1] = 1.into();
        }
    });
    delete_all(&node);
    fill(&node, "few", 3);
    series.back_up(port(&node), "--keep 1", 1);
}

#[test]
fn the_backup_before_a_rollback_is_held() {
    let (mut node, series) = backed_up(&["--save", ""]);
    let port = port(&node);
    let outside = path(&series.0, "outside");
    run(port, &format!("backup {outside}")).success();
    call(&node, &["SAVE"]);
    call(&node, &["INCR", "k1"]);
    series.back_up(port, "--keep 1", 1);
    node.restart(&[]);
    series.assert_held(port, "rolled back");

    call(&node, &["INCR", "k1"]);
    series.back_up(port, "--keep 2", 2);
    run(
        port,
        &format!("restore {} --replace", series.backups()[0].display()),
    )
    .success();
    series.assert_held(port, "named hold");

    run(port, &format!("restore {outside} --flush --yes")).success();
    series.assert_held(port, "rolled back");
}

#[test]
fn the_backup_before_the_loss_of_one_shard_is_held() {
    let mut cluster = plan().args(&["--save", ""]).start_shards(3, 0);
    let series = Series::new();
    cluster.fill("k", 0..600);
    series.back_up(cluster.port(0), "--keep 1", 1);
    cluster.kill(2);
    cluster.restart(2).expect("the node starts");
    cluster.wait_until_ok();
    cluster.fill("other", 0..600);
    series.assert_held(cluster.port(0), "a shard lost its data");
}

#[test]
fn restarts_of_a_standalone_node_do_not_stop_pruning() {
    let (mut node, series) = backed_up(&["--appendonly", "yes"]);
    delete_all(&node);
    fill(&node, "next", 2000);
    node.restart(&[]);
    node.restart(&[]);
    series.back_up(port(&node), "--keep 1", 1);

    let (mut node, series) = backed_up(&["--repl-backlog-ttl", "1"]);
    wait_for_dropped_history(&node);
    delete_all(&node);
    fill(&node, "next", 2000);
    series.back_up(port(&node), "--keep 1", 1);
    wait_for_dropped_history(&node);
    call(&node, &["SAVE"]);
    node.restart(&[]);
    series.back_up(port(&node), "--keep 1", 1);
}

#[test]
fn replacing_every_node_of_a_group_does_not_stop_pruning() {
    let mut group = start_group(1, &[]);
    let series = Series::new();
    group.call_ok(0, "SET k 1");
    series.back_up(group.port(0), "--keep 1", 1);
    let added = join(&mut group, 0, &[]);
    wait_until_healthy(group.port(0), 2);
    run(
        group.port(added),
        &format!("remove {} --yes", group.host_port(0)),
    )
    .success();
    group.wait_for_exit(0);
    assert_eq!(with_role(&group, "master"), [added]);
    group.call_ok(added, "RENAME k other");
    series.back_up(group.port(added), "--keep 1", 2);
    series.age_by(2 * DAY);
    series.back_up(group.port(added), "--keep 1", 1);
}

#[test]
fn failovers_and_rescaling_do_not_stop_pruning() {
    let mut cluster = plan().start_shards(2, 1);
    let series = Series::new();
    cluster.fill("k", 0..600);
    cluster.wait_until_replicas_match();
    series.back_up(cluster.port(1), "--keep 1 --prefer-replica", 1);
    cluster.migrate(0, 8192..=16383);
    series.back_up(cluster.port(1), "--keep 1", 1);
    let added = cluster.join(&[]);
    cluster.migrate(added, 0..=5000);
    cluster.wait_until_replicas_match();
    cluster.kill(0);
    series.back_up(cluster.port(1), "--keep 1", 1);
}

#[test]
fn manifests_without_an_origin_are_matched_by_their_snapshots() {
    let (mut node, series) = backed_up(&["--appendonly", "yes"]);
    let other = start_node(&[]);
    fill(&other, "k", 2000);
    series.back_up(port(&node), "--keep 2", 2);
    series.back_up(port(&other), "--keep 2", 3);
    let foreign = series.backups().remove(2);
    // Release 0.4.0 wrote no such file.
    fs::remove_file(series.backups()[1].join("shared")).expect("a marker");
    series.edit_manifests(|manifest| {
        let file = manifest["files"][0].as_object_mut().expect("a file");
        // Each backup has another address, as after a pod has moved.
        file["source"] = format!("{}{}", file["sha256"], file["source"]).into();
        file.remove("position");
        let fields = manifest.as_object_mut().expect("an object");
        fields.retain(|name, _| name != "origin" && name != "sample");
    });
    series.age_by(2 * DAY);
    node.restart(&[]);
    series.back_up(port(&node), "--keep 1", 2);
    assert!(foreign.exists());
}

#[test]
fn a_jump_of_the_clock_neither_empties_a_series_nor_stops_its_pruning() {
    let (node, series) = backed_up(&[]);
    for (days, remaining) in [
        (1, 2),
        (1, 3),
        (1, 4),
        (1, 5),
        (1, 5),
        (3000, 4),
        (-3000, 5),
        (1, 5),
        (1, 5),
    ] {
        series.age_by(days * DAY);
        series.back_up(port(&node), "--keep-for 108h", remaining);
    }
}

#[test]
fn a_backup_that_overtook_another_does_not_replace_it() {
    let (node, series) = backed_up(&["--appendonly", "yes"]);
    call(&node, &["INCR", "k1"]);
    series.back_up(port(&node), "--keep 2", 2);
    fs::rename(
        &series.backups()[1],
        series.0.path("series/20200101T000000.000Z"),
    )
    .expect("rename");
    assert!(
        series
            .back_up(port(&node), "--prune --keep 1", 2)
            .err
            .contains("later writes")
    );
    series.back_up(port(&node), "--keep 1", 1);
}

#[test]
fn a_recording_is_held_if_it_has_the_only_copy_of_flushed_keys() {
    let mut node = start_node(&[]);
    node.allow_lost_links();
    let series = Series::new();
    series.record(&node, || fill(&node, "k", 10));
    call(&node, &["FLUSHALL"]);
    series.record(&node, || {});
    let files = Vec::from_iter(series.backups().iter().flat_map(|backup| entries(backup)));
    assert!(
        files
            .iter()
            .any(|file| file.to_string_lossy().contains("/recorded-"))
    );
    for file in files {
        let stopped =
            fs::File::open(file).and_then(|file| file.set_modified(std::time::UNIX_EPOCH));
        stopped.expect("set the time");
    }
    series.record(&node, || {});
    series.back_up(port(&node), "--prune --keep 1", 2);
    run(
        port(&node),
        &format!("restore {} --until latest", series.backups()[0].display()),
    )
    .success();
    assert_eq!(call(&node, &["DBSIZE"]), Value::Integer(10));
}

#[test]
fn a_sorted_set_whose_members_have_expired_does_not_fail_a_restore() {
    let node = start_node(&[]);
    call(&node, &["ZADD", "z", "1", "a"]);
    call(&node, &["ZPEXPIRE", "z", "1500", "MEMBERS", "1", "a"]);
    let series = Series::new();
    series.back_up(port(&node), "--keep 1", 1);
    assert!(wait_until(TIMEOUT, || {
        call(&node, &["DBSIZE"]) == Value::Integer(0)
    }));
    run(port(&node), &series.line("restore", "")).success();
}

#[test]
fn a_recorded_write_that_conflicts_with_the_data_is_named_and_skipped() {
    let mut node = start_node(&["--enable-debug-command", "yes"]);
    node.allow_lost_links();
    let series = Series::new();
    series.record(&node, || {
        call(&node, &["DEBUG", "REPLICATE", "RENAME", "draft", "ranking"]);
        call(&node, &["SET", "last", "1"]);
    });
    let target = start_node(&[]);
    let output = run(port(&target), &series.line("restore", "--until latest"));
    assert!(
        output.succeeded() && output.err.contains("key \"draft\""),
        "{output:?}"
    );
    assert_eq!(call(&target, &["GET", "last"]), Value::bulk("1"));
}
