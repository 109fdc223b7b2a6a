//! A queue of rows. All but the first few are encoded, so that they are compact, quick to free, and ready for another node.

use std::collections::VecDeque;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::memory::{Held, Pool};
use crate::value::{Row, size_of_row};

/// A chunk ends with the row that takes it to this size.
const CHUNK: usize = 256 << 10;
/// Rows stay as they are up to this estimate of their memory. Most replies fit, and save the encoding.
const PLAIN_BYTES_MAX: usize = 32 << 10;

/// A message in pieces, so that no step copies all of it.
pub type Chunks = Vec<Vec<u8>>;

pub(crate) struct Rows {
    /// The rows before those in `chunks`.
    plain: Held<VecDeque<Row>>,
    chunks: Held<VecDeque<Vec<u8>>>,
    /// The bytes of the first chunk that have been read.
    read: usize,
    pub(crate) count: usize,
    /// The number of results before any limit.
    pub(crate) total: u64,
}

pub(crate) fn encode(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    rmp_serde::encode::write(out, value).expect("plain data can be written to a vector");
}

pub(crate) fn decode<T: for<'a> Deserialize<'a>>(bytes: &mut &[u8]) -> Result<T> {
    rmp_serde::from_read(bytes).map_err(|error| Error::InvalidMessage(error.to_string()))
}

impl Rows {
    pub(crate) fn new(pool: &Rc<Pool>) -> Rows {
        Rows {
            plain: Held::new(pool),
            chunks: Held::new(pool),
            read: 0,
            count: 0,
            total: 0,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.plain.bytes() + self.chunks.bytes()
    }

    pub(crate) fn push(&mut self, row: impl Into<Row>) -> Result<()> {
        let row = row.into();
        if self.chunks.is_empty() && self.plain.bytes() + size_of_row(&row) <= PLAIN_BYTES_MAX {
            self.plain.charge(size_of_row(&row))?;
            self.plain.push_back(row);
            self.count += 1;
            return Ok(());
        }
        let mut chunk = self
            .chunks
            .pop_back_if(|it| it.len() < CHUNK)
            .unwrap_or_default();
        let before = chunk.len();
        encode(&row, &mut chunk);
        self.chunks.charge(chunk.len() - before)?;
        if chunk.len() >= CHUNK {
            chunk.shrink_to_fit();
        }
        self.chunks.push_back(chunk);
        self.count += 1;
        Ok(())
    }

    pub(crate) fn pop(&mut self) -> Result<Option<Row>> {
        if let Some(row) = self.plain.pop_front() {
            self.plain.refund(size_of_row(&row));
            self.count -= 1;
            return Ok(Some(row));
        }
        let Some(chunk) = self.chunks.front() else {
            return Ok(None);
        };
        let mut rest = &chunk[self.read..];
        let row = decode(&mut rest)?;
        self.read = chunk.len() - rest.len();
        if rest.is_empty() {
            self.chunks.pop_front();
            self.chunks.refund(std::mem::take(&mut self.read));
        }
        self.count = self.count.saturating_sub(1);
        Ok(Some(row))
    }

    /// The last chunk holds the counts.
    pub(crate) fn into_chunks(mut self) -> Chunks {
        if !self.plain.is_empty() {
            let mut first = Vec::new();
            self.plain.iter().for_each(|row| encode(row, &mut first));
            self.chunks.push_front(first);
        }
        let mut counts = Vec::new();
        encode(&(self.count, self.total), &mut counts);
        self.chunks.drain(..).chain([counts]).collect()
    }

    pub(crate) fn from_chunks(mut chunks: Chunks, pool: &Rc<Pool>) -> Result<Rows> {
        let (count, total) = decode(&mut &chunks.pop().unwrap_or_default()[..])?;
        let (mut rows, bytes) = (
            Rows {
                count,
                total,
                ..Rows::new(pool)
            },
            chunks.iter().map(Vec::len).sum(),
        );
        *rows.chunks = chunks.into();
        rows.chunks.charge(bytes).map(|()| rows)
    }
}
