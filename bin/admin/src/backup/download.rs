//! Fetches a snapshot as a replica would, without the stream that follows it.

use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use almandine_protocol::write_request;
use anyhow::{Context, Error, Result, bail, ensure};
use indicatif::ProgressBar;

use crate::client::{Address, Connection, Connector, ErrorReply};

/// A node sends a newline every second while the snapshot waits for an earlier one.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 256 << 10;
const LINE_MAX: usize = 4096;
/// The length of the random text that precedes and follows a snapshot of unknown size.
const MARKER_LEN: usize = 40;

/// The context of an error on the local disk, which another attempt would not fix.
#[derive(Debug)]
pub(super) struct CannotWrite(PathBuf);

impl fmt::Display for CannotWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot write {}", self.0.display())
    }
}

pub(super) struct Download(Connection);

impl Download {
    /// Returns once the node has fixed the snapshot's point in time.
    pub(super) fn start(connector: &Connector, address: &Address) -> Result<Download> {
        let mut connection = connector.connect(address)?;
        connection.set_timeout(SILENCE_TIMEOUT)?;
        connection.call(&["REPLCONF", "capa", "eof", "rdb-only", "1"])?;
        let mut request = Vec::new();
        write_request(
            ["PSYNC", "?", "-1"].into_iter().map(str::as_bytes),
            &mut request,
        );
        connection.send(&request)?;
        let mut download = Download(connection);
        download.line_after("+FULLRESYNC")?;
        Ok(download)
    }

    /// Writes the snapshot to a new file and fsyncs it.
    pub(super) fn save(mut self, path: &Path, bar: &ProgressBar) -> Result<()> {
        let marker = self.line_after("$EOF:")?;
        ensure!(
            marker.len() == MARKER_LEN,
            "{} sent an invalid EOF marker",
            self.0.address()
        );
        let cannot_write = || CannotWrite(path.to_owned());
        let mut file = super::create_private(path).with_context(cannot_write)?;
        // The last bytes received are held back, because they may be the marker.
        let (mut buffer, mut held) = (vec![0; CHUNK_BYTES], 0);
        while buffer[..held] != *marker.as_bytes() {
            let end = held + self.0.read_raw(&mut buffer[held..])?;
            held = end.min(MARKER_LEN);
            file.write_all(&buffer[..end - held])
                .with_context(cannot_write)?;
            buffer.copy_within(end - held..end, 0);
            bar.inc((end - held) as u64);
            bar.set_message(crate::output::bytes(bar.position()));
        }
        drop(self);
        file.sync_all().with_context(cannot_write)
    }

    /// Skips keepalive newlines, and returns the rest of a line that must start with `prefix`.
    fn line_after(&mut self, prefix: &str) -> Result<String> {
        let (mut line, mut byte) = (Vec::new(), [0]);
        while !line.ends_with(b"\r\n") && line.len() < LINE_MAX {
            self.0.read_raw(&mut byte)?;
            if byte != *b"\n" || !line.is_empty() {
                line.extend(byte);
            }
        }
        let (line, address) = (
            String::from_utf8_lossy(line.trim_ascii_end()),
            self.0.address(),
        );
        match (line.strip_prefix(prefix), line.strip_prefix('-')) {
            (Some(rest), _) => Ok(rest.to_owned()),
            (_, Some(reply)) => {
                Err(Error::new(ErrorReply(reply.to_owned())).context(format!("{address} replied")))
            }
            _ => bail!("{address} sent an unexpected reply to PSYNC"),
        }
    }
}
