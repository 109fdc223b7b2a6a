//! Drives a `RawNode` of the `raft` crate and its log.
//!
//! ```text
//!   tick, step, propose ──▶ RawNode ──▶ ReadyBatch 1. changes to persist (store them, then call `finish`)
//!                                                  2. messages to send afterwards
//!                                                  3. committed entries to apply
//! ```
//!
//! Invariant: no message is sent before the state that it depends on is durable, and the node gets no input between
//! `ready` and `finish`. A leader may send new entries before it persists them, because it counts its own copy only
//! once that is durable.

mod generation;
mod log;
mod migrations;
mod nesting;
mod rank;
pub mod record;
pub(crate) mod state;
mod validation;

use std::collections::BTreeMap;

use protobuf::Message as _;
pub(crate) use raft::eraftpb::Message;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, HardState,
    MessageType,
};
use raft::{Config, RawNode, Ready, SnapshotStatus, StateRole};

pub(crate) use self::generation::{LogGap, NewGeneration, message_version};
pub(crate) use self::log::Log;
pub(crate) use self::state::RequestResult;
use self::state::{Membership, Proposal, Request, State};
pub(crate) use self::validation::InvalidMessage;
use crate::encoding::{decode, encode};
use crate::topology::{Change, RaftId};

/// Duration of one tick of the state machines, in milliseconds.
pub const TICK_MS: u64 = 25;
/// The usual numbers of voters. An even number survives no more failures than the odd one below it.
pub(crate) const SMALL_VOTER_SET: usize = 3;
pub(crate) const LARGE_VOTER_SET: usize = 5;
/// Compaction thresholds, in entries and bytes. A quarter is kept for lagging followers.
pub(crate) const COMPACT_ABOVE: usize = 1024;
const COMPACT_ABOVE_BYTES: usize = 1 << 20;
const KEEP_BYTES: usize = 256 << 10;
const MESSAGE_MAX: u64 = 64 << 10;
const UNCOMMITTED_MAX: u64 = 1 << 20;
/// In a large cluster, learners that have the whole log get one heartbeat in this many ticks (500 ms).
const LEARNER_HEARTBEAT_TICKS: u64 = 20;
/// Election timeouts are this many times longer in a very large cluster. The first still ends before the failure
/// detector's timeout.
const ELECTION_STRETCH: u64 = 3;
const ELECTION_MS: u64 = rank::ELECTION_TICKS as u64 * TICK_MS;

/// A Raft node with its in-memory log and applied state.
pub(crate) struct RaftNode {
    node: RawNode<Log>,
    id: RaftId,
    /// The learners that were recently sent a heartbeat, and at which tick.
    heartbeat_sent: BTreeMap<RaftId, u64>,
    ticks: u64,
}

/// One Raft `Ready`, to be completed by [`RaftNode::finish`].
pub(crate) struct ReadyBatch {
    ready: Ready,
    /// Leader messages to send at once, so that followers persist entries in parallel with the leader.
    pub(crate) early_messages: Vec<Message>,
    /// Changes that must be durable before [`RaftNode::finish`].
    pub(crate) changes: LogChanges,
    messages: Vec<Message>,
}

/// The part of the log that has changed.
#[derive(Debug, Default)]
pub(crate) struct LogChanges {
    /// Whether a snapshot has replaced the state and all entries.
    pub(crate) is_restored: bool,
    pub(crate) hard: Option<HardState>,
    /// Whether the term or the vote has changed.
    pub(crate) is_new_term: bool,
    /// New entries, which replace the log from their first index on.
    pub(crate) entries: Vec<Entry>,
}

/// The output of [`RaftNode::finish`].
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) messages: Vec<Message>,
    pub(crate) results: Vec<RequestResult>,
    /// Results of [`RaftNode::read_index`]: the request context and the commit index.
    pub(crate) read_indexes: Vec<(Vec<u8>, u64)>,
    /// Whether the applied state has changed.
    pub(crate) has_changed: bool,
    /// Whether the Raft membership has changed.
    pub(crate) has_new_members: bool,
    /// Whether the cluster-wide settings, the databases or the members' keys have changed.
    pub(crate) has_new_settings: bool,
    /// Whether the only two members have become a primary and its replica.
    pub(crate) has_new_pair: bool,
    /// Whether a committed entry is unreadable by this release, so that this node cannot continue.
    pub(crate) has_unreadable_entry: bool,
}

impl LogChanges {
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_restored && self.hard.is_none() && self.entries.is_empty()
    }

    /// Returns whether the new entries include a membership change.
    pub(crate) fn changes_members(&self) -> bool {
        let is_normal = |entry: &Entry| entry.get_entry_type() == EntryType::EntryNormal;
        !self.entries.iter().all(is_normal)
    }
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode")
            .field("id", &self.id)
            .field("role", &self.node.raft.state)
            .field("term", &self.node.raft.term)
            .finish_non_exhaustive()
    }
}

impl RaftNode {
    /// Starts a Raft node from a log. Fails if the log is invalid.
    pub(crate) fn new(id: RaftId, log: Log) -> Result<RaftNode, String> {
        let config = Config {
            id,
            applied: log.applied(),
            election_tick: rank::ELECTION_TICKS,
            heartbeat_tick: rank::HEARTBEAT_TICKS,
            min_election_tick: rank::MIN_TICKS,
            max_election_tick: rank::MAX_TICKS,
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: MESSAGE_MAX,
            max_inflight_msgs: 64,
            max_uncommitted_size: UNCOMMITTED_MAX,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, log, &logger).map_err(|error| error.to_string())?;
        Ok(RaftNode {
            node,
            id,
            heartbeat_sent: BTreeMap::new(),
            ticks: 0,
        })
    }

    /// Returns the initial log of a single-node cluster. It starts compacted at index 1, so a joining node gets a
    /// snapshot with the membership.
    pub(crate) fn initial_log(id: RaftId, state: State) -> Log {
        let hard = HardState {
            term: 1,
            commit: 1,
            ..HardState::default()
        };
        let conf = ConfState {
            voters: vec![id],
            ..ConfState::default()
        };
        Log::new(hard, (1, 1), Vec::new(), 1, conf, state)
    }

    /// Returns the empty log of a newly admitted node, which reports `state` until it receives a snapshot.
    pub(crate) fn empty_log(state: State) -> Log {
        let (hard, conf) = (HardState::default(), ConfState::default());
        Log::new(hard, (0, 0), Vec::new(), 0, conf, state)
    }

    pub(crate) fn id(&self) -> RaftId {
        self.id
    }

    pub(crate) fn log(&self) -> &Log {
        self.node.store()
    }

    pub(crate) fn state(&self) -> &State {
        self.node.store().state()
    }

    pub(crate) fn term(&self) -> u64 {
        self.node.raft.term
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns the known Raft leader, or 0 if there is none.
    pub(crate) fn leader(&self) -> RaftId {
        self.node.raft.leader_id
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.log().conf().voters.contains(&self.id)
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.log().conf().voters == [self.id]
    }

    /// Returns whether this node is the leader and only voter, and has applied an entry of its current term.
    pub(crate) fn is_established_sole_leader(&self) -> bool {
        let raft = &self.node.raft;
        self.is_leader() && self.is_sole_voter() && raft.apply_to_current_term()
    }

    /// Sends a ReadIndex request. The result, if any, appears in [`Progress::read_indexes`].
    pub(crate) fn read_index(&mut self, context: Vec<u8>) {
        self.node.read_index(context);
    }

    /// Becomes leader at once if this node is the only voter and has applied all committed entries.
    pub(crate) fn campaign_if_sole_voter(&mut self) {
        if self.is_sole_voter() && self.node.raft.state == StateRole::Follower {
            // A failure is temporary; the next tick retries.
            let _ = self.node.campaign();
        }
    }

    /// Advances the clock. The election timeouts, and the steps between them, grow by at least `allowance_ms`; the
    /// interval of the heartbeats stays the same.
    pub(crate) fn tick(&mut self, allowance_ms: u64) {
        let (raft, conf) = (&self.node.raft, self.node.store().conf());
        let timeout = rank::timeout(&conf.voters, self.id, raft.leader_id, raft.term);
        self.node.raft.set_randomized_election_timeout(timeout);
        let mut stretch = 1 + allowance_ms.div_ceil(ELECTION_MS);
        if self.state().topology.is_very_large() {
            stretch = stretch.max(ELECTION_STRETCH);
        }
        if !self.ticks.is_multiple_of(stretch) {
            let elapsed = &mut self.node.raft.election_elapsed;
            *elapsed = elapsed.saturating_sub(1);
        }
        self.node.tick();
        self.ticks += 1;
        self.heartbeat_sent
            .retain(|_, at| self.ticks < *at + LEARNER_HEARTBEAT_TICKS);
    }

    /// Returns whether `message` is a redundant heartbeat to a learner in a large cluster. Besides the
    /// periodic ones, every ReadIndex request causes a heartbeat to every member.
    /// A learner whose entries are deferred counts as up to date; Raft takes them for lost, and sends them again later.
    pub(crate) fn should_skip(&mut self, message: &Message, is_deferred: bool) -> bool {
        if !self.state().topology.is_large() || !self.log().conf().learners.contains(&message.to) {
            return false;
        }
        let matched = self
            .progress_of(message.to)
            .map_or(0, |(matched, _)| matched);
        let is_deferred = is_deferred && matched > 0;
        match message.get_msg_type() {
            MessageType::MsgAppend => is_deferred,
            MessageType::MsgHeartbeat => {
                let is_current = is_deferred || matched >= self.log().commit();
                let is_redundant = self
                    .heartbeat_sent
                    .get(&message.to)
                    .is_some_and(|at| is_current || self.ticks < at + rank::HEARTBEAT_TICKS as u64);
                if !is_redundant {
                    self.heartbeat_sent.insert(message.to, self.ticks);
                }
                is_redundant
            }
            _ => false,
        }
    }

    /// Handles the known exit of a member's process. If it was the leader, skips the election timeout: election
    /// timeouts are staggered, and the voter with the shortest campaigns at once, without pre-vote. The rest follow in
    /// turn.
    pub(crate) fn on_process_exited(&mut self, id: RaftId) {
        let (raft, conf) = (&self.node.raft, self.node.store().conf());
        let is_leader = id != raft::INVALID_ID && raft.leader_id == id;
        if !is_leader || id == self.id || !self.is_voter() {
            return;
        }
        let timeout = rank::timeout(&conf.voters, self.id, id, raft.term);
        self.node.raft.election_elapsed = rank::MIN_TICKS - 1;
        if timeout == rank::MIN_TICKS {
            // Simulate a leadership transfer from the dead leader.
            let mut message = Message {
                from: id,
                to: self.id,
                term: self.term(),
                ..Message::default()
            };
            message.set_msg_type(MessageType::MsgTimeoutNow);
            // If this fails, the node campaigns on the next tick.
            let _ = self.node.step(message);
        }
    }

    /// Returns the sender that an encoded message claims.
    pub(crate) fn sender(bytes: &[u8]) -> Option<RaftId> {
        Some(nesting::parse_message(bytes)?.from)
    }

    pub(crate) fn to_bytes(message: &Message) -> Vec<u8> {
        message
            .write_to_bytes()
            .expect("encoding to memory cannot fail")
    }

    /// Validates and processes a peer's Raft message.
    pub(crate) fn step(&mut self, bytes: &[u8]) -> Result<(), InvalidMessage> {
        let message = nesting::parse_message(bytes);
        let message = message.ok_or(InvalidMessage::Malformed("invalid protobuf"))?;
        validation::check(&message, self.id, self.node.raft.raft_log.last_index())?;
        let is_snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
        if is_snapshot && State::from_bytes(message.get_snapshot().get_data()).is_err() {
            return Err(InvalidMessage::Malformed("invalid snapshot data"));
        }
        // Raft tolerates dropped messages; the sender retries.
        let _ = self.node.step(message);
        Ok(())
    }

    pub(crate) fn report_unreachable(&mut self, id: RaftId) {
        self.node.report_unreachable(id);
    }

    /// Proposes a request. Returns false if this node cannot propose now.
    pub(crate) fn propose(&mut self, request: &Request) -> bool {
        self.is_leader() && self.node.propose(Vec::new(), encode(request)).is_ok()
    }

    /// Returns whether this node may propose a membership change: one at a time, and only after it has applied those of
    /// earlier leaders.
    pub(crate) fn may_change_members(&self) -> bool {
        let raft = &self.node.raft;
        self.is_leader()
            && !raft.has_pending_conf()
            && raft.apply_to_current_term()
            && raft.lead_transferee.is_none()
    }

    /// Proposes a membership change. The caller must check [`RaftNode::may_change_members`] first.
    pub(crate) fn propose_membership(&mut self, id: RaftId, membership: &Membership) -> bool {
        let kind = match membership {
            Membership::Admit(_) | Membership::Demote(_) => ConfChangeType::AddLearnerNode,
            Membership::Promote(_) => ConfChangeType::AddNode,
            Membership::Supersede(_) | Membership::Remove(_) => ConfChangeType::RemoveNode,
        };
        let mut change = ConfChangeV2::default();
        let mut single = ConfChangeSingle {
            node_id: id,
            ..ConfChangeSingle::default()
        };
        single.set_change_type(kind);
        change.mut_changes().push(single);
        change.set_context(encode(membership).into());
        self.node.propose_conf_change(Vec::new(), change).is_ok()
    }

    /// Becomes a follower without a leader, because a newer [generation](crate::record::Generation) (a Raft history
    /// restarted without a quorum) supersedes this log.
    pub(crate) fn step_down(&mut self) {
        let term = self.term();
        self.node.raft.become_follower(term, raft::INVALID_ID);
    }

    /// Transfers Raft leadership to `id`.
    pub(crate) fn transfer_leader(&mut self, id: RaftId) {
        self.node.transfer_leader(id);
    }

    /// Returns a member's match index and whether it was recently active, as the leader sees it.
    pub(crate) fn progress_of(&self, id: RaftId) -> Option<(u64, bool)> {
        let progress = self.node.raft.prs().get(id)?;
        Some((progress.matched, progress.recent_active))
    }

    /// Returns the next batch of work, if any.
    pub(crate) fn ready(&mut self) -> Option<ReadyBatch> {
        if !self.node.has_ready() {
            return None;
        }
        let mut ready = self.node.ready();
        let log = self.node.mut_store();
        let durable = (log.hard.term, log.hard.vote);
        let mut changes = LogChanges {
            is_new_term: ready
                .hs()
                .is_some_and(|hard| (hard.term, hard.vote) != durable),
            ..LogChanges::default()
        };
        let (early_messages, mut messages) = split_messages(&mut ready, changes.is_new_term);
        messages.extend(ready.take_persisted_messages());
        if ready.snapshot().get_metadata().index > 0 {
            let state = State::from_bytes(ready.snapshot().get_data());
            log.restore(
                ready.snapshot(),
                state.expect("`step` has validated the snapshot"),
            );
            changes.is_restored = true;
        }
        changes.entries = ready.take_entries();
        log.append(&changes.entries);
        if let Some(hard) = ready.hs() {
            log.hard = hard.clone();
        }
        // The commit index is only persisted along with other changes.
        if ready.must_sync() || !changes.is_empty() {
            changes.hard = Some(log.hard.clone());
        }
        Some(ReadyBatch {
            ready,
            early_messages,
            changes,
            messages,
        })
    }

    /// Completes a batch whose changes are durable, and applies the committed entries.
    pub(crate) fn finish(&mut self, batch: ReadyBatch) -> Progress {
        let ReadyBatch {
            mut ready,
            early_messages: _,
            changes,
            messages,
        } = batch;
        let mut progress = Progress {
            messages,
            has_changed: changes.is_restored,
            ..Progress::default()
        };
        let read = ready.take_read_states().into_iter();
        progress.read_indexes = read.map(|read| (read.request_ctx, read.index)).collect();
        for entry in ready.take_committed_entries() {
            self.apply(&entry, &mut progress);
        }
        let mut light = self.node.advance_append(ready);
        if let Some(commit) = light.commit_index() {
            self.node.mut_store().hard.commit = commit;
        }
        progress.messages.extend(light.take_messages());
        for entry in light.take_committed_entries() {
            self.apply(&entry, &mut progress);
        }
        self.node.advance_apply();
        for message in &progress.messages {
            if message.get_msg_type() == MessageType::MsgSnapshot {
                // The next heartbeat detects a lost snapshot, but only if it has been reported as sent.
                self.node
                    .report_snapshot(message.to, SnapshotStatus::Finish);
            }
        }
        progress
    }

    fn apply(&mut self, entry: &Entry, progress: &mut Progress) {
        match entry.get_entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => {}
            EntryType::EntryNormal => {
                let Ok(request) = decode::<Request>(&entry.data) else {
                    progress.has_unreadable_entry = true;
                    return;
                };
                let state = self.node.mut_store().state_mut();
                let revision = state.topology.settings().revision;
                let databases = state.topology.databases().clone();
                let was_pair = state.topology.is_pair();
                let is_key = matches!(
                    request.proposal,
                    Proposal::Change(Change::SetMemberKey { .. })
                );
                let result = state.apply_request(&request);
                progress.has_new_pair |= !was_pair && state.topology.is_pair();
                progress.has_new_settings |= state.topology.settings().revision != revision
                    || *state.topology.databases() != databases
                    || is_key;
                progress.results.extend(result);
                progress.has_changed = true;
            }
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                self.apply_membership(&entry.data, progress);
            }
        }
        self.node.mut_store().set_applied(entry.index);
    }

    fn apply_membership(&mut self, data: &[u8], progress: &mut Progress) {
        let Some((change, single, membership)) = read_membership(data) else {
            progress.has_unreadable_entry = true;
            return;
        };
        let state = self.node.mut_store().state_mut();
        let (is_valid, result) = state.change_members(single.node_id, &membership);
        progress.results.extend(result);
        progress.has_changed = true;
        progress.has_new_members |= is_valid;
        // Validation is deterministic, so all nodes skip the same invalid changes.
        if is_valid && let Ok(conf) = self.node.apply_conf_change(&change) {
            self.node.mut_store().set_conf(conf);
        }
    }

    /// Compacts the log if it is too long. Returns the removed indexes.
    pub(crate) fn compact(&mut self, max_entries: usize) -> Option<std::ops::Range<u64>> {
        let log = self.node.mut_store();
        let keep = max_entries / 4;
        let is_long = log.len() > max_entries + keep;
        if !is_long && log.bytes() <= COMPACT_ABOVE_BYTES {
            return None;
        }
        let removed = log.compact(keep as u64, KEEP_BYTES);
        // Unapplied entries are never removed.
        (!removed.is_empty()).then_some(removed)
    }
}

/// Splits a leader's messages into those that may be sent at once and the rest.
///
/// All must wait if the term is not durable yet, as when a sole voter elects itself. Snapshots wait because
/// [`RaftNode::finish`] reports them as sent.
fn split_messages(ready: &mut Ready, is_new_term: bool) -> (Vec<Message>, Vec<Message>) {
    let is_early =
        |message: &Message| !is_new_term && message.get_msg_type() != MessageType::MsgSnapshot;
    ready.take_messages().into_iter().partition(is_early)
}

/// Decodes a membership entry. Returns `None` if this release cannot read it.
fn read_membership(data: &[u8]) -> Option<(ConfChangeV2, ConfChangeSingle, Membership)> {
    let change = nesting::parse_conf_change(data)?;
    let membership = decode(change.get_context()).ok()?;
    match change.get_changes() {
        [single] => {
            let single = single.clone();
            Some((change, single, membership))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
