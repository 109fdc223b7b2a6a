//! Redis's glob patterns.

use std::borrow::{Borrow, Cow};
use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use crate::primitives::work::{Budget, ELEMENT, Exhausted};

/// Length above which a `[...]` class is normalized: all 256 bytes, escaped, plus the brackets.
const CLASS_MAX: usize = 2 * 256 + 2;
/// The bytes that end the literal start of a pattern.
const SPECIAL: &[u8] = b"*?[\\";

/// A preprocessed pattern. The cost of a match is bounded by the length of the text, however long the pattern is.
#[derive(Debug, Clone)]
pub struct Glob<'a> {
    pattern: Cow<'a, [u8]>,
    /// Length of the literal start of the pattern, which rules out most texts with one comparison.
    prefix_len: usize,
}

impl<'a> Glob<'a> {
    /// Preprocesses a long pattern by collapsing consecutive stars and normalizing long classes.
    pub fn new(pattern: impl Into<Cow<'a, [u8]>>) -> Self {
        let pattern = pattern.into();
        if pattern.len() <= CLASS_MAX {
            return Glob::of_normalized(pattern);
        }
        let (mut short, mut rest) = (Vec::new(), &*pattern);
        while let Some(first) = rest.first() {
            let length = match first {
                b'*' => rest.iter().take_while(|byte| **byte == b'*').count(),
                _ => element(rest, 0).0,
            };
            let (token, after) = rest.split_at(length);
            match first {
                b'*' => short.push(b'*'),
                b'[' if length > CLASS_MAX => write_class(token, &mut short),
                _ => short.extend_from_slice(token),
            }
            rest = after;
        }
        Glob::of_normalized(Cow::Owned(short))
    }

    fn of_normalized(pattern: Cow<'a, [u8]>) -> Self {
        let prefix_len = pattern
            .iter()
            .take_while(|byte| !SPECIAL.contains(byte))
            .count();
        Glob {
            pattern,
            prefix_len,
        }
    }

    /// Returns whether `text` matches; see [`matches()`].
    #[inline]
    pub fn matches(&self, text: &[u8]) -> bool {
        self.matches_within(text, &mut { Budget::UNLIMITED }) == Ok(true)
    }

    /// Like [`Glob::matches`], and charges for the work.
    #[inline]
    pub fn matches_within(&self, text: &[u8], budget: &mut Budget) -> Result<bool, Exhausted> {
        let (prefix, rest) = self.pattern.split_at(self.prefix_len);
        match text.strip_prefix(prefix) {
            None => Ok(false),
            // A star matches an empty remainder, but not an empty text.
            Some([]) => matches_within(&self.pattern, text, budget),
            Some(remainder) => matches_within(rest, remainder, budget),
        }
    }

    /// Returns the length of the longest part that follows a star. A match may compare it at each byte of the text.
    pub fn longest_retried_part(&self) -> usize {
        let (mut at, mut star, mut longest) = (0, None, 0);
        while at < self.pattern.len() {
            if self.pattern[at] == b'*' {
                star = Some(at + 1);
            }
            at += element(&self.pattern[at..], 0).0;
            longest = longest.max(star.map_or(0, |start| at - start));
        }
        longest
    }
}

/// Returns, in order, the entries of `patterns` whose literal start is a prefix of `text`. No other one can match it.
///
/// The search skips the other entries range by range, with at most five lookups for each byte of `text`.
pub fn candidates<'a, K: Borrow<[u8]> + Ord, V>(
    patterns: &'a BTreeMap<K, V>,
    text: &'a [u8],
) -> impl Iterator<Item = (&'a K, &'a V)> {
    let mut rest = patterns.range::<[u8], _>(..);
    std::iter::from_fn(move || {
        loop {
            let entry = rest.next()?;
            let pattern: &[u8] = K::borrow(entry.0);
            let pairs = pattern.iter().zip(text);
            let shared = pairs
                .take_while(|(a, b)| a == b && !SPECIAL.contains(a))
                .count();
            let Some(&other) = pattern.get(shared).filter(|byte| !SPECIAL.contains(byte)) else {
                return Some(entry);
            };
            let start = next_candidate(text, shared, other)?;
            rest = patterns.range::<[u8], _>((Bound::Included(start.as_slice()), Bound::Unbounded));
        }
    })
}

/// Returns the lowest possible candidate for `text` above the patterns that start with `text[..shared]` and `other`.
fn next_candidate(text: &[u8], shared: usize, other: u8) -> Option<Vec<u8>> {
    (0..=shared).rev().find_map(|at| {
        let passed = if at == shared { other } else { text[at] };
        let possible = SPECIAL.iter().chain(text.get(at));
        let next = possible.filter(|byte| **byte > passed).min()?;
        Some([&text[..at], &[*next]].concat())
    })
}

/// Tests the names that one command lists, within the work limit.
#[derive(Debug)]
pub struct NameFilter<'a> {
    glob: Option<Glob<'a>>,
    budget: Budget,
}

impl<'a> NameFilter<'a> {
    /// Without a pattern, every name passes.
    pub fn new(pattern: Option<&'a [u8]>) -> Self {
        NameFilter {
            glob: pattern.map(Glob::new),
            budget: Budget::default(),
        }
    }

    /// Returns whether the name matches. Once the limit is exceeded, none does, and [`NameFilter::finish`] fails.
    #[inline]
    pub fn passes(&mut self, name: &[u8]) -> bool {
        self.glob.as_ref().is_none_or(|glob| {
            self.budget.check().is_ok() && {
                self.budget.earn(ELEMENT + name.len());
                glob.matches_within(name, &mut self.budget) == Ok(true)
            }
        })
    }

    pub fn finish(self) -> Result<(), Exhausted> {
        self.budget.check()
    }
}

/// Matches `text` against `pattern` like Redis's `stringmatchlen`: `*`, `?`, `[a-z]`, `[^a]`, `\x`. Does not recurse
/// and takes at most `pattern.len() * text.len()` steps.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_within(pattern, text, &mut { Budget::UNLIMITED }) == Ok(true)
}

fn matches_within(pattern: &[u8], text: &[u8], budget: &mut Budget) -> Result<bool, Exhausted> {
    // In Redis, only the empty pattern matches the empty string. Commands special-case `*` themselves.
    if text.is_empty() {
        return Ok(pattern.is_empty());
    }
    let (mut p, mut t) = (0, 0);
    // Backtracking point: the pattern and text positions after the last star.
    let mut star: Option<(usize, usize)> = None;
    loop {
        match pattern.get(p) {
            Some(b'*') => {
                p += 1;
                if p == pattern.len() {
                    return Ok(true);
                }
                star = Some((p, t));
                continue;
            }
            None if t == text.len() => return Ok(true),
            Some(_) if t < text.len() => {
                let (length, is_match) = element(&pattern[p..], text[t]);
                budget.spend(1 + length)?;
                if is_match {
                    p += length;
                    t += 1;
                    continue;
                }
            }
            _ => {}
        }
        // Backtracking to the last star is enough: if a match exists, one exists with the earlier stars unchanged.
        match star {
            Some((after, taken)) if taken < text.len() => {
                star = Some((after, taken + 1));
                (p, t) = (after, taken + 1);
            }
            _ => return Ok(false),
        }
    }
}

/// Returns the length of the first element of the non-empty `pattern`, and whether it matches `byte`.
fn element(pattern: &[u8], byte: u8) -> (usize, bool) {
    match pattern {
        [b'?', ..] => (1, true),
        [b'[', ..] => class(pattern, byte),
        [b'\\', escaped, ..] => (2, *escaped == byte),
        [literal, ..] => (1, *literal == byte),
        [] => (0, false),
    }
}

/// Like [`element`], for a `[...]` class.
fn class(pattern: &[u8], byte: u8) -> (usize, bool) {
    let mut is_listed = false;
    let (length, is_negated) = read_class(pattern, |range| is_listed |= range.contains(&byte));
    (length, is_listed != is_negated)
}

/// Visits the ranges of the class at the start of `pattern`. Returns its length and whether it is negated. An unclosed
/// class extends to the end of the pattern.
fn read_class(pattern: &[u8], mut visit: impl FnMut(RangeInclusive<u8>)) -> (usize, bool) {
    let is_negated = pattern.get(1) == Some(&b'^');
    let mut i = if is_negated { 2 } else { 1 };
    loop {
        let (length, first, last) = match pattern[i..] {
            [] => return (i, is_negated),
            [b'\\', escaped, ..] => (2, escaped, escaped),
            [b']', ..] => return (i + 1, is_negated),
            [first, b'-', last, ..] => (3, first, last),
            [literal, ..] => (1, literal, literal),
        };
        visit(first.min(last)..=first.max(last));
        i += length;
    }
}

/// Appends a class that matches the same bytes as `class` and lists each once.
fn write_class(class: &[u8], out: &mut Vec<u8>) {
    let mut is_listed = [false; 256];
    let (_, is_negated) = read_class(class, |range| {
        is_listed[usize::from(*range.start())..=usize::from(*range.end())].fill(true);
    });
    let matched = (0..=u8::MAX).filter(|byte| is_listed[usize::from(*byte)] != is_negated);
    out.push(b'[');
    out.extend(matched.flat_map(|byte| [b'\\', byte]));
    out.push(b']');
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{SPECIAL, candidates, matches};
    use crate::Rng;

    #[test]
    fn candidates_are_the_patterns_whose_literal_start_fits() {
        const LETTERS: &[u8] = b"\0*0?A[\\aa\xff";
        let mut rng = Rng::new(3);
        let mut word = || {
            let length = rng.below(5);
            Vec::from_iter((0..length).map(|_| LETTERS[rng.below(LETTERS.len())]))
        };
        for size in 0..1000 {
            let patterns = BTreeMap::from_iter((0..size % 200).map(|_| (word(), ())));
            let text = word();
            let expected = patterns.keys().filter(|pattern| {
                let literal = pattern.split(|byte| SPECIAL.contains(byte)).next();
                text.starts_with(literal.unwrap_or_default())
            });
            let found = Vec::from_iter(candidates(&patterns, &text).map(|(pattern, _)| pattern));
            assert_eq!(found, Vec::from_iter(expected), "{text:?}");
            let mut matching = patterns.keys().filter(|pattern| matches(pattern, &text));
            assert!(matching.all(|pattern| found.contains(&pattern)), "{text:?}");
        }
    }

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, expect) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", false),
            ("**", "", false),
            ("**", "abc", true),
            ("a*c", "abbbc", true),
            ("a*c", "abbb", false),
            ("*a*b*", "xxaxxbxx", true),
            ("*ab", "aab", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hbllo", true),
            ("h[a-b]llo", "hcllo", false),
            ("[]", "a", false),
            ("[^]", "a", true),
            ("[abc", "c", true),
            ("[a-", "-", true),
            ("[\\]]", "]", true),
            ("[a\\-c]", "b", false),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("a\\", "a\\", true),
            ("a\\?", "a?", true),
            ("a*", "b", false),
            ("*?", "", false),
            ("*?", "a", true),
            ("a*\\", "ab\\", true),
        ] {
            let found = matches(pattern.as_bytes(), text.as_bytes());
            assert_eq!(found, expect, "{pattern} {text}");
        }
        assert!(matches(b"\xff[\x00-\x02]*", b"\xff\x01\n"));
    }

    #[test]
    fn many_stars_are_not_exponential() {
        let (pattern, text) = (b"a*".repeat(200), vec![b'a'; 20_000]);
        assert!(matches(&pattern, &text));
        assert!(!matches(&[pattern, b"b".to_vec()].concat(), &text));
    }

    /// A naive recursive reference implementation.
    fn naive_match(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([], text) => text.is_empty(),
            ([b'*', rest @ ..], text) => {
                (0..=text.len()).any(|taken| naive_match(rest, &text[taken..]))
            }
            (_, []) => false,
            (pattern, [byte, rest @ ..]) => {
                let (length, is_match) = super::element(pattern, *byte);
                is_match && naive_match(&pattern[length..], rest)
            }
        }
    }

    #[test]
    fn agrees_with_naive_matcher() {
        let mut seed = 7_u64;
        let mut word = |alphabet: &[u8], longest: u64| {
            let mut random = || {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                seed >> 33
            };
            let length = random() % longest;
            (0..length)
                .map(|_| alphabet[(random() % alphabet.len() as u64) as usize])
                .collect::<Vec<u8>>()
        };
        for _ in 0..50_000 {
            let (pattern, text) = (word(b"ab*?[]^-\\", 8), word(b"ab]\\", 8));
            let expected = match text.is_empty() {
                true => pattern.is_empty(),
                false => naive_match(&pattern, &text),
            };
            let found = matches(&pattern, &text);
            assert_eq!(found, expected, "{pattern:?} {text:?}");
            let found = super::Glob::new(&pattern).matches(&text);
            assert_eq!(found, expected, "prepared {pattern:?} {text:?}");
        }
    }
}
