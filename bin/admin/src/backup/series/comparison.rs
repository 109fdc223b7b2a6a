//! Decides whether a later backup is from the same deployment as an earlier one, and whether it can replace it.

use std::fmt;

use almandine_cluster::slot::SlotSet;

use super::Stored;
use crate::backup::origin::Kinship;
use crate::backup::{Manifest, ShardFile, migrations};

/// The share of keys or bytes below which a dataset has shrunk or been replaced.
const REMAINING_MIN: f64 = 0.5;
/// The share of keys that must have been written again after a flush.
const REFILLED_MIN: f64 = 0.9;
/// Below this size, the headers of the files say more than the data.
const COMPARABLE_BYTES_MIN: f64 = 1e6;
/// With fewer sampled keys, a shard could seem to have shrunk by chance.
const COMPARABLE_KEYS_MIN: f64 = 16.0;

/// Why two backups are from one deployment, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// They share a directory, an ID or an address.
    Likeness,
    /// The later one has all writes of the earlier one, as a clone would too.
    History,
    /// They are from the same nodes.
    Identity,
}

/// An event between two backups, after which the earlier one has data that no later one will have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    Rollback,
    Flush,
    Shard,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Loss::Rollback => "the deployment was rolled back after it",
            Loss::Flush => "keys were flushed after it",
            Loss::Shard => "a shard lost its data after it",
        })
    }
}

pub(super) struct Comparison<'a> {
    earlier: &'a Manifest,
    later: &'a Manifest,
    /// Whether the earlier backup has a recording, and so keys that its manifest does not describe.
    has_recording: bool,
}

impl<'a> Comparison<'a> {
    /// Returns `None` unless both backups are complete.
    pub(super) fn new(earlier: &'a Stored, later: &'a Stored) -> Option<Self> {
        Some(Comparison {
            earlier: earlier.manifest()?,
            later: later.manifest()?,
            has_recording: earlier.recorded().is_some(),
        })
    }

    /// Whether the later backup has this share of the unexpired keys in `slots`, as far as the manifests show.
    fn retains(&self, slots: &SlotSet, share_min: f64) -> bool {
        let samples = self.earlier.sample.as_ref().zip(self.later.sample.as_ref());
        samples
            .and_then(|(earlier, later)| earlier.share_in(later, slots, self.later.origin.time))
            .map_or(!self.has_recording, |share| share >= share_min)
    }

    /// Returns `None` for backups of different deployments, or of different databases.
    pub(super) fn evidence(&self) -> Option<Evidence> {
        if self.earlier.database != self.later.database {
            return None;
        }
        let (earlier, later) = (self.earlier, self.later);
        let is_contained = |file: &ShardFile, next: &_| file.bytes_missing_from(next) == Some(0);
        let retains_keys = || self.retains(&SlotSet::full(), REMAINING_MIN);
        let kinship = match earlier.origin.kinship(&later.origin) {
            Kinship::Unknown => migrations::guess_kinship(earlier, later, retains_keys),
            proven => proven,
        };
        match kinship {
            Kinship::Same => Some(Evidence::Identity),
            Kinship::Foreign => None,
            _ if earlier.any_files(later, is_contained) => Some(Evidence::History),
            Kinship::Related => Some(Evidence::Likeness),
            Kinship::Unknown => None,
        }
    }

    /// Compares consecutive backups of one deployment.
    pub(super) fn loss(&self) -> Option<Loss> {
        let (earlier, later) = (&self.earlier.origin, &self.later.origin);
        // Without the earlier counters, a flush may have preceded both backups.
        if earlier.is_known() && later.has_counted(earlier, |process| process.flushes) {
            if later.has_counted(earlier, |process| process.restores) && self.earlier.keys() > 0 {
                return Some(Loss::Rollback);
            }
            if !self.retains(&SlotSet::full(), REFILLED_MIN) {
                return Some(Loss::Flush);
            }
        }
        self.earlier
            .files
            .iter()
            .find_map(|file| self.loss_of(file))
    }

    fn loss_of(&self, file: &ShardFile) -> Option<Loss> {
        let related = self.later.files.iter();
        let related =
            related.filter_map(|later| Some((file.bytes_missing_from(later)?, &later.slots)));
        match related.min_by_key(|&(missing, _)| missing) {
            Some((0, _)) => None,
            // A shard with other slots may have branched off when a replica became its primary.
            Some((_, slots)) if slots.iter().all(|slot| file.slots.contains(slot)) => {
                Some(Loss::Rollback)
            }
            // The history also ends when a shard is removed, but then its keys have moved.
            _ if self.has_dropped_history(file) || self.retains(&file.slots, REMAINING_MIN) => None,
            _ => Some(Loss::Shard),
        }
    }

    /// Whether the source of `file` is still running, keeps no replication history, and has not synced from another node.
    fn has_dropped_history(&self, file: &ShardFile) -> bool {
        let processes = self.earlier.origin.processes.iter();
        let mut sources = processes.filter(|process| process.address == file.source);
        sources.any(|then| {
            let now = self.later.origin.process(&then.run_id);
            now.is_some_and(|now| {
                (then.drops_history || now.drops_history)
                    && now.replicated_bytes == then.replicated_bytes
            })
        })
    }

    /// Whether the later backup took a snapshot first, which can happen when both run at once.
    pub(super) fn is_behind(&self) -> bool {
        self.earlier.any_files(self.later, |earlier, later| {
            let positions = earlier.position.as_ref().zip(later.position.as_ref());
            positions.is_some_and(|(earlier, later)| {
                earlier.history.id() == later.history.id() && later.offset < earlier.offset
            })
        })
    }

    /// Whether the later backup has much less data than expiry explains, in total or in the slots of one shard.
    pub(super) fn has_shrunk(&self) -> bool {
        self.is_smaller_than(REMAINING_MIN)
    }

    /// Whether the later backup has about as much data, or more.
    pub(super) fn is_as_large(&self) -> bool {
        !self.is_smaller_than(REFILLED_MIN)
    }

    fn is_smaller_than(&self, share: f64) -> bool {
        let Comparison { earlier, later, .. } = self;
        let unexpired = |amount: u64, slots: &SlotSet| {
            let sample = earlier.sample.as_ref();
            amount as f64
                * sample.map_or(1.0, |sample| {
                    sample.unexpired_share(slots, later.origin.time)
                })
        };
        let has_shard_shrunk = |file: &ShardFile| {
            later.sample.as_ref().is_some_and(|sample| {
                let expected = unexpired(file.keys, &file.slots) * sample.rate();
                // The count is an estimate, so it gets twice the margin.
                expected >= COMPARABLE_KEYS_MIN
                    && (sample.count(&file.slots) as f64) < expected * share / 2.0
            })
        };
        let keys = unexpired(earlier.keys(), &SlotSet::full());
        let bytes = unexpired(earlier.bytes(), &SlotSet::full());
        (later.keys() == 0 && earlier.keys() > 0)
            || (later.keys() as f64) < keys * share
            || (bytes >= COMPARABLE_BYTES_MIN && (later.bytes() as f64) < bytes * share)
            || earlier.files.iter().any(has_shard_shrunk)
    }
}
