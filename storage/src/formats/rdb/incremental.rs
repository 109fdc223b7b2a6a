//! Incremental RDB encoding, so that a large value does not block the command thread for long.

use super::encoder::{Compression, Encoder};
use super::{Usage, VERSION, field_ttl, length};
use crate::types::collection::RdbHead;
use crate::types::value::Shape;
use crate::{EncodeCursor, KeyEncoder, Listpack, StoredKey, StrRef, ValueRef};

/// Encodes snapshot keys in RDB format.
#[derive(Debug)]
pub struct RdbKeyEncoder {
    encoder: Encoder,
    usage: SaveUsage,
}

/// Whether to save LRU or LFU information. As in Redis, it is saved only if the eviction policy uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaveUsage {
    Yes,
    No,
}

/// The encoded expiry of a field or member.
#[derive(Debug, Clone, Copy)]
pub(crate) enum EncodedExpiry {
    /// Redis: a length-encoded number before the string.
    Prefix(u64),
    /// Valkey: eight bytes after the string.
    Suffix(i64),
}

/// Longer strings are never compressed, and may be written in parts.
const CHUNK_THRESHOLD: usize = 256 << 10;
/// Work budget charged per string, in addition to its length.
const STRING_COST: usize = 16;

/// Writes a value string by string until the budget runs out, and records where to resume.
pub(crate) struct PartWriter<'a> {
    encoder: &'a mut Encoder,
    /// Strings longer than this are written uncompressed and in chunks.
    chunk_threshold: usize,
    /// The key of the value, which a time series repeats. It is empty in a DUMP payload.
    pub(crate) key: &'a [u8],
    /// The resume point.
    pub(crate) at: &'a mut EncodeCursor,
    /// Remaining budget in bytes.
    budget: &'a mut usize,
    out: &'a mut Vec<u8>,
}

impl RdbKeyEncoder {
    /// Creates an encoder for the default RDB version.
    pub fn new(compression: Compression, usage: SaveUsage) -> Self {
        RdbKeyEncoder::with_version(VERSION, compression, usage)
    }

    pub fn with_version(version: u32, compression: Compression, usage: SaveUsage) -> Self {
        RdbKeyEncoder {
            encoder: Encoder::with_version(version, compression),
            usage,
        }
    }
}

impl<'a> PartWriter<'a> {
    /// Creates a writer that resumes at `at`.
    pub(super) fn new(
        encoder: &'a mut Encoder,
        chunk_threshold: usize,
        at: &'a mut EncodeCursor,
        budget: &'a mut usize,
        out: &'a mut Vec<u8>,
    ) -> Self {
        PartWriter {
            encoder,
            chunk_threshold,
            key: &[],
            at,
            budget,
            out,
        }
    }

    pub(super) fn for_key(self, key: &'a [u8]) -> Self {
        PartWriter { key, ..self }
    }

    /// Writes a value without its type byte. Returns `true` once it is complete.
    pub(super) fn value(&mut self, value: ValueRef<'_>) -> bool {
        if let Some(hash) = self.encoder.as_valkey_ttl_hash(value) {
            return field_ttl::write_valkey_ttl_hash(hash, self);
        }
        let head = match value.shape() {
            Shape::Collection(collection) => collection.rdb_head(),
            Shape::String(text) => {
                self.at.header_written = true;
                return self.text(text);
            }
        };
        if !self.at.header_written {
            self.at.header_written = true;
            if let Some(ms) = value.rdb_min_expiry() {
                self.raw(&ms.to_le_bytes());
            }
            if let RdbHead::Count(count) = head {
                self.length(count as u64);
            }
        }
        match head {
            RdbHead::Entire(text) => self.text(StrRef::Bytes(&text)),
            RdbHead::Count(_) => value.write_rdb(self),
        }
    }

    pub(crate) fn is_out_of_budget(&self) -> bool {
        *self.budget == 0
    }

    /// Writes a length-encoded number.
    pub(crate) fn length(&mut self, n: u64) {
        length::write(n, self.out);
    }

    /// Writes bytes without a length prefix.
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        *self.budget = self.budget.saturating_sub(bytes.len());
        self.out.extend_from_slice(bytes);
    }

    /// Writes a short string at once, ignoring the budget.
    pub(crate) fn short_text(&mut self, text: &[u8]) {
        self.encoder.bytes(text, self.out);
    }

    /// Writes a string. Returns `false` if it is incomplete; call again with the same string to resume.
    pub(crate) fn text(&mut self, text: StrRef<'_>) -> bool {
        if self.is_out_of_budget() {
            return false;
        }
        let bytes = match text {
            StrRef::Bytes(bytes) if bytes.len() > self.chunk_threshold => bytes,
            _ => {
                *self.budget = self.budget.saturating_sub(text.len() + STRING_COST);
                self.encoder.string(text, self.out);
                return true;
            }
        };
        if self.at.offset == 0 {
            self.length(bytes.len() as u64);
        }
        let start = self.at.offset;
        let part = (bytes.len() - start).min(*self.budget);
        self.raw(&bytes[start..start + part]);
        self.at.offset += part;
        if self.at.offset < bytes.len() {
            return false;
        }
        self.at.offset = 0;
        true
    }

    /// Like [`PartWriter::text`], for a listpack that `make` builds once and that is kept across calls.
    pub(crate) fn listpack(&mut self, make: impl FnOnce() -> Listpack) -> bool {
        if self.is_out_of_budget() {
            return false;
        }
        let pack = self.at.scratch.take().unwrap_or_else(make);
        let is_complete = self.text(StrRef::Bytes(pack.as_bytes()));
        self.at.scratch = (!is_complete).then_some(pack);
        is_complete
    }

    /// Writes a table's strings with their optional expiries. `bucket` visits one bucket and returns the next cursor.
    /// Returns `true` when done.
    pub(crate) fn write_buckets(
        &mut self,
        bucket: impl Fn(u64, &mut dyn FnMut(Option<EncodedExpiry>, StrRef<'_>)) -> u64,
    ) -> bool {
        loop {
            let (mut index, mut is_paused) = (0, false);
            let next = bucket(self.at.position, &mut |expiry, text| {
                is_paused |= !self.next_text(expiry, text, index, is_paused);
                index += 1;
            });
            if is_paused {
                return false;
            }
            (self.at.position, self.at.step) = (next, 0);
            if next == 0 {
                return true;
            }
        }
    }

    /// Writes the bucket's string number `index`, unless `is_paused`. Returns whether it is complete, now or from an
    /// earlier call.
    fn next_text(
        &mut self,
        expiry: Option<EncodedExpiry>,
        text: StrRef<'_>,
        index: usize,
        is_paused: bool,
    ) -> bool {
        if index < self.at.step {
            return true;
        }
        if is_paused || index > self.at.step || self.is_out_of_budget() {
            return false;
        }
        // Budget remains, so `text` below makes progress. A resumed call thus has a nonzero offset and does not write
        // the expiry again.
        if let (Some(EncodedExpiry::Prefix(expiry)), 0) = (expiry, self.at.offset) {
            self.length(expiry);
        }
        if !self.text(text) {
            return false;
        }
        if let Some(EncodedExpiry::Suffix(ms)) = expiry {
            self.raw(&ms.to_le_bytes());
        }
        self.at.step += 1;
        true
    }
}

impl KeyEncoder for RdbKeyEncoder {
    fn write(
        &mut self,
        mut entry: StoredKey<'_>,
        at: &mut EncodeCursor,
        budget: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool {
        if !at.header_written {
            if self.usage == SaveUsage::No {
                entry.usage = Usage::Unknown;
            }
            self.encoder.key_header(entry, out);
            *budget = budget.saturating_sub(entry.key.len() + STRING_COST).max(1);
        }
        PartWriter::new(&mut self.encoder, CHUNK_THRESHOLD, at, budget, out)
            .for_key(entry.key)
            .value(entry.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::list::End;
    use crate::types::stream::{Group, Id, Pending};
    use crate::types::suggestions::{Suggestion, Update};
    use crate::{Array, Hash, List, PathHash, Rng, Set, Stream, Thresholds, VectorSet, Zset};

    fn stored(value: ValueRef<'_>) -> StoredKey<'_> {
        StoredKey {
            key: b"key",
            value,
            expire_at: Some(1 << 40),
            usage: Usage::Frequency(7),
            is_no_evict: false,
        }
    }

    /// Encodes a value with a budget of `step` bytes per call. Returns the output and the number of calls.
    fn encode_incrementally(value: ValueRef<'_>, step: usize) -> (Vec<u8>, usize) {
        let mut encoder = RdbKeyEncoder::new(Compression::None, SaveUsage::Yes);
        let (mut out, mut at, mut parts) = (Vec::new(), EncodeCursor::default(), 1);
        loop {
            let (mut budget, before) = (step, out.len());
            if encoder.write(stored(value), &mut at, &mut budget, &mut out) {
                return (out, parts);
            }
            assert!(out.len() > before, "every call must make progress");
            parts += 1;
        }
    }

    fn encode_at_once(value: ValueRef<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        Encoder::new(Compression::None).entry(stored(value), &mut out);
        out
    }

    /// Builds a stream with groups that have large PELs, including entries released by XNACK.
    fn stream() -> Stream {
        let (mut stream, limits, count) = (Stream::default(), Thresholds::default(), 600);
        let id = |ms| Id { ms, seq: 0 };
        for ms in 1..=count {
            let value = vec![b'v'; if ms == 300 { CHUNK_THRESHOLD + 1 } else { 900 }];
            let fields = [(b"name".as_slice(), value.as_slice())];
            stream.push(id(ms), fields.into_iter(), &limits);
        }
        for name in 0..8 {
            let mut group = Group::new(id(count), None);
            let owners = [b"a", b"b", b"c"].map(|name| group.add_consumer(name, 5));
            for ms in 1..=count {
                let owner = owners[ms as usize % 2];
                group.deliver(id(ms), Pending::new(owner, 7, ms));
            }
            group.release(id(3), 9);
            group.release(id(2), 9);
            stream.add_group(format!("group {name}").as_bytes(), group);
        }
        stream
    }

    #[test]
    fn incremental_matches_one_shot() {
        let (limits, mut rng) = (Thresholds::default(), Rng::new(5));
        let long = vec![b'x'; CHUNK_THRESHOLD + 1];
        let mut texts: Vec<Vec<u8>> = (0..1000)
            .map(|n| format!("text {n}").into_bytes())
            .collect();
        texts[500] = long.clone();
        let (mut list, mut set) = (List::default(), Set::default());
        let (mut hash, mut zset) = (Hash::default(), Zset::default());
        let (mut array, mut paths) = (Array::default(), PathHash::default());
        let mut suggestions = crate::Suggestions::default();
        for length in [0, 1, 100, CHUNK_THRESHOLD + 1] {
            let entry = Suggestion::new(format!("Text {length}").as_bytes(), 1.5, &vec![7; length]);
            suggestions.add(entry.unwrap(), Update::Replace);
        }
        let mut vectors = VectorSet::default();
        for (n, text) in texts.iter().enumerate() {
            array.set((n * n) as u64, text);
            array.seek(n as u64);
            // Include paths with one field, paths with many, and a long path.
            let pair = [(text.as_slice(), text.as_slice())].into_iter();
            let path = if n == 500 {
                text
            } else {
                &text[..text.len().min(7)]
            };
            paths.set(path, pair, &limits, &mut rng);
            vectors.add(text, &[n as f32 - 500.0], 1, &mut rng);
            vectors.set_attributes(text, Some(text));
            list.push(End::Right, text, &limits);
            set.add(text, &limits, &mut rng);
            hash.set(text, text, &limits, &mut rng);
            zset.set(text, n as f64, &limits, &mut rng);
        }
        let (mut packed, mut ints) = (Hash::default(), Set::default());
        packed.set(b"f", b"v", &limits, &mut rng);
        ints.add(b"12", &limits, &mut rng);
        let stream = stream();
        let json = crate::Json::parse(format!("{:?}", [[12_345; 300]; 200]).as_bytes());
        for value in [
            ValueRef::Stream(&stream),
            ValueRef::String(StrRef::Bytes(&long)),
            ValueRef::String(StrRef::Int(77)),
            ValueRef::List(&list),
            ValueRef::Set(&set),
            ValueRef::Hash(&hash),
            ValueRef::Zset(&zset),
            ValueRef::Json(&json.expect("valid JSON")),
            ValueRef::Array(&array),
            ValueRef::PathHash(&paths),
            ValueRef::VectorSet(&vectors),
            ValueRef::Suggestions(&suggestions),
            ValueRef::Hash(&packed),
            ValueRef::Set(&ints),
        ] {
            for step in [1, 100, 70_000, usize::MAX] {
                let (parts, count) = encode_incrementally(value, step);
                match value {
                    // Scan order differs from iterator order.
                    ValueRef::Set(_) | ValueRef::Hash(_) | ValueRef::PathHash(_) => {
                        let mut restored = parts.clone();
                        let mut expected = encode_at_once(value);
                        assert_eq!(restored.len(), expected.len());
                        restored.sort_unstable();
                        expected.sort_unstable();
                        assert!(restored == expected);
                    }
                    _ => assert!(parts == encode_at_once(value)),
                }
                let is_long = parts.len() > CHUNK_THRESHOLD;
                assert_eq!(count > 1, is_long && step < usize::MAX, "{count} parts");
            }
        }
    }
}
