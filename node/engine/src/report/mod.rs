//! Node state as plain data, in sections collected from the command thread and from shared state.
//!
//! ```text
//!   Source    the command thread only ─▶ clients.rs  memory.rs  counters.rs  commands.rs  keyspace.rs ─┐
//!   Shared  readable on any thread ────▶ server.rs  persistence.rs  replication.rs  members.rs ... ────┤
//!                                                                                                      ▼
//!                                INFO, MEMORY ◀── fields.rs: names and values in the order of INFO ── a section
//!                                metrics, page ◀──────────────────────── monitoring/ ──────────────────┘
//! ```
//!
//! A section is an immutable snapshot, collected on demand.

pub mod clients;
pub mod commands;
pub mod counters;
pub mod databases;
pub mod diagnosis;
pub mod endpoint;
pub mod fields;
pub mod health;
pub mod keyspace;
pub mod members;
pub mod memory;
mod node_health;
pub mod persistence;
pub mod progress;
pub mod replication;
pub mod search;
pub mod server;
pub mod settings;
pub mod site;
pub mod tier;
pub mod tls;
mod write_refusal;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use almandine_catalog::params::Params;
use almandine_cluster::failover::Impairment;
use almandine_cluster::id::MigrationId;
use almandine_health::NodeHealth;
use almandine_health::incident::Incident;
use almandine_platform::process::CpuTime;
use almandine_resources::moment::now_ms;
use almandine_storage::{Databases, Rng};

use self::clients::Clients;
use self::commands::{Commands, Errors, Events, Latencies, SlowLog};
use self::counters::Counters;
use self::databases::DatabaseUsages;
use self::keyspace::{ClusterDatabases, Keyspace};
use self::members::{Bus, Members};
use self::memory::Memory;
use self::persistence::Persistence;
use self::progress::Progress;
use self::replication::Replication;
use self::server::Server;
use self::settings::SharedSettings;
use crate::cluster::{Cluster, ClusterView};
use crate::node::Mode;
use crate::node::Node;
use crate::registries::ClientRegistries;
use crate::scripting::Scripting;
use crate::stats::Stats;

/// Report inputs that any thread can read.
#[derive(Clone, Copy)]
pub struct Shared<'a> {
    pub node: &'a Node,
    pub params: &'a Params,
    /// `None` on a standalone node.
    pub cluster_view: Option<&'a ClusterView>,
}

/// Report inputs that are available only on the command thread.
pub struct Source<'a> {
    /// The mode as the reader sees it.
    pub mode: Mode,
    /// Whether the reader is a client of the endpoint.
    pub is_endpoint: bool,
    /// The database that the reader has selected, if it is a client.
    pub db: Option<usize>,
    pub shared: Shared<'a>,
    /// The command thread's databases.
    pub dbs: &'a mut Databases,
    /// Keyspace changes since startup.
    pub changes: u64,
    pub rng: &'a mut Rng,
    pub registries: &'a ClientRegistries,
    pub scripting: &'a mut Scripting,
    pub stats: &'a mut Stats,
    /// Unix time in milliseconds.
    pub now_ms: i64,
}

/// The sections collected on the command thread.
#[derive(Debug, Clone)]
pub struct CommandThreadReport {
    /// INFO clients.
    pub clients: Clients,
    /// INFO memory.
    pub memory: Memory,
    /// INFO stats.
    pub counters: Counters,
    /// INFO commandstats.
    pub commands: Commands,
    /// INFO latencystats and LATENCY HISTOGRAM; present only with [`Detail::Latencies`].
    pub latencies: Option<Latencies>,
    /// INFO errorstats.
    pub errors: Errors,
    /// INFO keyspace.
    pub keyspace: Keyspace,
    pub databases: Option<ClusterDatabases>,
    /// INFO databases.
    pub usages: DatabaseUsages,
    /// INFO search.
    pub search: search::Search,
    /// LATENCY LATEST.
    pub events: Events,
    /// SLOWLOG.
    pub slow: SlowLog,
    /// CPU time of the command thread.
    pub thread: Option<CpuTime>,
    /// The migration that this node is sending, and how many of its slots are sent.
    pub export: Option<(MigrationId, usize)>,
}

/// The sections that any thread can collect.
#[derive(Debug, Clone)]
pub struct NodeReport {
    /// INFO server.
    pub server: Server,
    /// INFO persistence.
    pub persistence: Persistence,
    /// INFO replication.
    pub replication: Replication,
    /// CPU time of the process.
    pub cpu: CpuTime,
    /// INFO cluster; `None` on a standalone node.
    pub bus: Option<Bus>,
    /// Cluster membership; `None` on a standalone node.
    pub members: Option<Members>,
    /// `None` on a standalone node.
    pub settings: Option<SharedSettings>,
    /// Why the node cannot serve.
    pub impairment: Option<Impairment>,
    /// Whether a command thread has stalled for so long that the node should be restarted.
    pub is_stuck: bool,
    pub awaits_indexes: bool,
    /// INFO health.
    pub health: health::Health,
    pub incidents: Arc<Vec<Incident>>,
    /// The replication offsets that the AOF and the replicas have reached.
    pub progress: Progress,
    pub tier: Option<tier::Tier>,
    pub params: Arc<Params>,
    /// What the node tells `almandine status` and the consoles. Every verdict rests on it.
    pub own: NodeHealth,
}

/// Whether a report includes latency distributions, which are expensive to collect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Basic,
    Latencies,
}

impl CommandThreadReport {
    pub fn collect(
        source: &mut Source<'_>,
        detail: Detail,
        export: Option<(MigrationId, usize)>,
    ) -> CommandThreadReport {
        CommandThreadReport {
            clients: Clients::collect(source),
            memory: Memory::collect(source),
            counters: Counters::collect(source),
            commands: Commands::collect(source),
            latencies: (detail == Detail::Latencies).then(|| Latencies::collect(source)),
            errors: Errors::collect(source),
            keyspace: Keyspace::collect(source),
            databases: ClusterDatabases::collect(source),
            usages: DatabaseUsages::collect(source),
            search: search::Search::collect(source),
            events: Events::collect(source),
            slow: SlowLog::collect(source),
            thread: CpuTime::of_thread(),
            export,
        }
    }
}

impl NodeReport {
    pub fn collect(node: &Node) -> NodeReport {
        let params = node.params();
        let cluster_view: Option<Arc<ClusterView>> =
            node.cluster.as_ref().map(Cluster::cluster_view);
        let shared = Shared {
            node,
            params: &params,
            cluster_view: cluster_view.as_deref(),
        };
        let now_ms = now_ms();
        let mut report = NodeReport {
            server: Server::collect(shared, now_ms),
            persistence: Persistence::collect(shared, node.persistence.changes()),
            replication: Replication::collect(shared),
            cpu: CpuTime::of_process(),
            bus: Bus::collect(shared),
            members: Members::collect(shared),
            settings: SharedSettings::collect(shared),
            impairment: node.reported_impairment(),
            is_stuck: node.is_stuck(),
            awaits_indexes: node.indexes.is_rebuilding.load(Ordering::Relaxed),
            health: health::Health::collect(shared, now_ms),
            incidents: node.incidents.all(),
            progress: Progress::collect(shared),
            tier: tier::Tier::collect(node),
            params: params.clone(),
            own: NodeHealth::default(),
        };
        report.own = node_health::collect(shared, &report);
        report
    }
}

impl<'a> Shared<'a> {
    pub(crate) fn new(
        node: &'a Node,
        params: &'a Params,
        cluster_view: Option<&'a Arc<ClusterView>>,
    ) -> Shared<'a> {
        Shared {
            node,
            params,
            cluster_view: cluster_view.map(|cluster_view| &**cluster_view),
        }
    }
}
