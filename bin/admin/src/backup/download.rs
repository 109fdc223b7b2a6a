//! Fetches a snapshot as a replica would, without the stream that follows it.

use std::io::{self, Read};
use std::time::Duration;

use almandine_cluster::slot::SlotSet;
use almandine_storage::formats::rdb::Item;
use anyhow::{Error, Result, bail, ensure};
use indicatif::ProgressBar;

use super::ShardFile;
use super::extract::extract;
use super::sample::Sample;
use super::scan::{Scanned, read_position, scan};
use crate::backup::recording::{Base, Position};
use crate::client::{Address, Connection, Connector, ErrorReply, Wording};
use crate::store::Location;
use crate::time::Time;

/// A node sends a newline every second while the snapshot waits for an earlier one.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 256 << 10;
const LINE_MAX: usize = 4096;
/// The length of the random text that precedes and follows a snapshot of unknown size.
const MARKER_LEN: usize = 40;

pub(crate) struct Download {
    connection: Connection,
    /// Where the snapshot is in the replication stream.
    pub(super) position: Position,
    /// The size of the data in memory and in the tier, which a snapshot seldom exceeds.
    expected_bytes: u64,
}

/// A snapshot that has been stored, but not verified.
pub(crate) struct Saved {
    pub(super) name: String,
    source: Address,
    position: Position,
    pub(super) bytes: u64,
}

impl Download {
    /// Returns once the node has fixed the snapshot's point in time.
    pub(crate) fn start(connector: &Connector, address: &Address) -> Result<Download> {
        let mut connection = connector.connect(address)?;
        connection.set_timeout(SILENCE_TIMEOUT)?;
        let info = connection.fields(&["INFO"])?;
        let sizes = ["used_memory", "tier_used_bytes", "compression_saved_bytes"]
            .into_iter()
            .filter_map(|name| info.number(name));
        let expected_bytes = sizes.fold(0, u64::saturating_add);
        connection.call(&["REPLCONF", "capa", "eof", "rdb-only", "1"])?;
        connection.request(&["PSYNC", "?", "-1"])?;
        let position = line_after(&mut connection, "+FULLRESYNC ")?
            .replace(' ', ":")
            .try_into()?;
        Ok(Download {
            connection,
            position,
            expected_bytes,
        })
    }

    /// Checks the permissions for [`Download::start`], without starting a snapshot.
    pub(super) fn check_permitted(connector: &Connector, address: &Address) -> Result<()> {
        let mut connection = connector.connect(address)?;
        connection.call(&["REPLCONF", "capa", "eof"])?;
        match connection.call(&["PSYNC", "?", "no offset"]) {
            Err(error) if !Wording::NotAnInteger.caused(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Stores the snapshot, or only `database`.
    pub(crate) fn save(
        self,
        dir: &Location,
        name: String,
        database: Option<u32>,
        bar: &ProgressBar,
    ) -> Result<Saved> {
        let Download {
            mut connection,
            position,
            expected_bytes,
        } = self;
        let (source, mut bytes) = (connection.address().clone(), 0);
        let marker = line_after(&mut connection, "$EOF:")?;
        ensure!(
            marker.len() == MARKER_LEN,
            "{source} sent an invalid EOF marker"
        );
        dir.join(&name).write_with(expected_bytes, |write| {
            let store = |chunk: &[u8]| {
                bytes += chunk.len() as u64;
                bar.inc(chunk.len() as u64);
                bar.set_message(crate::output::bytes(bar.position()));
                write(chunk)
            };
            match database {
                Some(db) => extract(Incoming(&mut connection), db, store)?,
                None => copy_up_to(&marker, &mut connection, store)?,
            }
            drop(connection);
            Ok(())
        })?;
        Ok(Saved {
            name,
            source,
            position,
            bytes,
        })
    }
}

impl Saved {
    /// Decodes the stored file, so that a listed file is known to be readable. Adds its keys to `sample`.
    pub(crate) fn verify(
        self,
        dir: &Location,
        slots: SlotSet,
        sample: &mut Sample,
        bar: &ProgressBar,
    ) -> Result<Base> {
        let Saved {
            name,
            source,
            position,
            bytes,
        } = self;
        let path = dir.join(&name);
        let Scanned {
            sha256,
            keys,
            homes,
        } = scan(&path, bytes, &slots, bar, |item, homes| {
            if let Item::Entry(entry) = item {
                let slot = homes.slot(entry.db as usize, entry.key);
                sample.add(entry.db, entry.key, slot, entry.expire_at.map(Time));
            }
            Ok(())
        })?;
        let file = ShardFile {
            name,
            source: source.to_string(),
            bytes,
            sha256,
            keys,
            slots,
            has_whole_databases: !homes.is_empty(),
            position: read_position(&path, bytes)?,
        };
        Ok(Base { position, file })
    }
}

fn copy_up_to(
    marker: &str,
    connection: &mut Connection,
    mut write: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    // The last bytes received are held back, because they may be the marker.
    let (mut buffer, mut held) = (vec![0; CHUNK_BYTES], 0);
    while buffer[..held] != *marker.as_bytes() {
        let end = held + connection.read_raw(&mut buffer[held..])?;
        held = end.min(MARKER_LEN);
        write(&buffer[..end - held])?;
        buffer.copy_within(end - held..end, 0);
    }
    Ok(())
}

/// A snapshot for a reader that finds its end by itself.
struct Incoming<'a>(&'a mut Connection);

impl Read for Incoming<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_raw(buffer).map_err(io::Error::other)
    }
}

/// Skips keepalive newlines, and returns the rest of a line that must start with `prefix`.
fn line_after(connection: &mut Connection, prefix: &str) -> Result<String> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    while !line.ends_with(b"\r\n") && line.len() < LINE_MAX {
        connection.read_raw(&mut byte)?;
        if byte != *b"\n" || !line.is_empty() {
            line.extend(byte);
        }
    }
    let (line, address) = (
        String::from_utf8_lossy(line.trim_ascii_end()),
        connection.address(),
    );
    match (line.strip_prefix(prefix), line.strip_prefix('-')) {
        (Some(rest), _) => Ok(rest.to_owned()),
        (_, Some(reply)) => {
            Err(Error::new(ErrorReply(reply.to_owned())).context(format!("{address} replied")))
        }
        _ => bail!("{address} sent an unexpected reply to PSYNC"),
    }
}
