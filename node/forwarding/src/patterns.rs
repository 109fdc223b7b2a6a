//! Finds the pub/sub patterns that match a channel, without trying all of them.
//!
//! A channel can match a pattern only if it has the pattern's literal start and its literal end, so patterns are indexed
//! by both.

use std::collections::BTreeMap;

use almandine_storage::primitives::glob::{self, Glob};

/// The patterns that share a literal start. A key is the reversed literal end, a star, and the pattern, so that
/// [`glob::candidates`] finds it by the reversed channel.
type ByEnd = BTreeMap<Box<[u8]>, Box<Glob<'static>>>;

/// A set of patterns.
#[derive(Debug, Default)]
pub struct PatternIndex {
    by_start: BTreeMap<Box<[u8]>, ByEnd>,
}

/// Returns the literal start of `pattern`, and its key in [`ByEnd`].
fn index_keys(pattern: &[u8]) -> (&[u8], Box<[u8]>) {
    let is_literal = |byte: &&u8| !b"*?[\\".contains(*byte);
    let (start, rest) = pattern.split_at(pattern.iter().take_while(is_literal).count());
    let mut key: Vec<u8> = Vec::new();
    // The last bytes could be inside a class.
    if !rest.contains(&b'[') {
        key.extend(rest.iter().rev().take_while(is_literal));
    }
    key.push(b'*');
    key.extend_from_slice(pattern);
    (start, key.into_boxed_slice())
}

impl PatternIndex {
    pub fn insert(&mut self, pattern: &[u8]) {
        let (start, key) = index_keys(pattern);
        let by_end = self.by_start.entry(Box::from(start)).or_default();
        by_end.insert(key, Box::new(Glob::new(pattern.to_vec())));
    }

    pub fn remove(&mut self, pattern: &[u8]) {
        let (start, key) = index_keys(pattern);
        if let Some(by_end) = self.by_start.get_mut(start) {
            by_end.remove(&key);
            if by_end.is_empty() {
                self.by_start.remove(start);
            }
        }
    }

    /// Visits the patterns that match `channel`, in sorted order.
    pub fn for_each_match(&self, channel: &[u8], mut visit: impl FnMut(&[u8])) {
        if self.by_start.is_empty() {
            return;
        }
        let reversed = Vec::from_iter(channel.iter().rev().copied());
        let mut matches: Vec<&[u8]> = Vec::new();
        for (_, by_end) in glob::candidates(&self.by_start, channel) {
            for (key, compiled) in glob::candidates(by_end, &reversed) {
                if compiled.matches(channel) {
                    matches.extend(key.splitn(2, |byte| *byte == b'*').nth(1));
                }
            }
        }
        matches.sort_unstable();
        for pattern in matches {
            visit(pattern);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use almandine_storage::Rng;
    use almandine_storage::primitives::glob;

    use super::PatternIndex;

    #[test]
    fn finds_the_same_patterns_as_trying_each() {
        const LETTERS: &[u8] = b"aaabb**?[]\\";
        let mut rng = Rng::new(5);
        let mut word = || {
            let length = rng.below(6);
            Vec::from_iter((0..length).map(|_| LETTERS[rng.below(LETTERS.len())]))
        };
        let (mut index, mut patterns) = (PatternIndex::default(), BTreeSet::<Vec<u8>>::new());
        for _ in 0..2000 {
            let (added, removed, channel) = (word(), word(), word());
            index.insert(&added);
            patterns.insert(added);
            index.remove(&removed);
            patterns.remove(&removed);
            let mut found = Vec::new();
            index.for_each_match(&channel, |pattern| found.push(pattern.to_vec()));
            let expected = patterns.iter().filter(|it| glob::matches(it, &channel));
            assert_eq!(found, Vec::from_iter(expected.cloned()), "{channel:?}");
        }
        for pattern in &patterns {
            index.remove(pattern);
        }
        assert!(index.by_start.is_empty());
    }
}
