//! Synonyms, dictionaries, index options and settings through restarts, failovers and in a cluster.

use almandine_tests::process::{Directory, ServerProcess, TestNode, wait_until};

use super::{ask, fill, flat, gauge, to, to_owners};
use crate::fixture::{
    TIMEOUT, path, plan, port, run, start_group, start_node, wait_until_healthy, with_role,
};

const DEFINITIONS: [(&str, &str); 5] = [
    (
        "FT.CREATE i SCORE_FIELD r LANGUAGE_FIELD l SCHEMA t TEXT PHONETIC dm:en z GEOSHAPE",
        "OK",
    ),
    ("FT.SYNUPDATE i seats sofa couch", "OK"),
    ("FT.DICTADD d lamp limp lump", "3"),
    ("FT.DICTDEL d lump none", "1"),
    ("FT.CONFIG SET DEFAULT_DIALECT 2", "OK"),
];
const ANSWERS: [(&str, &str); 10] = [
    ("FT.SEARCH i couch HIGHLIGHT", "1 a t smith,<b>sofa</b>"),
    ("FT.SEARCH i smyth NOCONTENT", "2 b a"),
    ("FT.SEARCH i '-sofa smith' NOCONTENT", "1 b"),
    ("FT.SEARCH i 北京 NOCONTENT", "1 c"),
    (
        "FT.SEARCH i '@z:[CONTAINS $p]' NOCONTENT PARAMS 2 p 'POINT(1 2)'",
        "1 b",
    ),
    ("FT.SYNDUMP i", "couch seats sofa seats"),
    ("FT.DICTDUMP d", "lamp limp"),
    (
        "FT.SPELLCHECK i 'sofo lampe' TERMS INCLUDE d",
        "TERM sofo 0.25 sofa TERM lampe 0 lamp",
    ),
    ("FT.CONFIG GET DEFAULT_DIALECT", "DEFAULT_DIALECT 2"),
    (
        "FT.AGGREGATE i sofa LOAD 1 r GROUPBY 0 REDUCE RANDOM_SAMPLE 2 r 5 AS s",
        "1 s 0.1",
    ),
];

fn documents() -> Vec<Vec<String>> {
    let lines = [
        "HSET|a|t|smith,sofa|r|0.1",
        "HSET|b|t|smith|z|POLYGON((0 0,0 4,4 4,0 0))",
        "HSET|c|t|我明天去北京开会|l|chinese",
        "HSET|d|t|other",
    ];
    Vec::from(lines.map(|line| line.split('|').map(str::to_owned).collect()))
}

#[track_caller]
fn expect(node: &ServerProcess, pairs: &[(&str, &str)]) {
    for (line, reply) in pairs {
        assert_eq!(ask(node, line), *reply, "{line}");
    }
}

#[test]
fn vocabulary_and_options_survive_a_crash_with_an_aof_or_a_snapshot() {
    for appendonly in ["yes", "no"] {
        let mut node =
            TestNode::start_with(&["--appendonly", appendonly, "--search-default-dialect", "2"]);
        expect(&node, &DEFINITIONS);
        to(&node)(&documents());
        ask(&node, "FT.CREATE late SKIPINITIALSCAN SCHEMA t TEXT; SAVE");
        assert_eq!(ask(&node, "FT.SEARCH late * LIMIT 0 0"), "0");
        node.restart(&[]);
        expect(&node, &ANSWERS);
        assert_eq!(ask(&node, "FT.SEARCH late * LIMIT 0 0"), "4");
        ask(&node, "FT.DROPINDEX i; FT.DROPINDEX late");
        assert_eq!(ask(&node, "FT.DICTDUMP d"), "lamp limp");
        assert_eq!(ask(&node, "FLUSHALL; FT.DICTDUMP d"), "");
    }
}

#[test]
fn vocabulary_and_options_survive_failovers_and_full_resyncs() {
    let mut nodes = start_group(3, &["--save", "", "--ack-mode", "durable"]);
    wait_until_healthy(nodes.port(0), 3);
    let old = with_role(&nodes, "master")[0];
    expect(nodes.node(old), &DEFINITIONS);
    to(nodes.node(old))(&documents());
    nodes.kill(old);
    assert!(wait_until(TIMEOUT, || with_role(&nodes, "master").len() == 1));
    nodes.restart(old).expect("a restart");
    wait_until_healthy(nodes.port(0), 3);
    (0..3).for_each(|node| expect(nodes.node(node), &ANSWERS));
}

#[test]
fn a_cluster_keeps_vocabulary_options_and_cursors_through_a_failover() {
    let mut nodes = plan().args(&["--ack-mode", "durable"]).start_shards(2, 1);
    // Together they exceed the limit of earlier releases.
    for number in 0..8 {
        let prefix = "x".repeat(100_000);
        nodes.call_ok(
            0,
            &format!("FT.CREATE big{number} PREFIX 1 {prefix} SCHEMA t TEXT"),
        );
    }
    expect(nodes.node(0), &DEFINITIONS);
    to_owners(&nodes)(&documents());
    expect(nodes.node(0), &ANSWERS);
    let page = ask(
        nodes.node(1),
        "FT.AGGREGATE i * LOAD 1 t SORTBY 1 @t WITHCURSOR COUNT 1",
    );
    let cursor = page.strip_prefix("4 t other ").expect("the first row");
    nodes.kill(0);
    assert_eq!(
        ask(nodes.node(1), &format!("FT.CURSOR READ i {cursor} COUNT 2")),
        format!("4 t smith t smith,sofa {cursor}")
    );
    expect(nodes.node(1), &ANSWERS);
    let profile = ask(nodes.node(1), "FT.PROFILE i SEARCH QUERY smith");
    assert_eq!(profile.matches("Iterators profile").count(), 2, "{profile}");
}

#[test]
fn the_number_of_documents_is_complete_right_after_a_restart() {
    for appendonly in ["yes", "no"] {
        let mut node = TestNode::start_with(&["--appendonly", appendonly, "--search-timeout", "0"]);
        ask(&node, "FT.CREATE i SCHEMA t TEXT");
        fill(&node, 0..20_000);
        ask(&node, "SAVE");
        node.restart(&[]);
        let info = node.client().line("FT.INFO i").expect("a reply");
        assert_eq!(flat(info.elements().expect("pairs").remove(9)), "20000");
        assert_eq!(gauge(&node, "indexes_building"), 0);
    }
}

#[test]
fn the_settings_of_redis_8_are_known_and_need_the_right_to_configure() {
    let node = start_node(&[]);
    assert_eq!(ask(&node, "CONFIG SET search-on-timeout fail"), "OK");
    for name in [
        "min-prefix",
        "max-prefix-expansions",
        "max-search-results",
        "max-aggregate-results",
    ] {
        assert!(ask(&node, &format!("CONFIG GET search-{name}")).contains(name));
    }
    assert_eq!(
        ask(&node, "FT.CONFIG SET TIMEOUT 77; CONFIG GET search-timeout"),
        "search-timeout 77"
    );
    ask(&node, "ACL SETUSER app on nopass ~* +@search");
    assert!(ask(&node, "AUTH app x; FT.CONFIG SET TIMEOUT 0").starts_with("NOPERM"));
}

#[test]
fn a_new_cluster_adopts_megabytes_of_definitions_from_a_snapshot() {
    let mut node = start_node(&[]);
    for number in 0..25 {
        let prefix = "x".repeat(100_000);
        ask(
            &node,
            &format!("FT.CREATE big{number} PREFIX 1 {prefix} SCHEMA t TEXT"),
        );
    }
    ask(&node, "FT.DICTADD d word; SAVE");
    node.restart(&["--cluster-enabled", "yes"]);
    assert_eq!(ask(&node, "CLUSTER ADDSLOTSRANGE 0 16383"), "OK");
    assert!(wait_until(TIMEOUT, || ask(&node, "CLUSTER SETTINGS LIST")
        .contains("dictionary")));
    assert_eq!(
        ask(&node, "FT.CREATE z SCHEMA t TEXT; FT.DICTDUMP d"),
        "word"
    );
    assert_eq!(ask(&node, "FT._LIST").split(' ').count(), 26);
}

#[test]
fn a_new_cluster_with_a_password_adopts_the_indexes_of_a_snapshot() {
    let mut node = start_node(&[]);
    ask(&node, "FT.CREATE kept SCHEMA t TEXT; SAVE");
    let args = ["--cluster-enabled", "yes", "--requirepass", "secret"];
    node.restart(&args);
    // A node that is alone registers no key.
    let other = start_node(&args);
    let meet = format!(
        "AUTH secret; CLUSTER MEET 127.0.0.1 {}",
        other.address().port()
    );
    assert_eq!(ask(&node, &meet), "OK");
    let shows = |line: &str, text: &str| {
        wait_until(TIMEOUT, || {
            ask(&node, &format!("AUTH secret; {line}")).contains(text)
        })
    };
    assert!(shows("INFO cluster", "members_with_key:2"));
    assert_eq!(
        ask(&node, "AUTH secret; CLUSTER ADDSLOTSRANGE 0 16383"),
        "OK"
    );
    assert!(shows("CLUSTER SETTINGS LIST", "kept"));
    assert_eq!(ask(&node, "AUTH secret; FT._LIST"), "kept");
}

#[test]
fn a_restore_replaces_the_dictionaries_of_a_cluster_or_changes_nothing() {
    let source = start_node(&[]);
    let nodes = plan().start_shards(2, 0);
    let dir = Directory::new();
    nodes.call_ok(0, "FT.DICTADD stale word");
    let restore = |name: &str| {
        run(port(&source), &format!("backup {}", path(&dir, name))).success();
        run(
            nodes.port(0),
            &format!("restore {} --flush --yes", path(&dir, name)),
        )
    };
    let long = "x".repeat(1_100_000);
    ask(&source, &format!("FT.DICTADD d word {long}"));
    assert!(
        restore("large")
            .err
            .contains("dictionary 'd' are too large")
    );
    assert_eq!(ask(nodes.node(1), "FT.DICTDUMP stale"), "word");
    ask(&source, &format!("FT.DICTDEL d {long}"));
    restore("small").success();
    expect(
        nodes.node(0),
        &[("FT.DICTDUMP stale", ""), ("FT.DICTDUMP d", "word")],
    );
}

#[test]
fn the_limit_on_results_can_be_lifted() {
    let node = start_node(&[]);
    ask(&node, "FT.CREATE i SCHEMA t TEXT; HSET a t kettle");
    let all = format!("FT.SEARCH i kettle NOCONTENT LIMIT 0 {}", i64::MAX);
    assert!(ask(&node, &all).contains("LIMIT exceeds maximum of 1000000"));
    ask(&node, "FT.CONFIG SET MAXSEARCHRESULTS -1");
    assert_eq!(ask(&node, &all), "1 a");
}

#[test]
fn hnsw_stands_in_for_vamana_and_says_so() {
    let node = start_node(&[]);
    let options = "TYPE UINT8 DIM 1 DISTANCE_METRIC L2 GRAPH_MAX_DEGREE 40 COMPRESSION LVQ8";
    ask(
        &node,
        &format!("FT.CREATE i SCHEMA v VECTOR SVS-VAMANA 10 {options}; HSET a v a; HSET z v z"),
    );
    ask(&node, "DEBUG RELOAD");
    let query =
        "FT.SEARCH i '*=>[KNN 1 @v $q SEARCH_WINDOW_SIZE 20]' PARAMS 2 q y NOCONTENT DIALECT 2";
    assert_eq!(ask(&node, query), "1 z");
    let info = ask(&node, "FT.INFO i");
    for part in ["algorithm HNSW", "M 20", "stands_in_for SVS-VAMANA"] {
        assert!(info.contains(part), "{info}");
    }
}
