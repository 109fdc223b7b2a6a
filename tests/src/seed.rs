//! The seed of the randomized tests.

/// Fixed, so that a test passes or fails for everyone alike. `.ci/explore` tries other seeds.
const DEFAULT_SEED: u64 = 1000;

/// Returns and prints `TEST_SEED`, or else the default.
///
/// # Panics
/// If the variable is not a number.
pub fn seed() -> u64 {
    let seed = std::env::var("TEST_SEED").map_or(DEFAULT_SEED, |it| {
        it.parse().expect("TEST_SEED is a number")
    });
    eprintln!("TEST_SEED={seed}");
    seed
}
