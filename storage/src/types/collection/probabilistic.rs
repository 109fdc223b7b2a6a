//! Writes filters and sketches to RDB files and AOFs.

use super::{Collection, RdbHead};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::module::{module_opcode, type_id};
use crate::types::probabilistic::{Chunked, RdbItem};
use crate::{Bloom, CountMin, Cuckoo, EncodeCursor, StrRef, TDigest, TopK, ValueRef};

/// Freeing a page costs about as much as freeing an element of another collection.
const PAGE_BYTES: usize = 4096;
/// Bytes of a filter per LOADCHUNK request.
const CHUNK_BYTES: usize = 64 << 10;

/// Implements [`Collection`] from a type ID and a function that builds AOF requests from its first argument.
macro_rules! collection {
    ($name:ident, $id:expr, $requests:ident($argument:expr)) => {
        impl Collection for $name {
            /// Never 0, because the key of an empty filter or sketch still holds its parameters.
            fn size(&self) -> usize {
                1 + self.heap_bytes() / PAGE_BYTES
            }

            fn memory(&self, _: usize) -> usize {
                self.heap_bytes()
            }

            fn rdb_head(&self) -> RdbHead<'_> {
                RdbHead::Count(const { $id } as usize)
            }

            fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
                write_items(self.rdb_items(part_writer.at.step), part_writer)
            }

            fn aof_request(&self, builder: &mut RequestBuilder<'_>, at: &mut EncodeCursor) -> bool {
                $requests($argument, self, builder, at)
            }
        }
    };
}

collection!(Bloom, type_id(b"MBbloom--", 4), load_chunk(b"BF.LOADCHUNK"));
collection!(
    Cuckoo,
    type_id(b"MBbloomCF", 4),
    load_chunk(b"CF.LOADCHUNK")
);
collection!(
    CountMin,
    type_id(b"CMSk-TYPE", 0),
    restore(ValueRef::CountMin)
);
collection!(TopK, type_id(b"TopK-TYPE", 0), restore(ValueRef::TopK));
collection!(
    TDigest,
    type_id(b"TDIS-TYPE", 0),
    restore(ValueRef::TDigest)
);

/// Writes the remaining `items`. Returns `true` when done.
fn write_items<'a>(items: impl Iterator<Item = RdbItem<'a>>, writer: &mut PartWriter<'_>) -> bool {
    for item in items {
        match item {
            _ if writer.is_out_of_budget() => return false,
            RdbItem::Uint(number) => writer.module_uint(number),
            RdbItem::Double(number) => writer.module_double(number),
            RdbItem::Bytes(bytes) => {
                if !writer.module_string(bytes) {
                    return false;
                }
            }
            RdbItem::Heap(length) => {
                writer.length(module_opcode::TEXT);
                writer.length(length as u64);
            }
            RdbItem::HeapEntry(words) => writer.raw(words.as_flattened()),
        }
        writer.at.step += 1;
    }
    writer.length(module_opcode::END);
    true
}

/// Builds the next LOADCHUNK request of a filter. Returns `true` when there is none left.
fn load_chunk(
    command: &[u8],
    filter: &impl Chunked,
    builder: &mut RequestBuilder<'_>,
    at: &mut EncodeCursor,
) -> bool {
    let data = if !at.header_written {
        at.header_written = true;
        &filter.header()
    } else if let Some(chunk) = filter.chunk(at.offset, CHUNK_BYTES) {
        at.offset += chunk.len();
        chunk
    } else {
        return true;
    };
    builder.begin(&[command]);
    builder.add_display(1 + at.offset);
    builder.add(StrRef::Bytes(data));
    false
}

/// Builds the only request of a sketch, since no command sets its counters.
fn restore<'a, T>(
    as_value: fn(&'a T) -> ValueRef<'a>,
    sketch: &'a T,
    builder: &mut RequestBuilder<'_>,
    _: &mut EncodeCursor,
) -> bool {
    builder.restore(as_value(sketch));
    true
}
