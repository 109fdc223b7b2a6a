//! The cursors of SCAN and its relatives.
//!
//! A position is valid only for one hash seed. Clients of the endpoint keep their connection through a failover, so their
//! cursors carry a tag, and a cursor with another tag starts over. The position has the highest bits, which keeps most
//! cursors exact in clients that store them as doubles.
//!
//! ```text
//!   [position][tag: 20 bits]                 one table
//!   [position][tag: 20 bits][slot: 14 bits]  the keys of a cluster
//! ```

const TAG_BITS: u32 = 20;
const TAG_MASK: u64 = (1 << TAG_BITS) - 1;
const SLOT_BITS: u32 = 14;
const SLOTS: u16 = 1 << SLOT_BITS;

/// The format of a session's cursors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cursors {
    /// 0 for plain positions.
    tag: u32,
    /// 0 unless SCAN proceeds by slot.
    slots_end: u16,
}

impl Cursors {
    pub fn tagged(fingerprint: u64) -> Cursors {
        Cursors {
            tag: (fingerprint % TAG_MASK) as u32 + 1,
            slots_end: 0,
        }
    }

    /// Makes SCAN proceed by slot, and end its page before the slot `end`.
    #[must_use]
    pub fn by_slot(self, end: u16) -> Cursors {
        Cursors {
            slots_end: end,
            ..self
        }
    }

    pub fn slots_end(self) -> Option<u16> {
        (self.slots_end > 0).then_some(self.slots_end)
    }

    pub fn position(self, cursor: u64) -> u64 {
        match u64::from(self.tag) {
            0 => cursor,
            tag if cursor & TAG_MASK == tag => cursor >> TAG_BITS,
            _ => 0,
        }
    }

    pub fn cursor(self, position: u64) -> u64 {
        if self.tag == 0 || position == 0 {
            position
        } else {
            (position << TAG_BITS) | u64::from(self.tag)
        }
    }

    pub fn slot_position(self, cursor: u64) -> (u16, u64) {
        (cursor as u16 % SLOTS, self.position(cursor >> SLOT_BITS))
    }

    /// The slot after the last one ends the scan.
    pub fn slot_cursor(self, slot: u16, position: u64) -> u64 {
        (self.cursor(position) << SLOT_BITS) | u64::from(slot % SLOTS)
    }
}
