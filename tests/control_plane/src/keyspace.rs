//! A few keys, spread over the slots, whose values move between shards.
//!
//! A value is the number of the last write to its key, and each write records the value that it replaced. A read is
//! therefore correct if the last acknowledged write is among the ancestors of the value.

use std::collections::BTreeMap;

use almandine_cluster::slot::{SLOTS, Slot, SlotSet};

pub(crate) const KEYS: usize = 16;

/// The value of each key on one node; 0 if the key is absent.
pub(crate) type Values = [u64; KEYS];

/// Returns the keys that are in `slots`.
pub(crate) fn keys_in(slots: &SlotSet) -> impl Iterator<Item = usize> {
    (0..KEYS).filter(|&key| slots.contains(slot_of(key)))
}

pub(crate) fn slot_of(key: usize) -> Slot {
    Slot::try_from((key * SLOTS / KEYS + 500) as u16).expect("the slot is in range")
}

/// Maps the entries of the simulated replication logs, which are only numbers, to keys and values.
#[derive(Debug, Default)]
pub(crate) struct Keyspace {
    /// The values on a node whose log ends with this entry.
    states: BTreeMap<u64, Values>,
    /// The key of each client write, and the value that it replaced.
    writes: BTreeMap<u64, (usize, u64)>,
    /// The last write to each key that must not be lost.
    guaranteed: Values,
    /// Whether writes that are acknowledged now must survive. In async mode only those long before any fault must.
    pub(crate) guarantees_writes: bool,
}

impl Keyspace {
    pub(crate) fn values(&self, log: &[u64]) -> Values {
        log.last().map_or([0; KEYS], |entry| self.states[entry])
    }

    /// Records an entry that results in `values`.
    pub(crate) fn record_state(&mut self, entry: u64, values: Values) {
        self.states.insert(entry, values);
    }

    /// Records a client's write to `key` on a node that has `values`.
    pub(crate) fn record_write(&mut self, entry: u64, key: usize, mut values: Values) {
        self.writes
            .insert(entry, (key, std::mem::replace(&mut values[key], entry)));
        self.record_state(entry, values);
    }

    pub(crate) fn acknowledge(&mut self, entry: u64) -> Result<(), String> {
        let Some(&(key, _)) = self.writes.get(&entry).filter(|_| self.guarantees_writes) else {
            return Ok(());
        };
        let known = self.guaranteed[key];
        self.guaranteed[key] = known.max(entry);
        match self.includes(known.max(entry), known.min(entry)) {
            true => Ok(()),
            false => Err(format!(
                "writes {known} and {entry} to key {key} are both acknowledged, but one lacks the other"
            )),
        }
    }

    pub(crate) fn check_read(&self, key: usize, value: u64) -> Result<(), String> {
        let write = self.guaranteed[key];
        match self.includes(value, write) {
            true => Ok(()),
            false => Err(format!(
                "serves key {key} with value {value}, which lacks the acknowledged write {write}"
            )),
        }
    }

    fn includes(&self, mut value: u64, write: u64) -> bool {
        while value > write {
            value = self.writes[&value].1;
        }
        value == write
    }
}
