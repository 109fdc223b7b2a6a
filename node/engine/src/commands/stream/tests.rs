//! Tests of behaviour that transcripts cannot cover: propagation and timing.

use super::super::testing::Bench;

fn filled(lines: &[&str]) -> Bench {
    let mut bench = Bench::new();
    for line in lines {
        let reply = bench.run(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    bench
}

#[test]
fn replicas_are_told_the_id_and_how_far_was_trimmed() {
    let mut bench = filled(&["XADD s 1-1 a 1"]);
    bench.thresholds.stream_node_max_entries = 2;
    for (line, expected) in [
        ("XADD s 5-5 a 1", "1 | xadd s"),
        ("XADD s * a 1", "1 | xadd s | XADD s 1000000000000-0 a 1"),
        (
            "XADD s 1000000000000-* a 1",
            "1 | xadd s | XADD s 1000000000000-1 a 1",
        ),
        (
            "XADD s MAXLEN ~ 3 LIMIT 100 * a 1",
            "1 | xadd s, xtrim s | XADD s MAXLEN = 3 1000000000000-2 a 1",
        ),
        ("XTRIM s MAXLEN ~ 3", "0 | "),
        ("XTRIM s MAXLEN 2", "1 | xtrim s"),
        (
            "XTRIM s MINID ~ 1000000000000-2",
            "1 | xtrim s | XTRIM s MINID = 1000000000000-2",
        ),
        ("XADD s NOMKSTREAM 1000000000000-9 a 1", "1 | xadd s"),
        (
            "XADD s IDMP p i * a 1",
            "1 | xadd s | XADD s IDMP p i 1000000000000-10 a 1",
        ),
        ("XADD s IDMP p i * a 1", "0 | "),
    ] {
        assert_eq!(bench.told(line), expected, "{line}");
    }
}

#[test]
fn replicas_are_told_what_each_consumer_has_got() {
    let mut bench = filled(&["XADD s 1-1 a 1", "XADD s 1-2 a 2", "XGROUP CREATE s g 0"]);
    for (line, expected) in [
        (
            "XREADGROUP GROUP g c COUNT 1 STREAMS s >",
            "2 | xgroup-createconsumer s | XCLAIM s g c 0 1-1 TIME 1000000000000 RETRYCOUNT 1 JUSTID FORCE LASTID 1-1 \
             | XGROUP SETID s g 1-1 ENTRIESREAD 1",
        ),
        (
            "XREADGROUP GROUP g c STREAMS s 0",
            "1 |  | XCLAIM s g c 0 1-1 TIME 1000000000000",
        ),
        (
            "XREADGROUP GROUP g d NOACK STREAMS s >",
            "2 | xgroup-createconsumer s | XGROUP SETID s g 1-2 ENTRIESREAD 2 | XGROUP CREATECONSUMER s g d",
        ),
        ("XREADGROUP GROUP g d STREAMS s >", "0 | "),
        (
            "XREADGROUP GROUP g e STREAMS s >",
            "1 | xgroup-createconsumer s | XGROUP CREATECONSUMER s g e",
        ),
        (
            "XCLAIM s g d 0 1-1 1-2 RETRYCOUNT 7",
            "1 |  | XCLAIM s g d 0 1-1 TIME 1000000000000 RETRYCOUNT 7 JUSTID",
        ),
        (
            "XAUTOCLAIM s g e 0 0 JUSTID",
            "1 |  | XCLAIM s g e 0 1-1 TIME 1000000000000 JUSTID",
        ),
        ("XDEL s 1-1", "1 | xdel s"),
        ("XAUTOCLAIM s g e 0 0", "1 |  | XACK s g 1-1"),
        ("XACK s g 1-1", "0 | "),
        (
            "XGROUP CREATE s h 0 ENTRIESREAD 9",
            "1 | xgroup-create s | XGROUP CREATE s h 0 ENTRIESREAD 2",
        ),
        ("XGROUP SETID s h $ ENTRIESREAD 1", "1 | xgroup-setid s"),
    ] {
        assert_eq!(bench.told(line), expected, "{line}");
    }
}

/// Replaying the journal without a clock must produce the same stream.
#[test]
fn what_is_journalled_makes_the_same_groups() {
    let mut bench = Bench::new();
    let mut replica = Bench::new();
    replica.now_ms = 0;
    for line in [
        "XADD s 1-1 a 1",
        "XADD s * b 2",
        "XADD s MAXLEN ~ 100 * c 3",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c COUNT 2 STREAMS s >",
        "XREADGROUP GROUP g c STREAMS s 0",
        "XREADGROUP GROUP g d CLAIM 0 COUNT 3 STREAMS s >",
        "XNACK s g FAIL IDS 1 1-1",
        "XCLAIM s g e 0 1-1",
        "XADD s IDMPAUTO p * a 1",
        "XADD s IDMPAUTO p * a 1",
        "XDEL s 1-1",
        "XAUTOCLAIM s g f 0 0 COUNT 1",
        "XADD s MINID ~ 5 * d 4",
    ] {
        bench.told(line);
        let instead = bench.journalled();
        if instead.is_empty() && bench.changes.dirty > 0 {
            replica.run(line);
        }
        for command in instead {
            let reply = replica.request(&command);
            assert_ne!(reply.first(), Some(&b'-'), "{line}");
        }
        // Exclude consumer seen times, which depend on each node's clock.
        let shown = |bench: &mut Bench| {
            let pending = bench.run("XPENDING s g - + 100 ");
            let full = bench.run("XRANGE s - +");
            let groups = bench.run("XINFO GROUPS s");
            format!("{full}{groups}{}", pending.matches('*').count())
        };
        assert_eq!(shown(&mut replica), shown(&mut bench), "{line}");
    }
}

#[test]
fn what_old_primaries_let_pass_is_followed() {
    let mut bench = filled(&["XADD s 5-5 a 1", "XDEL s 5-5"]);
    let refused = bench.run("XSETID s 1-1");
    assert!(refused.starts_with("-ERR"), "{refused}");
    bench.now_ms = 0;
    assert_eq!(bench.run("XSETID s 1-1"), "+OK\r\n");
}

#[test]
fn a_group_waits_until_an_entry_can_be_taken_over() {
    let mut bench = filled(&[
        "XADD s 1-1 a 1",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
    ]);
    bench.now_ms += 30;
    bench.run("XREADGROUP GROUP g d BLOCK 0 CLAIM 100 STREAMS s >");
    let wait = bench.waiting.take().expect("it waits");
    assert_eq!(wait.again_ms(), Some(1_000_000_000_100));
    bench.now_ms += 70;
    let reply = bench.run("XREADGROUP GROUP g d BLOCK 0 CLAIM 100 STREAMS s >");
    assert!(reply.contains(":100\r\n:1\r\n"), "{reply}");
    assert!(bench.waiting.is_none());
}

#[test]
fn producers_add_an_entry_once_until_its_name_is_forgotten() {
    let mut bench = filled(&["XADD s IDMP p i * a 1", "XADD s IDMP p i * a 2"]);
    assert_eq!(bench.run("XLEN s"), ":1\r\n");
    bench.now_ms += 100_000;
    bench.run("XADD s IDMP p i * a 3");
    assert_eq!(bench.run("XLEN s"), ":2\r\n");
    let same = bench.run("XADD s IDMPAUTO p * a 1 b 2");
    assert_eq!(bench.run("XADD s IDMPAUTO p * b 2 a 1"), same);
    assert_ne!(bench.run("XADD s IDMPAUTO p * b 2 a 1 a 1"), same);
}
