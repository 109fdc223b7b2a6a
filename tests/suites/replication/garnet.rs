//! ETags and the TTLs of sorted set members reach replicas and files, whichever command changes them.

use almandine_storage::Rng;
use almandine_tests::process::{ServerProcess, TestNode, wait_until};

use crate::replication::fixture::{TIMEOUT, field, replicate_from};

/// `S` is a string key, `Z` a sorted set key and `N` a small number.
const WRITES: &str = "SETWITHETAG S N;SETIFMATCH S N N;SETIFGREATER S N N EX 9000;DELIFGREATER S N;SET S N;INCR S;\
    INCRBYFLOAT S N;INCREX S;APPEND S N;SETBIT S N 0;BITFIELD S SET u1 N 0;BITOP ONE S S S;BITOP OR S S;MSET S N S N;\
    RENAME S S;COPY S S REPLACE;GETSET S N;ZADD Z N N N N N N;ZADD Z XX GT N N;ZINCRBY Z N N;ZPOPMIN Z;ZCARD Z;\
    ZPEXPIRE Z 1 MEMBERS 2 N N;ZEXPIRE Z 9000 MEMBERS 2 N N;ZPERSIST Z MEMBERS 1 N;ZUNIONSTORE Z 2 Z Z;RENAME Z Z;\
    ZREMRANGEBYRANK Z 1 1;ZRANGESTORE Z Z 0 N;COPY Z Z REPLACE;ZCOLLECT Z;ZADD S N N";

fn write(node: &ServerProcess, rng: &mut Rng) {
    let (mut client, writes) = (node.client(), Vec::from_iter(WRITES.split(';')));
    for _ in 0..3000 {
        let words = writes[rng.below(writes.len())]
            .split(' ')
            .map(|word| match word {
                "S" | "Z" => format!("{word}{}", rng.below(20)),
                "N" => rng.below(8).to_string(),
                _ => word.to_owned(),
            });
        client.call(&Vec::from_iter(words)).expect("a reply");
    }
}

#[test]
fn etags_and_member_ttls_survive_replication_and_both_forms_of_files() {
    let mut rng = Rng::new(almandine_tests::seed());
    let digest = |node: &ServerProcess| {
        node.client()
            .line("DEBUG DIGEST")
            .ok()
            .filter(|it| !it.is_error())
    };
    for (preamble, packed) in [("yes", "3"), ("no", "128")] {
        let args = [
            "--appendonly",
            "yes",
            "--aof-use-rdb-preamble",
            preamble,
            "--zset-max-listpack-entries",
            packed,
        ];
        let (mut primary, mut replica) = (TestNode::start_with(&args), TestNode::start());
        primary.allow_lost_links();
        replica.allow_lost_links();
        write(&primary, &mut rng);
        replicate_from(&replica, primary.address());
        write(&primary, &mut rng);
        let mut client = primary.client();
        client.line("BGREWRITEAOF").expect("a reply");
        assert!(wait_until(TIMEOUT, || field(
            &mut client,
            "aof_rewrite_in_progress"
        ) == "0"));
        let are_equal = |primary: &ServerProcess| {
            wait_until(TIMEOUT, || {
                digest(primary).is_some_and(|it| Some(it) == digest(&replica))
            })
        };
        assert!(are_equal(&primary));
        assert_eq!(field(&mut client, "sync_full"), "1");
        replica.client().line("REPLICAOF NO ONE").expect("a reply");
        primary.restart(&[]);
        assert!(are_equal(&primary));
    }
}

#[test]
fn a_replay_cannot_set_a_member_ttl_that_no_snapshot_can_hold() {
    let node = TestNode::start();
    let mut client = node.client();
    let mut fails = |line| client.line(line).expect("a reply").is_error();
    assert!(!fails("ZADD z 1 m"));
    assert!(!fails(
        "BACKUP REPLAY ZPEXPIREAT z 70368744177663 MEMBERS 1 m"
    ));
    assert!(fails(
        "BACKUP REPLAY ZPEXPIREAT z 70368744177664 MEMBERS 1 m"
    ));
    assert!(!fails("DEBUG RELOAD"));
}

#[test]
fn commitaof_fsyncs_the_writes_of_other_clients() {
    let node = TestNode::start_with(&["--appendonly", "yes", "--appendfsync", "no"]);
    let mut writer = node.client();
    writer.line("SET k v").expect("a reply");
    let mut is_synced =
        || writer.line("WAITAOF 0 0 0").unwrap().elements().unwrap()[0].integer() == Some(1);
    let commit = || node.client().line("COMMITAOF").unwrap().text().unwrap();
    assert!(!is_synced());
    assert_eq!(commit(), "AOF file committed");
    assert!(is_synced());
    writer.line("CONFIG SET appendonly no").expect("a reply");
    assert_eq!(commit(), "ERR COMMITAOF needs appendonly yes");
}
