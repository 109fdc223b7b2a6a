//! Bit operations on strings. Bit 0 is the most significant bit of the first byte; bits past the end read as 0.

mod combine;
mod count;
mod entries;
mod fields;
mod integer;
mod list;
mod position;
mod range;
#[cfg(test)]
mod tests;

use almandine_catalog::CommandError;
use almandine_catalog::events::Class;
use almandine_protocol::number;

pub use self::entries::COMMANDS;
use crate::{Call, CommandResult};

const BAD_OFFSET: CommandError =
    CommandError::new("ERR bit offset is not an integer or out of range");
const BAD_BIT: CommandError = CommandError::new("ERR bit is not an integer or out of range");

fn setbit(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let offset = offset(call.args.at(2), call.string_len_max())?;
    let bit = match call.args.at(3) {
        b"0" => false,
        b"1" => true,
        _ => return Err(BAD_BIT),
    };
    let (at, mask) = byte_and_mask(offset);
    let (old, is_changed) = call.keys.edit_string(
        key,
        |bytes| {
            let is_longer = zero_extend(bytes, at + 1);
            let old = bytes[at] & mask != 0;
            if old != bit {
                bytes[at] ^= mask;
            }
            (old, is_longer || old != bit)
        },
        |&(_, is_changed)| is_changed,
    )?;
    if is_changed {
        call.changes.modified(call.db, key, Class::STRING, "setbit");
    }
    call.reply.integer(i64::from(old));
    Ok(())
}

fn getbit(call: &mut Call<'_>) -> CommandResult {
    let (at, mask) = byte_and_mask(offset(call.args.at(2), call.string_len_max())?);
    let mut digits = itoa::Buffer::new();
    let value = call.keys.string(call.args.at(1))?;
    let byte = value.and_then(|value| value.bytes(&mut digits).get(at));
    let bit = byte.is_some_and(|byte| byte & mask != 0);
    call.reply.integer(i64::from(bit));
    Ok(())
}

/// Parses a bit offset, which must lie within `len_max` bytes.
fn offset(text: &[u8], len_max: u64) -> Result<usize, CommandError> {
    offset_of_nth(text, 1, len_max)
}

/// Parses a field index and returns its bit offset, for fields of `width` bits.
fn offset_of_nth(text: &[u8], width: usize, len_max: u64) -> Result<usize, CommandError> {
    let bits = len_max.saturating_mul(8);
    number::parse_i64(text)
        .and_then(|number| usize::try_from(number).ok()?.checked_mul(width))
        .filter(|offset| (*offset as u64) < bits)
        .ok_or(BAD_OFFSET)
}

/// Returns the byte index and the mask for a bit offset.
fn byte_and_mask(offset: usize) -> (usize, u8) {
    (offset / 8, 0x80 >> (offset % 8))
}

/// Zero-pads `bytes` to `len`. Returns whether it grew.
fn zero_extend(bytes: &mut Vec<u8>, len: usize) -> bool {
    let is_shorter = bytes.len() < len;
    if bytes.is_empty() {
        // A zeroed allocation need not be written, so a large offset is cheap.
        *bytes = vec![0; len];
    } else if is_shorter {
        bytes.resize(len, 0);
    }
    is_shorter
}
