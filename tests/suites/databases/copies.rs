//! Backups, recordings and imports with several databases.

use almandine_tests::process::Directory;
use almandine_tests::resp::info_field;

use super::{check_filled, direct, endpoint, fill, operate, row, start, with_databases};
use crate::backups::point_in_time::Recorder;
use crate::fixture::{assert_refused, path};
use crate::standby::fixture::{Site, plan};

fn kinds(site: &Site) -> Vec<String> {
    Vec::from_iter((0..4).map(|db| row(site, db)["kind"].as_str().unwrap().to_owned()))
}

#[test]
fn a_group_grows_into_a_cluster_whose_databases_are_whole_unless_named() {
    let (group, dir) = (Site::group(plan().endpoints(), 1), Directory::new());
    fill(&group, &[0, 1, 3]);
    endpoint(&group, 3).after(&[
        "TS.CREATE a",
        "TS.CREATE b",
        "TS.CREATERULE a b AGGREGATION sum 10",
    ]);
    operate(&group, &format!("backup {}", path(&dir, "backup")));
    for line in [
        format!("restore {}", path(&dir, "backup")),
        format!(
            "import --from {} --checkpoint {}",
            group.address(0),
            path(&dir, "import")
        ),
    ] {
        let cluster = Site::cluster(with_databases(), 2, 0, 0);
        operate(&cluster, "database sharded 3 --wait");
        operate(&cluster, &format!("{line} --sharded 1"));
        assert_eq!(kinds(&cluster), ["whole", "sharded", "sharded", "whole"]);
        assert_ne!(row(&cluster, 0)["primary"], row(&cluster, 3)["primary"]);
        [0, 1, 3]
            .into_iter()
            .for_each(|db| check_filled(&cluster, db, db));
        endpoint(&cluster, 3)
            .after(&["TS.ADD a 1 7", "TS.ADD a 11 1"])
            .check_contains("TS.GET b", "7");
    }
}

#[test]
fn a_recording_restores_both_kinds_across_a_move_and_a_change_of_kind() {
    let (mut source, dir) = (start(with_databases(), 0), Directory::new());
    source.allow_warning("Connection with replica");
    operate(&source, "database whole 2");
    fill(&source, &[0, 2, 3]);
    let recorder = Recorder::start(&dir, source.port(0), "");
    fill(&source, &[1]);
    endpoint(&source, 2).after(&["RENAME key0 key1", "RENAME key2 foo", "FLUSHDB"]);
    operate(&source, "database sharded 2");
    fill(&source, &[2]);
    let mut whole = endpoint(&source, 3).after(&["RPUSH jobs a b", "LMOVE jobs active LEFT LEFT"]);
    operate(&source, &format!("database move 3 --to {}", source.id(0)));
    whole.check("LMOVE jobs active LEFT LEFT", "b");
    let restore = recorder.mark(|| fill(&source, &[0]));

    let target = Site::cluster(with_databases(), 3, 0, 0);
    operate(&target, "database sharded 3 --wait");
    operate(&target, &restore);
    assert_eq!(kinds(&target), ["sharded", "sharded", "sharded", "whole"]);
    (0..4).for_each(|db| check_filled(&target, db, db));
    endpoint(&target, 3).check("LRANGE active 0 -1", "[b, a]");
}

#[test]
fn a_backup_of_format_2_restores_its_whole_database() {
    let restore = format!("restore {}/data/golden/backup-2", almandine_tests::DIR);
    let plain = Site::cluster(plan(), 1, 0, 0);
    assert_refused(plain.port(0), &restore, "cluster-databases");
    let cluster = Site::cluster(with_databases(), 2, 0, 0);
    operate(&cluster, "database sharded 3 --wait");
    operate(&cluster, &restore);
    assert_eq!(kinds(&cluster), ["sharded", "sharded", "sharded", "whole"]);
    [0, 1, 3]
        .into_iter()
        .for_each(|db| check_filled(&cluster, db, db));
}

#[test]
fn a_restore_that_could_not_change_a_kind_deletes_nothing() {
    let restore = format!("restore {}/data/golden/backup-2", almandine_tests::DIR);
    let mut cluster = Site::cluster(with_databases(), 2, 1, 0);
    operate(&cluster, "database sharded 3 --wait");
    fill(&cluster, &[2]);
    cluster.kill(3);
    for flags in ["--flush --dry-run", "--flush --yes"] {
        let line = format!("{restore} {flags}");
        assert_refused(cluster.port(0), &line, "would not learn the kind");
    }
    check_filled(&cluster, 2, 2);
}

fn import_line(source: &Site, dir: &Directory, flags: &str) -> String {
    let (address, checkpoint) = (source.address(0), path(dir, "import"));
    format!("import --from {address} --checkpoint {checkpoint} {flags}")
}

fn load_library(site: &Site, result: usize) {
    let code = format!(
        "#!lua name=shop\\nredis.register_function('price', function() return {result} end)"
    );
    endpoint(site, 0).check(&format!("FUNCTION LOAD \"{code}\""), "shop");
}

#[test]
fn an_import_of_one_database_leaves_the_libraries_and_indexes_of_others() {
    let (source, dir) = (Site::group(plan().endpoints(), 1), Directory::new());
    let cluster = start(with_databases(), 0);
    fill(&source, &[0, 3]);
    load_library(&source, 1);
    load_library(&cluster, 2);
    endpoint(&source, 0).after(&[
        "FT.CREATE products SCHEMA name TEXT",
        "FT.CREATE users SCHEMA name TEXT",
    ]);
    endpoint(&cluster, 0).check("FT.CREATE products SCHEMA colour TAG", "OK");
    for flags in ["--db 3", "--db 3 --replace", "--db 0 --into-db 2 --replace"] {
        operate(&cluster, &import_line(&source, &dir, flags));
    }
    check_filled(&cluster, 3, 3);
    check_filled(&cluster, 2, 0);
    let mut shop = endpoint(&cluster, 0);
    shop.check("FCALL price 0", "2");
    shop.check("FT._LIST", "[products]");
    shop.check_contains("FT.INFO products", "colour");
}

#[test]
fn an_import_makes_an_empty_database_whole_and_refuses_one_that_fills_its_shard() {
    let (source, dir) = (Site::group(plan().endpoints(), 1), Directory::new());
    let cluster = start(with_databases(), 0);
    operate(&cluster, &import_line(&source, &dir, "--db 0 --into-db 2"));
    assert_eq!(kinds(&cluster), ["sharded", "sharded", "whole", "whole"]);

    direct(&source, 0, 0).after(&["DEBUG POPULATE 4000 key 10000"]);
    (0..2).for_each(|node| cluster.order(node, "CONFIG SET maxmemory 35mb"));
    for flags in ["--dry-run", ""] {
        let line = import_line(&source, &dir, flags);
        assert_refused(cluster.port(0), line.trim_end(), "pass --sharded 0");
    }
    assert_eq!(row(&cluster, 0)["kind"], "sharded");
}

#[test]
fn restored_slots_are_those_of_the_target_where_a_database_has_another_home() {
    let (source, dir) = (start(with_databases(), 0), Directory::new());
    fill(&source, &[3]);
    operate(&source, &format!("backup {}", path(&dir, "backup")));
    let target = Site::cluster(with_databases(), 2, 0, 0);
    operate(
        &target,
        &format!("database whole 3 --wait --on {}", target.id(0)),
    );
    let restore = |slots| format!("restore {} --replace --slots {slots}", path(&dir, "backup"));
    endpoint(&target, 3).check("SET key0 new", "OK");
    operate(&target, &restore("8192-16383"));
    endpoint(&target, 3).check("MGET key0 key1", "[new, nil]");
    operate(&target, &restore("0-8191"));
    check_filled(&target, 3, 3);
}

#[test]
fn a_restore_succeeds_beside_a_cache_that_evicts_only_keys_with_a_ttl() {
    let (source, dir) = (Site::group(plan().endpoints(), 1), Directory::new());
    direct(&source, 0, 3).after(&["DEBUG POPULATE 500 key 10000"]);
    operate(&source, &format!("backup {}", path(&dir, "backup")));
    let target = Site::group(plan().endpoints(), 1);
    let mut cache = endpoint(&target, 0);
    for page in 0..200 {
        cache.call(&format!("SETRANGE page{page} 100000 x"));
        cache.check(&format!("EXPIRE page{page} 3600"), "1");
    }
    let memory = cache.call("INFO memory");
    let used = info_field(&memory, "used_memory").unwrap();
    target.order(
        0,
        &format!("CONFIG SET maxmemory-policy volatile-lru maxmemory {used}"),
    );
    operate(
        &target,
        &format!("restore {} --replace", path(&dir, "backup")),
    );
    assert_ne!(target.field(0, "evicted_keys"), "0");
    endpoint(&target, 3).check("DBSIZE", "500");
}
