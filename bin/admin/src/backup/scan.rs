//! Reads an RDB file one key at a time, and computes its checksum on the way.

use std::io::{self, Read};

use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::topology::Homes;
use almandine_storage::formats::rdb::{Item, Reader, Verify};
use almandine_storage::{Rng, Thresholds};
use anyhow::{Context, Result, ensure};
use indicatif::ProgressBar;
use sha2::{Digest, Sha256};

use super::extract::HISTORY_PREFIX;
use super::recording::Position;
use crate::store::Location;

/// The fields with the replication history are within this many bytes of the start.
const HEADER_MAX: u64 = 16 << 10;

/// What identifies the contents of a file.
#[derive(Debug)]
pub(crate) struct Scanned {
    pub(crate) sha256: String,
    /// The number of keys that were visited.
    pub(crate) keys: u64,
    pub(crate) homes: Homes,
}

struct Hashing<R>(R, Sha256);

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.update(&buffer[..count]);
        Ok(count)
    }
}

/// Returns the replication history in the header of a snapshot, if it has one.
pub(super) fn read_position(path: &Location, bytes: u64) -> Result<Option<Position>> {
    let header = path.read(bytes.min(HEADER_MAX), HEADER_MAX)?;
    let mut reader = Reader::new(
        &header[..],
        &Thresholds::default(),
        &mut Rng::new(bytes),
        Verify::Yes,
    )
    .with_context(|| format!("cannot read {path}"))?;
    let mut id = String::new();
    let mut history = None;
    // An item after the header may be cut off.
    while let Ok(Some(Item::Aux { name, value })) = reader.next_item() {
        let value = String::from_utf8_lossy(value).into_owned();
        match name.strip_prefix(HISTORY_PREFIX.as_bytes()).unwrap_or(name) {
            b"repl-id" => id = value,
            b"repl-history" => history = Some(value),
            b"repl-offset" => {
                return history
                    .unwrap_or(format!("{id}:{value}"))
                    .try_into()
                    .map(Some);
            }
            _ => {}
        }
    }
    Ok(None)
}

/// Visits every item except the keys outside `slots`, and advances `bar` by the bytes read. `visit` also gets
/// the whole databases of the file.
pub(crate) fn scan(
    path: &Location,
    bytes: u64,
    slots: &SlotSet,
    bar: &ProgressBar,
    mut visit: impl FnMut(Item<'_>, &Homes) -> Result<()>,
) -> Result<Scanned> {
    let unreadable = || format!("cannot read {path}");
    let file = path.open(bytes)?;
    let source = Hashing(bar.wrap_read(file), Sha256::new());
    let mut reader = Reader::new(
        source,
        &Thresholds::default(),
        &mut Rng::new(bytes),
        Verify::Yes,
    )
    .with_context(unreadable)?;
    let (mut slots, mut keys, mut homes) = (slots.clone(), 0, Homes::default());
    while let Some(item) = reader.next_item().with_context(unreadable)? {
        match &item {
            Item::Entry(entry) if !slots.contains(homes.slot(entry.db as usize, entry.key)) => {
                continue;
            }
            Item::Aux { name, value } if *name == Homes::AUX_NAME.as_bytes() => {
                homes = String::from_utf8_lossy(value)
                    .parse()
                    .with_context(unreadable)?;
            }
            Item::Entry(_) => keys += 1,
            // Valkey was still importing these slots, so their complete keys are in the file of another node.
            Item::SlotImport { ranges, .. } => {
                let is_importing = |slot: Slot| {
                    ranges
                        .iter()
                        .any(|&(first, last)| (first..=last).contains(&(slot.index() as u64)))
                };
                slots = slots.iter().filter(|&slot| !is_importing(slot)).collect();
            }
            _ => {}
        }
        visit(item, &homes)?;
    }
    ensure!(
        reader.offset() == bytes,
        "{path} continues after its snapshot: it is damaged, or an AOF",
    );
    let (_, Hashing(_, hasher)) = reader.into_rest();
    Ok(Scanned {
        sha256: hasher
            .finalize()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect(),
        keys,
        homes,
    })
}
