//! BITRANGEINTARRAY: lists the offsets of set or clear bits.

use almandine_catalog::CommandError;

use super::count::ones_within;
use super::position::first_within;
use super::range::{BitRange, Unit};
use crate::{Call, CommandResult};

/// Maximum number of offsets per reply. The reply is about 100 times larger than the bits it describes.
const OFFSETS_MAX: usize = 1 << 22;
const TOO_MANY: CommandError =
    CommandError::new("ERR too many bits, give a LIMIT or a shorter range");

pub(super) fn bitrangeintarray(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let mut range = BitRange {
        start: args.integer(2)?,
        end: args.integer(3)?,
        unit: Unit::Byte,
    };
    let (mut max_count, mut bit, mut i) = (usize::MAX, true, 4);
    while i < args.len() {
        if args.is(i, "byte") {
            range.unit = Unit::Byte;
        } else if args.is(i, "bit") {
            range.unit = Unit::Bit;
        } else if args.is(i, "zeros") {
            bit = false;
        } else if args.is(i, "limit") && i + 1 < args.len() {
            i += 1;
            let limit = usize::try_from(args.integer(i)?);
            max_count = limit.map_err(|_| CommandError::new("ERR LIMIT can't be negative"))?;
        } else {
            return Err(CommandError::SYNTAX);
        }
        i += 1;
    }
    let mut digits = itoa::Buffer::new();
    let value = call.keys.string(args.at(1))?;
    let bytes = value.map_or(&[][..], |value| value.bytes(&mut digits));
    let mut remaining = range.bits(bytes.len());
    let ones = ones_within(bytes, remaining.clone());
    let found = if bit { ones } else { remaining.len() - ones };
    if found.min(max_count) > OFFSETS_MAX {
        return Err(TOO_MANY);
    }
    let (reply, mut count) = (&mut call.reply, 0);
    let header = reply.reserve();
    while count < max_count
        && let Some(position) = first_within(bytes, remaining.clone(), bit)
    {
        reply.length(position);
        (count, remaining.start) = (count + 1, position + 1);
        // In BYTE mode, finish the current byte even if that exceeds the limit.
        if count == max_count && range.unit == Unit::Byte {
            remaining.end = remaining.end.min(remaining.start.next_multiple_of(8));
            max_count += usize::from(first_within(bytes, remaining.clone(), bit).is_some());
        }
    }
    reply.fill_array(header, count);
    Ok(())
}
