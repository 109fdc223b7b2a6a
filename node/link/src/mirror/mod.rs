//! Orders the streams of a standby's shards while the source moves slots.
//!
//! A migrated key is created in one stream and deleted in another. If the deletion came first and the source were then
//! lost, the key would be gone. A shard therefore holds its stream until another shard has claimed the slots that it is
//! about to delete. Almandine announces those with a marker; a foreign source is sampled before each deletion.
//! P1 to P6 are the steps of the safety argument in `docs/site-safety.md`.
//!
//! **States.** The link is open, or in a hold that is a stack of `Stage`s. [`Progress`] tells the caller which.
//!
//! **Invariant.** No request is admitted during a hold.
//!
//! **Calls.** The `on_*` methods and [`Mirror::admit`] may start a hold. The caller then repeats [`Mirror::step`], and carries
//! out its effects, until the link is open again or must end.

mod situation;
mod stage;

use almandine_catalog::Args;
use almandine_catalog::stream::ping_marker;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::planted::Bug;
use almandine_cluster::site::foreign::Imports;
use almandine_cluster::site::{Marker, SiteStatus};
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{Claim, MirrorState, PeerKind, Site, SiteChange, Topology};

pub use self::situation::Situation;
use self::stage::{RELEASE, Stage};
use crate::slot_migrations::{Moves, is_deletion};

/// The most bytes that are received while the stream is held.
pub const AHEAD_MAX: usize = 64 << 20;
/// How often a proposal or an acknowledgement is repeated.
const REPEAT_MS: u64 = 500;
/// A stage that takes longer is reported to the operator.
const REPORT_MS: u64 = 1000;
/// A hold that may be circular ends after this time.
const DEADLOCK_MS: u64 = 10_000;
/// The limit for a slot that stays MIGRATING, or has no owner. It would otherwise keep all other writes from the standby.
const OPEN_SLOT_MS: u64 = 60_000;

pub const AWAITS_SHARD: &str =
    "it waits for another shard to receive the slots that the source has moved";
const AWAITS_REPLICAS: &str = "it waits for its replicas, and for the Raft log to record its slots";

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

/// Relates the stream's offsets to the connection's positions.
#[derive(Clone, Copy, Default)]
struct StreamStart {
    offset: u64,
    position: u64,
}

/// The last acknowledgement during a hold.
#[derive(Clone, Copy)]
struct Acknowledged {
    position: u64,
    at_ms: u64,
}

/// A claim that the log lacks.
struct PendingClaim {
    claim: Claim,
    /// The end of the stream at the claim's marker.
    offset: u64,
    /// When the next proposal is due.
    due_ms: u64,
}

/// The state of one connection to a counterpart.
pub struct Mirror {
    node: NodeId,
    shard: ShardId,
    site_epoch: u64,
    peer: PeerKind,
    start: Option<StreamStart>,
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
    acknowledged: Option<Acknowledged>,
    claim: Option<PendingClaim>,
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

    /// P4: starts a hold that gives up all slots, because the node has lost its data.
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
        self.start = Some(StreamStart { offset, position });
    }

    /// Starts a hold that lasts while a replica takes over.
    pub fn on_switchover(&mut self) {
        self.stages = vec![Stage::Switchover];
    }

    /// Returns how many of the requests may be applied. Each comes with the position of its end. If the first one may
    /// not, this starts a hold, unless an error has interrupted one.
    pub fn admit<'a>(&mut self, requests: impl Iterator<Item = (Args<'a>, u64)>) -> usize {
        if !self.stages.is_empty() {
            return 0;
        }
        let mut count = 0;
        for (args, end) in requests {
            let ping = ping_marker(args).filter(|_| !self.peer.is_foreign());
            let marker = ping.and_then(Marker::decode);
            // P3: in the stream of a foreign cluster, any deletion may be that of a migrated key.
            let deletes = self.peer == PeerKind::Cluster && is_deletion(args);
            let needs_hold = end > self.passed && (deletes || marker.is_some());
            if !needs_hold {
                count += 1;
                continue;
            }
            // P2: the earlier requests are applied first, so that a claim covers them.
            if count == 0 {
                self.passed = end;
                match marker {
                    Some(marker) => self.hold_marker(marker),
                    None => self.hold_deletion(),
                }
            }
            break;
        }
        count
    }

    /// P3: samples the source, waits for the new owners of any slots that it has lost, and checks for slots that have returned.
    fn hold_deletion(&mut self) {
        let new_owners = Stage::NewOwners { is_causal: false };
        self.stages = vec![Stage::Lookahead, RELEASE, new_owners, Stage::Sample];
    }

    /// Claims the marker's slots (P2), and waits for the new owners of the others (P3).
    fn hold_marker(&mut self, marker: Marker) {
        if marker.site_epoch != self.site_epoch {
            // P4: its version may be another site's, so it claims nothing. Its deletions follow all the same.
            self.subject = latest(marker.claim.slots);
            self.stages = vec![RELEASE];
            return;
        }
        if !Bug::UnheldStream.is_planted() {
            let is_causal = !marker.has_open_slots;
            self.stages = vec![RELEASE, Stage::NewOwners { is_causal }];
        }
        self.stages.push(Stage::Claim);
        // P1: claims reach the log in the order of their markers. A late one could name slots that have been deleted since.
        if let Some(earlier) = &self.claim
            && earlier.claim.slots != marker.claim.slots
        {
            self.stages.push(Stage::Recorded(earlier.claim.clone()));
        }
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
            if progress == Progress::Open {
                self.since_ms = None;
                self.proposed_ms = None;
            } else {
                self.stages.push(stage);
            }
        }
        assert_eq!(
            progress == Progress::Open,
            self.stages.is_empty(),
            "the link is open exactly when no stage of a hold is left"
        );
        self.propose_claim(site, now, effects);
        self.report_hold(progress, now, effects);
        self.acknowledge_hold(progress, now, effects);
        progress
    }

    fn propose_claim(&mut self, site: &Site, now: &Situation<'_>, effects: &mut Vec<Effect>) {
        self.claim
            .take_if(|pending| site.has_recorded(self.shard, &pending.claim));
        let Some(pending) = &mut self.claim else {
            return;
        };
        // P2: the claim lets the old owner delete its copy, so the keys must first survive a failure of this node.
        let is_stored = now.stored_offset >= pending.offset;
        if is_stored && now.now_ms >= pending.due_ms {
            pending.due_ms = now.now_ms + REPEAT_MS;
            effects.push(Effect::Propose(SiteChange::Claim {
                node: self.node,
                claim: pending.claim.clone(),
            }));
        }
    }

    /// Reports a hold that lasts, and its end.
    fn report_hold(&mut self, progress: Progress, now: &Situation<'_>, effects: &mut Vec<Effect>) {
        let lasts = self.since_ms.is_some_and(|ms| now.now_ms > ms + REPORT_MS);
        let hold = match progress {
            Progress::Held(reason) if lasts => Some(reason),
            _ => None,
        };
        if self.reported_hold != hold {
            self.reported_hold = hold;
            effects.push(Effect::ReportHold(hold));
        }
    }

    /// Acknowledges what arrives during a hold, because Valkey's SETSLOT waits for that.
    fn acknowledge_hold(
        &mut self,
        progress: Progress,
        now: &Situation<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(start) = self.start.filter(|_| progress != Progress::Open) else {
            self.acknowledged = None;
            return;
        };
        let last = self.acknowledged.get_or_insert(Acknowledged {
            position: now.consumed,
            at_ms: now.now_ms,
        });
        if last.position != now.received() || now.now_ms > last.at_ms + REPEAT_MS {
            last.position = now.received();
            last.at_ms = now.now_ms;
            let offset = start.offset + now.received() - start.position;
            effects.push(Effect::Acknowledge(
                self.acknowledgement(offset, now.status),
            ));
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
        match stage {
            Stage::Switchover if now.is_handing_over => Progress::Held("a replica is taking over"),
            Stage::Recorded(claim) if !site.has_recorded(self.shard, claim) => {
                Progress::Held(AWAITS_REPLICAS)
            }
            Stage::Switchover | Stage::Recorded(_) => Progress::Open,
            Stage::Claim => self.start_claim(site, now, effects),
            Stage::Sample => self.sample(since_ms, now, effects),
            Stage::NewOwners { is_causal } => {
                self.await_new_owners(*is_causal, since_ms, site, now)
            }
            Stage::Release { is_reported } => self.release_slots_at_risk(is_reported, now, effects),
            Stage::Baseline => {
                self.baseline = now.imports();
                Progress::Open
            }
            Stage::Lookahead => self.look_ahead(now),
            Stage::Arrival { received } => self.await_sampled_stream(received, since_ms, now),
            Stage::Scan { next_piece, moves } => self.scan(next_piece, moves, now, effects),
            Stage::Snapshot => self.check_snapshot(site, now, effects),
        }
    }

    /// Returns the slots whose keys the held request may delete, although no other shard of this site has claimed them.
    fn slots_at_risk(&self, now: &Situation<'_>) -> SlotSet {
        self.subject.slots_at_risk(now.topology, self.shard)
    }

    fn start_claim(
        &mut self,
        site: &Site,
        now: &Situation<'_>,
        effects: &mut Vec<Effect>,
    ) -> Progress {
        self.claim = Some(PendingClaim {
            claim: self.subject.clone(),
            offset: now.offset,
            due_ms: 0,
        });
        effects.push(Effect::Fsync);
        // Writes to new slots wait for the claim, or a promotion would leave them in a shard that does not own them. During
        // the first sync the stream continues, because the replicas may need minutes.
        let state = site.pairs.get(&self.shard).map(|pair| pair.state);
        if state == Some(MirrorState::Synced) && self.gains(&self.subject.slots, now) {
            self.stages.push(Stage::Recorded(self.subject.clone()));
        }
        Progress::Open
    }

    /// P3: waits for the claims of the new owners. Giving up is safe too, because [`Stage::Release`] follows.
    fn await_new_owners(
        &self,
        is_causal: bool,
        since_ms: u64,
        site: &Site,
        now: &Situation<'_>,
    ) -> Progress {
        let at_risk = self.slots_at_risk(now);
        if at_risk.is_empty() {
            return Progress::Open;
        }
        // Both limits need a later sample, so a hold never ends because the source is lost.
        if let Some(present) = now.slots_after(since_ms + DEADLOCK_MS) {
            let have_returned = at_risk.without(present).is_empty();
            let may_block_new_owner = !is_causal && self.gains(present, now);
            if have_returned || may_block_new_owner {
                return Progress::Open;
            }
        }
        let has_waited_long = now.slots_after(since_ms + OPEN_SLOT_MS).is_some();
        if has_waited_long && !self.has_new_owner(&at_risk, site, now) {
            return Progress::Open;
        }
        Progress::Held(AWAITS_SHARD)
    }

    /// P4: holds the stream until the log no longer counts this shard as a complete copy of the slots at risk.
    fn release_slots_at_risk(
        &mut self,
        is_reported: &mut bool,
        now: &Situation<'_>,
        effects: &mut Vec<Effect>,
    ) -> Progress {
        // A claim on its way into the log could add slots that are at risk too.
        if now.status.pending_claim.is_some() {
            return Progress::Held(AWAITS_REPLICAS);
        }
        let at_risk = self.slots_at_risk(now);
        if at_risk.is_empty() {
            return Progress::Open;
        }
        if !*is_reported {
            *is_reported = true;
            effects.push(Effect::ReportGap(at_risk.clone()));
        }
        if self
            .proposed_ms
            .is_none_or(|ms| now.now_ms > ms + REPEAT_MS)
        {
            self.proposed_ms = Some(now.now_ms);
            effects.push(self.release(at_risk));
        }
        Progress::Held(AWAITS_REPLICAS)
    }

    /// Times out only if nothing arrives. `received` is the position at the last step.
    fn await_sampled_stream(
        &mut self,
        received: &mut u64,
        since_ms: u64,
        now: &Situation<'_>,
    ) -> Progress {
        if now.received() >= self.sampled {
            return Progress::Open;
        }
        if now.received() > *received {
            self.since_ms = Some(now.now_ms);
        } else if now.now_ms > since_ms + now.timeout_ms {
            return Progress::TimedOut;
        }
        *received = now.received();
        Progress::Held("it waits for the writes that follow a deletion at the source")
    }

    /// A full resync deletes the slots that the counterpart has given away, all at once.
    fn check_snapshot(
        &mut self,
        site: &Site,
        now: &Situation<'_>,
        effects: &mut Vec<Effect>,
    ) -> Progress {
        let at_risk = self.slots_at_risk(now);
        // P3: the new owner syncs first, unless it may be waiting for this shard in turn.
        if self.has_new_owner(&at_risk, site, now) && !self.gains(&self.subject.slots, now) {
            return Progress::Postponed;
        }
        // P4: this shard has the site's only copy of those keys.
        if !at_risk.is_empty() {
            effects.push(Effect::Quarantine);
        }
        // P4: the sample is later than the snapshot, which lacks a slot that has returned in between.
        if now.imports() != self.baseline {
            self.subject.slots = SlotSet::default();
        }
        self.stages.push(RELEASE);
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
        let start = self.start.unwrap_or_default();
        self.sampled = start.position + sample.offset.saturating_sub(start.offset);
        self.subject = latest(sample.slots.clone());
        Progress::Open
    }

    /// P4: a sample does not show a slot that has left and returned. Its keys are back only at the sample's offset, so the
    /// stream must have arrived up to there. A shard that is too far behind gives up all its slots, if one may have returned.
    fn look_ahead(&mut self, now: &Situation<'_>) -> Progress {
        if self.sampled <= now.consumed + AHEAD_MAX as u64 {
            self.passed = self.passed.max(self.sampled);
            let scan = Stage::Scan {
                next_piece: 0,
                moves: Box::default(),
            };
            self.stages = vec![scan, Stage::Arrival { received: 0 }];
        } else if now.status.may_have_imported() {
            self.subject = latest(SlotSet::default());
            self.stages = vec![RELEASE];
        }
        Progress::Open
    }

    /// P4: the shard gives up a returned slot until its keys are back, because it could die halfway.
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
