//! Key permissions of a selector.
//!
//! Most patterns have the form `prefix*`. For those, the first eight bytes after the prefix that all share are compared
//! as one `u64`, so twenty patterns cost little more than one.

use std::collections::BTreeMap;

use almandine_catalog::KeyFlags;
use almandine_storage::primitives::glob;

/// Read and write permissions granted by a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permissions(u8);

impl Permissions {
    pub(super) const NONE: Permissions = Permissions(0);
    pub const READ: Permissions = Permissions(1);
    pub(super) const WRITE: Permissions = Permissions(2);
    pub const BOTH: Permissions = Permissions(3);

    pub(super) fn with(self, other: Permissions) -> Permissions {
        Permissions(self.0 | other.0)
    }

    #[inline]
    pub(super) fn contains(self, other: Permissions) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns the permissions that a key with these flags requires. An existence check needs neither read nor write.
    #[inline]
    pub(super) fn needed(flags: KeyFlags) -> Permissions {
        const WRITES: KeyFlags = KeyFlags::INSERT
            .union(KeyFlags::DELETE)
            .union(KeyFlags::UPDATE);
        let read = flags.contains(KeyFlags::ACCESS);
        let write = flags.intersects(WRITES);
        Permissions(u8::from(read) | u8::from(write) << 1)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Keys {
    /// Set by `~*`.
    pub(super) all_allowed: bool,
    patterns: Vec<Pattern>,
    /// Index into `patterns` for each pattern's text.
    by_text: BTreeMap<Vec<u8>, usize>,
    /// Longest common prefix of the patterns in `prefixes`.
    common: Vec<u8>,
    /// Filters for the patterns that are `prefix*` or a literal key.
    prefixes: Vec<KeyPrefix>,
    /// Index into `patterns` for each entry of `prefixes`.
    prefix_indexes: Vec<usize>,
    /// Indexes of the patterns that need glob matching.
    glob_indexes: Vec<usize>,
}

#[derive(Debug, Clone)]
struct Pattern {
    text: Vec<u8>,
    permissions: Permissions,
    /// Number of bytes before the first glob metacharacter.
    length: usize,
    is_literal: bool,
}

/// Up to eight bytes after the common prefix, little-endian, with a mask of the significant bits.
#[derive(Debug, Clone, Copy)]
struct KeyPrefix {
    word: u64,
    mask: u64,
}

impl Keys {
    /// Returns whether `needed` is granted on `key`.
    #[inline]
    pub(super) fn allows(&self, key: &[u8], needed: Permissions) -> bool {
        self.all_allowed || self.match_any(key, needed)
    }

    fn match_any(&self, key: &[u8], needed: Permissions) -> bool {
        // Skip comparing an empty prefix: glibc's AVX-512 `memcmp` takes 60 ns on the dangling pointer of an empty
        // `Vec`.
        let rest = match self.common.is_empty() {
            true => Some(key),
            false => key.strip_prefix(self.common.as_slice()),
        };
        if let Some(rest) = rest {
            let word = word(rest);
            for (position, prefix) in self.prefixes.iter().enumerate() {
                if word & prefix.mask == prefix.word
                    && self.patterns[self.prefix_indexes[position]].matches_plain(key, needed)
                {
                    return true;
                }
            }
        }
        self.glob_indexes.iter().any(|index| {
            let Pattern {
                text, permissions, ..
            } = &self.patterns[*index];
            permissions.contains(needed) && glob::matches(text, key)
        })
    }

    /// Returns whether `needed` is granted on every key.
    pub(super) fn allows_all(&self, needed: Permissions) -> bool {
        let is_star =
            |pattern: &Pattern| pattern.text == b"*" && pattern.permissions.contains(needed);
        self.all_allowed || self.patterns.iter().any(is_star)
    }

    /// Returns whether `needed` is granted on every key that starts with `prefix`.
    pub(super) fn allows_prefix(&self, prefix: &[u8], needed: Permissions) -> bool {
        let covers = |it: &Pattern| {
            let ends_open = it.text.ends_with(b"*") && !it.text.ends_with(b"\\*");
            // The second match rules out a star inside an unclosed bracket.
            ends_open
                && glob::matches(&it.text, prefix)
                && glob::matches(&it.text, &[prefix, b"\0"].concat())
        };
        self.allows_all(needed)
            || self
                .patterns
                .iter()
                .any(|it| it.permissions.contains(needed) && covers(it))
    }

    /// Clears the patterns and allows either all keys or none.
    pub(super) fn reset(&mut self, all_allowed: bool) {
        *self = Keys {
            all_allowed,
            ..Keys::default()
        };
    }

    /// Adds a pattern, or extends its permissions if it already exists.
    pub(super) fn add(&mut self, text: &[u8], permissions: Permissions) {
        let index = *self
            .by_text
            .entry(text.to_vec())
            .or_insert(self.patterns.len());
        if let Some(known) = self.patterns.get_mut(index) {
            known.permissions = known.permissions.with(permissions);
            return;
        }
        self.patterns.push(Pattern::new(text, permissions));
        if self.patterns[index].is_plain() {
            self.add_prefix(index);
        } else {
            self.glob_indexes.push(index);
        }
    }

    /// Returns the equivalent rules, such as `~a* %R~b`.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        if self.all_allowed {
            return vec![b"~*".to_vec()];
        }
        let rule = |Pattern {
                        text, permissions, ..
                    }: &Pattern| {
            let sign: &[u8] = match *permissions {
                Permissions::READ => b"%R~",
                Permissions::WRITE => b"%W~",
                _ => b"~",
            };
            [sign, text].concat()
        };
        self.patterns.iter().map(rule).collect()
    }

    /// Adds the filter of a plain pattern. The earlier filters change only if the common prefix becomes shorter.
    fn add_prefix(&mut self, index: usize) {
        let literal = |index: usize| {
            let Pattern { text, length, .. } = &self.patterns[index];
            &text[..*length]
        };
        if self.prefix_indexes.is_empty() {
            self.common = literal(index).to_vec();
        }
        self.prefix_indexes.push(index);
        let pairs = self.common.iter().zip(literal(index));
        let shared = pairs.take_while(|(a, b)| a == b).count();
        if shared < self.common.len() {
            self.common.truncate(shared);
            self.prefixes.clear();
        }
        for index in &self.prefix_indexes[self.prefixes.len()..] {
            self.prefixes
                .push(KeyPrefix::new(&literal(*index)[shared..]));
        }
    }
}

impl Pattern {
    fn new(text: &[u8], permissions: Permissions) -> Pattern {
        let special = text.iter().position(|byte| b"*?[\\".contains(byte));
        Pattern {
            text: text.to_vec(),
            permissions,
            length: special.unwrap_or(text.len()),
            is_literal: special.is_none(),
        }
    }

    /// Returns whether the pattern is `prefix*` or a literal key.
    fn is_plain(&self) -> bool {
        self.is_literal || self.text[self.length..] == *b"*"
    }

    /// Returns whether this plain pattern grants `needed` on `key`. As in `glob`, `*` does not match the empty key.
    fn matches_plain(&self, key: &[u8], needed: Permissions) -> bool {
        self.permissions.contains(needed)
            && key.starts_with(&self.text[..self.length])
            && match self.is_literal {
                true => key.len() == self.length,
                false => !key.is_empty(),
            }
    }
}

impl KeyPrefix {
    fn new(rest: &[u8]) -> KeyPrefix {
        KeyPrefix {
            word: word(rest),
            mask: match rest.len() {
                0 => 0,
                length => u64::MAX >> (64 - 8 * length.min(8)),
            },
        }
    }
}

/// Loads the first eight bytes as a little-endian integer, padded with zeros.
#[inline]
fn word(bytes: &[u8]) -> u64 {
    match bytes.first_chunk::<8>() {
        Some(chunk) => u64::from_le_bytes(*chunk),
        None => {
            let mut chunk = [0; 8];
            chunk[..bytes.len()].copy_from_slice(bytes);
            u64::from_le_bytes(chunk)
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    /// Reference implementation: tries each pattern in turn, as Redis does.
    fn match_naive(keys: &Keys, key: &[u8], needed: Permissions) -> bool {
        let mut patterns = keys.patterns.iter();
        patterns.any(|pattern| {
            pattern.permissions.contains(needed) && glob::matches(&pattern.text, key)
        })
    }

    #[test]
    fn prefix_index_agrees_with_glob_matching() {
        const LETTERS: &[u8] = b"ab*?:\0";
        let mut rng = Rng::new(5);
        let word = |rng: &mut Rng, max_len: usize| -> Vec<u8> {
            let length = rng.below(max_len);
            (0..length)
                .map(|_| LETTERS[rng.below(LETTERS.len())])
                .collect()
        };
        let mut allowed = 0;
        for round in 0..20_000 {
            let mut keys = Keys::default();
            let common = word(&mut rng, 12);
            for _ in 0..rng.below(6) {
                let mut pattern = match rng.below(2) {
                    0 => common.clone(),
                    _ => Vec::new(),
                };
                pattern.extend(word(&mut rng, 12));
                if rng.below(2) == 0 {
                    pattern.push(b'*');
                }
                let permissions =
                    [Permissions::READ, Permissions::WRITE, Permissions::BOTH][rng.below(3)];
                keys.add(&pattern, permissions);
            }
            for _ in 0..5 {
                let key = [common.clone(), word(&mut rng, 12)].concat();
                let needed =
                    [Permissions::NONE, Permissions::READ, Permissions::BOTH][rng.below(3)];
                let is_allowed = keys.match_any(&key, needed);
                assert_eq!(
                    is_allowed,
                    match_naive(&keys, &key, needed),
                    "round {round}: {} {:?}",
                    key.escape_ascii(),
                    keys.rules()
                );
                allowed += usize::from(is_allowed);
            }
        }
        assert!(allowed > 10_000, "{allowed}");
    }
}
