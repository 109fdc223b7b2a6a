//! Golden RDB files with bit flips, truncation and bogus lengths either load or fail, without a panic and in bounded
//! memory.

use std::fs;
use std::path::Path;

use almandine_storage::Rng;
use almandine_storage::formats::rdb::Verify;
use almandine_tests::contents::read_file;

use crate::allocations::peak_of;

/// Compressed strings become at most 88 times as long, everything else a few times.
const EXPANSION_MAX: usize = 100;
/// Bytes that the reader may preallocate for a string.
const PREALLOCATION_MAX: usize = 1 << 20;
/// Damaged copies of each file; the fuzz target `snapshots` tries millions.
const ROUNDS: usize = 1_000;

/// Returns whether the file loads, and the peak memory used.
fn read(bytes: &[u8]) -> (bool, usize) {
    let mut is_read = false;
    let peak = peak_of(|| is_read = read_file(bytes, Verify::No).is_ok());
    (is_read, peak.unsigned_abs())
}

#[test]
fn damaged_files_are_handled_in_bounded_memory() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/golden/rdb");
    for entry in fs::read_dir(dir).expect("the golden files") {
        let path = entry.expect("a golden file").path();
        let good = fs::read(&path).expect("a golden file");
        let seed = 1 + good.len() as u64;
        let (mut rng, mut loaded) = (Rng::new(seed), 0);
        assert!(read(&good).0, "{}", path.display());
        for round in 0..ROUNDS {
            let mut bad = good.clone();
            let at = 9 + rng.below(bad.len() - 9);
            match round % 4 {
                0 => bad.truncate(at),
                1 => bad[at] ^= 1 << rng.below(8),
                2 => bad[at] = rng.bits() as u8,
                // Overwrite with a bogus 32- or 64-bit length.
                _ => {
                    let length = [
                        0x80 | rng.below(2) as u8,
                        rng.bits() as u8,
                        rng.bits() as u8,
                    ];
                    let end = bad.len().min(at + length.len());
                    bad[at..end].copy_from_slice(&length[..end - at]);
                }
            }
            let (is_read, memory) = read(&bad);
            loaded += usize::from(is_read);
            let label = format!("{} seed {seed} round {round}", path.display());
            assert!(
                memory < PREALLOCATION_MAX + good.len() * EXPANSION_MAX,
                "{memory} bytes: {label}"
            );
            assert!(
                !is_read || round % 4 != 0,
                "a truncated file was loaded: {label}"
            );
        }
        assert!(
            loaded > ROUNDS / 10,
            "bit flips in string data should load, but only {loaded} files did"
        );
    }
}
