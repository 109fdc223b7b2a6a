//! Keys exempt from eviction (BLESS NO-EVICT). The flag is a bit in the entry and survives overwrites.

use super::Db;

impl Db {
    /// Returns the number of keys exempt from eviction.
    pub fn no_evict_count(&self) -> usize {
        self.census.no_evict_count()
    }

    /// Returns the key's no-evict flag, or `None` for a missing key. Does not record an access.
    pub fn is_no_evict(&mut self, key: &[u8]) -> Option<bool> {
        self.live_entry(key).map(|entry| entry.is_no_evict())
    }

    /// Sets the key's no-evict flag. Returns `false` if the key is missing or the flag is unchanged.
    pub fn set_no_evict(&mut self, key: &[u8], is_no_evict: bool) -> bool {
        if self.is_no_evict(key) != Some(!is_no_evict) {
            return false;
        }
        let hash = self.prepare_write(key);
        if let Some(entry) = self.tables.get_mut_hashed(hash, key) {
            entry.set_no_evict(is_no_evict);
            self.census.add_no_evict(if is_no_evict { 1 } else { -1 });
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use crate::{Databases, Layout, Rng, Ttl, Value};

    #[test]
    fn flag_survives_overwrite_but_not_delete() {
        let mut dbs = Databases::new(1, Layout::BySlot(|key| u16::from(key[0])), 1);
        let db = &mut dbs[0];
        assert!(!db.set_no_evict(b"a", true), "no such key");
        for key in [b"a", b"b", b"c"] {
            db.set_string(key, b"v", Ttl::Clear);
            assert!(db.set_no_evict(key, true));
            assert!(!db.set_no_evict(key, true), "flag is already set");
        }
        db.set_string(b"a", b"another", Ttl::At(i64::MAX));
        db.set_string(b"a", &[b'x'; 100], Ttl::Keep);
        db.set_int(b"a", 5);
        db.insert(b"a", Value::List(crate::List::default()), None);
        assert_eq!((db.is_no_evict(b"a"), db.no_evict_count()), (Some(true), 3));
        db.delete(b"a");
        db.set_string(b"a", b"v", Ttl::Clear);
        assert_eq!(
            (db.is_no_evict(b"a"), db.no_evict_count()),
            (Some(false), 2)
        );
        let mut rng = Rng::new(1);
        for _ in 0..20 {
            let chosen = db
                .sampler()
                .candidate(&mut rng, false)
                .expect("one key is evictable");
            assert_eq!(chosen.key(), b"a");
            assert!(
                db.sampler()
                    .candidates(&mut rng, false)
                    .all(|one| one.key() == b"a")
            );
        }
        let mut scanned = Vec::new();
        let mut cursor = 0;
        loop {
            cursor = db
                .visible()
                .scan_no_evict(cursor, &mut |key| scanned.push(key.to_vec()));
            if cursor == 0 {
                break;
            }
        }
        scanned.sort();
        assert_eq!(scanned, [b"b", b"c"]);
        drop(db.remove_from_slot(
            u16::from(b'b'),
            &mut 0,
            usize::MAX,
            &mut crate::Removed::default(),
        ));
        assert_eq!(db.no_evict_count(), 1);
        drop(db.take_all());
        assert_eq!(db.no_evict_count(), 0);
    }
}
