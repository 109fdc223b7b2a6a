//! Items of an RDB file in batches, so that one thread can decode while another inserts, and lookups can be prefetched.

use std::io::Read;
use std::ops::Range;
use std::sync::mpsc::{Receiver, sync_channel};
use std::{io, thread};

use super::{Entry, Error, Item, Reader};
use crate::Value;

/// A batch ends after this many items, or this many bytes of the decompressed file.
const MAX_ITEMS: usize = 1024;
const MAX_BYTES: u64 = 1 << 20;
/// Maximum number of batches that the decoding thread runs ahead.
const READ_AHEAD: usize = 8;
/// A string up to this length travels in the batch's bytes. Two more copies cost less than freeing its block on another thread.
const COPIED_MAX: usize = 256;

/// Consecutive items of a file.
#[derive(Debug, Default)]
pub struct Batch {
    /// Backing storage for the items' keys, short strings, names and code.
    bytes: Vec<u8>,
    /// Each item with its file offset and the ranges in `bytes` of its borrowed fields, which are empty in the stored
    /// item.
    items: Vec<(u64, Item<'static>, [Range<usize>; 2])>,
    /// The offset after the last item.
    pub end: u64,
}

impl Batch {
    fn push(&mut self, offset: u64, item: Item<'_>) {
        let (mut item, mut borrowed) = swap_borrowed(item, [&[], &[]]);
        let short = string_of(&mut item)
            .filter(|it| it.len() <= COPIED_MAX)
            .map(std::mem::take);
        if let Some(short) = &short {
            borrowed[1] = short;
        }
        let ranges = borrowed.map(|bytes| {
            self.bytes.extend_from_slice(bytes);
            self.bytes.len() - bytes.len()..self.bytes.len()
        });
        self.items.push((offset, item, ranges));
    }

    /// Removes the items, each with its offset in the file.
    pub fn drain(&mut self) -> impl Iterator<Item = (u64, Item<'_>)> {
        let bytes = &self.bytes;
        let items = self.items.drain(..);
        items.map(|(offset, mut item, ranges)| {
            if let Some(string) = string_of(&mut item).filter(|it| it.is_empty()) {
                *string = bytes[ranges[1].clone()].to_vec();
            }
            (offset, swap_borrowed(item, ranges.map(|it| &bytes[it])).0)
        })
    }
}

#[inline]
fn string_of<'a>(item: &'a mut Item<'_>) -> Option<&'a mut Vec<u8>> {
    match item {
        Item::Entry(Entry {
            value: Value::String(bytes),
            ..
        }) => Some(bytes),
        _ => None,
    }
}

/// Replaces the bytes that `item` borrows, and returns the previous ones.
fn swap_borrowed<'a, 'b>(
    item: Item<'a>,
    [first, second]: [&'b [u8]; 2],
) -> (Item<'b>, [&'a [u8]; 2]) {
    match item {
        Item::Aux { name, value } => (
            Item::Aux {
                name: first,
                value: second,
            },
            [name, value],
        ),
        Item::Function(code) => (Item::Function(first), [code, &[]]),
        Item::Entry(Entry {
            db,
            key,
            value,
            expire_at,
            usage,
            is_no_evict,
        }) => (
            Item::Entry(Entry {
                db,
                key: first,
                value,
                expire_at,
                usage,
                is_no_evict,
            }),
            [key, &[]],
        ),
        Item::Sizes { db, keys, expiring } => (Item::Sizes { db, keys, expiring }, [&[], &[]]),
        Item::SlotImport { job, ranges } => (Item::SlotImport { job, ranges }, [&[], &[]]),
        Item::Dropped(dropped) => (Item::Dropped(dropped), [&[], &[]]),
    }
}

/// A message from the [`Reader::read_ahead`] thread.
#[derive(Debug)]
pub enum Decoded<R: Read> {
    /// More items.
    Batch(Batch),
    /// End of file. The reader holds any bytes that follow it.
    End(Box<Reader<R>>),
    /// The file is damaged.
    Failed(Error),
}

impl<R: Read> Reader<R> {
    /// Reads the next batch. Returns `None` at the end of the file.
    pub fn next_batch(&mut self) -> Result<Option<Batch>, Error> {
        let (mut batch, start) = (Batch::default(), self.decoded_len());
        batch.items.reserve(MAX_ITEMS);
        batch.bytes.reserve(MAX_ITEMS * COPIED_MAX / 2);
        while batch.items.len() < MAX_ITEMS && self.decoded_len() - start < MAX_BYTES {
            let offset = self.offset();
            let Some(item) = self.next_item()? else { break };
            batch.push(offset, item);
        }
        batch.end = self.offset();
        Ok((!batch.items.is_empty()).then_some(batch))
    }
}

impl<R: Read + Send + 'static> Reader<R> {
    /// Reads, checks and decodes the file on a new thread, which stops when the receiver is dropped.
    pub fn read_ahead(mut self) -> io::Result<Receiver<Decoded<R>>> {
        let (sender, receiver) = sync_channel(READ_AHEAD);
        let decode = move || loop {
            match self.next_batch() {
                Ok(Some(batch)) => sender.send(Decoded::Batch(batch)).ok()?,
                Ok(None) => return sender.send(Decoded::End(Box::new(self))).ok(),
                Err(error) => return sender.send(Decoded::Failed(error)).ok(),
            }
        };
        thread::Builder::new()
            .name("rdb-decoder".into())
            .spawn(decode)?;
        Ok(receiver)
    }
}
