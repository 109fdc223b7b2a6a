//! Interprets what the nodes report.

pub(crate) use almandine_health::State;

use almandine_health::{FailoverSettings, Fitness};

use super::{Deployment, Mode, Node, Role};

impl Node {
    pub(crate) fn offset(&self) -> Option<u64> {
        self.number("master_repl_offset")
    }

    fn settings(&self) -> FailoverSettings {
        self.health.failover.unwrap_or_default()
    }

    /// Returns how many replicas this primary needs to accept writes.
    pub(crate) fn required_replicas(&self) -> usize {
        self.settings().required_replicas
    }

    /// Whether its configuration allows an automatic promotion.
    pub(crate) fn is_promotable(&self) -> bool {
        self.settings().is_promotable
    }

    /// Whether this replica could be promoted, but has yet to be compared with its primary.
    pub(crate) fn awaits_comparison(&self) -> bool {
        self.is_promotable() && self.health.successor == Some(Fitness::Unknown)
    }

    /// Whether INFO says that the node reaches no majority of the voters.
    pub(super) fn is_in_minority(&self) -> bool {
        self.get("shard_state").or(self.get("group_state")) == Some("no-majority")
    }
}

impl Deployment {
    pub(crate) fn state(&self, node: &Node) -> State {
        match node.info {
            Err(_) if node.is_suspected => State::Down,
            Err(_) => State::Unreachable,
            Ok(_) => {
                (node.health).state_in_role(node.role == Role::Replica, !node.slots.is_empty())
            }
        }
    }

    pub(crate) fn is_up(&self, node: &Node) -> bool {
        self.state(node) == State::Up
    }

    pub(crate) fn primary_of(&self, replica: &Node) -> Option<&Node> {
        self.by_id(replica.primary.as_ref()?)
    }

    pub(crate) fn synced_replicas(&self, primary: &Node) -> impl Iterator<Item = &Node> {
        self.replicas_of(primary)
            .filter(|replica| self.is_up(replica))
    }

    /// Returns how many bytes a replica is behind. The two offsets are read a moment apart.
    pub(crate) fn lag(&self, replica: &Node) -> Option<u64> {
        Some(
            self.primary_of(replica)?
                .offset()?
                .saturating_sub(replica.offset()?),
        )
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_voter())
    }

    /// Returns how many more voters could fail after the `lost` nodes, or `None` if there would be no quorum.
    pub(crate) fn spare_voters(&self, lost: impl Fn(&Node) -> bool) -> Option<usize> {
        let running = self
            .voters()
            .filter(|node| !node.is_suspected && !lost(node))
            .count();
        running.checked_sub(self.voters().count() / 2 + 1)
    }

    pub(crate) fn lacks_quorum(&self) -> bool {
        self.mode != Mode::Standalone && self.spare_voters(|_| false).is_none()
    }

    /// Returns the number of replicas that each shard of a cluster should have, if the operator has set one.
    pub(crate) fn wanted_replicas(&self) -> Option<usize> {
        let reported = || self.nodes.iter().find_map(|it| it.health.wanted_replicas);
        self.declared_replicas().or_else(reported)
    }

    fn declared_replicas(&self) -> Option<usize> {
        self.layout.as_ref()?.get("replicas")?.parse().ok()
    }
}
