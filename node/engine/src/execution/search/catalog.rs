//! Connects a cluster's index definitions in the Raft log with the files and streams that also carry them.

use almandine_cluster::machine::Proposal;
use almandine_cluster::topology::Change;
use almandine_cluster::view::State;
use tracing::warn;

use crate::cluster::change::ClusterChange;
use crate::execution::Core;
use crate::execution::admission::Writer;
use crate::node::effects::{ClusterRequest, Effect, NO_TICKET};

const PROPOSAL_INTERVAL_MS: u64 = 1000;
const WARNING_INTERVAL_MS: u64 = 60_000;

/// Journals changed definitions for continuous backups. Members take theirs from the Raft log.
pub(super) fn journal_changes(core: &mut Core) {
    if Writer::Indexes.may_write(core) {
        for command in core.registries.search.take_unjournalled() {
            core.keyspace
                .changes
                .journal_unawaited(&Vec::from_iter(command.iter().map(Vec::as_slice)));
        }
    }
}

/// Gives a cluster that has never had an index those of the files that it was started from.
pub(super) fn propose_loaded(core: &Core, next_ms: &mut u64) {
    let search = &core.registries.search;
    if !search.indexes.catalog().is_empty()
        && !search.follows_raft()
        && let Some(view) = core.cluster.cluster_mode_view()
        && view.routing.state() == State::Ok
        && Writer::Libraries.may_write(core)
        && core.node.uptime_ms() >= *next_ms
    {
        *next_ms = core.node.uptime_ms() + PROPOSAL_INTERVAL_MS;
        let update = search.update_for(search.indexes.catalog(), view.topology.settings());
        // Even a refused entry would make the Raft log define the indexes, and so drop them.
        if view.topology.settings().check_size(&update).is_err() {
            *next_ms = core.node.uptime_ms() + WARNING_INTERVAL_MS;
            return warn!(
                "The loaded search definitions are too large for a cluster, so other nodes lack them; \
                 start this node without cluster mode and drop some"
            );
        }
        let change = ClusterChange::Proposals(vec![Proposal::Change(Change::Settings(update))]);
        core.node
            .effects
            .emit(Effect::ChangeCluster(ClusterRequest {
                ticket: NO_TICKET,
                change,
            }));
    }
}
