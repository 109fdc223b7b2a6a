//! What a node does when its files cannot be loaded.
//!
//! A member with damaged files waits until another member of its shard reports a complete copy. It then moves them aside,
//! starts with incomplete data and resyncs. Until then it stays loading, so that no empty dataset replaces the last copy.

use std::path::PathBuf;
use std::time::Duration;

use actix::{AsyncContext, Context};
use almandine_cluster::id::NodeId;
use almandine_engine::execution::loader::{self, LoadError};
use almandine_engine::node::Node;
use tracing::{error, warn};

use super::ShardActor;
use super::messages::Load;
use crate::actors::state_files;

/// The interval between checks for a complete copy.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl ShardActor {
    pub(super) fn on_load_error(&mut self, error: &LoadError, ctx: &mut Context<Self>) {
        let cause = std::error::Error::source(error).map(ToString::to_string);
        if let Err(error) = revoke_synced_record(&self.node) {
            error!(%error, "Cannot remove the record of fsyncs; remove it before you repair the AOF");
        }
        let may_resync = self.rewinding.is_none() && !other_copies(&self.node).is_empty();
        let Some(damaged) = error.damaged_file().filter(|_| may_resync) else {
            error!(%error, cause, "Cannot load the data from disk; exiting");
            std::process::exit(1);
        };
        warn!(%error, cause, "The data files are damaged; waiting for a member of the shard that has a complete copy");
        if may_have_continued_alone(&self.node) {
            warn!(
                "This primary may have acknowledged writes without its replica; repair its files, or run `almandine failover` on the replica to continue with the data there"
            );
        }
        self.node.persistence.lock().has_damaged_files = true;
        self.engine.with(|engine| engine.discard_loaded());
        self.await_complete_copy(damaged.to_owned(), ctx);
    }

    fn await_complete_copy(&mut self, damaged: PathBuf, ctx: &mut Context<Self>) {
        if !has_complete_copy(&self.node) {
            ctx.run_later(POLL_INTERVAL, |me, ctx| {
                me.await_complete_copy(damaged, ctx)
            });
            return;
        }
        match loader::set_aside(&damaged, &self.node.params()) {
            Ok(dir) => warn!(
                dir = %dir.display(),
                "The data files are damaged; moved them aside to resync from the shard"
            ),
            Err(error) => {
                error!(%error, "Cannot move the damaged data files aside; exiting");
                std::process::exit(1);
            }
        }
        self.node.persistence.lock().has_damaged_files = false;
        ctx.address().do_send(Load);
    }
}

/// The repair of files that cannot be loaded may remove writes, so the next start must not trust them.
fn revoke_synced_record(node: &Node) -> std::io::Result<()> {
    let params = node.params();
    if node.cluster.is_none() || !params.appendonly {
        return Ok(());
    }
    state_files::remove(&loader::synced_record_path(&params))
}

/// Returns the primary and the replicas of the node's shard, apart from the node itself. A new member has none.
fn other_copies(node: &Node) -> Vec<NodeId> {
    let Some(view) = node.cluster.as_ref().map(|it| it.cluster_view()) else {
        return Vec::new();
    };
    let Some((id, shard)) = view.shard_id().zip(view.own_shard()) else {
        return Vec::new();
    };
    let members = view
        .topology
        .replicas(id)
        .map(|(member, _)| member)
        .chain([shard.primary]);
    members.filter(|member| *member != view.myself).collect()
}

/// Whether this is a durable primary that has acknowledged writes without a replica that stayed in the in-sync set.
fn may_have_continued_alone(node: &Node) -> bool {
    node.cluster.as_ref().is_some_and(|cluster| {
        let view = cluster.cluster_view();
        view.topology.is_primary(view.myself)
            && view.in_sync_count.is_some()
            && state_files::solo_record_path(&node.params()).exists()
    })
}

/// Whether a member that is, or may become, the primary reports complete data.
fn has_complete_copy(node: &Node) -> bool {
    let Some(cluster) = &node.cluster else {
        return false;
    };
    let (view, detector) = (cluster.cluster_view(), cluster.detector.get());
    // An outdated log can name an in-sync replica that has since been removed.
    if !view.is_current {
        return false;
    }
    let may_be_ahead = may_have_continued_alone(node);
    let is_eligible = |member: &NodeId| {
        view.own_shard().is_some_and(|shard| {
            shard.primary == *member || (shard.may_promote(*member) && !may_be_ahead)
        })
    };
    let mut eligible = other_copies(node).into_iter().filter(is_eligible);
    eligible.any(|member| {
        let peer = detector.peers.get(&member);
        peer.is_some_and(|it| it.is_connected && it.pong_received_ms > 0 && !it.lacks_data)
    })
}
