//! JSON documents in the encodings of the module type `ReJSON-RL`.
//!
//! | version | contents |
//! |---|---|
//! | 0 | a tree of typed nodes |
//! | 2 | the text, and optionally the names of a search index |
//! | 3 | the text; written here, because all versions of Redis 8 and Valkey read it |
//! | 4 | CBOR |

use super::{Collection, RdbHead};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module::{self, module_opcode};
use crate::types::json::{self, DEPTH_MAX, Number, quote};
use crate::{EncodeCursor, Json, StrRef, Value};

const TYPE_ID: u64 = module::type_id(b"ReJSON-RL", 3);
/// Longer text is written uncompressed, in parts of this size.
const PART: usize = 64 << 10;

const CORRUPT: DecodeError = DecodeError::Corrupt("corrupt JSON document");

/// Node types of version 0.
mod node {
    pub(super) const NULL: u64 = 1;
    pub(super) const STRING: u64 = 2;
    pub(super) const FLOAT: u64 = 4;
    pub(super) const INTEGER: u64 = 8;
    pub(super) const BOOLEAN: u64 = 16;
    pub(super) const OBJECT: u64 = 32;
    pub(super) const ARRAY: u64 = 64;
    pub(super) const MEMBER: u64 = 128;
}

impl Collection for Json {
    /// Estimates the number of allocations. Never 0: an empty array or object is a value too.
    fn size(&self) -> usize {
        self.view().text_len().div_ceil(json::PACKED_MAX)
    }

    fn memory(&self, _: usize) -> usize {
        self.view().memory()
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count(TYPE_ID as usize)
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let is_complete = match self.view().text_len() {
            0..=PART => part_writer.module_string(&self.view().text()),
            _ => write_long_text(self, part_writer),
        };
        if is_complete {
            part_writer.length(module_opcode::END);
        }
        is_complete
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, _: &mut EncodeCursor) -> bool {
        builder.begin(&[b"JSON.SET"]);
        builder.add(StrRef::Bytes(b"$"));
        builder.add(StrRef::Bytes(&self.view().text()));
        true
    }
}

/// Continues writing the text without building all of it. Returns `true` when done.
fn write_long_text(document: &Json, part_writer: &mut PartWriter<'_>) -> bool {
    let (len, mut part) = (document.view().text_len(), Vec::new());
    while part_writer.at.offset < len && !part_writer.is_out_of_budget() {
        let start = part_writer.at.offset;
        if start == 0 {
            part_writer.length(module_opcode::TEXT);
            part_writer.length(len as u64);
        }
        part.clear();
        document
            .view()
            .write(start..len.min(start + PART), &mut part);
        part_writer.raw(&part);
        part_writer.at.offset += part.len();
    }
    part_writer.at.offset == len
}

impl<I: Input> Decoder<I> {
    /// Reads a document, starting after the module ID.
    pub(crate) fn json(&mut self, version: u64) -> Result<Value, DecodeError> {
        let mut bytes = Vec::new();
        match version {
            0 => self.json_node(0, &mut bytes)?,
            _ => self.module_string(&mut bytes)?,
        }
        if version == 2 && self.module_uint()? > 0 {
            self.module_string(&mut Vec::new())?;
            self.module_string(&mut Vec::new())?;
        }
        self.expect_opcode(module_opcode::END)?;
        let document = match version {
            4 => Json::from_cbor(&bytes),
            _ => Json::parse(&bytes),
        };
        document.map(Value::Json).map_err(|error| match error {
            json::Error::Cbor => CORRUPT,
            _ => {
                DecodeError::unsupported(format!("an invalid or oversized JSON document ({error})"))
            }
        })
    }

    /// Appends a node of version 0 as text. The JSON parser checks that members occur in objects and nowhere else.
    fn json_node(&mut self, depth: usize, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let (mut kind, mut text) = (self.module_uint()?, Vec::new());
        if kind == node::MEMBER {
            self.module_string(&mut text)?;
            quote(&text, out);
            out.push(b':');
            kind = self.module_uint()?;
        }
        match kind {
            node::NULL => out.extend(b"null"),
            node::STRING => {
                self.module_string(&mut text)?;
                quote(&text, out);
            }
            node::FLOAT => out.extend(Number::Float(self.module_double()?).to_string().bytes()),
            node::INTEGER => out.extend((self.module_uint()? as i64).to_string().bytes()),
            node::BOOLEAN => {
                self.module_string(&mut text)?;
                out.extend((text == b"1").to_string().bytes());
            }
            node::OBJECT | node::ARRAY if depth <= DEPTH_MAX => {
                let [open, close] = if kind == node::OBJECT { *b"{}" } else { *b"[]" };
                out.push(open);
                for index in 0..self.module_uint()? {
                    out.extend((index > 0).then_some(b','));
                    self.json_node(depth + 1, out)?;
                }
                out.push(close);
            }
            _ => return Err(CORRUPT),
        }
        Ok(())
    }
}
