//! `cluster-node-timeout`, which is adaptive by default and fixed when set to a number.

use crate::params::ParamError;
use crate::params::kind::{Int, Kind, append};

/// The upper bound of the adaptive timeout. CONFIG GET prints it, because tools expect a number.
const ADAPTIVE_MAX_MS: u64 = 2000;

/// Time without heartbeats after which a node is suspected of failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeTimeout {
    /// Adapts to the regularity of the node's heartbeats.
    #[default]
    Adaptive,
    /// Exactly this many milliseconds.
    Fixed(u64),
}

impl NodeTimeout {
    /// Returns the upper bound of the timeout in milliseconds.
    pub fn max_ms(self) -> u64 {
        match self {
            NodeTimeout::Adaptive => ADAPTIVE_MAX_MS,
            NodeTimeout::Fixed(ms) => ms,
        }
    }
}

/// Milliseconds, or `auto`.
pub(super) struct MillisOrAuto;

impl Kind for MillisOrAuto {
    type Value = NodeTimeout;

    fn read(&self, words: &[&[u8]], parsed: &mut NodeTimeout) -> Result<(), ParamError> {
        *parsed = match words {
            [word] if word.eq_ignore_ascii_case(b"auto") => NodeTimeout::Adaptive,
            _ => {
                let mut ms = 0;
                Int::new(0, i64::MAX).read(words, &mut ms)?;
                NodeTimeout::Fixed(ms)
            }
        };
        Ok(())
    }

    fn print(&self, value: &NodeTimeout, out: &mut Vec<u8>) {
        append(out, value.max_ms());
    }

    fn print_source(&self, value: &NodeTimeout, out: &mut Vec<u8>) {
        match value {
            NodeTimeout::Adaptive => append(out, "auto"),
            NodeTimeout::Fixed(ms) => append(out, ms),
        }
    }

    fn synopsis(&self) -> String {
        "auto|milliseconds".into()
    }
}
