//! Runs one seed's requests on a primary, and compares it with a replica and with a node that loads its AOF.

use std::collections::BTreeSet;

use almandine_catalog::params::Params;
use almandine_catalog::{Flags, OwnedRequest};
use almandine_engine::commands::{Command, table};
use almandine_protocol::Value;
use almandine_storage::Rng;
use almandine_storage::formats::aof::BaseFormat;

use crate::cluster::STRAY_KEY;
use crate::generator::{Generator, Request, Rules, pick};
use crate::node::{Scratch, TestNode};

pub(crate) const REQUESTS_PER_SEQUENCE: usize = 500;

/// Each node chooses its own values.
const LOCAL_PARAMS: &[(&str, &[&str])] = &[
    ("list-max-listpack-size", &["-2", "2"]),
    ("hash-max-listpack-entries", &["512", "0", "3"]),
    ("set-max-intset-entries", &["512", "0"]),
    ("set-max-listpack-entries", &["128", "0", "3"]),
    ("zset-max-listpack-entries", &["128", "0", "3"]),
    ("stream-node-max-entries", &["100", "2", "3"]),
    ("stream-idmp-duration", &["100", "1"]),
    ("stream-idmp-maxsize", &["100", "100", "2", "20000"]),
    ("hll-sparse-max-bytes", &["3000", "0", "30", "16000"]),
    ("bf-error-rate", &["0.01", "0.2"]),
    ("bf-initial-size", &["100", "2"]),
    ("bf-expansion-factor", &["2", "0"]),
    ("cf-initial-size", &["1024", "8"]),
    ("cf-bucket-size", &["2", "1"]),
    ("cf-max-iterations", &["20", "1"]),
    ("cf-expansion-factor", &["1", "0"]),
    ("cf-max-expansions", &["32", "2"]),
    ("ts-retention-policy", &["0", "20"]),
    ("ts-chunk-size-bytes", &["4096", "48"]),
    ("ts-duplicate-policy", &["block", "last", "sum"]),
    ("ts-ignore-max-time-diff", &["0", "10"]),
    ("ts-ignore-max-val-diff", &["0", "2"]),
    ("rdb-family", &["redis", "redis", "valkey"]),
    ("notify-keyspace-events", &["", "KEAnoc"]),
];

/// What the sequences have exercised.
#[derive(Default)]
pub(crate) struct Coverage {
    /// The commands that have succeeded and written to the journal.
    pub(crate) writers: BTreeSet<&'static str>,
    pub(crate) cold_steps: usize,
}

pub(crate) struct Sequence<'a> {
    rng: Rng,
    generator: Generator<'a>,
    dir: &'a Scratch,
    primary: TestNode,
    replica: TestNode,
    /// The requests left in the open transaction.
    transaction: Option<usize>,
    /// Each request with its time, its reply and what it has journalled.
    steps: Vec<(i64, Request, Value, Vec<u8>)>,
}

fn random_params(rng: &mut Rng, dir: &Scratch, name: &str) -> Params {
    let mut params = Params::default();
    for (name, values) in LOCAL_PARAMS {
        params
            .set(name, &[pick(values, rng).as_bytes()])
            .expect(name);
    }
    if rng.below(16) == 0 {
        params.tier_dir = dir.0.join(name).display().to_string();
        params.tier_spill_all = true;
    }
    if rng.below(8) == 0 {
        params
            .set("value-compression", &[b"always"])
            .expect("a keyword");
    }
    params
}

fn command_of(request: &Request) -> Option<&'static Command> {
    let request = OwnedRequest::new(request.iter().map(Vec::as_slice));
    table::index()
        .resolve(request.args())
        .ok()
        .map(table::entry)
}

impl<'a> Sequence<'a> {
    pub(crate) fn new(seed: u64, rules: &'a Rules, dir: &'a Scratch) -> Self {
        let mut rng = Rng::new(seed);
        let generator = Generator::new(rules, Rng::new(rng.bits()));
        let create = if generator.needs_cluster() {
            TestNode::in_cluster
        } else {
            TestNode::new
        };
        let mut primary = create(random_params(&mut rng, dir, "primary"), rng.bits());
        let mut replica = TestNode::new(random_params(&mut rng, dir, "replica"), rng.bits());
        if generator.needs_cluster() {
            for node in [&mut primary, &mut replica] {
                node.load(dir, STRAY_KEY, b"").expect("the key loads");
            }
        }
        Sequence {
            generator,
            primary: primary.into_primary(),
            replica: replica.into_replica(),
            rng,
            dir,
            transaction: None,
            steps: Vec::new(),
        }
    }

    /// Runs the sequence, and compares the replica after every `interval` requests.
    pub(crate) fn check(&mut self, interval: usize, coverage: &mut Coverage) -> Result<(), String> {
        let lag_ms = *pick(&[0, 3, 50, 1_000_000], &mut self.rng);
        let rewrite_at = self.rng.below(REQUESTS_PER_SEQUENCE);
        let mut increment = Vec::new();
        for step in 0..REQUESTS_PER_SEQUENCE {
            if step == rewrite_at {
                increment = self.primary.start_snapshot(*pick(
                    &[BaseFormat::Rdb, BaseFormat::Requests],
                    &mut self.rng,
                ));
            }
            let journal = self.step(coverage);
            self.replica.now_ms = self.primary.now_ms + lag_ms;
            self.replica.apply_stream(&journal)?;
            increment.extend(journal);
            self.read_on_replica();
            if step % interval == 0 {
                self.compare(&self.replica, "the replica")?;
            }
        }
        self.compare(&self.replica, "the replica")?;
        let base = self.primary.finish_snapshot();
        increment.extend(self.primary.take_journal());
        let mut restarted = TestNode::new(
            random_params(&mut self.rng, self.dir, "restarted"),
            self.rng.bits(),
        );
        restarted.load(self.dir, &base, &increment)?;
        if let Some(file) = self.dir.take_skipped() {
            return Err(format!(
                "the AOF from step {rewrite_at} on has conflicts: {}",
                file.escape_ascii()
            ));
        }
        self.compare(&restarted, &format!("the AOF from step {rewrite_at} on"))?;
        let indexes = [&mut self.primary, &mut self.replica, &mut restarted].map(TestNode::indexes);
        if indexes.iter().any(|other| *other != indexes[0]) {
            return Err(format!("the indexes differ: {indexes:?}"));
        }
        Ok(())
    }

    /// Runs one request on the primary, and returns what that has journalled.
    pub(crate) fn step(&mut self, coverage: &mut Coverage) -> Vec<u8> {
        self.primary.now_ms += pick(&[0, 0, 0, 1, 1, 2, 5, 20], &mut self.rng);
        match self.rng.below(100) {
            0 => self.primary.now_ms += 1000,
            1..4 => self.primary.tick(),
            4..7 => self.primary.advance_snapshot(),
            7..10 => self.primary.pause_writes(),
            _ => {}
        }
        let mut journal = self.primary.take_journal();
        let request = self.next_request();
        let reply = self.primary.run(&request);
        self.generator.observe(&request, &reply);
        let written = self.primary.take_journal();
        if !written.is_empty() && !matches!(reply, Value::Error(_)) {
            coverage
                .writers
                .extend(command_of(&request).map(|command| command.name));
        }
        coverage.cold_steps += usize::from(self.primary.has_cold_values());
        journal.extend(written);
        self.steps
            .push((self.primary.now_ms, request, reply, journal.clone()));
        journal
    }

    fn next_request(&mut self) -> Request {
        match self.transaction.take() {
            Some(0) => return vec![b"EXEC".into()],
            Some(left) => self.transaction = Some(left - 1),
            None if self.rng.below(50) == 0 => {
                self.transaction = Some(1 + self.rng.below(5));
                return vec![b"MULTI".into()];
            }
            None => {}
        }
        let mut request = self.generator.request(self.primary.now_ms);
        if self.rng.below(10) == 0 {
            request.splice(
                ..0,
                ["EVAL", "return redis.call(unpack(ARGV))", "0"].map(Vec::from),
            );
        }
        request
    }

    /// Sometimes sends the replica an earlier read, which must not change its data.
    fn read_on_replica(&mut self) {
        let (_, request, ..) = pick(&self.steps, &mut self.rng);
        if command_of(request).is_some_and(|command| command.flags.contains(Flags::READONLY)) {
            self.replica.run(request);
        } else if self.rng.below(30) == 0 {
            self.replica.tick();
        }
    }

    fn compare(&self, copy: &TestNode, name: &str) -> Result<(), String> {
        let [original, copy] = [&self.primary, copy].map(|node| node.digests(self.primary.now_ms));
        match original
            .keys()
            .chain(copy.keys())
            .find(|key| original.get(key) != copy.get(key))
        {
            Some((db, key)) => Err(format!(
                "{name} differs in the key {key:?} of database {db}"
            )),
            None => Ok(()),
        }
    }

    /// Returns one line for each request.
    pub(crate) fn into_steps(self) -> String {
        let mut lines = String::new();
        for (step, (time_ms, request, reply, journal)) in self.steps.iter().enumerate() {
            let reply = match reply {
                Value::Simple(text) | Value::Error(text) | Value::Bulk(text) => {
                    text.escape_ascii().to_string()
                }
                other => format!("{other:?}"),
            };
            let journal = journal.escape_ascii().to_string();
            let words = journal.split(r"\r\n").filter(|line| !line.starts_with('$'));
            lines += &format!(
                "{step} at {time_ms}: {:.200} -> {reply:.60} | {:.300}\n",
                request.join(&b' ').escape_ascii().to_string(),
                Vec::from_iter(words).join(" ")
            );
        }
        lines
    }
}
