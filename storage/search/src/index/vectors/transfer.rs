//! Converts a graph to records and back, in steps between which vectors may come and go.
//!
//! A record names its vector by digest, so records need not be consistent with any snapshot. It lists only its links to
//! earlier records, so links are bidirectional whatever the records say.
//!
//! ```text
//!   record   digest (16 bytes), number of upper levels (u8), level 0, level 1, ...
//!   level    number of all links (u16), number of listed links (u16), ascending record numbers (u32 each)
//! ```

use roaring::RoaringBitmap;

use super::Vectors;
use crate::graph_file::{GraphError, Restored};
use crate::id::DocSet;

/// A step ends once it has written this many bytes, or records for vectors of this many components.
const STEP_BYTES: usize = 64 << 10;
const STEP_COMPONENTS: usize = 512 << 10;
/// The nodes that one step checks for lost links.
const STEP_CHECKS: usize = 4096;
/// The nodes that one step drops.
const STEP_DROPS: usize = 512;

/// A conversion in progress.
pub(super) enum Transfer {
    None,
    Export {
        /// The positions that remain. A record's number is the position that its vector had.
        rest: std::ops::Range<u32>,
        /// The exported positions whose vectors have since moved or gone.
        vacated: RoaringBitmap,
    },
    /// The graph is being emptied for an import.
    Preparation,
    /// Nodes keep their positions meanwhile, and searches avoid the partial graph.
    Import,
    /// The graph of a failed import is being emptied.
    Rollback,
}

/// The progress of an import.
#[derive(Default)]
pub(crate) struct Import {
    /// The position of each record's vector, if that exists.
    positions: Vec<Option<u32>>,
    /// For each position that has yet to be checked, its former number of links on level 0, and above.
    degrees: Vec<(u16, u16)>,
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

impl Import {
    /// Returns the former number of links, and the listed neighbours that exist.
    fn read_level(&self, bytes: &mut &[u8], links_max: usize) -> Option<(u16, Vec<u32>)> {
        let degree = u16::from_le_bytes(take(bytes)?);
        let mut links = Vec::with_capacity(usize::from(degree).next_power_of_two().min(links_max));
        for _ in 0..u16::from_le_bytes(take(bytes)?) {
            let record = u32::from_le_bytes(take(bytes)?);
            if let Some(position) = self.positions.get(record as usize)? {
                links.push(*position);
            }
        }
        Some((degree, links))
    }
}

impl Vectors {
    pub(crate) fn is_importing(&self) -> bool {
        matches!(self.transfer, Transfer::Preparation | Transfer::Import)
    }

    /// Whether the graph lacks links that searches need.
    pub(crate) fn is_partial(&self) -> bool {
        self.is_importing() || !self.keeps_links()
    }

    pub(super) fn keeps_links(&self) -> bool {
        !matches!(self.transfer, Transfer::Preparation | Transfer::Rollback)
    }

    pub(crate) fn start_export(&mut self) {
        self.transfer = Transfer::Export {
            rest: 0..self.index.linked(),
            vacated: RoaringBitmap::new(),
        };
    }

    /// Returns the next records, which are empty at the end, or `None` if no export is in progress.
    pub(crate) fn export(&mut self) -> Option<Vec<u8>> {
        let Transfer::Export { rest, vacated } = &mut self.transfer else {
            return None;
        };
        rest.end = rest.end.min(self.index.linked());
        let mut bytes = Vec::new();
        let mut earlier = Vec::<u32>::new();
        for position in rest.take(STEP_COMPONENTS.div_ceil(self.kind.dimensions)) {
            let (low, high) = self.owners.get(position)[0].1;
            bytes.extend(low.to_le_bytes());
            bytes.extend(high.to_le_bytes());
            bytes.push(self.index.links(position).skip(1).count() as u8);
            for links in self.index.links(position) {
                let links = &links[..links.len().min(u16::MAX.into())];
                earlier.extend(
                    links
                        .iter()
                        .filter(|link| **link < position && !vacated.contains(**link)),
                );
                earlier.sort_unstable();
                bytes.extend((links.len() as u16).to_le_bytes());
                bytes.extend((earlier.len() as u16).to_le_bytes());
                bytes.extend(earlier.drain(..).flat_map(u32::to_le_bytes));
            }
            if bytes.len() >= STEP_BYTES {
                break;
            }
        }
        Some(bytes)
    }

    pub(crate) fn end_transfer(&mut self) {
        self.transfer = Transfer::None;
    }

    /// `present` has all documents with a vector.
    pub(crate) fn start_import(&mut self, present: &DocSet) {
        self.unlinked = present.clone();
        self.transfer = Transfer::Preparation;
    }

    /// Leaves it to [`Vectors::link_next`] to empty the graph and build it again.
    pub(crate) fn abort_import(&mut self, present: &DocSet) {
        self.unlinked = present.clone();
        self.transfer = Transfer::Rollback;
    }

    /// Takes a step towards an empty graph. Returns whether it is empty, which ends a preparation or a rollback.
    pub(crate) fn clear_graph(&mut self) -> bool {
        self.index.unlink_last(STEP_DROPS);
        if self.linked() > 0 {
            return false;
        }
        self.transfer = if self.is_importing() {
            Transfer::Import
        } else {
            Transfer::None
        };
        true
    }

    /// The graph must have been empty before the first records.
    pub(crate) fn import(
        &mut self,
        import: &mut Import,
        mut records: &[u8],
    ) -> Result<(), GraphError> {
        while !records.is_empty() {
            self.import_record(import, &mut records)
                .ok_or(GraphError::InvalidRecord)?;
        }
        // Stopping as soon as the verdict is certain bounds the memory for a file of any size.
        if import.positions.len() > 2 * self.len() {
            return Err(GraphError::Stale);
        }
        Ok(())
    }

    fn import_record(&mut self, import: &mut Import, bytes: &mut &[u8]) -> Option<()> {
        let links_max = self.kind.graph?.links;
        let digest = (
            u64::from_le_bytes(take(bytes)?),
            u64::from_le_bytes(take(bytes)?),
        );
        let [levels] = take(bytes)?;
        let (base_degree, base) = import.read_level(bytes, 2 * links_max)?;
        let mut upper = Vec::with_capacity(levels.into());
        let mut upper_degree = 0_u16;
        for _ in 0..levels {
            let (degree, links) = import.read_level(bytes, links_max)?;
            upper_degree = upper_degree.saturating_add(degree);
            upper.push(links);
        }
        // A vector that was removed and added again during the export has two records.
        let Some(position) = self
            .by_digest
            .table(digest)
            .get_mut(&digest)
            .filter(|position| **position >= self.index.linked())
        else {
            import.positions.push(None);
            return Some(());
        };
        let to = self.index.link_to(*position, base, upper)?;
        let from = std::mem::replace(position, to);
        self.owners.swap(from, to);
        self.by_digest.insert(self.owners.get(from)[0].1, from);
        if self.unsettled.contains(from) != self.unsettled.contains(to) {
            self.unsettled ^= RoaringBitmap::from([from, to]);
        }
        // A document may own both vectors, so all removals come first.
        let moves =
            [(from, to), (to, from)].map(|(old, new)| (old, new, self.owners(new).to_vec()));
        for (old, _, owners) in &moves {
            owners
                .iter()
                .for_each(|owner| self.positions.get_mut(owner.0)[0].remove(*old));
        }
        for (_, new, owners) in &moves {
            owners
                .iter()
                .for_each(|owner| self.positions.get_mut(owner.0)[0].insert(*new));
        }
        import.positions.push(Some(to));
        import.degrees.push((base_degree, upper_degree));
        Some(())
    }

    /// Takes a step after the last record. Returns the result once the graph is in use.
    pub(crate) fn finish_import(
        &mut self,
        import: &mut Import,
    ) -> Result<Option<Restored>, GraphError> {
        let missing = import.positions.len() - self.linked();
        if missing > self.linked() {
            return Err(GraphError::Stale);
        }
        let first = import.degrees.len().saturating_sub(STEP_CHECKS);
        for (position, (base, upper)) in (first as u32..).zip(import.degrees.drain(first..)) {
            let is_weak = {
                let mut degrees = self.index.links(position).map(<[u32]>::len);
                // The few links of the upper levels hold clusters together, so each of them counts.
                degrees
                    .next()
                    .is_some_and(|kept| 3 * kept <= 2 * usize::from(base))
                    || degrees.sum::<usize>() < upper.into()
            };
            if is_weak {
                self.unsettled.insert(position);
                self.unlinked.extend(self.owners(position).to_vec());
            } else {
                self.mark_as_linked(position);
            }
        }
        Ok((first == 0).then(|| {
            self.end_transfer();
            self.file.stored = Some(self.changes);
            self.changes += missing as u64;
            Restored {
                adopted: self.linked(),
                missing,
                unlinked: self.backlog(),
            }
        }))
    }
}
