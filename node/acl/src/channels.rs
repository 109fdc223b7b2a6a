//! Channel permissions of a selector.

use std::collections::BTreeMap;

use almandine_catalog::channels::Kind;
use almandine_storage::primitives::glob;

#[derive(Debug, Clone, Default)]
pub(super) struct Channels {
    /// Set by `&*`.
    pub(super) all_allowed: bool,
    /// Each pattern with its position among the rules.
    patterns: BTreeMap<Vec<u8>, usize>,
}

impl Channels {
    /// Returns whether subscribing or publishing to `name` is allowed. A pattern must equal a rule literally, because
    /// the channels that it will match are unknown.
    pub(super) fn allows(&self, kind: Kind, name: &[u8]) -> bool {
        self.all_allowed
            || match kind {
                Kind::Pattern => self.patterns.contains_key(name),
                Kind::Channel | Kind::Shard => glob::candidates(&self.patterns, name)
                    .any(|(pattern, _)| glob::matches(pattern, name)),
            }
    }

    /// Clears the patterns and allows either all channels or none.
    pub(super) fn reset(&mut self, all_allowed: bool) {
        *self = Channels {
            all_allowed,
            ..Channels::default()
        };
    }

    pub(super) fn add(&mut self, pattern: &[u8]) {
        let position = self.patterns.len();
        self.patterns.entry(pattern.to_vec()).or_insert(position);
    }

    /// Returns the equivalent rules, such as `&a* &b`.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        if self.all_allowed {
            return vec![b"&*".to_vec()];
        }
        let mut rules = vec![Vec::new(); self.patterns.len()];
        for (pattern, position) in &self.patterns {
            rules[*position] = [b"&", pattern.as_slice()].concat();
        }
        rules
    }
}
