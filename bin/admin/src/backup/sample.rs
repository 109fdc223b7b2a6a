//! A sample of the key names in a backup, which shows how many of them a later backup still has.
//!
//! It holds the keys with the lowest hashes, so all backups choose the same keys, whatever their shards.

use std::collections::BTreeMap;

use almandine_cluster::slot::{Slot, SlotSet};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::time::Time;

const KEYS_MAX: usize = 1024;

/// The slot and the expiry time of each key, by its hash.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Sample(BTreeMap<u64, (Slot, Option<Time>)>);

impl Sample {
    pub(super) fn add(&mut self, db: u64, key: &[u8], slot: Slot, expiry: Option<Time>) {
        let digest = Sha256::new_with_prefix(db.to_be_bytes())
            .chain_update(key)
            .finalize();
        let hash = u64::from_be_bytes(std::array::from_fn(|index| digest[index]));
        if hash <= self.hash_max() {
            self.0.insert(hash, (slot, expiry));
            if self.0.len() > KEYS_MAX {
                self.0.pop_last();
            }
        }
    }

    /// Every key with a hash up to this one is in the sample.
    fn hash_max(&self) -> u64 {
        let last = self.0.keys().next_back();
        *last
            .filter(|_| self.0.len() >= KEYS_MAX)
            .unwrap_or(&u64::MAX)
    }

    /// Returns the share of all keys that is sampled.
    pub(super) fn rate(&self) -> f64 {
        self.hash_max() as f64 / u64::MAX as f64
    }

    /// Returns the number of sampled keys in `slots`.
    pub(super) fn count(&self, slots: &SlotSet) -> usize {
        self.unexpired(slots, Time(i64::MIN)).count()
    }

    fn unexpired(&self, slots: &SlotSet, now: Time) -> impl Iterator<Item = u64> {
        self.0.iter().filter_map(move |(&hash, &(slot, expiry))| {
            (slots.contains(slot) && expiry.is_none_or(|expiry| expiry > now)).then_some(hash)
        })
    }

    /// Returns the share of the keys in `slots` that have not expired by `now`.
    pub(super) fn unexpired_share(&self, slots: &SlotSet, now: Time) -> f64 {
        match self.count(slots) {
            0 => 1.0,
            all => self.unexpired(slots, now).count() as f64 / all as f64,
        }
    }

    /// Returns the share of the unexpired keys in `slots` that `later` is known to have, or `None` without such keys.
    pub(super) fn share_in(&self, later: &Sample, slots: &SlotSet, now: Time) -> Option<f64> {
        let mut hashes = Vec::from_iter(self.unexpired(slots, now));
        hashes.first()?;
        hashes.retain(|&hash| hash <= later.hash_max());
        let found = hashes.iter().filter(|hash| later.0.contains_key(hash));
        Some(found.count() as f64 / hashes.len().max(1) as f64)
    }
}
