//! Tests of propagation and notifications for HyperLogLog commands. Tests against recorded sessions cover the replies.

use almandine_engine::commands::testing::Fixture;

#[test]
fn side_effects_match_redis() {
    let mut fixture = Fixture::new();
    for (line, expected) in [
        ("PFADD h", "1 | pfadd h"),
        ("PFADD h", "0 | "),
        ("PFADD h a b a", "2 | pfadd h"),
        ("PFADD h a", "0 | "),
        ("PFCOUNT h", "1 | "),
        ("PFCOUNT h", "0 | "),
        ("PFCOUNT h nokey", "0 | "),
        ("PFADD new a b", "3 | pfadd new"),
        ("PFMERGE h new", "1 | pfadd h"),
        ("PFMERGE h", "1 | pfadd h"),
        ("PFDEBUG DECODE h", "0 | "),
        ("PFDEBUG GETREG h", "1 | "),
        ("PFDEBUG TODENSE h", "0 | "),
        ("PFDEBUG TODENSE new", "1 | "),
        ("PFSELFTEST", "0 | "),
    ] {
        assert_eq!(fixture.side_effects(line), expected, "{line}");
    }
}

/// PFCOUNT caches its result in the value, so it must invalidate WATCH.
#[test]
fn caching_cardinality_touches_key() {
    let mut fixture = Fixture::new();
    fixture.run("PFADD h a");
    fixture.changes.watched = true;
    fixture.run("PFCOUNT h");
    assert_eq!(fixture.changes.touched, [(0, b"h".to_vec())]);
    fixture.run("PFCOUNT h");
    assert!(fixture.changes.touched.is_empty());
}

#[test]
fn corrupt_value_is_left_unchanged() {
    let mut fixture = Fixture::new();
    let damaged = r#"SET h "HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\x7f\x00""#;
    let error = "-INVALIDOBJ Corrupted HLL object detected\r\n";
    fixture.run(damaged);
    let before = fixture.run("GET h");
    let many = (0..2000).map(|i| format!(" {i}")).collect::<String>();
    assert_eq!(fixture.run(&format!("PFADD h{many}")), error);
    assert_eq!(fixture.changes.dirty, 0);
    assert_eq!(fixture.run("GET h"), before);
    for line in [
        "PFCOUNT h",
        "PFCOUNT h n",
        "PFMERGE n h",
        "PFDEBUG TODENSE h",
    ] {
        assert_eq!(fixture.run(line), error, "{line}");
    }
}
