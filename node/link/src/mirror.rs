//! Orders the streams of a standby's shards while the source moves slots.
//!
//! A migrated key is created in one stream and deleted in another. If the deletion came first and the source were then
//! lost, the key would be gone. A shard therefore holds its stream until another shard has claimed the slots that it is
//! about to delete. Almandine announces those with a marker; a foreign source is sampled before each deletion.
//!
//! **States.** The link is open, or in a hold that is a stack of `Stage`s. [`Progress`] tells the caller which.
//!
//! **Invariant.** No request is admitted during a hold.
//!
//! **Calls.** The `on_*` methods and [`Mirror::admit`] may start a hold. The caller then repeats [`Mirror::step`], and carries
//! out its effects, until the link is open again or must end.

use almandine_catalog::Args;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::planted::Bug;
use almandine_cluster::site::foreign::Imports;
use almandine_cluster::site::{Marker, SiteStatus};
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{Claim, MirrorState, PeerKind, Site, SiteChange, Topology};

use crate::migrations::{Moves, is_deletion};

/// The most bytes that are received while the stream is held.
pub const AHEAD_MAX: usize = 64 << 20;
/// How often a proposal or an acknowledgement is repeated.
const REPEAT_MS: u64 = 500;
/// A hold that may be circular ends after this time.
const DEADLOCK_MS: u64 = 10_000;
/// The limit for a slot that stays MIGRATING, or has no owner. It would otherwise keep all other writes from the standby.
const OPEN_SLOT_MS: u64 = 60_000;

pub const AWAITS_SHARD: &str =
    "it waits for another shard to receive the slots that the source has moved";
const AWAITS_REPLICAS: &str = "it waits for its replicas, and for the Raft log to record its slots";

/// What the node sees at one moment. A *position* counts the bytes of the connection.
#[derive(Debug)]
pub struct Situation<'a> {
    pub topology: &'a Topology,
    pub status: &'a SiteStatus,
    pub now_ms: u64,
    pub timeout_ms: u64,
    /// The stream's offset, and the part of it that would survive a failure at this site.
    pub offset: u64,
    pub stored_offset: u64,
    /// Whether a replica is about to take over at `offset`.
    pub is_handing_over: bool,
    /// The position of the first byte that is not applied, and the bytes that have arrived from there on.
    pub consumed: u64,
    pub buffered: &'a [&'a [u8]],
}

/// The effects of a step must be carried out in order.
#[derive(Debug, PartialEq)]
pub enum Effect {
    Propose(SiteChange),
    /// Polls the other site now.
    Sample,
    Fsync,
    Acknowledge(u64),
    /// Saves the entire dataset.
    Quarantine,
    /// Tells the operator why the stream is held, or that it no longer is.
    ReportHold(Option<&'static str>),
    ReportGap(SlotSet),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The link may continue.
    Open,
    /// It may only receive. The next step is due when the situation has changed.
    Held(&'static str),
    /// The next step is due at once.
    Busy,
    /// These three end the connection.
    Postponed,
    TimedOut,
    EpochChanged,
}

/// One part of a hold. Most concern [`Mirror::subject`].
enum Stage {
    Switchover,
    /// Waits until the Raft log has this claim.
    Recorded(Claim),
    Claim,
    /// Makes the counterpart's slots the subject, from a poll that starts now.
    Sample,
    /// Waits until no slot is at risk, or until a source that is still alive shows that this might never happen. The
    /// wait cannot form a cycle if the awaited claim precedes it at the source.
    NewOwners {
        is_causal: bool,
    },
    /// Gives up the slots at risk. The standby then refuses a promotion until it has them again.
    Release {
        is_reported: bool,
    },
    Baseline,
    Lookahead,
    /// Waits for the stream up to the sample. With the position that has arrived.
    Arrival(u64),
    /// Searches the buffer, from this piece on, for slots that have left and returned.
    Scan(usize, Box<Moves>),
    /// Checks that a snapshot lacks no slot of which this shard has the only copy.
    Snapshot,
}

const RELEASE: Stage = Stage::Release { is_reported: false };

/// The state of one connection to a counterpart.
pub struct Mirror {
    node: NodeId,
    shard: ShardId,
    site_epoch: u64,
    peer: PeerKind,
    /// The stream's offset and the connection's position when the stream started.
    start: Option<(u64, u64)>,
    /// The requests up to this position need no further hold, once the current one has ended.
    passed: u64,
    /// What is left of the hold. The last stage runs first.
    stages: Vec<Stage>,
    /// The slots that the counterpart has after the held request, and the position up to which they were sampled.
    subject: Claim,
    sampled: u64,
    /// The counterpart's counters before PSYNC.
    baseline: Option<Imports>,
    /// When the stage began, and when it last proposed a change.
    since_ms: Option<u64>,
    proposed_ms: Option<u64>,
    reported_hold: Option<&'static str>,
    /// The position and the time of the last acknowledgement during the hold.
    acknowledged: Option<(u64, u64)>,
    /// A claim that the log lacks, the offset that must be stored first, and when the next proposal is due.
    claim: Option<(Claim, u64, u64)>,
}

/// Whether a switch from Redis or Valkey waits for the replicas of this site. Their streams do not ask for acknowledgements.
/// A primary then acknowledges to the source more often too. That is harmless, because the offset follows the usual rules.
pub fn awaits_acks(topology: &Topology) -> bool {
    let site = topology.standby();
    site.is_some_and(|site| site.peer.is_foreign() && site.switch.is_running())
}

/// Returns a claim that supersedes all others.
fn latest(slots: SlotSet) -> Claim {
    let version = u64::MAX;
    Claim { version, slots }
}

impl Mirror {
    /// Returns `None` unless `node` is in a standby.
    pub fn new(topology: &Topology, node: NodeId) -> Option<Mirror> {
        let site = topology.standby()?;
        Some(Mirror {
            node,
            shard: topology.role(node)?.shard()?,
            site_epoch: site.epoch,
            peer: site.peer.clone(),
            start: None,
            passed: 0,
            stages: Vec::new(),
            subject: latest(SlotSet::default()),
            sampled: 0,
            baseline: None,
            since_ms: None,
            proposed_ms: None,
            reported_hold: None,
            acknowledged: None,
            claim: None,
        })
    }

    /// Starts a hold that gives up all slots, because the node has lost its data.
    pub fn on_lost_copy(&mut self) {
        self.subject = latest(SlotSet::default());
        self.stages = vec![Stage::Release { is_reported: true }];
    }

    /// Starts the hold before PSYNC.
    pub fn on_handshake(&mut self) {
        if self.peer == PeerKind::Cluster {
            self.stages = vec![Stage::Baseline, Stage::Sample];
        }
    }

    /// Starts the hold before the full resync of a cluster's shard.
    pub fn on_snapshot(&mut self) {
        self.stages = vec![Stage::Snapshot, Stage::Sample];
    }

    pub fn on_stream(&mut self, offset: u64, position: u64) {
        self.start = Some((offset, position));
    }

    /// Starts a hold that lasts while a replica takes over.
    pub fn on_switchover(&mut self) {
        self.stages = vec![Stage::Switchover];
    }

    /// Returns how many of the requests may be applied. Each comes with the position of its end. If the first one may
    /// not, this starts a hold, unless an error has interrupted one.
    pub fn admit<'a>(&mut self, requests: impl Iterator<Item = (Args<'a>, u64)>) -> usize {
        let mut count = 0;
        for (args, end) in requests {
            let is_marker = !self.peer.is_foreign() && args.len() == 2 && args.is(0, "ping");
            let marker = is_marker.then(|| Marker::decode(args.at(1))).flatten();
            let deletes = self.peer == PeerKind::Cluster && is_deletion(args);
            if !self.stages.is_empty() {
                break;
            } else if end > self.passed && (deletes || marker.is_some()) {
                if count == 0 {
                    self.hold(marker, end);
                }
                break;
            }
            count += 1;
        }
        count
    }

    fn hold(&mut self, marker: Option<Marker>, end: u64) {
        self.passed = end;
        let Some(marker) = marker else {
            let new_owners = Stage::NewOwners { is_causal: false };
            self.stages = vec![Stage::Lookahead, RELEASE, new_owners, Stage::Sample];
            return;
        };
        if marker.site_epoch != self.site_epoch {
            // Its version may be another site's, but its deletions follow all the same.
            (self.subject, self.stages) = (latest(marker.claim.slots), vec![RELEASE]);
            return;
        }
        if !Bug::UnheldStream.is_planted() {
            let is_causal = !marker.has_open_slots;
            self.stages = vec![RELEASE, Stage::NewOwners { is_causal }];
        }
        self.stages.push(Stage::Claim);
        // Claims reach the log in the order of their markers.
        let earlier = self.claim.as_ref().map(|(claim, ..)| claim.clone());
        let earlier = earlier.filter(|claim| claim.slots != marker.claim.slots);
        self.stages.extend(earlier.map(Stage::Recorded));
        self.subject = marker.claim;
    }

    /// Whether steps are due although the stream is not held.
    pub fn has_claim(&self) -> bool {
        self.claim.is_some()
    }

    /// Returns what to acknowledge for `offset`. FAILOVER at a server without cluster mode chooses any replica that has
    /// its whole stream, so a standby reports a byte less, or 1 for 0. SHUTDOWN would wait for that byte.
    pub fn acknowledgement(&self, offset: u64, status: &SiteStatus) -> u64 {
        let may_choose = matches!(self.peer, PeerKind::Server | PeerKind::Sentinel(_));
        offset.abs_diff(u64::from(may_choose && !status.is_source_stopping))
    }

    pub fn step(&mut self, now: &Situation<'_>, effects: &mut Vec<Effect>) -> Progress {
        let site = now.topology.standby();
        let Some(site) = site.filter(|site| site.epoch == self.site_epoch) else {
            return Progress::EpochChanged;
        };
        let mut progress = Progress::Open;
        while progress == Progress::Open
            && let Some(mut stage) = self.stages.pop()
        {
            progress = self.advance(&mut stage, site, now, effects);
            match progress {
                Progress::Open => (self.since_ms, self.proposed_ms) = (None, None),
                _ => self.stages.push(stage),
            }
        }
        self.claim
            .take_if(|(claim, ..)| site.has_recorded(self.shard, claim));
        if let Some((claim, offset, due_ms)) = &mut self.claim
            && now.stored_offset >= *offset
            && now.now_ms >= *due_ms
        {
            *due_ms = now.now_ms + REPEAT_MS;
            let (node, claim) = (self.node, claim.clone());
            effects.push(Effect::Propose(SiteChange::Claim { node, claim }));
        }
        self.report(progress, now, effects);
        progress
    }

    /// Reports a hold that lasts, and acknowledges the stream during it, because Valkey's SETSLOT waits for that.
    fn report(&mut self, progress: Progress, now: &Situation<'_>, effects: &mut Vec<Effect>) {
        let lasts = self.since_ms.is_some_and(|ms| now.now_ms > ms + 1000);
        let hold = match progress {
            Progress::Held(reason) if lasts => Some(reason),
            _ => None,
        };
        if std::mem::replace(&mut self.reported_hold, hold) != hold {
            effects.push(Effect::ReportHold(hold));
        }
        let Some((offset, start)) = self.start.filter(|_| progress != Progress::Open) else {
            self.acknowledged = None;
            return;
        };
        let (position, at_ms) = *self.acknowledged.get_or_insert((now.consumed, now.now_ms));
        if position != now.received() || now.now_ms > at_ms + REPEAT_MS {
            self.acknowledged = Some((now.received(), now.now_ms));
            let offset = self.acknowledgement(offset + now.received() - start, now.status);
            effects.push(Effect::Acknowledge(offset));
        }
    }

    /// Returns [`Progress::Open`] once the stage is complete. It may add stages that follow it.
    fn advance(
        &mut self,
        stage: &mut Stage,
        site: &Site,
        now: &Situation<'_>,
        effects: &mut Vec<Effect>,
    ) -> Progress {
        let since_ms = *self.since_ms.get_or_insert(now.now_ms);
        let at_risk = self.subject.slots_at_risk(now.topology, self.shard);
        match stage {
            Stage::Switchover if now.is_handing_over => {
                return Progress::Held("a replica is taking over");
            }
            Stage::Recorded(claim) if !site.has_recorded(self.shard, claim) => {
                return Progress::Held(AWAITS_REPLICAS);
            }
            Stage::Claim => {
                self.claim = Some((self.subject.clone(), now.offset, 0));
                effects.push(Effect::Fsync);
                // During the first sync the stream continues, because the replicas may need minutes.
                let state = site.pairs.get(&self.shard).map(|pair| pair.state);
                if state == Some(MirrorState::Synced) && self.gains(&self.subject.slots, now) {
                    self.stages.push(Stage::Recorded(self.subject.clone()));
                }
            }
            Stage::Sample => return self.sample(since_ms, now, effects),
            Stage::NewOwners { is_causal } if !at_risk.is_empty() => {
                let is_circular = now
                    .slots_after(since_ms + DEADLOCK_MS)
                    .is_some_and(|present| {
                        at_risk.without(present).is_empty()
                            || (!*is_causal && self.gains(present, now))
                    });
                let is_open = now.slots_after(since_ms + OPEN_SLOT_MS).is_some();
                if !is_circular && (!is_open || self.has_new_owner(&at_risk, site, now)) {
                    return Progress::Held(AWAITS_SHARD);
                }
            }
            Stage::Release { .. } if now.status.pending_claim.is_some() => {
                return Progress::Held(AWAITS_REPLICAS);
            }
            Stage::Release { is_reported } if !at_risk.is_empty() => {
                if !std::mem::replace(is_reported, true) {
                    effects.push(Effect::ReportGap(at_risk.clone()));
                }
                if (self.proposed_ms).is_none_or(|ms| now.now_ms > ms + REPEAT_MS) {
                    self.proposed_ms = Some(now.now_ms);
                    effects.push(self.release(at_risk));
                }
                return Progress::Held(AWAITS_REPLICAS);
            }
            Stage::Lookahead => self.look_ahead(now),
            Stage::Arrival(position) if now.received() < self.sampled => {
                if std::mem::replace(position, now.received()) < now.received() {
                    self.since_ms = Some(now.now_ms);
                } else if now.now_ms > since_ms + now.timeout_ms {
                    return Progress::TimedOut;
                }
                return Progress::Held(
                    "it waits for the writes that follow a deletion at the source",
                );
            }
            Stage::Scan(next, moves) => return self.scan(next, moves, now, effects),
            Stage::Baseline => self.baseline = now.imports(),
            Stage::Snapshot => {
                if self.has_new_owner(&at_risk, site, now) && !self.gains(&self.subject.slots, now)
                {
                    return Progress::Postponed;
                }
                effects.extend((!at_risk.is_empty()).then_some(Effect::Quarantine));
                // The sample is later than the snapshot, which lacks a slot that has returned in between.
                if now.imports() != self.baseline {
                    self.subject.slots = SlotSet::default();
                }
                self.stages.push(RELEASE);
            }
            _ => {}
        }
        Progress::Open
    }

    fn sample(&mut self, since_ms: u64, now: &Situation<'_>, out: &mut Vec<Effect>) -> Progress {
        if !self.peer.is_foreign() && now.topology.complete_slots(self.shard).is_empty() {
            self.subject = latest(SlotSet::full());
            return Progress::Open;
        }
        let sample = now.status.sample.as_deref();
        let Some((_, sample)) = sample.filter(|(at_ms, _)| *at_ms > since_ms) else {
            // The next poll covers only what has arrived before it starts.
            if since_ms == now.now_ms && self.start.is_some() {
                self.passed = now.received();
            }
            out.push(Effect::Sample);
            return Progress::Held("it waits for the source to report its slots");
        };
        // The journal's offset would lag inside a transaction.
        let (offset, position) = self.start.unwrap_or_default();
        self.sampled = position + sample.offset.saturating_sub(offset);
        self.subject = latest(sample.slots.clone());
        Progress::Open
    }

    /// A sample does not show a slot that has left and returned. Its keys are back only at the sample's offset, so the
    /// stream must have arrived up to there. A shard that is too far behind gives up all its slots, if one may have returned.
    fn look_ahead(&mut self, now: &Situation<'_>) {
        if self.sampled <= now.consumed + AHEAD_MAX as u64 {
            self.passed = self.passed.max(self.sampled);
            self.stages = vec![Stage::Scan(0, Box::default()), Stage::Arrival(0)];
        } else if now.status.may_have_imported() {
            (self.subject, self.stages) = (latest(SlotSet::default()), vec![RELEASE]);
        }
    }

    /// The shard gives up a returned slot until its keys are back, because it could die halfway.
    fn scan(
        &mut self,
        next: &mut usize,
        moves: &mut Moves,
        now: &Situation<'_>,
        effects: &mut Vec<Effect>,
    ) -> Progress {
        if let Some(piece) = now.buffered.get(*next) {
            moves.read(piece);
            *next += 1;
            return Progress::Busy;
        }
        if !moves.returned.is_empty() {
            self.subject.slots.subtract(&moves.returned);
            // This also revokes a claim that is still on its way into the log.
            effects.push(self.release(moves.returned.clone()));
            self.stages.push(RELEASE);
        }
        Progress::Open
    }

    fn release(&self, slots: SlotSet) -> Effect {
        let node = self.node;
        Effect::Propose(SiteChange::Release { node, slots })
    }

    /// Whether another shard of the source owns one of `slots`.
    fn has_new_owner(&self, slots: &SlotSet, site: &Site, now: &Situation<'_>) -> bool {
        let counterpart = site.pairs.get(&self.shard).map(|pair| pair.peer);
        let mut shards = now.status.shards.iter();
        shards.any(|shard| Some(shard.id) != counterpart && !shard.slots.is_disjoint(slots))
    }

    /// Whether this shard lacks some of `slots`, so that another one may be waiting for it.
    fn gains(&self, slots: &SlotSet, now: &Situation<'_>) -> bool {
        let complete = now.topology.complete_slots(self.shard);
        !slots.without(&complete).is_empty()
    }
}

impl Situation<'_> {
    fn received(&self) -> u64 {
        let lengths = self.buffered.iter().map(|piece| piece.len() as u64);
        self.consumed + lengths.sum::<u64>()
    }

    fn imports(&self) -> Option<Imports> {
        self.status.sample.as_deref()?.1.imports
    }

    /// Returns the counterpart's slots, if a poll has started after `since_ms`.
    fn slots_after(&self, since_ms: u64) -> Option<&SlotSet> {
        let (at_ms, sample) = self.status.sample.as_deref()?;
        (*at_ms > since_ms).then_some(&sample.slots)
    }
}
