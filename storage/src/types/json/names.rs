//! The index from an object's member names to their positions.
//!
//! It takes about six bytes per member, because the names stay in the rope. Like [`crate::Table`], it uses linear
//! hashing, so a change rehashes at most one bucket.

use std::mem;

use super::rope::Rope;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::primitives::table::hashing;

/// Average number of members per bucket above which the index grows. It shrinks at half of this.
const LOAD: usize = 24;

#[derive(Debug, Clone)]
pub(super) struct Names {
    /// Never empty.
    buckets: Vec<Box<[Slot]>>,
}

#[derive(Debug, Clone, Copy)]
#[repr(Rust, packed)]
struct Slot {
    /// One byte of the name's hash.
    tag: u8,
    position: u32,
}

impl Names {
    pub(super) fn new(members: &Rope) -> Names {
        let mut names = Names {
            buckets: vec![Box::default(); members.len() / LOAD + 1],
        };
        for member in members.entries_from(0) {
            names.insert(member.name, member.position);
        }
        names
    }

    pub(super) fn memory(&self, members: usize) -> usize {
        self.buckets.capacity() * size_of::<Box<[Slot]>>() + members * size_of::<Slot>()
    }

    /// Returns the bucket and the tag of a name.
    fn locate(&self, name: &[u8]) -> (usize, u8) {
        let (hash, span) = (
            hashing::hash(0, name),
            self.buckets.len().next_power_of_two(),
        );
        let wide = hash as usize & (span - 1);
        let bucket = if wide < self.buckets.len() {
            wide
        } else {
            wide - span / 2
        };
        (bucket, (hash >> 56) as u8)
    }

    /// Yields the positions at which `name` may be.
    pub(super) fn candidates(&self, name: &[u8]) -> impl Iterator<Item = usize> {
        let (bucket, tag) = self.locate(name);
        let slots = self.buckets[bucket]
            .iter()
            .filter(move |slot| slot.tag == tag);
        slots.map(|slot| slot.position as usize)
    }

    pub(super) fn insert(&mut self, name: &[u8], position: usize) {
        let ((bucket, tag), position) = (self.locate(name), position as u32);
        self.extend_bucket(bucket, &[Slot { tag, position }]);
    }

    pub(super) fn remove(&mut self, name: &[u8], position: usize) {
        let (bucket, _) = self.locate(name);
        let slots = self.buckets[bucket].iter().copied();
        self.buckets[bucket] = slots
            .filter(|slot| slot.position as usize != position)
            .collect();
    }

    fn extend_bucket(&mut self, bucket: usize, slots: &[Slot]) {
        self.buckets[bucket] = [&self.buckets[bucket][..], slots].concat().into();
    }

    /// Splits or merges one bucket if the number of members calls for it.
    pub(super) fn resize(&mut self, members: &Rope) {
        let parent = |bucket: usize| bucket - (1 << bucket.ilog2());
        let count = self.buckets.len();
        if members.len() > count * LOAD {
            self.buckets.push(Box::default());
            for slot in mem::take(&mut self.buckets[parent(count)]) {
                let position = slot.position as usize;
                let member = members.get(position).expect("indexed member exists");
                self.insert(member.name, position);
            }
        } else if members.len() < (count - 1) * LOAD / 2 {
            let slots = self.buckets.remove(count - 1);
            self.extend_bucket(parent(count - 1), &slots);
            if self.buckets.capacity() > 3 * count {
                self.buckets.shrink_to_fit();
            }
        }
    }
}

impl CompactInSteps for Names {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let Some(bucket) = at.next_index(self.buckets.len() as u32) else {
            compactor.vec(&mut self.buckets);
            return true;
        };
        compactor.slice(&mut self.buckets[bucket as usize]);
        false
    }
}
