//! What an RDB file holds, taken into databases: the one way for files at the start, copies of a primary, and DEBUG RELOAD.

use almandine_storage::Databases;
use almandine_storage::rdb::{Dropped, Entry, Item};
use tracing::{info, warn};

use crate::journal::Id;

/// A file that is being taken in, and what it has said of itself.
#[derive(Debug, Default)]
pub struct RdbImport {
    /// Keys whose time was up before this moment are left out, Unix time in milliseconds; none = all are taken.
    pub expired_before: Option<i64>,
    /// Whether keys that are there already are replaced instead of being an error.
    pub replaces: bool,
    /// Keys that were taken, and those that were left out.
    pub keys: (u64, u64),
    /// Libraries of functions.
    pub functions: Vec<Vec<u8>>,
    /// The database that the stream has selected where it follows.
    pub stream_db: usize,
    /// The id of that stream.
    pub id: Option<Id>,
    /// Where it follows.
    pub offset: Option<u64>,
}

impl RdbImport {
    /// Takes the next piece.
    ///
    /// # Errors
    /// Why it does not fit in.
    pub fn take(&mut self, item: Item<'_>, dbs: &mut Databases) -> Result<(), String> {
        match item {
            Item::Entry(entry) => return self.take_entry(entry, dbs),
            Item::Aux { name, value } => self.describe(name, value),
            Item::Function(code) => self.functions.push(code.to_vec()),
            Item::SlotImport { job, .. } => warn!(
                job = %job.escape_ascii(),
                "the file was written while slots were imported: the keys of the import may be incomplete"
            ),
            Item::Dropped(Dropped { metadata }) => {
                warn!(metadata, "what modules have attached to keys is not kept");
            }
            Item::Sizes { .. } => {}
        }
        Ok(())
    }

    /// What [`RdbImport::take`] would say of the next piece, but that nothing is kept: a key that comes twice is not noticed.
    ///
    /// # Errors
    /// Why it does not fit in.
    pub fn examine(&self, item: &Item<'_>, dbs: &mut Databases) -> Result<(), String> {
        let Item::Entry(entry) = item else {
            return Ok(());
        };
        let db = number(entry, dbs.count())?;
        match !self.replaces && !self.leaves_out(entry) && dbs[db].contains(entry.key) {
            true => Err(twice(entry.key)),
            false => Ok(()),
        }
    }

    fn leaves_out(&self, entry: &Entry<'_>) -> bool {
        let times = entry.expire_at.zip(self.expired_before);
        times.is_some_and(|(at, now)| at < now)
    }

    /// The id and offset of the replication stream that follows, if the file says so.
    pub fn stream(&self) -> Option<(Id, u64)> {
        self.id.zip(self.offset)
    }

    fn describe(&mut self, name: &[u8], value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        match name {
            b"redis-ver" => info!("Loading RDB produced by version {text}"),
            b"valkey-ver" => info!("Loading RDB produced by Valkey version {text}"),
            b"repl-id" => self.id = text.parse().ok(),
            b"repl-offset" => self.offset = text.parse().ok(),
            b"repl-stream-db" => self.stream_db = text.parse().unwrap_or(0),
            _ => {}
        }
    }

    fn take_entry(&mut self, entry: Entry<'_>, dbs: &mut Databases) -> Result<(), String> {
        if self.leaves_out(&entry) {
            self.keys.1 += 1;
            return Ok(());
        }
        let (db, key) = (number(&entry, dbs.count())?, entry.key);
        let db = &mut dbs[db];
        if self.replaces {
            db.delete(key);
        }
        if !db.load(key, entry.value, entry.expire_at, entry.usage) {
            return Err(twice(key));
        }
        if entry.is_kept {
            db.set_kept(key, true);
        }
        self.keys.0 += 1;
        Ok(())
    }
}

/// The number of the entry's database, if there are so many.
fn number(entry: &Entry<'_>, count: usize) -> Result<usize, String> {
    let db = usize::try_from(entry.db).ok().filter(|db| *db < count);
    db.ok_or_else(|| {
        format!("it was created with a server configured to handle more than {count} databases")
    })
}

fn twice(key: &[u8]) -> String {
    format!("it holds the key '{}' twice", key.escape_ascii())
}
