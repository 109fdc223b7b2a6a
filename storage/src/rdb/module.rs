//! Module data in RDB files: identifies module types and skips optional key metadata.

use super::decoder::Decoder;
use super::error::DecodeError;
use super::input::Input;
use super::length;
use crate::Value;

/// The module types bundled with Redis 8, with descriptions for error messages.
const KNOWN: [(&str, &str); 8] = [
    ("vectorset", "a vector set"),
    ("ReJSON-RL", "a JSON document"),
    ("TSDB-TYPE", "a time series"),
    ("MBbloom--", "a Bloom filter"),
    ("MBbloomCF", "a cuckoo filter"),
    ("CMSk-TYPE", "a count-min sketch"),
    ("TopK-TYPE", "a top-k list"),
    ("TDIS-TYPE", "a t-digest"),
];

/// The RDB type byte for module values.
pub(crate) const VALUE: u8 = 7;
/// The module type ID of `vectorset`, encoding version 0.
pub(crate) const VECTOR_SET: u64 = 0xbde7_2da2_bb1e_b400;

/// Opcodes of the items in module data.
pub(crate) mod module_opcode {
    pub(crate) const END: u64 = 0;
    pub(crate) const SIGNED: u64 = 1;
    pub(crate) const UNSIGNED: u64 = 2;
    pub(crate) const FLOAT: u64 = 3;
    pub(crate) const DOUBLE: u64 = 4;
    pub(crate) const TEXT: u64 = 5;
}

impl<I: Input> Decoder<I> {
    /// Reads a module value. Only vector sets are supported.
    pub(super) fn module_value(&mut self) -> Result<Value, DecodeError> {
        let id = length::read_plain(&mut self.input)?;
        if id == VECTOR_SET {
            return self.vector_set();
        }
        let name = module_name(id);
        let known = KNOWN.into_iter().find(|(module, _)| *module == name);
        Err(match known {
            Some((_, description)) => DecodeError::unsupported(description),
            None => DecodeError::unsupported(format!("a value of the module type \"{name}\"")),
        })
    }

    /// Returns the error for unsupported module AUX data.
    pub(super) fn module_data(&mut self) -> DecodeError {
        match length::read_plain(&mut self.input) {
            Ok(id) => {
                DecodeError::unsupported(format!("data of the module type \"{}\"", module_name(id)))
            }
            Err(error) => error,
        }
    }

    /// Skips a key's module metadata. Returns whether there was any.
    pub(super) fn skip_metadata(&mut self) -> Result<bool, DecodeError> {
        let count = length::read_plain(&mut self.input)?;
        for _ in 0..count {
            // Skip the ID of the metadata's owner.
            self.input.array::<4>()?;
            self.skip_module_data()?;
        }
        Ok(count > 0)
    }

    /// Reads a module opcode and checks that it equals `kind`.
    pub(crate) fn expect_opcode(&mut self, kind: u64) -> Result<(), DecodeError> {
        match length::read_plain(&mut self.input)? == kind {
            true => Ok(()),
            false => Err(DecodeError::Corrupt("unexpected module opcode")),
        }
    }

    /// Reads a module unsigned integer.
    pub(crate) fn module_uint(&mut self) -> Result<u64, DecodeError> {
        self.expect_opcode(module_opcode::UNSIGNED)?;
        length::read_plain(&mut self.input)
    }

    /// Reads a module string, replacing `text`.
    pub(crate) fn module_string(&mut self, text: &mut Vec<u8>) -> Result<(), DecodeError> {
        self.expect_opcode(module_opcode::TEXT)?;
        text.clear();
        text.extend_from_slice(self.text()?);
        Ok(())
    }

    fn skip_module_data(&mut self) -> Result<(), DecodeError> {
        loop {
            match length::read_plain(&mut self.input)? {
                module_opcode::END => return Ok(()),
                module_opcode::SIGNED | module_opcode::UNSIGNED => {
                    length::read_plain(&mut self.input)?;
                }
                module_opcode::FLOAT => drop(self.input.array::<4>()?),
                module_opcode::DOUBLE => drop(self.input.array::<8>()?),
                module_opcode::TEXT => drop(self.text()?),
                _ => return Err(DecodeError::Corrupt("unknown module opcode")),
            }
        }
    }
}

/// Decodes the name from a module type ID: nine 6-bit characters followed by a 10-bit version.
fn module_name(id: u64) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9)
        .map(|index| char::from(LETTERS[(id >> (58 - 6 * index) & 0x3f) as usize]))
        .collect()
}
