//! Suggestion dictionaries: weighted strings for autocompletion.
//!
//! Entries are sorted by their case-folded text, so the completions of a prefix are adjacent. They are stored in blocks
//! that know their highest score and shortest text, which lets a lookup skip those that cannot improve its result.

mod completion;
#[cfg(test)]
mod tests;

pub use completion::{Completion, Matching};

use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};

/// Redis's limit on the text of an entry. Its length in characters must also fit in a `u8`.
const TEXT_BYTES_MAX: usize = 512;
const BLOCK_ENTRIES_MAX: usize = 128;

/// A suggestion dictionary.
#[derive(Debug, Clone, Default)]
pub struct Suggestions {
    /// No block is empty.
    blocks: Vec<Block>,
    len: usize,
}

/// An entry of a dictionary.
#[derive(Debug, Clone)]
pub struct Suggestion {
    /// The folded text, the original text if it differs, the payload, and the NUL that ends it in RDB files.
    bytes: Box<[u8]>,
    /// Never NaN.
    score: f32,
    folded_end: u16,
    text_start: u16,
    text_end: u16,
    characters: u8,
}

/// How a score applies to an existing entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    Replace,
    Increment,
}

#[derive(Debug, Clone)]
struct Block {
    entries: Vec<Suggestion>,
    score_max: f32,
    characters_min: u8,
}

/// The position of an entry. The end of the dictionary is the start of the block after the last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    block: usize,
    index: usize,
}

/// Folds case without changing the number of characters, on which scores depend.
fn fold(text: &[u8]) -> String {
    let fold_character = |character: char| {
        // Upper case comes first to unify variants such as the two forms of sigma.
        let mut folded = character.to_uppercase().flat_map(char::to_lowercase);
        folded.next().unwrap_or(character)
    };
    let text = String::from_utf8_lossy(text);
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    text.chars().map(fold_character).collect()
}

/// Replaces NaN, which has no rank, and negative zero, which an AOF cannot recreate, with 0.
fn normalized(score: f32) -> f32 {
    if score.is_nan() { 0.0 } else { score + 0.0 }
}

impl Suggestion {
    /// Returns `None` if `text` is empty or too long. An empty `payload` means none.
    pub fn new(text: &[u8], score: f32, payload: &[u8]) -> Option<Suggestion> {
        if !(1..=TEXT_BYTES_MAX).contains(&text.len()) {
            return None;
        }
        let folded = fold(text);
        let original = if folded.as_bytes() == text { &[] } else { text };
        let text_end = folded.len() + original.len();
        Some(Suggestion {
            characters: folded.chars().count().try_into().ok()?,
            folded_end: folded.len().try_into().ok()?,
            text_start: (text_end - text.len()).try_into().ok()?,
            text_end: text_end.try_into().ok()?,
            score: normalized(score),
            bytes: [folded.as_bytes(), original, payload, b"\0"]
                .concat()
                .into(),
        })
    }

    pub fn text(&self) -> &[u8] {
        &self.bytes[self.text_start.into()..self.text_end.into()]
    }

    pub fn score(&self) -> f32 {
        self.score
    }

    pub fn payload(&self) -> Option<&[u8]> {
        let (_, payload) = self.terminated_payload().split_last()?;
        (!payload.is_empty()).then_some(payload)
    }

    pub(crate) fn terminated_payload(&self) -> &[u8] {
        &self.bytes[self.text_end.into()..]
    }

    fn folded(&self) -> &[u8] {
        &self.bytes[..self.folded_end.into()]
    }

    fn sort_key(&self) -> (&[u8], &[u8]) {
        (self.folded(), self.text())
    }
}

impl Block {
    fn new(entries: Vec<Suggestion>) -> Block {
        let mut block = Block {
            entries,
            score_max: 0.0,
            characters_min: 0,
        };
        block.summarize();
        block
    }

    fn summarize(&mut self) {
        self.score_max = f32::NEG_INFINITY;
        self.characters_min = u8::MAX;
        for entry in &self.entries {
            self.score_max = self.score_max.max(entry.score);
            self.characters_min = self.characters_min.min(entry.characters);
        }
    }

    fn insert(&mut self, index: usize, entry: Suggestion) {
        self.score_max = self.score_max.max(entry.score);
        self.characters_min = self.characters_min.min(entry.characters);
        self.entries.insert(index, entry);
    }

    /// Removes and returns the second half.
    fn split(&mut self) -> Block {
        let second = self.entries.split_off(self.entries.len() / 2);
        self.entries.shrink_to_fit();
        self.summarize();
        Block::new(second)
    }

    fn memory(&self) -> usize {
        let strings: usize = self
            .entries
            .iter()
            .map(|entry| entry.bytes.len().next_multiple_of(8))
            .sum();
        strings + self.entries.capacity() * size_of::<Suggestion>()
    }
}

impl Suggestions {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds an entry, or updates the one with the same text. That keeps its payload unless `entry` has one.
    pub fn add(&mut self, entry: Suggestion, update: Update) {
        let at = self.partition_point(|other| other.sort_key() < entry.sort_key());
        if self
            .get(at)
            .is_none_or(|other| other.text() != entry.text())
        {
            return self.insert(at, entry);
        }
        let block = &mut self.blocks[at.block];
        let existing = &mut block.entries[at.index];
        existing.score = match update {
            Update::Replace => entry.score,
            Update::Increment => normalized(existing.score + entry.score),
        };
        if entry.payload().is_some() {
            existing.bytes = entry.bytes;
        }
        block.summarize();
    }

    fn insert(&mut self, mut at: Position, entry: Suggestion) {
        self.len += 1;
        let Some(last) = self.blocks.last() else {
            self.blocks = vec![Block::new(vec![entry])];
            return;
        };
        if at.block == self.blocks.len() {
            at = Position {
                block: at.block - 1,
                index: last.entries.len(),
            };
        }
        let block = &mut self.blocks[at.block];
        block.insert(at.index, entry);
        if block.entries.len() == BLOCK_ENTRIES_MAX {
            let second = block.split();
            self.blocks.insert(at.block + 1, second);
        }
    }

    /// Removes the entry with exactly this text. Returns whether there was one.
    pub fn remove(&mut self, text: &[u8]) -> bool {
        if text.len() > TEXT_BYTES_MAX {
            return false;
        }
        let at = self.position_of(text);
        if self.get(at).is_none_or(|entry| entry.text() != text) {
            return false;
        }
        self.len -= 1;
        let block = &mut self.blocks[at.block];
        block.entries.remove(at.index);
        block.summarize();
        if block.entries.is_empty() {
            self.blocks.remove(at.block);
        } else if block.entries.len() <= block.entries.capacity() / 4 {
            block.entries.shrink_to_fit();
        }
        self.merge_if_sparse(at.block);
        self.merge_if_sparse(at.block.saturating_sub(1));
        if self.blocks.len() <= self.blocks.capacity() / 4 {
            self.blocks.shrink_to_fit();
        }
        true
    }

    /// Merges a block with the next one if together they are at most half full.
    fn merge_if_sparse(&mut self, block: usize) {
        if let Some([first, second]) = self.blocks.get_mut(block..block + 2)
            && first.entries.len() + second.entries.len() <= BLOCK_ENTRIES_MAX / 2
        {
            first.entries.append(&mut second.entries);
            first.summarize();
            self.blocks.remove(block + 1);
        }
    }

    /// Iterates from where `text` is or would be. The order depends only on the texts.
    pub fn iter_from<'a>(&'a self, text: &[u8]) -> impl Iterator<Item = &'a Suggestion> + use<'a> {
        let at = self.position_of(text);
        self.blocks[at.block..]
            .iter()
            .flat_map(|block| &block.entries)
            .skip(at.index)
    }

    /// Returns heap usage in bytes, estimated from about `samples` blocks (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        let stride = self.blocks.len().checked_div(samples).unwrap_or(1).max(1);
        let sampled = self.blocks.iter().step_by(stride);
        let entries: usize = sampled.clone().map(|block| block.entries.len()).sum();
        let bytes: usize = sampled.map(Block::memory).sum();
        self.blocks.capacity() * size_of::<Block>()
            + bytes.saturating_mul(self.len) / entries.max(1)
    }

    fn get(&self, at: Position) -> Option<&Suggestion> {
        self.blocks.get(at.block)?.entries.get(at.index)
    }

    fn position_of(&self, text: &[u8]) -> Position {
        let folded = fold(text);
        self.partition_point(|entry| entry.sort_key() < (folded.as_bytes(), text))
    }

    /// Returns the position of the first entry for which `is_before` is false.
    fn partition_point(&self, is_before: impl Fn(&Suggestion) -> bool) -> Position {
        let block = self
            .blocks
            .partition_point(|block| block.entries.last().is_some_and(&is_before));
        let index = self
            .blocks
            .get(block)
            .map_or(0, |block| block.entries.partition_point(&is_before));
        Position { block, index }
    }
}

impl CompactInSteps for Suggestions {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let Some(block) = self.blocks.get_mut(at.position as usize) else {
            compactor.vec(&mut self.blocks);
            return true;
        };
        // Payloads can be large, so a step moves one entry.
        match block.entries.get_mut(at.stage) {
            Some(entry) => {
                compactor.slice(&mut entry.bytes);
                at.stage += 1;
            }
            None => {
                compactor.vec(&mut block.entries);
                at.stage = 0;
                at.position += 1;
            }
        }
        false
    }
}
