//! A node's part in changing the number and the kinds of a cluster's databases.

use almandine_cluster::topology::{Change, DatabaseChange};

use crate::cluster::{ClusterView, databases};
use crate::execution::Core;

/// How often a proposal is repeated until the Raft log has it.
const REPEAT_MS: i64 = 200;

#[derive(Debug, Default)]
pub(in crate::execution) struct Proposer {
    last: Option<(DatabaseChange, i64)>,
}

impl Core {
    pub(in crate::execution) fn follow_databases(&mut self) {
        if let Some(view) = self.cluster.cluster_mode_view() {
            databases::follow(&mut self.keyspace.dbs, view);
            self.stats
                .homes
                .clone_from(view.topology.databases().homes());
        }
        self.configure_databases();
    }
}

impl Proposer {
    /// No script may be suspended, because it could still write to a closed database.
    pub(in crate::execution) fn tick(&mut self, core: &Core) {
        let view = core.cluster.cluster_mode_view();
        let Some(change) = view.and_then(|view| {
            let receipt = (view.topology.databases()).due_receipt(&view.topology, view.myself);
            (receipt.or_else(|| extension(core, view))).or_else(|| confirmation(core, view))
        }) else {
            return;
        };
        let is_recent =
            |it: &(DatabaseChange, i64)| it.0 == change && core.steady_ms < it.1 + REPEAT_MS;
        if !self.last.as_ref().is_some_and(is_recent) {
            self.last = Some((change.clone(), core.steady_ms));
            core.node.propose(Change::Database(change));
        }
    }
}

/// A node without slots may be about to join another cluster, or be a spare with other parameters.
fn extension(core: &Core, view: &ClusterView) -> Option<DatabaseChange> {
    let (topology, wanted) = (&view.topology, core.params.cluster_databases);
    let is_due = wanted > topology.databases().count()
        && topology.is_primary(view.myself)
        && topology.holds_data(view.shard_id()?);
    is_due.then_some(DatabaseChange::Extend(wanted - 1))
}

fn confirmation(core: &Core, view: &ClusterView) -> Option<DatabaseChange> {
    let (db, revision) = (view.topology.databases()).due_check(&view.topology, view.shard_id()?)?;
    let keys = &core.keyspace.dbs[db];
    // Copies that a migration has left behind would no longer be hidden, and are about to be deleted.
    let is_known = keys.is_empty() || keys.tables.visible_len() > 0;
    let is_acting = core.role.is_acting_primary(view, core.has_valid_dataset());
    (is_known && is_acting).then_some(DatabaseChange::Confirm {
        revision,
        primary: view.myself,
        is_empty: keys.is_empty(),
    })
}
