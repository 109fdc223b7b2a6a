//! A queue of bytes on disk, for a replica that cannot take them yet.
//!
//! The files are unlinked, so a crash leaves nothing behind. Each is freed as soon as it has been read.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use almandine_platform::fs::{read_exact_at, write_all_at};

use crate::actors::replication::disk::{close_in_background, run_blocking};

/// Bytes after which the next file is started.
const SEGMENT: u64 = 256 << 20;

/// A first-in, first-out queue in the node's directory.
#[derive(Debug, Default)]
pub(super) struct Spool {
    segments: VecDeque<Segment>,
}

#[derive(Debug)]
struct Segment {
    file: Arc<File>,
    written: u64,
    read: u64,
}

impl Spool {
    /// Returns the number of queued bytes.
    pub(super) fn len(&self) -> u64 {
        self.segments.iter().map(|it| it.written - it.read).sum()
    }

    /// Returns the size of the files, which includes bytes that have been read.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.written).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends `bytes` unless the queue would then exceed `limit`. After an error the queue is unchanged.
    pub(super) async fn push(&mut self, bytes: Arc<Vec<u8>>, limit: u64) -> io::Result<()> {
        let length = bytes.len() as u64;
        if self.len() + length > limit {
            return Err(io::Error::other("repl-spill-limit is reached"));
        }
        let last = self.segments.back().filter(|it| it.written < SEGMENT);
        let (open, at) = last.map(|it| (it.file.clone(), it.written)).unzip();
        let file = run_blocking(move || {
            let file = open.map_or_else(|| create().map(Arc::new), Ok)?;
            write_all_at(&file, &bytes, at.unwrap_or(0))?;
            Ok(file)
        });
        let file = file.await?;
        match self.segments.back_mut().filter(|_| at.is_some()) {
            Some(last) => last.written += length,
            None => self.segments.push_back(Segment {
                file,
                written: length,
                read: 0,
            }),
        }
        Ok(())
    }

    /// Removes up to `max` bytes from the front.
    pub(super) async fn pop(&mut self, max: usize) -> io::Result<Vec<u8>> {
        let Some(first) = self.segments.front_mut() else {
            return Ok(Vec::new());
        };
        let (file, at) = (first.file.clone(), first.read);
        let length = (first.written - at).min(max as u64);
        let bytes = run_blocking(move || {
            let mut bytes = vec![0; length as usize];
            read_exact_at(&file, &mut bytes, at).map(|()| bytes)
        });
        let bytes = bytes.await?;
        first.read += length;
        if first.read == first.written {
            close_in_background(self.segments.pop_front());
        }
        Ok(bytes)
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if !self.segments.is_empty() {
            close_in_background(std::mem::take(&mut self.segments));
        }
    }
}

fn create() -> io::Result<File> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let path = format!("temp-spill-{}-{number}", std::process::id());
    let mut options = File::options();
    let file = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}
