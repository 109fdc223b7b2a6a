//! Backups and restores of one database, beside applications in the others.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use almandine_tests::contents::{self, samples};
use almandine_tests::process::Directory;
use almandine_tests::resp::info_field;

use super::limits::write;
use super::{check_filled, direct, endpoint, fill, operate, row, start, with_databases};
use crate::backups::point_in_time::Recorder;
use crate::endpoint::connection::Connection;
use crate::fixture::{assert_refused, digest, path, port, run, start_node, wait_for_status};
use crate::standby::fixture::{Site, plan};

fn load_library(client: &mut Connection, result: usize) {
    let code = format!(
        "#!lua name=shop\\nredis.register_function('price', function() return {result} end)"
    );
    client.check(&format!("FUNCTION LOAD REPLACE \"{code}\""), "shop");
}

/// Runs `almandine` while an application in `db` counts, and checks each of its replies.
fn operate_beside(site: &Site, db: usize, line: &str) {
    let (mut bystander, is_done) = (endpoint(site, db), AtomicBool::new(false));
    bystander.check("SET counter 0", "OK");
    let output = thread::scope(|scope| {
        scope.spawn(|| {
            for count in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                bystander.check("INCR counter", &count.to_string());
            }
        });
        let output = run(site.port(0), line);
        is_done.store(true, Ordering::Relaxed);
        output
    });
    output.success();
}

#[test]
fn a_restore_of_one_database_leaves_the_other_applications_alone() {
    for site in [
        Site::group(plan().endpoints(), 1),
        start(with_databases(), 0),
    ] {
        let (dir, mut shop) = (Directory::new(), endpoint(&site, 0));
        fill(&site, &[0, 1, 3]);
        load_library(&mut shop, 1);
        shop.check("FT.CREATE products SCHEMA name TEXT", "OK");
        operate(&site, &format!("backup {}", path(&dir, "all")));
        load_library(&mut shop, 2);
        shop.check("FT.ALTER products SCHEMA ADD colour TAG", "OK");
        shop.check("SET key0 new", "OK");

        let restore = format!("restore {}", path(&dir, "all"));
        assert_refused(site.port(0), &restore, "pass --db NUMBER");
        for db in [1, 3] {
            endpoint(&site, db).after(&["DEL key1", "SET mistake 1"]);
            let line = format!("{restore} --db {db}");
            assert_refused(site.port(0), &line, &format!("database {db} of the target"));
            operate_beside(&site, 0, &format!("{line} --flush --yes"));
            check_filled(&site, db, db);
            endpoint(&site, db).check("DBSIZE", "100");
        }
        operate(&site, &format!("{restore} --db 0 --into-db 2"));
        check_filled(&site, 2, 0);
        let beyond = format!("{restore} --db 0 --into-db 99 --dry-run");
        assert_refused(site.port(0), &beyond, "no database 99");
        shop.check("GET key0", "new");
        shop.check("FCALL price 0", "2");
        shop.check_contains("FT.INFO products", "colour");
    }
}

#[test]
fn the_backup_of_one_database_has_no_other_keys_and_flushes_no_other() {
    let (cluster, dir) = (start(with_databases(), 0), Directory::new());
    fill(&cluster, &[0, 1, 3]);
    endpoint(&cluster, 0).check("FT.CREATE products SCHEMA name TEXT", "OK");
    for (db, files) in [(0, 2), (3, 1)] {
        let backup = path(&dir, &db.to_string());
        operate(&cluster, &format!("backup {backup} --db {db}"));
        let names = fs::read_dir(&backup).unwrap().flatten();
        let snapshots = names.filter(|it| it.path().extension().is_some_and(|it| it == "rdb"));
        assert_eq!(snapshots.count(), files);
        operate(&cluster, &format!("restore {backup} --flush --yes"));
        let other = format!("restore {backup} --db 1 --flush --yes");
        let file = format!("restore {backup}/shard-1.rdb --flush --yes");
        for line in [other, file] {
            assert_refused(cluster.port(0), &line, &format!("only database {db}"));
        }
    }
    for db in [0, 1, 3] {
        check_filled(&cluster, db, db);
    }
    endpoint(&cluster, 0).check("FT._LIST", "[products]");
    let copy = format!("restore {} --db 3 --into-db 2", path(&dir, "3"));
    operate(&cluster, &copy);
    check_filled(&cluster, 2, 3);
    assert_eq!(row(&cluster, 2)["kind"], "whole");
}

#[test]
fn the_backup_of_one_database_keeps_every_type_and_joins_no_other_series() {
    let (source, target, dir) = (start_node(&[]), start_node(&[]), Directory::new());
    contents::fill(&mut source.client(), &samples());
    let series = |name, flags| format!("backup {} --keep 1 {flags}", path(&dir, name));
    run(port(&source), &series("all", "")).success();
    let mut restored = 0;
    for db in 0..16 {
        let mut client = Connection::open(source.address()).after(&[&format!("SELECT {db}")]);
        if client.call("DBSIZE") != "0" {
            let backup = path(&dir, &db.to_string());
            run(
                port(&source),
                &format!("backup {backup} --keep 1 --db {db}"),
            )
            .success();
            run(port(&target), &format!("restore {backup}")).success();
            restored += 1;
        }
    }
    assert!(restored > 1);
    assert_eq!(digest(&target), digest(&source));
    for (line, reason) in [
        (series("all", "--db 0"), "a series of complete backups"),
        (series("0", "--dry-run"), "backups of database 0"),
        (series("0", "--db 1"), "backups of database 0"),
        (series("new", "--db 16"), "no database 16"),
    ] {
        assert_refused(port(&source), &line, reason);
    }
}

#[test]
fn a_backup_of_format_3_restores_only_its_database() {
    let node = start_node(&[]);
    let mut client = Connection::open(node.address()).after(&["SET bystander 1"]);
    let backup = format!("{}/data/golden/backup-3", almandine_tests::DIR);
    run(port(&node), &format!("restore {backup} --flush --yes")).success();
    client.check("KEYS *", "[bystander]");
    client.after(&["SELECT 3"]).check("GET order", "42");
}

#[test]
fn one_database_returns_to_a_point_in_time_while_the_others_accept_writes() {
    let (mut cluster, dir) = (start(with_databases(), 0), Directory::new());
    cluster.allow_warning("Connection with replica");
    fill(&cluster, &[1]);
    let recorder = Recorder::start(&dir, cluster.port(0), "");
    fill(&cluster, &[0, 3]);
    endpoint(&cluster, 1).after(&["SET {a}1 1", "COPY {a}1 {a}2 DB 1", "MOVE {a}1 0"]);
    endpoint(&cluster, 3).after(&["RPUSH jobs a b", "LMOVE jobs active LEFT LEFT"]);
    let restore = recorder.mark(|| fill(&cluster, &[3]));
    endpoint(&cluster, 3).after(&["FLUSHDB", "SET mistake 1"]);

    operate_beside(&cluster, 1, &format!("{restore} --db 3"));
    check_filled(&cluster, 3, 3);
    endpoint(&cluster, 3).check("LRANGE active 0 -1", "[a]");
    endpoint(&cluster, 3).check("EXISTS mistake", "0");
    operate_beside(&cluster, 3, &format!("{restore} --db 1 --into-db 2"));
    check_filled(&cluster, 2, 1);
    endpoint(&cluster, 2).check("MGET {a}1 {a}2 counter", "[nil, 1, nil]");
    let line = format!("{restore} --db 0");
    assert_refused(cluster.port(0), &line, "MOVE brings keys");
    check_filled(&cluster, 0, 0);
}

#[test]
fn a_recorded_flushall_or_swapdb_reaches_only_the_restored_database() {
    let (mut group, dir) = (Site::group(plan().endpoints(), 1), Directory::new());
    group.allow_warning("Connection with replica");
    endpoint(&group, 3).check("SET flushed 1", "OK");
    let recorder = Recorder::start(&dir, group.port(0), "");
    direct(&group, 0, 1).after(&["FLUSHALL", "SET swapped 1", "SWAPDB 1 2"]);
    let restore = recorder.mark(|| fill(&group, &[3]));
    operate_beside(&group, 0, &format!("{restore} --db 3"));
    endpoint(&group, 3).check("DBSIZE", "100");
    assert_refused(group.port(0), &format!("{restore} --db 2"), "SWAPDB");
    endpoint(&group, 2).check("GET swapped", "1");
}

#[test]
fn a_recording_outlasts_a_change_of_kind_and_a_flush_after_a_move() {
    let (mut cluster, dir) = (start(with_databases(), 0), Directory::new());
    cluster.allow_warning("Connection with replica");
    fill(&cluster, &[1]);
    let mut queue = endpoint(&cluster, 3).after(&["RPUSH key0 a", "RPUSH key2 b"]);
    let recorder = Recorder::start(&dir, cluster.port(0), "");
    for key in 0..8 {
        queue.call(&format!("LMOVE key{key} key{} LEFT LEFT", key + 1));
    }
    queue.check("LPOP key8", "a");
    queue.check("LPOP key2", "b");
    queue.check("DBSIZE", "0");
    operate(&cluster, "database sharded 3");
    fill(&cluster, &[3]);
    endpoint(&cluster, 1).after(&["SET a 1", "SET b 1", "MOVE key0 2", "MOVE a 2", "FLUSHDB"]);
    endpoint(&cluster, 1).check("SET later 1", "OK");
    let restore = recorder.mark(|| fill(&cluster, &[0]));

    let group = Site::group(plan().endpoints(), 1);
    for target in [&group, &cluster] {
        operate(target, &restore);
        check_filled(target, 0, 0);
        endpoint(target, 1).check("KEYS *", "[later]");
        endpoint(target, 2).check("MGET key0 a", "[1, 1]");
        check_filled(target, 3, 3);
    }
}

#[test]
fn a_restore_that_would_harm_other_databases_warns_or_is_refused() {
    let (source, dir) = (Site::group(plan().endpoints(), 1), Directory::new());
    direct(&source, 0, 2).after(&["DEBUG POPULATE 1000 key 10000"]);
    operate(&source, &format!("backup {}", path(&dir, "backup")));
    let restore = format!("restore {} --db 2 --dry-run", path(&dir, "backup"));

    let cluster = start(with_databases(), 0);
    (0..2).for_each(|node| cluster.order(node, "CONFIG SET maxmemory 8mb"));
    assert_refused(cluster.port(0), &restore, "pass --sharded 2");

    let memory = direct(&source, 0, 0).call("INFO memory");
    let used: u64 = info_field(&memory, "used_memory").unwrap().parse().unwrap();
    source.order(0, &format!("CONFIG SET maxmemory {}", used + (1 << 20)));
    let copy = format!("{restore} --into-db 1");
    assert_refused(source.port(0), &copy, "and uses");
    source.order(0, "CONFIG SET maxmemory-policy allkeys-lru");
    assert!(operate(&source, &copy).contains("may evict keys of other databases"));
}

#[test]
fn recover_names_the_whole_databases_of_a_lost_shard_and_how_to_refill_them() {
    let (mut cluster, dir) = (Site::cluster(with_databases(), 3, 0, 1), Directory::new());
    let whole = format!("database whole 3 --wait --on {}", cluster.id(2));
    operate(&cluster, &whole);
    fill(&cluster, &[3]);
    operate(&cluster, &format!("backup {}", path(&dir, "backup")));
    cluster.kill(2);
    wait_for_status(cluster.port(0), |status| {
        status["summary"].to_string().contains("is down")
    });
    let output = operate(&cluster, "recover --yes --abandon-lost-shards");
    assert!(output.contains("all of database 3"), "{output}");
    let (_, flags) = output.rsplit_once("restore BACKUP ").unwrap();
    let (flags, _) = flags.split_once(" --node").unwrap();
    assert_eq!(flags, "--db 3 --replace");
    operate(
        &cluster,
        &format!("restore {} {flags}", path(&dir, "backup")),
    );
    check_filled(&cluster, 3, 3);
}

#[test]
fn a_restore_of_one_database_succeeds_beside_a_full_cache_but_not_beyond_its_limit() {
    let source = Site::group(plan().endpoints(), 1);
    let dir = Directory::new();
    let recorder = Recorder::start(&dir, source.port(0), "");
    let restore = recorder.mark(|| assert_eq!(write(&mut endpoint(&source, 3), "row", 300), 0));
    let target = start_node(&[
        "--maxmemory",
        "12mb",
        "--maxmemory-policy",
        "allkeys-random",
    ]);
    let open = |db| Connection::open(target.address()).after(&[&format!("SELECT {db}")]);
    assert_eq!(write(&mut open(0), "page", 1500), 0);
    run(port(&target), &format!("{restore} --db 3")).success();
    assert!(open(3).call("DBSIZE").parse::<usize>().unwrap() > 250);

    let backup = path(&dir, "one");
    operate(&source, &format!("backup {backup} --db 3"));
    run(port(&target), "database set 2 --maxmemory 10kb").success();
    open(2).check("SET kept v", "OK");
    let line = format!("restore {backup} --db 3 --into-db 2 --flush --yes");
    assert_refused(port(&target), &line, "its limit is");
    open(2).check("GET kept", "v");

    open(0).check("FLUSHDB SYNC", "OK");
    run(port(&target), "database set 1 --maxmemory 2900kb").success();
    let restored = run(port(&target), &format!("restore {backup} --into-db 1"));
    assert!(
        format!("{restored:?}").contains("will be at its limit"),
        "{restored:?}"
    );
    restored.success();
}
