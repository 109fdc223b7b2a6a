//! A stream node: consecutive entries in one block. A node holds the same entries as in Redis, but with short values it
//! is about a quarter smaller than Redis's listpack. `listpack.rs` converts between the two formats.
//!
//! ```text
//! | live u32 | deleted u32 | listpack size u32 | n, name * n |  entry ...       the field names of the first entry
//!
//! entry   flags, ms, seq,               value * n,           length             same field names as the first entry
//!         flags, ms, seq,  m,  (name, value) * m,            length             different field names
//! string  2 * length, bytes            or, for an integer:    2 * zigzag(value) + 1
//! ```
//! Numbers are varints. `ms` is relative to the node's ID, and so is `seq` within the node's millisecond. `length` is
//! the size of the preceding entry data and is read backwards. Deleted entries stay in place as tombstones.

mod listpack;

use std::hash::{DefaultHasher, Hasher};

use super::Id;
use crate::primitives::compaction::{Compact, Compactor};
use crate::primitives::cow_box::CowBox;
use crate::primitives::integer::canonical_int;
use crate::primitives::varint;
use crate::types::node_deque;
use crate::{Blob, Kind, StrRef};

/// Flags of an entry, as in Redis.
const DELETED: u8 = 1;
const SAME_NAMES: u8 = 2;

/// Offsets of the header fields.
const LIVE_COUNT: usize = 0;
const DELETED_COUNT: usize = 4;
/// Holds the size of the equivalent listpack's elements, excluding its two counts.
const LISTPACK_BYTES: usize = 8;
const NAMES: usize = 12;

/// A block of entries, at least one of which is live.
#[derive(Debug, Clone)]
pub(super) struct Node {
    /// The base for relative IDs: the ID of the first entry ever added to the node.
    pub(super) id: Id,
    block: CowBox<Blob>,
}

/// A borrowed stream entry.
#[derive(Debug, Clone)]
pub struct Entry<'a> {
    pub id: Id,
    fields: Fields<'a>,
    /// Offset of the flags byte in the node.
    at: usize,
}

/// Iterates over an entry's fields and values in their original order.
#[derive(Debug, Clone)]
pub struct Fields<'a> {
    block: &'a [u8],
    /// Offset of the next name in the node header, if the entry shares those names.
    name: Option<usize>,
    next: usize,
    left: usize,
}

/// A double-ended iterator over a node's entries, including deleted ones.
#[derive(Debug, Clone)]
pub(super) struct Entries<'a> {
    id: Id,
    block: &'a [u8],
    /// Offset and count of the node's field names.
    names: (usize, usize),
    front: usize,
    back: usize,
}

impl Node {
    /// Creates a node with these field names. The caller must push the first entry immediately.
    pub(super) fn new<'f>(
        id: Id,
        fields: impl ExactSizeIterator<Item = (&'f [u8], &'f [u8])>,
    ) -> Self {
        let (mut block, count) = (vec![0; NAMES], fields.len());
        varint::write(&mut block, count as u64);
        let names = fields.map(|(name, _)| write_string(&mut block, string(name)));
        let listpack_bytes = listpack::head_size(count) + names.sum::<usize>();
        let block = CowBox::new(Blob::from_slice(&block));
        let mut node = Node { id, block };
        node.block.set_count(LISTPACK_BYTES, listpack_bytes);
        node
    }

    /// Appends an entry; `bytes` is the total length of its names and values.
    pub(super) fn push<'f>(
        &mut self,
        id: Id,
        fields: impl ExactSizeIterator<Item = (&'f [u8], &'f [u8])> + Clone,
        bytes: usize,
    ) {
        let (count, mut digits) = (fields.len(), itoa::Buffer::new());
        let same = count == self.names().len()
            && (self.names().zip(fields.clone()))
                .all(|(known, (name, _))| known.bytes(&mut digits) == name);
        let flags = if same { SAME_NAMES } else { 0 };
        let mut entry = Vec::with_capacity(bytes + (2 * count + 5) * varint::MAX / 2);
        write_header(&mut entry, self.id, (flags, id, count));
        let mut listpack_bytes = listpack::framing_size(self.id, (flags, id, count));
        for (name, value) in fields {
            if !same {
                listpack_bytes += write_string(&mut entry, string(name));
            }
            listpack_bytes += write_string(&mut entry, string(value));
        }
        write_trailer(&mut entry, 0);
        let block = &mut *self.block;
        block.splice(block.len()..block.len(), &entry);
        block.set_count(LIVE_COUNT, block.count(LIVE_COUNT) + 1);
        block.set_count(LISTPACK_BYTES, block.count(LISTPACK_BYTES) + listpack_bytes);
    }

    /// Marks the live entries at `offsets` as deleted. Returns whether any live entry remains.
    pub(super) fn delete(&mut self, offsets: &[usize]) -> bool {
        let block = &mut *self.block;
        for at in offsets {
            block.as_mut_slice()[*at] |= DELETED;
        }
        block.set_count(LIVE_COUNT, block.count(LIVE_COUNT) - offsets.len());
        block.set_count(DELETED_COUNT, block.count(DELETED_COUNT) + offsets.len());
        self.live() > 0
    }

    /// Returns the number of live entries.
    pub(super) fn live(&self) -> usize {
        self.block.count(LIVE_COUNT)
    }

    /// Returns the number of entries, including deleted ones.
    pub(super) fn len(&self) -> usize {
        self.live() + self.block.count(DELETED_COUNT)
    }

    /// Iterates over all entries, including deleted ones.
    pub(super) fn entries(&self) -> Entries<'_> {
        let (block, mut first) = (self.block.as_slice(), NAMES);
        let count = varint::read(block, &mut first) as usize;
        Entries {
            id: self.id,
            block,
            names: (first, count),
            front: skip_strings(block, first, count),
            back: block.len(),
        }
    }

    fn names(&self) -> impl ExactSizeIterator<Item = StrRef<'_>> {
        let (block, mut at) = (self.block.as_slice(), NAMES);
        let count = varint::read(block, &mut at) as usize;
        (0..count).map(move |_| read_string(block, &mut at))
    }
}

/// The IDs at the ends of a run of nodes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) first_live: Id,
    /// This entry may be deleted.
    pub(super) last: Id,
    /// `None` for a node in memory.
    pub(super) live: Option<LiveEntries>,
}

/// What an ACKED trim must know to pass a part without reading it.
#[derive(Debug, Clone, Copy)]
pub(super) struct LiveEntries {
    digest: u64,
    pub(super) most_per_node: usize,
}

impl LiveEntries {
    pub(super) fn are(&self, ids: impl Iterator<Item = Id>) -> bool {
        self.digest == digest(ids)
    }
}

fn digest(ids: impl Iterator<Item = Id>) -> u64 {
    let mut hasher = DefaultHasher::new();
    ids.for_each(|id| hasher.write(&id.to_bytes()));
    hasher.finish()
}

impl node_deque::Node for Node {
    const KIND: Kind = Kind::Stream;
    type Key = Id;
    type Summary = Bounds;

    #[inline]
    fn key(&self) -> Id {
        self.id
    }

    fn key_mut(&mut self) -> &mut Id {
        &mut self.id
    }

    #[inline]
    fn elements(&self) -> usize {
        self.live()
    }

    fn memory(&self) -> usize {
        CowBox::<Blob>::MEMORY + self.block.memory()
    }

    fn summarize(nodes: &[Node]) -> Bounds {
        let live = nodes
            .iter()
            .flat_map(Node::entries)
            .filter(|entry| !entry.is_deleted());
        Bounds {
            first_live: nodes[0].summary().first_live,
            last: nodes[nodes.len() - 1].summary().last,
            live: Some(LiveEntries {
                digest: digest(live.map(|entry| entry.id)),
                most_per_node: nodes.iter().map(Node::live).fold(0, usize::max),
            }),
        }
    }

    fn summary(&self) -> Bounds {
        let first = self.entries().find(|entry| !entry.is_deleted());
        let (first, last) = first
            .zip(self.entries().next_back())
            .expect("every node has a live entry");
        Bounds {
            first_live: first.id,
            last: last.id,
            live: None,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.id.to_bytes());
        out.extend_from_slice(self.block.as_slice());
    }

    fn decode(bytes: &[u8], _: Id, _: usize) -> Option<Node> {
        let (id, block) = bytes.split_first_chunk()?;
        Some(Node {
            id: Id::from_bytes(*id),
            block: CowBox::new(Blob::from_slice(block)),
        })
    }
}

impl Compact for Node {
    fn compact(&mut self, compactor: &mut Compactor) {
        self.block.compact(compactor);
    }
}

impl<'a> Entry<'a> {
    pub fn fields(&self) -> Fields<'a> {
        self.fields.clone()
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.flags() & DELETED != 0
    }

    /// Returns the entry's offset in its node.
    pub(super) fn at(&self) -> usize {
        self.at
    }

    fn flags(&self) -> u8 {
        self.fields.block[self.at]
    }

    /// Returns the offset of the next entry.
    #[inline]
    fn end(&self) -> usize {
        let Fields { block, next, .. } = self.fields;
        let end = skip_strings(block, next, string_count(self.flags(), self.fields.left));
        end + varint::size((end - self.at) as u64)
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = (StrRef<'a>, StrRef<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let name = read_string(self.block, self.name.as_mut().unwrap_or(&mut self.next));
        Some((name, read_string(self.block, &mut self.next)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Fields<'_> {}

impl<'a> Entries<'a> {
    /// Returns the offset of the next entry, which is never 0.
    pub(super) fn front(&self) -> usize {
        self.front
    }

    /// Resumes iterating over `node` at offset `front`.
    pub(super) fn from(node: &'a Node, front: usize) -> Self {
        Entries {
            front,
            ..node.entries()
        }
    }

    /// Skips the entries before `id`.
    pub(super) fn skip_before(&mut self, id: Id) {
        while let Some(entry) = self.peek().filter(|entry| entry.id < id) {
            self.front = entry.end();
        }
    }

    #[inline(always)]
    fn peek(&self) -> Option<Entry<'a>> {
        (self.front < self.back).then(|| self.read(self.front))
    }

    #[inline(always)]
    fn read(&self, at: usize) -> Entry<'a> {
        let (block, mut next) = (self.block, at + 1);
        let mut number = || varint::read(block, &mut next);
        let ms = self.id.ms.wrapping_add(number());
        let seq = base_seq(self.id, ms).wrapping_add(number());
        let (name, left) = match block[at] & SAME_NAMES {
            0 => (None, number() as usize),
            _ => (Some(self.names.0), self.names.1),
        };
        let fields = Fields {
            block,
            name,
            next,
            left,
        };
        let id = Id { ms, seq };
        Entry { id, fields, at }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        self.peek().inspect(|entry| self.front = entry.end())
    }
}

impl DoubleEndedIterator for Entries<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        (self.front < self.back).then(|| {
            let length = varint::read_reversed(self.block, &mut self.back);
            self.back -= length as usize;
            self.read(self.back)
        })
    }
}

/// Flags, ID and number of fields of an entry.
type EntryHeader = (u8, Id, usize);

/// Appends an entry header; `node` is the node's base ID.
#[inline]
fn write_header(out: &mut Vec<u8>, node: Id, (flags, id, count): EntryHeader) {
    out.push(flags);
    varint::write(out, id.ms.wrapping_sub(node.ms));
    varint::write(out, id.seq.wrapping_sub(base_seq(node, id.ms)));
    if flags & SAME_NAMES == 0 {
        varint::write(out, count as u64);
    }
}

/// Appends the trailing length of the entry that starts at `start`.
#[inline]
fn write_trailer(out: &mut Vec<u8>, start: usize) {
    varint::write_reversed(out, (out.len() - start) as u64);
}

/// Returns the base for sequence numbers in millisecond `ms`.
#[inline]
fn base_seq(node: Id, ms: u64) -> u64 {
    if ms == node.ms { node.seq } else { 0 }
}

/// Returns the number of strings stored for an entry with `fields` fields.
#[inline]
fn string_count(flags: u8, fields: usize) -> usize {
    match flags & SAME_NAMES {
        0 => 2 * fields,
        _ => fields,
    }
}

#[inline]
fn string(bytes: &[u8]) -> StrRef<'_> {
    canonical_int(bytes).map_or(StrRef::Bytes(bytes), StrRef::Int)
}

/// Appends a string and returns the size that it would have in a listpack.
#[inline]
fn write_string(out: &mut Vec<u8>, string: StrRef<'_>) -> usize {
    match string {
        // Larger integers leave no bit for the tag and are stored as text.
        StrRef::Int(n) if n << 1 >> 1 == n => {
            varint::write(out, ((n << 1) ^ (n >> 63)).cast_unsigned() << 1 | 1);
        }
        _ => {
            let mut digits = itoa::Buffer::new();
            let bytes = string.bytes(&mut digits);
            varint::write(out, (bytes.len() as u64) << 1);
            out.extend_from_slice(bytes);
        }
    }
    crate::types::listpack::element_size(string)
}

#[inline]
fn read_string<'a>(block: &'a [u8], at: &mut usize) -> StrRef<'a> {
    let code = varint::read(block, at);
    if code & 1 == 1 {
        return StrRef::Int((code >> 2).cast_signed() ^ -(code >> 1 & 1).cast_signed());
    }
    let start = std::mem::replace(at, *at + (code >> 1) as usize);
    StrRef::Bytes(&block[start..*at])
}

/// Returns the offset after `count` strings starting at `at`.
#[inline]
fn skip_strings(block: &[u8], mut at: usize, count: usize) -> usize {
    for _ in 0..count {
        let code = varint::read(block, &mut at);
        at += if code & 1 == 0 { code as usize >> 1 } else { 0 };
    }
    at
}
