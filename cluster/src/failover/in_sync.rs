//! The primary's management of the in-sync set, and of the replicas whose acknowledgements its replies wait for.
//!
//! ```text
//!   replica keeps up ──▶ AwaitReplicas with it ──▶ it catches up ──▶ SetInSync with it ──▶ committed: promotable
//!   replica lags for isr-timeout ──▶ SetInSync without it ──▶ committed ──▶ AwaitReplicas without it
//! ```
//!
//! The set in the log never shrinks below `min-insync`. Instead the primary reports the replicas that lag and refuses
//! writes, so those replicas keep every acknowledged write and stay eligible (Kafka's eligible leader replicas).
//!
//! **No acknowledged write is lost:**
//!
//! - The primary waits for every replica that is promotable under the committed set or under one that it has proposed.
//! - A promoted replica stops acknowledging to the old primary, which blocks that primary's replies without relying on
//!   clocks.
//! - A new primary inherits the in-sync set, and waits for its members until their removal is committed.
//! - A restarted primary has forgotten its proposals. It waits for all replicas until its log is known to be current
//!   and a new proposal has been committed, which invalidates the earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Effect, Failover};
use crate::id::{NodeId, ShardId};
use crate::switches::{Rule, is_off};
use crate::topology::{AckMode, Change, InSync, Role, Shard, Topology};

/// Maximum lag in bytes at which a replica may start to join the in-sync set, since writes then wait for it.
const BEHIND_MAX: u64 = 1 << 20;
/// Backoff after a replica has failed to catch up.
const REST_MS: u64 = 3000;
/// How long a proposal may take before it is made again.
const PROPOSAL_MS: u64 = 5000;
/// A longer gap between samples is a local stall and does not count as replica lag.
const LATE_MS: u64 = 200;

/// A sample of the replication offsets of a primary and its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stream {
    /// The primary's offset.
    pub offset: u64,
    /// The durably acknowledged offset of each connected replica.
    pub replicas: BTreeMap<NodeId, u64>,
    /// Replicas that are shutting down or have exited. They leave the in-sync set without waiting for `isr-timeout`.
    pub leaving: BTreeSet<NodeId>,
    /// The primary itself was slow, so linked replicas may take longer than `isr-timeout`.
    pub has_grace: bool,
}

/// Maintains the in-sync set while this node is a primary.
#[derive(Debug, Default)]
pub(super) struct InSyncTracker {
    /// The configured mode to propose, if any. A downgrade to async only counts if it is configured on the primary.
    wanted: Option<AckMode>,
    led: Option<LedShard>,
    /// Whether this node's log has been confirmed as current since startup.
    has_begun: bool,
}

/// In-sync state of the shard whose primary is this node.
#[derive(Debug)]
struct LedShard {
    shard: ShardId,
    /// The replicas that replies wait for. `None` forces the next [`Effect::AwaitReplicas`].
    awaited: Option<BTreeSet<NodeId>>,
    /// The committed in-sync set at the last check.
    in_sync: BTreeSet<NodeId>,
    /// Members of that set that lag, as last announced, and as the data plane has applied by now.
    lagging: BTreeSet<NodeId>,
    applied_lagging: BTreeSet<NodeId>,
    /// How many of the set keep up.
    healthy: usize,
    marks: BTreeMap<NodeId, Mark>,
    joining: Option<Joining>,
    proposed: Option<Proposed>,
    /// The shard revision for which a proposal from before the restart may still be in flight.
    forgotten: Option<u64>,
    rests_until: u64,
    looked_at: u64,
}

/// The primary's offset at time `at`. A replica lags if it does not reach it within `isr-timeout`.
#[derive(Debug, Clone, Copy)]
struct Mark {
    offset: u64,
    at: u64,
}

/// A replica that replies already wait for, but that is not in the in-sync set yet.
#[derive(Debug, Clone, Copy)]
struct Joining {
    replica: NodeId,
    since: u64,
    /// The highest offset that may have been acknowledged without this replica, once known.
    goal: Option<u64>,
}

/// The in-flight `SetInSync` proposals for one epoch and revision.
#[derive(Debug)]
struct Proposed {
    expected_epoch: u64,
    expected_revision: u64,
    at: u64,
    /// The union of the proposed sets, since any of them may still be committed.
    replicas: BTreeSet<NodeId>,
    /// Whether async mode was proposed, which makes every replica promotable.
    is_weak: bool,
}

impl InSyncTracker {
    /// Creates a tracker for a node that starts with `ack_mode` configured.
    pub(super) fn new(ack_mode: AckMode) -> InSyncTracker {
        InSyncTracker {
            wanted: (ack_mode == AckMode::Durable).then_some(ack_mode),
            led: None,
            has_begun: false,
        }
    }

    /// Returns the mode that the shard should have.
    fn mode(&self, shard: &Shard) -> AckMode {
        self.wanted.unwrap_or(shard.ack_mode)
    }
}

impl LedShard {
    fn new(shard: ShardId, now: u64) -> LedShard {
        LedShard {
            shard,
            awaited: None,
            in_sync: BTreeSet::new(),
            lagging: BTreeSet::new(),
            applied_lagging: BTreeSet::new(),
            healthy: 0,
            marks: BTreeMap::new(),
            joining: None,
            proposed: None,
            forgotten: None,
            rests_until: 0,
            looked_at: now,
        }
    }

    /// Returns whether a forgotten or obsolete proposal could make any replica promotable.
    fn is_open(&self, mode: AckMode) -> bool {
        let is_weak = self.proposed.as_ref().is_some_and(|made| made.is_weak);
        self.forgotten.is_some() || (is_weak && mode == AckMode::Durable)
    }

    /// Returns the replicas that are, may already be, or are about to be in the in-sync set.
    fn wants_awaited(
        &self,
        mode: AckMode,
        replicas: impl Iterator<Item = NodeId>,
    ) -> BTreeSet<NodeId> {
        if self.is_open(mode) {
            return replicas.collect();
        }
        let proposed = self.proposed.iter().flat_map(|made| &made.replicas);
        let joining = self.joining.iter().map(|joining| &joining.replica);
        let all = self.in_sync.iter().chain(proposed).chain(joining);
        all.copied().collect()
    }

    /// Drops proposals that can no longer succeed because the shard's epoch or revision has changed.
    fn forget_decided(&mut self, shard: &Shard) {
        self.proposed.take_if(|made| {
            (made.expected_epoch, made.expected_revision) != (shard.epoch, shard.revision)
        });
        let is_weak = shard.ack_mode == AckMode::Async;
        self.forgotten
            .take_if(|revision| is_weak || *revision != shard.revision);
    }

    fn note_proposed(&mut self, said: &InSync, now: u64) {
        let made = self.proposed.get_or_insert_with(|| Proposed {
            expected_epoch: said.expected_epoch,
            expected_revision: said.expected_revision,
            at: now,
            replicas: BTreeSet::new(),
            is_weak: false,
        });
        made.at = now;
        made.is_weak |= said.ack_mode == AckMode::Async;
        made.replicas.extend(&said.replicas);
    }

    /// Updates the lag marks. Unreachable replicas count as making no progress.
    fn note(&mut self, stream: &Stream, is_heard: impl Fn(NodeId) -> bool, now: u64) {
        let passed = now.saturating_sub(self.looked_at);
        self.looked_at = now;
        let forgiven = match passed > LATE_MS {
            true => passed,
            false => 0,
        };
        let in_sync = &self.in_sync;
        self.marks.retain(|replica, _| in_sync.contains(replica));
        for &replica in in_sync {
            let has = stream.replicas.get(&replica).copied();
            let reached = Mark {
                offset: stream.offset,
                at: now,
            };
            let mark = self.marks.entry(replica).or_insert(reached);
            mark.at = (mark.at + forgiven).min(now);
            if is_heard(replica) && has.is_some_and(|has| has >= mark.offset) {
                *mark = reached;
            } else if stream.has_grace && is_heard(replica) && has.is_some() {
                mark.at = now;
            }
        }
    }

    /// Returns the in-sync set without the replicas that have lagged for longer than `isr-timeout`.
    fn without_laggards(&self, isr_timeout_ms: u64, now: u64) -> BTreeSet<NodeId> {
        let lags = |replica: &NodeId| {
            let mark = self.marks.get(replica);
            mark.is_some_and(|mark| now > mark.at + isr_timeout_ms)
        };
        let in_sync = self.in_sync.iter();
        in_sync.filter(|replica| !lags(replica)).copied().collect()
    }

    /// Lets one replica at a time catch up, and backs off if it times out.
    fn look_at_joining(
        &mut self,
        stream: &Stream,
        next: Option<NodeId>,
        patience_ms: u64,
        now: u64,
    ) {
        let is_proposed = self.proposed.is_some();
        match &mut self.joining {
            Some(joining) if !is_proposed && now > joining.since + patience_ms => {
                self.joining = None;
                self.rests_until = now + REST_MS;
            }
            Some(joining) => joining.goal = joining.goal.or(Some(stream.offset)),
            None if now >= self.rests_until && !is_proposed => {
                self.joining = next.map(|replica| Joining {
                    replica,
                    since: now,
                    goal: None,
                });
            }
            None => {}
        }
    }

    /// Returns the in-sync set that the current offsets call for.
    fn due(&self, mode: AckMode, stream: &Stream, patience_ms: u64, now: u64) -> BTreeSet<NodeId> {
        if mode == AckMode::Async {
            return BTreeSet::new();
        }
        let mut replicas = self.without_laggards(patience_ms, now);
        let has_come = |joining: &Joining| {
            let has = stream.replicas.get(&joining.replica);
            has.is_some_and(|&has| joining.goal.is_some_and(|goal| has >= goal))
        };
        let joined = self.joining.filter(has_come);
        replicas.extend(joined.map(|joining| joining.replica));
        replicas.retain(|replica| !stream.leaving.contains(replica));
        replicas
    }
}

impl Failover {
    /// Handles a settings change; `before` is the previous mode.
    pub(super) fn mode_was(&mut self, before: AckMode) {
        let now = self.settings.ack_mode;
        if now == before {
            return;
        }
        let leads = self.led_by(self.myself).is_some();
        self.keeping.wanted = (now == AckMode::Durable || leads).then_some(now);
    }

    /// Whether this primary refuses writes because members of the in-sync set lag.
    pub(super) fn lacks_min_insync(&self) -> bool {
        self.keeping
            .led
            .as_ref()
            .is_some_and(|led| !led.lagging.is_empty())
    }

    /// Returns this node's shard and the topology, if this node is a primary.
    fn own_shard(&self) -> Option<(ShardId, Arc<Topology>)> {
        let shard = self.led_by(self.myself)?;
        Some((shard, self.log_view.as_ref()?.topology.clone()))
    }

    /// Makes replies wait for the committed in-sync set. Must run before other reactions to a log change.
    pub(super) fn look_at_in_sync(&mut self, now: u64) {
        let own = self.own_shard();
        let id = own.as_ref().map(|(id, _)| *id);
        if id != self.keeping.led.as_ref().map(|led| led.shard) {
            if !is_off(Rule::DeposedGiveUp) {
                self.effects.push(Effect::GiveUp);
            }
            let before =
                std::mem::replace(&mut self.keeping.led, id.map(|id| LedShard::new(id, now)));
            if before.is_some_and(|led| !led.lagging.is_empty()) {
                self.effects.push(Effect::Lagging(BTreeSet::new()));
            }
            if id.is_none() {
                self.effects.push(Effect::Await(BTreeSet::new()));
            }
        }
        let forgets = !self.keeping.has_begun && !is_off(Rule::ForgottenAreAwaited);
        let log_view = self.log_view.as_ref();
        self.keeping.has_begun |= log_view.is_some_and(|log_view| log_view.is_current);
        let place = own
            .as_ref()
            .and_then(|(id, topology)| Some((topology, topology.shards().get(id)?)));
        let (Some((topology, shard)), Some(led)) = (place, &mut self.keeping.led) else {
            // A pending downgrade is void once this node is no longer primary.
            self.keeping.wanted.take_if(|mode| *mode == AckMode::Async);
            return;
        };
        // A completed downgrade is cleared. Durable stays wanted, so that it is proposed again after a promotion.
        let is_weak = shard.ack_mode == AckMode::Async;
        self.keeping
            .wanted
            .take_if(|mode| is_weak && *mode == AckMode::Async);
        if forgets {
            led.forgotten = Some(shard.revision);
        }
        led.forget_decided(shard);
        let in_sync = &shard.in_sync;
        led.joining
            .take_if(|joining| in_sync.contains(&joining.replica));
        let least = self.settings.min_insync;
        let healthy = in_sync.difference(&led.applied_lagging).count();
        let before = std::mem::replace(&mut led.healthy, healthy);
        if before + 1 >= least && healthy + 1 < least && !is_weak {
            // Pending writes can no longer reach `min-insync` nodes.
            self.effects.push(Effect::GiveUp);
            led.awaited = None;
        }
        led.in_sync.clone_from(in_sync);
        self.await_all(topology, shard);
    }

    fn await_all(&mut self, topology: &Topology, shard: &Shard) {
        let mode = self.keeping.mode(shard);
        let Some(led) = &mut self.keeping.led else {
            return;
        };
        let replicas = topology.replicas(led.shard);
        let awaited = led.wants_awaited(mode, replicas.map(|(replica, _)| replica));
        if led.awaited.as_ref() != Some(&awaited) {
            led.awaited = Some(awaited.clone());
            self.effects.push(Effect::Await(awaited));
        }
    }

    /// Proposes in-sync set changes from offsets sampled after the last [`Effect::AwaitReplicas`] took effect.
    ///
    /// A primary that has lost data or may be stale must not remove replicas: they may have data that it lacks, and
    /// they cannot sync from it.
    pub(super) fn streamed(&mut self, stream: &Stream, now: u64) {
        if !self.is_fit_to_lead() {
            return;
        }
        let Some((id, topology)) = self.own_shard() else {
            return;
        };
        let Some(shard) = topology.shards().get(&id) else {
            return;
        };
        let detector = &self.detector;
        let is_heard = |replica| !detector.suspects_node(replica);
        let members = topology.replicas(id).map(|(replica, _)| replica);
        let mut others = members.filter(|replica| !shard.in_sync.contains(replica));
        let next = others.find(|&replica| is_heard(replica) && keeps_up(stream, replica));
        let patience_ms = self.settings.isr_timeout_ms;
        let mode = self.keeping.mode(shard);
        let Some(led) = &mut self.keeping.led else {
            return;
        };
        let has_left = |node: &NodeId| topology.role(*node) != Some(Role::Replica(id));
        led.joining
            .take_if(|it| has_left(&it.replica) || stream.leaving.contains(&it.replica));
        // The log refuses a set that names a removed replica, and writes wait for that replica until another set is committed.
        let is_refused = (led.proposed.iter()).any(|made| made.replicas.iter().any(has_left));
        led.note(stream, is_heard, now);
        let next = next.filter(|_| shard.ack_mode == AckMode::Durable);
        led.look_at_joining(stream, next, patience_ms, now);
        let is_waiting = |made: &Proposed| now < made.at + PROPOSAL_MS;
        let mut replicas = led.due(mode, stream, patience_ms, now);
        let is_short = mode == AckMode::Durable && replicas.len() + 1 < self.settings.min_insync;
        let lagging = shard.in_sync.difference(&replicas).filter(|_| is_short);
        let lagging: BTreeSet<NodeId> = lagging.copied().collect();
        replicas.extend(&lagging);
        // Pending writes are given up one tick after new ones are refused, so that none is left waiting.
        led.applied_lagging = std::mem::replace(&mut led.lagging, lagging);
        if led.lagging != led.applied_lagging {
            self.effects.push(Effect::Lagging(led.lagging.clone()));
        }
        let differs = mode != shard.ack_mode || replicas != shard.in_sync;
        let is_due = differs || is_refused || led.is_open(mode);
        if is_due && !led.proposed.as_ref().is_some_and(is_waiting) {
            let said = InSync {
                shard: id,
                expected_epoch: shard.epoch,
                expected_revision: shard.revision,
                ack_mode: mode,
                replicas,
            };
            led.note_proposed(&said, now);
            self.effects.push(Effect::Propose(Change::SetInSync(said)));
        }
        self.await_all(&topology, shard);
    }
}

/// Returns whether a replica is close enough for writes to wait for it.
fn keeps_up(stream: &Stream, replica: NodeId) -> bool {
    let has = stream.replicas.get(&replica);
    has.is_some_and(|has| has.saturating_add(BEHIND_MAX) >= stream.offset)
        && !stream.leaving.contains(&replica)
}
