//! Lists the keys of one database of the source, and fails if its cursors lead nowhere.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, BufWriter, Seek};
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::reader::{Bytes, Product, Reader, scan_page};
use super::source::SourceLink;

/// A scan may return this many times the keys of the database, and [`SURPLUS`] more.
const PASSES_MAX: u64 = 4;
const SURPLUS: u64 = 10_000;
/// How often a database may outgrow that allowance during one scan.
const RECOUNTS_MAX: u32 = 16;
const LIST_FILE_ERROR: &str = "cannot keep the names of the keys in a temporary file; see TMPDIR";

#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Cursor {
    #[default]
    Start,
    At(String),
    End,
}

pub(super) struct Scan {
    pub(super) reader: Reader<SourceLink>,
    /// The position after the last page that was returned.
    pub(super) cursor: Cursor,
    /// The remaining pages, if they were all requested in advance.
    listed: Option<BufReader<File>>,
    key_count: u64,
    recounts: u32,
    /// The keys received so far. An empty page counts as one.
    received: u64,
    pages: u64,
    /// The last page whose number was a power of two. Any cycle returns to such a page.
    landmark: (Cursor, Vec<Bytes>),
}

impl Scan {
    pub(super) fn start(
        reader: Reader<SourceLink>,
        cursor: Cursor,
        key_count: u64,
        spare_dir: &Path,
    ) -> Result<Scan> {
        let mut scan = Scan {
            reader,
            cursor,
            listed: None,
            key_count,
            recounts: 0,
            received: 0,
            pages: 0,
            landmark: Default::default(),
        };
        if scan.reader.product == Product::Garnet {
            // A container may have no writable temporary directory.
            let file = unnamed_file(&std::env::temp_dir()).or_else(|_| unnamed_file(spare_dir));
            scan.list_all(file.context(LIST_FILE_ERROR)?)?;
        }
        Ok(scan)
    }

    /// Requests all pages before any key is read. Garnet scans its log, and with `--copy-reads-to-tail` a read moves the
    /// key to the end of that log, where the scan would find it again.
    fn list_all(&mut self, file: File) -> Result<()> {
        let mut file = BufWriter::new(file);
        while let Some(keys) = self.request_page()? {
            rmp_serde::encode::write(&mut file, &(&self.cursor, keys)).context(LIST_FILE_ERROR)?;
        }
        file.rewind().context(LIST_FILE_ERROR)?;
        self.listed = Some(BufReader::new(file.into_inner()?));
        Ok(())
    }

    pub(super) fn next_page(&mut self) -> Result<Option<Vec<Bytes>>> {
        let Some(file) = &mut self.listed else {
            return self.request_page();
        };
        if file.fill_buf().context(LIST_FILE_ERROR)?.is_empty() {
            return Ok(None);
        }
        let (cursor, keys) = rmp_serde::from_read(file).context(LIST_FILE_ERROR)?;
        self.cursor = cursor;
        Ok(Some(keys))
    }

    /// Returns the next page that has keys.
    fn request_page(&mut self) -> Result<Option<Vec<Bytes>>> {
        loop {
            let cursor = match &self.cursor {
                Cursor::Start => "0",
                Cursor::At(cursor) => cursor,
                Cursor::End => return Ok(None),
            };
            let reply = self
                .reader
                .server
                .connection
                .call(&["SCAN", cursor, "COUNT", "1000"])?;
            let (next, mut keys) = scan_page(reply).context("unexpected reply to SCAN")?;
            keys.sort_unstable();
            keys.dedup();
            self.cursor = next.map_or(Cursor::End, Cursor::At);
            if self.cursor != Cursor::End {
                self.check_progress(&keys)?;
            }
            if !keys.is_empty() {
                return Ok(Some(keys));
            }
        }
    }

    fn check_progress(&mut self, keys: &[Bytes]) -> Result<()> {
        let db = self.reader.db;
        let (cursor, page) = &self.landmark;
        ensure!(
            *cursor != self.cursor || page != keys,
            "SCAN of database {db} does not end: the source repeats a cursor"
        );
        self.pages += 1;
        if self.pages.is_power_of_two() {
            self.landmark = (self.cursor.clone(), keys.to_vec());
        }
        self.received += keys.len().max(1) as u64;
        let implied_count = self.received.saturating_sub(SURPLUS) / PASSES_MAX;
        if implied_count > self.key_count && self.recounts < RECOUNTS_MAX {
            self.recounts += 1;
            let size = self.reader.server.connection.call(&["DBSIZE"])?.integer();
            self.key_count = size.context("unexpected reply to DBSIZE")?.unsigned_abs();
        }
        ensure!(
            implied_count <= self.key_count,
            "SCAN of database {db} does not end: it has taken {} pages for {} keys. Stop the source's other clients, which may be moving keys ahead of the cursor",
            self.pages,
            self.key_count
        );
        Ok(())
    }
}

fn unnamed_file(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!(
        "almandine-keys-{:x}",
        RandomState::new().hash_one(0)
    ));
    let file = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .open(&path)?;
    fs::remove_file(path)?;
    Ok(file)
}
