//! What stays in memory of a value that is in the tier.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use xxhash_rust::xxh3::xxh3_64;

use super::{Block, Counter, Counters, Tier};
use crate::Kind;

/// A reference to a record. It keeps the record readable.
pub struct Cold {
    pub(super) block: Arc<Block>,
    offset: u32,
    length: u32,
    /// Kept here and not in the record, so that it also detects a write that the disk has lost.
    checksum: u32,
    pub(crate) kind: Kind,
    pub(super) contents: Contents,
    role: Role,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contents {
    Value,
    /// A string with an ETag.
    Tagged,
    Part,
}

impl Contents {
    fn count(self, counters: &Counters, change: fn(&Counter, usize)) {
        change(
            if self == Contents::Part {
                &counters.parts
            } else {
                &counters.values
            },
            1,
        );
        change(&counters.tagged, usize::from(self == Contents::Tagged));
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The value of a key, or a part of one. Only these count as live.
    Owner,
    Copy,
    /// All records of the block, without a checksum.
    Block,
}

/// Identifies a record while a [`Cold`] refers to it.
pub(super) type RecordId = (usize, u32);

impl Cold {
    pub(super) fn append(
        block: &Arc<Block>,
        record: &[u8],
        kind: Kind,
        contents: Contents,
    ) -> Cold {
        block.live.fetch_add(record.len(), Relaxed);
        block.tier.counters.live.add(record.len());
        contents.count(&block.tier.counters, Counter::add);
        let (offset, length, checksum) = (
            block.append(record) as u32,
            record.len() as u32,
            xxh3_64(record) as u32,
        );
        Cold {
            block: block.clone(),
            offset,
            length,
            checksum,
            kind,
            contents,
            role: Role::Owner,
        }
    }

    pub(super) fn entire(block: Arc<Block>) -> Cold {
        let length = block.length.load(Relaxed) as u32;
        Cold {
            block,
            offset: 0,
            length,
            checksum: 0,
            kind: Kind::String,
            contents: Contents::Value,
            role: Role::Block,
        }
    }

    /// Returns the bytes of the record.
    pub fn size(&self) -> usize {
        self.length as usize
    }

    pub fn has_etag(&self) -> bool {
        self.contents == Contents::Tagged
    }

    pub(super) fn tier(&self) -> &Arc<Tier> {
        &self.block.tier
    }

    pub(super) fn id(&self) -> RecordId {
        (Arc::as_ptr(&self.block).addr(), self.offset)
    }

    pub(super) fn range(&self) -> Range<usize> {
        self.offset as usize..self.offset as usize + self.size()
    }

    pub(super) fn is_owner(&self) -> bool {
        self.role == Role::Owner
    }

    /// Reports a key's record as damaged if the read of `copy` has failed and that is the same record.
    pub(crate) fn share_damage_of(&self, copy: &Cold) {
        if self.id() == copy.id() {
            self.tier().record_damage(self);
        }
    }

    pub(super) fn is_block(&self) -> bool {
        self.role == Role::Block
    }

    pub(super) fn matches(&self, record: &[u8]) -> bool {
        self.is_block() || xxh3_64(record) as u32 == self.checksum
    }
}

impl Clone for Cold {
    fn clone(&self) -> Cold {
        let role = if self.is_block() {
            Role::Block
        } else {
            Role::Copy
        };
        Cold {
            block: self.block.clone(),
            role,
            ..*self
        }
    }
}

impl PartialEq for Cold {
    fn eq(&self, other: &Cold) -> bool {
        self.id() == other.id()
    }
}

impl Drop for Cold {
    fn drop(&mut self) {
        if self.is_owner() {
            self.block.live.fetch_sub(self.size(), Relaxed);
            self.tier().counters.live.subtract(self.size());
            self.contents
                .count(&self.tier().counters, Counter::subtract);
            self.tier().forget_damage(self);
        }
    }
}

impl fmt::Debug for Cold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cold {} at {:?}", self.kind.name(), self.range())
    }
}
