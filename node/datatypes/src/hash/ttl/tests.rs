//! Tests of propagation and notifications for hash field TTLs. Tests against recorded sessions cover the replies.

use almandine_engine::commands::testing::Fixture;
use almandine_storage::Hash;

#[test]
fn side_effects_match_redis() {
    let mut fixture = Fixture::new();
    let at = fixture.now_ms + 100_000;
    for (line, expected) in [
        ("HSET h a 1 b 2 c 3 d 4", "4 | hset h"),
        (
            "HEXPIRE h 100 FIELDS 3 a b zz",
            "2 | hexpire h | HPEXPIREAT h AT FIELDS 2 a b",
        ),
        (
            "HEXPIRE h 100 NX FIELDS 2 a c",
            "1 | hexpire h | HPEXPIREAT h AT FIELDS 1 c",
        ),
        ("HEXPIRE h 100 NX FIELDS 2 a c", "0 | "),
        ("HEXPIRE h 0 FIELDS 2 a c", "2 | hdel h | HDEL h a c"),
        ("HEXPIRE h 0 FIELDS 2 a zz", "0 | "),
        ("HINCRBY h b 5", "1 | hincrby h"),
        (
            "HINCRBYFLOAT h b 1.5",
            "1 | hincrbyfloat h | HSETEX h KEEPTTL FIELDS 1 b 8.5",
        ),
        (
            "HPERSIST h FIELDS 2 b d",
            "1 | hpersist h | HPERSIST h FIELDS 1 b",
        ),
        ("HPERSIST h FIELDS 2 b d", "0 | "),
        ("HEXPIRE h 0 FIELDS 2 b d", "2 | hdel h, del h | HDEL h b d"),
        ("HSETEX h FIELDS 2 a 1 b 2", "2 | hset h | HSET h a 1 b 2"),
        (
            "HSETEX h FXX EX 100 FIELDS 2 a 1 b 2",
            "2 | hset h, hexpire h | HSETEX h PXAT AT FIELDS 2 a 1 b 2",
        ),
        (
            "HSETEX h KEEPTTL FIELDS 1 a 7",
            "1 | hset h | HSETEX h KEEPTTL FIELDS 1 a 7",
        ),
        ("HSETEX h FNX FIELDS 2 a 1 z 2", "0 | "),
        ("HSETEX none FXX FIELDS 1 a 1", "0 | "),
        ("HSETEX h NX FIELDS 1 a 1", "0 | "),
        (
            "HSETEX h PX 0 FIELDS 2 a 1 b 2",
            "4 | hset h, hdel h, del h | HDEL h a b",
        ),
        (
            "HSETEX h KEEPTTL FIELDS 2 a 1 b 2",
            "2 | hset h | HSET h a 1 b 2",
        ),
        ("HGETEX h FIELDS 2 a b", "0 | "),
        (
            "HGETEX h EX 100 FIELDS 3 a b zz",
            "2 | hexpire h | HPEXPIREAT h AT FIELDS 2 a b",
        ),
        (
            "HGETEX h PERSIST FIELDS 3 a b zz",
            "2 | hpersist h | HPERSIST h FIELDS 2 a b",
        ),
        ("HGETEX h PERSIST FIELDS 3 a b zz", "0 | "),
        ("HGETEX h PX 0 FIELDS 1 a", "1 | hdel h | HDEL h a"),
        ("HGETEX h PX 0 FIELDS 2 b b", "1 | hdel h, del h | HDEL h b"),
    ] {
        let expected = expected.replace("AT FIELDS", &format!("{at} FIELDS"));
        let expected = expected.replace("HPEXPIREAT h AT", &format!("HPEXPIREAT h {at}"));
        assert_eq!(fixture.side_effects(line), expected, "{line}");
        assert_eq!(
            fixture.dbs[0].field_expiry.len(),
            hashes_with_ttls(&mut fixture),
            "{line}"
        );
    }
}

/// Counts the hashes with field TTLs by inspecting the test's only key.
fn hashes_with_ttls(fixture: &mut Fixture) -> usize {
    let hash = fixture.dbs[0]
        .get_as::<Hash>(b"h")
        .expect("h should be a hash");
    usize::from(hash.is_some_and(|hash| hash.min_expiry().is_some()))
}

/// A command that accesses an expired field deletes it first, so the deletion is propagated before the command.
#[test]
fn fields_expire_lazily_on_access() {
    let mut fixture = Fixture::new();
    let mut run_expired = |line: &str, expected: &[&[u8]]| {
        fixture.run("DEL h");
        fixture.run("HSETEX h PX 5 FIELDS 3 a 1 b 2 c 3");
        fixture.run("HSET h lasting 1");
        fixture.now_ms += 5;
        let reply = fixture.run(line);
        let expired = fixture.dbs[0].events.drain_expired_fields();
        let fields = expired.iter().flat_map(|expired| &expired.fields);
        assert!(fields.eq(expected), "{line}: {expired:?}");
        reply
    };
    let none: &[&[u8]] = &[];
    assert_eq!(run_expired("HINCRBY h a 5", &[b"a"]), ":5\r\n");
    assert_eq!(run_expired("HSETNX h a 5", &[b"a"]), ":1\r\n");
    assert_eq!(run_expired("HMGET h b lasting a", &[b"b", b"a"]).len(), 21);
    assert_eq!(run_expired("HEXISTS h a", &[b"a"]), ":0\r\n");
    assert_eq!(run_expired("HSETEX h FNX FIELDS 1 a 1", &[b"a"]), ":1\r\n");
    assert_eq!(run_expired("HGETEX h FIELDS 1 a", &[b"a"]), "*1\r\n$-1\r\n");
    assert_eq!(
        run_expired("HGETDEL h FIELDS 1 a", &[b"a"]),
        "*1\r\n$-1\r\n"
    );
    // As in Redis, these commands do not trigger lazy expiry.
    assert_eq!(run_expired("HLEN h", none), ":4\r\n");
    assert_eq!(run_expired("HDEL h a", none), ":1\r\n");
    assert_eq!(run_expired("HSET h a 1", none), ":0\r\n");
    assert_eq!(
        run_expired("HGETALL h", none),
        "*2\r\n$7\r\nlasting\r\n$1\r\n1\r\n"
    );
    assert_eq!(
        run_expired("HTTL h FIELDS 2 a lasting", none),
        "*2\r\n:-2\r\n:-1\r\n"
    );
    assert_eq!(
        run_expired("HRANDFIELD h 9", &[b"c", b"b", b"a"]),
        "*1\r\n$7\r\nlasting\r\n"
    );
}
