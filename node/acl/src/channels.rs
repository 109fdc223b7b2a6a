//! Channel permissions of a selector.

use almandine_catalog::channels::Kind;
use almandine_storage::primitives::glob;

#[derive(Debug, Clone, Default)]
pub(super) struct Channels {
    /// Set by `&*`.
    pub(super) all_allowed: bool,
    pub(super) patterns: Vec<Vec<u8>>,
}

impl Channels {
    /// Returns whether subscribing or publishing to `name` is allowed. A pattern must equal a rule literally, because
    /// the channels that it will match are unknown.
    pub(super) fn allows(&self, kind: Kind, name: &[u8]) -> bool {
        self.all_allowed
            || self.patterns.iter().any(|pattern| match kind {
                Kind::Pattern => pattern == name,
                Kind::Channel | Kind::Shard => glob::matches(pattern, name),
            })
    }

    /// Clears the patterns and allows either all channels or none.
    pub(super) fn reset(&mut self, all_allowed: bool) {
        *self = Channels {
            all_allowed,
            ..Channels::default()
        };
    }

    pub(super) fn add(&mut self, pattern: &[u8]) {
        if !self.patterns.iter().any(|known| known == pattern) {
            self.patterns.push(pattern.to_vec());
        }
    }

    /// Returns the equivalent rules, such as `&a* &b`.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let rule = |pattern: &Vec<u8>| [b"&", pattern.as_slice()].concat();
        match self.all_allowed {
            true => vec![b"&*".to_vec()],
            false => self.patterns.iter().map(rule).collect(),
        }
    }
}
