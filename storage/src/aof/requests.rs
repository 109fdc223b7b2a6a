//! Encodes keys as the requests that recreate them, for an AOF base with `aof-use-rdb-preamble no`.

use std::fmt::Display;
use std::io::Write;

use crate::db::{Form, Position};
use crate::{Stored, StrRef, ValueRef};

/// Encodes keys as RESP requests. A large collection is split into several requests; an element is never split.
#[derive(Debug, Default)]
pub struct RequestEncoder {
    /// Concatenated arguments of the pending requests; `ends` holds their end offsets.
    bytes: Vec<u8>,
    ends: Vec<usize>,
    begun: Vec<Begun>,
}

/// The start of a pending request.
#[derive(Debug, Clone, Copy)]
struct Begun {
    /// Index of the first argument in `ends`.
    word: usize,
    /// Number of leading arguments that carry no data: the command name and the key.
    idle: usize,
}

/// Elements per request, as in Redis.
pub(crate) const ELEMENTS: usize = 64;
/// Work budget charged per string, in addition to its length.
const PER_STRING: usize = 16;

/// Builds the requests that create or extend one key.
pub(crate) struct Words<'a> {
    key: &'a [u8],
    to: &'a mut RequestEncoder,
}

impl Words<'_> {
    /// Starts a request with this command (and subcommand) and the key. It is dropped if no argument follows.
    pub(crate) fn begin(&mut self, name: &[&[u8]]) {
        self.to.begun.push(Begun {
            word: self.to.ends.len(),
            idle: name.len() + 1,
        });
        name.iter().for_each(|word| self.add(StrRef::Bytes(word)));
        self.add(StrRef::Bytes(self.key));
    }

    /// Appends an argument.
    pub(crate) fn add(&mut self, text: StrRef<'_>) {
        let bytes = &mut self.to.bytes;
        match text {
            StrRef::Bytes(text) => bytes.extend_from_slice(text),
            StrRef::Int(n) => bytes.extend_from_slice(itoa::Buffer::new().format(n).as_bytes()),
        }
        self.to.ends.push(bytes.len());
    }

    /// Appends an argument formatted with `Display`.
    pub(crate) fn print(&mut self, word: impl Display) {
        // Writing to memory cannot fail.
        let _ = write!(self.to.bytes, "{word}");
        self.to.ends.push(self.to.bytes.len());
    }

    /// Returns the number of pending requests.
    pub(crate) fn requests(&self) -> usize {
        self.to.begun.len()
    }

    /// Scans table buckets until the request is full; `bucket` returns the next cursor. Returns `true` when the scan is
    /// complete.
    pub(crate) fn buckets(
        &mut self,
        at: &mut Position,
        bucket: impl Fn(u64, &mut Self) -> u64,
    ) -> bool {
        let most = self.to.ends.len() + ELEMENTS;
        while self.to.ends.len() < most {
            at.unit = bucket(at.unit, self);
            if at.unit == 0 {
                return true;
            }
        }
        false
    }

    /// Writes the requests.
    fn flush(self, work: &mut usize, out: &mut Vec<u8>) {
        let RequestEncoder { bytes, ends, begun } = self.to;
        *work = work.saturating_sub(bytes.len() + ends.len() * PER_STRING);
        let mut start = 0;
        for (index, request) in begun.iter().enumerate() {
            let end = begun.get(index + 1).map_or(ends.len(), |next| next.word);
            let words = &ends[request.word..end];
            if words.len() > request.idle {
                header(out, b'*', words.len());
                for end in words {
                    bulk(out, &bytes[start..*end]);
                    start = *end;
                }
            }
            start = words.last().copied().unwrap_or(start);
        }
        bytes.clear();
        ends.clear();
        begun.clear();
    }
}

impl RequestEncoder {
    /// Writes a SELECT for database `db`.
    pub fn select(db: usize, out: &mut Vec<u8>) {
        header(out, b'*', 2);
        bulk(out, b"SELECT");
        bulk(out, itoa::Buffer::new().format(db).as_bytes());
    }

    /// Continues encoding a collection until the budget runs out. Returns `true` when done.
    fn collection(
        &mut self,
        entry: Stored<'_>,
        at: &mut Position,
        work: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool {
        loop {
            let mut words = Words {
                key: entry.key,
                to: self,
            };
            let is_over = entry.value.request(&mut words, at);
            words.flush(work, out);
            if is_over || *work == 0 {
                return is_over;
            }
        }
    }

    /// Encodes `SET key value`, over several calls if the value is large. Returns `true` when done.
    fn string(
        &mut self,
        key: &[u8],
        text: StrRef<'_>,
        at: &mut Position,
        work: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let mut digits = itoa::Buffer::new();
        let bytes = match text {
            StrRef::Bytes(bytes) => bytes,
            StrRef::Int(n) => digits.format(n).as_bytes(),
        };
        if !at.is_begun {
            at.is_begun = true;
            header(out, b'*', 3);
            bulk(out, b"SET");
            bulk(out, key);
            header(out, b'$', bytes.len());
            *work = work.saturating_sub(key.len() + PER_STRING).max(1);
        }
        let part = (bytes.len() - at.offset).min(*work);
        out.extend_from_slice(&bytes[at.offset..at.offset + part]);
        at.offset += part;
        *work -= part;
        let is_over = at.offset == bytes.len();
        if is_over {
            out.extend_from_slice(b"\r\n");
        }
        is_over
    }
}

impl Form for RequestEncoder {
    fn write(
        &mut self,
        entry: Stored<'_>,
        at: &mut Position,
        work: &mut usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let is_over = match entry.value {
            ValueRef::String(text) => self.string(entry.key, text, at, work, out),
            _ => self.collection(entry, at, work, out),
        };
        if let (true, Some(ms)) = (is_over, entry.expire_at) {
            header(out, b'*', 3);
            bulk(out, b"PEXPIREAT");
            bulk(out, entry.key);
            bulk(out, itoa::Buffer::new().format(ms).as_bytes());
        }
        if is_over && entry.is_kept {
            header(out, b'*', 4);
            let words: [&[u8]; 4] = [b"BLESS", b"SET", entry.key, b"NO-EVICT"];
            words.iter().for_each(|word| bulk(out, word));
        }
        is_over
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
    use crate::stream::{Group, Id, Pending};
    use crate::{Hash, Rng, Stream, Thresholds, Usage, Zset};

    fn written(value: ValueRef<'_>, most: usize) -> (String, usize) {
        let stored = Stored {
            key: b"key",
            value,
            expire_at: Some(77),
            usage: Usage::Unknown,
            is_kept: false,
        };
        let (mut form, mut at) = (RequestEncoder::default(), Position::default());
        let (mut out, mut parts) = (Vec::new(), 1);
        let mut work = most;
        while !form.write(stored, &mut at, &mut work, &mut out) {
            (work, parts) = (most, parts + 1);
        }
        (String::from_utf8_lossy(&out).replace("\r\n", " "), parts)
    }

    #[test]
    fn a_string_is_one_request_however_many_parts_it_has() {
        let value = ValueRef::String(StrRef::Bytes(b"some text"));
        let expected = "*3 $3 SET $3 key $9 some text *3 $9 PEXPIREAT $3 key $2 77 ";
        assert_eq!(written(value, usize::MAX), (expected.to_owned(), 1));
        let (text, parts) = written(value, 1);
        assert_eq!((text.as_str(), parts), (expected, 9));
    }

    #[test]
    fn a_stream_comes_with_its_groups_and_in_parts_as_it_does_whole() {
        let id = |ms| Id { ms, seq: 0 };
        let (mut stream, limits) = (Stream::default(), Thresholds::default());
        let empty = "*7 $4 XADD $3 key $6 MAXLEN $1 0 $3 0-1 $1 x $1 y ";
        let (text, _) = written(ValueRef::Stream(&stream), usize::MAX);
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
        let (whole, _) = written(ValueRef::Stream(&stream), usize::MAX);
        for expected in [
            "*5 $4 XADD $3 key $3 1-0 $1 n $1 1 *5 $4 XADD $3 key $3 3-0 ",
            "*7 $6 XSETID $3 key $5 300-0 $12 ENTRIESADDED $3 300 $12 MAXDELETEDID $3 2-0 ",
            "*7 $6 XGROUP $6 CREATE $3 key $1 g $3 9-0 $11 ENTRIESREAD $1 9 ",
            "*5 $6 XGROUP $14 CREATECONSUMER $3 key $1 g $1 c ",
            "$5 200-0 $4 TIME $1 7 $10 RETRYCOUNT $1 1 $6 JUSTID $5 FORCE ",
            "*10 $5 XNACK $3 key $1 g $4 FAIL $3 IDS $1 1 $3 3-0 $10 RETRYCOUNT $1 4 $5 FORCE ",
        ] {
            assert_eq!(whole.matches(expected).count(), 1, "{expected}");
        }
        assert_eq!(whole.matches(" XADD ").count(), 299);
        assert_eq!(whole.matches(" XCLAIM ").count(), 199);
        let (text, parts) = written(ValueRef::Stream(&stream), 1);
        assert!(parts > 5 && text == whole);
    }

    #[test]
    fn an_array_comes_with_the_place_that_is_next() {
        let mut array = crate::Array::default();
        array.set(7, b"x");
        array.set(u64::MAX - 1, b"y");
        let expected = "*6 $6 ARMSET $3 key $1 7 $1 x $20 18446744073709551614 $1 y ";
        let ends = "*3 $9 PEXPIREAT $3 key $2 77 ";
        let (text, _) = written(ValueRef::Array(&array), usize::MAX);
        assert_eq!(text, format!("{expected}{ends}"));
        array.seek(8);
        let (text, _) = written(ValueRef::Array(&array), usize::MAX);
        let next = "*3 $6 ARSEEK $3 key $1 8 ";
        assert_eq!(text, format!("{expected}{next}{ends}"));
        for place in 100..1000 {
            array.set(place, b"x");
        }
        let (text, parts) = written(ValueRef::Array(&array), 500);
        assert!(parts > 5, "{parts}");
        for place in 100..1000 {
            assert_eq!(text.matches(&format!(" {place} ")).count(), 1, "{place}");
        }
    }

    #[test]
    fn a_path_hash_comes_path_by_path() {
        let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
        let mut hash = crate::PathHash::default();
        for path in ["", "a"] {
            let pair = [(b"f".as_slice(), b"v".as_slice())].into_iter();
            hash.set(path.as_bytes(), pair, &limits, &mut rng);
        }
        let expected = "*7 $5 PHSET $3 key $0  $6 FIELDS $1 1 $1 f $1 v \
            *7 $5 PHSET $3 key $1 a $6 FIELDS $1 1 $1 f $1 v *3 $9 PEXPIREAT $3 key $2 77 ";
        let (text, _) = written(ValueRef::PathHash(&hash), usize::MAX);
        assert_eq!(text, expected);
        for n in 0..1000 {
            let name = format!("name{n}");
            let pair = [(name.as_bytes(), b"v".as_slice())].into_iter();
            hash.set(b"a", pair, &limits, &mut rng);
        }
        let (text, parts) = written(ValueRef::PathHash(&hash), 500);
        assert!(parts > 5, "{parts}");
        for n in 0..1000 {
            assert_eq!(text.matches(&format!(" name{n} ")).count(), 1, "{n}");
        }
    }

    #[test]
    fn fields_come_before_their_times() {
        let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
        for field in ["a", "b"] {
            hash.set(field.as_bytes(), b"v", &limits, &mut rng);
        }
        hash.set_time(b"b", Some(9));
        let expected = "*6 $5 HMSET $3 key $1 b $1 v $1 a $1 v *6 $10 HPEXPIREAT $3 key $1 9 $6 FIELDS $1 1 $1 b \
            *3 $9 PEXPIREAT $3 key $2 77 ";
        assert_eq!(written(ValueRef::Hash(&hash), usize::MAX).0, expected);
        for n in 0..1000 {
            let name = format!("name{n}");
            hash.set(name.as_bytes(), b"value", &limits, &mut rng);
            hash.set_time(name.as_bytes(), (n % 2 == 0).then_some(n + 10));
        }
        let (text, parts) = written(ValueRef::Hash(&hash), 500);
        assert!(parts > 5, "{parts}");
        assert_eq!(text.matches(" HPEXPIREAT ").count(), 501);
        for n in 0..1000 {
            let is_timed = usize::from(n % 2 == 0);
            assert_eq!(text.matches(&format!(" name{n} ")).count(), 1 + is_timed);
            let time = format!(" {} $6 FIELDS $1 1 ", n + 10);
            assert_eq!(text.matches(&time).count(), is_timed, "{time}");
        }
    }

    #[test]
    fn elements_come_by_many_and_every_one_comes() {
        let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
        let (mut hash, mut zset) = (Hash::default(), Zset::default());
        for n in 0..1000 {
            let name = format!("name{n}");
            hash.set(name.as_bytes(), b"value", &limits, &mut rng);
            zset.set(name.as_bytes(), f64::from(n) / 4.0, &limits, &mut rng);
        }
        for value in [ValueRef::Hash(&hash), ValueRef::Zset(&zset)] {
            let (text, parts) = written(value, 500);
            assert!(parts > 5, "{parts}");
            for n in 0..1000 {
                assert_eq!(text.matches(&format!(" name{n} ")).count(), 1, "name{n}");
            }
        }
        let (text, _) = written(ValueRef::Zset(&zset), usize::MAX);
        assert!(text.starts_with("*130 $4 ZADD $3 key $1 0 $5 name0 $4 0.25 $5 name1 "));
    }
}
