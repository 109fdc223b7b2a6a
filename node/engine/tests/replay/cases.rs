//! The results of single commands on a primary and its replica, where equal digests do not tell enough.

use almandine_catalog::params::Params;
use almandine_protocol::{Value, write_request};
use almandine_storage::Rng;
use almandine_storage::formats::aof::BaseFormat;

use crate::generator::pick;
use crate::node::{Scratch, TestNode};

struct Pair {
    primary: TestNode,
    replica: TestNode,
}

impl Pair {
    fn new() -> Pair {
        Pair {
            primary: TestNode::new(Params::default(), 1).into_primary(),
            replica: TestNode::new(Params::default(), 2).into_replica(),
        }
    }

    fn pass(&mut self, ms: i64) {
        self.primary.now_ms += ms;
        self.replica.now_ms += ms;
    }

    /// Runs a command on the primary and replicates it.
    #[track_caller]
    fn write(&mut self, line: &str) -> Value {
        let reply = self.primary.line(line);
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
        self.replica
            .apply_stream(&self.primary.take_journal())
            .expect(line);
        let now_ms = self.primary.now_ms;
        assert_eq!(
            self.primary.digests(now_ms),
            self.replica.digests(now_ms),
            "{line}"
        );
        reply
    }
}

#[test]
fn a_member_that_is_added_again_after_its_ttl_stays() {
    let mut pair = Pair::new();
    pair.write("SADDEX online PX 20 MEMBERS 2 ann bob");
    pair.pass(20);
    assert_eq!(pair.write("SADD online ann"), Value::Integer(1));
    assert_eq!(
        pair.replica.line("SMEMBERS online"),
        Value::Array(vec![Value::bulk("ann")])
    );
    assert_eq!(
        pair.primary.line("SCARD online"),
        Value::Integer(2),
        "SADD must not pay for other members"
    );
}

#[test]
fn a_key_that_expires_when_a_blocked_client_looks_for_it_is_journalled_at_once() {
    let mut pair = Pair::new();
    pair.write("BLPOP jobs 0");
    for line in ["SELECT 1", "RPUSH jobs a", "PEXPIRE jobs 20"] {
        pair.write(line);
    }
    pair.pass(20);
    pair.write("SWAPDB 0 1");
}

#[test]
fn a_stored_difference_ignores_expired_members() {
    let mut pair = Pair::new();
    pair.write("ZADD scores 1 ann");
    pair.write("SADDEX banned PX 20 MEMBERS 1 ann");
    pair.pass(20);
    assert_eq!(
        pair.write("ZDIFFSTORE ranking 2 scores banned"),
        Value::Integer(1)
    );
}

#[test]
fn an_expired_idempotent_id_can_be_recorded_again() {
    let mut pair = Pair::new();
    pair.write("XADD orders IDMP p a * n 1");
    pair.pass(200_000);
    let id = format!("{}-0", pair.primary.now_ms);
    pair.write("XADD orders IDMP p b * n 2");
    pair.write(&format!("XIDMPRECORD orders p a {id}"));
    assert_eq!(pair.write("XADD orders IDMP p a * n 3"), Value::bulk(id));
}

#[test]
fn a_trim_of_acknowledged_entries_stops_where_the_primary_stopped() {
    let mut pair = Pair::new();
    pair.write("CONFIG SET stream-node-max-entries 3");
    for id in 1..=6 {
        pair.write(&format!("XADD jobs {id} n 1"));
    }
    pair.write("XGROUP CREATE jobs g 0");
    pair.write("XREADGROUP GROUP g worker STREAMS jobs >");
    pair.write("XACK jobs g 3 4 5 6");
    assert_eq!(pair.write("XTRIM jobs MAXLEN 4 ACKED"), Value::Integer(1));
}

#[test]
fn a_snapshot_for_valkey_loads_with_a_stream_that_valkey_lacks() {
    let mut pair = Pair::new();
    pair.write("CONFIG SET rdb-family valkey");
    pair.write("HSETEX session EX 60 FIELDS 1 user ann");
    pair.write("XADD orders IDMP p a * n 1");
    pair.primary.start_snapshot(BaseFormat::Rdb);
    let mut restarted = TestNode::new(Params::default(), 3);
    let loaded = restarted.load(
        &Scratch::new("valkey"),
        &pair.primary.finish_snapshot(),
        b"",
    );
    assert_eq!(loaded, Ok(()));
    assert_eq!(restarted.digests(0), pair.primary.digests(0));
}

#[test]
fn a_replica_forgets_idle_producers() {
    let mut pair = Pair::new();
    for producer in 0..1000 {
        pair.write(&format!("XADD orders IDMP {producer} a MAXLEN 1 * n 1"));
        if producer % 10 == 0 {
            pair.pass(200_000);
        }
    }
    let usage = pair.replica.line("MEMORY USAGE orders");
    assert!(matches!(usage, Value::Integer(..20_000)), "{usage:?}");
}

#[test]
fn a_high_limit_of_idempotent_ids_is_journalled_as_earlier_releases_accept_it() {
    for (bytes, limit) in [(10, 20_000), (2_000_000, 10_000)] {
        let mut pair = Pair::new();
        pair.write("CONFIG SET stream-idmp-maxsize 20000");
        pair.write(&format!("XADD orders * n {}", "x".repeat(bytes)));
        pair.write("EXPIRE orders 100");
        pair.primary.line("XADD orders IDMP p a * n 1");
        let journal = pair.primary.take_journal();
        assert!(journal.len() < 1000);
        assert!(!String::from_utf8_lossy(&journal).contains("\n20000\r"));
        pair.replica.apply_stream(&journal).expect("a replay");
        pair.write("XADD orders * n 2");
        let info = pair.replica.line("XINFO STREAM orders").elements();
        assert!(info.expect("fields").contains(&Value::Integer(limit)));
    }
}

#[test]
fn counting_on_a_replica_leaves_the_hyperloglog_unchanged() {
    let mut pair = Pair::new();
    pair.write("PFADD visitors ann bob");
    assert_eq!(pair.replica.line("PFCOUNT visitors"), Value::Integer(2));
    assert_eq!(
        pair.replica.line("GET visitors"),
        pair.write("GET visitors")
    );
}

#[test]
fn commands_on_one_element_do_not_process_all_expired_ones() {
    let mut pair = Pair::new();
    for element in 0..1200 {
        for line in [
            format!("SADDEX s PX 20 MEMBERS 1 {element}"),
            format!("HSETEX h:live PX 20 FIELDS 1 {element} v"),
            format!("ZADD z 1 {element}"),
            format!("ZPEXPIRE z 20 MEMBERS 1 {element}"),
        ] {
            pair.primary.line(&line);
        }
    }
    pair.write("SADD s live");
    pair.write("RPUSH list live");
    let usage = pair.replica.line("MEMORY USAGE z");
    pair.pass(20);
    assert_eq!(
        pair.replica.line("ZSCORE z 1"),
        pair.replica.line("GET missing")
    );
    assert_eq!(pair.replica.line("MEMORY USAGE z"), usage);
    assert_eq!(pair.write("SPOP s"), Value::bulk("live"));
    pair.write("SORT list BY nosort GET h:*->1 STORE sorted");
    pair.write("MGET z");
    assert_eq!(pair.write("EXISTS s h:live z"), Value::Integer(3));
}

#[test]
fn a_damaged_argument_is_not_taken_for_a_conflict() {
    let dir = Scratch::new("damaged");
    for (line, loads) in [
        ("INCRBY text 10", true),
        ("INCRBY number 1O", false),
        ("SET text v PXAT 17x9", false),
        ("ZADD z PXAT 99 1 a", false),
        ("SETBIT text x 1", false),
    ] {
        let mut aof = Vec::new();
        for request in ["SET text v", line] {
            let words = Vec::from_iter(request.split(' ').map(str::as_bytes));
            write_request(words.into_iter(), &mut aof);
        }
        let result = TestNode::new(Params::default(), 1).load(&dir, b"", &aof);
        assert_eq!(result.is_ok(), loads, "{line}: {result:?}");
    }
}

#[test]
fn a_replica_with_a_lower_string_limit_applies_longer_strings() {
    let mut pair = Pair::new();
    assert_eq!(
        pair.replica.line("CONFIG SET proto-max-bulk-len 1mb"),
        Value::ok()
    );
    pair.write("SETRANGE long 2000000 x");
    pair.write("APPEND long x");
    pair.write("SETBIT long 17000000 1");
    pair.write("BITFIELD long SET u8 #2200000 1");
}

#[test]
fn a_hyperloglog_has_the_encoding_that_the_primary_chose() {
    let mut pair = Pair::new();
    pair.write("CONFIG SET hll-sparse-max-bytes 4000");
    for element in 0..3000 {
        pair.write(&format!("PFADD visitors {element}"));
    }
    assert_eq!(pair.replica.line("STRLEN visitors"), Value::Integer(12_304));
}

/// The replica's clock is ahead, so it keeps receiving writes to members that it hides.
#[test]
fn nodes_that_keep_expired_members_of_a_sorted_set_do_not_return_them() {
    for seed in crate::seeds(1).take(12) {
        let mut rng = Rng::new(seed);
        let mut pair = Pair::new();
        let mut reference = TestNode::new(Params::default(), 3);
        let size = [5, 60, 600][seed as usize % 3];
        let ahead_ms = *pick(&[5, 40, 90], &mut rng);
        pair.replica.now_ms += ahead_ms;
        for _ in 0..60 {
            for line in random_zset_writes(size, &mut rng) {
                pair.write(&line);
            }
            pair.pass(rng.below(4) as i64);
            let Value::Bulk(payload) = pair.write("DUMP z") else {
                continue;
            };
            reference.run(&vec![
                b"RESTORE".into(),
                b"z".into(),
                b"0".into(),
                payload,
                b"REPLACE".into(),
            ]);
            reference.now_ms = pair.replica.now_ms;
            pair.primary.now_ms += ahead_ms;
            for line in zset_reads(size, &mut rng) {
                let expected = reference.line(&line);
                assert_eq!(
                    pair.replica.line(&line),
                    expected,
                    "seed {seed}, replica: {line}"
                );
                pair.primary.pause_writes();
                assert_eq!(
                    pair.primary.line(&line),
                    expected,
                    "seed {seed}, paused primary: {line}"
                );
            }
            assert_eq!(
                pair.primary.take_journal(),
                b"",
                "a paused primary has written"
            );
            pair.primary.now_ms -= ahead_ms;
        }
    }
}

fn random_zset_writes(size: usize, rng: &mut Rng) -> Vec<String> {
    let first = rng.below(size);
    let members = first..size.min(first + 1 + rng.below(size));
    let names: String = members.clone().map(|member| format!(" {member}")).collect();
    let pairs: String = members
        .clone()
        .map(|member| format!(" {} {member}", member / 3))
        .collect();
    let mut lines = vec![
        format!("ZADD z NX{pairs}"),
        format!(
            "ZPEXPIRE z {} MEMBERS {}{names}",
            1 + rng.below(100),
            members.len()
        ),
        format!("ZINCRBY z 2 {}", rng.below(size)),
        format!("ZADD z 1 {}", rng.below(size)),
        format!("ZPERSIST z MEMBERS 1 {}", rng.below(size)),
        format!("ZREMRANGEBYRANK z {first} {}", first + 1),
    ];
    lines.retain(|_| rng.below(2) == 0);
    lines
}

fn zset_reads(size: usize, rng: &mut Rng) -> Vec<String> {
    let member = rng.below(size);
    let low = rng.below(size) / 3;
    vec![
        "ZCARD z".into(),
        "ZRANGE z 0 -1 WITHSCORES".into(),
        "ZRANDMEMBER z 1000".into(),
        "ZUNION 1 z".into(),
        "ZINTERCARD 2 z z".into(),
        "SORT_RO z".into(),
        "GEOSEARCH z FROMLONLAT -179.99 -85.05 BYRADIUS 50 KM".into(),
        format!("ZREVRANGE z {low} {member}"),
        format!("ZRANGE z {low} +inf BYSCORE LIMIT 1 5"),
        format!("ZCOUNT z ({low} {member}"),
        format!("ZRANK z {member}"),
        format!("ZREVRANK z {member}"),
        format!("ZMSCORE z {member} {low}"),
        format!("ZPTTL z MEMBERS 1 {member}"),
        format!("ZSCAN z 0 MATCH {member} COUNT 10000"),
    ]
}
