//! A command thread's cluster state: the view used for routing, and the changes requested by the current command.

use std::sync::Arc;

use almandine_cluster::id::NodeId;
use almandine_cluster::machine::Proposal;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::{Applied, Change, ForgetAction, Topology};

use super::change::{ClusterChange, LocalStep};
use crate::cluster::{Cluster, ClusterView};

#[derive(Debug, Default)]
pub struct ClusterState {
    /// The view at the start of the current batch of requests, or `None` on a standalone node.
    cluster_view: Option<Arc<ClusterView>>,
    /// The same view in cluster mode; `None` in a replication group or on a standalone node.
    pub(crate) cluster_mode_view: Option<Arc<ClusterView>>,
    /// The topology with the current command's changes applied, or `None` if it has requested none.
    draft: Option<Topology>,
    changes: Vec<ClusterChange>,
    local_steps: Vec<LocalStep>,
}

impl ClusterState {
    /// Creates the state from the current view. `is_cluster` is true only in cluster mode.
    pub fn new(cluster: Option<&Cluster>, is_cluster: bool) -> ClusterState {
        let mut state = ClusterState::default();
        state.refresh(cluster, is_cluster);
        state
    }

    /// Loads the current view and returns the previous one.
    pub(crate) fn refresh(
        &mut self,
        cluster: Option<&Cluster>,
        is_cluster: bool,
    ) -> Option<Arc<ClusterView>> {
        let cluster_view = cluster.map(Cluster::cluster_view);
        self.cluster_mode_view = cluster_view.clone().filter(|_| is_cluster);
        std::mem::replace(&mut self.cluster_view, cluster_view)
    }

    /// Whether the node is in cluster mode, rather than in a replication group or standalone.
    #[inline]
    pub(crate) fn is_cluster(&self) -> bool {
        self.cluster_mode_view.is_some()
    }

    /// Returns the view for this batch, or `None` on a standalone node.
    pub fn cluster_view(&self) -> Option<&Arc<ClusterView>> {
        self.cluster_view.as_ref()
    }

    /// Returns the view for this batch, or `None` outside cluster mode.
    pub fn cluster_mode_view(&self) -> Option<&Arc<ClusterView>> {
        self.cluster_mode_view.as_ref()
    }

    /// Returns whether a newer view has been published.
    #[inline]
    pub(crate) fn is_outdated(&self, cluster: Option<&Cluster>) -> bool {
        match (&self.cluster_view, cluster) {
            (Some(known), Some(cluster)) => cluster.has_changed(known),
            _ => false,
        }
    }

    /// Returns the topology including the pending changes of the current command or transaction.
    pub fn topology(&self) -> Option<&Topology> {
        let committed = self
            .cluster_view
            .as_ref()
            .map(|cluster_view| &*cluster_view.topology);
        self.draft.as_ref().or(committed)
    }

    /// Applies `change` to `draft` and, if it is valid, queues a Raft proposal. Committing it gives the same result,
    /// unless a concurrent change commits first.
    pub fn propose(&mut self, change: Change) -> Result<Applied, Refusal> {
        let applied = self.draft_mut()?.apply(&change)?;
        self.push_proposal(Proposal::Change(change));
        Ok(applied)
    }

    /// Queues a proposal to forget `node`.
    pub fn forget(&mut self, by: NodeId, node: NodeId) -> Result<(), Refusal> {
        let draft = self.draft_mut()?;
        if draft.may_forget(by, node)? == ForgetAction::Remove {
            draft.remove_member(node)?;
            self.push_proposal(Proposal::Forget(node));
        }
        Ok(())
    }

    /// Queues a change that is not a plain topology edit, such as MEET or FAILOVER, so `draft` does not show it.
    pub fn request(&mut self, change: ClusterChange) {
        self.changes.push(change);
    }

    /// Queues a step that runs only if the queued changes succeed.
    pub(crate) fn after_commit(&mut self, step: LocalStep) {
        self.local_steps.push(step);
    }

    pub(crate) fn take_local_steps(&mut self) -> Vec<LocalStep> {
        std::mem::take(&mut self.local_steps)
    }

    fn draft_mut(&mut self) -> Result<&mut Topology, Refusal> {
        let cluster_view = self.cluster_view.as_ref().ok_or(Refusal::Disabled)?;
        let committed = || Topology::clone(&cluster_view.topology);
        Ok(self.draft.get_or_insert_with(committed))
    }

    /// Queues a proposal. Consecutive proposals form one request.
    fn push_proposal(&mut self, proposal: Proposal) {
        match self.changes.last_mut() {
            Some(ClusterChange::Proposals(proposals)) => proposals.push(proposal),
            _ => self.changes.push(ClusterChange::Proposals(vec![proposal])),
        }
    }

    /// Returns whether the last command requested no change, not even a rejected one.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.draft.is_none() && self.changes.is_empty()
    }

    /// Discards the draft and returns the queued changes in order.
    pub(crate) fn take_changes(&mut self) -> Vec<ClusterChange> {
        self.draft = None;
        std::mem::take(&mut self.changes)
    }

    #[cfg(test)]
    pub(crate) fn pending_changes(&self) -> &[ClusterChange] {
        &self.changes
    }
}
