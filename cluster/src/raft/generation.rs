//! Starts a new [generation](crate::record::Generation), a Raft history that replaces the old one, from one node's log
//! after the quorum is lost, and inspects the unapplied tail of the log.

use std::collections::BTreeSet;

use raft::eraftpb::{ConfChangeType, ConfState, Entry, EntryType, HardState};

use super::state::{Membership, Proposal, Request, RequestResult, State, Warrant};
use super::{Log, RaftNode, nesting, read_membership};
use crate::encoding::{decode, encode};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::refusal::Refusal;
use crate::topology::{Change, RaftId, Role};
use crate::version::ClusterVersion;

/// Why this log may lack committed entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogGap {
    /// The node is not a voter, or a pending entry demotes it.
    NotVoter,
    /// With this many voters, a quorum can form without the node.
    Voters(usize),
}

/// The initial log of a new generation.
pub(crate) struct NewGeneration {
    pub(crate) raft_id: RaftId,
    pub(crate) log: Log,
    /// The results of the requests that were still unapplied.
    pub(crate) results: Vec<RequestResult>,
}

/// A decoded, unapplied entry.
enum TailEntry {
    Empty,
    Request(Request),
    Membership(RaftId, ConfChangeType, Membership),
}

fn read(entry: &Entry) -> Result<TailEntry, Refusal> {
    match entry.get_entry_type() {
        EntryType::EntryNormal if entry.data.is_empty() => Ok(TailEntry::Empty),
        EntryType::EntryNormal => {
            let request = decode(&entry.data).map_err(|_| Refusal::UnknownEntry)?;
            Ok(TailEntry::Request(request))
        }
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            let (_, single, membership) =
                read_membership(&entry.data).ok_or(Refusal::UnknownEntry)?;
            let kind = single.get_change_type();
            Ok(TailEntry::Membership(single.node_id, kind, membership))
        }
    }
}

fn entry_version(entry: &Entry) -> Option<ClusterVersion> {
    match read(entry) {
        Ok(TailEntry::Request(request)) => Some(request.proposal.version()),
        _ => None,
    }
}

/// Returns the version that a node needs to read the entries or the snapshot in an encoded Raft message.
pub(crate) fn message_version(bytes: &[u8]) -> ClusterVersion {
    // No release can read a malformed message.
    let message = nesting::parse_message(bytes).unwrap_or_default();
    let snapshot = State::from_bytes(message.get_snapshot().get_data());
    let version = snapshot.map_or(ClusterVersion::BASE, |state| state.topology.version());
    let entries = message.get_entries().iter();
    entries.filter_map(entry_version).fold(version, Ord::max)
}

impl RaftNode {
    /// Visits the current voter set, then the set after each unapplied membership change.
    fn for_each_voter_set(&self, mut visit: impl FnMut(&BTreeSet<RaftId>)) -> Result<(), Refusal> {
        let log = self.log();
        let mut voters: BTreeSet<RaftId> = log.conf().voters.iter().copied().collect();
        visit(&voters);
        for entry in log.unapplied_entries() {
            if let TailEntry::Membership(id, kind, _) = read(entry)? {
                match kind {
                    ConfChangeType::AddNode => voters.insert(id),
                    ConfChangeType::AddLearnerNode | ConfChangeType::RemoveNode => {
                        voters.remove(&id)
                    }
                };
                visit(&voters);
            }
        }
        Ok(())
    }

    /// Returns the voters as of the end of the log.
    pub(crate) fn pending_voters(&self) -> Vec<RaftId> {
        let mut pending = Vec::new();
        // An unreadable entry stops the node when it is applied. Until then, use the voters before it.
        let _ = self.for_each_voter_set(|voters| pending = voters.iter().copied().collect());
        pending
    }

    /// Returns the version that a node needs to read the log, including the entries that are not applied yet.
    pub(crate) fn log_version(&self) -> ClusterVersion {
        let unstable = self.node.raft.raft_log.unstable_entries();
        let versions = self
            .log()
            .unapplied_entries()
            .iter()
            .chain(unstable)
            .filter_map(entry_version);
        versions.fold(self.state().topology.version(), Ord::max)
    }

    /// Whether `request` has been applied, or is in the log and waits for that.
    pub(crate) fn has_logged(&self, request: &Request) -> bool {
        let (data, unstable) = (encode(request), self.node.raft.raft_log.unstable_entries());
        let mut tail = self.log().unapplied_entries().iter().chain(unstable);
        self.state().has_processed(request.origin, request.seq)
            || (tail.any(|entry| entry.data == data) && !Bug::RepeatedRequest.is_planted())
    }

    /// Returns the lease limit as of the end of the log.
    pub(crate) fn pending_lease_limit_ms(&self) -> Option<u64> {
        let limits = self
            .log()
            .unapplied_entries()
            .iter()
            .filter_map(|entry| match read(entry) {
                Ok(TailEntry::Request(Request {
                    proposal: Proposal::Change(Change::RaiseLeaseLimit { limit_ms }),
                    ..
                })) => Some(limit_ms),
                _ => None,
            });
        limits.max().max(self.state().topology.lease_limit_ms())
    }

    /// Returns the shard and candidate of each unapplied promotion. Any of them may be committed.
    pub(crate) fn pending_promotions(&self) -> Vec<(ShardId, NodeId)> {
        let failover = |tail: TailEntry| {
            let TailEntry::Request(Request {
                proposal: Proposal::Change(change),
                ..
            }) = tail
            else {
                return None;
            };
            match change {
                Change::Promote {
                    shard, candidate, ..
                }
                | Change::TakeOver {
                    shard, candidate, ..
                } => Some((shard, candidate)),
                _ => None,
            }
        };
        // An unreadable entry stops the node when it is applied.
        let tail = self.log().unapplied_entries().iter();
        tail.filter_map(|entry| failover(read(entry).ok()?))
            .collect()
    }

    /// Returns why this log may lack committed entries, or `None` if it has them all.
    ///
    /// With at most two voters, each stores every committed entry, even if it does not know yet that it is committed.
    /// Unapplied membership changes are taken into account.
    pub(crate) fn possible_gap(&self) -> Result<Option<LogGap>, Refusal> {
        if Bug::LossyForce.is_planted() {
            return Ok(None);
        }
        let (mut max_voters, mut is_voter) = (0, true);
        self.for_each_voter_set(|voters| {
            max_voters = max_voters.max(voters.len());
            is_voter &= voters.contains(&self.id());
        })?;
        Ok(match (is_voter, max_voters) {
            (false, _) => Some(LogGap::NotVoter),
            (true, 0..=2) => None,
            (true, more) => Some(LogGap::Voters(more)),
        })
    }

    /// Returns the state after applying the entire log, and the results of the unapplied requests.
    fn state_at_log_end(&self) -> Result<(State, Vec<RequestResult>), Refusal> {
        let mut state = self.log().state().clone();
        let mut results = Vec::new();
        for entry in self.log().unapplied_entries() {
            match read(entry)? {
                TailEntry::Empty => {}
                TailEntry::Request(request) => results.extend(state.apply_request(&request)),
                TailEntry::Membership(id, _, membership) => {
                    results.extend(state.change_members(id, &membership).1);
                }
            }
        }
        Ok((state, results))
    }

    /// Returns the current epoch after applying every entry of the log, committed or not.
    pub(crate) fn logged_epoch(&self) -> u64 {
        // An unreadable entry stops the node when it is applied, so no later epoch was ever in effect.
        let applied = self.log().state().topology.current_epoch;
        let state = self.state_at_log_end();
        state.map_or(applied, |(state, _)| state.topology.current_epoch)
    }

    /// Returns whether the node is a replica after applying the entire log.
    pub(crate) fn is_replica_at_log_end(&self, node: NodeId) -> bool {
        let state = self.state_at_log_end();
        state.is_ok_and(|(state, _)| matches!(state.topology.role(node), Some(Role::Replica(_))))
    }

    /// Starts a generation in which `node` (this node, whose latest join request has the number `join_seq`) is the only
    /// voter and the primary of its shard.
    ///
    /// The entire log is treated as committed, because the lost leader may have acknowledged any of it.
    pub(crate) fn new_generation(
        &self,
        node: NodeId,
        join_seq: u64,
        warrant: Warrant,
    ) -> Result<NewGeneration, Refusal> {
        let log = self.log();
        let (mut state, results) = match Bug::DroppedTail.is_planted() {
            true => (log.state().clone(), Vec::new()),
            false => self.state_at_log_end()?,
        };
        state.start_generation(node, join_seq, warrant)?;
        let raft_id = state.topology.member(node).ok_or(Refusal::Removed)?.raft_id;
        // A newly admitted node has an empty log, and continues from its previous state.
        let index = log.last().max(1);
        let term = log.term_of(log.last()).unwrap_or(0).max(1);
        let hard = HardState {
            term: log.hard().term.max(term),
            commit: index,
            ..HardState::default()
        };
        let conf = ConfState {
            voters: vec![raft_id],
            ..ConfState::default()
        };
        Ok(NewGeneration {
            raft_id,
            log: Log::new(hard, (index, term), Vec::new(), index, conf, state),
            results,
        })
    }
}
