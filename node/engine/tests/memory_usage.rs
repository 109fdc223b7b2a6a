//! Checks that MEMORY USAGE matches what the allocator counts.

use std::alloc::System;

use almandine_resources::memory::{Counting, used};
use almandine_storage::types::list::End;
use almandine_storage::{Db, Hash, Layout, List, Rng, Set, Thresholds, Ttl, Zset};

#[global_allocator]
static ALLOCATOR: Counting<System> = Counting(System);

/// Asserts that the size reported for the key `key` equals the bytes that `make` allocates.
#[track_caller]
fn check(label: &str, make: impl FnOnce(&mut Db)) {
    let mut db = Db::new(Layout::ByHash, 1);
    let (table, before) = (db.tables.memory(), used());
    make(&mut db);
    let allocated = used() - before - (db.tables.memory() - table);
    // As with SAMPLES 0, all elements are measured.
    let details = db.details(b"key", 0).expect("key exists");
    assert_eq!(details.entry_size + details.heap_size, allocated, "{label}");
    // MEMORY USAGE also counts the hash table's pointer to the entry.
    assert_eq!(details.memory(), allocated + size_of::<usize>(), "{label}");
}

/// Runs without the test harness, whose threads would allocate concurrently.
fn main() {
    for length in (0..100).chain([1279, 1280, 1281, 5000, 100_000]) {
        let text = vec![b'x'; length];
        check("string", |db| db.set_string(b"key", &text, Ttl::Clear));
        check("timed", |db| db.set_string(b"key", &text, Ttl::At(1 << 50)));
        check("edited", |db| {
            let edit = |bytes: &mut Vec<u8>| bytes.extend_from_slice(&text);
            db.edit_string(b"key", edit, |_| true)
                .expect("key is a string");
        });
    }
    check("int", |db| db.set_int(b"key", 123_456));
    let thresholds = Thresholds::default();
    for count in [1, 2, 10, 100, 129, 513, 3000] {
        let names: Vec<String> = (0..count)
            .map(|n| format!("{n}{}", "m".repeat(n % 90)))
            .collect();
        let mut rng = Rng::new(1);
        check("list", |db| {
            let list = db.get_or_create::<List>(b"key").expect("key is a list");
            for name in &names {
                list.push(End::Right, name.as_bytes(), &thresholds);
            }
        });
        check("set", |db| {
            let set = db.get_or_create::<Set>(b"key").expect("key is a set");
            for name in &names {
                set.add(name.as_bytes(), &thresholds, &mut rng);
            }
        });
        check("intset", |db| {
            let set = db.get_or_create::<Set>(b"key").expect("key is a set");
            for n in 0..count {
                set.add((n * 70_000).to_string().as_bytes(), &thresholds, &mut rng);
            }
        });
        check("hash", |db| {
            let hash = db.get_or_create::<Hash>(b"key").expect("key is a hash");
            for name in &names {
                hash.set(name.as_bytes(), name.as_bytes(), &thresholds, &mut rng);
            }
        });
        check("sorted set", |db| {
            let zset = db
                .get_or_create::<Zset>(b"key")
                .expect("key is a sorted set");
            for (n, name) in names.iter().enumerate() {
                zset.set(name.as_bytes(), n as f64 / 8.0, &thresholds, &mut rng);
            }
        });
    }
    sampling_is_exact_for_uniform_fields();
}

fn sampling_is_exact_for_uniform_fields() {
    let (thresholds, mut rng) = (Thresholds::default(), Rng::new(1));
    let mut db = Db::new(Layout::ByHash, 1);
    let hash = db.get_or_create::<Hash>(b"key").expect("key is a hash");
    for n in 0..2000 {
        hash.set(
            format!("field {n:04}").as_bytes(),
            b"value",
            &thresholds,
            &mut rng,
        );
    }
    let exact = db.details(b"key", 0).map(|details| details.memory());
    for samples in [1, 5, 2000, usize::MAX] {
        let sampled = db.details(b"key", samples).map(|details| details.memory());
        assert_eq!(sampled, exact, "{samples}");
    }
}
