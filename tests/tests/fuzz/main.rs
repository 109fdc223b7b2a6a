//! Seeded fuzz tests for the parsers of untrusted input.
//!
//! Each input has a separate seed. `FUZZ_INPUTS` sets the number of inputs per target, and `TEST_SEED` the first seed,
//! to reproduce a failure. Command arguments are fuzzed next to their handlers, in `node`.
//!
//! ```text
//!   allocations.rs   per-thread allocation counts
//!   aof.rs           AOFs and their manifests
//!   configs.rs       configuration files
//!   forwarding.rs    the messages and receipts of the endpoint
//!   frames.rs        authenticated cluster bus frames
//!   json.rs          JSON text, paths and CBOR; edits against a model; memory usage
//!   lengths.rs       length fields that exceed the input
//!   patterns.rs      glob patterns: against a reference matcher, and their running time
//!   requests.rs      requests split at every byte; inline commands against a reference parser
//!   sketches.rs      filters and sketches: damaged payloads and headers, and their accuracy
//!   snapshots.rs     damaged RDB files
//!   streams.rs       the replication stream
//!   users.rs         ACL files
//! ```
//!
//! In the coverage-guided targets that `tests/fuzz/run` starts, a parser may hold 1 MiB plus ten times the size of its
//! input. Compressed RDB strings count at their uncompressed length, because valid LZF expands up to 88 times. One kind
//! of valid input is known to exceed the bound: a sorted set with tens of thousands of members of up to three bytes
//! takes up to 17 times its size.

mod allocations;
mod aof;
mod configs;
mod forwarding;
mod frames;
mod json;
mod lengths;
mod patterns;
mod requests;
mod sketches;
mod snapshots;
mod streams;
mod users;

use almandine_storage::Rng;

/// Returns the seeds to run: `default_count` of them, unless `FUZZ_INPUTS` is set.
fn inputs(default_count: u64) -> impl Iterator<Item = u64> {
    let number = |name: &str, default: u64| match std::env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{name} is not a number: {text}")),
        Err(_) => default,
    };
    let first = number("TEST_SEED", 1000);
    first..first + number("FUZZ_INPUTS", default_count)
}

/// Generates the random choices for one input.
struct FuzzRng(Rng);

impl FuzzRng {
    fn new(seed: u64) -> FuzzRng {
        FuzzRng(Rng::new(seed))
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound)
    }

    fn one_of<'a, T: ?Sized>(&mut self, choices: &[&'a T]) -> &'a T {
        choices[self.below(choices.len())]
    }

    /// Returns fewer than `bound` bytes drawn from `alphabet`.
    fn word(&mut self, alphabet: &[u8], bound: usize) -> Vec<u8> {
        let length = self.below(bound);
        (0..length)
            .map(|_| alphabet[self.below(alphabet.len())])
            .collect()
    }

    fn bytes(&mut self, bound: usize) -> Vec<u8> {
        let length = self.below(bound);
        (0..length).map(|_| self.below(256) as u8).collect()
    }
}
