//! Wake-up conditions of blocked clients.

use almandine_storage::Kind;
use almandine_storage::stream::Id;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    /// Keys of the session's database; the first that becomes ready wins.
    pub keys: Vec<Vec<u8>>,
    /// The type that the key must have.
    pub kind: Kind,
    /// Unix time in milliseconds, or `None` to block forever.
    pub deadline_ms: Option<i64>,
    /// The reply inside a transaction, where commands do not block. A timeout always replies `*-1`.
    pub in_exec: NullReply,
    /// Set for WAIT and WAITAOF, which have no keys.
    pub acknowledgements: Option<Acknowledgements>,
    /// Set for XREAD and XREADGROUP.
    pub stream: Option<StreamWait>,
}

impl Wait {
    /// Blocks until a background operation completes and unblocks the client by ID.
    pub fn for_completion() -> Wait {
        Wait {
            keys: Vec::new(),
            kind: Kind::String,
            deadline_ms: None,
            in_exec: NullReply::Bulk,
            acknowledgements: None,
            stream: None,
        }
    }

    /// Blocks until one of the streams has entries for the reader.
    pub(crate) fn for_entries(
        keys: Vec<Vec<u8>>,
        deadline_ms: Option<i64>,
        stream: StreamWait,
    ) -> Wait {
        Wait {
            keys,
            kind: Kind::Stream,
            deadline_ms,
            in_exec: NullReply::Array,
            acknowledgements: None,
            stream: Some(stream),
        }
    }

    /// Returns whether to retry the command now that a key has type `kind`, or was deleted (`None`).
    pub fn should_retry(&self, kind: Option<Kind>) -> bool {
        kind == Some(self.kind) || self.wakes_on_delete()
    }

    /// Whether deleting a key wakes the client, as it does for XREADGROUP.
    pub fn wakes_on_delete(&self) -> bool {
        let stream = self.stream.as_ref();
        stream.is_some_and(|stream| stream.wakes_on_delete)
    }

    /// Returns the time at which to retry the command even if no key has changed.
    pub fn retry_ms(&self) -> Option<i64> {
        self.stream.as_ref()?.retry_ms
    }
}

/// Extra state of a blocked stream reader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamWait {
    /// For each stream, the ID to read after, with `$` and `+` resolved at blocking time. Empty for XREADGROUP.
    pub after: Vec<Id>,
    /// Whether to wake the reader when a stream is deleted, since its consumer group is deleted too.
    pub wakes_on_delete: bool,
    /// Unix time in milliseconds at which a pending entry becomes idle enough to claim.
    pub retry_ms: Option<i64>,
}

/// The condition of WAIT or WAITAOF.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgements {
    /// `Some` for WAITAOF, which counts replicas only after an fsync. The flag requires a local fsync too.
    pub on_disk: Option<bool>,
    /// Number of replicas required.
    pub replicas: usize,
    /// The replication offset to wait for, or `None` for the end of the current batch.
    pub offset: Option<u64>,
}

/// The two null replies of RESP2; both are `_` in RESP3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NullReply {
    /// `*-1`
    Array,
    /// `$-1`
    Bulk,
}
