//! Parses range bounds and resolves them to ranks.

use std::ops::Range;

use almandine_catalog::CommandError;
use almandine_protocol::number;
use almandine_storage::StrRef;
use almandine_storage::types::zset::LiveZset;

use crate::Changes;

/// The lower and upper bounds of a range.
#[derive(Debug, Clone, Copy)]
pub enum Bounds<'a> {
    Rank(i64, i64),
    Score(Endpoint<f64>, Endpoint<f64>),
    Lex(Lex<'a>, Lex<'a>),
}

/// An open or closed bound.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint<T> {
    at: T,
    is_open: bool,
}

/// A bound of a lexicographic range.
#[derive(Debug, Clone, Copy)]
pub enum Lex<'a> {
    Lowest,
    Highest,
    Member(Endpoint<&'a [u8]>),
}

impl Bounds<'_> {
    /// Whether the ranks depend on how this node stores the sorted set, so that a write must journal them. Members with
    /// different scores are not in lexicographic order.
    pub(super) fn depend_on_encoding(&self, zset: LiveZset<'_>) -> bool {
        let score = |rank| zset.get(rank).map(|(_, score)| score);
        matches!(self, Bounds::Lex(..)) && score(0) != score(zset.len().saturating_sub(1))
    }

    /// Returns the ascending ranks within the bounds. With `reverse`, rank bounds count from the highest member.
    pub fn ranks(&self, zset: LiveZset<'_>, reverse: bool) -> Range<usize> {
        let range = match self {
            Bounds::Rank(start, stop) => {
                let length = zset.len() as i64;
                let from_end = |index: i64| {
                    if index < 0 {
                        index.saturating_add(length)
                    } else {
                        index
                    }
                };
                let (start, stop) = (from_end(*start).max(0), from_end(*stop).min(length - 1));
                if start > stop {
                    0..0
                } else if reverse {
                    (length - 1 - stop) as usize..(length - start) as usize
                } else {
                    start as usize..stop as usize + 1
                }
            }
            Bounds::Score(low, high) => {
                let start =
                    zset.rank_where(|score, _| score < low.at || (low.is_open && score == low.at));
                let end = zset
                    .rank_where(|score, _| score < high.at || (!high.is_open && score == high.at));
                start..end
            }
            Bounds::Lex(low, high) => {
                let start = zset.rank_where(|_, member| low.is_above(member, true));
                let end = zset.rank_where(|_, member| high.is_above(member, false));
                start..end
            }
        };
        range.start.min(range.end)..range.end
    }
}

impl Lex<'_> {
    /// Returns whether this bound sorts after `member`. For an equal member, that holds for an open lower bound and a
    /// closed upper bound.
    fn is_above(&self, member: StrRef<'_>, is_lower: bool) -> bool {
        let mut digits = itoa::Buffer::new();
        match self {
            Lex::Lowest => false,
            Lex::Highest => true,
            Lex::Member(bound) => {
                let member = member.bytes(&mut digits);
                member < bound.at || (member == bound.at && bound.is_open == is_lower)
            }
        }
    }
}

/// Journals `command` with the first and the last of `ranks`, which must not be empty.
pub(super) fn journal_ranks(changes: &mut Changes, command: &[&[u8]], ranks: &Range<usize>) {
    let [first, last] = [ranks.start, ranks.end - 1].map(|rank| rank.to_string());
    changes.journal(&[command, &[first.as_bytes(), last.as_bytes()]].concat());
}

pub fn score_bound(text: &[u8]) -> Result<Endpoint<f64>, CommandError> {
    let (is_open, text) = match text {
        [b'(', text @ ..] => (true, text),
        text => (false, text),
    };
    // Bounds have different parsing rules from scores.
    let at = number::parse_bound(text).ok_or(CommandError::new("ERR min or max is not a float"))?;
    Ok(Endpoint { at, is_open })
}

pub(super) fn lex_bound(text: &[u8]) -> Result<Lex<'_>, CommandError> {
    match text {
        b"-" => Ok(Lex::Lowest),
        b"+" => Ok(Lex::Highest),
        [b'(', at @ ..] => Ok(Lex::Member(Endpoint { at, is_open: true })),
        [b'[', at @ ..] => Ok(Lex::Member(Endpoint { at, is_open: false })),
        _ => Err(CommandError::new(
            "ERR min or max not valid string range item",
        )),
    }
}
