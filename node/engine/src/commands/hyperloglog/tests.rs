//! Tests of propagation and notifications for HyperLogLog commands. Transcript tests cover the replies.

use crate::commands::testing::Bench;

#[test]
fn changes_are_told_as_redis_tells_them() {
    let mut bench = Bench::new();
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
        assert_eq!(bench.told(line), expected, "{line}");
    }
}

/// PFCOUNT caches its result in the value, so it must invalidate WATCH.
#[test]
fn a_cardinality_that_is_remembered_is_a_change_of_the_key() {
    let mut bench = Bench::new();
    bench.run("PFADD h a");
    bench.changes.watched = true;
    bench.run("PFCOUNT h");
    assert_eq!(bench.changes.touched, [(0, b"h".to_vec())]);
    bench.run("PFCOUNT h");
    assert!(bench.changes.touched.is_empty());
}

#[test]
fn a_value_that_is_refused_stays_as_it_was() {
    let mut bench = Bench::new();
    let damaged = r#"SET h "HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\x7f\x00""#;
    let refusal = "-INVALIDOBJ Corrupted HLL object detected\r\n";
    bench.run(damaged);
    let before = bench.run("GET h");
    let many = (0..2000).map(|i| format!(" {i}")).collect::<String>();
    assert_eq!(bench.run(&format!("PFADD h{many}")), refusal);
    assert_eq!(bench.changes.dirty, 0);
    assert_eq!(bench.run("GET h"), before);
    for line in [
        "PFCOUNT h",
        "PFCOUNT h n",
        "PFMERGE n h",
        "PFDEBUG TODENSE h",
    ] {
        assert_eq!(bench.run(line), refusal, "{line}");
    }
}
