//! Connects a cluster's index definitions in the Raft log with the files and streams that also carry them.

use almandine_cluster::machine::Proposal;
use almandine_cluster::topology::Change;
use almandine_cluster::view::State;

use crate::cluster::change::ClusterChange;
use crate::execution::Core;
use crate::execution::settings::may_write_libraries;
use crate::node::effects::{ClusterRequest, Effect, NO_TICKET};

const PROPOSAL_INTERVAL_MS: u64 = 1000;

/// Journals changed definitions for continuous backups. Members take theirs from the Raft log.
pub(super) fn journal_changes(core: &mut Core) {
    if may_write_libraries(core) && !core.has_suspended_script() {
        for command in core.registries.search.take_unjournalled() {
            core.keyspace
                .changes
                .journal_unawaited(&Vec::from_iter(command.iter().map(Vec::as_slice)));
        }
    }
}

/// Gives a cluster that has never had an index those of the files that it was started from.
pub(super) fn propose_loaded(core: &Core, proposed_ms: &mut i64) {
    let search = &core.registries.search;
    if !search.indexes.catalog().is_empty()
        && !search.follows_raft()
        && let Some(view) = core.cluster.cluster_mode_view()
        && view.routing.state() == State::Ok
        && may_write_libraries(core)
        && core.keyspace.now_ms.abs_diff(*proposed_ms) >= PROPOSAL_INTERVAL_MS
    {
        *proposed_ms = core.keyspace.now_ms;
        let update = search.update_for(search.indexes.catalog(), view.topology.settings());
        let change = ClusterChange::Proposals(vec![Proposal::Change(Change::Settings(update))]);
        core.node
            .effects
            .emit(Effect::ChangeCluster(ClusterRequest {
                ticket: NO_TICKET,
                change,
            }));
    }
}
