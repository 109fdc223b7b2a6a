//! Starts a new generation from one node's log after the quorum is lost, and inspects the unapplied tail of the log.

use std::collections::BTreeSet;

use raft::eraftpb::{ConfChangeType, ConfState, Entry, EntryType, HardState};

use super::state::{Answered, Membership, Order, Request, State, decode};
use super::{Engine, Log, read_membership};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::switches::{Rule, is_off};
use crate::topology::{Change, RaftId, Role};

/// Why this log may lack committed entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogGap {
    /// The node is not a voter, or a pending entry demotes it.
    NoVoter,
    /// With this many voters, a quorum can form without the node.
    Voters(usize),
}

/// The initial log of a new generation.
pub(crate) struct Line {
    pub(crate) raft_id: RaftId,
    pub(crate) log: Log,
    /// The results of the requests that were still unapplied.
    pub(crate) answers: Vec<Answered>,
}

/// A decoded, unapplied entry.
enum Tail {
    Nothing,
    Request(Request),
    Membership(RaftId, ConfChangeType, Membership),
}

fn read(entry: &Entry) -> Result<Tail, Refusal> {
    match entry.get_entry_type() {
        EntryType::EntryNormal if entry.data.is_empty() => Ok(Tail::Nothing),
        EntryType::EntryNormal => {
            let request = decode(&entry.data).map_err(|_| Refusal::UnknownEntry)?;
            Ok(Tail::Request(request))
        }
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            let (_, single, membership) =
                read_membership(&entry.data).ok_or(Refusal::UnknownEntry)?;
            let kind = single.get_change_type();
            Ok(Tail::Membership(single.node_id, kind, membership))
        }
    }
}

impl Engine {
    /// Visits the current voter set, then the set after each unapplied membership change.
    fn each_voter_sets(&self, mut visit: impl FnMut(&BTreeSet<RaftId>)) -> Result<(), Refusal> {
        let log = self.log();
        let mut voters: BTreeSet<RaftId> = log.conf().voters.iter().copied().collect();
        visit(&voters);
        for entry in log.tail() {
            if let Tail::Membership(id, kind, _) = read(entry)? {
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
    pub(crate) fn coming_voters(&self) -> Vec<RaftId> {
        let mut coming = Vec::new();
        // An unreadable entry stops the node when it is applied. Until then, use the voters before it.
        let _ = self.each_voter_sets(|voters| coming = voters.iter().copied().collect());
        coming
    }

    /// Returns the shard and candidate of each unapplied promotion. Any of them may be committed.
    pub(crate) fn coming_primaries(&self) -> Vec<(ShardId, NodeId)> {
        let failover = |tail: Tail| {
            let Tail::Request(Request {
                order: Order::Change(change),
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
        let tail = self.log().tail().iter();
        tail.filter_map(|entry| failover(read(entry).ok()?))
            .collect()
    }

    /// Returns why this log may lack committed entries, or `None` if it has them all.
    ///
    /// With at most two voters, each stores every committed entry, even if it does not know yet that it is committed.
    /// Unapplied membership changes are taken into account.
    pub(crate) fn may_lack(&self) -> Result<Option<LogGap>, Refusal> {
        if is_off(Rule::ForceLosesNothing) {
            return Ok(None);
        }
        let (mut most, mut is_voter) = (0, true);
        self.each_voter_sets(|voters| {
            most = most.max(voters.len());
            is_voter &= voters.contains(&self.id());
        })?;
        Ok(match (is_voter, most) {
            (false, _) => Some(LogGap::NoVoter),
            (true, 0..=2) => None,
            (true, more) => Some(LogGap::Voters(more)),
        })
    }

    /// Returns the state after applying the entire log, and the results of the unapplied requests.
    fn whole_state(&self) -> Result<(State, Vec<Answered>), Refusal> {
        let mut state = self.log().state().clone();
        let mut answers = Vec::new();
        for entry in self.log().tail() {
            match read(entry)? {
                Tail::Nothing => {}
                Tail::Request(request) => answers.extend(state.carry_out(&request)),
                Tail::Membership(id, _, membership) => {
                    answers.extend(state.change_members(id, &membership).1);
                }
            }
        }
        Ok((state, answers))
    }

    /// Returns the current epoch after applying every entry of the log, committed or not.
    pub(crate) fn logged_epoch(&self) -> u64 {
        // An unreadable entry stops the node when it is applied, so no later epoch was ever in effect.
        let applied = self.log().state().topology.current_epoch;
        let state = self.whole_state();
        state.map_or(applied, |(state, _)| state.topology.current_epoch)
    }

    /// Returns whether the node is a replica after applying the entire log.
    pub(crate) fn may_follow(&self, node: NodeId) -> bool {
        let state = self.whole_state();
        state.is_ok_and(|(state, _)| matches!(state.topology.role(node), Some(Role::Replica(_))))
    }

    /// Starts a generation in which `node` (this node, with its latest `join`) is the only voter and the primary of its
    /// shard.
    ///
    /// The entire log is treated as committed, because the lost leader may have acknowledged any of it.
    pub(crate) fn new_line(
        &self,
        node: NodeId,
        join: u64,
        is_takeover: bool,
    ) -> Result<Line, Refusal> {
        let log = self.log();
        let (mut state, answers) = match is_off(Rule::TailsAreKept) {
            true => (log.state().clone(), Vec::new()),
            false => self.whole_state()?,
        };
        state.begin_line(node, join, is_takeover)?;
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
        Ok(Line {
            raft_id,
            log: Log::new(hard, (index, term), Vec::new(), index, conf, state),
            answers,
        })
    }
}
