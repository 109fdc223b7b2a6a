//! Selects the peers that the failure detector tracks and pings.

use std::collections::BTreeSet;

use super::{Detector, HeartbeatIntervals, LARGE_FLOOR_MS, PeerState};
use crate::failover::{Effect, LocalView, Now, TwoNodePolicy};
use crate::id::NodeId;
use crate::view::Verdict;

/// Maximum age of a responsive node's last report.
const FRESH_MS: u64 = 400;

impl Detector {
    /// Sets the peers to track, which must be sorted. Returns whether an unreachable peer was removed.
    fn set_peers(&mut self, peers: &[NodeId], now: u64) -> bool {
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        let mut known = self.peers.keys().copied().peekable();
        for &node in peers {
            while let Some(gone) = known.next_if(|&other| other < node) {
                removed.push(gone);
            }
            if known.next_if_eq(&node).is_none() {
                added.push(node);
            }
        }
        removed.extend(known);
        self.verdicts_dirty |= !added.is_empty() || !removed.is_empty();
        for node in added {
            let mut peer = PeerState {
                linked_at: now,
                ..PeerState::default()
            };
            peer.view.is_connected = self.links.contains(&node);
            self.peers.insert(node, peer);
        }
        let mut drops_verdict = false;
        for node in removed {
            self.peers.remove(&node);
            self.suspected.retain(|&other| other != node);
            drops_verdict |= self.unreachable.remove(&node);
        }
        drops_verdict
    }

    /// Sets the peers from which heartbeats are expected, and those of them that this node pings.
    fn set_monitored(
        &mut self,
        monitored: BTreeSet<NodeId>,
        pinged: &BTreeSet<NodeId>,
        is_large: bool,
        now: u64,
    ) {
        for node in self.monitored.union(&monitored) {
            let Some(peer) = self.peers.get_mut(node) else {
                continue;
            };
            let (is_pinged, is_monitored) = (pinged.contains(node), monitored.contains(node));
            if is_monitored != peer.is_monitored {
                peer.switch_source();
            }
            if (is_pinged, is_monitored) != (peer.is_pinged, peer.is_monitored) {
                // The expected kind of heartbeat has changed, so reset the statistics.
                (peer.is_pinged, peer.is_monitored) = (is_pinged, is_monitored);
                peer.last_seen_at = now;
                peer.has_responded = false;
                peer.gaps = HeartbeatIntervals::default();
                // A dead node stays suspected when it loses its vote or its role.
                if !is_monitored {
                    self.has_changed |= std::mem::take(&mut peer.is_suspected);
                }
            }
            if !is_pinged {
                peer.view.ping_sent_ms = 0;
            }
            peer.is_in_large_cluster = is_large;
        }
        self.monitored = monitored;
    }

    /// Selects the peers to ping: the voters, this node's shard and, on a voter, every primary that owns slots. A voter
    /// expects pings from all the rest.
    pub(in crate::failover) fn update_peers(&mut self, now: Now, local: &mut LocalView) {
        let Some(log_view) = local.log() else {
            return;
        };
        let topology = &log_view.topology;
        let voters = &log_view.voter_sets;
        let is_voter = voters.contains(local.id());
        let own_shard = topology.member(local.id()).map(|member| member.shard);
        let mut peers: Vec<NodeId> = topology.members().keys().copied().collect();
        peers.retain(|&node| node != local.id() && own_shard.is_some());
        let drops_verdict = self.set_peers(&peers, now.ms);
        let in_shard = topology
            .members()
            .iter()
            .filter(|(_, member)| Some(member.shard) == own_shard);
        let mut pinged: BTreeSet<NodeId> = voters
            .all()
            .chain(in_shard.map(|(&node, _)| node))
            .collect();
        let needs_gossip = !is_voter && peers.iter().any(|node| !pinged.contains(node));
        if needs_gossip && self.lacks_gossip() && !topology.is_large() {
            pinged.extend(&peers);
        }
        let monitored = if is_voter {
            let shards = topology
                .shards()
                .iter()
                .filter(|&(&id, _)| topology.holds_data(id));
            pinged.extend(shards.map(|(_, shard)| shard.primary));
            peers.into_iter().collect()
        } else {
            pinged.clone()
        };
        let is_large = topology.is_large() && local.settings().node_timeout_ms >= LARGE_FLOOR_MS;
        let needs_lease = local.shard_with_data(local.id()).is_some();
        self.set_monitored(monitored, &pinged, is_large, now.ms);
        self.set_polling(needs_gossip);
        // Large clusters ping less often, except for pings to a voter from another voter or from a primary, whose pings
        // renew its lease (permission to serve).
        pinged.retain(|&node| is_large && !((needs_lease || is_voter) && voters.contains(node)));
        self.slow = pinged;
        if self.voters != *voters {
            (self.voters, self.verdicts_dirty) = (voters.clone(), true);
        }
        if drops_verdict {
            // A removed member that joins again must not still count as failed. Even with an empty list, this effect
            // makes the caller refresh its peer states.
            local.emit(Effect::Verdicts(Vec::new()));
        }
    }

    pub(in crate::failover) fn reaches_quorum(&self, local: &LocalView) -> bool {
        let Some(log_view) = local.log() else {
            return false;
        };
        let is_reachable = |node| node == local.id() || self.is_reachable(node);
        log_view.voter_sets.is_majority(is_reachable)
    }

    /// Whether this node has lost its quorum in a deployment with regions. A neighbour may still relay its proposals. A
    /// durable primary must then leave the in-sync set alone, or it would remove the replicas that are about to replace it.
    pub(in crate::failover) fn is_stranded(&self, local: &LocalView) -> bool {
        local.has_regions() && local.can_lose_voter() && !self.reaches_quorum(local)
    }

    pub(in crate::failover) fn spare_voters(&self, local: &LocalView) -> usize {
        let is_reachable = |node| node == local.id() || self.is_reachable(node);
        local
            .log()
            .map_or(0, |view| view.voter_sets.spare(is_reachable))
    }

    /// Whether leases are renewed half as often, and pings wait for their pongs. Peers must then get at least
    /// [`LARGE_FLOOR_MS`] to respond.
    pub(in crate::failover) fn spares_voters(&self, local: &LocalView) -> bool {
        let state = |node| self.peers.get(node);
        let peer = self.monitored.iter().find_map(state);
        local.log().is_some_and(|log| log.topology.is_very_large())
            && peer.is_some_and(|peer| peer.is_in_large_cluster)
    }

    /// Returns whether a node has reported recently and is not suspected.
    pub(in crate::failover) fn is_responsive(&self, node: NodeId, now: u64) -> bool {
        self.is_fresh(node, now, FRESH_MS) && !self.suspects_node(node)
    }

    /// Whether a voter reports that it cannot reach a member, which this node reaches and which has not failed.
    pub(in crate::failover) fn sees_both_sides_of_cut(&self) -> bool {
        let accusers = self.accusers.iter();
        let accusers = accusers.filter_map(|node| self.peers.get(node));
        let mut accused = accusers.flat_map(|peer| &peer.suspects);
        accused.any(|&node| self.verdict(node) == Verdict::Reachable && self.is_reachable(node))
    }

    /// Returns whether all other voters are suspected and the policy allows serving without them.
    pub(in crate::failover) fn may_serve_alone(&self, local: &LocalView) -> bool {
        let mut other_voters = local.voters().filter(|&voter| voter != local.id());
        local.settings().two_node_policy == TwoNodePolicy::PrimarySurvives
            && other_voters.all(|voter| self.suspects_node(voter))
    }
}
