use super::*;
use crate::formats::rdb::{self, RdbKeyEncoder, SaveUsage};
use crate::keyspace::tier::{Size, Tier};
use crate::{Access, Hash, Json, Layout, Rng, Thresholds, Ttl, Value};

const KEYS: usize = 6000;

/// About 400 bytes, of which `kind` decides the recurring text.
fn record(kind: u64, number: usize) -> Vec<u8> {
    let (mut words, mut rng) = (Rng::new(kind), Rng::new(number as u64));
    let field = |_| {
        format!(
            r#""{:x}_{:x}":{}"#,
            words.bits(),
            words.bits(),
            rng.below(99)
        )
    };
    format!("{{{}}}", Vec::from_iter((0..10).map(field)).join(",")).into_bytes()
}

fn key(number: usize) -> Vec<u8> {
    format!("key:{number}").into_bytes()
}

fn set_time(dbs: &mut Databases, now_s: u64) {
    dbs.set_now(now_s as i64 * 1000, Access::Lru { now_s });
}

fn filled(value: impl Fn(usize) -> Vec<u8>) -> Databases {
    let mut dbs = Databases::new(2, Layout::ByHash, 1);
    dbs.set_compression(Compression::On);
    dbs.set_expands_hot_values(true);
    for number in 0..KEYS {
        dbs[0].set_string(&key(number), &value(number), Ttl::Clear);
    }
    dbs
}

fn sweep(dbs: &mut Databases) {
    while dbs.compress_idle() != Swept::Finished {
        dbs.train_here();
    }
}

fn compressed() -> Databases {
    let mut dbs = filled(|number| record(1, number));
    set_time(&mut dbs, 100);
    sweep(&mut dbs);
    assert_eq!(dbs.compression_stats().values, KEYS);
    dbs
}

fn read(dbs: &mut Databases, number: usize) -> Vec<u8> {
    dbs[0].string(&key(number)).unwrap().unwrap().to_vec()
}

fn compress_all(dbs: &mut Databases) {
    dbs.forget_compression_searches();
    while dbs.compress_while_loading() != Swept::Finished {}
}

#[test]
fn a_search_that_has_given_up_finds_new_values_in_another_database() {
    let mut dbs = filled(|number| record(1, number));
    compress_all(&mut dbs);
    for number in 0..100 {
        dbs[1].insert(&key(number), Value::Text(record(1, number)), None);
    }
    dbs.record_growth(1 << 20);
    while dbs.compress_for_room(None) != Swept::Finished {}
    assert_eq!(dbs.compression_stats().values, KEYS + 100);
}

#[test]
fn only_idle_values_are_compressed_until_memory_is_short() {
    let mut dbs = filled(|number| record(1, number));
    sweep(&mut dbs);
    assert_eq!(dbs.compression_stats().values, 0);
    compress_all(&mut dbs);
    let stats = dbs.compression_stats();
    assert_eq!((stats.values, stats.dictionaries), (KEYS, 1));
    assert!(stats.stored_bytes * 4 < stats.plain_bytes, "{stats:?}");
}

#[test]
fn reading_every_key_expands_none_but_a_hot_or_written_one_becomes_plain() {
    let mut dbs = compressed();
    for number in 0..KEYS {
        assert_eq!(read(&mut dbs, number), record(1, number));
    }
    assert_eq!(dbs.compression_stats().values, KEYS);

    dbs.set_expands_hot_values(false);
    (0..5).for_each(|_| drop(read(&mut dbs, 0)));
    assert_eq!(dbs.compression_stats().values, KEYS);
    dbs.set_expands_hot_values(true);
    assert_eq!(read(&mut dbs, 0), record(1, 0));
    assert_eq!(dbs.compression_stats().values, KEYS - 1);

    let appended = dbs[0].edit_string(&key(1), |it| it.push(b'!'), |()| true);
    assert_eq!(appended, Ok(()));
    assert_eq!(read(&mut dbs, 1), [&record(1, 1)[..], b"!"].concat());
    assert_eq!(dbs.compression_stats().values, KEYS - 2);
}

#[test]
fn several_views_stay_valid_together() {
    let dbs = compressed();
    let views = [1, 2, 1].map(|number| dbs[0].view(&key(number)).unwrap());
    let texts = views.map(|it| it.as_string().unwrap().to_vec());
    assert_eq!(texts, [1, 2, 1].map(|number| record(1, number)));
}

#[test]
fn random_values_get_no_dictionary_and_are_not_tried_again_at_once() {
    let mut dbs = filled(|number| {
        let mut rng = Rng::new(number as u64);
        Vec::from_iter((0..50).flat_map(|_| rng.bits().to_le_bytes()))
    });
    compress_all(&mut dbs);
    assert_eq!(dbs.compression_stats(), CompressionStats::default());
    assert_eq!(dbs.compress_idle(), Swept::Finished);
    assert_eq!(dbs.compress_for_room(None), Swept::Finished);
}

#[test]
fn other_data_gets_another_dictionary_and_the_first_goes_with_its_values() {
    let mut dbs = compressed();
    for number in KEYS..3 * KEYS {
        dbs[0].set_string(&key(number), &record(2, number), Ttl::Clear);
    }
    set_time(&mut dbs, 200);
    sweep(&mut dbs);
    assert_eq!(dbs.compression_stats().dictionaries, 2);
    assert_eq!(read(&mut dbs, 7), record(1, 7));
    let stats = dbs.compression_stats();
    assert!(stats.stored_bytes * 3 < stats.plain_bytes, "{stats:?}");

    drop(dbs[0].take_all());
    assert_eq!(dbs.compression_stats().dictionaries, 1);
    dbs.forget_dictionary_if_empty();
    assert_eq!(dbs.compression_stats(), CompressionStats::default());
}

#[test]
fn a_flush_discards_the_training_that_is_running() {
    let mut dbs = filled(|number| record(1, number));
    while dbs.compress_idle() != Swept::AwaitsTraining {}
    let training = dbs.take_training().unwrap();
    drop(dbs[0].take_all());
    dbs.forget_dictionary_if_empty();
    assert!(!dbs.finish_training(training.run()));
    assert_eq!(dbs.compression_stats(), CompressionStats::default());
}

#[test]
fn a_search_in_one_database_leaves_the_others_alone_and_lowers_its_size() {
    let mut dbs = filled(|number| record(1, number));
    dbs[0].set_limit(Some(0));
    while !dbs[0].measure(1000) {}
    dbs[1].set_string(b"other", &record(1, 0), Ttl::Clear);
    let before = dbs[0].excess();
    while dbs.compress_for_room(Some(0)) != Swept::Finished {
        dbs.train_here();
    }
    let followed = dbs[0].excess();
    while !dbs[0].measure(1000) {}
    assert!(followed * 2 < before && followed == dbs[0].excess());
    assert_eq!(dbs.compression_stats().values, KEYS);
}

fn with_each_form() -> Databases {
    let (mut dbs, mut rng) = (Databases::new(1, Layout::ByHash, 1), Rng::new(1));
    dbs.set_compression(Compression::Always);
    dbs[0].set_string(b"embstr", b"short", Ttl::At(i64::MAX));
    dbs[0].set_string(b"long", &[b'x'; 60_000], Ttl::Clear);
    let json = Json::parse(&record(1, 1)).unwrap();
    dbs[0].insert(b"json", Value::Json(json), None);
    for (name, length) in [(b"packed", 10), (b"tabled", 100)] {
        let hash = dbs[0].get_or_create::<Hash>(name).unwrap();
        for field in 0..20 {
            hash.set(
                &[field],
                &vec![field; length],
                &Thresholds::default(),
                &mut rng,
            );
        }
    }
    dbs
}

/// Returns all that a client can see of each key.
fn describe(dbs: &mut Databases) -> Vec<String> {
    let describe = |key: &str| {
        let (db, key, mut dump) = (&mut dbs[0], key.as_bytes(), Vec::new());
        let metadata = (db.kind(key), db.expire_at(key), db.string_encoding(key));
        let value = db.peek(key).unwrap();
        rdb::dump(value, rdb::Compression::None, &mut dump);
        format!("{metadata:?} {:?} {dump:?}", value.encoding())
    };
    Vec::from(["embstr", "long", "json", "packed", "tabled"].map(describe))
}

#[test]
fn each_form_comes_back_unchanged_from_memory_and_from_the_tier() {
    let mut dbs = with_each_form();
    let expected = describe(&mut dbs);
    dbs.compress_everything();
    assert_eq!(describe(&mut dbs), expected);
    assert_eq!(dbs.compression_stats().values, expected.len());

    let dir = std::env::temp_dir().join(format!("almandine-compressed-{}", std::process::id()));
    let tier = Tier::create(&dir, Size::Bytes(64 << 20)).unwrap();
    dbs[0].force_spill_all(&tier);
    tier.flush();
    assert!(tier.counters.live.get() < 5000);
    // Only the tier has the dictionary now.
    dbs.set_compression(Compression::Off);
    assert_eq!(dbs.compression_stats().values, 0);
    assert_eq!(describe(&mut dbs), expected);
    std::fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_snapshot_has_the_same_bytes_as_that_of_plain_values() {
    let save = |dbs: &mut Databases| {
        let encoder = RdbKeyEncoder::new(rdb::Compression::None, SaveUsage::No);
        dbs[0].start_snapshot(0, Box::new(encoder), 1 << 20);
        dbs[0].delete(b"json");
        dbs[0].set_string(b"long", b"replaced", Ttl::Clear);
        while !dbs[0].advance_snapshot(1000) {}
        dbs[0].snapshot.take_saved()
    };
    let mut dbs = with_each_form();
    dbs.compress_everything();
    let saved = save(&mut dbs);
    assert!(saved.len() > 60_000);
    assert_eq!(saved, save(&mut with_each_form()));
}

#[test]
fn the_estimate_is_near_the_real_saving() {
    let mut dbs = filled(|number| record(1, number));
    let mut estimate = Estimate::default();
    (0..KEYS).for_each(|number| estimate.add(dbs[0].view(&key(number)).unwrap()));
    compress_all(&mut dbs);
    let stats = dbs.compression_stats();
    let real = (stats.saved_bytes() + stats.dictionary_bytes) as u64;
    assert!(estimate.saved_bytes().abs_diff(real) < real / 20);
}
