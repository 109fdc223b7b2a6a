//! Tests of vector set commands.

use crate::commands::testing::Fixture;

/// Adds `count` elements to the set `v`.
fn fill(fixture: &mut Fixture, count: usize) {
    for n in 0..count {
        let reply = fixture.run(&format!(
            "VADD v VALUES 2 {n} 1 e{n} EF 4 SETATTR {{\"n\":{n}}}"
        ));
        assert_eq!(reply, ":1\r\n");
    }
}

#[test]
fn propagates_only_actual_changes() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.side_effects("VADD v VALUES 2 1 1 a CAS"), "1 | ");
    // Unlike in Redis, updating an existing element's vector is propagated.
    assert_eq!(fixture.side_effects("VADD v VALUES 2 1 2 a"), "1 | ");
    assert_eq!(fixture.side_effects("VSETATTR v a {}"), "1 | ");
    assert_eq!(fixture.side_effects("VSETATTR v b {}"), "0 | ");
    assert_eq!(fixture.side_effects("VREM v b"), "0 | ");
    assert_eq!(fixture.side_effects("VREM v a"), "1 | ");
    assert_eq!(fixture.run("EXISTS v"), ":0\r\n");
}

#[test]
fn long_search_yields() {
    let mut fixture = Fixture::new();
    fill(&mut fixture, 200);
    // Make the filter expensive by comparing long strings for each element.
    let text = "x".repeat(1 << 17);
    let line = format!("VSIM v ELE e7 COUNT 1 TRUTH FILTER \"'{text}' == '{text}' and .n == 9\"");
    let (mut slices, mut reply) = (0, String::new());
    while reply.is_empty() {
        fixture.waiting = None;
        reply = fixture.run(&line);
        assert_eq!(fixture.waiting.is_some(), reply.is_empty());
        slices += 1;
        if slices == 1 {
            // The search of client 1 is suspended, so other clients could modify the set now.
            assert_eq!(fixture.registries.vector_searches.next(), Some(1));
        }
    }
    assert_eq!(reply, "*1\r\n$2\r\ne9\r\n");
    assert!(slices > 2, "{slices}");
    assert_eq!(fixture.registries.vector_searches.next(), None);
    fixture.run(&line);
    fixture.run("DEL v");
    assert_eq!(fixture.run(&line), "*0\r\n");
    assert_eq!(fixture.registries.vector_searches.next(), None);
}
