//! List serialization. Since RDB 10, quicklist nodes are listpacks or single large elements; older versions use
//! ziplists or plain elements.

use std::borrow::Cow;

use super::Collection;
use crate::aof::{ELEMENTS, Words};
use crate::db::Position;
use crate::list::End;
use crate::rdb::decoder::{Decoder, Read};
use crate::rdb::error::Flaw;
use crate::rdb::input::Input;
use crate::rdb::length;
use crate::rdb::parts::PartWriter;
use crate::rdb::version::Version;
use crate::{List, Listpack, StrRef, Value};

const IN_NODES: u8 = 18;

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
            List::Chain(_) => None,
        }
    }

    fn reader<I: Input>(number: u8, _: Version) -> Option<Read<I>> {
        Some(match number {
            1 => Decoder::list_of_elements,
            10 => Decoder::list_in_ziplist,
            14 => Decoder::list_in_ziplists,
            IN_NODES => Decoder::list_in_nodes,
            _ => return None,
        })
    }

    fn number(&self) -> u8 {
        IN_NODES
    }

    fn whole(&self) -> Result<Cow<'_, [u8]>, usize> {
        Err(self.nodes().len())
    }

    fn write(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let first = usize::try_from(part_writer.at.unit).unwrap_or(usize::MAX);
        for pack in self.nodes().skip(first) {
            if part_writer.is_tired() {
                return false;
            }
            let (kind, bytes) = match alone(pack) {
                Some(element) => (PLAIN, element),
                None => (PACKED, pack.as_bytes()),
            };
            if part_writer.at.offset == 0 {
                part_writer.length(kind);
            }
            if !part_writer.text(StrRef::Bytes(bytes)) {
                return false;
            }
            part_writer.at.unit += 1;
        }
        true
    }

    fn request(&self, words: &mut Words<'_>, at: &mut Position) -> bool {
        words.begin(&[b"RPUSH"]);
        let first = usize::try_from(at.unit).unwrap_or(usize::MAX);
        for element in self.iter_from(first).take(ELEMENTS) {
            words.add(element);
        }
        at.unit += ELEMENTS as u64;
        at.unit >= self.len() as u64
    }
}

impl<I: Input> Decoder<I> {
    /// Reads a plain sequence of elements.
    pub(crate) fn list_of_elements(&mut self) -> Result<Value, Flaw> {
        let (mut list, limits) = (List::default(), self.limits);
        for _ in 0..self.count()? {
            list.push(End::Right, self.text()?, &limits);
        }
        Ok(Value::List(list))
    }

    /// Reads a single ziplist.
    pub(crate) fn list_in_ziplist(&mut self) -> Result<Value, Flaw> {
        self.list_of_nodes(1, Self::ziplist)
    }

    /// Reads a quicklist of ziplists.
    pub(crate) fn list_in_ziplists(&mut self) -> Result<Value, Flaw> {
        let count = self.count()?;
        self.list_of_nodes(count, Self::ziplist)
    }

    /// Reads a quicklist of plain and listpack nodes.
    pub(crate) fn list_in_nodes(&mut self) -> Result<Value, Flaw> {
        let count = self.count()?;
        self.list_of_nodes(count, Self::list_node)
    }

    fn list_of_nodes(
        &mut self,
        count: u64,
        read: fn(&mut Self) -> Result<Listpack, Flaw>,
    ) -> Result<Value, Flaw> {
        let mut nodes = Vec::new();
        for _ in 0..count {
            nodes.push(read(self)?);
        }
        let list = List::from_nodes(nodes, &self.limits);
        list.map(Value::List).ok_or(Flaw::Empty)
    }

    fn list_node(&mut self) -> Result<Listpack, Flaw> {
        match length::read_plain(&mut self.input)? {
            PACKED => self.listpack(),
            PLAIN => match self.text()? {
                [] => Err(Flaw::Damaged("an empty node of a list")),
                element => Ok([element].into_iter().collect()),
            },
            _ => Err(Flaw::Damaged("a node of a list of an unknown kind")),
        }
    }
}

/// Returns the node's only element if it should be written as a plain node.
fn alone(pack: &Listpack) -> Option<&[u8]> {
    let (StrRef::Bytes(element), 1) = (pack.get(pack.first()?), pack.len()) else {
        return None;
    };
    (element.len() > PLAIN_ABOVE).then_some(element)
}
