//! The record of the memory limit that a promoted member has in place of `maxmemory`. Without it, a restart would evict
//! keys.
//!
//! The file `CLUSTER-CONFIG-FILE.limit` exists while the node has such a limit or would get one with a promotion. It
//! holds one line: `maxmemory` and that limit.

use std::path::PathBuf;
use std::{fmt, fs, io};

use almandine_catalog::params::Params;
use almandine_engine::node::Node;
use almandine_storage::formats::disk::replace_file;

use crate::actors::state_files;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SavedLimit {
    maxmemory: u64,
    /// 0 if the node has inherited no limit.
    inherited: u64,
}

impl SavedLimit {
    pub(crate) fn of(node: &Node) -> SavedLimit {
        SavedLimit {
            maxmemory: node.params().maxmemory,
            inherited: node.limit_after_restart(),
        }
    }

    pub(super) fn parse(text: &str) -> Option<SavedLimit> {
        let mut words = text.split_whitespace();
        Some(SavedLimit {
            maxmemory: words.next()?.parse().ok()?,
            inherited: words.next()?.parse().ok()?,
        })
    }

    pub(crate) fn read(params: &Params) -> Option<SavedLimit> {
        SavedLimit::parse(&fs::read_to_string(path(params)).ok()?)
    }

    /// Writes the file, or removes it if there is no inherited limit.
    pub(crate) fn store(self, params: &Params) -> io::Result<()> {
        if self.inherited == 0 {
            return state_files::remove(&path(params));
        }
        replace_file(&path(params), &[format!("{self}\n").as_bytes()])
    }

    /// Gives the limit to a restarted node, unless an operator has changed its `maxmemory`.
    pub(crate) fn restore(self, node: &Node) {
        if self.maxmemory == node.params().maxmemory {
            node.set_inherited_limit(self.inherited);
        }
    }
}

impl fmt::Display for SavedLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.maxmemory, self.inherited)
    }
}

fn path(params: &Params) -> PathBuf {
    state_files::path(params, "limit")
}
