//! The scripts that clients call by their SHA1. They accompany the dataset in snapshots, the journal and migrations,
//! because an application may load them only once.

use std::sync::Arc;

use tracing::warn;

/// Limits for applications that generate scripts. Further scripts stay in the cache of their node only.
const COUNT_MAX: usize = 4096;
const BYTES_MAX: usize = 8 << 20;

/// Script sources, in the order in which they were added.
#[derive(Debug, Default)]
pub struct KeptScripts {
    sources: Vec<Arc<[u8]>>,
    bytes: usize,
    /// Counts the calls of SCRIPT FLUSH.
    flushes: u64,
    has_overflowed: bool,
    unjournalled: Vec<ScriptChange>,
}

/// How far a reader has got in [`KeptScripts`].
#[derive(Debug, Default)]
pub struct ScriptCursor {
    flushes: u64,
    count: usize,
}

/// Where a change comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The change has yet to be journalled.
    Client,
    /// A file, a primary or a migration.
    Dataset,
}

#[derive(Debug)]
pub enum ScriptChange {
    Load(Arc<[u8]>),
    Flush,
}

impl KeptScripts {
    /// Returns whether the script was added.
    pub(super) fn add(&mut self, source: &Arc<[u8]>, origin: Origin) -> bool {
        if self.sources.len() == COUNT_MAX || self.bytes + source.len() > BYTES_MAX {
            if !std::mem::replace(&mut self.has_overflowed, true) {
                warn!(
                    "The script cache is too large to be saved and replicated in full; SCRIPT FLUSH empties it"
                );
            }
            return false;
        }
        // The cache may have evicted the script and received it again.
        if self.sources.contains(source) {
            return false;
        }
        self.bytes += source.len();
        self.sources.push(source.clone());
        // A flush that is journalled later would drop this script from the replicas.
        if origin == Origin::Client
            || matches!(self.unjournalled.first(), Some(ScriptChange::Flush))
        {
            self.unjournalled.push(ScriptChange::Load(source.clone()));
        }
        true
    }

    pub(super) fn clear(&mut self, origin: Origin) {
        let is_change = !self.sources.is_empty() || self.has_unjournalled();
        *self = KeptScripts {
            flushes: self.flushes + 1,
            ..KeptScripts::default()
        };
        if origin == Origin::Client && is_change {
            self.unjournalled.push(ScriptChange::Flush);
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &[u8]> {
        self.sources.iter().map(|source| &**source)
    }

    /// Returns the scripts that were added since the last call with `cursor`.
    pub fn since<'a>(
        &'a self,
        cursor: &mut ScriptCursor,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let first = if cursor.flushes == self.flushes {
            cursor.count
        } else {
            0
        };
        (cursor.flushes, cursor.count) = (self.flushes, self.sources.len());
        self.sources[first..].iter().map(|source| &**source)
    }

    #[inline]
    pub fn has_unjournalled(&self) -> bool {
        !self.unjournalled.is_empty()
    }

    pub fn take_unjournalled(&mut self) -> Vec<ScriptChange> {
        std::mem::take(&mut self.unjournalled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_scripts_stop_at_the_limits_until_a_flush() {
        let (mut kept, mut cursor) = (KeptScripts::default(), ScriptCursor::default());
        for (length, expected) in [(8, COUNT_MAX), (BYTES_MAX / 512, 512)] {
            for number in 0..=expected {
                let source = format!("{number:<length$}").into_bytes().into();
                assert_eq!(kept.add(&source, Origin::Client), number < expected);
            }
            assert_eq!(kept.since(&mut cursor).count(), expected);
            assert_eq!(kept.since(&mut cursor).count(), 0);
            kept.clear(Origin::Client);
            assert!(matches!(
                kept.take_unjournalled()[..],
                [ScriptChange::Flush]
            ));
        }
    }
}
