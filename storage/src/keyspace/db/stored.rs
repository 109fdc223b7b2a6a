//! Key access for saving and loading snapshots. Includes metadata and expired keys.

use super::{Db, Entry, field_expiry};
use crate::primitives::access::{Access, Usage};
use crate::{Stored, StoredKey, Value, ValueRef};

/// A key whose value may be cold.
pub type AnyKey<'a> = StoredKey<'a, Stored<'a>>;

impl<'a> AnyKey<'a> {
    pub(super) fn of(entry: &'a Entry, access: Access) -> Self {
        StoredKey {
            key: entry.key(),
            value: entry.stored(),
            expire_at: entry.expire_at(),
            usage: access.usage(entry.access()),
            is_no_evict: entry.is_no_evict(),
        }
    }

    /// Returns the key with its thawed value.
    pub fn with(self, value: ValueRef<'a>) -> StoredKey<'a> {
        StoredKey {
            key: self.key,
            value,
            expire_at: self.expire_at,
            usage: self.usage,
            is_no_evict: self.is_no_evict,
        }
    }
}

impl Db {
    /// Like [`super::VisibleKeys::scan`], but includes metadata and expired keys.
    pub fn scan_stored(&self, cursor: u64, visit: &mut dyn FnMut(AnyKey<'_>)) -> u64 {
        self.tables.scan(cursor, &mut |entry| {
            visit(AnyKey::of(entry, self.mode.access))
        })
    }

    /// Returns a key with its metadata, even if it has expired.
    pub fn stored(&self, key: &[u8]) -> Option<AnyKey<'_>> {
        self.tables
            .get(key)
            .map(|entry| AnyKey::of(entry, self.mode.access))
    }

    /// Inserts a key from a snapshot without waking blocked clients. Returns `false` and changes nothing if the key
    /// exists.
    pub fn load(
        &mut self,
        key: &[u8],
        mut value: Value,
        expire_at: Option<i64>,
        usage: Usage,
    ) -> bool {
        let hash = self.tables.hash(key);
        if self.tables.get_hashed(hash, key).is_some() {
            return false;
        }
        self.census.record(value.as_value_ref());
        self.labels.track(key, value.as_value_ref());
        let encoded = self.mode.access.encode_usage(usage);
        // The current `generation` bit makes a running snapshot skip the new key.
        let meta = encoded.map_or_else(
            || self.initial_meta(),
            |meta| meta | self.snapshot.generation(),
        );
        let has_field_ttls = field_expiry::reset_index_state(&mut value);
        let entry = Entry::new(key, value, expire_at, meta);
        self.insert_entry(hash, entry);
        self.tables
            .update_ttl_flag(hash, key, false, expire_at.is_some());
        if has_field_ttls {
            self.update_field_expiry(key);
        }
        true
    }

    /// Sets a key's idle time or frequency. Does nothing if the key is missing or the policy does not track it.
    pub fn set_usage(&mut self, key: &[u8], usage: Usage) {
        let encoded = self.mode.access.encode_usage(usage);
        if let (Some(bits), Some(entry)) = (encoded, self.live_entry(key)) {
            entry.set_access(bits);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::tables::tests::LAYOUTS;
    use crate::{Access, Databases, Layout};

    #[test]
    fn loaded_keys_keep_metadata() {
        LAYOUTS.into_iter().for_each(check_loaded_keys);
    }

    fn check_loaded_keys(layout: Layout) {
        let mut dbs = Databases::new(1, layout, 7);
        dbs.set_now(5_000_000, Access::Lru { now_s: 5_000 });
        let db = &mut dbs[0];
        let text = || Value::String(b"text".to_vec());
        assert!(db.load(b"over", text(), Some(1), Usage::Idle(40)));
        assert!(db.load(b"plain", text(), None, Usage::Frequency(3)));
        assert!(!db.load(b"plain", Value::String(Vec::new()), Some(1), Usage::Unknown));
        db.set_usage(b"plain", Usage::Frequency(9));
        let (mut seen, mut cursor) = (Vec::new(), 0);
        loop {
            cursor = db.scan_stored(cursor, &mut |stored| {
                let key = String::from_utf8_lossy(stored.key).into_owned();
                seen.push((key, stored.value.kind(), stored.expire_at, stored.usage));
            });
            if cursor == 0 {
                break;
            }
        }
        seen.sort_by(|a, b| a.0.cmp(&b.0));
        let kind = crate::Kind::String;
        let expected = [
            ("over".to_owned(), kind, Some(1), Usage::Idle(40)),
            ("plain".to_owned(), kind, None, Usage::Idle(0)),
        ];
        assert_eq!(seen, expected);
        assert_eq!((db.len(), db.expires()), (2, 1));
        db.set_usage(b"plain", Usage::Idle(12));
        assert_eq!(db.idle_seconds(b"plain"), Some(12));
        assert!(!db.contains(b"over"));
    }
}
