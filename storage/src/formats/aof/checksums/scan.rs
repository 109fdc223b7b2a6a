//! Verifies the checksums of a file, and tells damage from a write that a crash has interrupted.

use std::io::{self, Read};

use super::super::padding;
use super::{BLOCK, Batch, LINE_LEN, Line, PREFIX, Run, Syntax};

/// A disk writes each sector completely or not at all. One that it has not written reads as zeros, or as the
/// padding that it had before.
const SECTOR: u64 = 512;
/// The annotation of Redis's `aof-timestamp-enabled`.
const TIMESTAMP: &[u8] = b"#TS:";

/// What follows the last batch whose checksum is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing.
    Verified,
    /// Requests without a checksum: the start of an interrupted write, or the writes of another server.
    Unverified,
    /// Writes with unwritten sectors, as a power loss leaves them. No line says that they had been fsynced.
    Holes,
    Damaged,
}

/// The result of reading a file to its end.
#[derive(Debug, Default)]
pub struct Scan {
    position: u64,
    annotation_bytes: u64,
    /// The end of the last line before any fault.
    verified: u64,
    /// The highest position that any intact line reports as fsynced.
    synced: u64,
    syntax: Syntax,
    batch: Batch,
    /// The start of the current annotation.
    annotation: Vec<u8>,
    has_fault: bool,
    ends_in_zero: bool,
    has_zeroed_sector: bool,
}

/// What is known about the bytes after [`Scan::verified_len`], whose syntax may be broken.
#[derive(Debug, Default)]
struct Rest {
    has_line: bool,
    /// Whether a sector before the end of the first line has only zeros.
    has_zeroed_sector: bool,
    /// Whether such a sector has only padding.
    has_padded_sector: bool,
}

impl Scan {
    /// Reads the file that `open` returns, which must end before any padding. Opens it again if its end is not verified.
    ///
    /// # Errors
    /// Returns the first I/O error.
    pub fn of<R: Read>(open: impl Fn() -> io::Result<R>) -> io::Result<(Scan, Verdict)> {
        let mut scan = Scan::default();
        for_each_block(open()?, |block| scan.add(block))?;
        if scan.verified == scan.position {
            return Ok((scan, Verdict::Verified));
        }
        // A running node may have appended since.
        let mut file = open()?.take(scan.position);
        io::copy(&mut (&mut file).take(scan.verified), &mut io::sink())?;
        let rest = scan.search(file)?;
        let is_faulty = scan.has_fault || rest.has_line;
        // Complete requests of another server may have zeros in their values.
        let is_complete = !is_faulty && scan.syntax == Syntax::LineStart;
        let has_hole =
            scan.ends_in_zero || rest.has_padded_sector || (rest.has_zeroed_sector && !is_complete);
        scan.has_zeroed_sector = scan.ends_in_zero || rest.has_zeroed_sector;
        let verdict = match (has_hole, is_faulty) {
            _ if scan.synced > scan.verified => Verdict::Damaged,
            (true, _) => Verdict::Holes,
            (false, true) => Verdict::Damaged,
            (false, false) => Verdict::Unverified,
        };
        Ok((scan, verdict))
    }

    /// Returns the length of the longest prefix whose checksums are right.
    pub fn verified_len(&self) -> u64 {
        self.verified
    }

    /// Whether zeros follow that prefix. They may be writes that the disk has destroyed, whereas padding was never written over.
    pub fn has_zeroed_sector(&self) -> bool {
        self.has_zeroed_sector
    }

    /// Returns the length of the file without its annotations.
    pub fn plain_len(&self) -> u64 {
        self.position - self.annotation_bytes
    }

    /// Returns a position up to which the file has been fsynced, and the bytes that its next line must cover.
    pub(in crate::formats::aof) fn into_end(self) -> (u64, Batch) {
        (self.synced, self.batch)
    }

    fn add(&mut self, mut bytes: &[u8]) {
        self.ends_in_zero = bytes.last() == Some(&0);
        while !bytes.is_empty() {
            let length = match self.syntax.next_run(bytes) {
                Run::Requests(length) => {
                    self.batch.add(&bytes[..length]);
                    self.position += length as u64;
                    length
                }
                Run::Annotation(length) => {
                    self.position += length as u64;
                    self.add_annotation(&bytes[..length]);
                    length
                }
            };
            bytes = &bytes[length..];
        }
    }

    fn add_annotation(&mut self, part: &[u8]) {
        self.annotation_bytes += part.len() as u64;
        let free = (LINE_LEN + 1).saturating_sub(self.annotation.len());
        self.annotation.extend(part.iter().take(free));
        if self.syntax == Syntax::Annotation {
            self.has_fault |= self.annotation.len() >= LINE_LEN;
            return;
        }
        let start = self.position - self.annotation.len() as u64;
        if self.annotation.starts_with(TIMESTAMP) {
            self.batch.add(&self.annotation);
        } else {
            let line = Line::parse(&self.annotation, start);
            let line = line.filter(|line| line.crc == self.batch.crc() && !self.has_fault);
            match line {
                Some(line) => {
                    (self.verified, self.synced) = (self.position, self.synced.max(line.synced))
                }
                None => self.has_fault = true,
            }
            self.batch = Batch::default();
        }
        self.annotation.clear();
    }

    /// Looks for holes and intact lines at every position of `rest`, which starts at `self.verified`.
    fn search(&mut self, rest: impl Read) -> io::Result<Rest> {
        let (mut found, mut position) = (Rest::default(), self.verified);
        let (mut line, mut is_zeroed, mut is_padding) = (Vec::new(), true, true);
        for_each_block(rest, |block| {
            for &byte in block {
                is_zeroed &= byte == 0;
                is_padding &= byte == padding::byte_at(position);
                position += 1;
                if position.is_multiple_of(SECTOR) {
                    found.has_zeroed_sector |= is_zeroed && !found.has_line;
                    found.has_padded_sector |= is_padding && !found.has_line;
                    (is_zeroed, is_padding) = (true, true);
                }
                if byte == PREFIX[0] || line.len() == LINE_LEN {
                    line.clear();
                }
                line.push(byte);
                if let Some(intact) = Line::parse(&line, position - line.len() as u64) {
                    found.has_line = true;
                    self.synced = self.synced.max(intact.synced);
                }
            }
        })?;
        Ok(found)
    }
}

fn for_each_block(mut file: impl Read, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    let mut block = vec![0; BLOCK];
    loop {
        match file.read(&mut block) {
            Ok(0) => return Ok(()),
            Ok(length) => visit(&block[..length]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
