//! Measures the cost of one hash table per slot: `cargo bench -p almandine-storage --bench slots`.
//!
//! Reports nanoseconds per GET and SET of a random key, prefetched as the server does within a pipeline. Results are
//! medians of interleaved rounds.

use std::io::{self, Write};
use std::time::Instant;

use almandine_cluster::slot::Slot;
use almandine_storage::{Access, Databases, Db, Layout, Rng, Ttl};

const KEYS: usize = 1_000_000;
const REQUESTS: usize = 400_000;
const ROUNDS: usize = 15;
const VALUE: &[u8] = &[b'v'; 16];
/// How many requests ahead the server prefetches buckets, entries and chained buckets.
const PREFETCH_DISTANCES: [usize; 3] = [16, 8, 4];

#[derive(Debug, Clone, Copy)]
enum Op {
    Get,
    Set,
}

fn main() -> io::Result<()> {
    let mut out = io::stdout();
    let by_slot = Layout::BySlot(|key| Slot::of(key).into());
    let mut keyspaces = Vec::new();
    for (name, layout) in [("one table", Layout::ByHash), ("by slot", by_slot)] {
        let mut dbs = Databases::new(1, layout, 1);
        dbs.set_now(1, Access::default());
        let start = Instant::now();
        (0..KEYS).for_each(|n| dbs[0].set_string(&key(n), VALUE, Ttl::Clear));
        let insert_ns = start.elapsed().as_nanos() as f64 / KEYS as f64;
        let table = dbs[0].tables.memory() as f64 / KEYS as f64;
        writeln!(
            out,
            "{name:9} {insert_ns:6.1} ns per insert, {table:.1} bytes of table memory per key"
        )?;
        keyspaces.push(dbs);
    }
    for op in [Op::Get, Op::Set] {
        for pipeline in [1, 16, 64] {
            let mut samples = [const { Vec::new() }; 2];
            for round in 0..ROUNDS {
                for (dbs, samples) in keyspaces.iter_mut().zip(&mut samples) {
                    samples.push(measure(&mut dbs[0], op, pipeline, round as u64));
                }
            }
            let [single, by_slot] = samples.map(|mut samples| {
                samples.sort_by(f64::total_cmp);
                samples[ROUNDS / 2]
            });
            let (overhead, ratio) = (by_slot - single, by_slot / single);
            writeln!(
                out,
                "{op:?} at pipeline {pipeline:2}: one table {single:6.1} ns, by slot {by_slot:6.1} ns: {overhead:+.1} ns, {ratio:.2}x"
            )?;
        }
    }
    Ok(())
}

fn key(n: usize) -> Vec<u8> {
    format!("key:{n:012}").into_bytes()
}

/// Returns nanoseconds per request.
fn measure(db: &mut Db, op: Op, pipeline: usize, seed: u64) -> f64 {
    let mut rng = Rng::new(seed);
    let keys: Vec<u8> = (0..REQUESTS).flat_map(|_| key(rng.below(KEYS))).collect();
    let keys: Vec<&[u8]> = keys.chunks(16).collect();
    let start = Instant::now();
    for batch in keys.chunks(pipeline) {
        run(db, op, batch);
    }
    start.elapsed().as_nanos() as f64 / REQUESTS as f64
}

fn run(db: &mut Db, op: Op, batch: &[&[u8]]) {
    let (mut hashes, mut prefetched) = ([None; PREFETCH_DISTANCES[0]], [0; 3]);
    let window = hashes.len();
    for (i, key) in batch.iter().enumerate() {
        let ends = PREFETCH_DISTANCES.map(|ahead| batch.len().min(i + ahead));
        let is_single = batch.len() == 1;
        while !is_single && prefetched[0] < ends[0] {
            let hash = db.tables.hash(batch[prefetched[0]]);
            db.tables.prefetch_bucket(hash);
            hashes[prefetched[0] % window] = Some(hash);
            prefetched[0] += 1;
        }
        while !is_single && prefetched[1] < ends[1] {
            let hash = &mut hashes[prefetched[1] % window];
            *hash = hash.filter(|hash| db.tables.prefetch_entry(*hash));
            prefetched[1] += 1;
        }
        while !is_single && prefetched[2] < ends[2] {
            if let Some(hash) = hashes[prefetched[2] % window] {
                db.tables.prefetch_chained(hash);
            }
            prefetched[2] += 1;
        }
        match op {
            Op::Get => assert!(db.string(key).is_ok_and(|value| value.is_some())),
            Op::Set => db.set_string(key, VALUE, Ttl::Clear),
        }
    }
}
