//! Serves the replication stream from the AOF to readers (replica links) that have fallen out of the backlog, so that
//! the backlog need not retain data in memory for them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use almandine_platform::fs::read_exact_at;
use almandine_storage::formats::aof::Place;
use almandine_storage::formats::disk::spare;
use parking_lot::Mutex;

use super::{Checkpoint, Id, Journal};

/// An incremental AOF file and its position in the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AofSegment {
    pub path: PathBuf,
    /// Stream offset of the first byte after the preamble.
    pub start: u64,
    /// Number of leading bytes that are not part of the stream.
    pub preamble: u64,
    /// Whether the file has annotations, which are not part of the stream either.
    pub has_checksums: bool,
}

/// The distance in bytes between the known places of a file. It bounds the search for an offset.
pub const PLACE_INTERVAL: u64 = 1 << 20;

/// An open incremental file. It stays readable after a rewrite unlinks it.
#[derive(Debug)]
struct OpenSegment {
    segment: AofSegment,
    file: File,
    /// Known places in a file with checksums, by their plain position.
    places: Mutex<BTreeMap<u64, Place>>,
}

/// The contiguous incremental files up to the active one, oldest first.
#[derive(Debug, Default)]
pub(super) struct Files {
    list: Mutex<Vec<Arc<OpenSegment>>>,
    /// Number of leading files that a rewrite has unlinked. Changed only under the list's lock.
    retired: AtomicUsize,
    /// Number of times that the stream has been replaced by another, as after a full resync of this node.
    restarts: AtomicU64,
}

/// The files that a lagging reader has yet to read.
#[derive(Debug)]
pub struct FileCursor {
    open_segments: Vec<Arc<OpenSegment>>,
    restarts: u64,
    /// Where the last read of the first file ended.
    place: Option<Place>,
}

impl OpenSegment {
    fn start(&self) -> u64 {
        self.segment.start
    }

    /// Whether the stream continues at `offset` after this file. The writer and the loader ensure that for checksummed files.
    fn ends_at(&self, offset: u64) -> io::Result<bool> {
        let length = self.file.metadata()?.len();
        let end = self.start() + length.saturating_sub(self.segment.preamble);
        Ok(self.segment.has_checksums || end == offset)
    }

    fn advance(&self, place: &mut Place, end: u64, sink: impl FnMut(&[u8])) -> io::Result<()> {
        place.advance_to(end, |into, at| read_exact_at(&self.file, into, at), sink)
    }

    /// Finds the place of a plain position in a file with checksums.
    fn find(&self, position: u64) -> io::Result<Place> {
        let known = self
            .places
            .lock()
            .range(..=position)
            .next_back()
            .map(|(_, it)| *it);
        let mut place = known.unwrap_or_default();
        while position - place.plain_position() > PLACE_INTERVAL {
            let next = place.plain_position() + PLACE_INTERVAL;
            self.advance(&mut place, next, |_| {})?;
            self.places.lock().insert(next, place);
        }
        self.advance(&mut place, position, |_| {})?;
        Ok(place)
    }

    /// Appends `count` bytes of the stream from `offset`. `last` is where the previous read has ended.
    fn read(
        &self,
        offset: u64,
        count: usize,
        last: &mut Option<Place>,
        into: &mut Vec<u8>,
    ) -> io::Result<()> {
        let position = self.position(offset);
        if !self.segment.has_checksums {
            let from = into.len();
            into.resize(from + count, 0);
            return read_exact_at(&self.file, &mut into[from..], position);
        }
        if count == 0 {
            // `offset` may lie beyond the end of the file.
            return Ok(());
        }
        let known = last.take().filter(|it| it.plain_position() == position);
        let mut place = known.map_or_else(|| self.find(position), Ok)?;
        self.advance(&mut place, position + count as u64, |it| {
            into.extend_from_slice(it)
        })?;
        *last = Some(place);
        Ok(())
    }

    /// Returns the database that the file starts in: the argument of its preamble's SELECT, or 0.
    fn first_db(&self) -> Option<usize> {
        const SELECT_MAX: u64 = 64;
        let mut preamble = vec![0; self.segment.preamble.min(SELECT_MAX) as usize];
        read_exact_at(&self.file, &mut preamble, 0).ok()?;
        let argument = str::from_utf8(&preamble).ok()?.lines().next_back();
        argument.map_or(Some(0), |db| db.parse().ok())
    }

    /// Converts a stream offset, at or after `start`, to a file position that counts no annotations.
    fn position(&self, offset: u64) -> u64 {
        offset - self.start() + self.segment.preamble
    }
}

impl Files {
    /// Invalidates all files and cursors because the stream has restarted.
    pub(super) fn restart(&self) {
        self.restarts.fetch_add(1, Ordering::AcqRel);
        let mut list = self.list.lock();
        list.clear();
        self.retired.store(0, Ordering::Relaxed);
    }

    /// Returns the offset from which a restart would replay the stream.
    pub(super) fn replay_start(&self) -> Option<u64> {
        let list = self.list.lock();
        Some(list.get(self.retired.load(Ordering::Relaxed))?.start())
    }

    /// Returns the start of the file that holds `offset`.
    pub(super) fn checkpoint_before(&self, offset: u64) -> Option<Checkpoint> {
        let file = self
            .list
            .lock()
            .iter()
            .rfind(|it| it.start() <= offset)?
            .clone();
        Some(Checkpoint {
            offset: file.start(),
            db: file.first_db(),
        })
    }

    /// Returns a cursor if the files cover everything from `offset` on.
    fn file_cursor(&self, offset: u64) -> Option<FileCursor> {
        let restarts = self.restarts.load(Ordering::Acquire);
        let open_segments = self.list.lock().clone();
        let covers_offset = open_segments
            .first()
            .is_some_and(|first| first.start() <= offset);
        covers_offset.then_some(FileCursor {
            open_segments,
            restarts,
            place: None,
        })
    }
}

impl Journal {
    /// Sets the incremental AOF files, oldest first; the last is the active one. Files before a gap are ignored. Those
    /// unlinked by the latest rewrite stay open until [`Journal::close_retired_files`].
    ///
    /// # Errors
    /// Fails if a file cannot be read, leaving the list empty.
    pub fn set_files(&self, segments: Vec<AofSegment>) -> io::Result<()> {
        let mut list = self.files.list.lock();
        let known = std::mem::take(&mut *list);
        let were_retired = self.files.retired.swap(0, Ordering::Relaxed);
        let mut found: Vec<Arc<OpenSegment>> = Vec::new();
        for segment in segments {
            let open_segment = known.iter().find(|known| known.segment == segment);
            let open_segment = match open_segment {
                Some(known) => known.clone(),
                None => Arc::new(OpenSegment {
                    // `spare::open` falls back on a reserved file descriptor if the process has run out.
                    file: spare::open(|| File::open(&segment.path))?,
                    segment,
                    places: Mutex::default(),
                }),
            };
            if let Some(last) = found.last()
                && !last.ends_at(open_segment.start())?
            {
                found.clear();
            }
            found.push(open_segment);
        }
        let is_first =
            |it: &Arc<OpenSegment>| found.first().is_some_and(|first| Arc::ptr_eq(it, first));
        let retired = match known.iter().position(is_first) {
            Some(first) if first > were_retired => &known[were_retired..first],
            first => &known[..first.unwrap_or(0)],
        };
        self.files.retired.store(retired.len(), Ordering::Relaxed);
        *list = [retired, &found].concat();
        Ok(())
    }

    /// Records a place in the active file, so that readers need not search it from its start.
    pub fn add_place(&self, place: Place) {
        if let Some(active) = self.files.list.lock().last() {
            active.places.lock().insert(place.plain_position(), place);
        }
    }

    /// Frees the disk space of the incremental files that a rewrite has unlinked.
    pub fn close_retired_files(&self) {
        let mut list = self.files.list.lock();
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
        let is_in_history =
            self.is_enabled() && history.has_prefix(id, offset) && offset <= self.offset();
        let file_cursor = is_in_history.then(|| self.files.file_cursor(offset))??;
        Some((history.id(), file_cursor))
    }

    /// Appends up to `max` bytes from `offset`, from the backlog or else the files. `files` keeps those open for the next call.
    ///
    /// # Errors
    /// Fails with `NotFound` if neither has that part of the stream any more.
    pub fn read_kept(
        &self,
        files: &mut Option<FileCursor>,
        offset: u64,
        max: usize,
        into: &mut Vec<u8>,
    ) -> io::Result<()> {
        if self.read(offset, max, into) {
            return Ok(());
        }
        if files.is_none() {
            *files = self
                .resume_from_files(self.history().id(), offset)
                .map(|it| it.1);
        }
        let files = files.as_mut().ok_or(io::ErrorKind::NotFound)?;
        files.read(self, offset, max, into)
    }

    /// Detaches `reader` from the backlog and returns a cursor, if the files cover `offset`.
    pub fn switch_to_files(&self, reader: u64, offset: u64) -> Option<FileCursor> {
        let file_cursor = self.files.file_cursor(offset)?;
        self.detach(reader);
        Some(file_cursor)
    }

    /// Reattaches `reader` to the backlog if that now covers `offset`. Returns whether it did.
    pub fn switch_to_backlog(&self, reader: u64, offset: u64, file_cursor: &FileCursor) -> bool {
        let mut inner = self.lock();
        let in_backlog = (inner.backlog.start()..=inner.backlog.end()).contains(&offset);
        let is_same_stream = self.files.restarts.load(Ordering::Acquire) == file_cursor.restarts;
        if in_backlog && is_same_stream {
            inner.readers.attach(reader, offset);
        }
        in_backlog && is_same_stream
    }
}

impl FileCursor {
    /// Whether the cursor keeps the disk space of a file in use that the journal has closed.
    pub fn holds_closed_file(&self, journal: &Journal) -> bool {
        let list = journal.files.list.lock();
        self.open_segments
            .first()
            .is_some_and(|first| !list.iter().any(|listed| Arc::ptr_eq(listed, first)))
    }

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
        let (written, _) = journal.aof_written_and_synced();
        self.refresh(journal)?;
        let next = self
            .open_segments
            .partition_point(|open_segment| open_segment.start() <= offset);
        let end = self
            .open_segments
            .get(next)
            .map_or(written, |next| next.start());
        // Drop the files that have been fully read.
        if next > 1 {
            self.open_segments.drain(..next - 1);
            self.place = None;
        }
        let open_segment = self.open_segments.first();
        let open_segment = open_segment.filter(|open_segment| open_segment.start() <= offset);
        let open_segment = open_segment.ok_or(io::ErrorKind::NotFound)?;
        let count = usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX);
        let from = into.len();
        let read = open_segment.read(offset, count.min(max), &mut self.place, into);
        if read.is_err() {
            into.truncate(from);
        }
        read
    }

    /// Picks up new incremental files before a rewrite unlinks them. Call it periodically while not reading.
    ///
    /// # Errors
    /// Fails if the stream has restarted.
    pub fn refresh(&mut self, journal: &Journal) -> io::Result<()> {
        if journal.files.restarts.load(Ordering::Acquire) != self.restarts {
            return Err(io::ErrorKind::StaleNetworkFileHandle.into());
        }
        let last = self.open_segments.last().map_or(0, |last| last.start());
        let list = journal.files.list.lock();
        let more = list
            .iter()
            .filter(|open_segment| open_segment.start() > last);
        self.open_segments.extend(more.cloned());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use almandine_catalog::params::JournalLimits;

    use super::*;
    use crate::journal::History;

    const PREAMBLE: &[u8] = b"not of the stream";

    /// A temporary directory, removed on drop.
    struct TempDir(PathBuf);

    impl TempDir {
        fn new(name: &str) -> TempDir {
            let name = format!("almandine-{name}-{}", std::process::id());
            let path = std::env::temp_dir().join(name);
            std::fs::create_dir_all(&path).expect("create directory");
            TempDir(path)
        }

        fn file(&self, start: u64, bytes: &[u8]) -> AofSegment {
            let path = self.0.join(start.to_string());
            std::fs::write(&path, [PREAMBLE, bytes].concat()).expect("write file");
            AofSegment {
                path,
                start,
                preamble: PREAMBLE.len() as u64,
                has_checksums: false,
            }
        }
    }

    impl Drop for TempDir {
        fn drop(&mut self) {
            // Best effort: a leftover in the temp directory is harmless.
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }

    /// Creates a journal with the last 4 bytes in the backlog and everything from offset 3 in files.
    fn journal(dir: &TempDir) -> Journal {
        let limits = JournalLimits {
            backlog: 4,
            reader: u64::MAX,
        };
        let journal = Journal::new(Id::new(1), limits);
        journal.set_aof_enabled(true);
        journal.push(b"0123456789ab");
        journal.advance(12, false);
        let segments = vec![
            dir.file(0, b"0"),
            dir.file(3, b"3456"),
            dir.file(7, b"789ab"),
        ];
        journal.set_files(segments).expect("open AOF segments");
        journal
    }

    fn read(journal: &Journal, mut file_cursor: FileCursor, mut offset: u64) -> String {
        let mut all = Vec::new();
        while !journal.switch_to_backlog(9, offset, &file_cursor) {
            let before = all.len();
            let read = file_cursor.read(journal, offset, 3, &mut all);
            read.expect("read AOF segment");
            assert!(all.len() > before, "every read makes progress");
            offset += (all.len() - before) as u64;
        }
        assert!(journal.read_next(9, offset, 100, &mut all).is_ok());
        String::from_utf8(all).expect("valid UTF-8")
    }

    #[test]
    fn lagging_reader_reads_files_then_backlog() {
        let dir = TempDir::new("files");
        let journal = journal(&dir);
        for offset in 3..=12 {
            let (id, file_cursor) = journal
                .resume_from_files(Id::new(1), offset)
                .expect("files cover the offset");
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
            "unknown replication ID"
        );
    }

    #[test]
    fn readers_get_no_annotations() {
        let dir = TempDir::new("annotations");
        let journal = journal(&dir);
        let annotated = |start, bytes| AofSegment {
            has_checksums: true,
            ..dir.file(start, bytes)
        };
        let segments = vec![
            annotated(2, b"2\n#a\r\n45\n#b\r\n"),
            annotated(7, b"\n#c\r\n89ab"),
        ];
        journal.set_files(segments).expect("open AOF segments");
        for offset in 2..=12 {
            let file_cursor = journal
                .switch_to_files(9, offset)
                .expect("files cover the offset");
            let expected = &"012\n45\n\n89ab"[offset as usize..];
            assert_eq!(read(&journal, file_cursor, offset), expected);
        }
    }

    #[test]
    fn open_cursor_reads_unlinked_file() {
        let dir = TempDir::new("removed");
        let journal = journal(&dir);
        let file_cursor = journal
            .switch_to_files(9, 4)
            .expect("files cover the offset");
        let rest = dir.file(12, b"cd");
        journal.push(b"cd");
        journal.advance(14, false);
        std::fs::remove_file(Path::new(&dir.0).join("3")).expect("remove file");
        let segments = vec![dir.file(7, b"789ab"), rest];
        journal.set_files(segments).expect("open AOF segments");
        assert!(journal.resume_from_files(Id::new(1), 4).is_some());
        journal.close_retired_files();
        assert!(journal.resume_from_files(Id::new(1), 4).is_none());
        assert_eq!(read(&journal, file_cursor, 4), "456789abcd");
    }

    #[test]
    fn restart_invalidates_cursors() {
        let dir = TempDir::new("another");
        let journal = journal(&dir);
        let mut file_cursor = journal
            .switch_to_files(9, 4)
            .expect("files cover the offset");
        journal.restart(History::new(Id::new(5)), 12);
        assert!(!journal.switch_to_backlog(9, 12, &file_cursor));
        let read = file_cursor.read(&journal, 4, 3, &mut Vec::new());
        assert!(read.is_err());
        assert!(journal.resume_from_files(Id::new(5), 4).is_none());
    }
}
