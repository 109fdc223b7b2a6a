//! Bitwise operations over several strings (BITOP).

use std::borrow::Cow;

use multiversion::multiversion;

/// A BITOP operation. Shorter strings are padded with zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Bits set in all strings.
    And,
    /// Bits set in any string.
    Or,
    /// Bits set in an odd number of strings.
    Xor,
    /// Bits not set in the first string.
    Not,
    /// Bits set only in the first string.
    Diff,
    /// Bits set in any other string but not in the first.
    Diff1,
    /// Bits set in the first string and at least one other.
    AndOr,
    /// Bits set in exactly one string.
    One,
}

/// Result bytes computed at a time, so that they stay in cache while each source is read.
const BLOCK: usize = 64 << 10;

/// Applies `operation` to `sources`. The result is as long as the longest source.
#[multiversion(targets("x86_64+avx2"))]
pub fn combine(operation: Operation, sources: &[Cow<'_, [u8]>]) -> Vec<u8> {
    let Some((first, rest)) = sources.split_first() else {
        return Vec::new();
    };
    let len = sources.iter().map(|source| source.len()).max();
    let len = len.unwrap_or_default();
    let mut result = Vec::with_capacity(len);
    let mut rest = Vec::from_iter(rest);
    while result.len() < len {
        let start = result.len();
        let end = len.min(start + BLOCK);
        // A source that has ended consists of zeros, and one such source has the effect of any number of them.
        let mut has_ended = false;
        rest.retain(|source| source.len() > start || !std::mem::replace(&mut has_ended, true));
        let part = |source: &'_ Cow<'_, [u8]>| {
            let end = end.min(source.len());
            start.min(end)..end
        };
        let rest = rest.iter().map(|other| &other[part(other)]);
        let first = &first[part(first)];
        append(&mut result, end - start, operation, first, rest);
    }
    result
}

/// Replaces all sources but the first with one or two that have the same effect in `operation`.
pub fn condense(operation: Operation, sources: &mut Vec<Cow<'_, [u8]>>) {
    let rest = sources.split_off(1);
    let inner = match operation {
        Operation::And | Operation::Xor => operation,
        _ => Operation::Or,
    };
    let combined = Cow::Owned(combine(inner, &rest));
    if operation == Operation::One {
        // A bit that several sources have must appear twice.
        let pair = [combined, Cow::Owned(combine(Operation::One, &rest))];
        let repeated = combine(Operation::Xor, &pair);
        let [combined, _] = pair;
        sources.extend([combined, Cow::Owned(repeated)]);
    } else {
        sources.push(combined);
    }
}

/// Folds the strings with `operation` and appends the result. Combines the first two without an initial copy.
#[inline(always)]
fn fold<'a>(
    result: &mut Vec<u8>,
    first: &[u8],
    mut rest: impl Iterator<Item = &'a [u8]>,
    on_words: impl Fn(u64, u64) -> u64,
) {
    let operation = |a: u8, b: u8| on_words(a.into(), b.into()) as u8;
    let start = result.len();
    let Some(second) = rest.next() else {
        return result.extend_from_slice(first);
    };
    let common_len = first.len().min(second.len());
    let pairs = first.iter().zip(second);
    result.extend(pairs.map(|(a, b)| operation(*a, *b)));
    result.extend(first[common_len..].iter().map(|a| operation(*a, 0)));
    result.extend(second[common_len..].iter().map(|b| operation(0, *b)));
    for other in rest {
        let new_len = result.len().max(start + other.len());
        result.resize(new_len, 0);
        let (overlap, tail) = result[start..].split_at_mut(other.len());
        apply(overlap, other, &on_words);
        tail.iter_mut().for_each(|a| *a = operation(*a, 0));
    }
}

/// Appends the result for one block of `len` bytes. The sources may be shorter.
#[inline(always)]
fn append<'a>(
    result: &mut Vec<u8>,
    len: usize,
    operation: Operation,
    first: &[u8],
    rest: impl Iterator<Item = &'a [u8]>,
) {
    let start = result.len();
    match operation {
        Operation::And => fold(result, first, rest, |a, b| a & b),
        Operation::Or => fold(result, first, rest, |a, b| a | b),
        Operation::Xor => fold(result, first, rest, |a, b| a ^ b),
        Operation::Diff => fold(result, first, rest, |a, b| a & !b),
        Operation::Not => {
            result.extend(first.iter().map(|byte| !byte));
            result.resize(start + len, !0);
        }
        Operation::Diff1 | Operation::AndOr => {
            result.resize(start + len, 0);
            let block = &mut result[start..];
            rest.for_each(|other| apply(block, other, |a, b| a | b));
            match operation {
                Operation::AndOr => {
                    apply(block, first, |a, b| a & b);
                    block[first.len()..].fill(0);
                }
                _ => apply(block, first, |a, b| a & !b),
            }
        }
        Operation::One => {
            result.extend_from_slice(first);
            result.resize(start + len, 0);
            let (block, mut repeated) = (&mut result[start..], vec![0; len]);
            for other in rest {
                for ((repeated, a), b) in repeated.iter_mut().zip(&mut *block).zip(other) {
                    *repeated |= *a & b;
                    *a |= b;
                }
            }
            apply(block, &repeated, |a, b| a & !b);
        }
    }
    result.resize(start + len, 0);
}

/// Applies `operation` to the start of `block`. Words keep this fast in builds that do not vectorise it.
#[inline(always)]
fn apply(block: &mut [u8], other: &[u8], operation: impl Fn(u64, u64) -> u64) {
    let (words, bytes) = block[..other.len()].as_chunks_mut();
    let (other_words, other_bytes) = other.as_chunks();
    for (a, b) in words.iter_mut().zip(other_words) {
        *a = operation(u64::from_ne_bytes(*a), u64::from_ne_bytes(*b)).to_ne_bytes();
    }
    for (a, b) in bytes.iter_mut().zip(other_bytes) {
        *a = operation((*a).into(), (*b).into()) as u8;
    }
}
