//! A standalone node or a cluster within one thread.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use almandine_protocol::{Value, Version};
use almandine_storage::{Db, Hash, Json, Layout, Rng, Thresholds};

use crate::{
    Chunks, Command, Indexes, Operation, Pending, Request, Result, Shards, Source, Task, Turn,
};

pub(super) struct Node {
    pub(super) indexes: Indexes,
    pub(super) db: Db,
    /// The limit on the memory of queries.
    pub(super) memory: usize,
}

#[derive(Default)]
pub(super) struct Cluster {
    shards: RefCell<Vec<Node>>,
    /// The size of all answers.
    pub(super) traffic: Cell<usize>,
}

pub(super) struct Deployment {
    /// Receives the commands. It has the keys if there are no shards.
    pub(super) node: Node,
    pub(super) cluster: Rc<Cluster>,
}

/// Splits a line at spaces outside backticks.
pub(super) fn words(line: &str) -> Command {
    let pieces = line.split('`').enumerate();
    pieces
        .flat_map(|(at, piece)| piece.split(move |letter| letter == ' ' && at % 2 == 0))
        .filter(|word| !word.is_empty())
        .map(Vec::from)
        .collect()
}

fn render(value: Value) -> String {
    match value {
        Value::Array(items) => format!(
            "[{}]",
            Vec::from_iter(items.into_iter().map(render)).join(" ")
        ),
        Value::Integer(number) => number.to_string(),
        other => other.text().unwrap_or_else(|| "nil".into()),
    }
}

impl Node {
    fn new() -> Node {
        Node {
            indexes: Indexes::new(|| 0),
            db: Db::new(Layout::ByHash, 0),
            memory: 1 << 30,
        }
    }

    fn finish(&mut self, mut task: Task) -> Result<Chunks> {
        loop {
            let turn = Turn {
                db: &mut self.db,
                now_ms: 0,
                until: Instant::now(),
                memory: self.memory,
            };
            if let Poll::Ready(result) = self.indexes.run(&mut task, turn) {
                return result;
            }
        }
    }

    /// HSET replaces the whole hash, and without fields deletes it.
    fn write(&mut self, command: &Command) {
        let value = if command[0] == b"JSON.SET" {
            almandine_storage::Value::Json(Json::parse(&command[3]).expect("valid JSON"))
        } else {
            let mut hash = Hash::default();
            for [name, value] in command[2..].as_chunks().0 {
                hash.set(name, value, &Thresholds::default(), &mut Rng::new(0));
            }
            almandine_storage::Value::Hash(hash)
        };
        self.db.insert(&command[1], value, None);
        self.db.remove_if_empty(&command[1]);
        self.indexes.key_changed(&command[1], &self.db);
    }
}

impl Shards for Cluster {
    fn ask(&self, question: Vec<u8>, _: Option<Instant>) -> Pending<Vec<Chunks>> {
        let answer = |shard: &mut Node| {
            let chunks = shard.finish(shard.indexes.answer(&question)?)?;
            self.traffic.update(|bytes| bytes + chunks.concat().len());
            Ok(chunks)
        };
        Box::pin(std::future::ready(
            self.shards.borrow_mut().iter_mut().map(answer).collect(),
        ))
    }
}

impl Deployment {
    pub(super) fn new(shards: usize) -> Deployment {
        let cluster = Rc::new(Cluster::default());
        cluster.shards.borrow_mut().resize_with(shards, Node::new);
        Deployment {
            node: Node::new(),
            cluster,
        }
    }

    pub(super) fn node_and_cluster() -> [Deployment; 2] {
        [0, 3].map(Deployment::new)
    }

    /// Writes a key, or changes the catalog.
    #[track_caller]
    pub(super) fn change(&mut self, line: &str) {
        let command = words(line);
        let mut shards = self.cluster.shards.borrow_mut();
        if line.starts_with("FT.") {
            for node in shards.iter_mut().chain([&mut self.node]) {
                node.indexes.apply(&command, Source::Client).expect(line);
            }
        } else {
            let owner = command[1]
                .iter()
                .map(|byte| usize::from(*byte))
                .sum::<usize>()
                % shards.len().max(1);
            shards
                .get_mut(owner)
                .unwrap_or(&mut self.node)
                .write(&command);
        }
    }

    fn start(&self, line: &str) -> Result<Task> {
        let mut words = words(line);
        let operation = match &words.remove(0)[..] {
            b"FT.SEARCH" => Operation::Search,
            b"FT.AGGREGATE" => Operation::Aggregate,
            b"FT.HYBRID" => Operation::Hybrid,
            b"FT.INFO" => Operation::Info,
            b"FT.PROFILE" => Operation::Profile,
            b"FT.SPELLCHECK" => Operation::SpellCheck,
            b"FT.CURSOR" => return self.node.indexes.continue_cursor(&words, Version::Resp2),
            _ => panic!("not a query: {line}"),
        };
        let is_cluster = !self.cluster.shards.borrow().is_empty();
        let shards = is_cluster.then(|| self.cluster.clone() as Rc<dyn Shards>);
        self.node.indexes.start(
            Request {
                operation,
                words,
                timeout: Duration::ZERO,
                results_max: 1_000_000,
                shards,
            },
            Version::Resp2,
            7,
        )
    }

    /// Runs a query. A cursor gets the ID 7.
    pub(super) fn ask(&mut self, line: &str) -> String {
        match self.start(line).and_then(|task| self.node.finish(task)) {
            Ok(reply) => {
                let (value, length) = almandine_protocol::decode(&reply[0])
                    .expect("RESP")
                    .expect("all of it");
                assert_eq!(length, reply[0].len());
                render(value)
            }
            Err(error) => format!("-{error}"),
        }
    }
}
