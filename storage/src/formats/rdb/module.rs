//! Module data in RDB files: type IDs, the items that values consist of, and data that can be skipped.

use super::decoder::Decoder;
use super::error::DecodeError;
use super::incremental::PartWriter;
use super::input::Input;
use super::length;
use super::search::SearchReader;
use crate::{StrRef, Value};

/// The characters of type names.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// Width of the encoding version at the end of a type ID.
const VERSION_BITS: u32 = 10;

/// The RDB type byte for module values.
pub(crate) const VALUE: u8 = 7;
/// The module type ID of `vectorset`, encoding version 0.
pub(crate) const VECTOR_SET: u64 = type_id(b"vectorset", 0);
/// The module type IDs of the values that only Almandine has.
pub(crate) const TAGGED_STRING: u64 = type_id(b"almn-etag", 0);
pub(crate) const EXPIRING_ZSET: u64 = type_id(b"almn-zttl", 0);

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
    /// Reads a module value. Each type's reader starts after the type ID and consumes the END opcode.
    pub(super) fn module_value(&mut self) -> Result<Value, DecodeError> {
        let (name, version) = self.module_type()?;
        match (name.as_str(), version) {
            ("ReJSON-RL", 0 | 2..=4) => self.json(version),
            ("MBbloom--", 2..=4) => self.bloom(version),
            ("MBbloomCF", 4) => self.cuckoo(),
            ("CMSk-TYPE", 0) => self.count_min(),
            ("TopK-TYPE", 0) => self.top_k(),
            ("TDIS-TYPE", 0) => self.t_digest(),
            ("vectorset", 0) => self.vector_set(),
            ("trietype0", 1) => self.suggestions(),
            ("almn-etag", 0) => self.tagged_string(),
            ("almn-zttl", 0) => self.expiring_zset(),
            ("TSDB-TYPE", 4..=9) => self.time_series(version),
            ("graphdata" | "graphmeta", _) => Err(DecodeError::unsupported("a graph")),
            ("bloomfltr", _) => Err(DecodeError::unsupported("a Valkey Bloom filter")),
            _ => Err(DecodeError::unsupported(format!(
                "a value of the module type \"{name}\" in encoding {version}"
            ))),
        }
    }

    /// Reads a type ID, and returns the type's name and encoding version.
    fn module_type(&mut self) -> Result<(String, u64), DecodeError> {
        let id = length::read_plain(&mut self.input)?;
        let name =
            (0..9).map(|index| char::from(LETTERS[(id >> (58 - 6 * index) & 0x3f) as usize]));
        Ok((name.collect(), id % (1 << VERSION_BITS)))
    }

    /// Returns the search indexes or spelling dictionaries in module AUX data, or `None` for the empty blocks that
    /// Redis Stack writes into every file. Refuses all other data.
    pub(super) fn module_aux(&mut self) -> Result<Option<Vec<u8>>, DecodeError> {
        let (name, version) = self.module_type()?;
        let description = match name.as_str() {
            "ft_index0" => Some("a search index"),
            "Vk-Search" => Some("a Valkey search index"),
            "scdtype00" => Some("a search dictionary"),
            "graphdata" => Some("graph data"),
            "GearsType" => Some("a RedisGears library"),
            _ => None,
        };
        // Whether the block precedes or follows the keys.
        self.module_uint()?;
        // An empty block has no items, or only a count of zero. In an unknown module, that zero might be a value.
        let mut opcode = length::read_plain(&mut self.input)?;
        if opcode == module_opcode::UNSIGNED && description.is_some() {
            match length::read_plain(&mut self.input)? {
                0 => opcode = length::read_plain(&mut self.input)?,
                count if name == "ft_index0" => {
                    return SearchReader::new(self, version).indexes(count).map(Some);
                }
                count if name == "scdtype00" => {
                    return SearchReader::new(self, version)
                        .dictionaries(count)
                        .map(Some);
                }
                _ => {}
            }
        }
        match (opcode, description) {
            (module_opcode::END, _) => Ok(None),
            (_, Some(description)) => Err(DecodeError::unsupported(description)),
            (_, None) => Err(DecodeError::unsupported(format!(
                "data of the module type \"{name}\""
            ))),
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

    /// Reads a module unsigned integer that must fit in `T`.
    pub(crate) fn module_narrow<T: TryFrom<u64>>(&mut self) -> Result<T, DecodeError> {
        T::try_from(self.module_uint()?)
            .map_err(|_| DecodeError::Corrupt("module integer out of range"))
    }

    /// Reads a module string into an allocation of its exact size.
    pub(crate) fn module_bytes(&mut self) -> Result<Box<[u8]>, DecodeError> {
        self.expect_opcode(module_opcode::TEXT)?;
        self.read_owned_string().map(Vec::into_boxed_slice)
    }

    /// Reads a module double.
    pub(crate) fn module_double(&mut self) -> Result<f64, DecodeError> {
        self.expect_opcode(module_opcode::DOUBLE)?;
        self.input.array().map(f64::from_le_bytes)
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

impl PartWriter<'_> {
    /// Writes a module unsigned integer.
    pub(crate) fn module_uint(&mut self, number: u64) {
        self.length(module_opcode::UNSIGNED);
        self.length(number);
    }

    pub(crate) fn module_double(&mut self, number: f64) {
        self.length(module_opcode::DOUBLE);
        self.raw(&number.to_le_bytes());
    }

    /// Writes a module string. Returns `false` if it is incomplete; call again with the same string to resume.
    pub(crate) fn module_string(&mut self, text: &[u8]) -> bool {
        if self.is_out_of_budget() {
            return false;
        }
        // Budget remains, so `text` makes progress, and a resumed call has a nonzero offset.
        if self.at.offset == 0 {
            self.length(module_opcode::TEXT);
        }
        self.text(StrRef::Bytes(text))
    }
}

/// Encodes a module type ID: nine 6-bit characters followed by the encoding version.
pub(crate) const fn type_id(name: &[u8; 9], version: u64) -> u64 {
    let (mut id, mut index) = (0, 0);
    while index < name.len() {
        let mut letter = 0;
        while LETTERS[letter] != name[index] {
            letter += 1;
        }
        id = id << 6 | letter as u64;
        index += 1;
    }
    id << VERSION_BITS | version
}
