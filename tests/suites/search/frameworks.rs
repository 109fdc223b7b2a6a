//! Search frameworks for Node.js and Spring do what their documentation shows.
//!
//! The nightly job also runs these programs through a failover, with `data/search/run`.

use almandine_tests::process::{TestNode, Tool};

/// Returns the directory that `data/search/install-frameworks` has filled.
fn programs_dir() -> String {
    std::env::var("SEARCH_PROGRAMS")
        .expect("SEARCH_PROGRAMS is set; see tests/suites/search/mod.rs")
}

/// Runs both halves of a program against one node. `command` may start with environment variables.
#[track_caller]
fn run_program(command: &[&str]) {
    let node = TestNode::start();
    let address = node.address();
    let run = Tool::named("env")
        .args(["MODE=standalone"])
        .args([format!("PRIMARY={address}"), format!("ADDRESSES={address}")])
        .args(command)
        .run(format!("{address}\n").as_bytes());
    assert!(run.succeeded(), "{}", run.err);
    assert_eq!(run.out, "written\n");
}

#[track_caller]
fn run_node_program(file: &str) {
    let packages = format!("NODE_PATH={}/node_modules", programs_dir());
    let script = format!("{}/data/search/node/{file}", almandine_tests::DIR);
    run_program(&[&packages, "node", &script]);
}

#[track_caller]
fn run_spring_program(name: &str) {
    let dir = format!("{}/spring/{name}", programs_dir());
    let class_path = format!("{dir}/classes:{dir}/jars/*");
    // The optimising compiler and a parallel collector would take CPU time from other tests.
    run_program(&[
        "java",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-cp",
        &class_path,
        "example.Main",
    ]);
}

#[test]
#[ignore = "needs the search frameworks"]
fn langchain_js_adds_and_finds_documents() {
    run_node_program("langchain.cjs");
}

#[test]
#[ignore = "needs the search frameworks"]
fn redis_om_node_finds_hashes_and_documents() {
    run_node_program("redis-om.cjs");
}

#[test]
#[ignore = "needs the search frameworks"]
fn redis_om_spring_searches_aggregates_and_autocompletes() {
    run_spring_program("redis-om");
}

#[test]
#[ignore = "needs the search frameworks"]
fn spring_ai_finds_and_deletes_documents_by_filter() {
    run_spring_program("ai");
}
