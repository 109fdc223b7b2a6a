//! Measures for how long each member of the in-sync set has failed to reach the primary's offset.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::in_sync::ReplicationProgress;
use crate::failover::Detector;
use crate::id::NodeId;
use crate::view::Verdict;

/// A longer gap between samples is a local stall and does not count as replica lag.
pub(super) const STALL_MS: u64 = 200;

#[derive(Debug)]
pub(super) struct Lags {
    samples: BTreeMap<NodeId, LagSample>,
    created_at: u64,
    sampled_at: u64,
    /// The primary's offsets for as long as an acknowledgement can be under way, oldest first.
    in_flight: VecDeque<LagSample>,
}

/// The primary's offset at time `at`. A replica lags if it does not reach it within `isr-timeout`.
#[derive(Debug, Clone, Copy)]
struct LagSample {
    offset: u64,
    at: u64,
}

impl Lags {
    pub(super) fn new(now: u64) -> Lags {
        Lags {
            samples: BTreeMap::new(),
            created_at: now,
            sampled_at: now,
            in_flight: VecDeque::new(),
        }
    }

    /// Returns the offset that the primary had `transit_ms` ago. A distant replica cannot have acknowledged more, however
    /// well it keeps up.
    pub(super) fn expected_offset(&mut self, offset: u64, transit_ms: u64, now: u64) -> u64 {
        self.in_flight.push_back(LagSample { offset, at: now });
        let is_overdue = |sample: &mut LagSample| sample.at + transit_ms <= now;
        while self.in_flight.len() > 1 && self.in_flight.pop_front_if(is_overdue).is_some() {}
        self.in_flight
            .front()
            .map_or(offset, |it| it.offset.min(offset))
    }

    /// Updates the offset that each replica must reach next. Unreachable replicas count as making no progress.
    pub(super) fn record(
        &mut self,
        in_sync: &BTreeSet<NodeId>,
        progress: &ReplicationProgress,
        detector: &Detector,
        now: u64,
    ) {
        let is_reachable = |replica| !detector.suspects_node(replica);
        let elapsed = now.saturating_sub(self.sampled_at);
        self.sampled_at = now;
        let stall_ms = if elapsed > STALL_MS { elapsed } else { 0 };
        self.samples.retain(|replica, _| in_sync.contains(replica));
        for &replica in in_sync {
            let acked = progress.replicas.get(&replica).copied();
            let reached = LagSample {
                offset: progress.offset,
                at: now,
            };
            // A new primary need not wait for a replica that failed long ago, as in the loss of a region.
            let first = match detector.verdict(replica) {
                Verdict::Failed => LagSample {
                    at: detector.verdict_at(replica),
                    ..reached
                },
                Verdict::Reachable | Verdict::Suspected => reached,
            };
            let sample = self.samples.entry(replica).or_insert(first);
            sample.at = (sample.at + stall_ms).min(now);
            // The stream of a primary that replicates from elsewhere can become shorter, by a rewind or a full resync.
            sample.offset = sample.offset.min(progress.offset);
            let is_excused = match acked {
                Some(_) => progress.is_isr_timeout_extended,
                // Otherwise every failover would leave only the new primary's own region in the set for a while.
                None => now < self.created_at + detector.handshake_allowance_ms(replica),
            };
            if is_reachable(replica) && acked.is_some_and(|acked| acked >= sample.offset) {
                *sample = reached;
            } else if is_reachable(replica) && is_excused {
                sample.at = now;
            }
        }
    }

    /// Returns the members of the in-sync set that have not lagged for longer than `timeout_ms`.
    pub(super) fn punctual(&self, timeout_ms: u64, now: u64) -> BTreeSet<NodeId> {
        let samples = self.samples.iter();
        let punctual = samples.filter(|(_, sample)| now <= sample.at + timeout_ms);
        punctual.map(|(&replica, _)| replica).collect()
    }
}
