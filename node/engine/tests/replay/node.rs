//! An engine with its own clock, driven as the actors would drive it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use almandine_acl::Login;
use almandine_catalog::params::Params;
use almandine_engine::clients::pause::{PauseScope, Purpose as PausePurpose};
use almandine_engine::clients::session::Session;
use almandine_engine::clients::{Client, Identity};
use almandine_engine::commands::table;
use almandine_engine::execution::cluster::migrate_command::MigrationResult;
use almandine_engine::execution::loader::Loader;
use almandine_engine::execution::snapshot::{Purpose, Slice};
use almandine_engine::execution::{Engine, Requests, Stop};
use almandine_engine::node::Node;
use almandine_engine::node::effects::Effect;
use almandine_journal::replication::LinkState;
use almandine_protocol::{Batch, Limits, Parser, Value, decode, write_request};
use almandine_resources::moment::Moment;
use almandine_storage::formats::aof::{BaseFormat, RequestEncoder};
use almandine_storage::keyspace::digest;
use almandine_storage::keyspace::tier::{Size, Tier};
use almandine_storage::{AnyKey, StoredKey, ValueRef};

use crate::generator::Request;

/// A directory that is removed with this value.
pub(crate) struct Scratch(pub(crate) PathBuf);

impl Scratch {
    pub(crate) fn new(name: &str) -> Scratch {
        let path =
            std::env::temp_dir().join(format!("almandine-replay-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).expect("the directory is created");
        Scratch(path)
    }

    /// Removes and returns the commands that a load has skipped, if any.
    pub(crate) fn take_skipped(&self) -> Option<Vec<u8>> {
        let entries = fs::read_dir(&self.0).expect("the directory is readable");
        let mut paths = entries.map(|entry| entry.expect("the entry is readable").path());
        let path = paths.find(|path| {
            path.extension()
                .is_some_and(|extension| extension == "resp")
        })?;
        let commands = fs::read(&path).expect("the file is readable");
        fs::remove_file(path).expect("the file is removed");
        Some(commands)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).expect("the directory is removed");
    }
}

/// The digest of each key, by database and name. One more entry covers the function libraries.
pub(crate) type Digests = BTreeMap<(usize, String), u64>;

pub(crate) struct TestNode {
    node: Arc<Node>,
    engine: Engine,
    session: Session,
    /// The tickets of MIGRATE.
    transfers: mpsc::Receiver<u64>,
    /// The offset up to which the journal has been taken.
    offset: u64,
    snapshot: Vec<u8>,
    pub(crate) now_ms: i64,
}

fn session(id: u64, node: &Node) -> Session {
    let identity = Identity {
        id,
        peer: "127.0.0.1:50000".into(),
        local: "127.0.0.1:6379".into(),
        fd: 7,
        worker: 0,
    };
    Session::new(
        Arc::new(Client::new(identity, None)),
        Login::new(&node.accounts),
    )
}

fn parse(buffer: &[u8]) -> Batch {
    let limits = Limits {
        batch: usize::MAX,
        ..Limits::default()
    };
    let mut batch = Batch::default();
    Parser::default()
        .parse(buffer, &limits, &mut batch)
        .expect("valid requests");
    batch
}

impl TestNode {
    /// Creates a node that does not journal yet. `seed` decides the order of its hash tables.
    pub(crate) fn new(params: Params, seed: u64) -> TestNode {
        TestNode::with_node(Node::new(params, table::index(), seed))
    }

    pub(crate) fn in_cluster(params: Params, seed: u64) -> TestNode {
        let node = Node::new(params, table::index(), seed).in_cluster(crate::cluster::view(), true);
        node.cluster.as_ref().expect("a member").set_lease(u64::MAX);
        TestNode::with_node(node)
    }

    fn with_node(node: Node) -> TestNode {
        let params = node.params();
        let create_tier = || {
            Tier::create(Path::new(&params.tier_dir), Size::Bytes(64 << 20))
                .expect("the tier is created")
        };
        let tier = params.has_tier().then(create_tier);
        let node = Arc::new(node.with_tier(tier));
        let (sender, transfers) = mpsc::channel();
        node.effects.install(move |effect| match effect {
            Effect::Migrate(transfer) => sender.send(transfer.ticket).is_ok(),
            _ => false,
        });
        TestNode {
            engine: Engine::new(node.clone(), Rc::default(), node.seed),
            session: session(1, &node),
            node,
            transfers,
            offset: 0,
            snapshot: Vec::new(),
            now_ms: 1_000_000_000_000,
        }
    }

    pub(crate) fn into_primary(self) -> TestNode {
        self.node.journal.enable();
        self
    }

    pub(crate) fn into_replica(self) -> TestNode {
        let replication = &self.node.replication;
        replication.become_replica("127.0.0.1", 1, 0);
        replication.set_link_state(replication.role_epoch(), LinkState::Connected, 0);
        self.node.journal.enable();
        self
    }

    fn now(&self) -> Moment {
        Moment {
            at: Instant::now(),
            ms: self.now_ms,
        }
    }

    /// Returns the reply, or null if the request blocks. Another client then takes over.
    pub(crate) fn run(&mut self, request: &Request) -> Value {
        let mut buffer = Vec::new();
        write_request(request.iter().map(Vec::as_slice), &mut buffer);
        let requests = Requests {
            buffer: &buffer,
            batch: &parse(&buffer),
        };
        let mut out = Vec::new();
        let stop = loop {
            self.engine.prefetch(requests, 0, &self.session);
            self.engine.start_batch(self.now());
            // Another thread can end a pause in the middle of a batch.
            self.node.pause.end(PausePurpose::Failover);
            let progress =
                self.engine
                    .run(Instant::now(), requests, 0, &mut self.session, &mut out);
            match progress.stop {
                Stop::Paused => self.advance_snapshot(),
                Stop::Fetching => {}
                stop => break stop,
            }
        };
        let out = self.session.spliced.split_off(&mut out, 0);
        // After BACKUP REPLAY, no key would expire for as long as this client stays.
        if stop == Stop::Blocked || request[0] == b"BACKUP" {
            self.session = session(self.session.id() + 1, &self.node);
        }
        while self.engine.core.has_suspended_script() {
            self.tick();
        }
        if let Ok(ticket) = self.transfers.try_recv() {
            let result = MigrationResult {
                accepted: vec![true],
                error: None,
            };
            self.engine.core.finish_migration(ticket, result);
        }
        self.engine.core.take_deliveries();
        decode(&out)
            .expect("a valid reply")
            .map_or(Value::Null, |(reply, _)| reply)
    }

    pub(crate) fn line(&mut self, line: &str) -> Value {
        self.run(&line.split(' ').map(Vec::from).collect())
    }

    /// Pauses writes until the batch of the next request has started.
    pub(crate) fn pause_writes(&self) {
        self.node.pause.start(
            PausePurpose::Failover,
            i64::MAX,
            PauseScope::Writers,
            self.now_ms,
        );
    }

    /// Runs the periodic work, with a complete expiry cycle.
    pub(crate) fn tick(&mut self) {
        self.engine.start_batch(self.now());
        self.engine.tick();
        while self.engine.expiry.is_expiring() {
            self.engine.expiry.expire_slice(&mut self.engine.core);
        }
    }

    /// Returns what has been journalled since the last call.
    pub(crate) fn take_journal(&mut self) -> Vec<u8> {
        self.engine.flush_journal();
        let mut bytes = Vec::new();
        assert!(self.node.journal.read(self.offset, usize::MAX, &mut bytes));
        self.offset += bytes.len() as u64;
        bytes
    }

    pub(crate) fn apply_stream(&mut self, buffer: &[u8]) -> Result<(), String> {
        let requests = Requests {
            buffer,
            batch: &parse(buffer),
        };
        let outcome = self.engine.apply_stream(self.now(), requests);
        self.engine.flush_journal();
        outcome.map(drop).map_err(|error| format!("{error:?}"))
    }

    /// Starts an AOF rewrite, and returns the start of the new incremental file.
    pub(crate) fn start_snapshot(&mut self, format: BaseFormat) -> Vec<u8> {
        let mut increment = Vec::new();
        RequestEncoder::select(self.engine.stream_db(), &mut increment);
        self.engine
            .start_snapshot(Purpose::Base(format), self.now_ms);
        increment
    }

    pub(crate) fn advance_snapshot(&mut self) {
        self.engine.start_batch(self.now());
        if let Some(Slice::Part(part) | Slice::Last(part)) =
            self.engine.walk_snapshot(Duration::ZERO)
        {
            self.snapshot.extend(part);
        }
    }

    pub(crate) fn finish_snapshot(&mut self) -> Vec<u8> {
        while self.engine.core.is_saving() {
            self.advance_snapshot();
        }
        std::mem::take(&mut self.snapshot)
    }

    /// Writes an AOF into `dir`, and loads it as at startup.
    pub(crate) fn load(
        &mut self,
        dir: &Scratch,
        base: &[u8],
        increment: &[u8],
    ) -> Result<(), String> {
        let dir = dir.0.join("aof");
        let manifest = b"file base seq 1 type b\nfile increment seq 1 type i\n";
        fs::create_dir_all(&dir).expect("the directory is created");
        for (name, bytes) in [
            ("base", base),
            ("increment", increment),
            ("appendonly.aof.manifest", manifest),
        ] {
            fs::write(dir.join(name), bytes).expect("the file is written");
        }
        let params = Params {
            appendonly: true,
            appenddirname: dir.display().to_string(),
            ..Params::clone(&self.node.params())
        };
        self.engine.core.start_loading();
        self.node.persistence.set_loading(true);
        let loader = Loader::new(&params, Session::internal(), self.node.seed);
        let loaded = loader.and_then(|mut loader| loader.step(&mut self.engine, Duration::MAX));
        self.node.persistence.set_loading(false);
        self.engine.core.serve_clients();
        loaded.map(drop).map_err(|error| error.to_string())
    }

    /// Includes expired keys and elements, and the idempotent IDs that are valid at `now_ms`.
    pub(crate) fn digests(&self, now_ms: i64) -> Digests {
        let dataset = self.engine.core.dataset(now_ms);
        let mut digests = Digests::from([(
            (usize::MAX, "functions".to_owned()),
            digest::unordered(dataset.libraries.into_iter()),
        )]);
        for (index, db) in dataset
            .dbs
            .iter()
            .enumerate()
            .filter(|(_, db)| !db.is_empty())
        {
            let mut add = |stored: AnyKey<'_>| {
                let digest = stored
                    .value
                    .with_value(|value| digest_of(stored.with(value), now_ms));
                digests.insert(
                    (index, stored.key.escape_ascii().to_string()),
                    digest.expect("the value is readable"),
                );
            };
            let mut cursor = db.scan_stored(0, &mut add);
            while cursor != 0 {
                cursor = db.scan_stored(cursor, &mut add);
            }
        }
        digests
    }

    /// Returns the names, aliases and added fields of the search indexes.
    pub(crate) fn indexes(&mut self) -> Vec<Value> {
        self.session = session(self.session.id() + 1, &self.node);
        let queries = [
            "FT._LIST",
            "FT.SYNDUMP i",
            "FT.DICTDUMP words",
            "FT.ALIASLIST i",
            "FT.EXPLAIN i @c:{x}",
            "FT.EXPLAIN j @d:{x}",
        ];
        queries.map(|query| self.line(query)).into()
    }

    pub(crate) fn has_cold_values(&self) -> bool {
        self.engine.core.has_cold_values()
    }
}

fn digest_of(stored: StoredKey<'_>, now_ms: i64) -> u64 {
    let value = digest::complete(stored, 1 << 40)
        .expect("the value is small")
        .digest;
    if let ValueRef::Stream(stream) = stored.value
        && let Some(producers) = stream.producers()
        && producers.tracked(now_ms) != (0, 0)
    {
        let ids = [b"p", b"q"]
            .map(|producer| [b"a", b"b", b"c"].map(|iid| producers.find(producer, iid, now_ms)));
        let state = (
            producers.duration_s,
            producers.max_size,
            producers.tracked(now_ms),
            ids,
        );
        return value ^ digest::unordered([format!("{state:?}").as_bytes()].into_iter());
    }
    value
}
