//! Runs migrations between two keyspaces, without actors or sockets.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use almandine_acl::Login;
use almandine_catalog::params::Params;
use almandine_cluster::id::MigrationId;
use almandine_cluster::slot::Slot;
use almandine_cluster::topology::{
    Attempt, Change, Confirmed, MigrationChange, MigrationRequest, SiteChange, Topology,
};
use almandine_cluster::view::State;
use almandine_protocol::{Batch, Limits, Parser};
use almandine_resources::moment::Moment;
use almandine_storage::Rng;

use super::{Checkpoint, Core, ExportStage, SlotTransfers};
use crate::clients::session::Session;
use crate::clients::testing::client;
use crate::cluster::testing::{cluster_view, cluster_view_of, node, topology};
use crate::commands::table;
use crate::execution::{Engine, Requests, Stop};
use crate::node::Node;

const ATTEMPT: Attempt = Attempt {
    id: MigrationId::new([7; 20]),
    number: 1,
};
const FINISH: MigrationChange = MigrationChange::Finish {
    attempt: ATTEMPT,
    confirmed: Confirmed::AllReplicas,
    pause_ms: 0,
};
const SOURCE: usize = 0;
const TARGET: usize = 1;

/// Nodes 1 and 2, with a running migration of the slot of `{bar}`. The key `b` stays on node 1.
struct Pair {
    engines: [Engine; 2],
    topology: Topology,
    now_ms: i64,
}

fn parse(bytes: &[u8]) -> Batch {
    let mut batch = Batch::default();
    Parser::default()
        .parse(bytes, &Limits::STREAM, &mut batch)
        .expect("the requests are valid");
    batch
}

impl Pair {
    /// `incarnation` is 1 for an attempt that the source has just started, or 0 for one from before its restart.
    fn new(incarnation: u64) -> Pair {
        let engines = [1, 2].map(|number| {
            let mut params = Params::default();
            let (debug, _) = Params::find(b"enable-debug-command").expect("the parameter exists");
            debug
                .set(&mut params, &[b"yes"])
                .expect("the value is valid");
            let node = Node::new(params, table::index(), 1).in_cluster(cluster_view(number), true);
            node.cluster
                .as_ref()
                .expect("a cluster")
                .set_lease(u64::MAX);
            Engine::new(Arc::new(node), Rc::default(), number.into())
        });
        let mut pair = Pair {
            engines,
            topology: topology(),
            now_ms: 4_000_000_000_000,
        };
        let slots = [Slot::of(b"bar")].into_iter().collect();
        pair.commit(MigrationChange::Create(vec![MigrationRequest {
            id: ATTEMPT.id,
            slots,
            target: node(2),
        }]));
        pair.commit(MigrationChange::Start {
            attempt: ATTEMPT,
            source: node(1),
            incarnation,
        });
        assert_eq!(
            pair.transfer(TARGET, |it, core| it.prepare_import(core, ATTEMPT)),
            Ok(Some(()))
        );
        pair
    }

    fn commit(&mut self, change: MigrationChange) {
        self.apply(&Change::Migration { change, at_ms: 0 });
    }

    fn apply(&mut self, change: &Change) {
        self.topology.apply(change).expect("the change is valid");
        for (engine, number) in self.engines.iter().zip(1..) {
            engine
                .core
                .node
                .cluster
                .as_ref()
                .expect("a cluster")
                .publish(cluster_view_of(number, self.topology.clone(), State::Ok));
        }
    }

    fn engine(&mut self, side: usize) -> &mut Engine {
        self.engines[side].start_batch(Moment::with_unix_ms(self.now_ms));
        &mut self.engines[side]
    }

    fn transfer<T>(
        &mut self,
        side: usize,
        step: impl FnOnce(&mut SlotTransfers, &mut Core) -> T,
    ) -> T {
        let engine = self.engine(side);
        step(&mut engine.slot_transfers, &mut engine.core)
    }

    /// Returns the reply to a request, or `None` if it waits.
    fn run(&mut self, side: usize, line: &str) -> Option<String> {
        let buffer = format!("{line}\r\n").into_bytes();
        let requests = Requests {
            buffer: &buffer,
            batch: &parse(&buffer),
        };
        let (mut session, mut out) = (Session::new(client(1), Login::internal()), Vec::new());
        let engine = self.engine(side);
        engine.prefetch(requests, 0, &session);
        let stop = engine
            .run(Instant::now(), requests, 0, &mut session, &mut out)
            .stop;
        engine.flush_journal();
        (stop != Stop::Paused).then(|| String::from_utf8_lossy(&out).trim().to_owned())
    }

    fn tick(&mut self) {
        for side in [SOURCE, TARGET] {
            self.engine(side).tick();
            self.engines[side].flush_journal();
        }
    }

    /// Moves one chunk, and returns whether all keys have been sent.
    fn step(&mut self, stage: ExportStage) -> bool {
        let chunk = self
            .transfer(SOURCE, |it, core| it.export_step(core, ATTEMPT, stage))
            .expect("the export works")
            .expect("the source is ready");
        let (mut buffer, now) = (&chunk.bytes[..], Moment::with_unix_ms(self.now_ms));
        while !buffer.is_empty() {
            let batch = &parse(buffer);
            assert_eq!(
                self.engine(TARGET)
                    .import_requests(ATTEMPT, now, Requests { buffer, batch }),
                Ok(Some(()))
            );
            buffer = &buffer[batch.requests[batch.requests.len() - 1].end as usize..];
        }
        chunk.is_complete
    }

    fn pause_and_confirm(&mut self) {
        assert!(self.step(ExportStage::Paused));
        assert!(matches!(
            self.transfer(TARGET, |it, core| it.confirm_import(
                core,
                ATTEMPT,
                Checkpoint::Final
            )),
            Ok(Some(_))
        ));
    }
}

fn random_write(rng: &mut Rng) -> String {
    let (a, b, pad) = (
        rng.below(1500),
        rng.below(1500),
        "x".repeat(rng.below(4000)),
    );
    let (list, other, big) = (a % 40, b % 40, a % 2);
    match rng.below(14) {
        0 | 1 => format!("APPEND {{bar}}s{a} {b}{pad}"),
        2 => format!("RENAME {{bar}}s{a} {{bar}}s{b}"),
        3 => format!("COPY {{bar}}s{a} {{bar}}s{b} REPLACE"),
        4 => format!("PEXPIRE {{bar}}s{a} {}", b % 20),
        5 => format!("RPUSH {{bar}}l{list} {b}"),
        6 => format!("LMOVE {{bar}}l{list} {{bar}}l{other} LEFT RIGHT"),
        7 => {
            format!("SORT {{bar}}l{list} ALPHA LIMIT 0 3 GET {{bar}}s* STORE {{bar}}sorted{other}")
        }
        8 => format!("HSET {{bar}}h{big} {b} {a}{pad}"),
        9 => format!("HPEXPIRE {{bar}}h{big} {} FIELDS 1 {b}", a % 60),
        10 => format!("APPEND {{bar}}text{big} {b}{pad}"),
        11 => format!("LPUSH {{bar}}queue{big} {b}{pad}"),
        12 => format!("XADD {{bar}}x{list} * field {b}"),
        _ => format!(
            "EVAL \"redis.call('incr', '{{bar}}n{a}') redis.call('rpop', '{{bar}}queue{}')\" 0",
            b % 30
        ),
    }
}

#[test]
fn the_source_reports_the_slots_that_it_has_sent() {
    let mut pair = Pair::new(1);
    let sent = |pair: &mut Pair| Some(pair.engine(SOURCE).slot_transfers.export_progress()?.1);
    for key in 0..300 {
        pair.run(SOURCE, &format!("SET {{bar}}{key} {}", "x".repeat(1000)));
    }
    assert_eq!(sent(&mut pair), None);
    assert!(!pair.step(ExportStage::Copying));
    let halfway = sent(&mut pair);
    assert!(pair.step(ExportStage::Copying));
    assert!(halfway.is_some() && halfway < sent(&mut pair));
}

#[test]
fn the_target_ends_up_identical_under_random_writes() {
    for seed in 0..6 {
        eprintln!("seed {seed}");
        let (mut pair, mut rng) = (Pair::new(1), Rng::new(seed));
        for _ in 0..5000 {
            pair.run(SOURCE, &random_write(&mut rng));
        }
        let mut steps = 0;
        while !pair.step(ExportStage::Copying) {
            steps += 1;
            assert!(steps < 1000, "the export makes no progress");
            for _ in 0..100 {
                pair.run(SOURCE, &random_write(&mut rng));
            }
            // The slot's table shrinks, or grows, in the middle of the scan.
            for key in (0..1500).filter(|key| steps == 3 && key % 8 != 0) {
                pair.run(
                    SOURCE,
                    &[
                        format!("DEL {{bar}}s{key} {{bar}}n{key}"),
                        format!("INCR {{bar}}n{key}"),
                    ][seed as usize % 2],
                );
            }
            pair.now_ms += 2;
            pair.tick();
        }
        assert!(steps > 10, "only {steps} steps overlapped with writes");
        pair.pause_and_confirm();
        let digest = pair.run(SOURCE, "DEBUG DIGEST").expect("reads do not wait");
        assert!(
            digest.starts_with('+') && !digest.starts_with("+00000000"),
            "{digest}"
        );
        pair.commit(FINISH);
        assert_eq!(pair.run(TARGET, "DEBUG DIGEST"), Some(digest));
    }
}

#[test]
fn only_writes_to_the_moving_slots_wait_and_only_a_log_entry_resumes_them() {
    let mut pair = Pair::new(1);
    pair.run(SOURCE, "SET bar 1");
    pair.pause_and_confirm();
    pair.now_ms += 3_600_000;
    pair.tick();
    for line in [
        "INCR bar",
        "FLUSHALL",
        "EVAL \"return 1\" 1 bar",
        "EVAL \"return 1\" 0",
    ] {
        assert_eq!(
            (pair.run(SOURCE, line), pair.run(TARGET, line)),
            (None, None),
            "{line}"
        );
    }
    assert_eq!(pair.run(SOURCE, "STRLEN bar").as_deref(), Some(":1"));
    assert_eq!(pair.run(SOURCE, "INCR b").as_deref(), Some(":1"));
    let undeclared = pair.run(SOURCE, "EVAL \"redis.call('incr', 'bar')\" 1 b");
    assert!(undeclared.is_some_and(|reply| reply.contains("non local key")));

    pair.commit(MigrationChange::Cancel(vec![ATTEMPT.id]));
    assert_eq!(pair.run(SOURCE, "INCR bar").as_deref(), Some(":2"));
    pair.tick();
    assert_eq!(pair.engines[TARGET].core.keyspace.key_count(), 0);
}

#[test]
fn a_restarted_source_serves_nothing_until_its_attempt_has_ended() {
    let mut pair = Pair::new(0);
    assert_eq!(
        (pair.run(SOURCE, "GET bar"), pair.run(SOURCE, "INCR bar")),
        (None, None)
    );
    pair.commit(FINISH);
    assert!(
        pair.run(SOURCE, "INCR bar")
            .is_some_and(|reply| reply.starts_with("-MOVED"))
    );
}

#[test]
fn a_promoted_standby_saves_its_keys_in_the_slots_of_an_earlier_import() {
    let mut pair = Pair::new(1);
    pair.run(SOURCE, "SET bar only-copy");
    assert!(pair.step(ExportStage::Copying));
    let shard = pair.topology.member(node(2)).expect("a member").shard;
    let follow = SiteChange::Follow {
        seeds: Vec::new(),
        sentinel_name: None,
    };
    for change in [follow, SiteChange::Pair { shard, peer: shard }] {
        pair.apply(&pair.topology.site_entry(change, 1));
    }
    pair.tick();
    pair.apply(
        &pair
            .topology
            .site_entry(SiteChange::Promote { is_forced: true }, 2),
    );
    let chunk = pair.transfer(TARGET, |it, core| {
        it.exclude_copies_from_strays(core, &[ATTEMPT.id]);
        it.export_strays(core, true)
    });
    let chunk = chunk.expect("a primary").expect("it is ready");
    assert!(String::from_utf8_lossy(&chunk.bytes).contains("only-copy"));
}

#[test]
fn imported_keys_expire_only_on_the_source() {
    let mut pair = Pair::new(1);
    for line in ["SET bar 1 PX 10", "HSETEX {bar}h PX 10 FIELDS 1 f 1"] {
        pair.run(SOURCE, line);
    }
    assert!(pair.step(ExportStage::Copying));
    for line in ["PERSIST bar", "HPERSIST {bar}h FIELDS 1 f"] {
        pair.run(SOURCE, line);
    }
    pair.now_ms += 1000;
    pair.tick();
    for (line, reply) in [("DBSIZE", ":0"), ("KEYS *", "*0"), ("RANDOMKEY", "$-1")] {
        assert_eq!(pair.run(TARGET, line).as_deref(), Some(reply));
    }
    pair.pause_and_confirm();
    pair.commit(FINISH);
    pair.tick();
    assert_eq!(pair.run(TARGET, "EXISTS bar {bar}h").as_deref(), Some(":2"));
    assert_eq!(pair.engines[SOURCE].core.keyspace.key_count(), 0);
}

#[test]
fn a_key_that_expires_during_the_pause_is_left_to_the_target() {
    let mut pair = Pair::new(1);
    pair.run(SOURCE, "SET bar 1 PX 10");
    pair.pause_and_confirm();
    pair.now_ms += 1000;
    pair.tick();
    assert_eq!(pair.run(SOURCE, "GET bar").as_deref(), Some("$-1"));
    pair.commit(FINISH);
    pair.run(SOURCE, "SET b 1 PX 10");
    pair.now_ms += 1000;
    pair.run(SOURCE, "GET b");
    pair.run(TARGET, "GET bar");
    pair.tick();
    let expired = pair.engines.map(|it| it.core.stats.keyspace.expired);
    assert_eq!(expired, [1, 1]);
}

#[test]
fn flushdb_on_either_side_removes_only_that_sides_keys_and_the_attempt_continues() {
    let mut pair = Pair::new(1);
    for key in 0..600 {
        pair.run(SOURCE, &format!("SET {{bar}}{key} {}", "x".repeat(1000)));
    }
    assert!(!pair.step(ExportStage::Copying));
    for line in ["SET b 1", "FLUSHDB", "RPUSH {bar}list a"] {
        pair.run(SOURCE, line);
    }
    while !pair.step(ExportStage::Copying) {}
    assert_eq!(pair.run(TARGET, "SET c 1").as_deref(), Some("+OK"));
    assert_eq!(pair.run(TARGET, "FLUSHDB").as_deref(), Some("+OK"));
    pair.run(SOURCE, "LSET {bar}list 0 b");
    pair.pause_and_confirm();
    pair.commit(FINISH);
    assert_eq!(pair.run(SOURCE, "DBSIZE").as_deref(), Some(":0"));
    assert_eq!(pair.run(TARGET, "DBSIZE").as_deref(), Some(":1"));
    assert_eq!(pair.run(TARGET, "LPOS {bar}list b").as_deref(), Some(":0"));
}

#[test]
fn large_values_move_without_delaying_or_waiting_for_their_writers() {
    const GROW: [&str; 8] = [
        "HSET {bar}h # $",
        "SADD {bar}s $",
        "ZADD {bar}z # $",
        "LPUSH {bar}l $",
        "RPUSH {bar}m $",
        "XADD {bar}x * f $",
        "ARSET {bar}a #00 $",
        "APPEND {bar}t $",
    ];
    const CHANGE: [&str; 14] = [
        "HDEL {bar}h #",
        "HPEXPIRE {bar}h 5 FIELDS 1 #",
        "SPOP {bar}s",
        "SMOVE {bar}s {bar}small $",
        "ZINCRBY {bar}z 7 $",
        "ZPOPMIN {bar}z",
        "LMOVE {bar}l {bar}m RIGHT LEFT",
        "LREM {bar}m -1 $",
        "XTRIM {bar}x MAXLEN 900",
        "XREADGROUP GROUP g c COUNT 2 STREAMS {bar}x >",
        "ARDEL {bar}a #00",
        "SETRANGE {bar}t #00 y",
        "COPY {bar}l {bar}copy REPLACE",
        "EVAL \"return redis.call('zadd', ARGV[1], 1, ARGV[2])\" 1 bar {bar}z job#",
    ];
    let write = |pair: &mut Pair, line: &str, n: usize| {
        let request = line
            .replace('#', &n.to_string())
            .replace('$', &format!("{n:x<700}"));
        let reply = pair.run(SOURCE, &request);
        assert!(
            reply.as_ref().is_some_and(|it| !it.starts_with('-')),
            "{line}: {reply:?}"
        );
    };
    for seed in 0..3 {
        eprintln!("seed {seed}");
        let (mut pair, mut rng) = (Pair::new(1), Rng::new(seed));
        write(&mut pair, "XGROUP CREATE {bar}x g 0 MKSTREAM", 0);
        for line in GROW {
            (1..1000).for_each(|n| write(&mut pair, line, n));
        }
        let mut steps = 0;
        while !pair.step(ExportStage::Copying) {
            steps += 1;
            assert!(steps < 80, "values are sent more than twice");
            for line in GROW.into_iter().chain(CHANGE) {
                write(&mut pair, line, 1 + rng.below(1200));
            }
            pair.now_ms += 2;
            pair.tick();
        }
        pair.pause_and_confirm();
        let checks = ["DEBUG DIGEST", "XPENDING {bar}x g"];
        let expected = checks.map(|line| pair.run(SOURCE, line));
        pair.commit(FINISH);
        assert_eq!(checks.map(|line| pair.run(TARGET, line)), expected);
    }
}
