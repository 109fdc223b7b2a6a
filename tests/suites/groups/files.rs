//! Members whose files are incomplete, or whose volumes are small.

use std::fs;

use almandine_storage::Rng;
use almandine_tests::cluster::{Cluster, ClusterMode, Plan};
use almandine_tests::process::{Tool, wait_until};
use almandine_tests::resp::{Value, info_field};
use almandine_tests::sys::{self, Tmpfs};

use crate::groups::fixture::{TIMEOUT, group, nodes, sole_primary, wait_until_healthy};

const DURABLE: [&str; 6] = [
    "--appendonly",
    "yes",
    "--ack-mode",
    "durable",
    "--min-insync",
    "2",
];
const SOLO_RECORD: &str = "nodes.conf.alone";
const VALUE_BYTES: usize = 64 << 10;
const SEED: u64 = 48;

fn field(group: &Cluster, node: usize, name: &str) -> String {
    let info = group.call(node, "INFO").text().unwrap_or_default();
    info_field(&info, name).unwrap_or_default().to_owned()
}

#[test]
fn member_with_a_gap_in_its_aof_resyncs_instead_of_resuming() {
    let (mut group, primary) = group(3, &DURABLE);
    group.allow_warning("The AOF lacks the writes");
    let replica = (primary + 1) % 3;
    group.wait_for_reply(primary, "SET counter 1", &Value::ok());
    // Sealing a backup starts a new incremental file and keeps the previous one.
    group.call_ok(replica, "BACKUP START");
    group.wait("the backup's base", |it| {
        field(it, replica, "aof_rewrites") == "1"
    });
    group.call_ok(primary, "INCR counter");
    group.wait_for_reply(replica, "BACKUP SEAL", &Value::ok());
    group.kill(replica);
    let dir = group.dir(replica).path("appendonlydir");
    let manifest = fs::read_to_string(dir.join("appendonly.aof.manifest")).expect("a manifest");
    let first = manifest.split(' ').find(|it| it.ends_with(".incr.aof"));
    fs::write(dir.join(first.expect("an increment")), "").expect("the file is emptied");
    group.restart(replica).expect("the node starts");
    wait_until_healthy(&group);
    assert_eq!(group.call(replica, "GET counter"), Value::bulk("2"));
}

#[test]
fn replica_with_save_points_stores_its_full_resync() {
    let (mut group, primary) = group(3, &["--save", "3600 1"]);
    group.wait_for_reply(primary, "SET k v", &Value::ok());
    let added = group.add(&[]);
    group.meet(added, primary);
    group.wait_for_reply(added, "GET k", &Value::bulk("v"));
    group.wait("a snapshot", |it| it.dir(added).path("dump.rdb").exists());
}

/// A durable group whose nodes each have a volume of `bytes`.
fn on_volumes(bytes: usize, args: &[&str]) -> (Vec<Tmpfs>, Cluster) {
    let (mut group, mut volumes) = (nodes(3, &[&DURABLE, args].concat()), Vec::new());
    for node in 0..3 {
        group.kill(node);
        volumes.push(Tmpfs::mount(&group.dir(node).path(""), bytes as u64));
        fs::write(group.dir(node).path("server.conf"), "").expect("a file");
        group.restart(node).expect("the node starts");
    }
    (1..3).for_each(|node| group.meet(node, 0));
    let primary = wait_until_healthy(&group);
    group.wait_for_reply(primary, "SET ready 1", &Value::ok());
    (volumes, group)
}

/// Overwrites keys with incompressible values, and remembers what was acknowledged.
struct Overwriter {
    rng: Rng,
    /// The first bytes of each key's value, if its last write was acknowledged.
    stamps: Vec<Option<[u8; 8]>>,
    writes: usize,
}

impl Overwriter {
    fn new(dataset_bytes: usize) -> Overwriter {
        eprintln!("seed {SEED}");
        Overwriter {
            rng: Rng::new(SEED),
            stamps: vec![None; dataset_bytes / VALUE_BYTES],
            writes: 0,
        }
    }

    /// Sends a pipeline of writes to the primary. Returns whether all were acknowledged.
    fn write(&mut self, group: &Cluster) -> bool {
        let Some(primary) = sole_primary(group) else {
            return false;
        };
        let keys: Vec<usize> = (self.writes..self.writes + 16)
            .map(|it| it % self.stamps.len())
            .collect();
        let mut request = |key: &usize| {
            let value = (0..VALUE_BYTES / 8).flat_map(|_| self.rng.bits().to_le_bytes());
            vec![
                b"SET".to_vec(),
                key.to_string().into_bytes(),
                value.collect(),
            ]
        };
        let requests: Vec<_> = keys.iter().map(&mut request).collect();
        let replies = group
            .client(primary)
            .pipeline(&requests)
            .unwrap_or_default();
        let is_acknowledged = !replies.is_empty() && replies.iter().all(|it| *it == Value::ok());
        for (key, request) in keys.iter().zip(&requests) {
            self.stamps[*key] = request[2]
                .first_chunk()
                .copied()
                .filter(|_| is_acknowledged);
        }
        self.writes += if is_acknowledged { keys.len() } else { 0 };
        is_acknowledged
    }

    /// Writes `count` more values, repeating those that are refused.
    fn overwrite(&mut self, group: &Cluster, count: usize) {
        let end = self.writes + count;
        while self.writes < end {
            assert!(
                wait_until(TIMEOUT, || self.write(group)),
                "the group stays unwritable\n{}",
                group.logs()
            );
        }
    }

    fn check_after_outage(&self, group: &mut Cluster) {
        (0..3).for_each(|node| group.kill(node));
        (0..3).for_each(|node| group.restart(node).expect("the node starts"));
        wait_until_healthy(group);
        for node in 0..3 {
            group.wait_for_reply(node, "GET ready", &Value::bulk("1"));
            let mut client = group.client(node);
            for (key, stamp) in self.stamps.iter().enumerate() {
                let found = client
                    .line(&format!("GETRANGE {key} 0 7"))
                    .expect("a reply");
                assert_eq!(
                    found,
                    Value::bulk(stamp.expect("acknowledged")),
                    "key {key} on node {node}"
                );
            }
        }
    }
}

#[test]
#[ignore = "needs root"]
fn volume_of_three_times_the_dataset_never_fills_up() {
    const DATASET: usize = 80 << 20;
    let (_volumes, mut group) = on_volumes(3 * DATASET, &[]);
    // On a starved machine a rewrite can hold writes back for so long that they are refused.
    group.allow_warning("Cannot write to the AOF");
    let mut writer = Overwriter::new(DATASET);
    writer.overwrite(&group, 5 * DATASET / VALUE_BYTES);
    assert!(
        !group.logs().contains("rewrite terminated with error"),
        "{}",
        group.logs()
    );
    writer.check_after_outage(&mut group);
}

#[test]
#[ignore = "needs root"]
fn group_recovers_from_volumes_that_are_too_full_for_a_rewrite() {
    const DATASET: usize = 16 << 20;
    let (_volumes, mut group) = on_volumes(4 * DATASET, &["--auto-aof-rewrite-percentage", "0"]);
    for text in [
        "Cannot write to the AOF",
        "replaced in place",
        "stepping down",
        "Closing the AOF without",
    ] {
        group.allow_warning(text);
    }
    let mut writer = Overwriter::new(DATASET);
    let is_full = |it: &Cluster, node| {
        sys::free_space(&it.dir(node).path("")).expect("a volume") < DATASET as u64 / 2
    };
    assert!(wait_until(TIMEOUT, || !writer.write(&group)
        && (0..3).all(|node| is_full(&group, node))));
    for node in 0..3 {
        group.call_ok(node, "CONFIG SET auto-aof-rewrite-percentage 100");
    }
    writer.overwrite(&group, 2 * DATASET / VALUE_BYTES);
    group.wait("all nodes to have an AOF", |it| {
        (0..3).all(|node| {
            field(it, node, "aof_last_write_status") == "ok"
                && !field(it, node, "aof_base_size").is_empty()
        })
    });
    writer.check_after_outage(&mut group);
}

#[test]
fn a_primary_that_drops_a_corrupt_tail_gives_way_to_a_replica_with_those_writes() {
    // The offsets of replicas with priority 0 would not stop the primary.
    let args = "--appendonly yes --ack-mode durable --aof-load-corrupt-tail-max-size 1mb --replica-priority 0";
    let (mut group, primary) = group(3, &Vec::from_iter(args.split(' ')));
    group.allow_warning("The AOF has a corrupt tail");
    let replica = (primary + 1) % 3;
    group.wait_for_reply(primary, "SET damaged v", &Value::ok());
    group.kill(primary);
    let files = fs::read_dir(group.dir(primary).path("appendonlydir")).unwrap();
    for path in files.map(|it| it.unwrap().path()) {
        let text = String::from_utf8(fs::read(&path).unwrap()).unwrap_or_default();
        if text.contains("damaged") {
            fs::write(path, text.replace("$7\r\ndamaged", "?7\r\ndamaged")).unwrap();
        }
    }
    group.restart(primary).expect("the node starts");
    group.wait("the primary to wait", |it| {
        it.logs()
            .contains("The shard waits for the node that has its data")
    });
    group.call_ok(replica, "CONFIG SET replica-priority 100");
    assert_eq!(wait_until_healthy(&group), replica);
    group.wait_for_reply(primary, "GET damaged", &Value::bulk("v"));
}

/// Damages the AOF of a stopped node that has run `SET balance 1000`.
fn change_balance(group: &Cluster, node: usize) {
    let files = fs::read_dir(group.dir(node).path("appendonlydir")).expect("an AOF");
    for path in files.map(|it| it.expect("a file").path()) {
        let text = String::from_utf8(fs::read(&path).expect("a file")).unwrap_or_default();
        if text.contains("balance") {
            fs::write(path, text.replace("\r\n1000\r\n", "\r\n9000\r\n")).expect("a file");
        }
    }
}

/// Starts a pair with the defaults, whose primary has then acknowledged a write without its replica.
fn primary_alone() -> (Cluster, usize) {
    let plan = Plan::new().mode(ClusterMode::Group).own_defaults();
    let mut pair = plan.start_seeded(2);
    pair.allow_warning("The data files are damaged");
    let primary = wait_until_healthy(&pair);
    pair.wait_for_field(primary, "insync_replicas", "1");
    pair.kill(1 - primary);
    pair.wait_for_reply(primary, "SET balance 1000", &Value::ok());
    assert!(pair.dir(primary).path(SOLO_RECORD).exists());
    (pair, primary)
}

#[test]
fn the_damaged_primary_of_a_pair_gives_way_once_its_replica_has_caught_up() {
    let (mut pair, primary) = primary_alone();
    pair.restart(1 - primary).expect("the node starts");
    pair.wait("the removal of the record", |it| {
        let exists = |name| it.dir(primary).path(name).exists();
        !exists(SOLO_RECORD) && exists("appendonlydir/appendonly.aof.synced")
    });
    pair.kill(primary);
    change_balance(&pair, primary);
    let check = Tool::almandine().args(["check"]);
    let checked = check.args([pair.dir(primary).path("")]).run(b"");
    let advice = format!("{checked:?}");
    assert!(
        advice.contains("with its files unchanged") && !advice.contains("truncate"),
        "{advice}"
    );
    pair.restart(primary).expect("the node starts");
    pair.wait_for_reply(1 - primary, "INCR balance", &Value::Integer(1001));
}

#[test]
fn the_damaged_primary_of_a_pair_waits_for_an_operator_if_it_has_continued_alone() {
    const WARNING: &str = "may have acknowledged writes without its replica";
    let (mut pair, primary) = primary_alone();
    pair.allow_warning(WARNING);
    pair.kill(primary);
    change_balance(&pair, primary);
    pair.restart(1 - primary).expect("the node starts");
    let (log, mut replica) = (pair.dir(primary).path("log"), pair.client(1 - primary));
    let has_logged = |text| fs::read_to_string(&log).is_ok_and(|it| it.contains(text));
    // The restart returns only after loading, which needs the operator.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let has_quorum = || {
                let info = replica.line("INFO").expect("a reply").text();
                info_field(&info.unwrap_or_default(), "group_leader")
                    .is_some_and(|it| !it.is_empty())
            };
            let has_waited = wait_until(TIMEOUT, || has_logged(WARNING))
                && wait_until(TIMEOUT, has_quorum)
                && !has_logged("moved them aside");
            let reply = replica.line("CLUSTER FAILOVER TAKEOVER").expect("a reply");
            assert!(has_waited && !reply.is_error(), "{reply:?}");
        });
        pair.restart(primary).expect("the node starts");
    });
    pair.wait_for_reply(1 - primary, "SET balance 0", &Value::ok());
}

#[test]
fn a_damaged_primary_waits_for_a_complete_copy_and_then_resyncs() {
    let (mut group, primary) = group(3, &[&DURABLE[..], &["--appendfsync", "always"]].concat());
    group.allow_warning("The data files are damaged");
    group.wait_for_reply(primary, "SET balance 1000", &Value::ok());
    let record = group
        .dir(primary)
        .path("appendonlydir/appendonly.aof.synced");
    group.wait("the record of fsyncs", |_| record.exists());
    let replicas = [1, 2].map(|step| group.node((primary + step) % 3).pid());
    let signal = |signal| {
        for pid in replicas {
            sys::signal(pid, signal).expect("the replica runs");
        }
    };
    signal(libc::SIGSTOP);
    let log = group.dir(primary).path("log");
    group.kill(primary);
    let dir = group.dir(primary).path("appendonlydir");
    let files = || {
        fs::read_dir(&dir)
            .expect("an AOF")
            .map(|it| it.expect("a file").path())
    };
    change_balance(&group, primary);
    let is_set_aside = || files().any(|path| path.join("appendonly.aof.manifest").exists());
    let is_waiting = || {
        fs::read_to_string(&log).is_ok_and(|it| it.contains("waiting for a member of the shard"))
    };
    // The restart returns only after loading, which needs the replicas.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let has_waited = wait_until(TIMEOUT, is_waiting) && !is_set_aside() && !record.exists();
            signal(libc::SIGCONT);
            assert!(has_waited);
        });
        group.restart(primary).expect("the node starts");
    });
    assert_ne!(wait_until_healthy(&group), primary);
    group.wait_for_reply(primary, "GET balance", &Value::bulk("1000"));
    assert!(is_set_aside());
}

#[test]
fn a_member_records_its_fsyncs_only_while_it_makes_them() {
    let (group, primary) = group(3, &[&DURABLE[..], &["--appendfsync", "always"]].concat());
    let record = group
        .dir(primary)
        .path("appendonlydir/appendonly.aof.synced");
    for (weaker, stronger) in [
        ("appendfsync no", "appendfsync always"),
        ("appendonly no", "appendonly yes"),
    ] {
        group.wait("the record", |_| record.exists());
        group.call_ok(primary, &format!("CONFIG SET {weaker}"));
        group.wait("the removal of the record", |_| !record.exists());
        group.call_ok(primary, &format!("CONFIG SET {stronger}"));
    }
}
