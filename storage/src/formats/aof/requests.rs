//! Encodes keys as the requests that recreate them, for an AOF base with `aof-use-rdb-preamble no`.
//!
//! Encoding is resumable: each call does about `budget` bytes of work, and the cursor `at` records where to continue.

use std::fmt::Display;
use std::io::Write;

use crate::formats::rdb::{self, Compression, Family};
use crate::{EncodeCursor, KeyEncoder, StoredKey, StrRef, ValueRef};

/// Encodes keys as RESP requests. A large collection is split into several requests; an element is never split.
#[derive(Debug, Default)]
pub struct RequestEncoder {
    /// Concatenated arguments of the pending requests; `ends` holds their end offsets.
    bytes: Vec<u8>,
    ends: Vec<usize>,
    starts: Vec<RequestStart>,
}

/// The start of a pending request.
#[derive(Debug, Clone, Copy)]
struct RequestStart {
    /// Index of the first argument in `ends`.
    first_arg: usize,
    /// Number of leading arguments that carry no data: the command name and the key.
    prefix_args: usize,
}

/// Elements per request, as in Redis.
pub(crate) const ELEMENTS_PER_REQUEST: usize = 64;
/// Work budget charged per string, in addition to its length.
const STRING_COST: usize = 16;

/// Builds the requests that create or extend one key.
pub(crate) struct RequestBuilder<'a> {
    key: &'a [u8],
    encoder: &'a mut RequestEncoder,
}

impl RequestBuilder<'_> {
    /// Starts a request with this command (and subcommand) and the key. It is dropped if no argument follows.
    pub(crate) fn begin(&mut self, name: &[&[u8]]) {
        self.encoder.starts.push(RequestStart {
            first_arg: self.encoder.ends.len(),
            prefix_args: name.len() + 1,
        });
        name.iter().for_each(|arg| self.add(StrRef::Bytes(arg)));
        self.add(StrRef::Bytes(self.key));
    }

    /// Appends an argument.
    pub(crate) fn add(&mut self, text: StrRef<'_>) {
        let bytes = &mut self.encoder.bytes;
        match text {
            StrRef::Bytes(text) => bytes.extend_from_slice(text),
            StrRef::Int(n) => bytes.extend_from_slice(itoa::Buffer::new().format(n).as_bytes()),
        }
        self.encoder.ends.push(bytes.len());
    }

    /// Appends an argument formatted with `Display`.
    pub(crate) fn add_display(&mut self, arg: impl Display) {
        // Writing to memory cannot fail.
        let _ = write!(self.encoder.bytes, "{arg}");
        self.encoder.ends.push(self.encoder.bytes.len());
    }

    /// Adds a RESTORE of the complete value.
    pub(crate) fn restore(&mut self, value: ValueRef<'_>) {
        let mut payload = Vec::new();
        rdb::dump_to_move(Family::Redis, value, Compression::Lzf, &mut payload);
        self.begin(&[b"RESTORE"]);
        self.add_display(0);
        self.add(StrRef::Bytes(&payload));
    }

    /// Scans table buckets until the request is full; `bucket` returns the next cursor. Returns `true` when the scan is
    /// complete.
    pub(crate) fn scan_buckets(
        &mut self,
        at: &mut EncodeCursor,
        bucket: impl Fn(u64, &mut Self) -> u64,
    ) -> bool {
        let limit = self.encoder.ends.len() + ELEMENTS_PER_REQUEST;
        while self.encoder.ends.len() < limit {
            at.position = bucket(at.position, self);
            if at.position == 0 {
                return true;
            }
        }
        false
    }

    /// Writes the requests.
    fn flush(self, budget: &mut usize, out: &mut Vec<u8>) {
        let RequestEncoder {
            bytes,
            ends,
            starts,
        } = self.encoder;
        *budget = budget.saturating_sub(bytes.len() + ends.len() * STRING_COST);
        let mut start = 0;
        for (index, request) in starts.iter().enumerate() {
            let end = starts
                .get(index + 1)
                .map_or(ends.len(), |next| next.first_arg);
            let args = &ends[request.first_arg..end];
            if args.len() > request.prefix_args {
                header(out, b'*', args.len());
                for end in args {
                    bulk(out, &bytes[start..*end]);
                    start = *end;
                }
            }
            start = args.last().copied().unwrap_or(start);
        }
        bytes.clear();
        ends.clear();
        starts.clear();
    }
}

impl RequestEncoder {
    /// Writes a SELECT for database `db`.
    pub fn select(db: usize, out: &mut Vec<u8>) {
        Self::request(&[b"SELECT", itoa::Buffer::new().format(db).as_bytes()], out);
    }

    pub(crate) fn request(args: &[&[u8]], out: &mut Vec<u8>) {
        header(out, b'*', args.len());
        args.iter().for_each(|arg| bulk(out, arg));
    }

    /// Writes the requests that restore a key's TTL and its protection from eviction.
    pub(crate) fn metadata(entry: StoredKey<'_>, out: &mut Vec<u8>) {
        if let Some(ms) = entry.expire_at {
            Self::request(
                &[
                    b"PEXPIREAT",
                    entry.key,
                    itoa::Buffer::new().format(ms).as_bytes(),
                ],
                out,
            );
        }
        if entry.is_no_evict {
            Self::request(&[b"BLESS", b"SET", entry.key, b"NO-EVICT"], out);
        }
    }

    /// Continues encoding a collection until the budget runs out. Returns `true` when done.
    fn collection(
        &mut self,
        entry: StoredKey<'_>,
        at: &mut EncodeCursor,
        budget: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool {
        loop {
            let mut builder = RequestBuilder {
                key: entry.key,
                encoder: self,
            };
            let is_done = entry.value.aof_request(&mut builder, at);
            builder.flush(budget, out);
            if is_done || *budget == 0 || at.missing_node.is_some() {
                return is_done;
            }
        }
    }

    /// Encodes `SET key value`, over several calls if the value is large. Returns `true` when done.
    fn string(
        &mut self,
        key: &[u8],
        text: StrRef<'_>,
        at: &mut EncodeCursor,
        budget: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let mut digits = itoa::Buffer::new();
        let bytes = match text {
            StrRef::Bytes(bytes) => bytes,
            StrRef::Int(n) => digits.format(n).as_bytes(),
        };
        if !at.header_written {
            at.header_written = true;
            header(out, b'*', 3);
            bulk(out, b"SET");
            bulk(out, key);
            header(out, b'$', bytes.len());
            *budget = budget.saturating_sub(key.len() + STRING_COST).max(1);
        }
        let part = (bytes.len() - at.offset).min(*budget);
        out.extend_from_slice(&bytes[at.offset..at.offset + part]);
        at.offset += part;
        *budget -= part;
        let is_done = at.offset == bytes.len();
        if is_done {
            out.extend_from_slice(b"\r\n");
        }
        is_done
    }
}

impl KeyEncoder for RequestEncoder {
    fn write(
        &mut self,
        entry: StoredKey<'_>,
        at: &mut EncodeCursor,
        budget: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let is_done = match entry.value {
            ValueRef::String(text) => self.string(entry.key, text, at, budget, out),
            _ => self.collection(entry, at, budget, out),
        };
        if is_done {
            Self::metadata(entry, out);
        }
        is_done
    }
}

fn header(out: &mut Vec<u8>, kind: u8, count: usize) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(count).as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    header(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::stream::{Group, Id, Pending};
    use crate::{Hash, Rng, Stream, Thresholds, Usage, Zset};

    fn encode(value: ValueRef<'_>, limit: usize) -> (String, usize) {
        let stored = StoredKey {
            key: b"key",
            value,
            expire_at: Some(77),
            usage: Usage::Unknown,
            is_no_evict: false,
        };
        let (mut encoder, mut at) = (RequestEncoder::default(), EncodeCursor::default());
        let (mut out, mut parts) = (Vec::new(), 1);
        let mut budget = limit;
        while !encoder.write(stored, &mut at, &mut budget, &mut out) {
            (budget, parts) = (limit, parts + 1);
        }
        (String::from_utf8_lossy(&out).replace("\r\n", " "), parts)
    }

    #[test]
    fn chunked_string_is_one_request() {
        let value = ValueRef::String(StrRef::Bytes(b"some text"));
        let expected = "*3 $3 SET $3 key $9 some text *3 $9 PEXPIREAT $3 key $2 77 ";
        assert_eq!(encode(value, usize::MAX), (expected.to_owned(), 1));
        let (text, parts) = encode(value, 1);
        assert_eq!((text.as_str(), parts), (expected, 9));
    }

    #[test]
    fn encodes_stream_and_groups_incrementally() {
        let id = |ms| Id { ms, seq: 0 };
        let (mut stream, limits) = (Stream::default(), Thresholds::default());
        let empty = "*7 $4 XADD $3 key $6 MAXLEN $1 0 $3 0-1 $1 x $1 y ";
        let (text, _) = encode(ValueRef::Stream(&stream), usize::MAX);
        assert!(text.starts_with(empty), "{text}");
        for ms in 1..=300 {
            let fields = [(b"n".as_slice(), b"1".as_slice())];
            stream.push(id(ms), fields.into_iter(), &limits);
        }
        stream.remove(id(2));
        let mut group = Group::new(id(9), Some(9));
        let owner = group.add_consumer(b"c", 0);
        for ms in 1..=200 {
            group.deliver(id(ms), Pending::new(owner, 7, 1));
        }
        group.release(id(3), 4);
        stream.add_group(b"g", group);
        let (expected_text, _) = encode(ValueRef::Stream(&stream), usize::MAX);
        assert!(expected_text.starts_with("*4 $7 RESTORE $3 key $1 0 "));
        for expected in [
            "*5 $4 XADD $3 key $3 1-0 $1 n $1 1 *5 $4 XADD $3 key $3 3-0 ",
            "*7 $6 XSETID $3 key $5 300-0 $12 ENTRIESADDED $3 300 $12 MAXDELETEDID $3 2-0 ",
        ] {
            assert_eq!(expected_text.matches(expected).count(), 1, "{expected}");
        }
        assert_eq!(expected_text.matches(" XADD ").count(), 299);
        let (text, parts) = encode(ValueRef::Stream(&stream), 1);
        assert!(parts > 5 && text == expected_text);
    }

    #[test]
    fn encodes_array_insert_index() {
        let mut array = crate::Array::default();
        array.set(7, b"x");
        array.set(u64::MAX - 1, b"y");
        let expected = "*6 $6 ARMSET $3 key $1 7 $1 x $20 18446744073709551614 $1 y ";
        let ends = "*3 $9 PEXPIREAT $3 key $2 77 ";
        let (text, _) = encode(ValueRef::Array(&array), usize::MAX);
        assert_eq!(text, format!("{expected}{ends}"));
        array.seek(8);
        let (text, _) = encode(ValueRef::Array(&array), usize::MAX);
        let next = "*3 $6 ARSEEK $3 key $1 8 ";
        assert_eq!(text, format!("{expected}{next}{ends}"));
        for index in 100..1000 {
            array.set(index, b"x");
        }
        let (text, parts) = encode(ValueRef::Array(&array), 500);
        assert!(parts > 5, "{parts}");
        for index in 100..1000 {
            assert_eq!(text.matches(&format!(" {index} ")).count(), 1, "{index}");
        }
    }

    #[test]
    fn encodes_path_hash_per_path() {
        let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
        let mut hash = crate::PathHash::default();
        for path in ["", "a"] {
            let pair = [(b"f".as_slice(), b"v".as_slice())].into_iter();
            hash.set(path.as_bytes(), pair, &limits, &mut rng);
        }
        let expected = "*7 $5 PHSET $3 key $0  $6 FIELDS $1 1 $1 f $1 v \
            *7 $5 PHSET $3 key $1 a $6 FIELDS $1 1 $1 f $1 v *3 $9 PEXPIREAT $3 key $2 77 ";
        let (text, _) = encode(ValueRef::PathHash(&hash), usize::MAX);
        assert_eq!(text, expected);
        for n in 0..1000 {
            let name = format!("name{n}");
            let pair = [(name.as_bytes(), b"v".as_slice())].into_iter();
            hash.set(b"a", pair, &limits, &mut rng);
        }
        let (text, parts) = encode(ValueRef::PathHash(&hash), 500);
        assert!(parts > 5, "{parts}");
        for n in 0..1000 {
            assert_eq!(text.matches(&format!(" name{n} ")).count(), 1, "{n}");
        }
    }

    #[test]
    fn encodes_fields_before_their_ttls() {
        let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
        for field in ["a", "b"] {
            hash.set(field.as_bytes(), b"v", &limits, &mut rng);
        }
        hash.set_expiry(b"b", Some(9));
        let expected = "*6 $5 HMSET $3 key $1 b $1 v $1 a $1 v *6 $10 HPEXPIREAT $3 key $1 9 $6 FIELDS $1 1 $1 b \
            *3 $9 PEXPIREAT $3 key $2 77 ";
        assert_eq!(encode(ValueRef::Hash(&hash), usize::MAX).0, expected);
        for n in 0..1000 {
            let name = format!("name{n}");
            hash.set(name.as_bytes(), b"value", &limits, &mut rng);
            hash.set_expiry(name.as_bytes(), (n % 2 == 0).then_some(n + 10));
        }
        let (text, parts) = encode(ValueRef::Hash(&hash), 500);
        assert!(parts > 5, "{parts}");
        assert_eq!(text.matches(" HPEXPIREAT ").count(), 501);
        for n in 0..1000 {
            let has_ttl = usize::from(n % 2 == 0);
            assert_eq!(text.matches(&format!(" name{n} ")).count(), 1 + has_ttl);
            let time = format!(" {} $6 FIELDS $1 1 ", n + 10);
            assert_eq!(text.matches(&time).count(), has_ttl, "{time}");
        }
    }

    #[test]
    fn batches_all_elements() {
        let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
        let (mut hash, mut zset) = (Hash::default(), Zset::default());
        for n in 0..1000 {
            let name = format!("name{n}");
            hash.set(name.as_bytes(), b"value", &limits, &mut rng);
            zset.set(name.as_bytes(), f64::from(n) / 4.0, &limits, &mut rng);
        }
        for value in [ValueRef::Hash(&hash), ValueRef::Zset(&zset)] {
            let (text, parts) = encode(value, 500);
            assert!(parts > 5, "{parts}");
            for n in 0..1000 {
                assert_eq!(text.matches(&format!(" name{n} ")).count(), 1, "name{n}");
            }
        }
        let (text, _) = encode(ValueRef::Zset(&zset), usize::MAX);
        assert!(text.starts_with("*130 $4 ZADD $3 key $1 0 $5 name0 $4 0.25 $5 name1 "));
    }
}
