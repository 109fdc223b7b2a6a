//! Connects a cluster's index definitions in the Raft log with the files and streams that also carry them.

use almandine_cluster::slot::Slot;
use almandine_cluster::topology::Change;
use almandine_cluster::view::State;
use tracing::warn;

use crate::execution::Core;
use crate::execution::checks::own_writes::Writer;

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
        core.node.propose(Change::Settings(update));
    }
    propose_replicated(core, next_ms);
}

/// Gives the standby of a Redis cluster the indexes in the stream of its first slot's shard.
fn propose_replicated(core: &Core, next_ms: &mut u64) {
    if let Some(view) = core.cluster.cluster_mode_view()
        && view
            .topology
            .standby()
            .is_some_and(|site| site.peer.is_foreign())
        && Slot::all()
            .next()
            .is_some_and(|first| view.routing.owns(first))
        && core.has_valid_dataset()
        && core.node.uptime_ms() >= *next_ms
    {
        *next_ms = core.node.uptime_ms() + PROPOSAL_INTERVAL_MS;
        let update = core
            .registries
            .search
            .update_from_journal(view.topology.settings());
        if update.entries.keys().any(|key| key.kind.is_search()) {
            core.node.propose(Change::Settings(update));
        }
    }
}
