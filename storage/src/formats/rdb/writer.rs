//! A streaming RDB file writer over `io::Write`.

use std::io::{self, Write};

use super::crc64::Checksum;
use super::encoder::{Compression, Encoder};
use crate::StoredKey;

/// Write buffer size in bytes.
const BUFFER: usize = 64 << 10;

/// Writes an RDB file, which is valid only after [`Writer::finish`].
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    encoder: Encoder,
    buffer: Vec<u8>,
    checksum: Option<Checksum>,
    written: u64,
}

/// Whether to compute the trailing checksum (`rdbchecksum`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChecksumMode {
    Crc64,
    /// Writes zeros instead of a checksum.
    Zeros,
}

impl<W: Write> Writer<W> {
    /// Starts a file in the default version, which cannot hold field TTLs.
    pub fn new(out: W, compression: Compression, checksum_mode: ChecksumMode) -> Self {
        Writer::with_version(super::VERSION, out, compression, checksum_mode)
    }

    /// Starts a file. `version` comes from [`crate::Databases::rdb_version`].
    pub fn with_version(
        version: u32,
        out: W,
        compression: Compression,
        checksum_mode: ChecksumMode,
    ) -> Self {
        let mut writer = Writer {
            out,
            encoder: Encoder::with_version(version, compression),
            buffer: Vec::with_capacity(BUFFER),
            checksum: (checksum_mode == ChecksumMode::Crc64).then(Checksum::new),
            written: 0,
        };
        writer.encoder.header(&mut writer.buffer);
        writer
    }

    /// Writes an AUX field.
    pub fn aux(&mut self, name: &[u8], value: &[u8]) -> io::Result<()> {
        self.encoder.aux(name, value, &mut self.buffer);
        self.write_if_full()
    }

    /// Writes a function library.
    pub fn function(&mut self, code: &[u8]) -> io::Result<()> {
        self.encoder.function(code, &mut self.buffer);
        self.write_if_full()
    }

    /// Selects database `db` and writes its size hints.
    pub fn select(&mut self, db: usize, keys: usize, expiring: usize) -> io::Result<()> {
        self.encoder.select(db, &mut self.buffer);
        self.encoder.sizes(keys, expiring, &mut self.buffer);
        self.write_if_full()
    }

    /// Writes a key of the selected database.
    pub fn entry(&mut self, entry: StoredKey<'_>) -> io::Result<()> {
        self.encoder.entry(entry, &mut self.buffer);
        self.write_if_full()
    }

    /// Writes records produced by another [`Encoder`]. They may change the selected database.
    pub fn write_encoded(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_buffer()?;
        self.write(bytes)
    }

    /// Returns the file size so far in bytes.
    pub fn len(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Always returns `false`, because the header is written first.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes the EOF opcode and the checksum, and returns the underlying writer.
    pub fn finish(mut self) -> io::Result<W> {
        self.buffer.push(super::tag::opcode::END);
        self.write_buffer()?;
        let sum = self.checksum.as_ref().map_or(0, Checksum::value);
        self.out.write_all(&sum.to_le_bytes())?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn write_if_full(&mut self) -> io::Result<()> {
        if self.buffer.len() < BUFFER {
            return Ok(());
        }
        self.write_buffer()
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let result = self.write(&buffer);
        // Release the memory that a large value may have added to the buffer.
        buffer.clear();
        buffer.shrink_to(BUFFER * 2);
        self.buffer = buffer;
        result
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(checksum) = &mut self.checksum {
            checksum.add(bytes);
        }
        self.written += bytes.len() as u64;
        self.out.write_all(bytes)
    }
}
