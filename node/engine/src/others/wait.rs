//! What a blocked client waits for.

use almandine_storage::Kind;
use almandine_storage::stream::Id;

/// What a blocked client waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    /// Keys of the session's database; the first that becomes ready wins.
    pub keys: Vec<Vec<u8>>,
    /// What the key must hold.
    pub kind: Kind,
    /// Unix time in milliseconds; none = for ever.
    pub deadline_ms: Option<i64>,
    /// The reply inside a transaction, where nothing waits. (A wait that is over is answered by `*-1`.)
    pub in_exec: Nothing,
    /// Instead of keys: acknowledgements.
    pub acknowledgements: Option<Acknowledgements>,
    /// Of a reader of streams: what else.
    pub reading: Option<Reading>,
}

impl Wait {
    /// Until others have done something: they end it, by the client's number.
    pub fn for_others() -> Wait {
        Wait {
            keys: Vec::new(),
            kind: Kind::String,
            deadline_ms: None,
            in_exec: Nothing::Value,
            acknowledgements: None,
            reading: None,
        }
    }

    /// Until one of these streams has something for a reader.
    pub(crate) fn for_entries(
        keys: Vec<Vec<u8>>,
        deadline_ms: Option<i64>,
        reading: Reading,
    ) -> Wait {
        Wait {
            keys,
            kind: Kind::Stream,
            deadline_ms,
            in_exec: Nothing::Array,
            acknowledgements: None,
            reading: Some(reading),
        }
    }

    /// Whether the command is to run again now that a key holds this; none = the key has gone.
    pub fn wants(&self, kind: Option<Kind>) -> bool {
        kind == Some(self.kind) || self.needs_group()
    }

    /// See [`Reading::needs_group`].
    pub fn needs_group(&self) -> bool {
        let reading = self.reading.as_ref();
        reading.is_some_and(|reading| reading.needs_group)
    }

    /// When the command is to run again whatever has happened.
    pub fn again_ms(&self) -> Option<i64> {
        self.reading.as_ref()?.again_ms
    }
}

/// What a reader of streams waits for beyond an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// After which entry of each stream it reads: what `$` and `+` meant when it began to wait. Empty in XREADGROUP.
    pub after: Vec<Id>,
    /// Whether it is told that a stream has gone, for its group has gone with it.
    pub needs_group: bool,
    /// When an entry that others have will have waited long enough to be taken over, Unix time in milliseconds.
    pub again_ms: Option<i64>,
}

/// What WAIT and WAITAOF wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgements {
    /// WAITAOF: replicas count once it is on their disks; whether it must be on ours too.
    pub on_disk: Option<bool>,
    /// How many replicas.
    pub replicas: usize,
    /// Up to which offset of the journal; none = that of the batch that is running.
    pub offset: Option<u64>,
}

/// The two replies that say "nothing" in RESP2; both are `_` in RESP3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nothing {
    /// `*-1`
    Array,
    /// `$-1`
    Value,
}
