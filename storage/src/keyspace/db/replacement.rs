//! Replaces a database's contents with a dataset received in a full resync.

use super::Db;

impl Db {
    /// Moves the keys of `other` into this database, which must be empty.
    pub(super) fn replace_with(&mut self, mut other: Db) {
        self.snapshot.adopt(&mut other.tables, &other.snapshot);
        // Keep hiding from clients the slots that another cluster shard owns.
        other.tables.assign_like(&self.tables);
        self.tables = other.tables;
        self.field_expiry = other.field_expiry;
        self.labels = other.labels;
        self.census = other.census;
        self.gauge.forget();
        self.expire_cursor = 0;
        self.waiters.signal_all(&self.tables);
    }
}

#[cfg(test)]
mod tests {
    use crate::formats::rdb::{Compression, RdbKeyEncoder, SaveUsage};
    use crate::keyspace::tables::tests::LAYOUTS;
    use crate::{Access, Databases, Layout, Ttl};

    #[test]
    fn replaces_all_keys_and_signals_waiters() {
        LAYOUTS.into_iter().for_each(check_replacement);
    }

    fn check_replacement(layout: Layout) {
        let mut dbs = Databases::new(2, layout, 1);
        dbs.set_now(5, Access::default());
        dbs[0].set_string(b"old", b"v", Ttl::At(100));
        dbs[1].waiters.add(b"new");
        dbs[1].waiters.add(b"absent");
        let mut dataset = Databases::new(2, layout, 9);
        dataset[1].set_string(b"new", b"w", Ttl::At(50));
        assert_eq!(dbs.replace_with(dataset).len(), 2);
        assert!(!dbs[0].contains(b"old"));
        assert_eq!((dbs[0].expires(), dbs[1].expires()), (0, 1));
        assert_eq!(dbs[1].waiters.drain_ready(), [b"new".to_vec()]);
        dbs.set_now(51, Access::default());
        assert!(!dbs[1].contains(b"new"));
    }

    #[test]
    fn running_snapshot_excludes_new_dataset() {
        for (earlier_walks, layout) in [0, 1]
            .into_iter()
            .flat_map(|earlier_walks| LAYOUTS.map(|layout| (earlier_walks, layout)))
        {
            let mut dbs = Databases::new(1, layout, 1);
            for walk in 0..=earlier_walks {
                dbs[0].set_string(b"old", b"v", Ttl::Clear);
                let encoder = RdbKeyEncoder::new(Compression::None, SaveUsage::No);
                dbs[0].start_snapshot(0, Box::new(encoder), 1 << 20);
                if walk < earlier_walks {
                    while !dbs[0].advance_snapshot(1 << 20) {}
                    assert!(!dbs[0].snapshot.take_saved().is_empty());
                    dbs[0].snapshot.finish();
                }
            }
            let mut dataset = Databases::new(1, layout, 9);
            dataset[0].set_string(b"new", b"w", Ttl::Clear);
            dbs.replace_with(dataset);
            dbs[0].set_string(b"new", b"x", Ttl::Clear);
            while !dbs[0].advance_snapshot(1 << 20) {}
            let saved = dbs[0].snapshot.take_saved().escape_ascii().to_string();
            assert!(saved.contains("old") && !saved.contains("new"), "{saved}");
            dbs[0].snapshot.finish();
            let encoder = RdbKeyEncoder::new(Compression::None, SaveUsage::No);
            dbs[0].start_snapshot(0, Box::new(encoder), 1 << 20);
            while !dbs[0].advance_snapshot(1 << 20) {}
            let saved = dbs[0].snapshot.take_saved().escape_ascii().to_string();
            assert!(saved.contains("new") && !saved.contains("old"), "{saved}");
        }
    }

    #[test]
    fn replica_hides_but_keeps_expired_keys() {
        LAYOUTS.into_iter().for_each(check_expired_keys_hidden);
    }

    fn check_expired_keys_hidden(layout: Layout) {
        let mut dbs = Databases::new(1, layout, 1);
        dbs.set_now(5, Access::default());
        dbs[0].set_string(b"k", b"v", Ttl::At(100));
        dbs.set_now(200, Access::default());
        dbs.set_keeps_expired(true);
        let db = &mut dbs[0];
        assert!(db.get(b"k").is_none() && !db.exists(b"k") && db.kind(b"k").is_none());
        assert_eq!(db.random_key(&mut crate::Rng::new(1)), Some(b"k".to_vec()));
        assert_eq!((db.len(), db.events.are_pending()), (1, false));
        dbs.set_now(0, Access::default());
        assert!(
            dbs[0].get(b"k").is_some(),
            "the replication stream still sees the key"
        );
        dbs.set_now(200, Access::default());
        dbs.set_keeps_expired(false);
        assert!(!dbs[0].contains(b"k"));
        assert_eq!(dbs[0].events.drain_expired(), [b"k".to_vec()]);
        assert!(dbs[0].waiters.drain_ready().is_empty());
    }
}
