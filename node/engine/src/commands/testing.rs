//! A test fixture for handlers. It owns everything that a [`NodeCall`] borrows, without sockets or actors.
//!
//! The tests of neighbouring crates use it too. It is not behind a feature, which would build the server twice.

use std::sync::Arc;

use almandine_acl::Login;
use almandine_catalog::events::Class;
use almandine_catalog::params::Params;
use almandine_catalog::{Args, Flags, index};
use almandine_datatypes::Changes;
// The unit tests of that crate are a second build of it, with another `Origin`.
pub use almandine_datatypes::Origin;
use almandine_protocol::quoting::unquote;
use almandine_protocol::reply::Version;
use almandine_protocol::{Reply, Span};
use almandine_storage::{Access, Databases, Rng, SLOTS, Thresholds};

use super::call::NodeCall;
use super::table;
use crate::clients::session::Session;
use crate::clients::{Client, Identity};
use crate::cluster::{ClusterState, ClusterView};
use crate::commands::{Run, Services};
use crate::node::Node;
use crate::node::role_state::RoleState;
use crate::registries::ClientRegistries;
use crate::registries::wait::Wait;
use crate::scripting::{Compound, Scripting};
use crate::stats::Stats;

/// Runs commands sequentially against private databases.
pub struct Fixture {
    pub dbs: Databases,
    /// The changes made by the last command.
    pub changes: Changes,
    /// Limits of the packed encodings.
    pub thresholds: Thresholds,
    /// Unix time in milliseconds.
    pub now_ms: i64,
    pub origin: Origin,
    pub rng: Rng,
    /// The selected database.
    pub db: usize,
    /// The RESP version of replies.
    pub version: Version,
    /// Set if the last command blocked.
    pub waiting: Option<Wait>,
    /// The script or transaction left by the last command for the command thread to run.
    pub compound: Option<Compound>,
    pub scripting: Scripting,
    /// The client's session. Its database and protocol are synchronized with `db` and `version`.
    pub session: Session,
    /// Node-wide shared state.
    pub node: Node,
    pub registries: ClientRegistries,
    pub cluster: ClusterState,
    pub stats: Stats,
}

/// Maps a key to a slot. This is not the cluster's hash function; the keyspace works with any.
pub fn test_slot(key: &[u8]) -> u16 {
    let sum = key.iter().fold(1, |sum: usize, &byte| {
        sum.wrapping_mul(257).wrapping_add(byte.into())
    });
    (sum % SLOTS) as u16
}

impl Default for Fixture {
    fn default() -> Self {
        Fixture::new()
    }
}

impl Fixture {
    /// Creates 16 empty databases, with the clock fixed in 2001.
    pub fn new() -> Self {
        Fixture::with_peer("127.0.0.1:50000")
    }

    /// Creates a fixture with one database that is partitioned by slot.
    pub fn by_slot() -> Self {
        let mut fixture = Fixture::new();
        fixture.node = fixture.node.by_slot(test_slot);
        fixture.dbs = fixture.node.empty_databases(1);
        fixture
    }

    /// Creates a fixture for a cluster node.
    pub fn in_cluster(cluster_view: ClusterView) -> Self {
        let mut fixture = Fixture::new();
        // `true`: this is the node's first start.
        fixture.node = fixture.node.in_cluster(cluster_view, true);
        fixture.dbs = fixture.node.empty_databases(1);
        fixture.cluster = ClusterState::new(
            fixture.node.cluster.as_ref(),
            fixture.node.mode().is_cluster(),
        );
        fixture
    }

    /// Creates a fixture whose client has the given address.
    pub fn with_peer(peer: &str) -> Self {
        let (peer, local) = (peer.to_owned(), "127.0.0.1:6379".to_owned());
        let identity = Identity {
            id: 1,
            peer,
            local,
            fd: 7,
            worker: 0,
        };
        let node = Node::new(Params::default(), table::index(), 1);
        Fixture {
            dbs: node.empty_databases(1),
            changes: Changes::default(),
            thresholds: Thresholds::default(),
            now_ms: 1_000_000_000_000,
            origin: Origin::Local,
            rng: Rng::new(1),
            db: 0,
            version: Version::Resp2,
            waiting: None,
            compound: None,
            scripting: Scripting::new(Params::default().redis_version),
            session: Session::new(Arc::new(Client::new(identity, None)), Login::internal()),
            node,
            registries: ClientRegistries::default(),
            cluster: ClusterState::default(),
            stats: Stats::new(&Params::default(), table::index()),
        }
    }

    /// Runs a command line and returns the raw RESP reply, which is empty if the command blocks. Double-quoted
    /// arguments may contain spaces and escapes such as `\"`, `\n` and `\xff`.
    pub fn run(&mut self, line: &str) -> String {
        String::from_utf8_lossy(&self.request(&words(line))).into_owned()
    }

    /// Runs a command line and returns `dirty count | events | propagated commands`. The last part appears only if the
    /// request was rewritten for the AOF and replicas.
    pub fn side_effects(&mut self, line: &str) -> String {
        // Exclude the overwrite events, which accompany many commands and are tested separately.
        let excluded = Class::OVERWRITTEN.union(Class::TYPE_CHANGED);
        self.changes.classes = Class::all().difference(excluded);
        self.run(line);
        let events = self.changes.notifications.iter();
        let events: Vec<_> = events
            .map(|summary| format!("{} {}", summary.event, summary.key.escape_ascii()))
            .collect();
        let mut summary = format!("{} | {}", self.changes.dirty, events.join(", "));
        for command in self.journalled() {
            let words = command.iter().map(|word| word.escape_ascii().to_string());
            summary += &format!(" | {}", words.collect::<Vec<_>>().join(" "));
        }
        summary
    }

    /// Returns the commands that were propagated in place of the last request.
    pub fn journalled(&self) -> Vec<Vec<Vec<u8>>> {
        let (mut rest, mut commands) = (&self.changes.rewritten[..], Vec::new());
        while let Some((command, length)) =
            almandine_protocol::decode(rest).expect("journal should contain valid RESP")
        {
            let words = command
                .elements()
                .expect("journalled command should be an array")
                .into_iter();
            commands.push(
                words
                    .map(|word| {
                        word.bytes()
                            .expect("argument should be a bulk string")
                            .to_vec()
                    })
                    .collect(),
            );
            rest = &rest[length..];
        }
        commands
    }

    /// Runs a request and returns the bytes of the reply.
    pub fn request(&mut self, words: &[Vec<u8>]) -> Vec<u8> {
        let (mut buffer, mut spans) = (Vec::new(), Vec::new());
        for word in words {
            let start = buffer.len() as u32;
            buffer.extend_from_slice(word);
            let end = buffer.len() as u32;
            spans.push(Span { start, end });
        }
        self.changes = Changes {
            classes: self.changes.classes,
            watched: self.changes.watched,
            keys: std::mem::take(&mut self.changes.keys),
            writes: Some(self.changes.writes.take().unwrap_or_default()),
            ..Changes::default()
        };
        self.waiting = None;
        let now_s = u64::try_from(self.now_ms / 1000).expect("time should be after the Unix epoch");
        self.dbs.set_now(self.now_ms, Access::Lru { now_s });
        (self.session.db, self.session.version) = (self.db, self.version);
        let params = self.node.params();
        let mut out = Vec::new();
        let args = Args::new(&buffer, &spans);
        let result = table::index().resolve(args).and_then(|id| {
            index::check_arity(table::entry(id), args.len())?;
            self.dbs
                .set_writing(table::entry(id).flags.contains(Flags::WRITE));
            let mut call = NodeCall {
                origin: self.origin,
                role: &RoleState::default(),
                command: table::entry(id),
                args,
                reply: Reply::new(&mut out, self.version),
                dbs: &mut self.dbs,
                db: self.db,
                changes: &mut self.changes,
                thresholds: &self.thresholds,
                now_ms: self.now_ms,
                rng: &mut self.rng,
                waiting: &mut self.waiting,
                compound: &mut self.compound,
                scripting: &mut self.scripting,
                in_exec: false,
                session: &mut self.session,
                services: Services::new(&self.node),
                params: &params,
                registries: &mut self.registries,
                cluster: &mut self.cluster,
                stats: &mut self.stats,
            };
            match call.command.run {
                Run::Keyspace(handler) => handler(&mut call.keys()),
                Run::Node(handler) | Run::ContainerOr(handler, _) => handler(&mut call),
                Run::Container(_) => panic!("command should have a handler"),
            }
        });
        self.dbs.set_writing(false);
        (self.db, self.version) = (self.session.db, self.session.version);
        if let Err(error) = result {
            out.clear();
            Reply::new(&mut out, self.version).error(error.text_bytes());
        }
        out
    }
}

/// Splits a command line into arguments; see [`Fixture::run`].
pub fn words(line: &str) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let (word, end) = match first {
            '"' => {
                let mut word = Vec::new();
                let after = unquote(rest.as_bytes(), &mut word)
                    .expect("argument should have a closing quote");
                (word, rest.len() - after.len())
            }
            _ => {
                let end = rest.find(' ').unwrap_or(rest.len());
                (rest.as_bytes()[..end].to_vec(), end)
            }
        };
        words.push(word);
        rest = rest[end..].trim_start();
    }
    words
}
