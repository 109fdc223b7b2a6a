//! Chooses the nodes that move to the tier. Those next to the parts go first, so each is written once.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::Poll;

use super::{Node, NodeDeque, Part, Spilled};
use crate::keyspace::tier::{Overflow, PartError, PartReads, PartRecord, Reads, Tier, Unreadable};
use crate::types::list::End;

/// The usual size of a part.
const PART_BYTES: usize = 64 << 10;
/// A smaller part would free too little memory.
const PART_MIN: usize = 2 << 10;
/// What each end of a value in use keeps in memory. A value that is no larger than its ends moves as one record.
const END_BYTES: usize = 16 << 10;
/// The resident parts that a value in use keeps for its consumers.
const RESIDENT_KEPT: usize = 4;

/// Whether the ends of a value stay in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ends {
    Stay,
    Move,
    /// They move in parts of a node or two, for `tier-spill-all`.
    Forced,
}

enum Step {
    /// Frees the part at this position of the list of resident parts.
    Release(usize),
    /// Makes a part of `count` nodes of one side. The first part of a value leaves `skipped` nodes as its head.
    Split {
        side: End,
        skipped: usize,
        count: usize,
    },
}

/// A value that moves to the tier in parts.
pub(crate) trait Parted {
    fn is_long(&self, ends: Ends) -> bool;
    fn can_spill(&self, ends: Ends) -> bool;
    /// Frees the memory of one part. Returns its size.
    fn spill(&mut self, ends: Ends, tier: &Arc<Tier>) -> Option<usize>;
    /// Frees all but `kept` of the parts that have only been read.
    fn release_unchanged(&mut self, kept: usize);
    fn load_all(&self, request: &mut PartReads) -> Result<(), PartError>;
    /// Drops the records of the loaded parts, which are thus written again when they spill.
    fn drop_records(&mut self);
    /// Loads a node for an encoder that passes through all of them.
    fn load_next(&mut self, node: usize, reads: &mut Reads) -> Poll<Result<(), Unreadable>>;
    /// Returns the bytes that are only in the tier.
    fn cold_bytes(&self) -> usize;
    /// Estimates the bytes of all parts, in constant time.
    fn spilled_estimate(&self) -> usize;
    fn is_damaged(&self) -> bool;
    fn index_memory(&self) -> usize;
}

/// Advances `nodes` until they amount to `bytes`, and returns their number.
fn take_bytes<'a, N: Node + 'a>(
    nodes: &mut impl Iterator<Item = &'a N>,
    bytes: usize,
) -> Option<usize> {
    let mut sum = 0;
    let last = nodes.position(|node| {
        sum += node.memory();
        sum >= bytes
    })?;
    Some(last + 1)
}

/// Returns how many nodes make the next part. `nodes` run outwards.
fn part_length<'a, N: Node + 'a>(
    mut nodes: impl ExactSizeIterator<Item = &'a N> + Clone,
    ends: Ends,
) -> Option<usize> {
    let available = nodes.len();
    match ends {
        Ends::Stay => {
            let count = take_bytes(&mut nodes, PART_BYTES)?;
            take_bytes(&mut nodes, END_BYTES).map(|_| count)
        }
        Ends::Move => {
            take_bytes(&mut nodes.clone(), PART_MIN)?;
            // The outermost node is the likeliest to change, so it gets a separate record.
            Some(
                take_bytes(&mut nodes, PART_BYTES)
                    .unwrap_or(available)
                    .min(available - 1)
                    .max(1),
            )
        }
        Ends::Forced => (available > 0).then_some(available.min(2)),
    }
}

impl<N: Node> NodeDeque<N> {
    fn next_step(&self, ends: Ends) -> Option<Step> {
        let split = |side, skipped, count: Option<usize>| {
            Some(Step::Split {
                side,
                skipped,
                count: count?,
            })
        };
        let Some(spilled) = &self.spilled else {
            let mut nodes = self.tail.iter();
            let skipped = if ends == Ends::Stay {
                take_bytes(&mut nodes, END_BYTES)?
            } else {
                0
            };
            return split(End::Right, skipped, part_length(nodes, ends));
        };
        let release = || {
            let resident = spilled.resident.borrow();
            if ends != Ends::Stay {
                return resident.front().map(|_| Step::Release(0));
            }
            let outermost = [0, spilled.parts.len() - 1].map(|at| spilled.parts[at].serial);
            let mut older = resident
                .iter()
                .take(resident.len().saturating_sub(RESIDENT_KEPT));
            older
                .position(|serial| !outermost.contains(serial))
                .map(Step::Release)
        };
        split(End::Right, 0, part_length(self.tail.iter(), ends))
            .or_else(|| split(End::Left, 0, part_length(spilled.head.iter().rev(), ends)))
            .or_else(release)
    }

    fn split(&mut self, side: End, skipped: usize, count: usize) -> Option<&mut Part<N>> {
        let Spilled { head, parts, .. } = &mut **self.spilled.get_or_insert_with(|| {
            Box::new(Spilled {
                head: self.tail.drain(..skipped).collect(),
                parts: VecDeque::new(),
                resident: Default::default(),
            })
        });
        match side {
            End::Left => {
                let Part { serial, first, .. } = *parts.front()?;
                let nodes = head.drain(head.len() - count..).collect();
                shrink(head);
                parts.push_front(Part::new(serial - 1, first - count as i64, nodes));
                parts.front_mut()
            }
            End::Right => {
                let (serial, first) = parts.back().map_or((0, 0), |last| {
                    (last.serial + 1, last.first + last.count as i64)
                });
                parts.push_back(Part::new(serial, first, self.tail.drain(..count).collect()));
                shrink(&mut self.tail);
                parts.back_mut()
            }
        }
    }

    /// Keeps a value that is being decoded within memory. Called after each node; `unchecked` starts at 0.
    pub(crate) fn overflow(
        &mut self,
        overflow: &Overflow,
        unchecked: &mut usize,
        added: usize,
    ) -> io::Result<()> {
        *unchecked += added;
        if *unchecked < 16 * PART_BYTES {
            return Ok(());
        }
        *unchecked = 0;
        match overflow {
            Overflow::Keep => {}
            Overflow::Discard => drop(self.tail.drain(..self.tail.len().saturating_sub(1))),
            Overflow::Spill(tier) => {
                while tier()?
                    .and_then(|tier| self.spill(Ends::Stay, &tier))
                    .is_some()
                {}
            }
        }
        Ok(())
    }

    fn cold_records(&self) -> impl Iterator<Item = &PartRecord> {
        self.spilled
            .iter()
            .flat_map(|spilled| &spilled.parts)
            .filter_map(Part::cold_record)
    }
}

fn shrink<N>(nodes: &mut VecDeque<N>) {
    if nodes.len() < nodes.capacity() / 4 {
        nodes.shrink_to(2 * nodes.len());
    }
}

impl<N: Node> Parted for NodeDeque<N> {
    fn is_long(&self, ends: Ends) -> bool {
        self.has_parts()
            || (ends == Ends::Forced && self.tail.len() > 1)
            || take_bytes(&mut self.tail.iter(), 2 * END_BYTES).is_some()
    }

    fn can_spill(&self, ends: Ends) -> bool {
        self.next_step(ends).is_some()
    }

    fn spill(&mut self, ends: Ends, tier: &Arc<Tier>) -> Option<usize> {
        let part = match self.next_step(ends)? {
            Step::Split {
                side,
                skipped,
                count,
            } => self.split(side, skipped, count)?,
            Step::Release(position) => {
                let spilled = self.spilled.as_mut()?;
                let serial = spilled.resident.get_mut().remove(position)?;
                let at = spilled.parts.partition_point(|part| part.serial < serial);
                &mut spilled.parts[at]
            }
        };
        let size = part.memory();
        part.write(tier);
        part.release();
        Some(size)
    }

    fn release_unchanged(&mut self, kept: usize) {
        if let Some(spilled) = &mut self.spilled {
            spilled.release_unchanged(kept);
        }
    }

    fn load_all(&self, request: &mut PartReads) -> Result<(), PartError> {
        self.load(self.spans(0, End::Right), End::Right, request)
    }

    fn load_next(&mut self, node: usize, reads: &mut Reads) -> Poll<Result<(), Unreadable>> {
        self.spilled
            .as_mut()
            .map_or(Poll::Ready(Ok(())), |spilled| {
                spilled.load_next(node, reads)
            })
    }

    fn drop_records(&mut self) {
        let parts = self
            .spilled
            .iter_mut()
            .flat_map(|spilled| &mut spilled.parts);
        parts
            .filter(|part| part.loaded().is_some())
            .for_each(|part| part.record = None);
    }

    fn cold_bytes(&self) -> usize {
        self.cold_records().map(PartRecord::size).sum()
    }

    fn spilled_estimate(&self) -> usize {
        self.spilled
            .as_ref()
            .map_or(0, |spilled| spilled.parts.len() * PART_BYTES)
    }

    fn is_damaged(&self) -> bool {
        self.cold_records().any(PartRecord::is_damaged)
    }

    fn index_memory(&self) -> usize {
        self.index_memory()
    }
}
