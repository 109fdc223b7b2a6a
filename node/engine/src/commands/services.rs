//! The node-wide state that handlers may access.
//!
//! The `Node` is private to this module, so a handler cannot re-enable writes, mark the node as shutting down or wake
//! the AOF writer. It must submit an effect, a request for a background task (an actor) to carry out.

use std::sync::Arc;

use almandine_acl::{Accounts, Definitions, Event};
use almandine_catalog::params::Params;
use almandine_cluster::site::Report;
use almandine_cluster::topology::{Change, Site};
use almandine_datatypes::{Heap, Memory};
use almandine_health::{Capabilities, NodeHealth, UserLogins};
use almandine_journal::journal::Journal;
use almandine_journal::replication::Replication;
use almandine_storage::Value;
use almandine_tls::{Credentials, TlsConfigError};
use almandine_token::Logins;

use super::NodeCall;
use crate::clients::pause::Pause;
use crate::clients::{Client, Clients};
use crate::cluster::{Cluster, ClusterView};
use crate::node::audit::Audit;
use crate::node::effects::EffectSink;
use crate::node::file_locks::FileLocks;
use crate::node::incidents::Incidents;
use crate::node::lazyfree::Lazyfree;
use crate::node::persistence::PersistenceStatus;
use crate::node::rehearsals::Rehearsals;
use crate::node::role::RoleChange;
use crate::node::{DebugFlags, Mode, Node, ProcessContext, configured_users};
use crate::report::{NodeReport, Shared, Source};
use crate::stats::{Baseline, Stats};

impl Heap for Node {
    fn used(&self) -> usize {
        let (used, exempt) = self.journal.used_and_exempt();
        used.saturating_sub(exempt)
    }

    fn free_lazily(&self, value: Value) {
        let bytes = value
            .as_value_ref()
            .memory(almandine_datatypes::work::SAMPLES);
        self.lazyfree.discard_value(value, bytes);
    }
}

/// A restricted view of the node for command handlers.
#[derive(Clone, Copy)]
pub struct Services<'a>(&'a Node);

impl<'a> Services<'a> {
    #[inline]
    pub(crate) fn new(node: &'a Node) -> Self {
        Services(node)
    }

    #[inline]
    pub(crate) fn memory(self, stats: &Stats) -> Memory<'a> {
        Memory {
            heap: self.0,
            at_startup: stats.startup_memory,
            inherited_limit: self.0.inherited_limit(),
        }
    }

    /// The sink for effects: work that needs a socket, file or thread and is done by actors.
    pub(crate) fn effects(self) -> &'a EffectSink {
        &self.0.effects
    }

    /// Whether the other site has answered this node's last poll.
    pub(crate) fn reaches_other_site(self) -> bool {
        let status = self.0.site_status();
        status.is_some_and(|it| it.contact_ms.is_some() && it.error.is_none())
    }

    pub(crate) fn site_report(self, view: &ClusterView) -> Report {
        self.0.site_report(view)
    }

    pub(crate) fn health(self) -> NodeHealth {
        NodeReport::collect(self.0).own
    }

    /// Whether this node, or another primary of its site, has found that the standby could not take over.
    pub(crate) fn knows_of_unfit_standby(self) -> bool {
        let is_reported = |it: &Cluster| it.detector.get().availability.has_unfit_standby;
        self.0.has_unfit_standby() || self.cluster().is_some_and(is_reported)
    }

    pub(crate) fn capabilities(self) -> Capabilities {
        self.0.capabilities()
    }

    pub(crate) fn site_capabilities(self, site: &Site) -> Capabilities {
        self.0.site_capabilities(site)
    }

    pub(crate) fn logins(self, salt: &[u8]) -> Vec<UserLogins> {
        self.0.logins(salt)
    }

    /// See [`Node::propose`].
    pub(crate) fn propose(self, change: Change) {
        self.0.propose(change);
    }

    /// See [`configured_users::update`].
    pub(crate) fn update_configured_users(self, change: impl FnOnce(&mut Definitions)) {
        configured_users::update(self.0, change);
    }

    pub(crate) fn uptime_ms(self) -> u64 {
        self.0.uptime_ms()
    }

    pub(crate) fn rehearsals(self) -> &'a Rehearsals {
        &self.0.rehearsals
    }

    pub(crate) fn audit(self) -> &'a Audit {
        &self.0.audit
    }

    pub(crate) fn record_denial(
        self,
        event: Event,
        request: (&'static str, usize),
        client: &Client,
    ) {
        self.0.record_denial(event, request, client);
    }

    pub(crate) fn incidents(self) -> &'a Incidents {
        &self.0.incidents
    }

    /// Loads the TLS files that `params` names, without using them yet.
    pub(crate) fn load_credentials(
        self,
        params: &Params,
    ) -> Result<Option<Credentials>, TlsConfigError> {
        self.0.tls.load_replacement(params)
    }

    /// Frees large values on another thread.
    pub(crate) fn lazyfree(self) -> &'a Lazyfree {
        &self.0.lazyfree
    }

    pub(crate) fn token_logins(self) -> &'a Logins {
        &self.0.token_logins
    }

    /// Users, roles and the ACL log.
    pub(crate) fn accounts(self) -> &'a Accounts {
        &self.0.accounts
    }

    /// The connections of all threads.
    pub(crate) fn clients(self) -> &'a Clients {
        &self.0.clients
    }

    /// The CLIENT PAUSE state.
    pub(crate) fn pause(self) -> &'a Pause {
        &self.0.pause
    }

    /// The primary and the replicas of this node.
    pub(crate) fn replication(self) -> &'a Replication {
        &self.0.replication
    }

    /// The ID and offsets of the replication stream. Writes must go through [`NodeCall::changes`].
    pub(crate) fn journal(self) -> &'a Journal {
        &self.0.journal
    }

    /// The state of snapshots, rewrites and backups.
    pub(crate) fn persistence(self) -> &'a PersistenceStatus {
        &self.0.persistence
    }

    /// See [`Node::spill_blocking`].
    pub(crate) fn spill_blocking(self, dbs: &mut almandine_storage::Databases) {
        // A command must complete even if the tier is stuck.
        let _ = self.0.spill_blocking(dbs, 0);
    }

    /// The locks of the files that the node writes.
    pub(crate) fn file_locks(self) -> &'a FileLocks {
        &self.0.file_locks
    }

    /// Returns whether the dataset is unavailable; see [`Node::lacks_dataset`].
    pub(crate) fn lacks_dataset(self) -> bool {
        self.0.lacks_dataset()
    }

    /// The configuration file and the allocator of the process.
    pub(crate) fn process(self) -> &'a ProcessContext {
        &self.0.process
    }

    /// The flags set by DEBUG.
    pub(crate) fn debug_flags(self) -> &'a DebugFlags {
        &self.0.debug_flags
    }

    /// The server mode presented to clients.
    pub(crate) fn mode(self) -> Mode {
        self.0.mode()
    }

    /// The node's membership in a cluster or a replication group (Raft failover without cluster mode).
    pub(crate) fn cluster(self) -> Option<&'a Cluster> {
        self.0.cluster.as_ref()
    }

    /// See [`Cluster::is_stranded`].
    pub(crate) fn is_stranded(self) -> bool {
        (self.cluster()).is_some_and(|cluster| cluster.is_stranded(self.0.uptime_ms()))
    }

    /// Whether a shutdown is under way.
    pub(crate) fn is_shutting_down(self) -> bool {
        self.0.is_shutting_down()
    }

    /// Returns the current configuration. Unlike [`NodeCall::params`], it includes changes made since the current batch of
    /// pipelined requests started.
    pub(crate) fn latest_params(self) -> Arc<Params> {
        self.0.params()
    }

    /// Replaces the TLS certificates and keys for future handshakes.
    pub(crate) fn replace_credentials(self, credentials: Option<Credentials>) {
        self.0.tls.replace(credentials);
    }

    /// Applies a new configuration and notifies the actors of the changed parameters.
    pub(crate) fn publish_params(self, params: Params, changed: Vec<String>) {
        self.0.reconfigure(params, changed);
    }

    /// Publishes parameters whose effect the cluster-wide settings have.
    pub(crate) fn publish_params_without_effect(self, params: Params) {
        self.0.publish(params);
    }

    /// Returns the current values of other threads' counters, as a baseline for CONFIG RESETSTAT.
    pub(crate) fn counter_baseline(self) -> Baseline {
        Baseline {
            traffic: self.0.traffic.totals(),
            lazyfreed: self.0.lazyfree.counts().1,
        }
    }
}

impl NodeCall<'_> {
    /// Returns the data source for INFO and MEMORY.
    pub(crate) fn report(&mut self) -> Source<'_> {
        Source {
            mode: self.visible_mode(),
            is_endpoint: self.session.forwarded.is_some(),
            db: Some(self.db),
            shared: Shared::new(self.services.0, self.params, self.cluster.cluster_view()),
            dbs: self.dbs,
            changes: self.changes.total,
            rng: self.rng,
            registries: self.registries,
            scripting: self.scripting,
            stats: self.stats,
            now_ms: self.now_ms,
        }
    }

    /// Returns a handle for promoting or demoting the node.
    pub(crate) fn role_change(&mut self) -> RoleChange<'_> {
        RoleChange {
            node: self.services.0,
            dbs: self.dbs,
            changes: self.changes,
            registries: self.registries,
            stats: self.stats,
            rng: self.rng,
            now_ms: self.now_ms,
        }
    }
}
