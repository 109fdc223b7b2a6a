//! Where an encoder has stopped within a value, so that snapshots and migrations can write it in steps.

use crate::keyspace::tier::Reads;

/// Resume point within a partially written key.
#[derive(Debug, Clone, Default)]
pub struct EncodeCursor {
    /// Whether everything before the value has been written.
    pub(crate) header_written: bool,
    /// The node, bucket or rank being written.
    pub(crate) position: u64,
    /// Progress within that node, bucket or rank, usually the number of strings written.
    pub(crate) step: usize,
    /// Bytes of the current string already written.
    pub(crate) offset: usize,
    /// The current string, if it is a listpack built only for serialization.
    pub(crate) scratch: Option<crate::Listpack>,
    /// The stream ID after which a list of entries resumes.
    pub(crate) after: Option<crate::types::stream::Id>,
    /// The current path of a path hash, a Valkey data type that maps paths to hashes, or the current suggestion.
    pub(crate) path: Vec<u8>,
    /// Whether the current path's header has been written.
    pub(crate) in_fields: bool,
    /// The node at which the encoder has stopped, because it is in the tier.
    pub(crate) missing_node: Option<usize>,
    /// The reads of that node's part, and of those that follow.
    pub(crate) reads: Reads,
}
