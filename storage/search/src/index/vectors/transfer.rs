//! Converts a graph to records and back, in steps between which vectors may come and go.
//!
//! A record names its vector by digest, so records need not be consistent with any snapshot. It lists only its links to
//! earlier records, so links are bidirectional whatever the records say.
//!
//! ```text
//!   record   digest (16 bytes), number of upper levels (u8), level 0, level 1, ...
//!   level    number of all links (u16), number of listed links (u16), ascending record numbers (u32 each)
//! ```

use almandine_storage::primitives::prefetch;
use roaring::RoaringBitmap;

use super::Vectors;
use super::digests::Digest;
use crate::graph_file::{GraphError, Restored};
use crate::id::DocSet;

/// A step ends once it has written this many bytes, or records for vectors of this many components.
const STEP_BYTES: usize = 64 << 10;
const STEP_COMPONENTS: usize = 512 << 10;
/// The nodes that one step checks for lost links.
const STEP_CHECKS: usize = 4096;
/// The nodes that one step drops.
const STEP_DROPS: usize = 512;

/// The records whose cache misses an import overlaps.
const BATCH: usize = 32;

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

struct Record<'a> {
    digest: Digest,
    /// From level 0 up.
    levels: Vec<Level<'a>>,
}

struct Level<'a> {
    /// The former number of links.
    degree: u16,
    records: &'a [[u8; 4]],
}

impl<'a> Record<'a> {
    fn parse(bytes: &mut &'a [u8]) -> Option<Record<'a>> {
        let digest = (
            u64::from_le_bytes(take(bytes)?),
            u64::from_le_bytes(take(bytes)?),
        );
        let [upper] = take(bytes)?;
        let levels = (0..=upper).map(|_| {
            let degree = u16::from_le_bytes(take(bytes)?);
            let listed = usize::from(u16::from_le_bytes(take(bytes)?));
            Some(Level {
                degree,
                records: bytes.split_off(..4 * listed)?.as_chunks().0,
            })
        });
        Some(Record {
            digest,
            levels: levels.collect::<Option<_>>()?,
        })
    }
}

impl Import {
    fn position(&self, record: [u8; 4]) -> Option<&Option<u32>> {
        self.positions.get(u32::from_le_bytes(record) as usize)
    }

    /// Returns the listed neighbours that exist.
    fn links(&self, level: &Level<'_>, links_max: usize) -> Option<Vec<u32>> {
        let mut links =
            Vec::with_capacity(usize::from(level.degree).next_power_of_two().min(links_max));
        for record in level.records {
            if let Some(position) = self.position(*record)? {
                links.push(*position);
            }
        }
        Some(links)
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
            let batch = (0..BATCH)
                .map_while(|_| (!records.is_empty()).then(|| Record::parse(&mut records)));
            let batch: Vec<_> = batch
                .collect::<Option<_>>()
                .ok_or(GraphError::InvalidRecord)?;
            self.prefetch(import, &batch);
            for record in &batch {
                self.import_record(import, record)
                    .ok_or(GraphError::InvalidRecord)?;
            }
        }
        // Stopping as soon as the verdict is certain bounds the memory for a file of any size.
        if import.positions.len() > 2 * self.len() {
            return Err(GraphError::Stale);
        }
        Ok(())
    }

    /// Fetches what the records will read and exchange: their own vectors, and those after the last linked one.
    fn prefetch(&mut self, import: &Import, batch: &[Record<'_>]) {
        let displaced = (self.index.linked()..self.owners.len()).take(batch.len());
        let digests = batch
            .iter()
            .map(|record| record.digest)
            .chain(displaced.map(|position| self.owners.get(position)[0].1));
        let positions = Vec::from_iter(
            digests.filter_map(|digest| self.by_digest.table(digest).get(&digest).copied()),
        );
        for &position in &positions {
            prefetch::read_all(self.owners.get(position));
            self.index.prefetch(position);
        }
        for owner in positions
            .iter()
            .filter_map(|position| self.owners(*position).last())
        {
            prefetch::read_all(self.positions(owner));
        }
        let listed = batch.iter().flat_map(|record| record.levels[0].records);
        listed
            .filter_map(|record| import.position(*record))
            .for_each(prefetch::read_all);
    }

    fn import_record(
        &mut self,
        import: &mut Import,
        Record { digest, levels }: &Record<'_>,
    ) -> Option<()> {
        let links_max = self.kind.graph?.links;
        let base = import.links(&levels[0], 2 * links_max)?;
        let upper = levels[1..]
            .iter()
            .map(|level| import.links(level, links_max))
            .collect::<Option<_>>()?;
        let upper_degree = levels[1..]
            .iter()
            .map(|level| level.degree)
            .fold(0, u16::saturating_add);
        // A vector that was removed and added again during the export has two records.
        let Some(position) = self
            .by_digest
            .table(*digest)
            .get_mut(digest)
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
        import.degrees.push((levels[0].degree, upper_degree));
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
        for owner in
            (first..import.degrees.len()).filter_map(|position| self.owners(position as u32).last())
        {
            prefetch::read_all(self.positions(owner));
        }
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
