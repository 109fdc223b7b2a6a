//! Module data in RDB files: identifies module types and skips optional key metadata.

use super::decoder::Decoder;
use super::error::Flaw;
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
pub(crate) mod piece {
    pub(crate) const END: u64 = 0;
    pub(crate) const SIGNED: u64 = 1;
    pub(crate) const UNSIGNED: u64 = 2;
    pub(crate) const FLOAT: u64 = 3;
    pub(crate) const DOUBLE: u64 = 4;
    pub(crate) const TEXT: u64 = 5;
}

impl<I: Input> Decoder<I> {
    /// Reads a module value. Only vector sets are supported.
    pub(super) fn module_value(&mut self) -> Result<Value, Flaw> {
        let id = length::read_plain(&mut self.input)?;
        if id == VECTOR_SET {
            return self.vector_set();
        }
        let name = module_name(id);
        let known = KNOWN.into_iter().find(|(module, _)| *module == name);
        Err(match known {
            Some((_, what)) => Flaw::foreign(what),
            None => Flaw::foreign(format!("a value of the module type \"{name}\"")),
        })
    }

    /// Returns the error for unsupported module AUX data.
    pub(super) fn module_data(&mut self) -> Flaw {
        match length::read_plain(&mut self.input) {
            Ok(id) => Flaw::foreign(format!("data of the module type \"{}\"", module_name(id))),
            Err(flaw) => flaw,
        }
    }

    /// Skips a key's module metadata. Returns whether there was any.
    pub(super) fn skip_metadata(&mut self) -> Result<bool, Flaw> {
        let count = length::read_plain(&mut self.input)?;
        for _ in 0..count {
            // Skip the ID of the metadata's owner.
            self.input.array::<4>()?;
            self.skip_pieces()?;
        }
        Ok(count > 0)
    }

    /// Reads a module opcode and checks that it equals `kind`.
    pub(crate) fn piece(&mut self, kind: u64) -> Result<(), Flaw> {
        match length::read_plain(&mut self.input)? == kind {
            true => Ok(()),
            false => Err(Flaw::Damaged("data of a module in an unknown form")),
        }
    }

    /// Reads a module unsigned integer.
    pub(crate) fn number(&mut self) -> Result<u64, Flaw> {
        self.piece(piece::UNSIGNED)?;
        length::read_plain(&mut self.input)
    }

    /// Reads a module string, replacing `text`.
    pub(crate) fn piece_text(&mut self, text: &mut Vec<u8>) -> Result<(), Flaw> {
        self.piece(piece::TEXT)?;
        text.clear();
        text.extend_from_slice(self.text()?);
        Ok(())
    }

    fn skip_pieces(&mut self) -> Result<(), Flaw> {
        loop {
            match length::read_plain(&mut self.input)? {
                piece::END => return Ok(()),
                piece::SIGNED | piece::UNSIGNED => drop(length::read_plain(&mut self.input)?),
                piece::FLOAT => drop(self.input.array::<4>()?),
                piece::DOUBLE => drop(self.input.array::<8>()?),
                piece::TEXT => drop(self.text()?),
                _ => return Err(Flaw::Damaged("data of a module in an unknown form")),
            }
        }
    }
}

/// Decodes the name from a module type ID: nine 6-bit characters followed by a 10-bit version.
fn module_name(id: u64) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9)
        .map(|place| char::from(LETTERS[(id >> (58 - 6 * place) & 0x3f) as usize]))
        .collect()
}
