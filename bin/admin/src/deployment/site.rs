//! What the nodes report about the pairing with another site.

use almandine_cluster::slot::SLOTS;

use super::{Deployment, Node, Role, Vote};

/// The pairing, as the node with the most recent Raft state sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Site<'a> {
    deployment: &'a Deployment,
    reporter: &'a Node,
    /// `active`, `standby` or `detached`.
    pub(crate) role: &'a str,
    /// 0 until a new standby has reached its source.
    pub(crate) epoch: u64,
}

impl Deployment {
    /// Returns the pairing, even if it has ended.
    pub(crate) fn last_site(&self) -> Option<Site<'_>> {
        let running = self.nodes.iter().filter(|node| node.info.is_ok());
        let reporter = running.min_by_key(|node| {
            (
                node.is_in_minority(),
                node.is_suspected,
                node.vote != Some(Vote::Leader),
            )
        })?;
        Some(Site {
            deployment: self,
            reporter,
            role: reporter.get("site_role")?,
            epoch: reporter.number("site_epoch")?,
        })
    }

    pub(crate) fn site(&self) -> Option<Site<'_>> {
        self.last_site().filter(|site| site.role != "detached")
    }

    pub(crate) fn standby(&self) -> Option<Site<'_>> {
        self.site().filter(|site| site.is_standby())
    }
}

impl<'a> Site<'a> {
    pub(crate) fn is_standby(self) -> bool {
        self.role == "standby"
    }

    /// Returns the operation that gave this site its role.
    pub(crate) fn cause(self) -> &'a str {
        self.reporter.get("site_role_cause").unwrap_or_default()
    }

    /// Returns one address of the other site.
    pub(crate) fn peer(self) -> &'a str {
        self.reporter.get("site_peer").unwrap_or_default()
    }

    pub(crate) fn peer_kind(self) -> &'a str {
        self.reporter.get("site_peer_kind").unwrap_or("unknown")
    }

    /// Whether the source is a server that does not know about its standby, such as Redis.
    pub(crate) fn is_foreign(self) -> bool {
        !matches!(self.peer_kind(), "almandine" | "unknown")
    }

    /// Returns why the other site does not answer.
    pub(crate) fn peer_error(self) -> Option<&'a str> {
        self.reporter.get("site_peer_error")
    }

    /// Whether the peer error is that only one of the two sites is a cluster.
    pub(crate) fn has_other_mode(self) -> bool {
        self.reporter.get("site_problem_code") == Some("other-mode")
    }

    /// Returns the time since the other site last answered any node.
    pub(crate) fn silence_ms(self) -> Option<u64> {
        let nodes = self.deployment.nodes.iter();
        nodes
            .filter_map(|node| node.number("site_peer_silence_ms"))
            .min()
    }

    /// Returns the number of unused nodes at the other site, if it answers.
    pub(crate) fn peer_spare_nodes(self) -> Option<usize> {
        let spares = self.reporter.number("site_peer_spare_nodes")?;
        self.peer_error().is_none().then_some(spares as usize)
    }

    /// Returns how many shards of the active site have no counterpart.
    pub(crate) fn unpaired_shards(self) -> usize {
        self.reporter.number("site_unpaired_shards").unwrap_or(0) as usize
    }

    /// Returns how many running data nodes of this site are in no shard with a counterpart.
    pub(crate) fn free_nodes(self) -> usize {
        let nodes = self.deployment.nodes.iter().filter(|it| it.info.is_ok());
        let is_free = |it: &&Node| match it.role {
            Role::Primary | Role::Spare => {
                it.site_link().is_none() || it.get("master_host").is_none()
            }
            Role::Replica | Role::Witness => false,
        };
        nodes.filter(is_free).count()
    }

    /// Returns of how many slots this site has no complete copy.
    pub(crate) fn missing_slots(self) -> usize {
        let synced = self.reporter.number("site_synced_slots");
        synced.map_or(0, |synced| SLOTS.saturating_sub(synced as usize))
    }

    /// Returns the primaries that own keys, or are receiving their first ones.
    pub(crate) fn shards(self) -> impl Iterator<Item = &'a Node> {
        let nodes = self.deployment.nodes.iter();
        nodes.filter(|node| !node.slots.is_empty() || node.site_link().is_some())
    }

    /// Returns the primaries whose link to the other site has this state.
    pub(crate) fn with_link(self, state: &str) -> impl Iterator<Item = &'a Node> {
        self.shards()
            .filter(move |node| node.site_link() == Some(state))
    }

    /// Counts the attempts at a switch in this epoch.
    pub(crate) fn switch_number(self) -> u64 {
        self.reporter.number("site_switch_number").unwrap_or(0)
    }

    pub(crate) fn switch_stage(self) -> &'a str {
        self.reporter.get("site_switch").unwrap_or("idle")
    }

    pub(crate) fn is_switching(self) -> bool {
        matches!(self.switch_stage(), "preparing" | "draining")
    }

    /// Returns why the last switch was aborted, or what the running one waits for.
    pub(crate) fn switch_problem(self) -> Option<&'a str> {
        let nodes = [self.reporter].into_iter().chain(self.shards());
        nodes
            .filter(|node| node.get("site_switch") == Some(self.switch_stage()))
            .find_map(|node| node.get("site_switch_problem"))
    }
}

impl Node {
    /// Returns the state of a primary's link to the other site.
    pub(crate) fn site_link(&self) -> Option<&str> {
        self.get("site_link")
    }

    /// Whether the problem of that link is that the source refuses to be followed.
    pub(crate) fn is_site_link_rejected(&self) -> bool {
        self.get("site_problem_code") == Some("link-rejected")
    }

    /// Returns why that link is not up, if the node knows.
    pub(crate) fn site_link_problem(&self) -> Option<&str> {
        let problem = self
            .get("site_link_problem")
            .or(self.get("site_peer_error"));
        problem.filter(|_| self.site_link() != Some("up"))
    }
}
