//! Side effects and limits. The transcripts cover the replies.

use crate::commands::testing::Fixture;

const DOCUMENT: &str = r#"{"a":[1,2],"b":true,"e":[],"n":1,"max":9223372036854775807,"s":"x"}"#;

fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    let reply = fixture.run(&format!("JSON.SET k $ {DOCUMENT:?}"));
    assert!(reply.starts_with("+OK"), "{reply}");
    fixture
}

#[test]
fn changes_raise_an_event_named_after_the_command() {
    for (name, args) in [
        ("set", "$.new 1"),
        ("mset", "$.n 2"),
        ("merge", "$.n 2"),
        ("del", "$"),
        ("clear", "$.a"),
        ("toggle", "$.b"),
        ("numincrby", "$.n 1"),
        ("strappend", r#"$.s "\"y\"""#),
        ("arrappend", "$.* 1"),
        ("arrpop", "$.a"),
    ] {
        let effects = fixture().side_effects(&format!("JSON.{name} k {args}"));
        assert_eq!(effects, format!("1 | json.{name} k"));
    }
    assert_eq!(fixture().side_effects("JSON.FORGET k n"), "1 | json.del k");
}

#[test]
fn failed_and_ineffective_writes_change_nothing() {
    let too_deep = format!("JSON.SET k $.n {}{}", "[".repeat(127), "]".repeat(127));
    for line in [
        "JSON.SET k $.n 2 NX",
        "JSON.DEL k $.none",
        "JSON.CLEAR k $.e",
        "JSON.ARRPOP k $.e",
        "JSON.NUMINCRBY k $.* 1",
        "JSON.ARRINSERT k $.* 1 0",
        "JSON.MSET k $.n 2 absent $.n 2",
        &too_deep,
    ] {
        let mut fixture = fixture();
        assert_eq!(fixture.side_effects(line), "0 | ", "{line}");
        assert_eq!(
            fixture.run("JSON.GET k"),
            self::fixture().run("JSON.GET k"),
            "{line}"
        );
    }
}
