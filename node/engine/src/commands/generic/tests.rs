//! Tests of propagation and notifications for generic key commands. Tests against recorded sessions cover the replies.

use crate::commands::testing::Fixture;

#[test]
fn side_effects_match_redis() {
    let mut fixture = Fixture::new();
    fixture.run("RPUSH l 2 1");
    for (line, expected) in [
        ("MSET a 1 b 2 c 3", "3 | set a, set b, set c"),
        ("DEL a nokey b", "2 | del a, del b"),
        ("UNLINK a c", "1 | del c"),
        ("DEL nokey", "0 | "),
        ("SET a v", "1 | set a"),
        ("COPY a b", "1 | copy_to b"),
        ("COPY a b", "0 | "),
        ("COPY a b REPLACE", "1 | copy_to b"),
        ("COPY a b DB 1", "1 | copy_to b"),
        ("MOVE a 1", "1 | move_from a, move_to a"),
        ("MOVE b 1", "0 | "),
        ("RENAME a b", "0 | "),
        ("RENAME b b", "0 | "),
        ("RENAMENX b b", "0 | "),
        ("SET a v", "1 | set a"),
        ("RENAME a b", "1 | rename_from a, rename_to b"),
        ("SET a v", "1 | set a"),
        ("RENAMENX a b", "0 | "),
        ("RENAMENX a c", "1 | rename_from a, rename_to c"),
        ("TOUCH c", "0 | "),
        ("EXPIRE c 100", "1 | expire c | PEXPIREAT c 1000000100000"),
        ("PEXPIRE c 100", "1 | expire c | PEXPIREAT c 1000000000100"),
        (
            "EXPIREAT c 4000000000",
            "1 | expire c | PEXPIREAT c 4000000000000",
        ),
        (
            "PEXPIREAT c 4000000000000",
            "1 | expire c | PEXPIREAT c 4000000000000",
        ),
        ("PEXPIREAT c 4000000000000 NX", "0 | "),
        ("PERSIST c", "1 | persist c"),
        ("PERSIST c", "0 | "),
        ("EXPIRE c -1", "1 | del c | DEL c"),
        ("EXPIRE c -1", "0 | "),
        ("SET c v", "1 | set c"),
        ("PEXPIREAT c 1", "1 | del c | DEL c"),
        ("SORT l STORE d", "2 | sortstore d"),
        ("SORT l", "0 | "),
        ("SORT nokey STORE d", "1 | del d"),
        ("SORT nokey STORE d", "0 | "),
        ("EXPIRE l 100 XX", "0 | "),
    ] {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

#[test]
fn a_key_is_idle_until_it_is_used() {
    let mut fixture = Fixture::new();
    let mut idle_after = |line: &str| {
        fixture.run("SET k 1");
        fixture.now_ms += 5_000;
        fixture.run(line);
        fixture.run("OBJECT IDLETIME k")
    };
    let non_touching = [
        "EXISTS k",
        "TYPE k",
        "TTL k",
        "OBJECT IDLETIME k",
        "KEYS k",
        "SCAN 0",
        "RANDOMKEY",
        "WATCH k",
    ];
    for line in non_touching {
        assert_eq!(idle_after(line), ":5\r\n", "{line}");
    }
    let touching = [
        "TOUCH k",
        "GET k",
        "INCR k",
        "APPEND k 1",
        "EXPIRE k 100",
        "EXPIRE k 100 XX",
        "PERSIST k",
        "SET k 1 NX",
        "SET k 1 XX",
        "SETNX k 1",
        "RENAME k k",
        "COPY k other",
        "LLEN k",
    ];
    for line in touching {
        assert_eq!(idle_after(line), ":0\r\n", "{line}");
    }
}
