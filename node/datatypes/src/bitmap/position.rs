//! BITPOS.

use std::ops::Range;

use almandine_catalog::CommandError;

use super::range::{BitRange, Unit};
use crate::{Call, CommandResult};

pub(super) fn bitpos(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let bit = match args.integer(2)? {
        0 => false,
        1 => true,
        _ => return Err(CommandError::new("ERR The bit argument must be 1 or 0.")),
    };
    let has_end = args.len() > 4;
    let range = match args.len() {
        3 => BitRange::ALL,
        4..=6 => BitRange {
            start: args.integer(3)?,
            unit: Unit::parse(args, 5)?,
            end: if has_end { args.integer(4)? } else { -1 },
        },
        _ => return Err(CommandError::SYNTAX),
    };
    let mut digits = itoa::Buffer::new();
    let position = match call.keys.string(args.at(1))? {
        None => (!bit).then_some(0),
        Some(value) => {
            let bytes = value.bytes(&mut digits);
            let bits = range.bits(bytes.len());
            // Without an explicit end, the string is treated as padded with zeros.
            let is_open = !bit && !has_end && !bits.is_empty();
            first_within(bytes, bits, bit).or(is_open.then_some(bytes.len() * 8))
        }
    };
    call.reply
        .integer(position.map_or(-1, |position| position as i64));
    Ok(())
}

/// Returns the offset of the first bit in the range that equals `bit`.
pub(super) fn first_within(bytes: &[u8], bits: Range<usize>, bit: bool) -> Option<usize> {
    if bits.is_empty() {
        return None;
    }
    let skip_byte = if bit { 0x00 } else { 0xff };
    let first = bits.start / 8;
    let found = (bytes[first] ^ skip_byte) & (0xff >> (bits.start % 8));
    let (at, found) = match found {
        0 => {
            let at = first + 1;
            let at = at + leading(&bytes[at..bits.end.div_ceil(8)], skip_byte);
            (at, bytes.get(at)? ^ skip_byte)
        }
        _ => (first, found),
    };
    let position = at * 8 + found.leading_zeros() as usize;
    (position < bits.end).then_some(position)
}

/// Counts the leading bytes that equal `byte`.
fn leading(bytes: &[u8], byte: u8) -> usize {
    // The bit is often close, as in a dense bitmap.
    if bytes.first() != Some(&byte) {
        return 0;
    }
    let mut skipped = leading_blocks::<2048>(bytes, byte);
    skipped += leading_blocks::<16>(&bytes[skipped..], byte);
    skipped + leading_blocks::<1>(&bytes[skipped..], byte)
}

/// Returns the total size of the leading blocks that consist only of `byte`, which is 0x00 or 0xff.
fn leading_blocks<const SIZE: usize>(bytes: &[u8], byte: u8) -> usize {
    let filled = if byte == 0 { &[0; SIZE] } else { &[0xff; SIZE] };
    let (blocks, _) = bytes.as_chunks::<SIZE>();
    blocks.iter().take_while(|block| *block == filled).count() * SIZE
}
