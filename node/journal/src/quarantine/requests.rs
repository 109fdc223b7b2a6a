//! Splits a chunked byte stream into requests.
//!
//! The quarantine is a directory of files with the writes that a resync would otherwise have discarded.

use std::fs::File;
use std::io::{self, Read};

use almandine_catalog::Args;
use almandine_protocol::{Batch, Limits, Parser};

use super::{Quarantine, QuarantineFile};

/// Read size in bytes.
const READ_SIZE: usize = 256 << 10;

#[derive(Default)]
pub(super) struct RequestSplitter {
    parser: Parser,
    batch: Batch,
    unread: Vec<u8>,
}

/// Whether to continue with the next request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Continue,
    Stop,
}

impl RequestSplitter {
    /// Appends `chunk` and calls `visit` with each complete request and its raw bytes, until it returns `Stop`.
    pub(super) fn add(
        &mut self,
        chunk: &[u8],
        mut visit: impl FnMut(Args<'_>, &[u8]) -> io::Result<Next>,
    ) -> io::Result<Next> {
        self.unread.extend_from_slice(chunk);
        loop {
            self.batch.clear();
            let parsed = self
                .parser
                .parse(&self.unread, &Limits::STREAM, &mut self.batch);
            let mut start = 0;
            for i in 0..self.batch.requests.len() {
                let end = self.batch.requests[i].end as usize;
                let (buffer, spans) = self.batch.slices(&self.unread, i);
                if visit(Args::new(buffer, spans), &self.unread[start..end])? == Next::Stop {
                    return Ok(Next::Stop);
                }
                start = end;
            }
            if start == 0 {
                start = parsed.map_err(|error| {
                    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
                })?;
            }
            if start == 0 {
                return Ok(Next::Continue);
            }
            self.unread.drain(..start);
        }
    }

    /// Takes the remaining bytes, which are incomplete or invalid.
    pub(super) fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.unread)
    }
}

impl Quarantine {
    /// Returns up to `count` requests of a file, after the first `skipped`.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn requests(
        &self,
        saved: &QuarantineFile,
        skipped: usize,
        count: usize,
    ) -> io::Result<Vec<Vec<Vec<u8>>>> {
        let mut file = File::open(self.path(saved))?;
        let (mut splitter, mut chunk) = (RequestSplitter::default(), vec![0; READ_SIZE]);
        let (mut requests, mut number) = (Vec::new(), 0);
        while requests.len() < count {
            let length = file.read(&mut chunk)?;
            if length == 0 {
                break;
            }
            splitter.add(&chunk[..length], |args, _| {
                number += 1;
                if number > skipped {
                    let words = (0..args.len()).map(|i| args.at(i).to_vec());
                    requests.push(words.collect());
                }
                Ok(match requests.len() < count {
                    true => Next::Continue,
                    false => Next::Stop,
                })
            })?;
        }
        Ok(requests)
    }
}
