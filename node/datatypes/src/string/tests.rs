//! Tests of propagation and notifications for string commands. Tests against recorded sessions cover the replies.

use almandine_engine::commands::testing::Fixture;

/// Commands to run in order on one dataset, with their expected side effects.
const CASES: &[(&str, &str)] = &[
    ("SET s v", "1 | set s"),
    (
        "SET s v EXAT 4000000000",
        "1 | set s, expire s | SET s v PXAT 4000000000000",
    ),
    (
        "SET s v EX 100",
        "1 | set s, expire s | SET s v PXAT 1000000100000",
    ),
    ("SET s w KEEPTTL", "1 | set s"),
    ("SET s w XX GET", "1 | set s"),
    ("SET s w NX", "0 | "),
    ("SET s w NX GET", "0 | "),
    (
        "SET n w NX PX 5",
        "1 | set n, expire n | SET n w PXAT 1000000000005",
    ),
    ("SET n w EXAT 1", "1 | del n | DEL n"),
    ("SET n w EXAT 1", "0 | "),
    ("SET s v", "1 | set s"),
    ("SETNX s w", "0 | "),
    ("SETNX t w", "1 | set t"),
    (
        "SETEX s 100 v",
        "1 | set s, expire s | SET s v PXAT 1000000100000",
    ),
    (
        "PSETEX s 100 v",
        "1 | set s, expire s | SET s v PXAT 1000000000100",
    ),
    ("GETSET s w", "1 | set s | SET s w"),
    ("GETDEL s", "1 | del s | DEL s"),
    ("GETDEL s", "0 | "),
    ("SET s v", "1 | set s"),
    ("GETEX s", "0 | "),
    ("GETEX s PERSIST", "0 | "),
    ("GETEX s EX 100", "1 | expire s | PEXPIREAT s 1000000100000"),
    (
        "GETEX s PXAT 4000000000000",
        "1 | expire s | PEXPIREAT s 4000000000000",
    ),
    ("GETEX s PERSIST", "1 | persist s | PERSIST s"),
    ("GETEX s EXAT 1", "1 | del s | DEL s"),
    ("GETEX s EX 10", "0 | "),
    ("APPEND a 1", "1 | append a"),
    ("APPEND a \"\"", "1 | append a"),
    ("APPEND nokey \"\"", "1 | append nokey"),
    ("SETRANGE a 1 x", "1 | setrange a"),
    ("SETRANGE a 1 \"\"", "0 | "),
    ("SETRANGE new 1 \"\"", "0 | "),
    ("SETRANGE new 1 x", "1 | setrange new"),
    ("INCR i", "1 | incrby i"),
    ("INCRBY i 0", "1 | incrby i"),
    ("INCRBY i x", "0 | "),
    ("DECR i", "1 | incrby i"),
    ("DECRBY i 5", "1 | incrby i"),
    (
        "INCRBYFLOAT i 1.5",
        "1 | incrbyfloat i | SET i -3.5 KEEPTTL",
    ),
    (
        "INCRBYFLOAT fresh 1e3",
        "1 | incrbyfloat fresh | SET fresh 1000 KEEPTTL",
    ),
    ("MSET a 1 b 2", "2 | set a, set b"),
    ("MSET a 1 a 2", "2 | set a, set a"),
    ("MSETNX a 1 c 2", "0 | "),
    ("MSETNX c 1 d 2", "2 | set c, set d"),
    ("RPUSH l x", "1 | rpush l"),
    ("SET l v", "1 | set l"),
];

#[test]
fn side_effects_match_redis() {
    let mut fixture = Fixture::new();
    for (line, expected) in CASES.iter().copied() {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

/// Replicas and the AOF must receive only commands that older servers understand.
#[test]
fn newer_commands_propagate_as_set_or_del() {
    let mut fixture = Fixture::new();
    for (line, expected) in [
        ("SET s v", "1 | set s"),
        ("SET s w IFEQ x", "0 | "),
        ("SET s w IFEQ v", "1 | set s | SET s w"),
        ("SET s x IFEQ w KEEPTTL", "1 | set s | SET s x KEEPTTL"),
        (
            "SET s y IFEQ x EX 100",
            "1 | set s, expire s | SET s y PXAT 1000000100000",
        ),
        ("SET s y IFNE y", "0 | "),
        ("SET s z IFNE x", "1 | set s | SET s z"),
        ("SET s y IFDEQ 0000000000000000", "0 | "),
        ("SET s y IFDNE 0000000000000000", "1 | set s | SET s y"),
        ("SET s y IFEQ y EXAT 1", "1 | del s | DEL s"),
        ("SET s y", "1 | set s"),
        ("DELIFEQ s w", "0 | "),
        ("DELIFEQ s y", "1 | del s | DEL s"),
        ("DELIFEQ s y", "0 | "),
        ("SET s y", "1 | set s"),
        ("DELEX s IFEQ z", "0 | "),
        ("DELEX s IFEQ y", "1 | del s | DEL s"),
        ("DELEX s", "0 | "),
        ("SADD t x", "1 | sadd t"),
        ("DELEX t", "1 | del t | DEL t"),
        ("MSETEX 2 a 1 b 2", "2 | set a, set b | SET a 1 | SET b 2"),
        ("MSETEX 2 a 1 b 2 NX", "0 | "),
        (
            "MSETEX 2 c 1 d 2 NX EX 100",
            "2 | expire c, set c, expire d, set d | SET c 1 PXAT 1000000100000 | SET d 2 PXAT 1000000100000",
        ),
        ("MSETEX 1 c 1 XX KEEPTTL", "1 | set c | SET c 1 KEEPTTL"),
    ] {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

/// The resulting value is propagated, regardless of the options.
#[test]
fn increx_propagates_its_result() {
    let mut fixture = Fixture::new();
    for (line, expected) in [
        ("INCREX i", "1 | incrby i | SET i 1 KEEPTTL"),
        ("INCREX i UBOUND 1 EX 100", "0 | "),
        (
            "INCREX i UBOUND 1 SATURATE",
            "1 | incrby i | SET i 1 KEEPTTL",
        ),
        (
            "INCREX i EX 100",
            "1 | incrby i, expire i | SET i 2 PXAT 1000000100000",
        ),
        ("INCREX i EX 200 ENX", "1 | incrby i | SET i 3 KEEPTTL"),
        ("INCREX i PERSIST", "1 | incrby i, persist i | SET i 4"),
        ("INCREX i PERSIST", "1 | incrby i | SET i 5"),
        (
            "INCREX i ENX PX 100 BYFLOAT 1.5",
            "1 | incrbyfloat i, expire i | SET i 6.5 PXAT 1000000000100",
        ),
        ("INCREX i BYINT 1", "0 | "),
        ("INCREX i BYFLOAT 1 EXAT 1", "1 | del i | DEL i"),
        ("INCREX i EXAT 1", "0 | "),
    ] {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}
