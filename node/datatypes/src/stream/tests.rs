//! Tests of behaviour that recorded requests and replies cannot show: propagation and timing.

use almandine_engine::commands::testing::{Fixture, Origin};

fn fixture_with(lines: &[&str]) -> Fixture {
    let mut fixture = Fixture::new();
    for line in lines {
        let reply = fixture.run(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    fixture
}

#[test]
fn propagates_explicit_id_and_exact_trim() {
    let mut fixture = fixture_with(&["XADD s 1-1 a 1"]);
    fixture.thresholds.stream_node_max_entries = 2;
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
            "1 | xadd s | XCFGSET s IDMP-DURATION 100 IDMP-MAXSIZE 100 | XADD s IDMP p i 1000000000000-10 a 1",
        ),
        ("XADD s IDMP p i * a 1", "0 | "),
    ] {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

#[test]
fn propagates_consumer_deliveries() {
    let mut fixture = fixture_with(&["XADD s 1-1 a 1", "XADD s 1-2 a 2", "XGROUP CREATE s g 0"]);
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
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

/// Replaying the propagated commands, which run with `now_ms` 0, must produce the same stream.
#[test]
fn replay_reproduces_groups() {
    let mut fixture = Fixture::new();
    let mut replica = Fixture::new();
    (replica.now_ms, replica.origin) = (0, Origin::Primary);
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
        "XGROUP SETID s g 1000000000000-1 ENTRIESREAD 99",
        "XREADGROUP GROUP g c NOACK STREAMS s >",
    ] {
        fixture.side_effects(line);
        let rewritten = fixture.journalled();
        if rewritten.is_empty() && fixture.changes.dirty > 0 {
            replica.run(line);
        }
        for command in rewritten {
            let reply = replica.request(&command);
            assert_ne!(reply.first(), Some(&b'-'), "{line}");
        }
        // Exclude consumer seen times, which depend on each node's clock.
        let state = |fixture: &mut Fixture| {
            let pending = fixture.run("XPENDING s g - + 100 ");
            let full = fixture.run("XRANGE s - +");
            let groups = fixture.run("XINFO GROUPS s");
            format!("{full}{groups}{}", pending.matches('*').count())
        };
        assert_eq!(state(&mut replica), state(&mut fixture), "{line}");
    }
}

#[test]
fn replay_accepts_legacy_xsetid() {
    let mut fixture = fixture_with(&["XADD s 5-5 a 1", "XDEL s 5-5"]);
    let refused = fixture.run("XSETID s 1-1");
    assert!(refused.starts_with("-ERR"), "{refused}");
    (fixture.now_ms, fixture.origin) = (0, Origin::Primary);
    assert_eq!(fixture.run("XSETID s 1-1"), "+OK\r\n");
}

#[test]
fn xreadgroup_blocks_until_entry_is_claimable() {
    let mut fixture = fixture_with(&[
        "XADD s 1-1 a 1",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
    ]);
    fixture.now_ms += 30;
    fixture.run("XREADGROUP GROUP g d BLOCK 0 CLAIM 100 STREAMS s >");
    let wait = fixture.waiting.take().expect("client should be blocked");
    assert_eq!(wait.retry_ms(), Some(1_000_000_000_100));
    fixture.now_ms += 70;
    let reply = fixture.run("XREADGROUP GROUP g d BLOCK 0 CLAIM 100 STREAMS s >");
    assert!(reply.contains(":100\r\n:1\r\n"), "{reply}");
    assert!(fixture.waiting.is_none());
}

#[test]
fn idmp_deduplicates_until_id_expires() {
    let mut fixture = fixture_with(&["XADD s IDMP p i * a 1", "XADD s IDMP p i * a 2"]);
    assert_eq!(fixture.run("XLEN s"), ":1\r\n");
    fixture.now_ms += 100_000;
    fixture.run("XADD s IDMP p i * a 3");
    assert_eq!(fixture.run("XLEN s"), ":2\r\n");
    let same = fixture.run("XADD s IDMPAUTO p * a 1 b 2");
    assert_eq!(fixture.run("XADD s IDMPAUTO p * b 2 a 1"), same);
    assert_ne!(fixture.run("XADD s IDMPAUTO p * b 2 a 1 a 1"), same);
}
