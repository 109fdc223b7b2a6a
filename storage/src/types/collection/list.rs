//! List serialization. Since RDB 10, quicklist nodes are listpacks or single large elements; older versions use
//! ziplists or plain elements.

use std::borrow::Cow;

use super::{Collection, RdbHead};
use crate::formats::aof::{ELEMENTS_PER_REQUEST, RequestBuilder};
use crate::formats::rdb::decoder::{Decoder, ReadFn};
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::length;
use crate::formats::rdb::version::Version;
use crate::types::list::{End, ListBuilder};
use crate::{EncodeCursor, List, Listpack, StrRef, Value};

const TYPE_QUICKLIST_2: u8 = 18;

/// Node kind: a single raw element.
const PLAIN: u64 = 1;
/// Node kind: a listpack.
const PACKED: u64 = 2;

/// A node whose only element is longer than this is written as a plain node, as in Redis 7.2 and later.
const PLAIN_ABOVE: usize = 8192;

impl Collection for List {
    fn size(&self) -> usize {
        self.len()
    }

    fn encoding(&self) -> &'static str {
        self.encoding()
    }

    fn memory(&self, _: usize) -> usize {
        self.memory()
    }

    fn listpack(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            List::Packed(pack) => Some(pack.as_bytes().into()),
            List::Quicklist(_) => None,
        }
    }

    fn rdb_reader<I: Input>(rdb_type: u8, _: Version) -> Option<ReadFn<I>> {
        Some(match rdb_type {
            1 => Decoder::list_of_elements,
            10 => Decoder::list_in_ziplist,
            14 => Decoder::list_in_ziplists,
            TYPE_QUICKLIST_2 => Decoder::list_in_nodes,
            _ => return None,
        })
    }

    fn rdb_type(&self) -> u8 {
        TYPE_QUICKLIST_2
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count(self.nodes().len())
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let first = usize::try_from(part_writer.at.position).unwrap_or(usize::MAX);
        for node in first..self.nodes().len() {
            let Some(pack) = self.loaded_node(node) else {
                part_writer.at.missing_node = Some(node);
                return false;
            };
            if part_writer.is_out_of_budget() {
                return false;
            }
            let (kind, bytes) = match plain_element(pack) {
                Some(element) => (PLAIN, element),
                None => (PACKED, pack.as_bytes()),
            };
            if part_writer.at.offset == 0 {
                part_writer.length(kind);
            }
            if !part_writer.text(StrRef::Bytes(bytes)) {
                return false;
            }
            part_writer.at.position += 1;
        }
        true
    }

    fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
        let first = at.position as usize;
        let mut end = first + ELEMENTS_PER_REQUEST;
        if let Some((element, node)) = self.first_missing(first..end) {
            if element == first {
                at.missing_node = Some(node);
                return false;
            }
            end = element;
        }
        builder.begin(&[b"RPUSH"]);
        for element in self.iter_from(first).take(end - first) {
            builder.add(element);
        }
        at.position = end as u64;
        at.position >= self.len() as u64
    }
}

impl<I: Input> Decoder<I> {
    /// Reads a plain sequence of elements.
    pub(crate) fn list_of_elements(&mut self) -> Result<Value, DecodeError> {
        let (mut list, limits) = (List::default(), self.limits);
        for _ in 0..self.count()? {
            list.push(End::Right, self.text()?, &limits);
        }
        Ok(Value::List(list))
    }

    /// Reads a single ziplist.
    pub(crate) fn list_in_ziplist(&mut self) -> Result<Value, DecodeError> {
        self.list_of_nodes(1, Self::ziplist)
    }

    /// Reads a quicklist of ziplists.
    pub(crate) fn list_in_ziplists(&mut self) -> Result<Value, DecodeError> {
        let count = self.count()?;
        self.list_of_nodes(count, Self::ziplist)
    }

    /// Reads a quicklist of plain and listpack nodes.
    pub(crate) fn list_in_nodes(&mut self) -> Result<Value, DecodeError> {
        let count = self.count()?;
        self.list_of_nodes(count, Self::list_node)
    }

    fn list_of_nodes(
        &mut self,
        count: u64,
        read: fn(&mut Self) -> Result<Listpack, DecodeError>,
    ) -> Result<Value, DecodeError> {
        let mut builder = ListBuilder::default();
        for _ in 0..count {
            builder
                .push(read(self)?, &self.overflow)
                .map_err(DecodeError::Io)?;
        }
        let list = builder.finish(&self.limits);
        list.map(Value::List).ok_or(DecodeError::Empty)
    }

    fn list_node(&mut self) -> Result<Listpack, DecodeError> {
        match length::read_plain(&mut self.input)? {
            PACKED => self.listpack(),
            PLAIN => match self.text()? {
                [] => Err(DecodeError::Corrupt("empty list node")),
                element => Ok([element].into_iter().collect()),
            },
            _ => Err(DecodeError::Corrupt("unknown list node type")),
        }
    }
}

/// Returns the node's only element if it should be written as a plain node.
fn plain_element(pack: &Listpack) -> Option<&[u8]> {
    let (StrRef::Bytes(element), 1) = (pack.get(pack.first()?), pack.len()) else {
        return None;
    };
    (element.len() > PLAIN_ABOVE).then_some(element)
}
