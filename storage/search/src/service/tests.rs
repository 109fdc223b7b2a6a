use std::collections::BTreeSet;
use std::task::Poll;
use std::time::{Duration, Instant};

use almandine_protocol::{Value, Version};
use almandine_storage::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use almandine_storage::{Db, Hash, Layout, Rng, Thresholds};

use super::{Indexes, Operation, Request, Turn};
use crate::query::tests::seeded;
use crate::schema::Source;

struct Node {
    indexes: Indexes,
    db: Db,
    rng: Rng,
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ')
        .map(|it| it.replace('_', " ").into())
        .collect()
}

impl Node {
    fn new(schema: &str) -> Node {
        let (mut indexes, line) = (Indexes::new(|| 0), format!("FT.CREATE i SCHEMA {schema}"));
        indexes
            .apply(
                &Vec::from_iter(line.split(' ').map(Vec::from)),
                Source::Client,
            )
            .expect("a valid schema");
        Node {
            indexes,
            db: Db::new(Layout::ByHash, 0),
            rng: seeded(),
        }
    }

    /// Without fields, deletes the key.
    fn write(&mut self, key: usize, fields: &[(&str, &[u8])]) {
        let (key, mut hash) = (key.to_string().into_bytes(), Hash::default());
        for (name, value) in fields {
            hash.set(
                name.as_bytes(),
                value,
                &Thresholds::default(),
                &mut self.rng,
            );
        }
        self.db
            .insert(&key, almandine_storage::Value::Hash(hash), None);
        self.db.remove_if_empty(&key);
        self.indexes.key_changed(&key, &self.db);
    }

    fn settle(&mut self) {
        self.indexes
            .maintain(&self.db, 0, Instant::now() + Duration::from_secs(600));
    }

    /// Calls `between` at every point where the query can yield. Returns the results without their total.
    fn search(&mut self, words: Vec<Vec<u8>>, mut between: impl FnMut(&mut Node)) -> Vec<Value> {
        let request = Request {
            operation: Operation::Search,
            words,
            timeout: Duration::ZERO,
            results_max: 1_000_000,
            shards: None,
        };
        let mut task = self
            .indexes
            .start(request, Version::Resp2, 1)
            .expect("a valid query");
        loop {
            let turn = Turn {
                db: &mut self.db,
                now_ms: 0,
                until: Instant::now(),
                memory: 1 << 30,
            };
            if let Poll::Ready(reply) = self.indexes.run(&mut task, turn) {
                let (reply, _) = almandine_protocol::decode(&reply.expect("a reply")[0])
                    .expect("RESP")
                    .expect("all of it");
                return reply.elements().expect("an array").split_off(1);
            }
            between(self);
        }
    }
}

fn key(value: &Value) -> usize {
    value.text().and_then(|it| it.parse().ok()).expect("a key")
}

#[test]
fn writes_during_a_query_neither_hide_repeat_nor_add_documents() {
    const KEYS: usize = 300;
    // Even keys always match. Odd ones come, go and change sides.
    let rewrite = |node: &mut Node, key: usize| {
        let (word, number) = (
            if key % 2 == 1 && node.rng.below(2) == 0 {
                "no"
            } else {
                "yes"
            },
            node.rng.below(9999),
        );
        node.write(key, &[]);
        node.settle();
        if key.is_multiple_of(2) || node.rng.below(3) > 0 {
            node.write(
                key,
                &[
                    ("t", format!("{word}{number}").as_bytes()),
                    ("n", number.to_string().as_bytes()),
                ],
            );
        }
    };
    let mut node = Node::new("t TEXT n NUMERIC");
    (0..KEYS).for_each(|key| rewrite(&mut node, key));
    for query in ["yes*", "-no*", "*es*_@n:[0_inf] SORTBY n", "yes* SORTBY t"] {
        for limit in [KEYS, 100] {
            let found = node.search(
                words(&format!("i {query} RETURN 1 t LIMIT 0 {limit}")),
                |node| {
                    let key = node.rng.below(KEYS);
                    rewrite(node, key);
                },
            );
            let keys = BTreeSet::from_iter(found.iter().step_by(2).map(key));
            assert_eq!(2 * keys.len(), found.len(), "{query}");
            assert!(
                keys.len() == limit || (0..KEYS).step_by(2).all(|it| keys.contains(&it)),
                "{query}"
            );
            for fields in found.into_iter().filter_map(Value::elements) {
                assert!(
                    fields[1].bytes().is_some_and(|it| it.starts_with(b"yes")),
                    "{query}"
                );
            }
        }
    }
    assert_eq!(node.indexes.summary().query_memory, 0);
}

#[test]
fn a_graph_keeps_its_recall_through_rewrites_with_every_metric() {
    const KEYS: usize = 2000;
    for metric in ["COSINE", "L2", "IP"] {
        let mut node = Node::new(&format!(
            "n NUMERIC v VECTOR HNSW 12 TYPE INT8 DIM 8 DISTANCE_METRIC {metric} M 8 EF_CONSTRUCTION 40 EF_RUNTIME 25"
        ));
        // Copies of one vector must not trap searches.
        (KEYS..KEYS + 500).for_each(|key| node.write(key, &[("v", &[1; 8]), ("n", b"1")]));
        for turn in 0..2 * KEYS {
            let vector = node.rng.bits().to_le_bytes();
            node.write(
                turn % KEYS,
                &[("v", &vector), ("n", (turn % 10).to_string().as_bytes())],
            );
            if turn % 300 == 0 {
                node.settle();
            }
        }
        assert!((1..300).contains(&node.indexes.summary().unlinked_vectors));
        for filter in ["*", "@n:[0_6]"] {
            let mut common = 0;
            for _ in 0..30 {
                let probe = node.rng.bits().to_le_bytes().to_vec();
                let [graph, scan] = ["BATCHES", "ADHOC"].map(|policy| {
                    let line = format!(
                        "i {filter}=>[KNN_10_@v_$p_POLICY_{policy}] DIALECT 2 NOCONTENT PARAMS 2 p"
                    );
                    BTreeSet::from_iter(
                        node.search([words(&line), vec![probe.clone()]].concat(), |_| ())
                            .iter()
                            .map(key),
                    )
                });
                common += graph.intersection(&scan).count();
            }
            assert!(common >= 270, "{metric} {filter}: {common} of 300");
        }
    }
}

#[test]
fn the_messages_of_cluster_version_7_keep_their_meaning() {
    let mut node = Node::new("t TEXT n NUMERIC");
    node.write(1, &[("t", b"dog"), ("n", b"2")]);
    let line = "i dog GROUPBY 1 @t REDUCE SUM 1 @n";
    let request = Request {
        operation: Operation::Aggregate,
        words: words(line),
        timeout: Duration::ZERO,
        results_max: 1_000_000,
        shards: None,
    };
    let question = super::part::Question::encode(
        &node.indexes.job(request).expect("a valid query"),
        super::part::Part::Rows(0, None),
    );
    let turn = Turn {
        db: &mut node.db,
        now_ms: 0,
        until: Instant::now() + Duration::from_secs(600),
        memory: 1 << 20,
    };
    let Poll::Ready(Ok(answer)) = node.indexes.run(
        &mut node.indexes.answer(&question).expect("a valid question"),
        turn,
    ) else {
        panic!("no answer")
    };
    let lines: String = [question]
        .iter()
        .chain(&answer)
        .map(|it| format!("{}\n", it.escape_ascii()))
        .collect();
    assert_eq!(
        lines,
        include_str!("../../../../tests/data/golden/search-7/part.txt")
    );
}

/// Returns about 30 kB of words. `mark` is in all but the first and the last.
fn long_text(mark: &str) -> String {
    let words = (0..3000).map(|number| format!("{mark}x{number},"));
    format!("first,{}last", String::from_iter(words))
}

impl Node {
    fn count(&mut self, query: &str) -> usize {
        self.search(words(&format!("i {query} NOCONTENT")), |_| {})
            .len()
    }

    fn terms(&self) -> usize {
        let index = self.indexes.roster.get(b"i").expect("the index").borrow();
        index
            .contents
            .fields
            .iter()
            .map(|field| field.terms().count())
            .sum()
    }
}

#[test]
fn a_long_text_is_indexed_and_removed_in_short_steps_that_no_query_sees() {
    let mut node = Node::new("t TEXT NOSTEM g TAG");
    let mut marks = [None; 3];
    for turn in 0..40 {
        let key = node.rng.below(marks.len());
        let text = long_text(&format!("m{turn}"));
        let mut terms = node.terms();
        marks[key] = (node.rng.below(4) > 0).then_some(turn);
        let fields = [("t", text.as_bytes()), ("g", text.as_bytes())];
        node.write(key, marks[key].map_or(&[], |_| &fields));
        for _ in 0..node.rng.below(300) {
            assert!(std::mem::replace(&mut terms, node.terms()).abs_diff(terms) <= 128);
            node.indexes.maintain(&node.db, 0, Instant::now());
        }
        if turn % 3 == 0 {
            let mut at = Cursor::default();
            while !node
                .indexes
                .compact_step(&mut at, &mut Compactor::new(|_| true))
            {}
            for old in 0..=turn {
                let word = node.rng.below(2999);
                let expected = usize::from(marks.contains(&Some(old)));
                assert_eq!(
                    node.count(&format!("\"m{old}x{word}_m{old}x{}\"", word + 1)),
                    expected
                );
                assert_eq!(node.count(&format!("@g:{{m{old}x{word}}}")), expected);
            }
            assert_eq!(node.count("first_last"), marks.iter().flatten().count());
        }
    }
    (0..marks.len()).for_each(|key| node.write(key, &[]));
    node.settle();
    assert_eq!(node.terms(), 0);
}

#[test]
fn a_row_matches_although_its_long_text_changes_at_every_pause_of_the_query() {
    let mut node = Node::new("t TEXT NOSTEM");
    let texts = ["yes", "no"].map(long_text);
    for _ in 0..5 {
        (0..4).for_each(|key| node.write(key, &[("t", texts[0].as_bytes())]));
        node.settle();
        let found = node.search(words("i yesx7"), |node| {
            let (key, text) = (1 + node.rng.below(3), &texts[node.rng.below(2)]);
            node.write(key, &[("t", text.as_bytes())]);
        });
        assert!(found.contains(&Value::bulk("0")));
        for row in found.chunks(2) {
            assert!(row[1].clone().elements().unwrap()[1] == Value::bulk(&*texts[0]));
        }
    }
}

#[test]
fn the_questions_of_cluster_version_9_are_stable() {
    use super::part::Part;
    use crate::matching::{Detail, Ranking};
    use crate::value::Value;

    let ranking = Ranking {
        statistics: Some(vec![1.0, 2.0, 3.0].into()),
        best_score: Some(4.0),
    };
    let parts = [
        Part::Rows(0, ranking.statistics.clone()),
        Part::Matches(0, ranking.clone(), Detail::Brief),
        Part::Matches(0, Ranking::default(), Detail::Complete),
        Part::BestScore(1, ranking),
        Part::Documents(vec![(b"k"[..].into(), Value::Number(1.0))]),
        Part::Spelling,
        Part::Profile { is_resp3: true },
    ];
    let mut bytes = Vec::new();
    crate::pipeline::encode(
        &(parts, Operation::Profile, Operation::SpellCheck),
        &mut bytes,
    );
    assert_eq!(
        bytes.escape_ascii().to_string(),
        include_str!("../../../../tests/data/golden/search-9/parts.txt").trim_end()
    );
}
