//! Copies one database out of a snapshot while it arrives, so that the keys of the others are never stored.

use std::io::Read;

use almandine_storage::formats::rdb::{
    self, ChecksumMode, Compression, Encoder, Item, RdbBuilder, Reader, Verify,
};
use almandine_storage::{Rng, StoredKey, Thresholds};
use anyhow::Result;

use crate::time::Time;

/// The AUX field with the number of a file's only database. It marks a file that has lost its manifest.
pub(crate) const ONLY_DATABASE: &str = "only-database";
/// Precedes the names of the AUX fields with the replication history. A replica that loaded the file would otherwise
/// resume its primary's stream, and lack the other databases for good.
pub(super) const HISTORY_PREFIX: &str = "source-";
const CHUNK_BYTES: usize = 256 << 10;

/// Writes an RDB file with the keys of `db`. Libraries and scripts belong to no database, and indexes to database 0.
pub(super) fn extract(
    snapshot: impl Read,
    db: u32,
    mut write: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let mut rng = Rng::new(Time::now().0.unsigned_abs());
    let mut reader = Reader::new(snapshot, &Thresholds::default(), &mut rng, Verify::Yes)?;
    let mut file = RdbBuilder::new(reader.version(), ChecksumMode::Crc64);
    let mut encoder = Encoder::with_version(reader.version(), Compression::Lzf);
    file.aux(ONLY_DATABASE, &db.to_string());
    let mut encoded = Vec::new();
    while let Some(item) = reader.next_item()? {
        match item {
            Item::Entry(entry) if entry.db == u64::from(db) => {
                let stored = StoredKey {
                    key: entry.key,
                    value: entry.value.as_value_ref(),
                    expire_at: entry.expire_at,
                    usage: entry.usage,
                    is_no_evict: entry.is_no_evict,
                };
                encoded.clear();
                encoder.entry(stored, &mut encoded);
                file.entries(db as usize, &encoded);
            }
            Item::Aux {
                name: rdb::search::AUX_NAME,
                value,
            } if db == 0 => file.search_indexes(value),
            Item::Aux { name, value } if name != b"lua" && name != rdb::search::AUX_NAME => {
                let name = str::from_utf8(name)?;
                let prefix = if name.starts_with("repl-") {
                    HISTORY_PREFIX
                } else {
                    ""
                };
                file.aux(&format!("{prefix}{name}"), str::from_utf8(value)?);
            }
            _ => {}
        }
        if file.len() >= CHUNK_BYTES {
            write(&file.take())?;
        }
    }
    write(&file.finish())
}
