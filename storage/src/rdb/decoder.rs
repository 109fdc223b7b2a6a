//! Decodes RDB values. `types.rs` dispatches on the type byte to the decoders in each collection's module.

use super::error::Flaw;
use super::input::{Input, string_len};
use super::length::{self, Length};
use super::lzf;
use super::template::Templates;
use super::types::Type;
use super::version::Version;
use super::ziplist;
use crate::{Listpack, Rng, Thresholds, Value};

/// A function that decodes one RDB type.
pub(crate) type Read<I> = fn(&mut Decoder<I>) -> Result<Value, Flaw>;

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
    /// Field name templates for compact hashes.
    pub(crate) templates: Templates,
    /// The first string of a pair while the second is being read.
    pub(crate) first: Vec<u8>,
    /// Buffer for the last decompressed or integer-encoded string.
    unpacked: Vec<u8>,
}

impl<I: Input> Decoder<I> {
    pub(crate) fn new(input: I, version: Version, limits: &Thresholds, rng: &mut Rng) -> Self {
        Decoder {
            input,
            limits: *limits,
            rng: Rng::new(rng.bits()),
            version,
            templates: Templates::default(),
            first: Vec::new(),
            unpacked: Vec::new(),
        }
    }

    /// Decodes a value of the given RDB type.
    pub(crate) fn value(&mut self, number: u8) -> Result<Value, Flaw> {
        match Type::of(number, self.version) {
            Some(Type::Read(read)) => read(self),
            Some(Type::Foreign(what)) => Err(Flaw::foreign(what)),
            None => Err(Flaw::UnknownType(number)),
        }
    }

    /// Reads a collection's element count, which must be nonzero. Does not preallocate.
    pub(crate) fn count(&mut self) -> Result<u64, Flaw> {
        match length::read_plain(&mut self.input)? {
            0 => Err(Flaw::Empty),
            count => Ok(count),
        }
    }

    /// Reads a string that stays valid until the next call.
    #[inline]
    pub(crate) fn text(&mut self) -> Result<&[u8], Flaw> {
        match length::read(&mut self.input)? {
            Length::Of(length) => self.input.bytes(string_len(length)?),
            Length::Int(n) => {
                let mut digits = itoa::Buffer::new();
                self.unpacked.clear();
                self.unpacked.extend_from_slice(digits.format(n).as_bytes());
                Ok(&self.unpacked)
            }
            Length::Compressed => {
                self.unpack()?;
                Ok(&self.unpacked)
            }
        }
    }

    /// Reads an owned string.
    pub(crate) fn owned(&mut self) -> Result<Vec<u8>, Flaw> {
        match length::read(&mut self.input)? {
            Length::Of(length) => self.input.owned(string_len(length)?),
            Length::Int(n) => Ok(itoa::Buffer::new().format(n).as_bytes().to_vec()),
            Length::Compressed => {
                self.unpack()?;
                Ok(std::mem::take(&mut self.unpacked))
            }
        }
    }

    /// Reads a string into [`Decoder::first`].
    pub(crate) fn read_first(&mut self) -> Result<(), Flaw> {
        let mut first = std::mem::take(&mut self.first);
        first.clear();
        let read = self.text().map(|text| first.extend_from_slice(text));
        self.first = first;
        read
    }

    /// Reads and validates a listpack.
    pub(crate) fn listpack(&mut self) -> Result<Listpack, Flaw> {
        Listpack::from_bytes(self.text()?).ok_or(Flaw::Damaged("a listpack that is damaged"))
    }

    /// Reads a ziplist and converts it to a listpack.
    pub(crate) fn ziplist(&mut self) -> Result<Listpack, Flaw> {
        ziplist::to_listpack(self.text()?).ok_or(Flaw::Damaged("a ziplist that is damaged"))
    }

    pub(crate) fn string(&mut self) -> Result<Value, Flaw> {
        self.owned().map(Value::String)
    }

    /// Reads a compressed string, starting at its two lengths, into `scratch`.
    fn unpack(&mut self) -> Result<(), Flaw> {
        let compressed = string_len(length::read_plain(&mut self.input)?)?;
        let original = string_len(length::read_plain(&mut self.input)?)?;
        let bytes = self.input.bytes(compressed)?;
        // Do not keep a large buffer for later short strings.
        if self.unpacked.capacity() > KEPT {
            self.unpacked = Vec::new();
        }
        match lzf::decompress(bytes, original, &mut self.unpacked) {
            true => Ok(()),
            false => Err(Flaw::Damaged("a compressed string that is damaged")),
        }
    }
}

/// Maximum scratch capacity retained between strings, in bytes.
const KEPT: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::super::input::Slice;
    use super::*;

    #[test]
    fn strings_that_claim_too_much_are_refused_before_memory_is() {
        let limits = Thresholds::default();
        let version = Version::of_payload(10).expect("a known version");
        for (bytes, message) in [
            (&[0x80, 0xff, 0, 0, 0][..], "ends too early"),
            (
                &[0x81, 0, 0, 0, 1, 0, 0, 0, 0],
                "a string of more than 4 GiB",
            ),
            (
                &[0x81, 255, 255, 255, 255, 255, 255, 255, 255],
                "more than 4 GiB",
            ),
            (
                &[0xc3, 1, 0x80, 0xff, 0, 0, 0, 0],
                "compressed string that is damaged",
            ),
            (&[0xc3, 0x80, 0xff, 0, 0, 0, 1, 0], "ends too early"),
            (&[0xc3, 0xc0, 1, 1], "a string instead of a length"),
        ] {
            let mut decoder = Decoder::new(Slice::new(bytes), version, &limits, &mut Rng::new(1));
            let flaw = decoder.value(0).expect_err("damaged");
            assert!(flaw.to_string().contains(message), "{flaw}");
        }
    }
}
