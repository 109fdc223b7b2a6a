//! Finds the best completions of a prefix, with Redis's scores.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::ops::Range;

use super::{Block, Position, Suggestion, Suggestions, fold};
use crate::primitives::work::{Budget, Exhausted};

/// Replaces the score of an entry that counts as the prefix itself.
const EXACT_SCORE: f32 = i32::MAX as f32;
/// The factor for an entry that needs an edit: e^-2.
const EDIT_PENALTY: f64 = 0.135_335_283_236_612_7;
/// The work of the binary searches that try one character at one position of a fuzzy prefix.
const EDIT_STEPS: usize = 2048;

/// Which entries complete a prefix. Case is always ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Matching {
    Prefix,
    /// One character of the prefix may be wrong, missing or extra.
    Fuzzy,
}

/// An entry and its score for one prefix.
#[derive(Debug, Clone, Copy)]
pub struct Completion<'a> {
    pub entry: &'a Suggestion,
    pub score: f32,
}

/// Sorts the highest score first, and equal scores in dictionary order.
#[derive(Debug, Clone, Copy)]
struct Rank {
    score: f32,
    at: Position,
}

impl Ord for Rank {
    fn cmp(&self, other: &Rank) -> Ordering {
        other
            .score
            .total_cmp(&self.score)
            .then(self.at.cmp(&other.at))
    }
}

impl PartialOrd for Rank {
    fn partial_cmp(&self, other: &Rank) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Rank {
    fn eq(&self, other: &Rank) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Rank {}

/// Adjacent matches in one block.
struct Run {
    /// The position of the first, and a score that none exceeds.
    bound: Rank,
    end: usize,
    factor: f64,
}

struct Prefix {
    folded: String,
    /// The first half of `folded`, which is all that Redis compares to decide whether an entry is the prefix itself.
    first_half: String,
    characters: usize,
    /// Redis compares the characters of an entry with the bytes of the prefix.
    bytes: usize,
}

/// Rounds twice, so that all digits are those of Redis.
fn weighted(score: f32, factor: f64, length_difference: usize) -> f32 {
    let penalized = (f64::from(score) * factor) as f32;
    (f64::from(penalized) / ((1 + length_difference) as f64).sqrt()) as f32
}

impl Prefix {
    fn new(text: &[u8]) -> Prefix {
        let folded = fold(text);
        let characters = folded.chars().count();
        let first_half = folded.chars().take(characters.div_ceil(2)).collect();
        Prefix {
            folded,
            first_half,
            characters,
            bytes: text.len(),
        }
    }

    fn score(&self, entry: &Suggestion, factor: f64) -> f32 {
        let characters = usize::from(entry.characters);
        let is_exact =
            characters == self.characters && entry.text().starts_with(self.first_half.as_bytes());
        let score = if is_exact { EXACT_SCORE } else { entry.score };
        weighted(score, factor, characters.abs_diff(self.bytes))
    }

    /// Returns a score that no entry of `block` exceeds.
    fn bound(&self, block: &Block, factor: f64) -> f32 {
        let characters = usize::from(block.characters_min);
        // Length raises a negative score, toward 0.
        let floor = if characters <= self.characters {
            EXACT_SCORE
        } else {
            0.0
        };
        weighted(
            block.score_max.max(floor),
            factor,
            characters.saturating_sub(self.bytes),
        )
    }
}

impl Suggestions {
    /// Returns the `count` best completions of `prefix`, best first.
    pub fn complete(
        &self,
        prefix: &[u8],
        matching: Matching,
        count: usize,
        work: &mut Budget,
    ) -> Result<Vec<Completion<'_>>, Exhausted> {
        let prefix = Prefix::new(prefix);
        let exact = self.starting_with(&prefix.folded);
        let mut runs = Vec::from_iter(self.runs(exact.clone(), &prefix, 1.0));
        if matching == Matching::Fuzzy {
            let mut ranges = self.one_edit_away(&prefix.folded, work)?;
            ranges.sort_unstable_by_key(|range| range.start);
            // The ranges may overlap each other and `exact`.
            let mut covered = Position::default();
            for range in ranges {
                let start = range.start.max(covered);
                covered = covered.max(range.end);
                for part in [
                    start..range.end.min(exact.start),
                    start.max(exact.end)..range.end,
                ] {
                    runs.extend(self.runs(part, &prefix, EDIT_PENALTY));
                }
            }
        }
        let completion = |Rank { score, at }| Completion {
            entry: &self.blocks[at.block].entries[at.index],
            score,
        };
        Ok(self
            .best(runs, &prefix, count)
            .into_iter()
            .map(completion)
            .collect())
    }

    fn best(&self, mut runs: Vec<Run>, prefix: &Prefix, count: usize) -> Vec<Rank> {
        runs.sort_unstable_by_key(|run| run.bound);
        let mut best = BinaryHeap::new();
        for run in runs {
            if best.len() == count && best.peek().is_none_or(|worst| *worst < run.bound) {
                break;
            }
            let block = run.bound.at.block;
            let first = run.bound.at.index;
            for (index, entry) in (first..).zip(&self.blocks[block].entries[first..run.end]) {
                let score = prefix.score(entry, run.factor);
                let rank = Rank {
                    score,
                    at: Position { block, index },
                };
                if best.len() < count {
                    best.push(rank);
                } else if let Some(mut worst) = best.peek_mut()
                    && rank < *worst
                {
                    *worst = rank;
                }
            }
        }
        let mut ranks = best.into_vec();
        ranks.sort_unstable();
        ranks
    }

    /// Splits `range`, which may be empty or reversed, at the ends of blocks.
    fn runs(
        &self,
        range: Range<Position>,
        prefix: &Prefix,
        factor: f64,
    ) -> impl Iterator<Item = Run> {
        (range.start.block..=range.end.block).filter_map(move |number| {
            let block = self.blocks.get(number)?;
            let at = range.start.max(Position {
                block: number,
                index: 0,
            });
            let end = if number == range.end.block {
                range.end.index
            } else {
                block.entries.len()
            };
            let score = prefix.bound(block, factor);
            (at.index < end).then_some(Run {
                bound: Rank { score, at },
                end,
                factor,
            })
        })
    }

    fn starting_with(&self, folded: &str) -> Range<Position> {
        let start = self.partition_point(|entry| entry.folded() < folded.as_bytes());
        match self.get(start) {
            Some(entry) if entry.folded().starts_with(folded.as_bytes()) => {
                start..self.end_of(folded)
            }
            _ => start..start,
        }
    }

    /// Returns the position after all entries that start with `folded`.
    fn end_of(&self, folded: &str) -> Position {
        self.partition_point(|entry| {
            let text = entry.folded();
            text.get(..folded.len()).unwrap_or(text) <= folded.as_bytes()
        })
    }

    /// Returns the completions of each string that is one edit away from `folded`.
    fn one_edit_away(
        &self,
        folded: &str,
        work: &mut Budget,
    ) -> Result<Vec<Range<Position>>, Exhausted> {
        let mut ranges = Vec::new();
        for (offset, character) in folded.char_indices() {
            let (head, tail) = folded.split_at(offset);
            let rest = &tail[character.len_utf8()..];
            ranges.push(self.starting_with(&[head, rest].concat()));
            // Deleting the last character covers the other edits at its position.
            if rest.is_empty() {
                break;
            }
            // Only characters that follow `head` in some entry are worth inserting or substituting.
            let mut at = self.partition_point(|entry| entry.folded() <= head.as_bytes());
            while let Some(branch) = self.get(at).and_then(|entry| extended(head, entry)) {
                work.spend(EDIT_STEPS)?;
                let edits =
                    [tail, rest].map(|ending| self.starting_with(&[branch, ending].concat()));
                ranges.extend(edits.into_iter().filter(|range| !range.is_empty()));
                at = self.end_of(branch);
            }
        }
        Ok(ranges)
    }
}

/// Returns `head` with the character that follows it in `entry`, or `None` if `entry` does not continue `head`.
fn extended<'a>(head: &str, entry: &'a Suggestion) -> Option<&'a str> {
    let folded = str::from_utf8(entry.folded()).ok()?;
    let next = folded.strip_prefix(head)?.chars().next()?;
    folded.get(..head.len() + next.len_utf8())
}
