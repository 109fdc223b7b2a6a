use almandine_engine::commands::testing::Fixture;
use almandine_storage::primitives::regex::Extent;
use almandine_storage::primitives::work::Budget;

use super::pattern::compile;

#[test]
fn patterns_follow_posix() {
    for (pattern, matching, non_matching) in [
        ("^foo", &["foo", "foo.bar"][..], &["Foo", "a foo"][..]),
        ("a|b", &["xa", "b"], &["c", ""]),
        ("(ab){2}$", &["abab", "xabab"], &["ab", "ababa"]),
        ("*a", &["a"], &["b"]),
        ("[]a-]", &["]", "a", "-"], &["b"]),
        ("[^[:digit:]]", &["a1"], &["12"]),
        (r"[\d]", &["\\", "d"], &["1"]),
        (r"\d+\.\d", &["1.5"], &["1x5"]),
        (r"\<bar\>", &["foo bar"], &["foobar"]),
        (r"\Qa*b\E$", &["a*b"], &["aab", "a*bc"]),
        (r"\x66\x{6f}o", &["foo"], &["fxo"]),
        ("a)}", &["a)}"], &["a"]),
        ("(?i)FOO", &["foo"], &["fo"]),
        ("a.b", &["a\nb", "a\0b"], &["ab"]),
        ("^.$", &["a"], &["\u{e9}"]),
        ("a+?b{1}{2}", &["aabb"], &["ab"]),
    ] {
        let mut expression =
            compile(pattern.as_bytes(), false, &mut Budget::default()).expect(pattern);
        for text in matching {
            assert!(
                expression
                    .is_match(text.as_bytes(), Extent::Anywhere, &mut |_| Ok(()))
                    .unwrap(),
                "{pattern} {text}"
            );
        }
        for text in non_matching {
            assert!(
                !expression
                    .is_match(text.as_bytes(), Extent::Anywhere, &mut |_| Ok(()))
                    .unwrap(),
                "{pattern} {text}"
            );
        }
    }
}

/// Pathological patterns must not exhaust memory or time. Error texts are compared with Redis in other tests.
#[test]
fn expressions_are_bounded() {
    let nested = format!("{}a{}", "(".repeat(1000), "*)".repeat(1000));
    for pattern in [
        "((a{255}){255}){255}",
        &nested,
        &"(".repeat(2048),
        &"[".repeat(2048),
        &"a{1}".repeat(512),
        &"(a|b?)*".repeat(200),
    ] {
        let text = "ab".repeat(1000);
        if let Ok(mut expression) = compile(pattern.as_bytes(), true, &mut Budget::default()) {
            expression
                .is_match(text.as_bytes(), Extent::Anywhere, &mut |_| Ok(()))
                .unwrap();
        }
    }
}

#[test]
fn huge_index_is_cheap() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.run("ARSET a 18446744073709551614 x"), ":1\r\n");
    assert_eq!(fixture.run("ARSET a 0 x"), ":1\r\n");
    let memory = fixture.run("MEMORY USAGE a");
    let memory: usize = memory
        .trim_matches([':', '\r', '\n'])
        .parse()
        .expect("MEMORY USAGE should return an integer");
    assert!(memory < 500, "{memory}");
    let all = "ARDELRANGE a 0 18446744073709551614";
    // The format is `number of changes | keyspace events`.
    assert_eq!(fixture.side_effects(all), "2 | ardelrange a, del a");
}

#[test]
fn sum_continues_after_the_leading_integers() {
    for (elements, sum) in [
        ("1 2 0.5 x 4", "7.5"),
        ("9223372036854775807 2 -9223372036854775807", "2"),
        ("x 1 2", "3"),
        ("-0", "-0"),
        ("0 -0", "0"),
    ] {
        let mut fixture = Fixture::new();
        fixture.run(&format!("ARSET a 0 {elements}"));
        assert_eq!(
            fixture.run("AROP a 0 9 SUM"),
            format!("${}\r\n{sum}\r\n", sum.len())
        );
    }
}
