//! Replication history: the current replication ID, and earlier IDs with the offsets at which they ended.
//!
//! Redis keeps one earlier ID (`replid2`, `second_repl_offset`). Keeping several lets a node find its divergence point
//! after several failovers.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id_generator::IdGenerator;

/// A replication ID: 40 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Id([u8; 20]);

/// The replication IDs of a stream, oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    id: Id,
    /// Earlier IDs, each with the offset after its last byte.
    earlier: Vec<(Id, u64)>,
}

/// Maximum number of earlier IDs to keep.
const EARLIER_MAX: usize = 32;
const MARK: [u8; 4] = [0xa1, 0x3a, 0x4d, 0x01];

impl Id {
    /// Derives an ID from a random seed.
    pub fn new(seed: u64) -> Self {
        Id(IdGenerator::new(seed).id())
    }

    /// Returns a similar ID that [is marked](Id::is_marked).
    #[must_use]
    pub fn marked(mut self) -> Self {
        self.0[20 - MARK.len()..].copy_from_slice(&MARK);
        self
    }

    /// Whether the node that writes under this ID spells expiries and evictions differently from a client's deletions.
    /// Standalone nodes and Redis do not.
    pub fn is_marked(self) -> bool {
        self.0.ends_with(&MARK)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.0.map(|byte| {
            [byte >> 4, byte & 0xf].map(|digit| b"0123456789abcdef"[usize::from(digit)])
        });
        f.write_str(str::from_utf8(digits.as_flattened()).expect("digits are ASCII"))
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A malformed replication ID or history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BadId;

impl FromStr for Id {
    type Err = BadId;

    fn from_str(text: &str) -> Result<Self, BadId> {
        let mut bytes = [0; 20];
        if text.len() != 40 || !text.is_ascii() {
            return Err(BadId);
        }
        for (byte, digits) in bytes.iter_mut().zip(text.as_bytes().chunks(2)) {
            let digits = std::str::from_utf8(digits).map_err(|_| BadId)?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| BadId)?;
        }
        Ok(Id(bytes))
    }
}

impl History {
    /// Creates a history with a single ID.
    pub fn new(id: Id) -> Self {
        History {
            id,
            earlier: Vec::new(),
        }
    }

    /// Creates a history from the current ID and the earlier IDs with their end offsets, oldest first.
    pub fn restore(id: Id, earlier: Vec<(Id, u64)>) -> Self {
        History { id, earlier }
    }

    /// Returns the current ID.
    pub fn id(&self) -> Id {
        self.id
    }

    /// Returns the previous ID and the offset after its last byte.
    pub fn previous(&self) -> Option<(Id, u64)> {
        self.earlier.last().copied()
    }

    /// Returns all earlier IDs, oldest first.
    pub fn earlier(&self) -> &[(Id, u64)] {
        &self.earlier
    }

    /// Switches to a new ID at `offset`.
    pub fn switch_id(&mut self, id: Id, offset: u64) {
        if id == self.id {
            return;
        }
        // Earlier IDs cannot extend past the start of the new one.
        for (_, end) in &mut self.earlier {
            *end = (*end).min(offset);
        }
        self.earlier.push((self.id, offset));
        if self.earlier.len() > EARLIER_MAX {
            self.earlier.remove(0);
        }
        self.id = id;
    }

    /// Formats all IDs with their end offsets for [`History::parse`]. The current ID ends at `end`.
    pub fn encode(&self, end: u64) -> String {
        let words = self.id_spans(end).map(|(id, end)| format!("{id}:{end}"));
        words.collect::<Vec<_>>().join(",")
    }

    /// Parses the output of [`History::encode`] into the history and its end offset.
    ///
    /// # Errors
    /// The text is malformed, or lists more IDs than a node keeps.
    pub fn parse(text: &str) -> Result<(History, u64), BadId> {
        let parse_span = |word: &str| {
            let (id, end) = word.split_once(':').ok_or(BadId)?;
            Ok((id.parse::<Id>()?, end.parse::<u64>().map_err(|_| BadId)?))
        };
        let mut words = text.split(',');
        let id_spans = words.by_ref().take(EARLIER_MAX + 1).map(parse_span);
        let mut earlier = id_spans.collect::<Result<Vec<_>, BadId>>()?;
        let (id, end) = earlier
            .pop()
            .filter(|_| words.next().is_none())
            .ok_or(BadId)?;
        Ok((History { id, earlier }, end))
    }

    /// The last offset that this stream, which ends at `end`, shares with `other`, which ends at `other_end`. Returns `None` if
    /// they have no ID in common.
    pub fn common_offset(&self, end: u64, other: &History, other_end: u64) -> Option<u64> {
        let shared = other.id_spans(other_end).filter_map(|(id, theirs)| {
            let (_, ours) = self.id_spans(end).rfind(|(own, _)| *own == id)?;
            Some(ours.min(theirs))
        });
        shared.max()
    }

    /// Returns the newest ID under which this stream, which ends at `end`, can partially resync from a primary with
    /// history `other`.
    pub fn resumable_id(&self, end: u64, other: &History) -> Option<Id> {
        let mut id_spans = self.id_spans(end).rev();
        let found = id_spans.find(|&(id, ours)| ours >= end && other.has_prefix(id, end));
        found.map(|(id, _)| id)
    }

    /// Returns the ID under which the last byte before `end` was written. Later IDs, such as one created by a restart,
    /// cover no bytes.
    pub fn id_of_last_write(&self, end: u64) -> Id {
        let found = self.id_spans(end).find(|&(_, ours)| ours >= end);
        found.map_or(self.id, |(id, _)| id)
    }

    /// Whether the stream has, or once had, this ID.
    pub fn has(&self, id: Id) -> bool {
        self.id_spans(0).any(|(own, _)| own == id)
    }

    /// Every ID with the offset at which it ended, oldest first; the present one ends at `end`.
    pub fn id_spans(&self, end: u64) -> impl DoubleEndedIterator<Item = (Id, u64)> {
        self.earlier.iter().copied().chain([(self.id, end)])
    }

    /// Returns whether the stream of `id` up to `offset` is a prefix of this one. The caller must check `offset`
    /// against the current end.
    pub fn has_prefix(&self, id: Id, offset: u64) -> bool {
        let mut earlier = self.earlier.iter().rev();
        id == self.id || earlier.any(|(old, end)| *old == id && offset <= *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_forty_hex_digits() {
        let id = Id::new(7);
        let text = id.to_string();
        assert_eq!(text.len(), 40);
        assert_eq!(text.parse(), Ok(id));
        for bad in ["", "?", &"g".repeat(40), &"a".repeat(39), &"ä".repeat(20)] {
            assert_eq!(bad.parse::<Id>(), Err(BadId));
        }
    }

    #[test]
    fn every_earlier_id_counts_up_to_its_end() {
        let mut history = History::new(Id::new(1));
        history.switch_id(Id::new(2), 100);
        history.switch_id(Id::new(3), 250);
        assert_eq!(history.previous(), Some((Id::new(2), 250)));
        assert!(history.has_prefix(Id::new(1), 100));
        assert!(!history.has_prefix(Id::new(1), 101));
        assert!(history.has_prefix(Id::new(2), 250));
        assert!(!history.has_prefix(Id::new(2), 251));
        assert!(history.has_prefix(Id::new(3), 9999));
        assert!(!history.has_prefix(Id::new(4), 0));
    }

    #[test]
    fn finds_divergence_point() {
        let mut promoted = History::new(Id::new(1));
        let mut demoted = promoted.clone();
        // The old primary continued alone up to 900, then restarted with a new ID.
        promoted.switch_id(Id::new(2), 800);
        demoted.switch_id(Id::new(3), 900);
        assert_eq!(promoted.common_offset(1500, &demoted, 950), Some(800));
        assert_eq!(demoted.common_offset(950, &promoted, 1500), Some(800));
        assert_eq!(promoted.common_offset(1500, &promoted, 1000), Some(1000));
        let unrelated = History::new(Id::new(7));
        assert_eq!(promoted.common_offset(1500, &unrelated, 10), None);
        assert_eq!(History::parse(&promoted.encode(1500)), Ok((promoted, 1500)));
        for bad in [
            "",
            "x:1",
            ":",
            &format!("{}:", Id::new(1)),
            &format!("{}:1,", Id::new(1)),
            &vec![unrelated.encode(1); EARLIER_MAX + 2].join(","),
        ] {
            assert_eq!(History::parse(bad), Err(BadId), "{bad}");
        }
    }

    #[test]
    fn the_number_of_ids_is_bounded() {
        let mut history = History::new(Id::new(0));
        for n in 1..100 {
            history.switch_id(Id::new(n), n);
        }
        assert_eq!(history.earlier().len(), EARLIER_MAX);
        assert!(!history.has_prefix(Id::new(1), 1));
        assert!(history.has_prefix(Id::new(98), 99));
    }

    #[test]
    fn a_restarted_node_resumes_under_an_id_that_the_primary_knows() {
        let [first, second, restarted] = [1, 2, 3].map(Id::new);
        let (mut primary, mut own) = (History::new(first), History::new(first));
        primary.switch_id(second, 100);
        own.switch_id(restarted, 100);
        assert_eq!(own.resumable_id(100, &primary), Some(first));
        assert_eq!(own.id_of_last_write(100), first);
        // It has written under its own ID.
        assert_eq!(own.resumable_id(101, &primary), None);
        assert_eq!(own.id_of_last_write(101), restarted);
        // It has more bytes under the first ID than the primary.
        assert_eq!(History::new(first).resumable_id(101, &primary), None);
    }
}
