//! The seed of the randomized tests.

use std::time::SystemTime;

/// Returns and prints `TEST_SEED`, or else a fresh seed.
///
/// # Panics
/// If the variable is not a number.
pub fn seed() -> u64 {
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs();
    let seed =
        std::env::var("TEST_SEED").map_or(now, |it| it.parse().expect("TEST_SEED is a number"));
    eprintln!("TEST_SEED={seed}");
    seed
}
