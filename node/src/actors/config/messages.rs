//! Messages that `ConfigActor` accepts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use actix::{Addr, Message};
use almandine_cluster::bootstrap::BackupSlots;
use almandine_engine::node::effects::{ClusterRequest, SwitchoverRequest};
use parking_lot::Mutex;

use crate::actors::bus::channel::Bus;
use crate::actors::shard::ShardActor;

/// CONFIG SET has published new values of these parameters. Sent by the command thread that ran it.
/// Clones share one set of names, and at most one message is queued. A flood of CONFIG SET therefore cannot delay the
/// heartbeats that pass through the same mailbox.
#[derive(Debug, Clone, Default, Message)]
#[rtype(result = "()")]
pub struct ParametersChanged(Arc<Mutex<BTreeSet<String>>>);

impl ParametersChanged {
    /// Adds parameter names. Returns `true` if no message is pending, so the caller must send one.
    pub fn add(&self, names: Vec<String>) -> bool {
        let mut pending = self.0.lock();
        let is_first = pending.is_empty();
        pending.extend(names);
        is_first
    }

    pub(super) fn take(&self) -> Vec<String> {
        let mut pending = self.0.lock();
        std::mem::take(&mut *pending).into_iter().collect()
    }
}

/// A command requests a cluster change. Sent by its command thread, which receives a
/// [`ClusterReply`](crate::actors::shard::messages::ClusterReply) with the result.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct ChangeCluster(pub ClusterRequest);

/// A client has run FAILOVER on the primary of a replication group. Sent by the command thread.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SwitchPrimary(pub SwitchoverRequest);

/// The command thread has loaded its data and is ready for a role. Sent by `NodeActor`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct KeyspaceLoaded {
    pub shard: Addr<ShardActor>,
    /// The slots to claim, if a new cluster node has loaded a backup.
    pub restored: Option<BackupSlots>,
}

/// The result of resolving `cluster-seeds`. Sent by the actor to itself.
#[derive(Debug, Clone, Default, Message)]
#[rtype(result = "()")]
pub(super) struct SeedsResolved {
    /// The bus addresses of each seed.
    pub(super) addresses: BTreeMap<String, Vec<SocketAddr>>,
    /// The bus addresses of seeds that name this node's client port on the loopback interface.
    pub(super) own: Vec<SocketAddr>,
    /// Seeds that could not be resolved, with their errors.
    pub(super) unresolved: BTreeMap<String, String>,
}

/// Queries the address of the bus, which a standalone node lacks. Sent by `HttpActor` when it starts.
#[derive(Debug, Message)]
#[rtype(result = "Option<Bus>")]
pub struct GetBus;
