use crate::commands::testing::Bench;

/// Adds `count` elements to the set `v`.
fn fill(bench: &mut Bench, count: usize) {
    for n in 0..count {
        let reply = bench.run(&format!(
            "VADD v VALUES 2 {n} 1 e{n} EF 4 SETATTR {{\"n\":{n}}}"
        ));
        assert_eq!(reply, ":1\r\n");
    }
}

#[test]
fn what_is_journalled_makes_a_replica_equal() {
    let mut bench = Bench::new();
    assert_eq!(bench.told("VADD v VALUES 2 1 1 a CAS"), "1 | ");
    // Unlike in Redis, updating an existing element's vector is propagated.
    assert_eq!(bench.told("VADD v VALUES 2 1 2 a"), "1 | ");
    assert_eq!(bench.told("VSETATTR v a {}"), "1 | ");
    assert_eq!(bench.told("VSETATTR v b {}"), "0 | ");
    assert_eq!(bench.told("VREM v b"), "0 | ");
    assert_eq!(bench.told("VREM v a"), "1 | ");
    assert_eq!(bench.run("EXISTS v"), ":0\r\n");
}

#[test]
fn a_search_that_takes_long_rests() {
    let mut bench = Bench::new();
    fill(&mut bench, 200);
    // Make the filter expensive by comparing long strings for each element.
    let text = "x".repeat(1 << 17);
    let line = format!("VSIM v ELE e7 COUNT 1 TRUTH FILTER \"'{text}' == '{text}' and .n == 9\"");
    let (mut turns, mut reply) = (0, String::new());
    while reply.is_empty() {
        bench.waiting = None;
        reply = bench.run(&line);
        assert_eq!(bench.waiting.is_some(), reply.is_empty());
        turns += 1;
        if turns == 1 {
            // The search is suspended, so other clients could modify the set now.
            assert_eq!(bench.others.searches.next(), Some(1));
        }
    }
    assert_eq!(reply, "*1\r\n$2\r\ne9\r\n");
    assert!(turns > 2, "{turns}");
    assert_eq!(bench.others.searches.next(), None);
    bench.run(&line);
    bench.run("DEL v");
    assert_eq!(bench.run(&line), "*0\r\n");
    assert_eq!(bench.others.searches.next(), None);
}
