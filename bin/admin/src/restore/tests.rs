//! The checks that `docs/guides/restore.md` promises.

use std::fmt::Debug;

use almandine_catalog::params::Params;
use almandine_cluster::topology::Homes;
use almandine_storage::formats::rdb::{self, Compression, Entry, Verify};
use almandine_storage::{Rng, StrRef, Thresholds, ValueRef};
use clap::Parser;

use super::checks::{Written, check_evictions};
use super::requests::job_for;
use super::*;
use crate::backup::ONLY_DATABASE;
use crate::deployment::{Node, Role, Usage, assign};
use crate::loader::Limits;

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    flags: Flags,
}

fn flags(words: &str) -> Result<Flags, clap::Error> {
    let words = ["restore", "backup"]
        .into_iter()
        .chain(words.split_whitespace());
    CommandLine::try_parse_from(words).map(|it| it.flags)
}

fn deployment(nodes: impl Into<Vec<Node>>) -> Deployment {
    Deployment {
        mode: Mode::Cluster,
        nodes: nodes.into(),
        layout: None,
    }
}

fn primary(info: &str) -> Node {
    Node::example("primary", Role::Primary, info).owning("0-16383")
}

fn entry<'a>(db: u64, key: &'a [u8], bytes: &[u8]) -> Entry<'a> {
    let mut payload = Vec::new();
    rdb::dump(
        ValueRef::String(StrRef::Bytes(bytes)),
        Compression::None,
        &mut payload,
    );
    let value = rdb::restore(
        &payload,
        &Thresholds::default(),
        &mut Rng::new(0),
        Verify::Yes,
    );
    Entry {
        db,
        key,
        value: value.unwrap(),
        expire_at: None,
        usage: rdb::Usage::default(),
        is_no_evict: false,
    }
}

/// About 100,000 bytes in database 0, half of them in each half of the slots.
fn inventory() -> Inventory {
    let mut inventory = Inventory::default();
    for key in [b"a", b"b"] {
        inventory.add_key(&entry(0, key, &vec![b'x'; 50_000]), Slot::of(key), 0);
    }
    inventory
}

/// A backup of all databases, or of `only` one.
fn backup(only: Option<u32>) -> Source {
    let manifest =
        serde_json::json!({"format_version": 3, "started_at": 0, "files": [], "database": only});
    Source {
        files: Vec::new(),
        manifest: Some(serde_json::from_value(manifest).unwrap()),
        dir: None,
        homes: None,
        selection: None,
        database: None,
    }
}

/// Asserts that there is an error with the text `refusal`, or that there is neither.
#[track_caller]
fn assert_refusal<T: Debug>(result: &Result<T>, refusal: Option<&str>, case: impl Debug) {
    let is_expected = match (result, refusal) {
        (Ok(_), None) => true,
        (Err(error), Some(text)) => error.to_string().contains(text),
        _ => false,
    };
    assert!(
        is_expected,
        "{case:?}: expected {refusal:?}, found {result:?}"
    );
}

#[test]
fn a_target_with_keys_is_refused_unless_a_flag_says_what_to_do() {
    for (info, words, refusal) in [
        ("", "", None),
        ("db1:keys=2", "", Some("the target has 2 keys")),
        ("db1:keys=2", "--yes", Some("the target has 2 keys")),
        ("db1:keys=2", "--dry-run", Some("the target has 2 keys")),
        ("db1:keys=2", "--slots 0-99", Some("pass --replace")),
        ("db1:keys=2", "--flush", None),
        ("db1:keys=2", "--replace", None),
        ("db1:keys=2", "--slots 0-99 --replace", None),
        ("db1:keys=2", "--db 0", None),
        ("db1:keys=2", "--db 1", Some("database 1 of the target")),
        ("db1:keys=2", "--db 1 --flush", None),
        ("db1:keys=2", "--db 1 --into-db 5", None),
        (
            "db1:keys=2",
            "--db 0 --into-db 1",
            Some("database 1 of the target"),
        ),
    ] {
        let flags = flags(words).unwrap();
        let mut source = backup(None);
        source.choose_database(flags.db, flags.into_db).unwrap();
        let result = check_existing_keys(&flags, &deployment([primary(info)]), source.target_db());
        assert_refusal(&result, refusal, (info, words));
    }
}

#[test]
fn flags_that_contradict_each_other_are_refused() {
    for words in [
        "--flush --replace",
        "--flush --slots 0-99",
        "--db 1 --settings",
        "--until latest --replace",
    ] {
        let kind = flags(words).unwrap_err().kind();
        assert_eq!(kind, clap::error::ErrorKind::ArgumentConflict, "{words}");
    }
}

#[test]
fn the_backup_of_one_database_never_changes_all() {
    for (only, words, expected) in [
        (None, "", Ok(None)),
        (None, "--db 3", Ok(Some(3))),
        (None, "--db 3 --into-db 5", Ok(Some(5))),
        (None, "--into-db 5", Err("--into-db needs --db")),
        (Some(3), "--flush", Ok(Some(3))),
        (Some(3), "--db 3", Ok(Some(3))),
        (Some(3), "--into-db 5", Ok(Some(5))),
        (Some(3), "--db 5", Err("has only database 3")),
    ] {
        let flags = flags(words).unwrap();
        let mut source = backup(only);
        let result = source.choose_database(flags.db, flags.into_db);
        assert_refusal(&result, expected.err(), (only, words));
        assert_eq!(source.target_db(), expected.unwrap_or(None), "{words}");
    }
    // Its file is recognised without the manifest too.
    let mark = Item::Aux {
        name: ONLY_DATABASE.as_bytes(),
        value: b"3",
    };
    let result = backup(None).narrow(mark).map(drop);
    assert_refusal(&result, Some("pass --db 3"), "an RDB file");
}

#[test]
fn the_restore_of_one_database_leaves_out_what_all_share() {
    for (words, expected) in [
        ("", "key in 0, key in 3, library, script, indexes"),
        ("--db 0", "key in 0, indexes"),
        ("--db 0 --into-db 5", "key in 5"),
        ("--db 3", "key in 3"),
        ("--db 3 --into-db 0", "key in 0"),
    ] {
        let flags = flags(words).unwrap();
        let mut source = backup(None);
        source.choose_database(flags.db, flags.into_db).unwrap();
        let aux = |name| Item::Aux { name, value: b"" };
        let mut restored = Vec::new();
        for (label, item) in [
            ("key", Item::Entry(entry(0, b"a", b""))),
            ("key", Item::Entry(entry(3, b"b", b""))),
            ("library", Item::Function(b"")),
            ("script", aux(&b"lua"[..])),
            ("indexes", aux(rdb::search::AUX_NAME)),
        ] {
            match source.narrow(item).unwrap() {
                Some(Item::Entry(entry)) => restored.push(format!("{label} in {}", entry.db)),
                Some(_) => restored.push(label.to_owned()),
                None => {}
            }
        }
        assert_eq!(restored.join(", "), expected, "{words}");
    }
}

#[test]
fn a_key_that_the_target_cannot_take_is_refused() {
    let mut rng = Rng::new(0);
    let random = Vec::from_iter((0..2000).map(|_| rng.bits() as u8));
    for (case, db, value, refusal) in [
        ("small", 15, &random[..100], None),
        ("fits when compressed", 0, &[b'x'; 2000], None),
        ("too large", 0, &random, Some("raise proto-max-bulk-len")),
        (
            "no such database",
            16,
            &random[..100],
            Some("the last database of the target is 15"),
        ),
    ] {
        let result = job_for(&entry(db, b"a", value), Limits::new(16, 1000));
        assert_refusal(&result.map(drop), refusal, case);
    }
}

#[test]
fn only_keys_without_a_ttl_must_be_there_afterwards() {
    let mut inventory = Inventory::default();
    for expire_at in [None, Some(999), Some(1001)] {
        let mut entry = entry(0, b"a", b"");
        entry.expire_at = expire_at;
        inventory.add_key(&entry, Slot::of(b"a"), 1000);
    }
    assert_eq!(
        (inventory.live, inventory.expired, inventory.permanent),
        (2, 1, 1)
    );
}

#[test]
fn each_primary_must_have_the_memory_for_its_share() {
    let flags = flags("").unwrap();
    for (first, second, homes, refusal) in [
        ("maxmemory:0", "maxmemory:0", "", None),
        ("maxmemory:60000", "maxmemory:60000", "", None),
        (
            "maxmemory:60000",
            "maxmemory:40000",
            "",
            Some("second:6379 would receive"),
        ),
        (
            "maxmemory:60000",
            "maxmemory:40000 tier_capacity_bytes:20000",
            "",
            None,
        ),
        // A whole database goes to the shard of its home.
        ("maxmemory:110000", "maxmemory:1", "0=0", None),
        (
            "maxmemory:60000",
            "maxmemory:60000",
            "0=0",
            Some("or pass --sharded 0"),
        ),
    ] {
        let target = deployment([
            Node::example("first", Role::Primary, first).owning("0-8191"),
            Node::example("second", Role::Primary, second).owning("8192-16383"),
        ]);
        let result = check_capacity(
            &flags,
            &target,
            &inventory(),
            &homes.parse().unwrap(),
            None,
            || unreachable!("the target is empty"),
        );
        assert_refusal(&result, refusal, (first, second, homes));
        assert!(result.unwrap_or_default().is_empty());
    }
}

#[test]
fn a_restore_that_would_crowd_out_other_databases_is_refused_or_warns() {
    for (words, limit, unevictable_bytes, expected) in [
        ("--db 0", 200_000, 80_000, Ok("")),
        ("--db 0", 150_000, 80_000, Err("would receive")),
        ("--db 0", 150_000, 0, Ok("evict keys of other databases")),
        (
            "--db 0",
            185_000,
            80_000,
            Ok("make writes to other databases fail"),
        ),
        ("--db 0 --flush", 150_000, 80_000, Err("would receive")),
        ("--replace", 150_000, 80_000, Err("would receive")),
        ("--flush", 150_000, 80_000, Ok("")),
    ] {
        let flags = flags(words).unwrap();
        let target = deployment([primary(&format!(
            "maxmemory:{limit} used_memory:90000 db1:keys=5"
        ))]);
        let usage = Usage {
            bytes: 80_000,
            unevictable_bytes,
            ..Usage::default()
        };
        let result = check_capacity(
            &flags,
            &target,
            &inventory(),
            &Homes::default(),
            flags.db,
            || Ok(Usages::of_one(1, usage)),
        );
        assert_refusal(&result, expected.err(), (words, limit));
        let warnings = result.unwrap_or_default().concat();
        let (_, harm) = warnings.split_once("the restore may ").unwrap_or_default();
        assert_eq!(harm, expected.unwrap_or(""), "{words}, {limit}");
    }
}

#[test]
fn only_a_cache_may_be_about_as_large_as_the_limit_of_its_database() {
    for (limits, policy, expected) in [
        ("0 200000", "noeviction", Ok(false)),
        ("0 200000", "allkeys-lru", Ok(false)),
        ("1 1000", "noeviction", Ok(false)),
        ("0 95000", "allkeys-lru", Ok(true)),
        ("0 95000", "noeviction", Err("where its limit is")),
        ("0 50000", "allkeys-lru", Err("where its limit is")),
    ] {
        let mut params = Params::default();
        assign(&mut params, "database-maxmemory", limits).unwrap();
        assign(&mut params, "maxmemory-policy", policy).unwrap();
        let target = deployment([primary("")]);
        let result = check_database_limits(&params, &target, &inventory(), &Homes::default());
        assert_refusal(&result, expected.err(), (limits, policy));
        let is_full_cache = result.unwrap_or_default().contains(&0);
        assert_eq!(is_full_cache, expected == Ok(true), "{limits}, {policy}");
    }
}

#[test]
fn a_restore_fails_if_a_node_may_have_evicted_its_keys() {
    let all = Written {
        db: None,
        has_ttls: false,
        is_replay: false,
    };
    let with_ttls = Written {
        has_ttls: true,
        ..all
    };
    let one = Written { db: Some(0), ..all };
    let replay = Written {
        is_replay: true,
        ..with_ttls
    };
    let locked = Written {
        db: Some(0),
        ..replay
    };
    // The count is that of the keys which the primaries have evicted from the restored databases.
    for (evictor, policy, count, written, fails) in [
        ("none", "allkeys-lru", 0, all, false),
        ("primary", "allkeys-lru", 1, all, true),
        ("primary", "allkeys-lru", 1, one, true),
        ("primary", "allkeys-lru", 0, one, false),
        ("primary", "volatile-lru", 1, all, false),
        ("primary", "volatile-lru", 1, with_ttls, true),
        ("primary", "allkeys-lru", 1, replay, true),
        ("primary", "allkeys-lru", 1, locked, false),
        ("replica", "allkeys-lru", 0, all, true),
    ] {
        let survey = |evictor: &str| {
            let info = |name| {
                let evicted_keys = 7 + u64::from(name == evictor);
                format!("maxmemory_policy:{policy} evicted_keys:{evicted_keys}")
            };
            let mut replica = Node::example("replica", Role::Replica, &info("replica"));
            replica.primary = Some("primary".to_owned());
            deployment([primary(&info("primary")), replica])
        };
        let evicted = Evictions {
            from_full_caches: 0,
            from_others: count,
        };
        let result = check_evictions(&survey("none"), &survey(evictor), evicted, written);
        assert_refusal(
            &result,
            fails.then_some("has evicted keys"),
            (evictor, policy, written),
        );
    }
}
