//! A hash table of command names, keyed by lowercase 64-bit words.

use super::{CommandId, Entry};
use crate::Description;

/// Maximum length of a command name, in bytes.
const NAME_MAX: usize = 32;

/// An open-addressing map from name to ID, with a load factor of at most 25%.
pub(super) struct NameTable {
    slots: Box<[Slot]>,
    shift: u32,
}

#[derive(Clone, Copy)]
struct Slot {
    /// The first eight bytes, zero padded.
    head: u64,
    /// The last eight bytes (possibly overlapping `head`), or 0 if the name fits in `head`.
    tail: u64,
    /// Name length; 0 marks an empty slot.
    length: u8,
    id: CommandId,
}

const EMPTY: Slot = Slot {
    head: 0,
    tail: 0,
    length: 0,
    id: CommandId(0),
};

impl NameTable {
    pub(super) fn build(named: &[(&'static str, CommandId)]) -> NameTable {
        let size = (named.len().max(1) * 4).next_power_of_two();
        let shift = 64 - size.trailing_zeros();
        let mut slots = vec![EMPTY; size].into_boxed_slice();
        for &(name, id) in named {
            assert!(!name.is_empty() && name.len() <= NAME_MAX, "{name}");
            let (head, tail) = words(name.as_bytes());
            let mut at = home_slot(head, tail, shift);
            while slots[at].length != 0 {
                at = (at + 1) & (size - 1);
            }
            slots[at] = Slot {
                head,
                tail,
                length: name.len() as u8,
                id,
            };
        }
        NameTable { slots, shift }
    }

    /// Fast path for a name of up to eight bytes, zero padded in `word`. Probes only the slot that it hashes to, so
    /// `None` does not prove that the name is unknown.
    #[inline]
    pub(super) fn find_word(&self, word: u64, length: u32) -> Option<CommandId> {
        let head = lower(word);
        let slot = &self.slots[home_slot(head, 0, self.shift) & (self.slots.len() - 1)];
        (slot.head == head && u32::from(slot.length) == length).then_some(slot.id)
    }

    #[inline]
    pub(super) fn find(&self, name: &[u8], entries: &[Entry]) -> Option<CommandId> {
        if name.is_empty() || name.len() > NAME_MAX {
            return None;
        }
        let (head, tail) = words(name);
        let mask = self.slots.len() - 1;
        let mut at = home_slot(head, tail, self.shift);
        loop {
            let slot = &self.slots[at & mask];
            if slot.length == 0 {
                return None;
            }
            if slot.head == head && slot.tail == tail && usize::from(slot.length) == name.len() {
                // `head` and `tail` cover up to 16 bytes; longer names need a full comparison.
                let same = name.len() <= 16 || ends_with(entries[slot.id.index()].command, name);
                return same.then_some(slot.id);
            }
            at += 1;
        }
    }
}

/// Returns whether the command's full name ends with `name`, which also matches a subcommand's short name.
fn ends_with(command: &Description, name: &[u8]) -> bool {
    let full = command.name.as_bytes();
    let suffix = &full[full.len().saturating_sub(name.len())..];
    suffix.eq_ignore_ascii_case(name)
}

#[inline]
fn home_slot(head: u64, tail: u64, shift: u32) -> usize {
    // Fibonacci hashing.
    ((head ^ tail.rotate_left(29)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> shift) as usize
}

/// Returns the lowercase `head` and `tail` of a name; see [`Slot`].
#[inline]
fn words(name: &[u8]) -> (u64, u64) {
    if let (Some(head), Some(tail)) = (name.first_chunk::<8>(), name.last_chunk::<8>()) {
        let tail = match name.len() {
            8 => 0,
            _ => lower(u64::from_le_bytes(*tail)),
        };
        return (lower(u64::from_le_bytes(*head)), tail);
    }
    (lower(short_word(name)), 0)
}

/// Loads up to seven bytes into a word using overlapping reads.
#[inline]
fn short_word(name: &[u8]) -> u64 {
    let length = name.len();
    if let (Some(head), Some(tail)) = (name.first_chunk::<4>(), name.last_chunk::<4>()) {
        let high = u64::from(u32::from_le_bytes(*tail)) << (8 * (length - 4));
        return u64::from(u32::from_le_bytes(*head)) | high;
    }
    match *name {
        [a] => u64::from(a),
        [a, b] => u64::from(a) | u64::from(b) << 8,
        [a, b, c] => u64::from(a) | u64::from(b) << 8 | u64::from(c) << 16,
        _ => 0,
    }
}

/// Converts eight bytes to ASCII lowercase in parallel.
#[inline]
fn lower(word: u64) -> u64 {
    const ONES: u64 = 0x0101_0101_0101_0101;
    let low = word & (0x7f * ONES);
    // Each byte's high bit means >= 'A' in `from_a`, > 'Z' in `above_z` and non-ASCII in `word`.
    let from_a = low + (0x80 - b'A' as u64) * ONES;
    let above_z = low + (0x7f - b'Z' as u64) * ONES;
    let upper = (from_a ^ above_z) & !word & (0x80 * ONES);
    word | upper >> 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowercase_matches_std() {
        for byte in 0..=255_u8 {
            for at in 0..8 {
                let mut bytes = *b"Az@[`{~\x80";
                bytes[at] = byte;
                let lowered = lower(u64::from_le_bytes(bytes)).to_le_bytes();
                assert_eq!(lowered, bytes.map(|b| b.to_ascii_lowercase()));
            }
        }
    }
}
