//! The checksums of an incremental file.
//!
//! Each batch of requests is followed by an annotation, `#CRC:DATA:UNSYNCED:LINE`, which other servers skip. `DATA` is the
//! CRC-32C of the bytes since the previous such line. `UNSYNCED` counts the bytes before the line that had not been
//! fsynced when it was written. `LINE` protects the line and its position, so that it can be found after damage.
//!
//! A checksum follows its batch, so a file that any server truncates or appends to stays valid. Annotations are no part
//! of the replication stream; [`Place`] reads a file without them.

mod scan;

use std::io;

use crc_fast::CrcAlgorithm::Crc32Iscsi;
use crc_fast::Digest;

pub use self::scan::{Scan, Verdict};

const PREFIX: &[u8] = b"#CRC:";
/// The length of a checksum line, and of the part that its last field protects.
const LINE_LEN: usize = 33;
const FIELDS_LEN: usize = 23;
/// Bytes read at a time.
const BLOCK: usize = 1 << 18;

/// The bytes that no checksum line covers yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Batch(Digest);

impl Default for Batch {
    fn default() -> Self {
        Batch(Digest::new(Crc32Iscsi))
    }
}

impl Batch {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.get_amount() == 0
    }

    fn crc(&self) -> u32 {
        self.0.finalize() as u32
    }

    /// Returns the line that ends the batch at `position`, in a file that is fsynced up to `synced`.
    pub(super) fn line(&self, position: u64, synced: u64) -> [u8; LINE_LEN] {
        let unsynced = u32::try_from(position - synced).unwrap_or(u32::MAX);
        encode(self.crc(), unsynced, position)
    }
}

fn encode(crc: u32, unsynced: u32, position: u64) -> [u8; LINE_LEN] {
    let mut line = *b"#CRC:00000000:00000000:00000000\r\n";
    write_hex(crc, &mut line[5..13]);
    write_hex(unsynced, &mut line[14..22]);
    let mut protected = [0; FIELDS_LEN + 8];
    protected[..FIELDS_LEN].copy_from_slice(&line[..FIELDS_LEN]);
    protected[FIELDS_LEN..].copy_from_slice(&position.to_le_bytes());
    write_hex(crc_fast::crc32_iscsi(&protected), &mut line[23..31]);
    line
}

fn write_hex(mut number: u32, digits: &mut [u8]) {
    for digit in digits.iter_mut().rev() {
        *digit = b"0123456789abcdef"[(number & 0xf) as usize];
        number >>= 4;
    }
}

/// An intact checksum line.
#[derive(Debug, Clone, Copy)]
struct Line {
    crc: u32,
    /// The file had been fsynced at least up to this position.
    synced: u64,
}

impl Line {
    fn parse(line: &[u8], position: u64) -> Option<Line> {
        if line.len() != LINE_LEN || !line.starts_with(PREFIX) {
            return None;
        }
        let field =
            |at: usize| u32::from_str_radix(str::from_utf8(&line[at..at + 8]).ok()?, 16).ok();
        let (crc, unsynced) = (field(5)?, field(14)?);
        let synced = match unsynced {
            u32::MAX => 0,
            _ => position.checked_sub(u64::from(unsynced))?,
        };
        (line == encode(crc, unsynced, position)).then_some(Line { crc, synced })
    }
}

/// Where a byte lies in the syntax of a file. A `#` starts an annotation only outside of an argument.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Syntax {
    #[default]
    LineStart,
    Line,
    /// In the header of an argument, with the length that its digits have given so far.
    Length(u64),
    /// This many bytes of an argument and its CRLF are left.
    Argument(u64),
    Annotation,
    /// After a zero outside of an argument, which no server writes. The rest has no known syntax.
    Broken,
}

/// The number of leading bytes that are of one kind.
enum Run {
    Requests(usize),
    /// At most one line.
    Annotation(usize),
}

impl Syntax {
    /// Consumes at least one of `bytes`, which must not be empty.
    fn next_run(&mut self, bytes: &[u8]) -> Run {
        if *self == Syntax::Annotation || (*self == Syntax::LineStart && bytes[0] == b'#') {
            let end = bytes.iter().position(|byte| *byte == b'\n');
            *self = end.map_or(Syntax::Annotation, |_| Syntax::LineStart);
            return Run::Annotation(end.map_or(bytes.len(), |end| end + 1));
        }
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            let mut step = 1;
            *self = match (*self, byte) {
                (Syntax::LineStart, b'#') => break,
                (Syntax::LineStart | Syntax::Line, 0) | (Syntax::Broken, _) => Syntax::Broken,
                (Syntax::LineStart, b'$') => Syntax::Length(0),
                (Syntax::Length(length), b'0'..=b'9') => Syntax::Length(
                    length
                        .saturating_mul(10)
                        .saturating_add(u64::from(byte - b'0')),
                ),
                (Syntax::Length(length), b'\n') => Syntax::Argument(length.saturating_add(2)),
                (Syntax::Length(length), _) => Syntax::Length(length),
                (Syntax::Argument(left), _) => {
                    step = left.min((bytes.len() - at) as u64) as usize;
                    match left - step as u64 {
                        0 => Syntax::LineStart,
                        left => Syntax::Argument(left),
                    }
                }
                (_, b'\n') => Syntax::LineStart,
                _ => Syntax::Line,
            };
            at += step;
        }
        Run::Requests(at)
    }
}

/// A place in an incremental file with checksums. The default is the file's start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Place {
    position: u64,
    plain: u64,
    syntax: Syntax,
}

impl Place {
    /// Returns the number of bytes before this place.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the position that this place would have without the annotations.
    pub fn plain_position(&self) -> u64 {
        self.plain
    }

    /// The place at `position`, which lies between two requests.
    pub(super) fn between_requests(position: u64, plain: u64) -> Place {
        Place {
            position,
            plain,
            syntax: Syntax::LineStart,
        }
    }

    /// Advances to the plain position `end`, and passes the bytes of the requests on the way to `sink`. `read_at` fills
    /// its buffer from the given position, and is called for consecutive ranges.
    ///
    /// # Errors
    /// Returns the error of `read_at`.
    pub fn advance_to(
        &mut self,
        end: u64,
        mut read_at: impl FnMut(&mut [u8], u64) -> io::Result<()>,
        mut sink: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let mut block = Vec::new();
        while self.plain < end {
            // Annotations only add bytes, so this reads nothing beyond `end`.
            block.resize((end - self.plain).min(BLOCK as u64) as usize, 0);
            read_at(&mut block, self.position)?;
            self.position += block.len() as u64;
            let mut rest = block.as_slice();
            while !rest.is_empty() {
                rest = match self.syntax.next_run(rest) {
                    Run::Annotation(length) => &rest[length..],
                    Run::Requests(length) => {
                        sink(&rest[..length]);
                        self.plain += length as u64;
                        &rest[length..]
                    }
                };
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
