//! Converts CBOR (RFC 8949) with little-endian typed arrays (RFC 8746) to JSON text.
//!
//! The JSON parser then rejects what only CBOR can express, such as a NaN or a member name that is not a string.

use std::fmt::Display;
use std::io::Write;

use super::{DEPTH_MAX, Error, Number, Precision, TEXT_MAX, quote};

/// Major types.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const SIMPLE: u8 = 7;

/// The additional information of a container that ends with [`BREAK`] instead of having a length.
const INDEFINITE: u8 = 31;
const BREAK: u8 = 0xff;

/// The element type of a typed array.
#[derive(Clone, Copy)]
enum Element {
    Unsigned,
    Signed,
    Float(Precision),
}

struct Converter<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
}

pub(super) fn to_json(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    let mut converter = Converter {
        rest: bytes,
        out: Vec::new(),
    };
    converter.item(0)?;
    converter
        .rest
        .is_empty()
        .then_some(converter.out)
        .ok_or(Error::Cbor)
}

fn big_endian<'a>(bytes: impl Iterator<Item = &'a u8>) -> u64 {
    bytes.fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

impl<'a> Converter<'a> {
    fn take(&mut self, len: u64) -> Result<&'a [u8], Error> {
        self.rest.split_off(..len as usize).ok_or(Error::Cbor)
    }

    /// Reads an item's major type, additional information and argument.
    fn head(&mut self) -> Result<(u8, u8, u64), Error> {
        let initial = self.take(1)?[0];
        let (major, info) = (initial >> 5, initial & 0x1f);
        let argument = match info {
            0..24 => info.into(),
            24..28 => big_endian(self.take(1 << (info - 24))?.iter()),
            INDEFINITE if matches!(major, ARRAY | MAP) => u64::MAX,
            _ => return Err(Error::Cbor),
        };
        Ok((major, info, argument))
    }

    fn write(&mut self, text: impl Display) -> Result<(), Error> {
        // Writing to memory cannot fail.
        let _ = write!(self.out, "{text}");
        (self.out.len() <= TEXT_MAX)
            .then_some(())
            .ok_or(Error::TooLarge)
    }

    fn float(&mut self, precision: Precision, bits: u64) -> Result<(), Error> {
        self.write(Number::Float(precision.decode(bits)))
    }

    fn item(&mut self, depth: usize) -> Result<(), Error> {
        let (major, info, argument) = self.head()?;
        match (major, info) {
            (UNSIGNED, _) => self.write(argument),
            (NEGATIVE, _) => self.write(-1 - i128::from(argument)),
            (TEXT, _) => {
                quote(self.take(argument)?, &mut self.out);
                Ok(())
            }
            (ARRAY | MAP, _) if depth == DEPTH_MAX => Err(Error::TooDeep),
            (ARRAY | MAP, _) => {
                self.write(if major == MAP { '{' } else { '[' })?;
                for index in 0..argument {
                    if let (INDEFINITE, [BREAK, rest @ ..]) = (info, self.rest) {
                        self.rest = rest;
                        break;
                    }
                    if index > 0 {
                        self.write(',')?;
                    }
                    self.item(depth + 1)?;
                    if major == MAP {
                        self.write(':')?;
                        self.item(depth + 1)?;
                    }
                }
                self.write(if major == MAP { '}' } else { ']' })
            }
            (TAG, _) => self.typed_array(argument),
            (SIMPLE, 20) => self.write(false),
            (SIMPLE, 21) => self.write(true),
            (SIMPLE, 22) => self.write("null"),
            (SIMPLE, 25) => self.float(Precision::Fp16, argument),
            (SIMPLE, 26) => self.float(Precision::Fp32, argument),
            (SIMPLE, 27) => self.float(Precision::Fp64, argument),
            _ => Err(Error::Cbor),
        }
    }

    fn typed_array(&mut self, tag: u64) -> Result<(), Error> {
        let (element, width): (_, usize) = match tag {
            64 | 69..=71 => (Element::Unsigned, 1 << (tag & 3)),
            72 | 77..=79 => (Element::Signed, 1 << (tag & 3)),
            84 => (Element::Float(Precision::Fp16), 2),
            85 => (Element::Float(Precision::Fp32), 4),
            86 => (Element::Float(Precision::Fp64), 8),
            // RedisJSON's private tag.
            65536 => (Element::Float(Precision::Bf16), 2),
            _ => return Err(Error::Cbor),
        };
        let (major, _, len) = self.head()?;
        if major != BYTES || !len.is_multiple_of(width as u64) {
            return Err(Error::Cbor);
        }
        self.write('[')?;
        for (index, bytes) in self.take(len)?.chunks(width).enumerate() {
            if index > 0 {
                self.write(',')?;
            }
            let (bits, unused) = (big_endian(bytes.iter().rev()), 64 - 8 * width);
            match element {
                Element::Unsigned => self.write(bits),
                Element::Signed => self.write((bits << unused) as i64 >> unused),
                Element::Float(precision) => self.float(precision, bits),
            }?;
        }
        self.write(']')
    }
}
