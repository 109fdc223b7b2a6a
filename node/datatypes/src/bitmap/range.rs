//! Range arguments of BITCOUNT and BITPOS.

use std::ops::Range;

use almandine_catalog::{Args, CommandError};

/// An inclusive range. Negative indexes count from the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BitRange {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) unit: Unit,
}

/// The unit of a range's indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Byte,
    Bit,
}

impl Unit {
    /// Parses the optional BYTE or BIT at argument `i`.
    pub(super) fn parse(args: Args<'_>, i: usize) -> Result<Unit, CommandError> {
        if args.len() <= i || args.is(i, "byte") {
            Ok(Unit::Byte)
        } else if args.is(i, "bit") {
            Ok(Unit::Bit)
        } else {
            Err(CommandError::SYNTAX)
        }
    }
}

impl BitRange {
    pub(super) const ALL: BitRange = BitRange {
        start: 0,
        end: -1,
        unit: Unit::Byte,
    };

    /// Resolves the range to bit offsets in a string of `len` bytes.
    pub(super) fn bits(self, len: usize) -> Range<usize> {
        let (len, width) = match self.unit {
            Unit::Byte => (len as i64, 8),
            Unit::Bit => (len as i64 * 8, 1),
        };
        let from_start = |index: i64| match index < 0 {
            true => (index + len).max(0),
            false => index,
        };
        let (start, end) = (from_start(self.start), from_start(self.end).min(len - 1));
        match start <= end {
            true => start as usize * width..(end as usize + 1) * width,
            false => 0..0,
        }
    }
}
