//! `almandine quarantine`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use almandine_storage::Rng;
use almandine_tests::process::Directory;
use almandine_tests::resp::{Client, Value, encode_request};
use almandine_tests::seed;
use serde_json::Value as Json;

use super::fixture::{Site, plan};
use crate::fixture::{assert_refused, run};

/// `K` and `L` stand for keys of the type, and `V` for a number.
const WRITES: [(&str, &str); 6] = [
    (
        "string",
        "SET K V;INCRBY K V;APPEND K V;DEL K;MSET K V L V;EXPIRE K 9000V;COPY K L REPLACE",
    ),
    ("list", "RPUSH K V;LPUSH K V V;LPOP K;LMOVE K L LEFT RIGHT"),
    (
        "hash",
        "HSET K V V;HINCRBY K n V;HDEL K V;HEXPIRE K 9000V FIELDS 1 n",
    ),
    ("set", "SADD K V;SPOP K;SUNIONSTORE K K L"),
    ("zset", "ZADD K V V;ZINCRBY K V m;ZPOPMIN K"),
    ("stream", "XADD K * n V;XADD K MAXLEN 1000 * n V"),
];
const KEYS_PER_TYPE: usize = 40;

/// The keys `n` and `n + 1` share a slot if `n` is even.
fn key(kind: &str, number: usize) -> String {
    format!("{{{}}}{kind}{number}", number / 2)
}

fn write_randomly(site: &Site, rng: &mut Rng, count: usize) {
    for _ in 0..count {
        let (kind, lines) = WRITES[rng.below(WRITES.len())];
        let (lines, number) = (Vec::from_iter(lines.split(';')), rng.below(KEYS_PER_TYPE));
        let words = lines[rng.below(lines.len())]
            .split(' ')
            .map(|word| match word {
                "K" => key(kind, number),
                "L" => key(kind, number ^ 1),
                "V" | "9000V" => word.replace('V', &(1 + rng.below(999)).to_string()),
                _ => word.to_owned(),
            });
        // An increment can overflow.
        ask(site, &Vec::from_iter(words).join(" "));
    }
}

/// Returns the reply of the node that accepts the key.
fn ask(site: &Site, line: &str) -> Value {
    let is_redirect =
        |reply: &Value| reply.is_error() && reply.text().is_some_and(|it| !it.starts_with("ERR"));
    let mut found = None;
    site.wait(line, |_| {
        let mut replies = site.running().into_iter().map(|node| site.call(node, line));
        found = replies.find(|reply| !is_redirect(reply));
        found.is_some()
    });
    found.unwrap()
}

/// Returns each key's value in a canonical order, with its expiry.
fn contents(site: &Site) -> BTreeMap<String, Vec<String>> {
    let read = |kind, key: &str| {
        let reply = ask(
            site,
            &match kind {
                "string" => format!("MGET {key}"),
                "list" => format!("LRANGE {key} 0 -1"),
                "hash" => format!("HGETALL {key}"),
                "set" => format!("SMEMBERS {key}"),
                "zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
                _ => format!("XRANGE {key} - +"),
            },
        );
        let parts = reply.elements().unwrap().into_iter().map(|it| {
            it.clone()
                .elements()
                .map_or(text_of(&it), |entry| format!("{:?}", entry[1]))
        });
        let mut parts = Vec::from_iter(parts);
        if matches!(kind, "hash" | "set") {
            parts.sort();
        } else if kind != "stream" {
            parts.push(format!("{:?}", ask(site, &format!("PEXPIRETIME {key}"))));
        }
        parts
    };
    let keys = WRITES
        .iter()
        .flat_map(|(kind, _)| (0..KEYS_PER_TYPE).map(|number| (*kind, key(kind, number))));
    keys.map(|(kind, key)| (key.clone(), read(kind, &key)))
        .collect()
}

fn text_of(value: &Value) -> String {
    value.text().unwrap_or_default()
}

fn report(site: &Site, line: &str) -> Json {
    let output = run(
        site.port(site.running()[0]),
        &format!("quarantine {line} --json"),
    );
    assert!(output.succeeded(), "{output:?}");
    serde_json::from_str(&output.out).unwrap()
}

/// Returns the keys that a report lists with this verdict.
fn keys_with(report: &Json, verdict: &str) -> BTreeSet<String> {
    let rows = report
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|file| file["keys"].as_array().unwrap());
    let chosen = rows.filter(|row| row["verdict"] == verdict);
    chosen
        .map(|row| row["key"].as_str().unwrap().trim_matches('"').to_owned())
        .collect()
}

/// Lets `old` take writes that `new` does not get, and promotes `new`.
fn split(old: &mut Site, new: &mut Site, lost: impl FnOnce(&Site)) {
    new.wait("the copy", |_| {
        let digests = |site: &Site| {
            BTreeSet::from_iter(
                site.running()
                    .into_iter()
                    .map(|it| site.call(it, "DEBUG DIGEST").text()),
            )
        };
        digests(old) == digests(new)
    });
    new.kill_all();
    lost(old);
    old.kill_all();
    new.restart_all();
    new.order(0, "CLUSTER STANDBY PROMOTE");
}

fn rejoin(old: &mut Site) {
    old.restart_all();
    old.wait_for_role("standby");
    old.wait_for_sync();
}

/// Makes the primaries lose the part of their streams that follows the promotion.
fn forget_stream(site: &mut Site) {
    for node in site.running() {
        site.order(node, "BGREWRITEAOF");
        site.wait("the rewrite", |_| {
            let info = site.call(node, "INFO persistence").text().unwrap();
            info.contains("aof_rewrite_in_progress:0") && info.contains("aof_rewrite_scheduled:0")
        });
    }
    site.kill_all();
    site.restart_all();
}

fn restore_random_writes([mut old, mut new]: [Site; 2], keeps_stream: bool) {
    let mut rng = Rng::new(seed());
    write_randomly(&old, &mut rng, 400);
    new.follow(&old.host_port(0));
    let (base, mut lost) = (contents(&old), BTreeMap::new());
    split(&mut old, &mut new, |old| {
        write_randomly(old, &mut rng, 200);
        lost = contents(old);
    });
    write_randomly(&new, &mut rng, 120);
    rejoin(&mut old);
    if !keeps_stream {
        forget_stream(&mut new);
    }
    let promoted = contents(&new);
    old.wait_for_sync();
    let unproven = keys_with(&report(&old, "apply --all --dry-run"), "restore");
    assert_eq!(unproven.is_empty(), !keeps_stream, "{unproven:?}");
    let planned = report(&old, "apply --all --unchanged --dry-run");
    assert_eq!(contents(&new), promoted);
    let applied = report(&new, "apply --all --unchanged");
    assert_eq!(planned, applied);
    let (conflicts, now) = (keys_with(&applied, "conflict"), contents(&new));
    assert!(
        conflicts.len() > 5 && keys_with(&applied, "restore").len() > 20,
        "{applied}"
    );
    for (key, found) in &now {
        let (base, lost, promoted) = (&base[key], &lost[key], &promoted[key]);
        if key.contains("stream") {
            assert_eq!(*found, [promoted, &lost[base.len()..]].concat(), "{key}");
        } else if promoted != base || lost == base || conflicts.contains(key) {
            assert_eq!(found, promoted, "{key} was overwritten");
            assert!(
                conflicts.contains(key) || [base, promoted].contains(&lost),
                "{key} is not reported"
            );
        } else {
            assert_eq!(found, lost, "{key} was not restored");
        }
    }
    let repeated = report(&old, "apply --all --unchanged");
    assert_eq!(
        (keys_with(&repeated, "conflict"), contents(&new)),
        (conflicts, now)
    );
}

#[test]
fn a_group_gets_its_lost_writes_back_and_keeps_the_later_ones() {
    restore_random_writes([(); 2].map(|()| Site::group(plan(), 1)), true);
}

#[test]
fn a_cluster_gets_its_lost_writes_back_after_its_aof_was_rewritten() {
    restore_random_writes([(); 2].map(|()| Site::cluster(plan(), 2, 0, 0)), false);
}

fn pair_with(lines: &str) -> [Site; 2] {
    let [old, new] = [(); 2].map(|()| Site::group(plan().endpoints(), 1));
    lines.split(';').for_each(|line| _ = old.write(line));
    new.follow(&old.host_port(0));
    [old, new]
}

fn send(site: &Site, lines: &str) {
    site.write("DEL none");
    let mut client = site.client(0);
    for line in lines.split(';') {
        assert!(!client.line(line).unwrap().is_error(), "{line}");
    }
}

#[test]
fn neither_an_expiry_nor_an_eviction_nor_an_equal_value_lets_a_later_write_be_lost() {
    let [mut old, mut new] = pair_with(
        "SET session v EX 600;SET cached v EX 600;MSET same a from 9 to 0 count 0 gone v",
    );
    split(&mut old, &mut new, |old| {
        send(old, "CONFIG SET maxmemory-policy volatile-ttl maxmemory 1");
        old.wait("the evictions", |_| {
            old.call(0, "EXISTS session cached") == Value::Integer(0)
        });
        send(
            old,
            "CONFIG SET maxmemory 0;SET brief v PX 1;SET same b;INCR count;SET gone w;PUBLISH c m;MULTI;DECR from;INCR to;EXEC",
        );
        send(old, "SELECT 3;SET other v;FUNCTION FLUSH");
    });
    send(&new, "SET same a;DECR from;INCR count;DEL gone");
    rejoin(&mut old);
    let applied = report(&new, "apply --all");
    let conflicts = Vec::from_iter(keys_with(&applied, "conflict"));
    assert_eq!(
        conflicts,
        ["count", "from", "gone", "same", "to"],
        "{applied}"
    );
    assert_eq!(Vec::from_iter(keys_with(&applied, "restore")), ["other"]);
    assert_eq!(applied[0]["other_commands"][0], "FUNCTION");
    assert_eq!(
        new.call(0, "EXISTS session cached gone brief"),
        Value::Integer(2)
    );
    assert!(!old.quarantined().contains("session"));
}

#[test]
fn a_transaction_through_the_endpoint_a_float_and_a_deleted_stream_are_conflicts() {
    let [mut old, mut new] =
        pair_with("MSET from 9 to 0 float 1 spelled v;XADD events * n 1;SADD source m");
    split(&mut old, &mut new, |old| {
        let mut client = Client::connect(old.endpoint(0)).unwrap();
        for line in ["MULTI", "DECR from", "INCR to", "EXEC"] {
            assert!(!client.line(line).unwrap().is_error());
        }
        send(
            old,
            "INCRBYFLOAT float 5;XADD events * n 2;MULTI;DECR from;XADD ledger * n 1;EXEC;dEL spelled;SUNIONSTORE copy source",
        );
    });
    send(
        &new,
        "DECRBY from 2;INCRBYFLOAT float 5;DEL events;XADD ledger * n 2;SADD source n",
    );
    rejoin(&mut old);
    let applied = report(&new, "apply --all");
    assert_eq!(
        Vec::from_iter(keys_with(&applied, "conflict")),
        ["events", "float", "from", "ledger", "to"]
    );
    assert_eq!(
        Vec::from_iter(keys_with(&applied, "restore")),
        ["copy", "spelled"]
    );
    assert_eq!(new.call(0, "EXISTS events spelled"), Value::Integer(0));
}

#[test]
fn a_client_that_writes_during_the_restore_always_wins() {
    let [mut old, mut new] = pair_with("SET early v");
    let keys = Vec::from_iter((0..400).map(|number| format!("key{number}")));
    split(&mut old, &mut new, |old| {
        send(
            old,
            &Vec::from_iter(keys.iter().map(|it| format!("SET {it} lost"))).join(";"),
        )
    });
    rejoin(&mut old);
    let has_ended = AtomicBool::new(false);
    let mut client = new.client(0);
    let written = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            // It overwrites the key that is restored next.
            let mut written = Vec::new();
            while !has_ended.load(Ordering::Relaxed) {
                let count = client.line("DBSIZE").unwrap().integer().unwrap() as usize;
                if let Some(key) = keys
                    .get(count - 1)
                    .filter(|_| count > 1 && count.is_multiple_of(5))
                {
                    client.call(&["SET", key, "new"]).unwrap();
                    written.push(key);
                }
            }
            written
        });
        let output = run(new.port(0), "quarantine apply --all");
        has_ended.store(true, Ordering::Relaxed);
        output.success();
        writer.join().unwrap()
    });
    for key in &keys {
        let expected = if written.contains(&key) {
            "new"
        } else {
            "lost"
        };
        assert_eq!(
            new.call(0, &format!("GET {key}")),
            Value::bulk(expected),
            "{key}"
        );
    }
}

#[test]
fn a_snapshot_restores_only_the_keys_that_differ_and_can_be_exported_and_dropped() {
    let [mut old, mut new] = pair_with("MSET kept v changed v deleted v");
    split(&mut old, &mut new, |old| send(old, "MSET lost v changed w"));
    send(&new, "DEL deleted");
    new.freeze(0);
    old.restart_all();
    forget_stream(&mut old);
    new.thaw(0);
    old.wait_for_role("standby");
    old.wait_for_sync();
    let file = &report(&new, "list")[0];
    assert_eq!(
        (&file["kind"], &file["site"]),
        (&"snapshot".into(), &"standby".into())
    );
    let id = file["id"].as_str().unwrap();
    assert_refused(
        new.port(0),
        &format!("quarantine apply {id}"),
        "--key-by-key",
    );
    let applied = report(&new, &format!("apply {id} --key-by-key"));
    assert_eq!(
        Vec::from_iter(keys_with(&applied, "restore")),
        ["changed", "lost"]
    );
    assert_eq!(Vec::from_iter(keys_with(&applied, "conflict")), ["deleted"]);

    let (dir, name) = (Directory::new(), file["name"].as_str().unwrap());
    run(
        new.port(0),
        &format!("quarantine export {id} --to {}", dir.path("").display()),
    )
    .success();
    let original = old.dir(0).path("quarantine").join(name);
    assert_eq!(
        fs::read(dir.path(name)).unwrap(),
        fs::read(original).unwrap()
    );
    assert_refused(new.port(0), &format!("quarantine drop {id}"), "--yes");
    run(new.port(0), &format!("quarantine drop {id} --yes")).success();
    assert_eq!(
        old.quarantined() + &old.files_in(0, "quarantine-states"),
        ""
    );
    assert_refused(
        new.port(0),
        &format!("quarantine show {id}"),
        "no node has the file",
    );
}

#[test]
fn a_file_of_an_earlier_release_deletes_nothing_and_restores_missing_keys_on_request() {
    let site = Site::group(plan(), 1);
    send(
        &site,
        "MSET session v taken v;XADD s 9-0 f new;ACL SETUSER app on nopass ~* +@all -@admin",
    );
    let name = format!("{0}-{0}-10-99-5.resp", "a".repeat(40));
    let mut bytes = Vec::new();
    for line in "DEL session;SET taken w;SET lost v;INCR n;XADD s 5-0 f old".split(';') {
        encode_request(&Vec::from_iter(line.split(' ')), &mut bytes);
    }
    fs::create_dir(site.dir(0).path("quarantine")).unwrap();
    fs::write(site.dir(0).path("quarantine").join(name), bytes).unwrap();
    assert_refused(
        site.port(0),
        "quarantine list --user app -a x",
        "administrator",
    );
    assert_eq!(keys_with(&report(&site, "apply --all"), "restore").len(), 0);
    let applied = report(&site, "apply --all --missing");
    assert_eq!(Vec::from_iter(keys_with(&applied, "restore")), ["lost"]);
    assert_eq!(
        Vec::from_iter(keys_with(&applied, "conflict")),
        ["n", "session", "taken"]
    );
    assert_eq!(site.call(0, "XLEN s"), Value::Integer(2));
}

#[test]
fn a_deletion_is_restored_only_if_its_primary_would_have_spelled_an_eviction_differently() {
    for (suffix, kept) in [("aaaaaaaa", 1), ("a13a4d01", 0)] {
        let site = Site::group(plan(), 1);
        send(&site, "SET cached v");
        let id = "a".repeat(32) + suffix;
        let mut files = [(); 3].map(|()| Vec::new());
        let fork = site.call(0, "INFO replication").text().unwrap();
        let field = |name| {
            almandine_protocol::info_field(&fork, name)
                .unwrap()
                .to_owned()
        };
        let (shared, from) = (field("master_replid"), field("master_repl_offset"));
        let header = format!("{shared}:{from},{id}:99999");
        let [writes, _, after] = &mut files;
        encode_request(&["DEL", "cached"], writes);
        encode_request(&["ECHO", &header], after);
        encode_request(&["UNLINK", "cached"], after);
        plant(&site, &format!("{id}-{id}-{from}-99999-5.resp"), files);
        report(&site, "apply --all");
        assert_eq!(site.call(0, "EXISTS cached"), Value::Integer(kept));
    }
}

/// Gives the node a quarantine file, with the states before and after its writes.
fn plant(site: &Site, name: &str, files: [Vec<u8>; 3]) {
    let places = [
        ("quarantine", ""),
        ("quarantine-states", ".before"),
        ("quarantine-states", ".after"),
    ];
    for ((dir, suffix), bytes) in places.into_iter().zip(files) {
        fs::create_dir_all(site.dir(0).path(dir)).unwrap();
        fs::write(site.dir(0).path(dir).join(format!("{name}{suffix}")), bytes).unwrap();
    }
}

#[test]
fn the_writes_that_a_failover_loses_within_a_site_are_applied_once() {
    let mut site = Site::group(plan(), 3);
    let primary = site.write("SET n 0");
    site.wait_on_all("the key", |node| {
        site.call(node, "EXISTS n") == Value::Integer(1)
    });
    let [successor, witness] = [1, 2].map(|step| (primary + step) % 3);
    site.kill(successor);
    site.order(primary, "INCR n");
    site.wait("the write", |_| {
        site.call(witness, "GET n") == Value::bulk("1")
    });
    site.kill(witness);
    site.kill(primary);
    site.restart(successor).unwrap();
    site.order(successor, "CLUSTER FAILOVER TAKEOVER");
    site.write("SET later v");
    for node in [primary, witness] {
        site.restart(node).unwrap();
    }
    site.wait_on_all("the rewind", |node| {
        site.try_call(node, "MGET n later") == site.try_call(successor, "MGET n later")
    });
    site.wait("both files", |_| {
        let listed = run(site.port(successor), "quarantine list --json");
        listed.succeeded() && listed.out.matches(".resp").count() == 2
    });
    let applied = report(&site, "apply --all");
    let skipped = applied
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["covered_by"].is_string());
    assert_eq!(skipped.count(), 1, "{applied}");
    assert_eq!(site.call(successor, "GET n"), Value::bulk("1"));
}

#[test]
fn the_files_and_states_of_release_0_8_8_stay_readable() {
    let site = Site::group(plan(), 1);
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/golden/quarantine-1");
    let name = format!("{0}-{0}-10-99-5.resp", "a".repeat(40));
    let read = |name| fs::read(golden.join(name)).unwrap();
    plant(
        &site,
        &name,
        ["writes.resp", "before.resp", "after.resp"].map(read),
    );
    site.write("XADD stream 9-0 n new");
    let applied = report(&site, "apply --all --missing");
    assert_eq!(
        Vec::from_iter(keys_with(&applied, "restore")),
        ["count", "hash"]
    );
    assert_eq!(site.call(0, "GET count"), Value::bulk("2"));
    assert_eq!(site.call(0, "XLEN stream"), Value::Integer(2));
}
