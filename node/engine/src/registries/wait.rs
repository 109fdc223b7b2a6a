//! Wake-up conditions of blocked clients.

use almandine_storage::Kind;
use almandine_storage::types::stream::Id;

/// What a blocked client waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// One of `keys`, in the session's database, holds a value of `kind`.
    Keys {
        keys: Vec<Vec<u8>>,
        kind: Kind,
        deadline: Deadline,
        /// The reply inside a transaction, where commands do not block. A timeout always replies `*-1`.
        in_exec: NullReply,
    },
    /// One of the streams has entries for the reader.
    Entries(Vec<Vec<u8>>, StreamWait, Deadline),
    /// A time series has enough samples from a time on. A timeout replies with those that it has.
    Samples {
        key: Vec<u8>,
        from: u64,
        max_count: usize,
        deadline: Deadline,
    },
    Acknowledgements(Acknowledgements, Deadline),
    /// A background operation unblocks the client by ID.
    Completion,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deadline {
    Never,
    /// Unix time in milliseconds.
    At(i64),
}

impl Wait {
    pub fn keys(&self) -> &[Vec<u8>] {
        match self {
            Wait::Keys { keys, .. } | Wait::Entries(keys, ..) => keys,
            Wait::Samples { key, .. } => std::slice::from_ref(key),
            Wait::Acknowledgements(..) | Wait::Completion => &[],
        }
    }

    pub fn deadline(&self) -> Deadline {
        match *self {
            Wait::Keys { deadline: it, .. }
            | Wait::Entries(.., it)
            | Wait::Samples { deadline: it, .. }
            | Wait::Acknowledgements(_, it) => it,
            Wait::Completion => Deadline::Never,
        }
    }

    /// Brings the deadline forward, if there is one.
    pub fn shorten(&mut self, by_ms: u64) {
        if let Wait::Keys { deadline, .. }
        | Wait::Entries(.., deadline)
        | Wait::Samples { deadline, .. }
        | Wait::Acknowledgements(_, deadline) = self
            && let Deadline::At(at) = deadline
        {
            *at = at.saturating_sub_unsigned(by_ms);
        }
    }

    pub fn acknowledgements(&self) -> Option<Acknowledgements> {
        match *self {
            Wait::Acknowledgements(wanted, _) => Some(wanted),
            _ => None,
        }
    }

    pub fn stream(&self) -> Option<&StreamWait> {
        match self {
            Wait::Entries(_, stream, _) => Some(stream),
            _ => None,
        }
    }

    /// Returns the stream IDs or the time that `$` and `+` were resolved to.
    pub fn positions(&self) -> Vec<(u64, u64)> {
        match self {
            Wait::Entries(_, stream, _) => stream.after.iter().map(|id| (id.ms, id.seq)).collect(),
            Wait::Samples { from, .. } => vec![(*from, 0)],
            _ => Vec::new(),
        }
    }

    pub fn null_in_exec(&self) -> NullReply {
        match *self {
            Wait::Keys { in_exec, .. } => in_exec,
            Wait::Entries(..) | Wait::Samples { .. } => NullReply::Array,
            Wait::Acknowledgements(..) | Wait::Completion => NullReply::Bulk,
        }
    }

    /// Returns whether to retry the command now that a key has type `found`, or was deleted (`None`).
    pub fn should_retry(&self, found: Option<Kind>) -> bool {
        match *self {
            Wait::Keys { kind, .. } => found == Some(kind),
            Wait::Samples { .. } => true,
            Wait::Entries(..) => found == Some(Kind::Stream) || self.wakes_on_delete(),
            Wait::Acknowledgements(..) | Wait::Completion => false,
        }
    }

    /// Whether deleting a key wakes the client, as it does for XREADGROUP.
    pub fn wakes_on_delete(&self) -> bool {
        matches!(self, Wait::Samples { .. })
            || self.stream().is_some_and(|stream| stream.wakes_on_delete)
    }

    /// Returns the time at which to retry the command even if no key has changed.
    pub fn retry_ms(&self) -> Option<i64> {
        self.stream()?.retry_ms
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
    pub fsync: Fsync,
    /// Number of replicas required.
    pub replicas: usize,
    /// The replication offset to wait for, or `None` for the end of the current batch.
    pub offset: Option<u64>,
}

/// Where a write must be fsynced before it counts as acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fsync {
    /// WAIT.
    Nowhere,
    /// COMMITAOF.
    Local,
    Replicas,
    ReplicasAndLocal,
}

/// The two null replies of RESP2; both are `_` in RESP3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NullReply {
    /// `*-1`
    Array,
    /// `$-1`
    Bulk,
}
