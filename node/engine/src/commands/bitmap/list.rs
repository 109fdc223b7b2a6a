//! BITRANGEINTARRAY: lists the offsets of set or clear bits.

use almandine_catalog::Fault;

use super::count::ones_within;
use super::position::first_within;
use super::range::{Part, Unit};
use crate::commands::{Call, Outcome};

/// Maximum number of offsets per reply. The reply is about 100 times larger than the bits it describes.
const AT_ONCE: usize = 1 << 22;
const TOO_MANY: Fault = Fault::new("ERR too many bits, give a LIMIT or a shorter range");

pub(super) fn bitrangeintarray(call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let mut part = Part {
        start: args.integer(2)?,
        end: args.integer(3)?,
        unit: Unit::Byte,
    };
    let (mut most, mut bit, mut i) = (usize::MAX, true, 4);
    while i < args.len() {
        if args.is(i, "byte") {
            part.unit = Unit::Byte;
        } else if args.is(i, "bit") {
            part.unit = Unit::Bit;
        } else if args.is(i, "zeros") {
            bit = false;
        } else if args.is(i, "limit") && i + 1 < args.len() {
            i += 1;
            let limit = usize::try_from(args.integer(i)?);
            most = limit.map_err(|_| Fault::new("ERR LIMIT can't be negative"))?;
        } else {
            return Err(Fault::SYNTAX);
        }
        i += 1;
    }
    let mut digits = itoa::Buffer::new();
    let value = call.dbs[call.db].string(args.at(1))?;
    let bytes = value.map_or(&[][..], |value| value.bytes(&mut digits));
    let mut left = part.bits(bytes.len());
    let ones = ones_within(bytes, left.clone());
    let found = if bit { ones } else { left.len() - ones };
    if found.min(most) > AT_ONCE {
        return Err(TOO_MANY);
    }
    let (reply, mut count) = (&mut call.reply, 0);
    let header = reply.reserve();
    while count < most
        && let Some(position) = first_within(bytes, left.clone(), bit)
    {
        reply.length(position);
        (count, left.start) = (count + 1, position + 1);
        // In BYTE mode, finish the current byte even if that exceeds the limit.
        if count == most && part.unit == Unit::Byte {
            left.end = left.end.min(left.start.next_multiple_of(8));
            most += usize::from(first_within(bytes, left.clone(), bit).is_some());
        }
    }
    reply.fill_array(header, count);
    Ok(())
}
