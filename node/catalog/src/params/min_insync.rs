//! `min-insync`, which follows the size of the shard by default.

use crate::params::ParamError;
use crate::params::kind::{Int, Kind, append};

/// The number of in-sync nodes, including the primary, that a durable shard needs to accept writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MinInsync {
    /// 2 in a shard with three or more data nodes, otherwise 1.
    #[default]
    Auto,
    Fixed(u32),
}

impl MinInsync {
    /// Returns the number, unless it depends on the shard.
    pub fn fixed(self) -> Option<usize> {
        match self {
            MinInsync::Auto => None,
            MinInsync::Fixed(nodes) => Some(nodes as usize),
        }
    }
}

/// A positive number, or `auto`.
pub(super) struct NodesOrAuto;

impl Kind for NodesOrAuto {
    type Value = MinInsync;

    fn read(&self, words: &[&[u8]], parsed: &mut MinInsync) -> Result<(), ParamError> {
        *parsed = match words {
            [word] if word.eq_ignore_ascii_case(b"auto") => MinInsync::Auto,
            _ => {
                let mut nodes = 0;
                Int::new(1, i32::MAX.into()).read(words, &mut nodes)?;
                MinInsync::Fixed(nodes)
            }
        };
        Ok(())
    }

    fn print(&self, value: &MinInsync, out: &mut Vec<u8>) {
        match value {
            MinInsync::Auto => append(out, "auto"),
            MinInsync::Fixed(nodes) => append(out, nodes),
        }
    }

    fn synopsis(&self) -> String {
        "auto|nodes".into()
    }
}
