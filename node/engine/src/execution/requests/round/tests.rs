//! Compares rounds with running the same batches one after another on a second shard.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use almandine_acl::Login;
use almandine_catalog::params::{Fsync, Params};
use almandine_catalog::{Flags, keys};
use almandine_journal::replication::Replica;
use almandine_protocol::{Batch, Limits, Parser, write_request};
use almandine_resources::moment::Moment;
use almandine_storage::Rng;

use super::*;
use crate::clients::pace::Pace;
use crate::clients::testing::client;
use crate::cluster::testing::cluster_view;
use crate::commands::testing::words;
use crate::commands::{Run, fuzz, table};
use crate::node::Node;

const CLIENTS: usize = 8;
/// These depend on the RNG, of which each partition has its own.
const RANDOM: &[&str] = &[
    "spop",
    "srandmember",
    "hrandfield",
    "zrandmember",
    "vrandmember",
    "memory|usage",
];

type Request = Vec<Vec<u8>>;

/// Runs the tasks in reverse, which must not matter.
fn join(left: Task<'_>, right: Task<'_>) {
    right();
    left();
}

fn encode(requests: &[Request]) -> (Vec<u8>, Batch) {
    let (mut buffer, mut batch) = (Vec::new(), Batch::default());
    for request in requests {
        write_request(request.iter().map(Vec::as_slice), &mut buffer);
    }
    Parser::default()
        .parse(&buffer, &Limits::default(), &mut batch)
        .expect("valid requests");
    (buffer, batch)
}

fn lines(text: &str) -> Vec<Request> {
    text.split(';').map(words).collect()
}

struct Fixture {
    engine: Engine,
    sessions: Vec<Session>,
    now_ms: i64,
}

impl Fixture {
    /// Creates a standalone node, or this member of the test cluster.
    fn new(member: Option<u8>) -> Fixture {
        let mut params = Params::default();
        params
            .set("enable-debug-command", &[b"yes"])
            .expect("a valid parameter");
        let mut node = Node::new(params, table::index(), 1);
        if let Some(member) = member {
            node = node.in_cluster(cluster_view(member), true);
            node.cluster
                .iter()
                .for_each(|cluster| cluster.set_lease(u64::MAX));
        }
        node.journal.enable();
        let mut sessions: Vec<_> = (1..=CLIENTS as u64 + 1)
            .map(|id| Session::new(client(id), Login::new(&node.accounts)))
            .collect();
        // The clients start with the largest allowance.
        for session in &mut sessions {
            (0..6).for_each(|_| session.pace.record_round(1));
        }
        Fixture {
            engine: Engine::new(Arc::new(node), Rc::default(), 1),
            sessions,
            now_ms: 1_000_000_000_000,
        }
    }

    fn run(&mut self, client: usize, requests: &[Request]) -> String {
        let ((buffer, batch), mut out, mut done) = (&encode(requests), Vec::new(), 0);
        let (requests, session) = (Requests { buffer, batch }, &mut self.sessions[client]);
        while done < requests.len() {
            self.engine.prefetch(requests, done, session);
            self.engine.start_batch(Moment::with_unix_ms(self.now_ms));
            done = self
                .engine
                .run(Instant::now(), requests, done, session, &mut out)
                .done;
        }
        session
            .spliced
            .split_off(&mut out, 0)
            .escape_ascii()
            .to_string()
    }

    /// Runs requests as a client that takes no part in rounds.
    fn observe(&mut self, text: &str) -> String {
        self.run(CLIENTS, &lines(text))
    }

    /// Returns how many requests of each client have run, and their replies.
    fn round(&mut self, batches: &[Vec<Request>], partitions: usize) -> Vec<(usize, String)> {
        let db = self.sessions[0].db;
        let mut encoded: Vec<_> = batches
            .iter()
            .map(|requests| (encode(requests), Vec::new()))
            .collect();
        let mut round: Vec<_> = encoded
            .iter_mut()
            .zip(&mut self.sessions)
            .map(|(((buffer, batch), out), session)| {
                RoundBatch::new(Requests { buffer, batch }, session, out)
            })
            .collect();
        self.engine.start_batch(Moment::with_unix_ms(self.now_ms));
        self.engine.run_round(db, &mut round, partitions, join);
        round
            .into_iter()
            .map(|it| {
                (
                    it.outcome.done,
                    it.session
                        .spliced
                        .split_off(it.out, 0)
                        .escape_ascii()
                        .to_string(),
                )
            })
            .collect()
    }

    fn taken(&mut self, text: &str) -> usize {
        self.round(&[lines(text)], 4)[0].0
    }

    /// Takes the writes and the messages to other clients, and returns them with the counters.
    fn effects(&mut self) -> String {
        let engine = &mut self.engine;
        let writes = engine
            .core
            .keyspace
            .changes
            .writes
            .as_ref()
            .map(|writes| writes.bytes().escape_ascii().to_string());
        engine.flush_journal();
        let messages: Vec<u8> = engine
            .core
            .take_deliveries()
            .iter()
            .flat_map(|delivery| delivery.bytes.to_vec())
            .collect();
        engine
            .core
            .stats
            .collect_lookups(&mut engine.core.keyspace.dbs);
        let (stats, changes) = (&engine.core.stats, engine.core.keyspace.changes.total);
        let sizes: Vec<_> = engine
            .core
            .keyspace
            .dbs
            .iter()
            .take(4)
            .map(|db| {
                (
                    db.len(),
                    db.expires(),
                    db.field_expiry.len(),
                    db.no_evict_count(),
                )
            })
            .collect();
        format!(
            "{writes:?} {} {:?}",
            messages.escape_ascii(),
            (
                changes,
                sizes,
                stats.commands.calls(),
                stats.keyspace,
                &stats.errors
            )
        )
    }
}

fn populated(seed: u64) -> Fixture {
    let mut fixture = Fixture::new(seed.is_multiple_of(4).then_some(1));
    fixture.observe("ACL SETUSER limited on nopass ~s* %R~* +@all -@list;CONFIG SET notify-keyspace-events KEAn");
    // The order within a hash table depends on the RNG too.
    for kind in ["set", "hash", "zset"] {
        fixture.observe(&format!("CONFIG SET {kind}-max-listpack-value 999"));
    }
    for client in 0..CLIENTS {
        fixture.run(
            client,
            &lines(&format!("SELECT {};HELLO {}", seed % 4, 2 + client % 2)),
        );
    }
    fixture.run(1, &lines("AUTH limited x"));
    fixture.run(0, &lines(&fuzz::KEYSPACE.join(";")));
    fixture.observe("HELLO 3;PSUBSCRIBE *");
    fixture
}

#[test]
fn random_rounds_equal_serial_execution() {
    let mut targets = fuzz::targets();
    targets.retain(|fuzz::Target { command, .. }| {
        matches!(command.run, Run::Keyspace(_))
            && keys::has_keys(command)
            && !command.flags.contains(Flags::BLOCKING)
            && !command
                .traits
                .contains(almandine_catalog::Traits::FOLLOWS_RULES)
            && !RANDOM.contains(&command.name)
    });
    let (first, mut taken) = (fuzz::env_number("TEST_SEED", 1000), 0);
    let seeds = fuzz::env_number("FUZZ_INPUTS", 200_000).div_ceil(2000);
    for seed in first..first + seeds {
        eprintln!("seed {seed}");
        let (mut parallel, mut serial, mut rng) =
            (populated(seed), populated(seed), Rng::new(seed));
        for _ in 0..50 {
            let mut request = || fuzz::request(&targets[rng.below(targets.len())], &mut rng);
            let batches: Vec<Vec<Request>> = (0..CLIENTS)
                .map(|_| (0..5).map(|_| request()).collect())
                .collect();
            let results = parallel.round(&batches, [2, 3, 8, GROUPS][rng.below(4)]);
            for (client, (done, replies)) in results.into_iter().enumerate() {
                let requests = &batches[client][..done];
                assert_eq!(
                    replies,
                    serial.run(client, requests),
                    "{}",
                    encode(requests).0.escape_ascii()
                );
                taken += done as u64;
            }
            assert_eq!(parallel.effects(), serial.effects());
            serial.now_ms += rng.below(200) as i64;
            parallel.now_ms = serial.now_ms;
        }
        assert_eq!(
            parallel.observe("DEBUG DIGEST"),
            serial.observe("DEBUG DIGEST")
        );
    }
    assert!(taken > seeds * 300, "only {taken} requests took part");
}

#[test]
fn only_rounds_with_timed_commands_raise_the_allowance_of_a_new_client() {
    let mut fixture = Fixture::new(None);
    fixture.sessions[0].pace = Pace::default();
    assert_eq!(fixture.round(&[lines("GET a;GET a")], 2)[0].0, 2);
    let batches = [vec![words("LRANGE l 0 -1"); 100]];
    for allowance in [1, 2, 4, 8, 16, 32, 64, 64] {
        assert_eq!(fixture.round(&batches, 2)[0].0, allowance);
        fixture.run(0, &lines("GET a"));
    }
}

#[test]
fn a_slow_command_or_a_full_turn_resets_the_allowance() {
    let batches = [vec![words("LRANGE l 0 -1"); 3]];
    for is_in_round in [true, false] {
        let mut fixture = Fixture::new(None);
        fixture.engine.limit_turns(Duration::ZERO);
        if is_in_round {
            assert_eq!(fixture.round(&batches, 2)[0].0, 3);
        } else {
            fixture.run(0, &batches[0]);
        }
        fixture.engine.limit_turns(Duration::MAX);
        fixture.run(0, &lines("GET a"));
        assert_eq!(fixture.round(&batches, 2)[0].0, 1);
    }
}

#[test]
fn quick_commands_that_were_slow_count_toward_the_allowance() {
    let mut fixture = Fixture::new(None);
    fixture.engine.limit_turns(Duration::ZERO);
    let batches = [lines("INCR a;INCR a;INCR a")];
    assert_eq!(fixture.round(&batches, 2)[0].0, 3);
    fixture.engine.limit_turns(Duration::MAX);
    assert_eq!(fixture.round(&batches, 2)[0].0, 1);
    assert_eq!(fixture.round(&batches, 2)[0].0, 3);
}

#[test]
fn large_values_keep_their_place_among_the_replies() {
    let mut fixture = Fixture::new(None);
    fixture.observe("SETRANGE a 300000 a;SETRANGE b 200000 b;SET c c");
    let batch = lines("GET c;GET a;MGET c none c;GET b;GET c");
    let expected = (5, fixture.run(0, &batch));
    assert!(fixture.round(&[batch.clone(), batch], 3) == [expected.clone(), expected]);
}

#[test]
fn watchers_trackers_and_blocked_clients_do_not_stop_rounds() {
    let mut fixture = Fixture::new(None);
    fixture.run(1, &lines("BLPOP jobs 0"));
    fixture.run(2, &lines("HELLO 3;CLIENT TRACKING ON;GET cached"));
    fixture.observe("WATCH watched");
    assert_eq!(
        fixture.taken("SET watched 1;SET cached 1;LPUSH jobs 1;GET other"),
        2
    );
    assert!(
        fixture
            .effects()
            .contains(r"invalidate\r\n*1\r\n$6\r\ncached")
    );
    assert!(fixture.observe("MULTI;EXEC").ends_with(r"*-1\r\n"));
}

#[test]
fn node_wide_conditions_keep_requests_out() {
    for (condition, taken) in [
        ("PING", 3),
        ("CONFIG SET maxmemory 1gb", 2),
        ("CONFIG SET min-replicas-to-write 1", 1),
        ("CLIENT PAUSE 1000 WRITE", 0),
        ("MONITOR", 0),
        (
            "CONFIG SET client-output-buffer-limit \"normal 1mb 0 0\"",
            0,
        ),
    ] {
        let mut fixture = Fixture::new(None);
        fixture.observe(condition);
        assert_eq!(
            fixture.taken("GET a;SET a 1;SETRANGE a 9 1"),
            taken,
            "{condition}"
        );
    }
}

#[test]
fn a_round_takes_few_requests_whose_replies_can_be_large() {
    let mut fixture = Fixture::new(None);
    assert_eq!(fixture.taken(&["GET a"; 200].join(";")), 200);
    assert_eq!(fixture.taken(&["LRANGE a 0 -1"; 200].join(";")), 64);
}

#[test]
fn a_round_evicts_only_the_client_whose_replies_exceed_the_limit() {
    let mut fixture = Fixture::new(None);
    fixture.observe(&format!("HSET h f {}", "x".repeat(1 << 20)));
    fixture.observe("CONFIG SET maxmemory-clients 8mb");
    let flood = lines(&["HGET h f;INCR n"; 400].join(";"));
    let results = fixture.round(&[flood, lines("HGET h f"), lines("GET n")], 3);
    let evicted = [0, 1, 2].map(|it| fixture.sessions[it].client.is_evicted());
    assert_eq!(evicted, [true, false, false]);
    assert!(results[0].1.is_empty() && results[1].1.len() > 1 << 20);
    assert_eq!(results[2].1, r"$3\r\n400\r\n");
}

#[test]
fn one_reply_above_the_client_limit_evicts_its_client_from_a_round() {
    let mut fixture = Fixture::new(None);
    fixture.observe(&format!("HSET h f {}", "x".repeat(1 << 20)));
    fixture.observe("CONFIG SET maxmemory-clients 2mb");
    let large = lines("HMGET h f f f f;INCR n");
    let results = fixture.round(&[large, lines("HMGET h f f"), lines("GET n")], 3);
    let evicted = [0, 1, 2].map(|it| fixture.sessions[it].client.is_evicted());
    assert_eq!(evicted, [true, false, false]);
    assert!(results[0].1.is_empty() && results[1].1.len() > 2 << 20);
    assert_eq!(results[2].1, r"$1\r\n1\r\n");
}

#[test]
fn a_primary_without_a_lease_runs_no_rounds() {
    let mut fixture = Fixture::new(Some(1));
    assert_eq!(fixture.taken("GET bar;GET foo"), 1);
    fixture
        .engine
        .core
        .node
        .cluster
        .iter()
        .for_each(|cluster| cluster.set_lease(0));
    assert_eq!(fixture.taken("GET bar"), 0);
}

#[test]
fn a_read_in_a_round_waits_only_for_the_fsync_of_its_keys() {
    let mut fixture = Fixture::new(None);
    let node = fixture.engine.core.node.clone();
    let mut params = Params::clone(&node.params());
    (params.appendonly, params.appendfsync) = (true, Fsync::Always);
    node.publish(params);
    node.journal.set_aof_enabled(true);
    fixture.round(&[lines("SET a 1"), lines("GET a"), lines("GET b")], 4);
    let journalled = fixture.engine.flush_journal();
    let barrier = fixture.engine.core.take_output_barrier(journalled);
    let barrier = barrier.expect("the round has written");
    let waits = |line| {
        let (buffer, batch) = &encode(&lines(line));
        let (core, requests) = (&fixture.engine.core, Requests { buffer, batch });
        core.narrow_barrier(barrier, requests, 1).is_some()
    };
    assert!(waits("GET a") && !waits("GET b"));
    node.journal.advance(barrier.offset, true);
    assert!(!waits("GET a"));
}

#[test]
fn writes_stay_on_one_thread_while_a_replica_lags() {
    let mut fixture = Fixture::new(None);
    let node = fixture.engine.core.node.clone();
    node.replication
        .add(Arc::new(Replica::new(9, "replica".into(), 1, None)));
    node.journal.attach_at_end(9);
    assert_eq!(fixture.taken("GET a;SET a 1"), 2);
    let end = node.journal.append(
        &almandine_journal::journal::Permit::grant(),
        &vec![b'\n'; 5 << 20],
    );
    assert_eq!(fixture.taken("GET a;SET a 1"), 1);
    node.journal
        .release_before(9, end)
        .expect("the reader is attached");
    assert_eq!(fixture.taken("GET a;SET a 1"), 2);
}

#[test]
fn every_group_is_lent_to_the_partition_that_receives_its_requests() {
    for (count, group) in
        (1..=GROUPS).flat_map(|count| (0..GROUPS).map(move |group| (count, group)))
    {
        let partition = partition_of(group, count);
        assert!(
            (first_group(partition, count)..first_group(partition + 1, count)).contains(&group)
        );
    }
}
