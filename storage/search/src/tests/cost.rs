//! Memory, traffic and waiting follow the work that a command asks for.

use std::time::Instant;

use super::fixture::Deployment;

const KEYS: usize = 2000;

/// Writes 4 MB.
fn fill(deployment: &mut Deployment) {
    deployment.change("FT.CREATE i SCHEMA n NUMERIC t TEXT");
    let body = "x".repeat(2000);
    for key in 0..KEYS {
        deployment.change(&format!("HSET {key} n {key} t word extra new body {body}"));
    }
}

#[test]
fn a_cursor_needs_memory_only_for_its_keys_and_one_page() {
    for mut deployment in Deployment::node_and_cluster() {
        fill(&mut deployment);
        deployment.node.memory = 1 << 20;
        assert!(
            deployment
                .ask("FT.AGGREGATE i * LOAD *")
                .starts_with("-OOM")
        );
        for steps in ["", "APPLY upper(@body) AS big", "SORTBY 2 @n DESC MAX 9999"] {
            let mut replies = deployment.ask(&format!(
                "FT.AGGREGATE i * LOAD * {steps} WITHCURSOR COUNT 30"
            ));
            while replies.ends_with(" 7]") {
                replies += &deployment.ask("FT.CURSOR READ i 7");
            }
            assert_eq!(replies.matches("body").count(), KEYS, "{steps}");
        }
        assert_eq!(deployment.node.indexes.query_memory(), 0);
    }
}

#[test]
fn a_cursor_skips_what_no_longer_matches_and_stays_open_after_a_full_page() {
    for mut deployment in Deployment::node_and_cluster() {
        fill(&mut deployment);
        let first = deployment
            .ask("FT.AGGREGATE i wor* LOAD 1 extra FILTER @n<5 SORTBY 1 @n WITHCURSOR COUNT 1");
        assert_eq!(first, "[[5 [extra new n 0]] 7]");
        for line in ["HSET 1", "HSET 2 n 2 t other", "HSET 3 n 9 t word"] {
            deployment.change(line);
        }
        deployment.node.indexes.rebuild();
        assert_eq!(
            deployment.ask("FT.CURSOR READ i 7"),
            "[[5 [extra new n 4]] 7]"
        );
        assert_eq!(deployment.ask("FT.CURSOR DEL i 7"), "OK");
    }
}

#[test]
fn shards_send_only_the_documents_of_a_deep_page() {
    let [mut node, mut cluster] = Deployment::node_and_cluster();
    fill(&mut node);
    fill(&mut cluster);
    for query in [
        "FT.SEARCH i word WITHSCORES HIGHLIGHT LIMIT 1800 10",
        "FT.SEARCH i wor* WITHSCORES HIGHLIGHT LIMIT 1800 10",
        "FT.SEARCH i * SORTBY n DESC WITHSORTKEYS LIMIT 1995 10",
        "FT.AGGREGATE i * LOAD * APPLY -@n AS m SORTBY 1 @m LIMIT 1800 10",
    ] {
        assert_eq!(cluster.ask(query), node.ask(query));
        assert!(cluster.cluster.traffic.take() <= 200_000, "{query}");
    }
}

#[test]
fn during_an_alter_only_queries_that_name_a_new_field_wait() {
    let mut deployment = Deployment::new(0);
    fill(&mut deployment);
    assert_eq!(deployment.ask("FT.SEARCH i * LIMIT 0 0"), "[2000]");
    deployment.change("FT.ALTER i SKIPINITIALSCAN SCHEMA ADD extra TEXT");
    deployment.change("HSET 5 n 5 t word extra new");
    assert_eq!(
        deployment.ask("FT.SEARCH i `word @n:[1 9]` LIMIT 0 0"),
        "[9]"
    );
    assert_eq!(deployment.ask("FT.SEARCH i new LIMIT 0 0"), "[0]");
    assert!(deployment.ask("FT.INFO i").contains("num_docs 2000 "));
    assert_eq!(deployment.node.indexes.builds().building, 1);
    assert_eq!(deployment.ask("FT.SEARCH i @extra:new LIMIT 0 0"), "[2000]");
    assert_eq!(deployment.ask("FT.SEARCH i new LIMIT 0 0"), "[2000]");
}

#[test]
fn a_rebuild_takes_no_more_steps_with_many_indexes() {
    let [few, many] = [10, 1000].map(|indexes| {
        let mut deployment = Deployment::new(0);
        for index in 0..indexes {
            deployment.change(&format!(
                "FT.CREATE i{index} PREFIX 1 {index}: SCHEMA t TEXT"
            ));
        }
        (0..KEYS)
            .for_each(|key| deployment.change(&format!("HSET {}:{key} t word", key % indexes)));
        let node = &mut deployment.node;
        node.indexes.rebuild();
        let mut steps = 0;
        while node.indexes.builds().building > 0 {
            node.indexes.maintain(&node.db, 0, Instant::now());
            steps += 1;
        }
        assert_eq!(node.indexes.summary().documents, KEYS as u64);
        steps
    });
    assert!(many < few + few / 10, "{few} and {many}");
}
