//! Search options, synonyms, dictionaries and suggestions in `import`, `restore` and the snapshots of Redis Stack.

use std::fs;

use almandine_tests::contents::{fill, suggestion_dictionaries};
use almandine_tests::process::{Directory, ServerProcess, TestNode};
use almandine_tests::resp::Value;

use crate::fixture::{port, run};
use crate::import::servers::{assert_output, assert_same, call, imitate, import};

fn snapshot_path() -> String {
    format!(
        "{}/data/golden/redis-stack-7.4/search-options.rdb",
        almandine_tests::DIR
    )
}

/// Returns the scalars of a reply, separated by spaces.
fn flat(reply: Value) -> String {
    match reply {
        Value::Array(items) => Vec::from_iter(items.into_iter().map(flat)).join(" "),
        Value::Integer(number) => number.to_string(),
        other => other.text().unwrap_or_default(),
    }
}

#[track_caller]
fn assert_has_snapshot(node: &ServerProcess) {
    for (request, part) in [
        ("FT.SEARCH al couch NOCONTENT", "d:1"),
        ("FT.SEARCH i @name:jon NOCONTENT", "d:1"),
        ("FT.INFO i", "language_field lang"),
        ("FT.INFO i", "score_field rank"),
        ("FT.INFO i", "area type GEOSHAPE coord_system FLAT"),
        ("FT.INFO i", "region type GEOSHAPE coord_system SPHERICAL"),
        ("FT.INFO zh", "default_language chinese"),
        ("FT.DICTDUMP slang", "rizz"),
        ("FT.SUGGET s lem WITHPAYLOADS", "Lemon fruit lemonade"),
    ] {
        let reply = flat(call(node, request));
        assert!(reply.contains(part), "{request}: {reply}");
    }
    assert_eq!(flat(call(node, "FT.SEARCH i @body:sopha")), "0");
}

#[test]
fn the_options_of_a_redis_stack_snapshot_survive_loading_and_an_import() {
    let dir = Directory::new();
    fs::copy(snapshot_path(), dir.path("dump.rdb")).expect("the file exists");
    let source = TestNode::start_in(&dir, &[]);
    assert_has_snapshot(&source);
    let target = TestNode::start();
    let output = import(source.address(), &target, "--dictionary slang");
    assert!(
        !output.out.contains("PHONETIC") && !output.out.contains("--dictionary"),
        "{output:?}"
    );
    assert_output(output, 0, &["Copied spelling dictionary slang."]);
    assert_has_snapshot(&target);
}

#[test]
fn the_options_of_a_redis_stack_snapshot_are_restored() {
    let target = TestNode::start();
    run(port(&target), &format!("restore {}", snapshot_path())).success();
    assert_has_snapshot(&target);
}

#[test]
fn an_index_that_restore_keeps_gains_no_synonyms() {
    let target = TestNode::start();
    call(&target, "FT.CREATE i SCHEMA body TEXT");
    let output = run(port(&target), &format!("restore {}", snapshot_path()));
    assert_output(output, 0, &["Keeping the target's search index i."]);
    assert_eq!(flat(call(&target, "FT.SYNDUMP i")), "");
}

#[test]
fn import_names_what_the_source_does_not_show() {
    let source = TestNode::start();
    let target = TestNode::start();
    call(&source, "FT.CREATE i NOFREQS SCHEMA name TEXT");
    let restricted = imitate(&source, |args| match args {
        ["FT.SYNDUMP" | "FT.SEARCH", ..] => Some(Value::Error(b"NOPERM denied".to_vec())),
        ["FT.DICTDUMP", _] => Some(Value::Array(Vec::new())),
        _ => None,
    });
    let warnings = [
        "field name of i is copied without PHONETIC",
        "synonyms of i are not copied: NOPERM",
        "TEMPORARY",
        "--dictionary",
    ];
    assert_output(import(restricted, &target, ""), 0, &warnings);
    assert!(flat(call(&target, "FT.INFO i")).contains("NOFREQS"));
    assert_output(
        import(restricted, &target, "--dictionary a --dictionary b"),
        1,
        &["failed: spelling dictionary b: it is missing", "2 failures"],
    );
}

#[test]
fn import_copies_suggestions() {
    let source = TestNode::start();
    let target = TestNode::start();
    fill(&mut source.client(), &suggestion_dictionaries());
    import(source.address(), &target, "").success();
    assert_same(&source, &target);
}
