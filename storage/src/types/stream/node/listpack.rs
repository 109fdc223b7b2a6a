//! Converts a stream node to and from Redis's listpack representation.
//!
//! ```text
//! | live, deleted, n, name * n, 0 |  entry ...
//!
//! entry   flags, ms, seq,               value * n,           length             same field names as the first entry
//!         flags, ms, seq,  m,  (name, value) * m,            length             different field names
//! ```
//! `ms` and `seq` are relative to the node's ID; `length` counts the entry's preceding elements.

use super::{
    DELETED, DELETED_COUNT, EntryHeader, LISTPACK_BYTES, LIVE_COUNT, NAMES, Node, SAME_NAMES,
    string_count, write_header, write_string, write_trailer,
};
use crate::primitives::cow_box::CowBox;
use crate::primitives::varint;
use crate::types::listpack::{EMPTY_SIZE, Iter, element_size};
use crate::types::stream::Id;
use crate::{Blob, Listpack, StrRef};

/// Maximum size of a converted block, safely below a blob's 4 GiB limit.
const BLOCK_MAX: usize = 3 << 30;

impl Node {
    /// Converts a listpack. Returns `None` if it is malformed, unsorted or has no live entry.
    pub(in crate::types::stream) fn from_listpack(id: Id, pack: &Listpack) -> Option<Self> {
        let (mut elements, mut block) = (pack.iter(), vec![0; NAMES]);
        let counts = [count(&mut elements)?, count(&mut elements)?];
        let names = count(&mut elements)?;
        varint::write(&mut block, names as u64);
        let mut listpack_bytes = head_size(names) + copy(&mut elements, names, &mut block)?;
        (number(&mut elements)? == 0).then_some(())?;
        let (mut seen, mut before) = ([0; 2], None);
        while let Some(flags) = elements.next() {
            let header @ (flags, entry_id, fields) = read_header(flags, &mut elements, id, names)?;
            let at = block.len();
            write_header(&mut block, id, header);
            listpack_bytes += copy(&mut elements, string_count(flags, fields), &mut block)?;
            listpack_bytes += framing_size(id, header);
            write_trailer(&mut block, at);
            if before >= Some(entry_id) || number(&mut elements)? != length(header) {
                return None;
            }
            before = Some(entry_id);
            seen[usize::from(flags & DELETED)] += 1;
        }
        if seen != counts || seen[0] == 0 || block.len() > BLOCK_MAX {
            return None;
        }
        let block = CowBox::new(Blob::from_slice(&block));
        let mut node = Node { id, block };
        node.block.set_count(LIVE_COUNT, seen[0]);
        node.block.set_count(DELETED_COUNT, seen[1]);
        node.block.set_count(LISTPACK_BYTES, listpack_bytes);
        Some(node)
    }

    /// Builds the same listpack as Redis would, byte for byte.
    pub(in crate::types::stream) fn to_listpack(&self) -> Listpack {
        let [live, deleted] = self.counts();
        let head = [live, deleted, self.names().len() as i64].map(StrRef::Int);
        let head = head.into_iter().chain(self.names()).chain([StrRef::Int(0)]);
        let entries = self.entries().flat_map(|entry| {
            let header @ (flags, ..) = (entry.flags(), entry.id, entry.fields.len());
            let strings = entry.fields.flat_map(move |(name, value)| {
                let name = (flags & SAME_NAMES == 0).then_some(name);
                name.into_iter().chain([value])
            });
            let numbers = header_values(self.id, header).map(StrRef::Int);
            numbers.chain(strings).chain([StrRef::Int(length(header))])
        });
        let mut pack = Listpack::new();
        pack.push_all(head.chain(entries));
        pack
    }

    /// Returns the size of [`Node::to_listpack`] in bytes without building it.
    pub(in crate::types::stream) fn listpack_size(&self) -> usize {
        EMPTY_SIZE + size_of_all(self.counts()) + self.block.count(LISTPACK_BYTES)
    }

    fn counts(&self) -> [i64; 2] {
        [LIVE_COUNT, DELETED_COUNT].map(|at| self.block.count(at) as i64)
    }
}

/// Returns the listpack size of the name count and the terminating 0.
pub(super) fn head_size(names: usize) -> usize {
    size_of_all([names as i64, 0])
}

/// Returns the listpack size of an entry's header and trailer.
#[inline]
pub(super) fn framing_size(node: Id, header: EntryHeader) -> usize {
    size_of_all(header_values(node, header)) + size_of_all([length(header)])
}

#[inline]
fn size_of_all(numbers: impl IntoIterator<Item = i64>) -> usize {
    numbers.into_iter().map(StrRef::Int).map(element_size).sum()
}

/// Returns the integers that precede an entry's strings.
#[inline]
fn header_values(node: Id, (flags, id, fields): EntryHeader) -> impl Iterator<Item = i64> {
    let ms = id.ms.wrapping_sub(node.ms).cast_signed();
    let seq = id.seq.wrapping_sub(node.seq).cast_signed();
    let fields = (flags & SAME_NAMES == 0).then_some(fields as i64);
    [flags.into(), ms, seq].into_iter().chain(fields)
}

/// Returns an entry's trailing element count.
#[inline]
fn length((flags, _, fields): EntryHeader) -> i64 {
    (3 + usize::from(flags & SAME_NAMES == 0) + string_count(flags, fields)) as i64
}

/// The inverse of [`header_values`], for a node with `names` field names.
fn read_header(
    flags: StrRef<'_>,
    rest: &mut Iter<'_>,
    node: Id,
    names: usize,
) -> Option<EntryHeader> {
    let StrRef::Int(flags @ 0..=3) = flags else {
        return None;
    };
    let id = Id {
        ms: node.ms.wrapping_add_signed(number(rest)?),
        seq: node.seq.wrapping_add_signed(number(rest)?),
    };
    let fields = match flags as u8 & SAME_NAMES {
        0 => count(rest)?,
        _ => names,
    };
    Some((flags as u8, id, fields))
}

/// Copies `strings` elements to `block` and returns their listpack size.
fn copy(elements: &mut Iter<'_>, strings: usize, block: &mut Vec<u8>) -> Option<usize> {
    let sizes = (0..strings).map(|_| Some(write_string(block, elements.next()?)));
    sizes.sum()
}

fn number(elements: &mut Iter<'_>) -> Option<i64> {
    match elements.next()? {
        StrRef::Int(n) => Some(n),
        StrRef::Bytes(_) => None,
    }
}

fn count(elements: &mut Iter<'_>) -> Option<usize> {
    u32::try_from(number(elements)?).ok().map(|n| n as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    /// Generates integers of every width, including those stored as text, and strings of every header size.
    fn random_string(rng: &mut Rng) -> Vec<u8> {
        match rng.below(3) {
            0 => (rng.bits().cast_signed() >> rng.below(64))
                .to_string()
                .into(),
            1 => [i64::MIN, i64::MAX, 1 << 62, -1 << 62][rng.below(4)]
                .to_string()
                .into(),
            _ => vec![b's'; [0, 1, 63, 64, 126, 4095, 4096, 16_380][rng.below(8)]],
        }
    }

    #[test]
    fn listpack_round_trips_with_predicted_size() {
        for seed in 0..60 {
            let mut rng = Rng::new(seed);
            let first = Id { ms: 5, seq: 1000 };
            let names = [random_string(&mut rng), random_string(&mut rng)];
            let mut node = Node::new(first, names.iter().map(|name| (&name[..], &name[..])));
            let (mut id, mut model) = (first, Vec::new());
            for _ in 0..140 {
                let mut fields = names
                    .clone()
                    .map(|name| (name, random_string(&mut rng)))
                    .to_vec();
                fields.truncate(1 + rng.below(5));
                node.push(
                    id,
                    fields.iter().map(|(name, value)| (&name[..], &value[..])),
                    0,
                );
                model.push((id, fields));
                let step = 1 + (rng.bits() >> (24 + rng.below(40)));
                (id.ms, id.seq) = [(id.ms, id.seq + step), (id.ms + step, 0)][rng.below(2)];
            }
            let offsets: Vec<usize> = node
                .entries()
                .take(rng.below(140))
                .map(|entry| entry.at)
                .collect();
            node.delete(&offsets);
            let pack = node.to_listpack();
            assert_eq!(node.listpack_size(), pack.size(), "seed {seed}");
            let reloaded = Node::from_listpack(first, &pack).expect("valid listpack");
            assert!(
                reloaded.block.as_slice() == node.block.as_slice(),
                "seed {seed}"
            );
            let owned = |entry: super::super::Entry<'_>| {
                let fields = entry
                    .fields()
                    .map(|(name, value)| (name.to_vec(), value.to_vec()));
                (entry.id, fields.collect::<Vec<_>>())
            };
            assert!(node.entries().map(owned).eq(model.clone()), "seed {seed}");
            assert!(
                node.entries().rev().map(owned).eq(model.into_iter().rev()),
                "seed {seed}"
            );
        }
    }
}
