//! The cluster as the shard sees it: the view by which it routes, and what the running command wants changed of it.

use std::sync::Arc;

use almandine_cluster::id::NodeId;
use almandine_cluster::machine::Order;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{Applied, Change, ForgetAction, Topology};

use super::change::ClusterChange;
use crate::cluster::{Cluster, ClusterView};

/// See the module.
#[derive(Debug, Default)]
pub struct ClusterState {
    /// As it was when the batch began; none = the node stands alone.
    cluster_view: Option<Arc<ClusterView>>,
    /// The same where clients see slots; none = they see one server.
    pub(crate) slots: Option<Arc<ClusterView>>,
    /// The topology as it will be when everything is done that the command wants; none = it wants nothing.
    draft: Option<Topology>,
    changes: Vec<ClusterChange>,
    /// The node leads its shard, but may not act so: another one may have taken its place.
    pub(crate) is_fenced: bool,
    /// The same in a replication group, where nothing but writes is refused for it.
    pub(crate) bars_writes: bool,
    /// See [`ClusterState::lacks_lease`].
    pub(crate) lacks_lease: bool,
    /// Slots that were this node's and are another shard's, whose keys are here yet.
    pub(crate) lost: SlotSet,
}

impl ClusterState {
    /// Of a node as it is now; `shows_slots` = its clients see slots.
    pub fn of(cluster: Option<&Cluster>, shows_slots: bool) -> ClusterState {
        let mut state = ClusterState::default();
        state.look(cluster, shows_slots);
        state
    }

    /// Takes the view in force; returns the one before.
    pub(crate) fn look(
        &mut self,
        cluster: Option<&Cluster>,
        shows_slots: bool,
    ) -> Option<Arc<ClusterView>> {
        let cluster_view = cluster.map(Cluster::cluster_view);
        self.slots = cluster_view.clone().filter(|_| shows_slots);
        std::mem::replace(&mut self.cluster_view, cluster_view)
    }

    /// Whether clients see slots.
    #[inline]
    pub(crate) fn shows_slots(&self) -> bool {
        self.slots.is_some()
    }

    /// Whether the node may not act as a primary at this moment, should it be one.
    pub fn lacks_lease(&self) -> bool {
        self.lacks_lease
    }

    /// The view in force for this batch, if others could take the node's place.
    pub fn cluster_view(&self) -> Option<&Arc<ClusterView>> {
        self.cluster_view.as_ref()
    }

    /// The same, if clients see slots.
    pub fn slots(&self) -> Option<&Arc<ClusterView>> {
        self.slots.as_ref()
    }

    /// Whether the cluster is another one than this batch believes.
    #[inline]
    pub(crate) fn is_outdated(&self, cluster: Option<&Cluster>) -> bool {
        match (&self.cluster_view, cluster) {
            (Some(known), Some(cluster)) => cluster.has_changed(known),
            _ => false,
        }
    }

    /// The topology with what the running command, or transaction, has changed already.
    pub fn topology(&self) -> Option<&Topology> {
        let drawn = self
            .cluster_view
            .as_ref()
            .map(|cluster_view| &*cluster_view.topology);
        self.draft.as_ref().or(drawn)
    }

    /// The running command wants this change. What it answers holds if nobody comes between; a change that is refused here
    /// is not asked for.
    pub fn propose(&mut self, change: Change) -> Result<Applied, Refusal> {
        let applied = self.draft_mut()?.apply(&change)?;
        self.order(Order::Change(change));
        Ok(applied)
    }

    /// The running command wants a node forgotten.
    pub fn forget(&mut self, by: NodeId, node: NodeId) -> Result<(), Refusal> {
        let draft = self.draft_mut()?;
        if draft.may_forget(by, node)? == ForgetAction::Due {
            draft.dismiss(node)?;
            self.order(Order::Forget(node));
        }
        Ok(())
    }

    /// The running command wants what no draft can show.
    pub fn want(&mut self, change: ClusterChange) {
        self.changes.push(change);
    }

    fn draft_mut(&mut self) -> Result<&mut Topology, Refusal> {
        let cluster_view = self.cluster_view.as_ref().ok_or(Refusal::Disabled)?;
        let drawn = || Topology::clone(&cluster_view.topology);
        Ok(self.draft.get_or_insert_with(drawn))
    }

    /// Orders that follow each other are one request.
    fn order(&mut self, order: Order) {
        match self.changes.last_mut() {
            Some(ClusterChange::Orders(orders)) => orders.push(order),
            _ => self.changes.push(ClusterChange::Orders(vec![order])),
        }
    }

    /// Whether the command that has run has wanted nothing, not even what was refused.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.draft.is_none() && self.changes.is_empty()
    }

    /// Whether nothing is wanted, and no keys are to go.
    pub(crate) fn is_quiet(&self) -> bool {
        self.is_idle() && self.lost.is_empty()
    }

    /// The draft is over; these are the requests of the command that has run, in their order.
    pub(crate) fn take_changes(&mut self) -> Vec<ClusterChange> {
        self.draft = None;
        std::mem::take(&mut self.changes)
    }

    /// What the running command wants so far.
    #[cfg(test)]
    pub(crate) fn wanted(&self) -> &[ClusterChange] {
        &self.changes
    }
}
