//! A count-min sketch (Cormode and Muthukrishnan 2005).

use super::RdbItem::{self, Bytes, Uint};
use super::{Grid, Quota, Refusal, zeros};
use crate::Value;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::module_opcode;
use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};

const CELL_BYTES: u64 = 4;

/// Estimates how often each item has occurred. Estimates are never too low, but saturate at `u32::MAX`.
#[derive(Debug, Clone)]
pub struct CountMin {
    grid: Grid,
    total: u64,
    /// Little-endian counters, row by row.
    cells: Box<[u8]>,
}

/// A sum of sketches that have the same dimensions. Weights and intermediate results may be negative.
#[derive(Debug)]
pub struct WeightedSum {
    total: i64,
    cells: Box<[i64]>,
}

impl CountMin {
    pub fn new(grid: Grid, quota: Quota<'_>) -> Result<Self, Refusal> {
        Ok(CountMin {
            grid,
            total: 0,
            cells: grid.allocate(CELL_BYTES, quota)?,
        })
    }

    pub fn grid(&self) -> Grid {
        self.grid
    }

    /// Returns the sum of all increments.
    pub fn total(&self) -> u64 {
        self.total
    }

    pub fn count(&self, item: &[u8]) -> u32 {
        let (cells, _) = self.cells.as_chunks();
        self.grid
            .cells(item)
            .map(|at| u32::from_le_bytes(cells[at]))
            .fold(u32::MAX, u32::min)
    }

    /// Counts occurrences of an item, and returns its new estimate.
    pub fn add(&mut self, item: &[u8], increment: u64) -> u32 {
        self.total = self.total.saturating_add(increment);
        let increment = u32::try_from(increment).unwrap_or(u32::MAX);
        let (cells, _) = self.cells.as_chunks_mut();
        let mut estimate = u32::MAX;
        for at in self.grid.cells(item) {
            let count = u32::from_le_bytes(cells[at]).saturating_add(increment);
            cells[at] = count.to_le_bytes();
            estimate = estimate.min(count);
        }
        estimate
    }

    /// Starts a sum of sketches with the dimensions of this one.
    pub fn empty_sum(&self, quota: Quota<'_>) -> Result<WeightedSum, Refusal> {
        let cells = zeros(self.cells.len() as u64 / CELL_BYTES, u64::MAX, quota)?;
        Ok(WeightedSum { total: 0, cells })
    }

    /// Replaces the counters. Returns `None` and changes nothing if one would be out of range.
    pub fn assign(&mut self, sum: &WeightedSum) -> Option<()> {
        let fits = sum.cells.iter().all(|count| u32::try_from(*count).is_ok());
        self.total = u64::try_from(sum.total).ok().filter(|_| fits)?;
        for (cell, count) in self.cells.as_chunks_mut().0.iter_mut().zip(&sum.cells) {
            *cell = (*count as u32).to_le_bytes();
        }
        Some(())
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.cells.len()
    }

    pub(crate) fn rdb_items(&self, first: usize) -> impl Iterator<Item = RdbItem<'_>> {
        let fields = [self.grid.width.into(), self.grid.depth.into(), self.total];
        fields
            .into_iter()
            .map(Uint)
            .chain([Bytes(&self.cells)])
            .skip(first)
    }
}

impl WeightedSum {
    /// Adds a multiple of a sketch. Returns `None` on overflow.
    pub fn plus(mut self, sketch: &CountMin, weight: i64) -> Option<Self> {
        let add = |sum: i64, count: i64| sum.checked_add(count.checked_mul(weight)?);
        self.total = add(self.total, sketch.total.try_into().ok()?)?;
        for (sum, cell) in self.cells.iter_mut().zip(sketch.cells.as_chunks().0) {
            *sum = add(*sum, u32::from_le_bytes(*cell).into())?;
        }
        Some(self)
    }
}

impl<I: Input> Decoder<I> {
    pub(crate) fn count_min(&mut self) -> Result<Value, DecodeError> {
        let (width, depth) = (self.module_narrow()?, self.module_narrow()?);
        let (grid, total, cells) = (
            Grid { width, depth },
            self.module_uint()?,
            self.module_bytes()?,
        );
        if grid.bytes(CELL_BYTES) != Some(cells.len() as u64) {
            return Err(DecodeError::Corrupt(
                "invalid dimensions of a count-min sketch",
            ));
        }
        self.expect_opcode(module_opcode::END)?;
        Ok(Value::CountMin(CountMin { grid, total, cells }))
    }
}

impl CompactInSteps for CountMin {
    fn compact_step(&mut self, _: &mut Cursor, compactor: &mut Compactor) -> bool {
        compactor.slice(&mut self.cells);
        true
    }
}
