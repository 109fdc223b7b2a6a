//! What a command needs of values that may be in the tier.

use crate::Args;

/// Key specs cannot express this: STRLEN and EXISTS have the same flags.
#[derive(Debug, Clone, Copy)]
pub enum ValueUse {
    Ignores,
    /// It replaces them, and continues their ETags.
    Replaces,
    /// It replaces them, and reads them too if the function says so.
    ReplacesOrReads(fn(Args<'_>) -> bool),
    Reads,
    /// It reads one, and declines to run if that is cold. This saves looking up a hot key twice.
    ReadsOrDeclines,
    /// It may change their encoding, although it only reads.
    Converts,
}
