//! How a learner finds out about the members that it does not monitor.
//!
//! Voters receive heartbeats from every member, and keep a table of what clients need to know about each. A learner
//! polls one voter for the entries that have changed, so its traffic does not grow with the cluster. Gossip is only
//! shown to clients; no verdict or failover depends on it.
//!
//! If no voter replies, a learner in a small cluster monitors every member itself.
//! In a large cluster it knows only which members have failed, and offers no replica of another shard.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Detector, PeerState};
use crate::failover::{Effect, LocalView, Message, Now, PING_MS, SeqNo};
use crate::id::NodeId;
use crate::view::{Peer, Verdict};

/// Interval between a learner's requests.
const POLL_MS: u64 = 200;
const LARGE_POLL_MS: u64 = 1000;
/// After this many unanswered requests, the learner tries another voter, which must send its entire table.
const REQUESTS_PER_VOTER: u32 = 3;
/// After this many unanswered requests, the learner discards the gossip that it has.
const UNANSWERED_MAX: u32 = 10;

/// A voter's observations of a member, as in [`Peer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
struct MemberState {
    is_connected: bool,
    offset: u64,
    is_linked: bool,
    lacks_data: bool,
    priority: u32,
    declines_promotion: bool,
}

impl MemberState {
    /// The last report of a suspected member may be outdated, so it does not count as having data.
    fn of(peer: &PeerState) -> MemberState {
        MemberState {
            is_connected: peer.view.is_connected && !peer.is_suspected,
            offset: peer.view.offset,
            is_linked: peer.view.is_linked,
            lacks_data: peer.view.lacks_data || peer.is_suspected,
            priority: peer.view.priority,
            declines_promotion: peer.view.declines_promotion,
        }
    }

    /// Replaces the fields of `peer` that come from the member's reports.
    fn apply_to(self, peer: Peer) -> Peer {
        Peer {
            offset: self.offset,
            is_linked: self.is_linked,
            lacks_data: self.lacks_data,
            priority: self.priority,
            declines_promotion: self.declines_promotion,
            ..peer
        }
    }

    /// Ignores the progress of the offset, which would change every entry all the time.
    fn without_progress(self) -> MemberState {
        let offset = self.offset.min(1);
        MemberState { offset, ..self }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    node: NodeId,
    /// The revision of the table that last changed this entry.
    revision: u64,
    state: MemberState,
    /// `None` until the member has announced its `availability-zone`, which may be empty.
    zone: Option<String>,
}

/// A voter's reply to [`Message::GossipRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gossip {
    /// The revision in the request.
    since: Option<SeqNo>,
    revision: SeqNo,
    entries: Vec<Entry>,
}

/// What a learner was last sent about one peer.
#[derive(Debug, Clone, Default)]
pub(super) struct Hearsay {
    state: Option<MemberState>,
    zone: Option<String>,
}

/// A voter's entries.
#[derive(Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<NodeId, Entry>,
    revision: u64,
    /// Selects the one entry that an update revises even if only its offset has changed.
    turn: usize,
    next_update_at: u64,
}

impl Table {
    fn update<'a>(
        &mut self,
        peers: &BTreeMap<NodeId, PeerState>,
        zone_of: impl Fn(NodeId) -> Option<&'a str>,
    ) {
        self.entries.retain(|node, _| peers.contains_key(node));
        self.turn = (self.turn + 1) % peers.len().max(1);
        for (index, (&node, peer)) in peers.iter().enumerate() {
            // A voter that has just started must not overwrite what the learners know.
            let is_known = peer.report.is_some() || peer.is_suspected;
            let (state, zone) = (MemberState::of(peer), zone_of(node));
            let is_current = self.entries.get(&node).is_some_and(|entry| {
                entry.state.without_progress() == state.without_progress()
                    && entry.zone.as_deref() == zone
            });
            if is_known && (!is_current || index == self.turn) {
                self.revision += 1;
                let entry = Entry {
                    node,
                    revision: self.revision,
                    state,
                    zone: zone.map(str::to_owned),
                };
                self.entries.insert(node, entry);
            }
        }
    }
}

/// A learner's requests.
#[derive(Debug, Default)]
pub(super) struct Polling {
    voter: Option<NodeId>,
    /// The revision of that voter's table that this node has.
    revision: Option<SeqNo>,
    /// How often the voter has been chosen.
    choices: usize,
    /// The number of polls since the last reply from any voter.
    unanswered: u32,
    next_at: u64,
}

impl Polling {
    /// Returns the voter to ask. `myself` distributes the learners over the voters.
    fn choose_voter(&mut self, reachable: &[NodeId], myself: NodeId) -> Option<NodeId> {
        let is_silent = self.unanswered > 0 && self.unanswered.is_multiple_of(REQUESTS_PER_VOTER);
        if is_silent || self.voter.is_none_or(|it| !reachable.contains(&it)) {
            self.choices += 1;
            let index = usize::from(myself.bytes()[0]) + self.choices;
            let voter = Some(reachable[index.checked_rem(reachable.len())?]);
            if voter != self.voter {
                (self.voter, self.revision) = (voter, None);
            }
        }
        self.voter
    }
}

impl PeerState {
    /// Call before the peer starts or stops being monitored. The last known state stays until the new source reports.
    pub(super) fn switch_source(&mut self) {
        match (self.is_monitored, self.hearsay.state) {
            (true, None) => self.hearsay.state = Some(MemberState::of(self)),
            (false, Some(state)) => self.view = state.apply_to(self.view),
            _ => {}
        }
    }
}

impl Detector {
    /// Returns the peer states to show to clients.
    pub(in crate::failover) fn peers(&self) -> BTreeMap<NodeId, Peer> {
        // Without gossip, the heartbeats of voters still name the members that they cannot reach.
        let unknown = MemberState {
            is_connected: self.voters.all().any(|voter| self.is_reachable(voter)),
            ..MemberState::default()
        };
        let show = |peer: &PeerState| {
            if peer.is_monitored {
                return peer.view;
            }
            let state = peer.hearsay.state.unwrap_or(unknown);
            Peer {
                is_connected: state.is_connected && peer.view.verdict != Verdict::Failed,
                ..state.apply_to(peer.view)
            }
        };
        self.peers
            .iter()
            .map(|(&node, peer)| (node, show(peer)))
            .collect()
    }

    pub(super) fn set_polling(&mut self, is_needed: bool) {
        if is_needed {
            self.polling.get_or_insert_default();
        } else if self.polling.take().is_some() {
            self.discard_gossip();
        }
    }

    /// Whether this node needs gossip, and no voter replies.
    pub(super) fn lacks_gossip(&self) -> bool {
        (self.polling.as_ref()).is_some_and(|it| it.unanswered >= UNANSWERED_MAX)
    }

    fn discard_gossip(&mut self) {
        for peer in self.peers.values_mut() {
            peer.hearsay.state = None;
        }
    }

    pub(in crate::failover) fn poll_gossip(&mut self, now: Now, local: &mut LocalView) {
        if (self.polling.as_ref()).is_none_or(|it| now.ms < it.next_at) {
            return;
        }
        let reachable = local.voters().filter(|&it| self.is_reachable(it));
        let reachable = Vec::from_iter(reachable);
        let is_large = local.topology().is_some_and(|it| it.is_large());
        let polling = self.polling.get_or_insert_default();
        polling.next_at = now.ms + if is_large { LARGE_POLL_MS } else { POLL_MS };
        let voter = polling.choose_voter(&reachable, local.id());
        polling.unanswered = polling.unanswered.saturating_add(1);
        let has_expired = polling.unanswered == UNANSWERED_MAX;
        polling.revision = polling.revision.filter(|_| !has_expired);
        if let Some(voter) = voter {
            local.send(voter, Message::GossipRequest(polling.revision));
        }
        if has_expired {
            self.update_peers(now, local);
            self.discard_gossip();
        }
    }

    pub(in crate::failover) fn on_gossip_request(
        &mut self,
        from: NodeId,
        since: Option<SeqNo>,
        now: u64,
        local: &mut LocalView,
    ) {
        if !local.is_voter(local.id()) {
            return;
        }
        let table = &mut self.gossip;
        if now >= table.next_update_at {
            table.next_update_at = now + PING_MS;
            let zone_of = |node| local.location(node).map(|it| it.zone.as_str());
            table.update(&self.peers, zone_of);
        }
        let revision = local.seq_no(table.revision);
        let known = since.filter(|it| it.incarnation == revision.incarnation);
        let is_new = |it: &&Entry| it.node != from && Some(it.revision) > known.map(|it| it.number);
        let gossip = Gossip {
            since,
            revision,
            entries: table.entries.values().filter(is_new).cloned().collect(),
        };
        local.send(from, Message::Gossip(gossip));
    }

    pub(in crate::failover) fn on_gossip(
        &mut self,
        from: NodeId,
        gossip: Gossip,
        now: Now,
        local: &mut LocalView,
    ) {
        let was_lacking = self.lacks_gossip();
        let polling = self.polling.as_mut();
        let Some(polling) =
            polling.filter(|it| (it.voter, it.revision) == (Some(from), gossip.since))
        else {
            return;
        };
        let (mut revision, mut zones) = (gossip.revision, Vec::new());
        for entry in gossip.entries {
            let Some(peer) = self.peers.get_mut(&entry.node) else {
                // This node's log does not have that member yet, so it must request the entry again.
                revision.number = revision.number.min(entry.revision.saturating_sub(1));
                continue;
            };
            peer.hearsay.state = Some(entry.state);
            if let Some(zone) = entry.zone
                && peer.hearsay.zone.as_ref() != Some(&zone)
            {
                zones.push((entry.node, zone.clone()));
                peer.hearsay.zone = Some(zone);
            }
        }
        (polling.revision, polling.unanswered) = (Some(revision), 0);
        if !zones.is_empty() {
            local.emit(Effect::Zones(zones));
        }
        if was_lacking {
            self.update_peers(now, local);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_cluster_version_14_keep_their_bytes() {
        let seq_no = |number| SeqNo {
            incarnation: 2,
            number,
        };
        let entry = Entry {
            node: NodeId::new([1; 20]),
            revision: 8,
            state: MemberState {
                is_connected: true,
                offset: 77,
                is_linked: true,
                lacks_data: false,
                priority: 100,
                declines_promotion: false,
            },
            zone: Some("a".to_owned()),
        };
        let gossip = Gossip {
            since: Some(seq_no(7)),
            revision: seq_no(9),
            entries: vec![entry],
        };
        let messages = [
            Message::GossipRequest(gossip.since),
            Message::Gossip(gossip),
        ];
        let golden = include_bytes!("../../../../tests/data/golden/gossip-14.msgpack");
        assert_eq!(rmp_serde::to_vec(&messages).unwrap(), golden);
    }
}
