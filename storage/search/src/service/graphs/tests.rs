use std::collections::BTreeMap;
use std::ops::Range;
use std::task::Poll;
use std::time::{Duration, Instant};

use almandine_protocol::Version;
use almandine_storage::{Db, Hash, Layout, Rng, Thresholds, Value};

use crate::query::tests::seeded;
use crate::{
    Graph, GraphError, GraphFile, Indexes, Lag, Operation, Request, Restored, Source, Turn,
};

/// Vectors of this length need several steps for an export or a search.
const LONG: usize = 2048;
const SHORT: usize = 4;

struct Node {
    indexes: Indexes,
    db: Db,
    dimensions: usize,
    /// The number of each key's vector.
    model: BTreeMap<usize, usize>,
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(Vec::from).collect()
}

impl Node {
    /// Returns a node that has just read its keys.
    fn loaded(dimensions: usize, keys: Range<usize>) -> Node {
        let mut node = Node {
            indexes: Indexes::new(|| 0),
            db: Db::new(Layout::ByHash, 0),
            dimensions,
            model: BTreeMap::new(),
        };
        keys.for_each(|key| node.write(key, Some(key)));
        let create = words(&format!(
            "FT.CREATE i SCHEMA v VECTOR HNSW 10 TYPE INT8 DIM {dimensions} DISTANCE_METRIC L2 M 8 EF_CONSTRUCTION 16"
        ));
        node.indexes.apply(&create, Source::Client).unwrap();
        while node.indexes.summary().building > 0 {
            node.step();
        }
        assert!(node.graph().take_restore_request());
        node
    }

    fn built(dimensions: usize, keys: Range<usize>) -> Node {
        let mut node = Node::loaded(dimensions, keys);
        node.settle();
        node
    }

    fn vector(&self, number: usize) -> Vec<u8> {
        Rng::new(number as u64).bits().to_le_bytes()[..SHORT].repeat(self.dimensions / SHORT)
    }

    fn write(&mut self, key: usize, vector: Option<usize>) {
        let mut hash = Hash::default();
        self.model.remove(&key);
        if let Some(number) = vector {
            hash.set(
                b"v",
                &self.vector(number),
                &Thresholds::default(),
                &mut Rng::new(0),
            );
            self.model.insert(key, number);
        }
        let key = key.to_string().into_bytes();
        self.db.insert(&key, Value::Hash(hash), None);
        self.db.remove_if_empty(&key);
        self.indexes.key_changed(&key, &self.db);
    }

    /// Deletes, adds and shares vectors.
    fn churn(&mut self, rng: &mut Rng) {
        for _ in 0..20 {
            self.write(rng.below(700), (rng.below(3) > 0).then(|| rng.below(900)));
            self.step();
        }
    }

    fn step(&mut self) {
        self.indexes.maintain(&self.db, 0, Instant::now());
    }

    fn settle(&mut self) {
        self.indexes
            .maintain(&self.db, 0, Instant::now() + Duration::from_secs(600));
        assert_eq!(self.indexes.summary().unlinked_vectors, 0);
    }

    fn graph(&self) -> Graph {
        self.indexes.graphs().remove(0)
    }

    fn store(&mut self, mut between: impl FnMut(&mut Node)) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut file = GraphFile::create(&mut bytes, self.graph().id).unwrap();
        let mut export = self.graph().export().unwrap();
        loop {
            let block = export.next_block().unwrap();
            file.write(&block).unwrap();
            if block.is_empty() {
                export.commit().unwrap();
                return bytes;
            }
            between(self);
        }
    }

    fn restore(
        &mut self,
        bytes: &[u8],
        mut between: impl FnMut(&mut Node),
    ) -> Result<Restored, GraphError> {
        let mut file = GraphFile::open(bytes, self.graph().id)?;
        let mut import = self.graph().import()?;
        between(self);
        while !import.prepare()? {}
        while let block = file.read()?
            && !block.is_empty()
        {
            import.add_block(&block)?;
            between(self);
        }
        loop {
            if let Some(restored) = import.finish()? {
                return Ok(restored);
            }
        }
    }

    /// Returns the key that is nearest to a vector, and the number of pauses.
    fn nearest(&mut self, vector: usize, options: &str) -> (usize, usize) {
        let mut words = words("i DIALECT 2 NOCONTENT PARAMS 2 p");
        words.insert(1, format!("*=>[KNN 1 @v $p {options}]").into());
        words.push(self.vector(vector));
        let request = Request {
            operation: Operation::Search,
            words,
            timeout: Duration::ZERO,
            results_max: 1_000_000,
            shards: None,
        };
        let mut task = self.indexes.start(request, Version::Resp2, 1).unwrap();
        let mut pauses = 0;
        loop {
            let turn = Turn {
                db: &mut self.db,
                now_ms: 0,
                until: Instant::now(),
                memory: 1 << 30,
            };
            if let Poll::Ready(reply) = self.indexes.run(&mut task, turn) {
                let (reply, _) = almandine_protocol::decode(&reply.unwrap()[0])
                    .unwrap()
                    .unwrap();
                return (
                    reply.elements().unwrap()[1]
                        .text()
                        .unwrap()
                        .parse()
                        .unwrap(),
                    pauses,
                );
            }
            pauses += 1;
        }
    }

    #[track_caller]
    fn assert_finds(&mut self, samples: usize) {
        for number in self
            .model
            .clone()
            .into_values()
            .step_by(self.model.len() / samples)
        {
            let (key, _) = self.nearest(number, "EF_RUNTIME 16");
            assert_eq!(self.model[&key], number);
        }
    }
}

#[test]
fn a_restored_graph_equals_the_stored_one() {
    let file = Node::built(SHORT, 0..5000).store(|_| ());
    let mut node = Node::loaded(SHORT, 0..5000);
    (0..600).for_each(|_| node.step());
    let restored = node.restore(&file, |node| node.assert_finds(5)).unwrap();
    assert_eq!(
        restored,
        Restored {
            adopted: 5000,
            missing: 0,
            unlinked: 0
        }
    );
    assert_eq!(node.graph().poll_lag(true), Lag::None);
    assert!(node.store(|_| ()) == file);
    node.assert_finds(200);
}

#[test]
fn files_of_version_1_are_restored() {
    let file = include_bytes!("../../../../../tests/data/golden/graph-1.hnsw");
    let mut node = Node::loaded(SHORT, 0..300);
    assert_eq!(node.restore(file, |_| ()).unwrap().unlinked, 0);
    node.assert_finds(300);
}

#[test]
fn an_older_file_is_repaired_and_a_stale_one_is_refused() {
    let file = Node::built(SHORT, 0..1000).store(|_| ());
    let mut node = Node::loaded(SHORT, 300..1100);
    let restored = node.restore(&file, |_| ()).unwrap();
    assert_eq!((restored.adopted, restored.missing), (700, 300));
    assert!((101..600).contains(&restored.unlinked), "{restored:?}");
    let mut other = Node::loaded(SHORT, 700..1500);
    assert!(matches!(
        other.restore(&file, |_| ()),
        Err(GraphError::Stale)
    ));
    for node in [&mut node, &mut other] {
        node.assert_finds(800);
        node.settle();
        node.assert_finds(800);
        assert_eq!(node.graph().poll_lag(true), Lag::Large);
    }
}

#[test]
fn vectors_may_change_during_an_export_an_import_and_a_rollback() {
    let mut rng = seeded();
    let file = Node::built(LONG, 0..600).store(|node| node.churn(&mut rng));
    for cut in [0, 20] {
        let mut node = Node::loaded(LONG, 0..600);
        node.churn(&mut rng);
        let outcome = node.restore(&file[..file.len() - cut], |node| node.churn(&mut rng));
        assert_eq!(outcome.is_ok(), cut == 0, "{outcome:?}");
        node.churn(&mut rng);
        node.assert_finds(30);
        node.settle();
        node.assert_finds(100);
    }
}

#[test]
fn any_damage_is_detected() {
    let mut rng = seeded();
    let mut node = Node::built(SHORT, 0..300);
    let file = node.store(|_| ());
    let ends = (0..40).chain(file.len() - 30..file.len());
    for at in ends.chain((0..100).map(|_| rng.below(file.len()))) {
        let mut damaged = file.clone();
        damaged[at] ^= 1 << (at % 8);
        assert!(node.restore(&damaged, |_| ()).is_err(), "byte {at}");
        assert!(matches!(
            node.restore(&file[..at], |_| ()),
            Err(GraphError::Truncated)
        ));
    }
    node.settle();
    node.assert_finds(300);
    assert!(
        Node::loaded(2 * SHORT, 0..300)
            .restore(&file, |_| ())
            .is_err()
    );
}

#[test]
fn wrong_records_with_a_right_checksum_cause_no_panic() {
    let mut rng = seeded();
    let records = Node::built(SHORT, 0..300)
        .graph()
        .export()
        .unwrap()
        .next_block()
        .unwrap();
    for _ in 0..25 {
        let mut node = Node::loaded(SHORT, 0..300);
        let mut damaged = records.clone();
        damaged[rng.below(records.len())] ^= 1 << rng.below(8);
        let mut bytes = Vec::new();
        let mut file = GraphFile::create(&mut bytes, node.graph().id).unwrap();
        file.write(&damaged).and_then(|()| file.write(&[])).unwrap();
        let outcome = node.restore(&bytes, |_| ());
        assert!(matches!(outcome, Ok(_) | Err(GraphError::InvalidRecord)));
        node.settle();
        (0..300).for_each(|key| node.write(key, None));
    }
}

#[test]
fn an_import_ends_when_its_index_is_replaced() {
    let file = Node::built(SHORT, 0..300).store(|_| ());
    let outcome = Node::loaded(SHORT, 0..300).restore(&file, |node| node.indexes.rebuild());
    assert!(matches!(outcome, Err(GraphError::Closed)));
}

#[test]
fn a_file_is_rewritten_after_many_changes_or_once_they_stop() {
    let mut node = Node::built(SHORT, 0..1000);
    let graph = node.graph();
    node.store(|_| ());
    node.write(0, Some(0));
    assert_eq!(
        [true, false].map(|has_file| graph.poll_lag(has_file)),
        [Lag::None, Lag::Large]
    );
    (0..10).for_each(|key| node.write(key, None));
    assert_eq!(
        [graph.poll_lag(true), graph.poll_lag(true)],
        [Lag::Slight, Lag::Large]
    );
    (10..50).for_each(|key| node.write(key, None));
    assert_eq!(graph.poll_lag(true), Lag::Large);
}

#[test]
fn a_long_search_of_large_vectors_uses_the_graph_and_pauses() {
    let mut node = Node::built(3072, 0..3300);
    let [(_, short), (key, long), (_, scan)] =
        ["EF_RUNTIME 10", "EF_RUNTIME 200", "POLICY ADHOC"].map(|options| node.nearest(7, options));
    assert_eq!(key, 7);
    assert!(short < long && long < scan / 2, "{short} {long} {scan}");
}
