use super::*;
use crate::keyspace::tables::tests::LAYOUTS;
use crate::{Access, Databases, Hash, Layout, Rng, Thresholds, Ttl};

/// Verifies the index against a full scan of the keys.
fn check(db: &Db) {
    let (mut count, mut first) = (0, None::<i64>);
    for entry in db.tables.records() {
        let ValueRef::Hash(hash) = entry.value().unwrap() else {
            continue;
        };
        let time = hash.min_expiry();
        let indexed = hash.indexed_expiry();
        let is_indexed = indexed.is_some() == time.is_some() && indexed <= time;
        assert!(is_indexed, "{}", entry.key().escape_ascii());
        let hash = db.tables.hash(entry.key());
        let slot = db.tables.slot_of_hash(hash).unwrap_or(0);
        let has_record = |time| {
            db.field_expiry.slots[&slot]
                .iter_from(0)
                .any(|record| record == (time, hash))
        };
        assert!(indexed.is_none_or(has_record));
        count += usize::from(time.is_some());
        first = first.into_iter().chain(indexed).min();
    }
    assert_eq!(
        (db.field_expiry.len(), db.field_expiry.next_due()),
        (count, first)
    );
    let records: usize = db.field_expiry.slots.values().map(Tree::len).sum();
    assert_eq!(
        (records, db.field_expiry.order.len()),
        (count, db.field_expiry.slots.len())
    );
}

fn hash_with_ttls(expiries: impl Iterator<Item = i64>) -> Hash {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    hash.set(b"lasting", b"v", &limits, &mut rng);
    for (n, time) in expiries.enumerate() {
        let field = format!("field {n}");
        hash.set(field.as_bytes(), b"v", &limits, &mut rng);
        hash.set_expiry(field.as_bytes(), Some(time));
    }
    hash
}

#[test]
fn index_stays_consistent_under_random_operations() {
    LAYOUTS.into_iter().for_each(run_random_operations);
}

fn run_random_operations(layout: Layout) {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let mut dbs = Databases::new(2, layout, seed);
        let mut now_ms = 1_000;
        for _ in 0..1_500 {
            now_ms += rng.below(3) as i64;
            dbs.set_now(now_ms, Access::default());
            let (key, other) = (rng.below(30).to_string(), rng.below(30).to_string());
            let (key, other) = (key.as_bytes(), other.as_bytes());
            let future = |rng: &mut Rng| now_ms + 1 + rng.below(60) as i64;
            let db = &mut dbs[0];
            match rng.below(14) {
                0..3 => {
                    let expiries: Vec<i64> = (0..rng.below(4)).map(|_| future(&mut rng)).collect();
                    let expire_at = (rng.below(4) == 0).then(|| future(&mut rng));
                    let hash = hash_with_ttls(expiries.into_iter());
                    db.insert(key, Value::Hash(hash), expire_at);
                }
                3 => db.set_string(key, b"text", Ttl::Clear),
                4 => {
                    if let Ok(Some(hash)) = db.get_mut::<Hash>(key) {
                        hash.set_expiry(b"lasting", Some(future(&mut rng)));
                        db.update_field_expiry(key);
                    }
                }
                5 => {
                    if let Ok(Some(hash)) = db.get_mut::<Hash>(key) {
                        hash.remove(b"field 0");
                        db.update_field_expiry(key);
                    }
                }
                6 => {
                    db.delete(key);
                }
                7 => drop(db.remove(key)),
                8 => {
                    if let Some((value, expire_at)) = db.take(key) {
                        db.insert(other, value, expire_at);
                    }
                }
                9 => {
                    if let Some((value, expire_at)) = db.duplicate(key) {
                        db.insert(other, value, expire_at);
                    }
                }
                10 => {
                    db.expire_fields(1 + rng.below(3));
                }
                11 => {
                    db.expire_some(64);
                }
                12 => db.expire_named_fields(key, [b"field 0".as_slice(), b"field 0"].into_iter()),
                _ if rng.below(20) == 0 => drop(db.take_all()),
                _ => dbs.swap(0, 1),
            }
            // Checking all slots is slow.
            if matches!(layout, Layout::ByHash) || rng.below(100) == 0 {
                dbs.iter().for_each(check);
            }
        }
        dbs.set_now(now_ms + 1_000, Access::default());
        for db in dbs.iter_mut() {
            while db.expire_fields(10).is_some() {}
            check(db);
            assert_eq!(db.field_expiry.len(), 0);
        }
    }
}

#[test]
fn index_follows_loans_and_removed_slots() {
    let mut db = Db::new(Layout::BySlot(|key| key[0].into()), 1);
    let hash = |at| Value::Hash(hash_with_ttls([at].into_iter()));
    db.insert(b"a", hash(50), None);
    let mut lent = crate::Databases::new(1, Layout::ByHash, 0);
    let loan = db.lend(0..crate::GROUPS, &mut lent);
    lent[0].delete(b"a");
    lent[0].insert(b"b", hash(40), None);
    lent[0].insert(b"c", hash(60), None);
    assert_eq!(lent[0].field_expiry.next_due(), Some(40));
    db.take_back(loan, &mut lent);
    check(&db);
    assert_eq!(db.field_expiry.len(), 2);
    drop(db.remove_from_slot(
        b'b'.into(),
        &mut 0,
        usize::MAX,
        &mut crate::Removed::default(),
    ));
    check(&db);
    assert_eq!(db.field_expiry.next_due(), Some(60));
}

#[test]
fn reports_expired_fields_once_and_deletes_empty_key() {
    let mut dbs = Databases::new(1, Layout::ByHash, 1);
    dbs.set_now(10, Access::default());
    let db = &mut dbs[0];
    db.insert(
        b"h",
        Value::Hash(hash_with_ttls([20, 20, 30].into_iter())),
        None,
    );
    db.insert(
        b"lasting",
        Value::Hash(hash_with_ttls([].into_iter())),
        None,
    );
    dbs.set_now(20, Access::default());
    let db = &mut dbs[0];
    assert_eq!(
        db.get_as::<Hash>(b"h").unwrap().map(Hash::live_len),
        Some(2)
    );
    db.expire_named_fields(
        b"h",
        [b"field 1".as_slice(), b"field 2", b"field 1"].into_iter(),
    );
    let expired = |fields: &[&[u8]], key_deleted| ExpiredFields {
        key: b"h".to_vec(),
        kind: Kind::Hash,
        fields: fields.iter().map(|field| field.to_vec()).collect(),
        key_deleted,
    };
    assert!(db.events.are_pending());
    assert_eq!(
        db.events.drain_expired_fields(),
        [expired(&[b"field 1"], false)]
    );
    assert_eq!(
        (db.expire_fields(10), db.expire_fields(10)),
        (Some(1), None)
    );
    assert_eq!(
        db.events.drain_expired_fields(),
        [expired(&[b"field 0"], false)]
    );
    db.get_mut::<Hash>(b"h")
        .unwrap()
        .unwrap()
        .remove(b"lasting");
    dbs.set_keeps_expired(true);
    dbs.set_now(40, Access::default());
    dbs[0].expire_due_fields(b"h");
    assert!(
        dbs[0].contains(b"h") && !dbs[0].events.are_pending(),
        "on a replica"
    );
    dbs.set_keeps_expired(false);
    dbs[0].expire_due_fields(b"h");
    assert_eq!(
        dbs[0].events.drain_expired_fields(),
        [expired(&[b"field 2"], true)]
    );
    assert!(!dbs[0].contains(b"h") && dbs[0].contains(b"lasting"));
}

#[test]
fn snapshot_includes_fields_that_expire_during_it() {
    use crate::formats::rdb::{Compression, RdbKeyEncoder, SaveUsage};
    let mut dbs = Databases::new(1, Layout::ByHash, 1);
    dbs.set_now(10, Access::default());
    // Large enough to be saved incrementally.
    let many = hash_with_ttls(std::iter::repeat_n(20, 20_000));
    dbs[0].insert(b"many", Value::Hash(many), None);
    dbs[0].insert(b"few", Value::Hash(hash_with_ttls([15].into_iter())), None);
    let encoder = RdbKeyEncoder::new(Compression::None, SaveUsage::No);
    dbs[0].start_snapshot(0, Box::new(encoder), 1 << 30);
    dbs.set_now(30, Access::default());
    let (mut saved, mut expired) = (Vec::new(), 0);
    while !dbs[0].advance_snapshot(4 << 10) {
        expired += dbs[0].expire_fields(64).unwrap_or(0);
        saved.extend(dbs[0].snapshot.take_saved());
    }
    saved.extend(dbs[0].snapshot.take_saved());
    let saved_fields = saved.windows(6).filter(|text| *text == b"field ").count();
    assert_eq!(saved_fields, 20_001);
    drop(dbs[0].snapshot.finish());
    while dbs[0].field_expiry.next_due().is_some() {
        expired += dbs[0].expire_fields(64).unwrap_or(0);
    }
    assert_eq!(expired, 20_001);
}
