//! One node's reactions to what it sees of the other site.
//!
//! **States.** The site's role and the stage of a switch are in the Raft log. The coordinator holds only what it has learned from
//! polls, which a restarted node learns again.
//!
//! **Invariant.** It changes the topology only through proposals, which it repeats until the log has them.
//!
//! **Calls.** [`Coordinator::step`] follows each poll, and [`Coordinator::tick`] also runs while a poll is pending.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::foreign::Imports;
use super::lag::Lag;
use super::settled::{Marks, SETTLING_MS};
use super::switch::SwitchProgress;
use super::{PeerShard, PollResult, Sample, pairing, settings};
use crate::failover::Now;
use crate::id::{NodeId, ShardId};
use crate::replication_ids::History;
use crate::slot::SlotSet;
use crate::topology::{
    Change, Claim, MirrorState, Role, Site, SiteCause, SiteChange, SiteRole, Topology,
};

/// How long a proposal may take before it is repeated.
const PROPOSAL_MS: u64 = 300;
/// In a longer gap between two samples, an operator may have started a migration and undone it.
const GAP_MS: u64 = 1500;

/// The state of this node after a poll.
#[derive(Debug, Clone, Copy)]
pub struct Local<'a> {
    pub topology: &'a Topology,
    pub myself: NodeId,
    pub now: Now,
    pub is_leader: bool,
    /// Whether it is a primary with a lease and a dataset.
    pub is_acting_primary: bool,
    /// Whether nothing is left that could write during a pause.
    pub is_quiet: bool,
    pub history: &'a History,
    pub offset: u64,
    /// The offset that would survive a failover or a power loss at this site.
    pub stored_offset: u64,
    pub reachable: &'a BTreeSet<NodeId>,
}

/// What a node knows about the other site. Times are on its monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct SiteStatus {
    /// When the last successful poll started.
    pub contact_ms: Option<u64>,
    /// Why the last poll failed.
    pub error: Option<String>,
    /// The standby has every write of this shard from before this time.
    pub caught_up_ms: Option<u64>,
    /// The counterpart's counters at that time.
    caught_up_imports: Option<Imports>,
    /// When a sample last had a new slot. Unlike the counters, this survives CONFIG RESETSTAT.
    gained_ms: Option<u64>,
    /// The latest sample, and when its poll started.
    pub sample: Option<Arc<(u64, Sample)>>,
    pub shards: Arc<Vec<PeerShard>>,
    /// See [`SiteStatus::settled_offset`].
    settled: Option<u64>,
    /// A claim from a foreign source's sample, until the Raft log has it. The link deletes no keys meanwhile.
    pub pending_claim: Option<Claim>,
    /// See [`PollResult::is_stopping`].
    pub is_source_stopping: bool,
    /// How many data nodes of an Almandine peer are unused.
    pub spare_nodes: Option<usize>,
    /// Why this shard does not confirm the running switch.
    pub switch_obstacle: Option<String>,
}

#[derive(Debug, Default)]
pub struct Coordinator {
    pub status: SiteStatus,
    /// The site epoch and the counterpart that the samples belong to.
    subject: (u64, Option<ShardId>),
    lag: Lag,
    marks: Marks,
    /// Since when the source has offered older settings than this standby has.
    reverted_ms: Option<u64>,
    switch: SwitchProgress,
    /// For a foreign source: the version of the next claim, and the sample that the stream must reach first.
    candidate: Option<(u64, Sample)>,
    proposed: Vec<(u64, Change)>,
}

impl SiteStatus {
    /// Returns the offset up to which the stream of a standby's `shard`, which ends at `end`, is too old to be lost in a
    /// failover at the source. A shard that is no complete copy of any slot, such as a replaced site's, has no such part.
    pub fn settled_offset(&self, topology: &Topology, shard: ShardId, end: u64) -> u64 {
        match topology.complete_slots(shard).is_empty() {
            true => 0,
            false => self.settled.unwrap_or(end),
        }
    }

    /// Whether a foreign counterpart may have received slots in the part of its stream that this shard lacks.
    pub fn may_have_imported(&self) -> bool {
        self.gained_ms > self.caught_up_ms
            || self
                .sample
                .as_deref()
                .is_none_or(|(_, sample)| sample.imports != self.caught_up_imports)
    }
}

impl Local<'_> {
    pub(super) fn shard(&self) -> Option<ShardId> {
        self.topology.role(self.myself).and_then(Role::shard)
    }

    pub(super) fn complete_slots(&self) -> SlotSet {
        self.shard()
            .map(|shard| self.topology.complete_slots(shard))
            .unwrap_or_default()
    }

    /// The time is added last, so that repeats of a proposal are equal.
    pub(super) fn entry(&self, change: SiteChange) -> Change {
        self.topology.site_entry(change, 0)
    }
}

impl Coordinator {
    /// Handles the result of a poll that was made in the current site epoch, and returns the entries to propose.
    pub fn step(&mut self, local: &Local<'_>, poll: Result<&PollResult, &str>) -> Vec<Change> {
        let Some(site) = local.topology.site() else {
            return Vec::new();
        };
        self.update_status(local, site, poll);
        let mut changes = Vec::new();
        let mut entries = Vec::new();
        if let Ok(poll_result) = poll {
            changes.extend(
                poll_result
                    .report
                    .as_ref()
                    .and_then(|report| report.reaction(local.topology)),
            );
            if local.is_leader && changes.is_empty() {
                entries = lead(
                    local,
                    site,
                    poll_result,
                    self.trusts_settings(local, site, poll_result),
                );
            }
            if local.is_acting_primary && site.peer.is_foreign() {
                // A source that has restarted without its latest keys may have lost its users too.
                let is_trusted = poll_result.sample.as_ref().is_some_and(|sample| {
                    let settled = self.status.settled.unwrap_or(0).min(local.offset);
                    site.synced_slots().is_empty() || sample.contains(local.history, settled)
                });
                let users = poll_result.users.as_ref().filter(|_| is_trusted);
                changes.extend(users.and_then(|lines| {
                    settings::copy_users(local.topology.settings(), site, lines)
                }));
                let claim = self.claim(local, site, poll_result);
                let (node, pending) = (local.myself, &mut self.status.pending_claim);
                let claim = pending.clone().or(claim);
                *pending = claim.clone().filter(|claim| !claim.slots.is_empty());
                changes.extend(claim.map(|claim| SiteChange::Claim { node, claim }));
            }
        }
        changes.extend(self.switch.step(local, site, poll));
        self.status
            .switch_obstacle
            .clone_from(&self.switch.obstacle);
        entries.extend(changes.into_iter().map(|change| local.entry(change)));
        self.submit(entries, local.now)
    }

    /// Older settings come from a source that has returned with older files. They wait until the links would have refused it.
    fn trusts_settings(
        &mut self,
        local: &Local<'_>,
        site: &Site,
        poll_result: &PollResult,
    ) -> bool {
        let offered = poll_result
            .report
            .as_ref()
            .and_then(|it| it.settings.as_ref());
        let is_older = offered.is_some_and(|it| Some(it.revision) < site.copied_revision);
        // A source that is still loading accepts no link.
        let is_paired = local.shard().is_some_and(|it| site.pairs.contains_key(&it));
        let since_ms = self
            .reverted_ms
            .filter(|_| poll_result.sample.is_some() || !is_paired);
        self.reverted_ms = is_older.then(|| since_ms.unwrap_or(local.now.ms));
        site.pairs
            .values()
            .all(|it| it.state != MirrorState::Refusing)
            && (self.reverted_ms).is_none_or(|ms| local.now.ms > ms + SETTLING_MS)
    }

    /// Aborts a switch that is overdue. Call it during a poll too, because that can take seconds.
    pub fn tick(&mut self, topology: &Topology, now: Now) -> Vec<Change> {
        let abort = topology
            .site()
            .and_then(|site| self.switch.tick(site, now.ms));
        self.submit(
            Vec::from_iter(abort.map(|change| topology.site_entry(change, 0))),
            now,
        )
    }

    fn submit(&mut self, mut entries: Vec<Change>, now: Now) -> Vec<Change> {
        self.proposed
            .retain(|(at_ms, _)| now.ms < at_ms + PROPOSAL_MS);
        entries.retain(|entry| self.proposed.iter().all(|(_, known)| known != entry));
        for entry in &mut entries {
            self.proposed.push((now.ms, entry.clone()));
            if let Change::Site { at_ms, .. } = entry {
                *at_ms = now.unix_ms;
            }
        }
        entries
    }

    fn update_status(&mut self, local: &Local<'_>, site: &Site, poll: Result<&PollResult, &str>) {
        let pair = local.shard().and_then(|shard| site.pairs.get(&shard));
        let subject = (site.epoch, pair.map(|pair| pair.peer));
        let status = &mut self.status;
        if std::mem::replace(&mut self.subject, subject) != subject {
            (self.lag, self.marks) = Default::default();
            (status.settled, status.pending_claim) = (None, None);
            self.candidate = None;
            status.caught_up_ms = None;
            status.caught_up_imports = None;
            status.sample = None;
        }
        status.pending_claim.take_if(|claim| {
            !local.is_acting_primary || local.shard().is_none_or(|it| site.has_recorded(it, claim))
        });
        status.error = poll.err().map(str::to_owned);
        status.is_source_stopping = poll.is_ok_and(|poll_result| poll_result.is_stopping);
        if let Some(pair) = pair.filter(|_| site.is_standby()) {
            status.settled = settle(&mut self.marks, local, pair.state, poll.ok());
        }
        if let Ok(poll_result) = poll {
            status.contact_ms = Some(poll_result.at_ms);
            status.spare_nodes = poll_result
                .report
                .as_ref()
                .map(|report| report.spare_nodes());
            if let Some(shards) = poll_result
                .shards
                .as_ref()
                .filter(|shards| **shards != *status.shards)
            {
                status.shards = Arc::new(shards.clone());
            }
            if let Some(sample) = &poll_result.sample {
                if let Some((at_ms, earlier)) = status.sample.as_deref() {
                    if !sample.slots.without(&earlier.slots).is_empty() {
                        status.gained_ms = Some(poll_result.at_ms);
                    }
                    if poll_result.at_ms > at_ms + GAP_MS && sample.imports != earlier.imports {
                        self.candidate = None;
                    }
                }
                status.sample = Some(Arc::new((poll_result.at_ms, sample.clone())));
                if site.is_standby() {
                    self.lag.record(poll_result.at_ms, sample.clone());
                } else {
                    let lag_ms = poll_result
                        .report
                        .as_ref()
                        .and_then(|report| report.position.as_ref()?.lag_ms);
                    status.caught_up_ms =
                        lag_ms.and_then(|lag_ms| local.now.ms.checked_sub(lag_ms));
                }
            }
        }
        // A source that has lost data, or is behind after a failover, does not make this copy any more recent.
        if pair.is_some_and(|pair| pair.state == MirrorState::Synced)
            && let Some((at_ms, reached)) = self.lag.advance(local.history, local.offset)
        {
            status.caught_up_ms = Some(at_ms);
            status.caught_up_imports = reached.imports;
        }
    }

    /// A foreign stream has no markers, so the shard claims the slots of a sample once it has reached that sample.
    fn claim(&mut self, local: &Local<'_>, site: &Site, poll_result: &PollResult) -> Option<Claim> {
        let sample = poll_result.sample.as_ref()?;
        let is_synced = site.pairs.get(&local.shard()?)?.state == MirrorState::Synced;
        if !is_synced
            && local.offset > sample.offset
            && self.marks.has_shrunk(sample.history.id(), sample.offset)
        {
            self.candidate = None;
            return None;
        }
        let complete = local.complete_slots();
        let is_needless = |sample: &Sample| is_synced && sample.slots.without(&complete).is_empty();
        self.candidate.take_if(|(_, earlier)| {
            earlier.slots = earlier.slots.intersection(&sample.slots);
            // With another config epoch, its slots may have left and returned between two polls.
            is_needless(earlier)
                || earlier.config_epoch() != sample.config_epoch()
                || !sample.contains(&earlier.history, earlier.offset)
        });
        if is_needless(sample) {
            return None;
        }
        // A slot that is released later needs a later sample, because its keys may be deleted after this one.
        self.candidate.get_or_insert_with(|| {
            let mut missing = sample.clone();
            missing.slots.subtract(&complete);
            (poll_result.claim_version, missing)
        });
        // A source that has lost writes is within this stream too, although the link does not follow it.
        let is_followed = sample.history.id() == local.history.id();
        let (version, Sample { slots, .. }) = self.candidate.take_if(|(_, sample)| {
            is_followed && sample.is_within(local.history, local.stored_offset)
        })?;
        let slots = slots.without(&complete);
        Some(Claim { version, slots })
    }
}

/// Marks where the source's stream is, and returns the offset up to which this copy has settled.
fn settle(
    marks: &mut Marks,
    local: &Local<'_>,
    state: MirrorState,
    poll_result: Option<&PollResult>,
) -> Option<u64> {
    // The first sync may already be older than the copy's end, so the samples before it count too.
    let is_syncing = state == MirrorState::Syncing;
    let settled = (!is_syncing).then(|| marks.settled(local.now.ms, local.history, local.offset));
    if let Some((at_ms, sample)) = poll_result.and_then(|it| Some((it.at_ms, it.sample.as_ref()?)))
        && (is_syncing || sample.history.id() == local.history.id())
    {
        marks.record(at_ms, sample.history.id(), sample.offset);
    }
    settled
}

/// Returns what the Raft leader proposes.
fn lead(
    local: &Local<'_>,
    site: &Site,
    poll_result: &PollResult,
    copies_settings: bool,
) -> Vec<Change> {
    if let Some(peer) = poll_result.kind.clone().filter(|_| !site.is_paired()) {
        return vec![local.entry(SiteChange::Adopt {
            epoch: 1,
            paired_ms: site.paired_ms,
            role: SiteRole::Standby,
            cause: SiteCause::Follow,
            peer,
            pairs: [].into(),
        })];
    }
    let Some(shards) = &poll_result.shards else {
        return Vec::new();
    };
    let mut changes = Vec::from_iter(pairing::locate(site, shards));
    let unknown = poll_result
        .sentinels
        .iter()
        .filter(|sentinel| !site.seeds.contains(sentinel));
    let seeds = Vec::from_iter(
        site.seeds
            .iter()
            .chain(unknown)
            .take(Site::SEEDS_MAX)
            .cloned(),
    );
    changes.extend((seeds != site.seeds).then_some(SiteChange::SetSeeds(seeds)));
    let report = poll_result.report.as_deref();
    let peer = report.and_then(|report| report.site.as_ref());
    let mut entries = Vec::new();
    let databases = local.topology.databases();
    let current = report.filter(|it| it.is_current);
    let layout = current.map(|it| it.databases.clone().unwrap_or_default());
    match peer {
        Some(peer) if peer.epoch != site.epoch => {}
        Some(standby) if !site.is_standby() => {
            changes.extend(pairing::copy_pairs(local, site, standby));
            let known = layout.filter(|_| current.is_some_and(|it| !it.is_announcing));
            let copied = known.and_then(|it| databases.after_copy(&it));
            entries.extend(copied.map(Change::Database));
        }
        _ => {
            changes.extend(
                report.filter(|_| copies_settings).and_then(|report| {
                    settings::copy_from_report(local.topology.settings(), report)
                }),
            );
            let copy = layout.and_then(|it| databases.copy_of(&it));
            // Keys without their databases or their users must not count as a complete copy.
            if copy.is_some() {
                entries.extend(copy.filter(|_| copies_settings).map(Change::Database));
            } else if site.copied_revision.is_some()
                || report.is_none_or(|report| report.settings.is_some())
            {
                entries = pairing::choose_pairs(local, site, shards);
            }
        }
    }
    changes
        .into_iter()
        .map(|change| local.entry(change))
        .chain(entries)
        .collect()
}
