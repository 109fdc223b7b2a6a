use super::*;
use crate::tables::tests::LAYOUTS;
use crate::{Access, Databases, Layout, Rng, Thresholds, Ttl};

/// Verifies the index against a full scan of the keys.
fn check(db: &Db) {
    let (mut count, mut first) = (0, None::<i64>);
    for entry in db.tables.records() {
        let ValueRef::Hash(hash) = entry.lend() else {
            continue;
        };
        let time = hash.nearest_time();
        let noted = hash.noted();
        let is_known = noted.is_some() == time.is_some() && noted <= time;
        assert!(is_known, "{}", entry.key().escape_ascii());
        let hash = db.tables.hash(entry.key());
        let slot = db.tables.slot_in(hash).unwrap_or(0);
        let is_there = |time| {
            db.timed.slots[&slot]
                .iter_from(0)
                .any(|known| known == (time, hash))
        };
        assert!(noted.is_none_or(is_there));
        count += usize::from(time.is_some());
        first = first.into_iter().chain(noted).min();
    }
    assert_eq!((db.timed_keys(), db.nearest_field_time()), (count, first));
    let held: usize = db.timed.slots.values().map(Tree::len).sum();
    assert_eq!((held, db.timed.order.len()), (count, db.timed.slots.len()));
}

fn timed_hash(times: impl Iterator<Item = i64>) -> Hash {
    let (limits, mut rng, mut hash) = (Thresholds::default(), Rng::new(1), Hash::default());
    hash.set(b"lasting", b"v", &limits, &mut rng);
    for (n, time) in times.enumerate() {
        let field = format!("field {n}");
        hash.set(field.as_bytes(), b"v", &limits, &mut rng);
        hash.set_time(field.as_bytes(), Some(time));
    }
    hash
}

#[test]
fn the_database_knows_every_hash_with_times_whatever_happens_to_keys() {
    LAYOUTS.into_iter().for_each(every_hash_is_known);
}

fn every_hash_is_known(layout: Layout) {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let mut dbs = Databases::new(2, layout, seed);
        let mut now_ms = 1_000;
        for _ in 0..1_500 {
            now_ms += rng.below(3) as i64;
            dbs.set_now(now_ms, Access::default());
            let (key, other) = (rng.below(30).to_string(), rng.below(30).to_string());
            let (key, other) = (key.as_bytes(), other.as_bytes());
            let ahead = |rng: &mut Rng| now_ms + 1 + rng.below(60) as i64;
            let db = &mut dbs[0];
            match rng.below(14) {
                0..3 => {
                    let times: Vec<i64> = (0..rng.below(4)).map(|_| ahead(&mut rng)).collect();
                    let expire_at = (rng.below(4) == 0).then(|| ahead(&mut rng));
                    let hash = timed_hash(times.into_iter());
                    db.insert(key, Value::Hash(hash), expire_at);
                }
                3 => db.set_string(key, b"text", Ttl::Clear),
                4 => {
                    if let Ok(Some(hash)) = db.hash_mut(key) {
                        hash.set_time(b"lasting", Some(ahead(&mut rng)));
                        db.note_times(key);
                    }
                }
                5 => {
                    if let Ok(Some(hash)) = db.hash_mut(key) {
                        hash.remove(b"field 0");
                        db.note_times(key);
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
                12 => db.settle_fields(key, [b"field 0".as_slice(), b"field 0"].into_iter()),
                _ if rng.below(20) == 0 => drop(db.take_all()),
                _ => dbs.swap(0, 1),
            }
            // Checking all slots is slow.
            if matches!(layout, Layout::Whole) || rng.below(100) == 0 {
                dbs.iter().for_each(check);
            }
        }
        dbs.set_now(now_ms + 1_000, Access::default());
        for db in dbs.iter_mut() {
            while db.expire_fields(10).is_some() {}
            check(db);
            assert_eq!(db.timed_keys(), 0);
        }
    }
}

#[test]
fn slots_take_what_is_known_of_their_hashes_along() {
    fn by_first_byte(key: &[u8]) -> u16 {
        u16::from(key[0]) * 64
    }
    let layout = Layout::BySlot(by_first_byte);
    let (mut here, mut there) = (Databases::new(1, layout, 1), Databases::new(1, layout, 2));
    for (n, key) in [b"a1", b"a2", b"b1", b"\xff1"].into_iter().enumerate() {
        let hash = timed_hash([50 + n as i64].into_iter());
        here[0].insert(key, Value::Hash(hash), None);
    }
    let slots = by_first_byte(b"b")..16_384;
    let portion = here.take_portion(slots).expect("kept by slot");
    there.put_portion(portion);
    assert_eq!((here[0].timed_keys(), there[0].timed_keys()), (2, 2));
    assert_eq!(there[0].nearest_field_time(), Some(52));
    [&here, &there].into_iter().for_each(|dbs| check(&dbs[0]));
    drop(there[0].take_slot(by_first_byte(b"b")));
    check(&there[0]);
    assert_eq!(there[0].nearest_field_time(), Some(53));
}

#[test]
fn fields_whose_time_is_up_are_told_of_once_and_the_last_take_the_key_along() {
    let mut dbs = Databases::new(1, Layout::Whole, 1);
    dbs.set_now(10, Access::default());
    let db = &mut dbs[0];
    db.insert(
        b"h",
        Value::Hash(timed_hash([20, 20, 30].into_iter())),
        None,
    );
    db.insert(b"lasting", Value::Hash(timed_hash([].into_iter())), None);
    dbs.set_now(20, Access::default());
    let db = &mut dbs[0];
    assert_eq!(db.hash(b"h").unwrap().map(Hash::living), Some(2));
    db.settle_fields(
        b"h",
        [b"field 1".as_slice(), b"field 2", b"field 1"].into_iter(),
    );
    let expired = |fields: &[&[u8]], were_last| ExpiredFields {
        key: b"h".to_vec(),
        kind: Kind::Hash,
        fields: fields.iter().map(|field| field.to_vec()).collect(),
        were_last,
    };
    assert!(db.has_expired());
    assert_eq!(db.drain_expired_fields(), [expired(&[b"field 1"], false)]);
    assert_eq!(
        (db.expire_fields(10), db.expire_fields(10)),
        (Some(1), None)
    );
    assert_eq!(db.drain_expired_fields(), [expired(&[b"field 0"], false)]);
    db.hash_mut(b"h").unwrap().unwrap().remove(b"lasting");
    dbs.set_keeps_expired(true);
    dbs.set_now(40, Access::default());
    dbs[0].settle_due(b"h");
    assert!(
        dbs[0].contains(b"h") && !dbs[0].has_expired(),
        "on a replica"
    );
    dbs.set_keeps_expired(false);
    dbs[0].settle_due(b"h");
    assert_eq!(
        dbs[0].drain_expired_fields(),
        [expired(&[b"field 2"], true)]
    );
    assert!(!dbs[0].contains(b"h") && dbs[0].contains(b"lasting"));
}

#[test]
fn a_snapshot_holds_the_fields_that_expire_while_it_is_taken() {
    use crate::rdb::{Compression, Entries, UsageKept};
    let mut dbs = Databases::new(1, Layout::Whole, 1);
    dbs.set_now(10, Access::default());
    // Large enough to be saved incrementally.
    let many = timed_hash(std::iter::repeat_n(20, 20_000));
    dbs[0].insert(b"many", Value::Hash(many), None);
    dbs[0].insert(b"few", Value::Hash(timed_hash([15].into_iter())), None);
    let entries = Entries::new(Compression::None, UsageKept::No);
    dbs[0].begin_walk(0, Box::new(entries), 1 << 30);
    dbs.set_now(30, Access::default());
    let (mut saved, mut expired) = (Vec::new(), 0);
    while !dbs[0].walk_some(4 << 10) {
        expired += dbs[0].expire_fields(64).unwrap_or(0);
        saved.extend(dbs[0].take_saved());
    }
    saved.extend(dbs[0].take_saved());
    let shown = saved.windows(6).filter(|text| *text == b"field ").count();
    assert_eq!(shown, 20_001);
    drop(dbs[0].end_walk());
    while dbs[0].nearest_field_time().is_some() {
        expired += dbs[0].expire_fields(64).unwrap_or(0);
    }
    assert_eq!(expired, 20_001);
}
