//! Paths, side effects and replay. The transcripts cover the replies of each command.

use almandine_engine::commands::testing::{Fixture, Origin};
use almandine_storage::Rng;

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
        "JSON.DEL k $.a.first()",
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

/// Returns a bulk reply's text, or any other reply as it is.
fn send(fixture: &mut Fixture, words: &[&str]) -> String {
    let reply = fixture.request(&Vec::from_iter(words.iter().copied().map(Vec::from)));
    let reply = String::from_utf8(reply).unwrap();
    let start = if reply.starts_with('$') {
        reply.find('\n').unwrap() + 1
    } else {
        0
    };
    reply[start..].trim_end().to_owned()
}

#[test]
fn paths_select_and_compute() {
    let mut fixture = Fixture::new();
    for line in include_str!("paths.txt")
        .lines()
        .filter(|it| !it.is_empty())
    {
        let Some((path, expected)) = line.split_once(" => ") else {
            assert_eq!(send(&mut fixture, &["JSON.SET", "k", "$", line]), "+OK");
            continue;
        };
        let found = send(&mut fixture, &["JSON.GET", "k", path]);
        match expected.strip_prefix('-') {
            Some(error) => assert!(
                found.starts_with('-') && found.contains(error),
                "{path}: {found}"
            ),
            None => assert_eq!(found, expected, "{path}"),
        }
    }
}

#[test]
fn mget_compiles_a_pattern_once_for_all_keys() {
    let (mut fixture, keys) = (
        Fixture::new(),
        Vec::from_iter((0..600).map(|n| n.to_string())),
    );
    let mut words = vec!["JSON.MGET"];
    for key in &keys {
        send(&mut fixture, &["JSON.SET", key, "$", r#"["alice","x"]"#]);
        words.push(key);
    }
    words.push(r"$[?@ =~ '^\w{3,30}$']");
    assert_eq!(
        send(&mut fixture, &words).matches(r#"["alice"]"#).count(),
        600
    );
}

#[test]
fn replayed_writes_keep_the_meaning_that_they_had() {
    for (document, request, replayed, requested) in [
        (
            "{}",
            r"JSON.SET k $['\u00e9'] 1",
            r#"{"\\u00e9":1}"#,
            r#"{"é":1}"#,
        ),
        ("{}", "JSON.SET k $.a~ 1", r#"{"a~":1}"#, "{}"),
        (
            "[[1],[1,2]]",
            "JSON.CLEAR k $[?@.*==1]",
            "[[],[1,2]]",
            "[[],[]]",
        ),
        (
            "[[1],[1.0]]",
            "JSON.CLEAR k $[?@==$[0]]",
            "[[],[1.0]]",
            "[[],[]]",
        ),
        ("[1,2]", "JSON.CLEAR k $[0] $[1]", "[0,2]", "[1,2]"),
        (
            "0",
            "JSON.SET k $ [0.3] FPHA FP32",
            "[0.30000001192092896]",
            "[0.3]",
        ),
        ("0", "JSON.SET k $ [0.3] FPHA BF16", "[0.30078125]", "[0.3]"),
        // Redis 8.10 replicates its new syntax as it came.
        (
            "[[1],[1,2]]",
            "JSON.DEL k $[?length(@)>1]",
            "[[1]]",
            "[[1]]",
        ),
    ] {
        for (origin, expected) in [(Origin::Aof, replayed), (Origin::Local, requested)] {
            let mut fixture = Fixture::new();
            fixture.origin = origin;
            send(&mut fixture, &["JSON.SET", "k", "$", document]);
            send(&mut fixture, &Vec::from_iter(request.split(' ')));
            assert_eq!(
                send(&mut fixture, &["JSON.GET", "k"]),
                expected,
                "{request}"
            );
        }
    }
}

#[test]
fn mset_succeeds_when_a_triple_removes_a_later_target() {
    for later in ["$.a[0]", "$.a[*]"] {
        assert_eq!(
            fixture().run(&format!("JSON.MSET k $.a 1 k {later} 2")),
            "+OK\r\n"
        );
    }
}

#[test]
fn new_syntax_is_journalled_with_names_and_indexes() {
    assert_eq!(
        fixture().side_effects("JSON.NUMINCRBY k $.a[?!(@==1)] 5"),
        r#"1 | json.numincrby k | JSON.SET k $[\"a\"][1] 7"#
    );
    assert_eq!(
        fixture().side_effects("JSON.NUMINCRBY k $.a[?@==1] 5"),
        "1 | json.numincrby k"
    );
}

#[test]
fn the_journal_reproduces_every_write() {
    let paths = r"$ ($) $..* $..[?!@.n] $..[?@.*==1] $[*]['\u00e9'] $[0]['\n\\'] $..[::-2] $..[?@=~'x'] $[?@==$[0]] $[0,1:3]..[?(@)>1] $[?!@.z]";
    let writes = r#"SET P [1,{"n":2}];SET P [0.1] FPHA FP16;MSET P [[1]] k P 2;MERGE P {"n":null,"m":[]};DEL P;CLEAR P;TOGGLE P;NUMMULTBY P 1000;STRAPPEND P "yy";ARRAPPEND P 1;ARRINSERT P 0 [] 2;ARRPOP P;ARRTRIM P 1 2"#;
    let (paths, writes) = (
        Vec::from_iter(paths.split(' ')),
        Vec::from_iter(writes.split(';')),
    );
    let (mut primary, mut replica) = (Fixture::new(), Fixture::new());
    replica.origin = Origin::Primary;
    for seed in 0..600 {
        let mut rng = Rng::new(seed);
        let records = vec![
            r#"{"n":1,"é":[1,[2,3],"x",true],"\"\\\n":{"a":1,"b":2,"c":[]}}"#;
            [1, 4, 60][rng.below(3)]
        ];
        let mut line = format!("JSON.SET k $ [{}]", records.join(","));
        for _ in 0..6 {
            let words = Vec::from_iter(line.split(' '));
            send(&mut primary, &words);
            let mut journal = primary.journalled();
            if journal.is_empty() && primary.changes.dirty > 0 {
                journal.push(words.into_iter().map(Vec::from).collect());
            }
            for command in journal {
                assert_ne!(replica.request(&command)[0], b'-', "seed {seed}: {line}");
            }
            assert_eq!(
                replica.run("JSON.GET k"),
                primary.run("JSON.GET k"),
                "seed {seed}: {line}"
            );
            line = format!("JSON.{}", writes[rng.below(writes.len())]).replacen(' ', " k ", 1);
            while line.contains(" P") {
                line = line.replacen(" P", &format!(" {}", paths[rng.below(paths.len())]), 1);
            }
        }
    }
}

#[test]
fn long_slices_keep_their_step_and_order() {
    let (mut fixture, all) = (Fixture::new(), Vec::from_iter(0..5000));
    send(&mut fixture, &["JSON.SET", "k", "$", &format!("{all:?}")]);
    for step in [1, 3, 33] {
        let (forward, backward) = (
            all[1..].iter().step_by(step),
            all[..4999].iter().rev().step_by(step),
        );
        for (slice, expected) in [
            ("1::", Vec::from_iter(forward)),
            ("-2::-", backward.collect()),
        ] {
            let found = send(
                &mut fixture,
                &["JSON.GET", "k", &format!("$[{slice}{step}]")],
            );
            assert!(
                found == format!("{expected:?}").replace(' ', ""),
                "{slice}{step}"
            );
        }
    }
}
