//! The tier's file, and which of its extents are in use.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Mutex, Weak};

use super::device::Device;
use super::{Block, lock};

/// The unit in which the file is allocated.
pub(super) const EXTENT: usize = 1 << 20;
/// Free extents that keep their disk space, because they are about to be reused.
const SPARE_EXTENTS: usize = 8;
/// Bounds how long [`TierFile::trim`] delays writes.
const HOLES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct TierFile {
    pub(super) device: Box<dyn Device>,
    extents: Mutex<Extents>,
}

#[derive(Debug, Default)]
struct Extents {
    owners: Vec<Weak<Block>>,
    free: BTreeSet<usize>,
    /// The free extents that still take disk space.
    backed: BTreeSet<usize>,
    /// Where [`TierFile::next_blocks`] continues.
    cursor: usize,
}

pub(super) fn offset_of(extent: usize) -> u64 {
    extent as u64 * EXTENT as u64
}

impl TierFile {
    pub(super) fn new(device: Box<dyn Device>) -> TierFile {
        TierFile {
            device,
            extents: Mutex::default(),
        }
    }

    /// Takes the lowest free extent, so that the end of the file empties.
    pub(super) fn allocate(&self, owner: Weak<Block>) -> usize {
        let mut extents = lock(&self.extents);
        let Some(extent) = extents.free.pop_first() else {
            extents.owners.push(owner);
            return extents.owners.len() - 1;
        };
        extents.backed.remove(&extent);
        extents.owners[extent] = owner;
        extent
    }

    pub(super) fn release(&self, released: &[usize]) {
        let mut extents = lock(&self.extents);
        for &extent in released {
            assert!(
                extent < extents.owners.len() && extents.free.insert(extent),
                "an extent is freed once"
            );
        }
        extents.backed.extend(released);
    }

    /// Returns up to `count` blocks. Successive calls go round the file.
    pub(super) fn next_blocks(&self, count: usize) -> Vec<Weak<Block>> {
        let Extents { owners, cursor, .. } = &mut *lock(&self.extents);
        let (before, after) = owners.split_at(*cursor % owners.len().max(1));
        *cursor = before.len() + count;
        after.iter().chain(before).take(count).cloned().collect()
    }

    /// Returns free extents to the file system. Must not overlap a write.
    pub(super) fn trim(&self) -> io::Result<()> {
        let mut guard = lock(&self.extents);
        let Extents {
            owners,
            free,
            backed,
            ..
        } = &mut *guard;
        let before = owners.len();
        while !owners.is_empty() && free.remove(&(owners.len() - 1)) {
            owners.pop();
            backed.remove(&owners.len());
        }
        let surplus = backed.len().saturating_sub(SPARE_EXTENTS).min(HOLES_MAX);
        let (holes, after) = (
            Vec::from_iter(backed.iter().rev().take(surplus).copied()),
            owners.len(),
        );
        drop(guard);
        for extent in holes {
            if !self.device.punch_hole(offset_of(extent), EXTENT as u64) {
                break;
            }
            lock(&self.extents).backed.remove(&extent);
        }
        if after < before {
            self.device.truncate(offset_of(after))
        } else {
            Ok(())
        }
    }

    /// Returns the size that the file could reach on its volume.
    pub(super) fn reachable_size(&self) -> Option<u64> {
        let unused = self.device.free_space()?;
        let extents = lock(&self.extents);
        Some(unused.saturating_add(offset_of(
            extents.owners.len() - extents.free.len() + extents.backed.len(),
        )))
    }
}
