//! BITCOUNT.

use std::ops::Range;

use almandine_catalog::CommandError;
use almandine_storage::primitives::bits::count_ones;

use super::range::{BitRange, Unit};
use crate::{Call, CommandResult};

pub(super) fn bitcount(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let range = match args.len() {
        2 => BitRange::ALL,
        4 | 5 => BitRange {
            start: args.integer(2)?,
            end: args.integer(3)?,
            unit: Unit::parse(args, 4)?,
        },
        _ => return Err(CommandError::SYNTAX),
    };
    // A reversed range is empty even if both indexes lie before the start and would be clamped to 0.
    let is_reversed = range.end < range.start && range.start < 0;
    let mut digits = itoa::Buffer::new();
    let count = match call.keys.string(args.at(1))? {
        Some(value) if !is_reversed => {
            let bytes = value.bytes(&mut digits);
            ones_within(bytes, range.bits(bytes.len()))
        }
        _ => 0,
    };
    call.reply.length(count);
    Ok(())
}

/// Counts the set bits in a range.
pub(super) fn ones_within(bytes: &[u8], bits: Range<usize>) -> usize {
    if bits.is_empty() {
        return 0;
    }
    let bytes = &bytes[bits.start / 8..bits.end.div_ceil(8)];
    let outside = |byte: Option<&u8>, mask: u8| byte.map_or(0, |byte| (byte & mask).count_ones());
    let before = outside(bytes.first(), !(0xff >> (bits.start % 8)));
    let after = outside(bytes.last(), !(0xff << (bits.end.wrapping_neg() % 8)));
    count_ones(bytes) - (before + after) as usize
}
