//! What a key holds, in a form that can be compared across nodes.

use std::fmt;

use almandine_storage::formats::rdb::{self, Compression, Family, Verify};
use almandine_storage::keyspace::digest;
use almandine_storage::{Kind, Rng, StoredKey, StrRef, Thresholds, Usage, ValueRef};

use crate::output;
use crate::time::Time;

/// One DUMP or RESTORE of a larger value would stall the primary.
pub(super) const VALUE_MAX: usize = 32 << 20;
const PREVIEW_BYTES: usize = 24;

#[derive(Debug, Clone, Default)]
pub(super) enum State {
    /// The node has not saved it, or the value is too large.
    #[default]
    Unknown,
    /// The key is gone, but the node may have expired, evicted or migrated it.
    Removed,
    Missing,
    Present(Box<Content>),
}

#[derive(Debug, Clone)]
pub(super) struct Content {
    pub(super) kind: Kind,
    /// As DUMP returns it.
    pub(super) payload: Vec<u8>,
    pub(super) expire_at: Option<i64>,
    pub(super) is_no_evict: bool,
    digest: u64,
    preview: String,
}

impl State {
    pub(super) fn of_value(value: ValueRef<'_>, expire_at: Option<i64>) -> State {
        let mut payload = Vec::new();
        rdb::dump_to_move(Family::Redis, value, Compression::None, &mut payload);
        State::of_payload(payload, expire_at)
    }

    pub(super) fn of_string(bytes: &[u8], expire_at: Option<i64>) -> State {
        State::of_value(ValueRef::String(StrRef::Bytes(bytes)), expire_at)
    }

    pub(super) fn of_payload(payload: Vec<u8>, expire_at: Option<i64>) -> State {
        let restore = || {
            rdb::restore(
                &payload,
                &Thresholds::default(),
                &mut Rng::new(0),
                Verify::Yes,
            )
        };
        let Some(Ok(value)) = (payload.len() <= VALUE_MAX).then(restore) else {
            return State::Unknown;
        };
        let entry = StoredKey {
            key: &[],
            value: value.as_value_ref(),
            expire_at: None,
            usage: Usage::default(),
            is_no_evict: false,
        };
        let Some(complete) = digest::complete(entry, usize::MAX) else {
            return State::Unknown;
        };
        let preview = match entry.value {
            ValueRef::String(text) => {
                let text = text.to_vec();
                let cut = if text.len() > PREVIEW_BYTES {
                    "..."
                } else {
                    ""
                };
                format!(
                    "\"{}\"{cut}",
                    text[..text.len().min(PREVIEW_BYTES)].escape_ascii()
                )
            }
            ValueRef::Stream(stream) => format!("stream of {}", stream.len()),
            ValueRef::List(_) | ValueRef::Set(_) | ValueRef::Hash(_) | ValueRef::Zset(_) => {
                format!("{} of {}", value.kind().name(), value.len())
            }
            _ => format!(
                "{} of {}",
                value.kind().name(),
                output::bytes(payload.len() as u64)
            ),
        };
        State::Present(Box::new(Content {
            kind: value.kind(),
            payload,
            expire_at,
            is_no_evict: false,
            digest: complete.digest,
            preview,
        }))
    }

    /// Returns the value, unless it has expired.
    pub(super) fn content(&self, now_ms: i64) -> Option<&Content> {
        match self {
            State::Present(it) if it.expire_at.is_none_or(|at| at > now_ms) => Some(it),
            _ => None,
        }
    }

    pub(super) fn is_known(&self) -> bool {
        matches!(self, State::Missing | State::Present(_))
    }

    pub(super) fn has_expired(&self, now_ms: i64) -> bool {
        matches!(self, State::Present(_)) && self.content(now_ms).is_none()
    }

    pub(super) fn is_missing(&self, now_ms: i64) -> bool {
        self.is_known() && self.content(now_ms).is_none()
    }

    pub(super) fn equals(&self, other: &State, now_ms: i64) -> bool {
        let summary = |it: &State| it.content(now_ms).map(|it| (it.digest, it.expire_at));
        self.is_known() && other.is_known() && summary(self) == summary(other)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            State::Unknown => f.write_str("unknown"),
            State::Removed => f.write_str("missing, but maybe not deleted"),
            State::Missing => f.write_str("missing"),
            State::Present(it) => {
                f.write_str(&it.preview)?;
                (it.expire_at).map_or(Ok(()), |at| write!(f, " until {}", Time(at)))
            }
        }
    }
}
