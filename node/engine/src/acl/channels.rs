//! Which channels a set of rules allows.

use almandine_catalog::channels::Kind;
use almandine_storage::glob;

/// See the module.
#[derive(Debug, Clone, Default)]
pub(super) struct Channels {
    /// `&*`
    pub(super) are_all: bool,
    pub(super) patterns: Vec<Vec<u8>>,
}

impl Channels {
    /// Whether somebody may listen to this, or speak on it. A pattern is allowed if a rule names it letter by letter: what it
    /// matches is not known.
    pub(super) fn allow(&self, kind: Kind, name: &[u8]) -> bool {
        self.are_all
            || self.patterns.iter().any(|pattern| match kind {
                Kind::Pattern => pattern == name,
                Kind::Channel | Kind::Shard => glob::matches(pattern, name),
            })
    }

    /// `&*`, or none if not `are_all`.
    pub(super) fn reset(&mut self, are_all: bool) {
        *self = Channels {
            are_all,
            ..Channels::default()
        };
    }

    /// One more pattern.
    pub(super) fn add(&mut self, pattern: &[u8]) {
        if !self.patterns.iter().any(|known| known == pattern) {
            self.patterns.push(pattern.to_vec());
        }
    }

    /// The rules that make the same: `&a* &b`.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let rule = |pattern: &Vec<u8>| [b"&", pattern.as_slice()].concat();
        match self.are_all {
            true => vec![b"&*".to_vec()],
            false => self.patterns.iter().map(rule).collect(),
        }
    }
}
