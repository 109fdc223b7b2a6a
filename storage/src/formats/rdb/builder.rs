//! Builds an RDB file in memory from encoded chunks and hands it out incrementally.

use super::crc64::Checksum;
use super::encoder::{Compression, Encoder};
use super::tag::opcode;
use super::writer::ChecksumMode;

/// Adds the header, SELECTDB opcodes and the checksum to encoded keys.
#[derive(Debug)]
pub struct RdbBuilder {
    encoder: Encoder,
    checksum: Option<Checksum>,
    out: Vec<u8>,
    selected: Option<usize>,
}

impl RdbBuilder {
    /// Starts a file. `version` comes from [`crate::Databases::rdb_version`].
    pub fn new(version: u32, checksum_mode: ChecksumMode) -> Self {
        let mut builder = RdbBuilder {
            encoder: Encoder::with_version(version, Compression::None),
            checksum: (checksum_mode == ChecksumMode::Crc64).then(Checksum::new),
            out: Vec::new(),
            selected: None,
        };
        builder.encoder.header(&mut builder.out);
        builder
    }

    /// Appends an AUX field.
    pub fn aux(&mut self, name: &str, value: &str) {
        let (name, value) = (name.as_bytes(), value.as_bytes());
        self.encoder.aux(name, value, &mut self.out);
    }

    /// Appends a cached script, as Redis 4 to 6 do. Later versions ignore it.
    pub fn script(&mut self, source: &[u8]) {
        self.encoder.aux(b"lua", source, &mut self.out);
    }

    /// Appends the commands that create the search indexes, if there are any.
    pub fn search_indexes(&mut self, commands: &[u8]) {
        if !commands.is_empty() {
            self.encoder
                .aux(super::search::AUX_NAME, commands, &mut self.out);
        }
    }

    /// Appends a function library.
    pub fn function(&mut self, code: &[u8]) {
        self.encoder.function(code, &mut self.out);
    }

    /// Appends the size hints for database `db`. Its keys need not follow immediately.
    pub fn sizes(&mut self, db: usize, keys: usize, expiring: usize) {
        self.encoder.select(db, &mut self.out);
        self.encoder.sizes(keys, expiring, &mut self.out);
        self.selected = Some(db);
    }

    /// Appends encoded keys of database `db`. If `bytes` ends inside a key, the rest of that key must come next.
    pub fn entries(&mut self, db: usize, bytes: &[u8]) {
        if self.selected != Some(db) {
            self.encoder.select(db, &mut self.out);
            self.selected = Some(db);
        }
        self.out.extend_from_slice(bytes);
    }

    /// Returns the number of buffered bytes.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Takes the buffered bytes.
    pub fn take(&mut self) -> Vec<u8> {
        if let Some(checksum) = &mut self.checksum {
            checksum.add(&self.out);
        }
        std::mem::take(&mut self.out)
    }

    /// Ends the file and returns its remaining bytes.
    pub fn finish(mut self) -> Vec<u8> {
        self.out.push(opcode::END);
        let mut rest = self.take();
        let sum = self.checksum.map_or(0, |checksum| checksum.value());
        rest.extend_from_slice(&sum.to_le_bytes());
        rest
    }
}
