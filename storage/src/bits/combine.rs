//! The bits of several strings become those of one.

use std::borrow::Cow;

use multiversion::multiversion;

/// Which bits are 1. Strings that are shorter than others end in zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Those of all strings.
    And,
    /// Those of any string.
    Or,
    /// Those of an odd number of strings.
    Xor,
    /// Those that the first string lacks.
    Not,
    /// Those of the first string alone.
    Diff,
    /// Those of any other string, but not of the first.
    Diff1,
    /// Those of the first string and any other.
    AndOr,
    /// Those of exactly one string.
    One,
}

/// Bytes of the result that are made at a time: they stay in the cache while one string after the other is read.
const BLOCK: usize = 64 << 10;

/// The result is as long as the longest string.
#[multiversion(targets("x86_64+avx2"))]
pub fn combine(operation: Operation, sources: &[Cow<'_, [u8]>]) -> Vec<u8> {
    let Some((first, others)) = sources.split_first() else {
        return Vec::new();
    };
    let len = sources.iter().map(|source| source.len()).max();
    let len = len.unwrap_or_default();
    let mut result = Vec::with_capacity(len);
    while result.len() < len {
        let start = result.len();
        let end = len.min(start + BLOCK);
        let part = |source: &'_ Cow<'_, [u8]>| {
            let end = end.min(source.len());
            start.min(end)..end
        };
        let others = others.iter().map(|other| &other[part(other)]);
        let first = &first[part(first)];
        append(&mut result, end - start, operation, first, others);
    }
    result
}

/// Appends what an operation makes of the first string and each other, one after the other. The first two are not copied before.
#[inline(always)]
fn fold<'a>(
    result: &mut Vec<u8>,
    first: &[u8],
    mut others: impl Iterator<Item = &'a [u8]>,
    operation: impl Fn(u8, u8) -> u8,
) {
    let start = result.len();
    let Some(second) = others.next() else {
        return result.extend_from_slice(first);
    };
    let both = first.len().min(second.len());
    let pairs = first.iter().zip(second);
    result.extend(pairs.map(|(a, b)| operation(*a, *b)));
    result.extend(first[both..].iter().map(|a| operation(*a, 0)));
    result.extend(second[both..].iter().map(|b| operation(0, *b)));
    for other in others {
        let long = result.len().max(start + other.len());
        result.resize(long, 0);
        let (with, without) = result[start..].split_at_mut(other.len());
        each(with, other, &operation);
        without.iter_mut().for_each(|a| *a = operation(*a, 0));
    }
}

/// Appends the result of a block of `len` bytes, of which the strings may have fewer.
#[inline(always)]
fn append<'a>(
    result: &mut Vec<u8>,
    len: usize,
    operation: Operation,
    first: &[u8],
    others: impl Iterator<Item = &'a [u8]>,
) {
    let start = result.len();
    match operation {
        Operation::And => fold(result, first, others, |a, b| a & b),
        Operation::Or => fold(result, first, others, |a, b| a | b),
        Operation::Xor => fold(result, first, others, |a, b| a ^ b),
        Operation::Diff => fold(result, first, others, |a, b| a & !b),
        Operation::Not => {
            result.extend(first.iter().map(|byte| !byte));
            result.resize(start + len, !0);
        }
        Operation::Diff1 | Operation::AndOr => {
            result.resize(start + len, 0);
            let block = &mut result[start..];
            others.for_each(|other| each(block, other, |a, b| a | b));
            match operation {
                Operation::AndOr => {
                    each(block, first, |a, b| a & b);
                    block[first.len()..].fill(0);
                }
                _ => each(block, first, |a, b| a & !b),
            }
        }
        Operation::One => {
            result.extend_from_slice(first);
            result.resize(start + len, 0);
            let (block, mut several) = (&mut result[start..], vec![0; len]);
            for other in others {
                for ((several, a), b) in several.iter_mut().zip(&mut *block).zip(other) {
                    *several |= *a & b;
                    *a |= b;
                }
            }
            each(block, &several, |a, b| a & !b);
        }
    }
    result.resize(start + len, 0);
}

/// Bytes, for the compiler to take as many at once as there is room for.
#[inline(always)]
fn each(block: &mut [u8], other: &[u8], operation: impl Fn(u8, u8) -> u8) {
    for (a, b) in block.iter_mut().zip(other) {
        *a = operation(*a, *b);
    }
}
