//! Maps keys to tables. A key's hash alone locates its table:
//!
//! ```text
//! hash    | tag 8 bits | index in the group 8 bits | group 6 bits | bucket selection 42 bits |
//!                      └──────────── the slot, in a cluster ──────┘
//! ```
//!
//! Consecutive slots are in different groups, so any range of slots that a node owns is spread over all groups.

use crate::primitives::table;

/// Number of cluster slots, a power of two.
pub const SLOTS: usize = 1 << 14;
/// Number of key groups. Different threads can work on different groups at the same time.
pub const GROUPS: usize = 64;
pub(super) const SLOTS_PER_GROUP: usize = SLOTS / GROUPS;

const SLOT_SHIFT: u32 = 42;
const SLOT_MASK: u64 = (SLOTS as u64 - 1) << SLOT_SHIFT;
const GROUP_MASK: u64 = (GROUPS as u64 - 1) << SLOT_SHIFT;

/// Maps a key to its slot, which must be below [`SLOTS`].
pub type SlotOf = fn(&[u8]) -> u16;

/// How a database's keys are divided into tables.
#[derive(Debug, Clone, Copy)]
pub enum Layout {
    /// One table per group, chosen by the key's hash.
    ByHash,
    /// One table per slot.
    BySlot(SlotOf),
}

/// Hashes the keys of one database, on any thread.
#[derive(Debug, Clone, Copy)]
pub struct KeyHasher {
    pub(super) layout: Layout,
    pub(super) seed: u64,
    /// See [`Tables::home`](super::Tables::home).
    pub(super) home: Option<u16>,
}

impl KeyHasher {
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        let hash = table::hash(self.seed, key);
        match self.layout {
            Layout::ByHash => hash & (!SLOT_MASK | GROUP_MASK),
            Layout::BySlot(slot_of) => hash & !SLOT_MASK | u64::from(slot_of(key)) << SLOT_SHIFT,
        }
    }

    /// Extracts the key group from a hash.
    #[inline]
    pub fn group(hash: u64) -> usize {
        TableId::of_hash(hash).group
    }

    /// Returns the slot that a key with this hash belongs to, or `None` without per-slot tables.
    #[inline]
    pub fn slot(&self, hash: u64) -> Option<u16> {
        self.home.or_else(|| self.table_slot(hash))
    }

    /// Returns the slot whose table has a key with this hash, also in a whole database.
    #[inline]
    pub(crate) fn table_slot(&self, hash: u64) -> Option<u16> {
        self.has_slots().then(|| TableId::of_hash(hash).slot())
    }

    #[inline]
    pub fn has_slots(&self) -> bool {
        matches!(self.layout, Layout::BySlot(_))
    }
}

/// The location of one table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TableId {
    pub(super) group: usize,
    pub(super) index: usize,
}

impl TableId {
    #[inline]
    pub(super) fn of_hash(hash: u64) -> TableId {
        TableId::of_slot(((hash & SLOT_MASK) >> SLOT_SHIFT) as u16)
    }

    #[inline]
    pub(super) fn of_slot(slot: u16) -> TableId {
        TableId {
            group: usize::from(slot) % GROUPS,
            index: usize::from(slot) / GROUPS,
        }
    }

    #[inline]
    pub(super) fn slot(self) -> u16 {
        (self.index * GROUPS + self.group) as u16
    }

    /// Returns the table's position in a scan, which finishes one group before it starts the next.
    pub(super) fn rank(self) -> usize {
        self.group * SLOTS_PER_GROUP + self.index
    }
}
