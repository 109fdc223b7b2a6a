//! Keys whose values are compressed. A read gets a temporary copy and leaves the key as it is, so that reading every key
//! does not expand the dataset. A write, or a read of a hot key, replaces the entry with a plain one.

use std::{fmt, mem, ptr};

use elsa::FrozenMap;

use super::gauge::Gauge;
use super::{Db, LookupMode};
use crate::keyspace::compression::Compressed;
use crate::keyspace::entry::Entry;
use crate::keyspace::tier::Unreadable;
use crate::primitives::table::prefetch;
use crate::{Access, Stored, Value, ValueRef};

/// The temporary copies that a database has lent. An exclusive borrow of the database proves that none is in use.
#[derive(Default)]
pub(super) struct Expansions {
    /// The result of the last lookup.
    last: Option<Entry>,
    /// The results of [`Db::view`], which may be in use together. They are found by their contents, and so cannot be stale.
    viewed: FrozenMap<Vec<u8>, Box<Value>>,
}

impl Expansions {
    /// Returns `entry` if it is not compressed, and else a copy that lasts until the next call.
    #[inline]
    pub(super) fn plain<'a>(&'a mut self, entry: &'a Entry) -> &'a Entry {
        match entry.compressed() {
            Some(compressed) => self.expand(entry, compressed),
            None => entry,
        }
    }

    #[inline(never)]
    fn expand(&mut self, entry: &Entry, compressed: Compressed<'_>) -> &Entry {
        self.viewed.as_mut().clear();
        self.last.insert(entry.with_value(compressed.expand()))
    }

    #[cold]
    pub(super) fn view(&self, compressed: Compressed<'_>) -> ValueRef<'_> {
        let dictionary = compressed.dictionary().id.to_le_bytes();
        let id = [
            &dictionary,
            &[compressed.form() as u8][..],
            compressed.frame(),
        ]
        .concat();
        let value = match self.viewed.get(&id) {
            Some(value) => value,
            None => self.viewed.insert(id, Box::new(compressed.expand())),
        };
        value.as_value_ref()
    }

    pub(super) fn clear(&mut self) {
        self.last = None;
        *self.viewed.as_mut() = Default::default();
    }
}

impl fmt::Debug for Expansions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Expansions").finish_non_exhaustive()
    }
}

/// The parts of a database that the read of a compressed or cold value needs.
pub(super) struct EncodedRead<'a> {
    pub(super) mode: &'a LookupMode,
    pub(super) hits: &'a mut u64,
    pub(super) gauge: &'a mut Gauge,
    pub(super) expansions: &'a mut Expansions,
    /// Without this, a cold value is yielded as it is, which does not count as an access.
    pub(super) unreadable: Option<&'a mut Option<Unreadable>>,
}

impl<'a> EncodedRead<'a> {
    #[cold]
    pub(super) fn read(self, hash: u64, entry: &'a mut Entry) -> Stored<'a> {
        if entry.cold().is_some() {
            let Some(unreadable) = self.unreadable else {
                return entry.stored();
            };
            entry.thaw_on_the_spot(unreadable);
        }
        *self.hits += 1;
        if self.mode.no_touch {
            return self.expansions.plain(entry).stored();
        }
        entry.set_access(self.mode.access.on_read(entry.access()));
        let is_hot =
            (entry.compressed_header_mut()).is_some_and(|it| it.record_read(self.mode.now_ms));
        let has_room = self.mode.expands_hot_values && !self.gauge.is_near_limit();
        // A write may have opened the key in the gauge, and expands the value anyway.
        let stays_plain = is_hot && has_room && !self.mode.is_writing;
        if stays_plain && let Some(compressed) = entry.compressed() {
            let plain = entry.with_value(compressed.expand());
            let old = mem::replace(entry, plain);
            if self.gauge.follows_writes() {
                self.gauge.replaced(hash, &old, entry);
            }
        }
        self.expansions.plain(entry).stored()
    }
}

/// Returns another representation of an entry's value, if there is a better one.
pub(crate) type Replace<'a> = dyn FnMut(&Entry, Access) -> Option<Entry> + 'a;

impl Db {
    /// Offers the entries of one bucket to `replace`, also in hidden slots. Returns the next cursor.
    pub(crate) fn replace_in_bucket(&mut self, cursor: u64, replace: &mut Replace<'_>) -> u64 {
        self.tables.scan(cursor, &mut |entry| {
            prefetch(ptr::without_provenance(entry.address()))
        });
        let mut replacements = Vec::new();
        let next = self.tables.scan(cursor, &mut |entry| {
            // A snapshot resumes the value that it has begun to save in the same representation.
            if !self.snapshot.is_saving(entry.key()) {
                replacements.extend(replace(entry, self.mode.access));
            }
        });
        for new in replacements {
            self.install(new);
        }
        next
    }

    /// Offers one entry to `replace`.
    pub(crate) fn replace_entry(&mut self, key: &[u8], replace: &mut Replace<'_>) {
        let entry = self
            .tables
            .get(key)
            .filter(|_| !self.snapshot.is_saving(key));
        if let Some(new) = entry.and_then(|entry| replace(entry, self.mode.access)) {
            self.install(new);
        }
    }

    fn install(&mut self, new: Entry) {
        let hash = self.tables.hash(new.key());
        let is_gauged = self.is_gauged(hash);
        if let Some(entry) = self.tables.get_mut_hashed(hash, new.key()) {
            let old = mem::replace(entry, new);
            if is_gauged {
                self.gauge.replaced(hash, &old, entry);
            }
        }
    }
}
