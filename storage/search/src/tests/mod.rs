//! Tests of whole commands, on one node and in a cluster.

mod cost;
mod fixture;
mod model;

use self::fixture::{Deployment, words};
use self::model::{CREATE, Document, Model};
use crate::query::tests::seeded;
use crate::{Catalog, Source};

#[test]
fn replies_are_the_recorded_ones() {
    for section in include_str!("recorded.txt").split("\n\n") {
        for mut deployment in Deployment::node_and_cluster() {
            let mut lines = section
                .lines()
                .filter(|line| !line.starts_with('#'))
                .peekable();
            while let Some(line) = lines.next() {
                match lines.next_if(|next| next.starts_with(['=', '!'])) {
                    Some(reply) => assert_eq!(deployment.ask(line), reply[2..], "{line}"),
                    None => deployment.change(line),
                }
            }
        }
    }
}

#[test]
fn queries_match_a_scan_of_the_documents() {
    for mut deployment in Deployment::node_and_cluster() {
        let mut model = Model::with_rng(seeded());
        deployment.change(CREATE);
        for turn in 1..=2000 {
            let key = format!("d:{}", model.rng.below(150));
            let text = Vec::from_iter((0..=model.rng.below(5)).map(|_| model.word())).join(",");
            let [tag, number, vector] = [0..5, 0..50, 100..1000]
                .map(|range| (range.start + model.rng.below(range.len())).to_string());
            let fields = ["t", "g", "n", "v"]
                .map(str::to_owned)
                .into_iter()
                .zip([text, tag, number, vector]);
            let document = Document::from_iter(fields.filter(|_| model.rng.below(3) > 0));
            let pairs = document
                .iter()
                .map(|(name, value)| format!(" {name} {value}"));
            deployment.change(&format!("HSET {key}{}", String::from_iter(pairs)));
            model.documents.insert(key, document);
            if turn % 100 == 0 {
                model.documents.retain(|_, document| !document.is_empty());
                model.compare(&mut |line| {
                    deployment
                        .ask(&line.replace('\'', "`"))
                        .replace(['[', ']'], "")
                });
            }
        }
    }
}

#[test]
fn each_scorer_follows_its_formula() {
    // The word occurs twice among five, in one of three documents with nine words. Another word occurs three times.
    let bm25 = (2.5_f64 / 1.5).ln_1p() * 2.0 * 2.2 / (2.0 + 1.2 * (0.25 + 0.75 * 5.0 / 3.0));
    for mut deployment in Deployment::node_and_cluster() {
        for line in [
            "FT.CREATE i SCORE 0.5 SCHEMA t TEXT",
            "HSET a t x,x,y,y,y",
            "HSET b t y,z",
            "HSET c t z,z",
        ] {
            deployment.change(line);
        }
        for (scorer, expected) in [
            ("BM25STD", bm25 / 2.0),
            ("BM25STD.TANH", (bm25 / 8.0).tanh()),
            ("BM25STD.NORM", 1.0),
            ("TFIDF", 2.0 / 3.0),
            ("TFIDF.DOCNORM", 2.0 / 5.0),
            ("DISMAX", 1.0),
            ("DOCSCORE", 0.5),
        ] {
            let reply = deployment.ask(&format!(
                "FT.SEARCH i x NOCONTENT WITHSCORES SCORER {scorer}"
            ));
            let score: f64 = reply["[1 a ".len()..reply.len() - 1].parse().expect(&reply);
            assert!((score - expected).abs() < 1e-9, "{scorer}: {score}");
        }
    }
}

#[test]
fn reducers_agree_with_their_definitions_on_random_numbers() {
    let mut rng = seeded();
    for mut deployment in (0..10).flat_map(|_| Deployment::node_and_cluster()) {
        deployment.change("FT.CREATE i SCHEMA n NUMERIC");
        let mut numbers =
            Vec::from_iter((0..2 + rng.below(40)).map(|_| rng.below(200) as f64 / 4.0 - 20.0));
        for (key, number) in numbers.iter().enumerate() {
            deployment.change(&format!("HSET {key} n {number}"));
        }
        numbers.sort_by(f64::total_cmp);
        let count = numbers.len();
        let sum: f64 = numbers.iter().sum();
        let mean = sum / count as f64;
        let squares: f64 = numbers.iter().map(|number| (number - mean).powi(2)).sum();
        for (reducer, expected) in [
            ("COUNT 0", count as f64),
            ("SUM 1 n", sum),
            ("AVG 1 n", mean),
            ("MIN 1 n", numbers[0]),
            ("MAX 1 n", numbers[count - 1]),
            ("STDDEV 1 n", (squares / (count - 1) as f64).sqrt()),
            ("QUANTILE 2 n 0.5", numbers[(count - 1) / 2]),
            (
                "COUNT_DISTINCT 1 n",
                numbers.chunk_by(f64::eq).count() as f64,
            ),
            ("FIRST_VALUE 4 n BY n DESC", numbers[count - 1]),
        ] {
            let reply =
                deployment.ask(&format!("FT.AGGREGATE i * GROUPBY 0 REDUCE {reducer} AS r"));
            let found: f64 = reply["[1 [r ".len()..reply.len() - 2]
                .parse()
                .expect(&reply);
            assert!(
                (found - expected).abs() < 1e-8,
                "{reducer} of {numbers:?}: {found}"
            );
        }
    }
}

#[test]
fn a_random_sample_can_contain_every_value() {
    let mut node = Deployment::new(0);
    node.change("FT.CREATE i SCHEMA n NUMERIC");
    (5..10).for_each(|key| node.change(&format!("HSET {key} n {key}")));
    let replies =
        (0..200).map(|_| node.ask("FT.AGGREGATE i * GROUPBY 0 REDUCE RANDOM_SAMPLE 2 n 1 AS r"));
    assert_eq!(std::collections::BTreeSet::from_iter(replies).len(), 5);
}

#[test]
fn hybrid_queries_take_relative_scores_and_a_shard_ratio() {
    for mut deployment in Deployment::node_and_cluster() {
        deployment
            .change("FT.CREATE i SCHEMA t TEXT v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2");
        deployment.change("HSET a t lamp v x");
        let reply = deployment.ask(
            "FT.HYBRID i SEARCH lamp SCORER BM25STD.NORM YIELD_SCORE_AS s \
             VSIM @v $q KNN 4 K 2 SHARD_K_RATIO 0.5 LOAD 1 __key PARAMS 2 q x",
        );
        assert!(reply.contains("[[s 1 __key a]]"), "{reply}");
    }
}

#[test]
fn a_profile_counts_the_matches_of_each_clause() {
    let mut node = Deployment::new(0);
    for line in [
        "FT.CREATE i SCHEMA t TEXT",
        "HSET a t x,y",
        "HSET b t x",
        "HSET c t x",
    ] {
        node.change(line);
    }
    let reply = node.ask("FT.PROFILE i SEARCH LIMITED QUERY `x -y` NOCONTENT LIMIT 0 1");
    assert!(reply.starts_with("[[2 b] [Shards [["), "{reply}");
    let counters = reply.split("Counter ").skip(1).map(|rest| &rest[..1]);
    assert_eq!(String::from_iter(counters), "232121", "{reply}");
}

#[test]
fn relations_between_random_shapes_are_consistent() {
    let mut rng = seeded();
    let mut shape = || {
        let corners = [1, 3, 3, 4, 5][rng.below(5)];
        let points = (0..corners).map(|_| {
            format!(
                "{} {}",
                rng.below(9) as f64 * 45.0 - 180.0,
                rng.below(7) as f64 * 30.0 - 90.0
            )
        });
        let list = Vec::from_iter(points).join(",");
        if corners == 1 {
            format!("POINT({list})")
        } else {
            format!("POLYGON(({list}))")
        }
    };
    for system in ["FLAT", "SPHERICAL"] {
        let mut node = Deployment::new(0);
        node.change(&format!("FT.CREATE i SCHEMA z GEOSHAPE {system}"));
        (0..30).for_each(|key| node.change(&format!("HSET {key} z `{}`", shape())));
        let all = node.ask("FT.SEARCH i * LIMIT 0 0");
        assert_ne!(all, "[0]");
        for probe in (0..30).map(|_| shape()) {
            let mut count = |query| {
                node.ask(&format!(
                    "FT.SEARCH i `{query}` LIMIT 0 0 DIALECT 3 PARAMS 2 p `{probe}`"
                ))
            };
            let either = count("@z:[INTERSECTS $p] | @z:[DISJOINT $p]");
            if !either.starts_with("-Error querying geoshape") {
                assert_eq!(either, all, "{probe}");
                assert_eq!(
                    count("(@z:[WITHIN $p] | @z:[CONTAINS $p]) @z:[DISJOINT $p]"),
                    "[0]",
                    "{probe}"
                );
            }
        }
    }
}

#[test]
fn a_long_chinese_text_keeps_its_phrases() {
    let mut node = Deployment::new(0);
    node.change("FT.CREATE i LANGUAGE chinese SCHEMA t TEXT");
    let sentences = (0..2000).map(|number| format!("北京{number}开会。"));
    node.change(&format!("HSET a t {}", String::from_iter(sentences)));
    for number in 0..100 {
        assert_eq!(
            node.ask(&format!("FT.SEARCH i \"{number}开会北京\" NOCONTENT")),
            "[1 a]"
        );
    }
}

#[test]
fn the_commands_between_two_random_catalogs_turn_one_into_the_other() {
    let mut rng = seeded();
    let forms = [
        "FT.CREATE # SCHEMA t TEXT",
        "FT.ALTER # SCHEMA ADD # TAG",
        "FT.DROPINDEX #",
        "FT.ALIASUPDATE # #",
        "FT.ALIASDEL #",
        "FT.SYNUPDATE # # # skipinitialscan",
        "FT.DICTADD # # #",
        "FT.DICTDEL # #",
    ];
    let mut catalog = Catalog::default();
    for _ in 0..2000 {
        let mut earlier = catalog.clone();
        for _ in 0..rng.below(9) {
            let form = forms[rng.below(forms.len())].chars();
            let line = form.map(|letter| {
                if letter == '#' {
                    ['x', 'y', 'z'][rng.below(3)]
                } else {
                    letter
                }
            });
            // Some refer to what does not exist.
            let _ = catalog.apply(&words(&String::from_iter(line)), Source::Client);
        }
        for command in catalog.commands_since(&earlier) {
            earlier
                .apply(&command, Source::Replay)
                .expect("a valid command");
        }
        assert_eq!(earlier.encode(), catalog.encode());
    }
}

#[test]
fn degenerate_and_intricate_shapes_are_refused() {
    let mut node = Deployment::new(0);
    node.change("FT.CREATE i SCHEMA z GEOSHAPE FLAT");
    let zigzag = String::from_iter((0..999).map(|y| format!("{} {y},", y % 2 * 999)));
    for (points, error) in [
        ("0 1e-200,1 5e-324,0 0".to_owned(), "invalid geometry"),
        (zigzag + "-2 999,-2 -1", "side by side"),
    ] {
        let reply = node.ask(&format!(
            "FT.SEARCH i `@z:[WITHIN $p]` DIALECT 3 PARAMS 2 p `POLYGON(({points}))`"
        ));
        assert!(reply.ends_with(error), "{reply}");
    }
}
