//! Serves the stream from the AOF to readers that have fallen out of the backlog, so that they hold no memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use almandine_storage::disk::spare;

use super::{Id, Journal};

/// An incremental AOF file and its position in the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub path: PathBuf,
    /// Stream offset of the first byte after the preamble.
    pub start: u64,
    /// Number of leading bytes that are not part of the stream.
    pub preamble: u64,
}

/// An open incremental file. It stays readable after a rewrite unlinks it.
#[derive(Debug)]
struct Increment {
    place: Place,
    file: File,
}

/// The contiguous incremental files up to the active one, oldest first.
#[derive(Debug, Default)]
pub(super) struct Files {
    list: Mutex<Vec<Arc<Increment>>>,
    /// Number of leading files that a rewrite has unlinked. Changed only under the list's lock.
    retired: AtomicUsize,
    /// Number of times that the stream has restarted.
    restarts: AtomicU64,
}

/// The files that a lagging reader has yet to read.
#[derive(Debug)]
pub struct FileCursor {
    increments: Vec<Arc<Increment>>,
    restarts: u64,
}

impl Increment {
    fn start(&self) -> u64 {
        self.place.start
    }

    fn end(&self) -> io::Result<u64> {
        let length = self.file.metadata()?.len();
        Ok(self.start() + length.saturating_sub(self.place.preamble))
    }

    /// Converts a stream offset, at or after `start`, to a file position.
    fn position(&self, offset: u64) -> u64 {
        offset - self.start() + self.place.preamble
    }
}

impl Files {
    fn list(&self) -> MutexGuard<'_, Vec<Arc<Increment>>> {
        // Every update is a single assignment, so poisoning is harmless.
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Invalidates all files and cursors because the stream has restarted.
    pub(super) fn restart(&self) {
        self.restarts.fetch_add(1, Ordering::AcqRel);
        let mut list = self.list();
        list.clear();
        self.retired.store(0, Ordering::Relaxed);
    }

    /// Returns a cursor if the files cover everything from `offset` on.
    fn file_cursor(&self, offset: u64) -> Option<FileCursor> {
        let restarts = self.restarts.load(Ordering::Acquire);
        let increments = self.list().clone();
        let reaches_back = increments
            .first()
            .is_some_and(|first| first.start() <= offset);
        reaches_back.then_some(FileCursor {
            increments,
            restarts,
        })
    }
}

impl Journal {
    /// Sets the incremental AOF files, oldest first; the last is the active one. Files before a gap are ignored. Those
    /// unlinked by the latest rewrite stay open until [`Journal::close_retired_files`].
    ///
    /// # Errors
    /// Fails if a file cannot be read, leaving the list empty.
    pub fn set_files(&self, places: Vec<Place>) -> io::Result<()> {
        let mut list = self.files.list();
        let known = std::mem::take(&mut *list);
        let were_retired = self.files.retired.swap(0, Ordering::Relaxed);
        let mut found: Vec<Arc<Increment>> = Vec::new();
        for place in places {
            let increment = known.iter().find(|known| known.place == place);
            let increment = match increment {
                Some(known) => known.clone(),
                None => Arc::new(Increment {
                    file: spare::open(|| File::open(&place.path))?,
                    place,
                }),
            };
            if let Some(last) = found.last()
                && last.end()? != increment.start()
            {
                found.clear();
            }
            found.push(increment);
        }
        let is_first =
            |it: &Arc<Increment>| found.first().is_some_and(|first| Arc::ptr_eq(it, first));
        let retired = match known.iter().position(is_first) {
            Some(first) if first > were_retired => &known[were_retired..first],
            first => &known[..first.unwrap_or(0)],
        };
        self.files.retired.store(retired.len(), Ordering::Relaxed);
        *list = [retired, &found].concat();
        Ok(())
    }

    /// Frees the disk space of the increments that a rewrite has removed.
    pub fn close_retired_files(&self) {
        let mut list = self.files.list();
        let count = self.files.retired.swap(0, Ordering::Relaxed);
        let retired: Vec<_> = list.drain(..count).collect();
        // Closing a large unlinked file is slow, so release the lock first.
        drop(list);
        drop(retired);
    }

    /// Attempts a partial resync from the AOF for a reader at `offset` of stream `id`. Returns the current replication
    /// ID and a cursor.
    pub fn resume_from_files(&self, id: Id, offset: u64) -> Option<(Id, FileCursor)> {
        let history = self.history();
        let is_ours = self.is_on() && history.allows(id, offset) && offset <= self.offset();
        let file_cursor = is_ours.then(|| self.files.file_cursor(offset))??;
        Some((history.id(), file_cursor))
    }

    /// Detaches `reader` from the backlog and returns a cursor, if the files cover `offset`.
    pub fn let_go(&self, reader: u64, offset: u64) -> Option<FileCursor> {
        let file_cursor = self.files.file_cursor(offset)?;
        self.detach(reader);
        Some(file_cursor)
    }

    /// Reattaches `reader` to the backlog if that now covers `offset`. Returns whether it did.
    pub fn catch_up(&self, reader: u64, offset: u64, file_cursor: &FileCursor) -> bool {
        let mut inner = self.lock();
        let is_here = (inner.backlog.start()..=inner.backlog.end()).contains(&offset);
        let is_same = self.files.restarts.load(Ordering::Acquire) == file_cursor.restarts;
        if is_here && is_same {
            inner.readers.attach(reader, offset);
        }
        is_here && is_same
    }
}

impl FileCursor {
    /// Appends up to `max` bytes from `offset` to `into`, stopping at the end of a file.
    ///
    /// # Errors
    /// Fails if the data is gone or the stream has restarted.
    pub fn read(
        &mut self,
        journal: &Journal,
        offset: u64,
        max: usize,
        into: &mut Vec<u8>,
    ) -> io::Result<()> {
        let (written, _) = journal.watermarks();
        self.keep_up(journal)?;
        let next = self
            .increments
            .partition_point(|increment| increment.start() <= offset);
        let end = self
            .increments
            .get(next)
            .map_or(written, |next| next.start());
        // Drop the files that have been fully read.
        self.increments.drain(..next.saturating_sub(1));
        let increment = self.increments.first();
        let increment = increment.filter(|increment| increment.start() <= offset);
        let increment = increment.ok_or(io::ErrorKind::NotFound)?;
        let count = usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX);
        let from = into.len();
        into.resize(from + count.min(max), 0);
        let read = increment
            .file
            .read_exact_at(&mut into[from..], increment.position(offset));
        if read.is_err() {
            into.truncate(from);
        }
        read
    }

    /// Picks up new incremental files before a rewrite unlinks them. Call it periodically while not reading.
    ///
    /// # Errors
    /// Fails if the stream has restarted.
    pub fn keep_up(&mut self, journal: &Journal) -> io::Result<()> {
        if journal.files.restarts.load(Ordering::Acquire) != self.restarts {
            return Err(io::ErrorKind::StaleNetworkFileHandle.into());
        }
        let last = self.increments.last().map_or(0, |last| last.start());
        let list = journal.files.list();
        let more = list.iter().filter(|increment| increment.start() > last);
        self.increments.extend(more.cloned());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use almandine_catalog::params::Bounds;

    use super::*;
    use crate::journal::History;

    const PREAMBLE: &[u8] = b"not of the stream";

    /// A temporary directory, removed on drop.
    struct Directory(PathBuf);

    impl Directory {
        fn new(name: &str) -> Directory {
            let name = format!("almandine-{name}-{}", std::process::id());
            let path = std::env::temp_dir().join(name);
            std::fs::create_dir_all(&path).expect("a directory");
            Directory(path)
        }

        fn file(&self, start: u64, bytes: &[u8]) -> Place {
            let path = self.0.join(start.to_string());
            std::fs::write(&path, [PREAMBLE, bytes].concat()).expect("a file");
            Place {
                path,
                start,
                preamble: PREAMBLE.len() as u64,
            }
        }
    }

    impl Drop for Directory {
        fn drop(&mut self) {
            // Best effort: a leftover in the temp directory is harmless.
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    /// Creates a journal with the last 4 bytes in the backlog and everything from offset 3 in files.
    fn journal(dir: &Directory) -> Journal {
        let bounds = Bounds {
            backlog: 4,
            reader: u64::MAX,
        };
        let journal = Journal::new(Id::new(1), bounds);
        journal.set_written(true);
        journal.append(b"0123456789ab");
        journal.advance(12, false);
        let places = vec![
            dir.file(0, b"0"),
            dir.file(3, b"3456"),
            dir.file(7, b"789ab"),
        ];
        journal.set_files(places).expect("sound");
        journal
    }

    fn read(journal: &Journal, mut file_cursor: FileCursor, mut offset: u64) -> String {
        let mut all = Vec::new();
        while !journal.catch_up(9, offset, &file_cursor) {
            let before = all.len();
            let read = file_cursor.read(journal, offset, 3, &mut all);
            read.expect("sound");
            assert!(all.len() > before, "it comes to an end");
            offset += (all.len() - before) as u64;
        }
        assert!(journal.read_on(9, offset, 100, &mut all).is_ok());
        String::from_utf8(all).expect("text")
    }

    #[test]
    fn whoever_is_far_behind_reads_the_files_and_then_the_backlog() {
        let dir = Directory::new("files");
        let journal = journal(&dir);
        for offset in 3..=12 {
            let (id, file_cursor) = journal
                .resume_from_files(Id::new(1), offset)
                .expect("it reaches back");
            assert_eq!(id, Id::new(1));
            let expected = &"0123456789ab"[offset as usize..];
            assert_eq!(read(&journal, file_cursor, offset), expected);
        }
        for offset in [0, 2, 13] {
            assert!(
                journal.resume_from_files(Id::new(1), offset).is_none(),
                "{offset}"
            );
        }
        assert!(
            journal.resume_from_files(Id::new(2), 5).is_none(),
            "a stranger"
        );
    }

    #[test]
    fn a_file_that_was_removed_is_read_by_who_has_begun() {
        let dir = Directory::new("removed");
        let journal = journal(&dir);
        let file_cursor = journal.let_go(9, 4).expect("it reaches back");
        let rest = dir.file(12, b"cd");
        journal.append(b"cd");
        journal.advance(14, false);
        std::fs::remove_file(Path::new(&dir.0).join("3")).expect("removed");
        let places = vec![dir.file(7, b"789ab"), rest];
        journal.set_files(places).expect("sound");
        assert!(journal.resume_from_files(Id::new(1), 4).is_some());
        journal.close_retired_files();
        assert!(journal.resume_from_files(Id::new(1), 4).is_none());
        assert_eq!(read(&journal, file_cursor, 4), "456789abcd");
    }

    #[test]
    fn another_stream_is_not_mistaken_for_this_one() {
        let dir = Directory::new("another");
        let journal = journal(&dir);
        let mut file_cursor = journal.let_go(9, 4).expect("it reaches back");
        journal.restart(History::new(Id::new(5)), 12);
        assert!(!journal.catch_up(9, 12, &file_cursor));
        let read = file_cursor.read(&journal, 4, 3, &mut Vec::new());
        assert!(read.is_err());
        assert!(journal.resume_from_files(Id::new(5), 4).is_none());
    }
}
