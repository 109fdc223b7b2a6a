//! Which values can be compressed, and what an entry stores of one.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::dictionary::Dictionary;
use crate::keyspace::entry::Entry;
use crate::keyspace::tier::record;
use crate::{Kind, StrRef, StringEncoding, Value, ValueRef};

/// A smaller value would hardly pay for its header.
pub(super) const VALUE_MIN: usize = 64;
/// Compressing or expanding a larger value would keep other clients waiting.
const VALUE_MAX: usize = u16::MAX as usize;
/// The same for a hash or a document, which is also decoded element by element.
const COLLECTION_MAX: usize = 16 << 10;
const SIZE_SAMPLES: usize = 4;
/// A value is hot at this many reads in one window. A scan of all keys reads each of them once.
const HOT_READS: u8 = 3;
/// A window lasts for two to the power of this many milliseconds.
const WINDOW_BITS: u32 = 12;
/// The low bits of `Header::reads` that hold the count.
const COUNT_BITS: u32 = 2;

/// Whether an entry shrinks enough to justify an expansion at every read.
pub(super) fn is_worthwhile(bytes_before: usize, bytes_after: usize) -> bool {
    bytes_after <= bytes_before - bytes_before / 8
}

/// How the plain bytes become a value again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Form {
    Embstr,
    Raw,
    Hash,
    Json,
}

impl Form {
    pub(crate) fn from_byte(byte: u8) -> Option<Form> {
        let all = [Form::Embstr, Form::Raw, Form::Hash, Form::Json];
        all.into_iter().find(|form| *form as u8 == byte)
    }

    /// Returns the form and the approximate size of a plain value that can be compressed.
    pub(super) fn of(
        value: ValueRef<'_>,
        encoding: Option<StringEncoding>,
    ) -> Option<(Form, usize)> {
        let (form, size, size_max) = match value {
            ValueRef::String(StrRef::Bytes(bytes)) => match encoding {
                Some(StringEncoding::Embstr) => (Form::Embstr, bytes.len(), VALUE_MAX),
                _ => (Form::Raw, bytes.len(), VALUE_MAX),
            },
            // Fields must expire without a read.
            ValueRef::Hash(hash) if !hash.tracks_ttls() => {
                (Form::Hash, value.memory(SIZE_SAMPLES), COLLECTION_MAX)
            }
            ValueRef::Json(json) => (Form::Json, json.view().text_len(), COLLECTION_MAX),
            _ => return None,
        };
        (size <= size_max).then_some((form, size))
    }

    /// Replaces the contents of `plain`. Fails if the value is larger than its samples have shown.
    pub(super) fn encode(self, value: ValueRef<'_>, plain: &mut Vec<u8>) -> Option<()> {
        plain.clear();
        match value {
            ValueRef::String(StrRef::Bytes(bytes)) => plain.extend_from_slice(bytes),
            value if value.memory(0) > VALUE_MAX => return None,
            value => record::encode_value(value, None, plain),
        }
        (plain.len() <= VALUE_MAX).then_some(())
    }

    /// Whether `plain` can be decoded. The original is dropped, so a value that fails this must stay as it is.
    pub(super) fn can_decode(self, plain: &[u8]) -> bool {
        self.kind() == Kind::String || record::decode_value(plain).is_some()
    }

    pub(crate) fn decode(self, plain: Vec<u8>) -> Option<Value> {
        match self {
            Form::Embstr => Some(Value::Text(plain)),
            Form::Raw => Some(Value::Edited(plain)),
            Form::Hash | Form::Json => record::decode_value(&plain),
        }
    }

    fn kind(self) -> Kind {
        match self {
            Form::Embstr | Form::Raw => Kind::String,
            Form::Hash => Kind::Hash,
            Form::Json => Kind::Json,
        }
    }
}

/// The payload of a compressed entry. The frame follows the key.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Header {
    /// It comes first, where an entry has the length of any inline value.
    frame_length: u32,
    plain_length: u16,
    form: Form,
    /// The window of the last read, and the number of reads in it. The access bits do not count reads under every policy.
    reads: u8,
    dictionary: Arc<Dictionary>,
}

impl Header {
    pub(super) fn new(
        form: Form,
        plain: &[u8],
        frame: &[u8],
        dictionary: Arc<Dictionary>,
    ) -> Option<Header> {
        let (frame_length, plain_length) =
            (frame.len().try_into().ok()?, plain.len().try_into().ok()?);
        let counters = &dictionary.counters;
        counters.values.fetch_add(1, Relaxed);
        counters.plain_bytes.fetch_add(plain.len(), Relaxed);
        counters.stored_bytes.fetch_add(frame.len(), Relaxed);
        Some(Header {
            frame_length,
            plain_length,
            form,
            reads: 0,
            dictionary,
        })
    }

    pub(crate) fn frame_length(&self) -> usize {
        self.frame_length as usize
    }

    /// Counts a read. Returns whether the value is hot.
    pub(crate) fn record_read(&mut self, now_ms: i64) -> bool {
        let window = ((now_ms >> WINDOW_BITS) as u8) << COUNT_BITS;
        let count_mask = (1 << COUNT_BITS) - 1;
        let earlier = if self.reads & !count_mask == window {
            self.reads & count_mask
        } else {
            0
        };
        let count = HOT_READS.min(earlier + 1);
        self.reads = window | count;
        count == HOT_READS
    }
}

impl Drop for Header {
    fn drop(&mut self) {
        let counters = &self.dictionary.counters;
        counters.values.fetch_sub(1, Relaxed);
        counters
            .plain_bytes
            .fetch_sub(self.plain_length.into(), Relaxed);
        counters
            .stored_bytes
            .fetch_sub(self.frame_length(), Relaxed);
    }
}

/// A compressed value, borrowed from its entry.
#[derive(Debug, Clone, Copy)]
pub struct Compressed<'a>(&'a Entry);

impl<'a> Compressed<'a> {
    /// `entry` must be compressed.
    pub(crate) fn of(entry: &'a Entry) -> Compressed<'a> {
        Compressed(entry)
    }

    fn header(self) -> &'a Header {
        self.0.compressed_parts().0
    }

    pub(crate) fn frame(self) -> &'a [u8] {
        self.0.compressed_parts().1
    }

    pub(crate) fn form(self) -> Form {
        self.header().form
    }

    pub(crate) fn plain_length(self) -> u16 {
        self.header().plain_length
    }

    pub(crate) fn dictionary(self) -> &'a Arc<Dictionary> {
        &self.header().dictionary
    }

    pub fn kind(self) -> Kind {
        self.form().kind()
    }

    pub(super) fn plain(self) -> Vec<u8> {
        let plain = self
            .dictionary()
            .expand(self.frame(), self.plain_length().into());
        plain.expect("a frame in memory matches its dictionary")
    }

    /// Returns a plain copy of the value.
    pub fn expand(self) -> Value {
        let value = self.form().decode(self.plain());
        value.expect("the value was decoded before it was compressed")
    }
}
