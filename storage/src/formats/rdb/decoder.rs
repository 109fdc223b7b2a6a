//! Decodes RDB values. `types.rs` dispatches on the type byte to the decoders in each collection's module.

use super::error::DecodeError;
use super::input::{Input, string_len};
use super::length::{self, Length};
use super::lzf;
use super::template::Templates;
use super::types::Type;
use super::version::Version;
use super::ziplist;
use crate::keyspace::tier::Overflow;
use crate::{Listpack, Rng, Thresholds, Value};

/// A function that decodes one RDB type.
pub(crate) type ReadFn<I> = fn(&mut Decoder<I>) -> Result<Value, DecodeError>;

/// An input and the state needed to build values from it.
#[derive(Debug)]
pub(crate) struct Decoder<I> {
    pub(crate) input: I,
    /// Size limits of the packed encodings.
    pub(crate) limits: Thresholds,
    /// Seeds the hash tables.
    pub(crate) rng: Rng,
    /// Determines the meaning of type bytes.
    pub(crate) version: Version,
    /// Lists of field names that several hashes share (the "compact hashes" of Redis 8.10).
    pub(crate) templates: Templates,
    /// The first string of a pair while the second is being read.
    pub(crate) first_of_pair: Vec<u8>,
    pub(crate) overflow: Overflow,
    /// Buffer for the last decompressed or integer-encoded string.
    scratch: Vec<u8>,
}

impl<I: Input> Decoder<I> {
    pub(crate) fn new(input: I, version: Version, limits: &Thresholds, rng: &mut Rng) -> Self {
        Decoder {
            input,
            limits: *limits,
            rng: rng.fork(),
            version,
            templates: Templates::default(),
            first_of_pair: Vec::new(),
            overflow: Overflow::Keep,
            scratch: Vec::new(),
        }
    }

    /// Decodes a value of the given RDB type.
    pub(crate) fn value(&mut self, rdb_type: u8) -> Result<Value, DecodeError> {
        match Type::from_byte(rdb_type, self.version) {
            Some(Type::Read(read)) => read(self),
            Some(Type::Unsupported(what)) => Err(DecodeError::unsupported(what)),
            None => Err(DecodeError::UnknownType(rdb_type)),
        }
    }

    /// Reads a collection's element count, which must be nonzero. Does not preallocate.
    pub(crate) fn count(&mut self) -> Result<u64, DecodeError> {
        match length::read_plain(&mut self.input)? {
            0 => Err(DecodeError::Empty),
            count => Ok(count),
        }
    }

    /// Reads a string that stays valid until the next call.
    #[inline]
    pub(crate) fn text(&mut self) -> Result<&[u8], DecodeError> {
        match length::read(&mut self.input)? {
            Length::Plain(length) => self.input.bytes(string_len(length)?),
            Length::Int(n) => {
                let mut digits = itoa::Buffer::new();
                self.scratch.clear();
                self.scratch.extend_from_slice(digits.format(n).as_bytes());
                Ok(&self.scratch)
            }
            Length::Compressed => {
                self.decompress()?;
                Ok(&self.scratch)
            }
        }
    }

    /// Reads an owned string.
    pub(crate) fn read_owned_string(&mut self) -> Result<Vec<u8>, DecodeError> {
        match length::read(&mut self.input)? {
            Length::Plain(length) => self.input.owned(string_len(length)?),
            Length::Int(n) => Ok(itoa::Buffer::new().format(n).as_bytes().to_vec()),
            Length::Compressed => {
                self.decompress()?;
                Ok(std::mem::take(&mut self.scratch))
            }
        }
    }

    /// Reads a string into [`Decoder::first_of_pair`].
    pub(crate) fn read_first_of_pair(&mut self) -> Result<(), DecodeError> {
        let mut first = std::mem::take(&mut self.first_of_pair);
        first.clear();
        let read = self.text().map(|text| first.extend_from_slice(text));
        self.first_of_pair = first;
        read
    }

    /// Reads and validates a listpack.
    pub(crate) fn listpack(&mut self) -> Result<Listpack, DecodeError> {
        Listpack::from_bytes(self.text()?).ok_or(DecodeError::Corrupt("corrupt listpack"))
    }

    /// Reads a ziplist and converts it to a listpack.
    pub(crate) fn ziplist(&mut self) -> Result<Listpack, DecodeError> {
        ziplist::to_listpack(self.text()?).ok_or(DecodeError::Corrupt("corrupt ziplist"))
    }

    pub(crate) fn string(&mut self) -> Result<Value, DecodeError> {
        self.read_owned_string().map(Value::String)
    }

    /// Reads a compressed string, starting at its two lengths, into `scratch`.
    fn decompress(&mut self) -> Result<(), DecodeError> {
        let compressed = string_len(length::read_plain(&mut self.input)?)?;
        let original = string_len(length::read_plain(&mut self.input)?)?;
        let bytes = self.input.bytes(compressed)?;
        // Do not keep a large buffer for later short strings.
        if self.scratch.capacity() > SCRATCH_MAX {
            self.scratch = Vec::new();
        }
        match lzf::decompress(bytes, original, &mut self.scratch) {
            true => Ok(()),
            false => Err(DecodeError::Corrupt("corrupt LZF string")),
        }
    }
}

/// Maximum scratch capacity retained between strings, in bytes.
const SCRATCH_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::super::input::Slice;
    use super::*;

    #[test]
    fn rejects_oversized_lengths_before_allocating() {
        let limits = Thresholds::default();
        let version = Version::from_payload(10).expect("a known version");
        for (bytes, message) in [
            (&[0x80, 0xff, 0, 0, 0][..], "unexpected end of input"),
            (&[0x81, 0, 0, 0, 1, 0, 0, 0, 0], "string exceeds 4 GiB"),
            (
                &[0x81, 255, 255, 255, 255, 255, 255, 255, 255],
                "exceeds 4 GiB",
            ),
            (&[0xc3, 1, 0x80, 0xff, 0, 0, 0, 0], "corrupt LZF string"),
            (
                &[0xc3, 0x80, 0xff, 0, 0, 0, 1, 0],
                "unexpected end of input",
            ),
            (&[0xc3, 0xc0, 1, 1], "expected a length"),
        ] {
            let mut decoder = Decoder::new(Slice::new(bytes), version, &limits, &mut Rng::new(1));
            let error = decoder.value(0).expect_err("damaged");
            assert!(error.to_string().contains(message), "{error}");
        }
    }
}
