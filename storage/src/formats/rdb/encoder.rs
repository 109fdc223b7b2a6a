//! Encodes keys and values in RDB version 10, which Redis 7.0+ and every Valkey can load. Hashes with field TTLs use
//! version 12, or 80 for Valkey.
//!
//! Each call appends one complete record to the caller's buffer, so records can be produced between other work, by
//! several encoders, and combined in any order. The per-type encodings are in `collection`.

use super::incremental::PartWriter;
use super::lzf;
use super::tag::opcode;
use super::{Usage, VALKEY_VERSION_WITH_FIELD_TTL, VERSION, field_ttl, length};
use crate::primitives::integer::canonical_int;
use crate::{EncodeCursor, Hash, StoredKey, StrRef, ValueRef};

/// Whether strings are compressed where that makes them shorter (`rdbcompression`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// Compresses strings longer than 20 bytes.
    Lzf,
    /// Writes all strings uncompressed.
    None,
}

/// Shorter strings are never compressed.
const COMPRESSED_ABOVE: usize = 20;
/// Bytes that compression must save.
const SAVED_MIN: usize = 4;
/// Chunk size in bytes for measuring a value's encoded length.
const MEASURE_CHUNK: usize = 64 << 10;
/// Maximum decimal length of an integer-encodable string.
const SHORT_DIGITS: usize = 11;

/// Encodes RDB records.
#[derive(Debug)]
pub struct Encoder {
    /// RDB version of the target file or payload.
    version: u32,
    compression: Compression,
    /// The compressor's output buffer.
    compressed: Vec<u8>,
}

impl Encoder {
    /// Creates an encoder for the default RDB version.
    pub fn new(compression: Compression) -> Self {
        Encoder::with_version(VERSION, compression)
    }

    /// Creates an encoder for the entries of a file with this RDB version.
    pub fn with_version(version: u32, compression: Compression) -> Self {
        Encoder {
            version,
            compression,

            compressed: Vec::new(),
        }
    }

    /// Writes the magic string and the version.
    pub fn header(&mut self, out: &mut Vec<u8>) {
        let header = match self.version {
            VALKEY_VERSION_WITH_FIELD_TTL => format!("VALKEY{:03}", self.version),
            version => format!("REDIS{version:04}"),
        };
        out.extend_from_slice(header.as_bytes());
    }

    /// Writes an AUX field such as `redis-ver`, `ctime` or `repl-id`.
    pub fn aux(&mut self, name: &[u8], value: &[u8], out: &mut Vec<u8>) {
        out.push(opcode::AUX);
        self.bytes(name, out);
        self.bytes(value, out);
    }

    /// Writes a function library.
    pub fn function(&mut self, code: &[u8], out: &mut Vec<u8>) {
        out.push(opcode::FUNCTION);
        self.bytes(code, out);
    }

    /// Writes SELECTDB.
    pub fn select(&mut self, db: usize, out: &mut Vec<u8>) {
        out.push(opcode::SELECT);
        length::write(db as u64, out);
    }

    /// Writes RESIZEDB: the selected database's key count and how many of the keys have a TTL.
    pub fn sizes(&mut self, keys: usize, expiring: usize, out: &mut Vec<u8>) {
        out.push(opcode::SIZES);
        length::write(keys as u64, out);
        length::write(expiring as u64, out);
    }

    /// Writes a key with its metadata and value.
    pub fn entry(&mut self, entry: StoredKey<'_>, out: &mut Vec<u8>) {
        self.key_header(entry, out);
        self.value(entry.key, entry.value, out);
    }

    /// Writes a key's metadata, type byte and name.
    pub(super) fn key_header(&mut self, entry: StoredKey<'_>, out: &mut Vec<u8>) {
        if let Some(at) = entry.expire_at {
            out.push(opcode::EXPIRE_MS);
            out.extend_from_slice(&at.to_le_bytes());
        }
        match entry.usage {
            Usage::Unknown => {}
            Usage::Idle(seconds) => {
                out.push(opcode::IDLE);
                length::write(seconds, out);
            }
            Usage::Frequency(counter) => out.extend([opcode::FREQUENCY, counter]),
        }
        if entry.is_no_evict {
            out.push(opcode::NO_EVICTION);
        }
        out.push(self.rdb_type(entry.value));
        self.bytes(entry.key, out);
    }

    /// Writes a type byte and a value, as in DUMP payloads.
    pub(super) fn typed_value(&mut self, value: ValueRef<'_>, out: &mut Vec<u8>) {
        out.push(self.rdb_type(value));
        self.value(&[], value, out);
    }

    /// Returns the hash if `value` needs Valkey's field TTL encoding.
    pub(super) fn as_valkey_ttl_hash<'a>(&self, value: ValueRef<'a>) -> Option<&'a Hash> {
        match (self.version, value) {
            (VALKEY_VERSION_WITH_FIELD_TTL, ValueRef::Hash(hash)) => {
                hash.min_expiry().map(|_| hash)
            }
            _ => None,
        }
    }

    fn rdb_type(&self, value: ValueRef<'_>) -> u8 {
        match self.as_valkey_ttl_hash(value) {
            Some(_) => field_ttl::TYPE_VALKEY_TTL_HASH,
            None => value.rdb_type(),
        }
    }

    fn value(&mut self, key: &[u8], value: ValueRef<'_>, out: &mut Vec<u8>) {
        let (mut at, mut budget) = (EncodeCursor::default(), usize::MAX);
        while !PartWriter::new(self, usize::MAX, &mut at, &mut budget, out)
            .for_key(key)
            .value(value)
        {
            assert!(
                at.missing_node.is_none(),
                "a value is loaded before it is encoded at once"
            );
            budget = usize::MAX;
        }
    }

    /// Returns a value's encoded length without the type byte. Encodes in chunks and discards them.
    pub(crate) fn encoded_len(&mut self, value: ValueRef<'_>) -> usize {
        let (mut at, mut part, mut len) = (EncodeCursor::default(), Vec::new(), 0);
        loop {
            let mut budget = MEASURE_CHUNK;
            let is_done =
                PartWriter::new(self, MEASURE_CHUNK, &mut at, &mut budget, &mut part).value(value);
            len += part.len();
            part.clear();
            if is_done {
                return len;
            }
        }
    }

    /// Writes a string, integer-encoded if possible.
    pub(super) fn string(&mut self, value: StrRef<'_>, out: &mut Vec<u8>) {
        match value {
            StrRef::Int(n) => {
                if !length::write_int(n, out) {
                    plain(itoa::Buffer::new().format(n).as_bytes(), out);
                }
            }
            StrRef::Bytes(bytes) => self.bytes(bytes, out),
        }
    }

    /// Writes a string in its shortest encoding.
    pub(super) fn bytes(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        if bytes.len() <= SHORT_DIGITS {
            let is_written = canonical_int(bytes).is_some_and(|n| length::write_int(n, out));
            if is_written {
                return;
            }
        }
        if bytes.len() > COMPRESSED_ABOVE && self.compression == Compression::Lzf {
            self.compressed.clear();
            if lzf::compress(bytes, bytes.len() - SAVED_MIN, &mut self.compressed) {
                length::write_compressed(self.compressed.len(), bytes.len(), out);
                out.extend_from_slice(&self.compressed);
                return;
            }
        }
        plain(bytes, out);
    }
}

pub(super) fn plain(bytes: &[u8], out: &mut Vec<u8>) {
    length::write(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(bytes: &[u8], compression: Compression) -> Vec<u8> {
        let mut out = Vec::new();
        Encoder::new(compression).bytes(bytes, &mut out);
        out
    }

    #[test]
    fn strings_use_shortest_encoding() {
        for (text, expected) in [
            (&b""[..], &b"\0"[..]),
            (b"-1", b"\xc0\xff"),
            (b"1000", b"\xc1\xe8\x03"),
            (b"-2147483648", b"\xc2\0\0\0\x80"),
            (b"2147483648", b"\x0a2147483648"),
            (b"007", b"\x03007"),
        ] {
            assert_eq!(encoded(text, Compression::Lzf), expected, "{text:?}");
        }
        let repeated = [b'a'; 100];
        assert_eq!(
            encoded(&repeated, Compression::Lzf),
            b"\xc3\x05\x40\x64\0a\xe0\x5a\0"
        );
        assert_eq!(encoded(&repeated, Compression::None).len(), 102);
        assert_eq!(encoded(&repeated[..20], Compression::Lzf).len(), 21);
    }
}
