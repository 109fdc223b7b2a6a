//! A *receipt* holds the replies to a forwarded batch. It shares a transaction with the batch's writes in the journal, as
//! the argument of a PING, so a node has either both or neither.
//!
//! ```text
//!   ["ALR1"][origin u64][client u64][sequence u64][journal offset u64][MessagePack: Section]
//! ```
//!
//! A missing receipt proves that a batch has not run only if none was forgotten since the batch was sent. That is decided
//! by journal offsets, so it depends on no clock.

use std::collections::hash_map::Entry;

use almandine_catalog::stream::RECEIPT_TAG;
use foldhash::HashMap;
use serde::{Deserialize, Serialize};

use crate::wire::{self, Outcome, SessionKey};

/// The most bytes of replies in one receipt.
pub const REPLIES_MAX: usize = 1 << 20;
/// Receipts are kept in two generations, each of at most this age and size.
const GENERATION_MS: i64 = 60_000;
const GENERATION_BYTES: usize = 32 << 20;
const ENTRY_BYTES: usize = 96;

/// A batch that runs scripts has several receipts, because each script can end the journal's transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    /// The number of requests in the earlier sections.
    pub first: usize,
    /// `None` if the replies are too large or may hold a secret. Its `ends` and `changes` refer to the start of the batch.
    pub outcome: Option<Outcome>,
}

impl Section {
    /// Encodes the receipt. `offset` must not be past its position in the journal.
    pub fn encode(&self, key: SessionKey, sequence: u64, offset: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(RECEIPT_TAG);
        out.extend_from_slice(
            [key.origin, key.client, sequence, offset]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
        wire::encode(self, out);
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Lookup {
    Found(Outcome),
    NotRun,
    Unknown,
}

/// The receipts of each session's last batch that wrote.
#[derive(Debug, Default)]
pub struct Receipts {
    recent: Generation,
    older: Generation,
    rotated_ms: i64,
    /// No receipt at or after this offset was forgotten. `None` while files without a known offset are loaded.
    complete_from: Option<u64>,
}

#[derive(Debug, Default)]
struct Generation {
    batches: HashMap<SessionKey, Stored>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Stored {
    sequence: u64,
    offset: u64,
    sections: Vec<u8>,
}

impl Stored {
    fn memory(&self) -> usize {
        ENTRY_BYTES + self.sections.capacity()
    }

    fn outcome(&self) -> Option<Outcome> {
        let mut whole = Outcome::default();
        for section in wire::decode_all::<Section>(&self.sections).ok()? {
            let outcome = section.outcome.filter(|_| section.first == whole.count)?;
            whole.count = whole.count.checked_add(outcome.count)?;
            whole.replies.extend(outcome.replies);
            whole.ends.extend(outcome.ends);
            whole.changes = outcome.changes;
        }
        Some(whole)
    }
}

impl Receipts {
    /// Starts over with a dataset whose stream continues at `offset`.
    pub fn restart(&mut self, offset: Option<u64>) {
        *self = Receipts {
            complete_from: offset,
            ..Receipts::default()
        };
    }

    /// Records that the stream is being loaded from `offset` on, unless its start is known already.
    pub fn load_from(&mut self, offset: u64) {
        self.complete_from.get_or_insert(offset);
    }

    /// Records that the loaded stream ends at `offset`.
    pub fn finish_loading(&mut self, offset: u64) {
        self.complete_from = Some(self.complete_from.map_or(offset, |start| start.min(offset)));
    }

    /// Stores the argument of a journalled PING, if it is a receipt.
    pub fn insert(&mut self, receipt: &[u8]) {
        let Some((header, section)) = receipt
            .strip_prefix(RECEIPT_TAG)
            .and_then(<[u8]>::split_first_chunk::<32>)
        else {
            return;
        };
        let [origin, client, sequence, offset] =
            std::array::from_fn(|at| u64::from_le_bytes(header.as_chunks().0[at]));
        self.load_from(offset);
        let stored = match self.recent.batches.entry(SessionKey { origin, client }) {
            Entry::Occupied(entry) => {
                self.recent.bytes -= entry.get().memory();
                entry.into_mut()
            }
            Entry::Vacant(entry) => {
                let earlier = self.older.batches.remove(entry.key());
                self.older.bytes -= earlier.as_ref().map_or(0, Stored::memory);
                entry.insert(earlier.unwrap_or_default())
            }
        };
        if stored.sequence != sequence {
            stored.sections.clear();
            stored.sections.shrink_to(4 * section.len());
        }
        stored.sequence = sequence;
        stored.offset = offset;
        stored.sections.extend_from_slice(section);
        self.recent.bytes += stored.memory();
        if self.recent.bytes > GENERATION_BYTES {
            self.rotate();
        }
    }

    fn get(&self, key: SessionKey) -> Option<&Stored> {
        (self.recent.batches.get(&key)).or_else(|| self.older.batches.get(&key))
    }

    /// Returns the sequence number of the session's last batch that has a receipt.
    pub fn last_sequence(&self, key: SessionKey) -> Option<u64> {
        self.get(key).map(|stored| stored.sequence)
    }

    /// Looks for a batch that cannot have run before the offset `floor`.
    pub fn find(&self, key: SessionKey, sequence: u64, floor: u64) -> Lookup {
        match self.get(key) {
            Some(stored) if stored.sequence == sequence => {
                stored.outcome().map_or(Lookup::Unknown, Lookup::Found)
            }
            // A later receipt would have replaced it.
            Some(stored) if stored.sequence < sequence => Lookup::NotRun,
            None if self.complete_from.is_some_and(|start| start <= floor) => Lookup::NotRun,
            _ => Lookup::Unknown,
        }
    }

    /// Returns the journal offset from which no receipt is missing.
    pub fn complete_from(&self) -> Option<u64> {
        self.complete_from
    }

    pub fn expire(&mut self, now_ms: i64) {
        if self.rotated_ms == 0 {
            self.rotated_ms = now_ms;
        } else if (now_ms - self.rotated_ms).abs() >= GENERATION_MS {
            self.rotate();
        }
    }

    fn rotate(&mut self) {
        let forgotten = std::mem::replace(&mut self.older, std::mem::take(&mut self.recent));
        let ends = forgotten
            .batches
            .values()
            .map(|stored| stored.offset.saturating_add(1));
        self.complete_from = self.complete_from.max(ends.max());
        self.rotated_ms = 0;
    }

    pub fn memory(&self) -> usize {
        self.recent.bytes + self.older.bytes
    }
}
