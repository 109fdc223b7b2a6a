//! The format of the file that caches an HNSW graph.
//!
//! ```text
//!   file    a block with MAGIC, blocks of records, an empty block
//!   block   length (u32), contents, XXH3-64 of the contents
//! ```
//!
//! Each checksum seeds the next, and the graph's ID seeds the first, so blocks cannot be lost, reordered or taken from
//! another graph. Numbers are little-endian.

use std::io::{self, Read, Write};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::schema::{Definition, Field, METRICS, Type};

const MAGIC: &[u8] = b"almandine hnsw 1";
const EXTENSION: &str = ".hnsw";
/// More than a step of an export with the largest possible record.
const BLOCK_MAX: usize = 8 << 20;

/// Identifies a graph by its index, its field and the options that shape it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GraphId(u64);

/// The vectors of a restored graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restored {
    /// In both the file and the index.
    pub adopted: usize,
    /// Only in the file.
    pub missing: usize,
    /// Only in the index, or with too few of their links left.
    pub unlinked: usize,
}

/// Why a graph was not written or restored.
#[derive(Debug, thiserror::Error)]
pub enum GraphError {
    #[error("{0}")]
    Io(io::Error),
    #[error("the file is truncated")]
    Truncated,
    #[error("the file is damaged: a block has a wrong length or checksum")]
    InvalidBlock,
    #[error("the file is damaged: a record is invalid")]
    InvalidRecord,
    #[error("the file has an unknown format")]
    UnknownFormat,
    #[error("the file is stale: most of its vectors are not in the index")]
    Stale,
    /// The index was dropped, emptied or rebuilt meanwhile.
    #[error("the index was dropped or replaced")]
    Closed,
}

impl From<io::Error> for GraphError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => GraphError::Truncated,
            _ => GraphError::Io(error),
        }
    }
}

impl GraphId {
    /// Returns `None` for a field without a graph.
    pub(crate) fn of(definition: &Definition, field: &Field) -> Option<GraphId> {
        let Type::Vector(kind) = field.kind else {
            return None;
        };
        let shape = kind.graph?;
        let (metric, _) = METRICS.iter().find(|(_, metric)| *metric == kind.metric)?;
        let numbers = [kind.dimensions, shape.links, shape.effort]
            .map(|number| (number as u32).to_le_bytes());
        let parts = [
            definition.name(),
            &field.name,
            metric.as_bytes(),
            numbers.as_flattened(),
        ];
        Some(GraphId(
            parts
                .iter()
                .fold(0, |seed, part| xxh3_64_with_seed(part, seed)),
        ))
    }

    pub fn file_name(self) -> String {
        format!("{:016x}{EXTENSION}", self.0)
    }

    pub fn from_file_name(name: &str) -> Option<GraphId> {
        let id = GraphId(u64::from_str_radix(name.strip_suffix(EXTENSION)?, 16).ok()?);
        (id.file_name() == name).then_some(id)
    }
}

/// Reads or writes the blocks of a file, on any thread.
#[derive(Debug)]
pub struct GraphFile<F> {
    file: F,
    checksum: u64,
}

impl<F: Write> GraphFile<F> {
    pub fn create(file: F, id: GraphId) -> io::Result<Self> {
        let mut created = GraphFile {
            file,
            checksum: id.0,
        };
        created.write(MAGIC)?;
        Ok(created)
    }

    pub fn write(&mut self, block: &[u8]) -> io::Result<()> {
        self.checksum = xxh3_64_with_seed(block, self.checksum);
        let length = (block.len() as u32).to_le_bytes();
        self.file
            .write_all(&[&length, block, &self.checksum.to_le_bytes()].concat())
    }
}

impl<F: Read> GraphFile<F> {
    pub fn open(file: F, id: GraphId) -> Result<Self, GraphError> {
        let mut opened = GraphFile {
            file,
            checksum: id.0,
        };
        (opened.read()? == MAGIC)
            .then_some(opened)
            .ok_or(GraphError::UnknownFormat)
    }

    /// Returns the next block. The last one is empty.
    pub fn read(&mut self) -> Result<Vec<u8>, GraphError> {
        let mut length = [0; size_of::<u32>()];
        self.file.read_exact(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > BLOCK_MAX {
            return Err(GraphError::InvalidBlock);
        }
        let mut block = vec![0; length + size_of::<u64>()];
        self.file.read_exact(&mut block)?;
        let checksum = block.split_off(length);
        self.checksum = xxh3_64_with_seed(&block, self.checksum);
        (checksum == self.checksum.to_le_bytes())
            .then_some(block)
            .ok_or(GraphError::InvalidBlock)
    }
}
