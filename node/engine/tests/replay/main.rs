//! Replaying the journal gives the primary's data, whatever the clock, the hash seeds and the parameters of the copy.
//!
//! `REPLAY_COMMANDS` sets the number of generated requests, and `TEST_SEED` the seed of the first sequence.

mod cases;
mod cluster;
mod generator;
mod node;
mod sequence;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use almandine_catalog::Flags;
use almandine_catalog::params::Params;
use almandine_engine::commands::table;
use almandine_storage::Rng;

use self::generator::Rules;
use self::node::{Scratch, TestNode};
use self::sequence::{Coverage, REQUESTS_PER_SEQUENCE, Sequence};

/// Requests between comparisons. A later write may hide a difference.
const COMPARISON_INTERVAL: usize = 4;

/// Returns the seeds for this fraction of the requests.
fn seeds(divisor: u64) -> Range<u64> {
    let number =
        |name, default| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let first = number("TEST_SEED", 1000);
    let count =
        number("REPLAY_COMMANDS", 500_000_u64).div_ceil(divisor * REQUESTS_PER_SEQUENCE as u64);
    eprintln!("{count} sequences from seed {first}");
    first..first + count
}

#[test]
fn every_writing_command_replays_to_the_same_data() {
    let rules = Rules::load();
    let dir = Scratch::new("generated");
    let mut coverage = Coverage::default();
    for seed in seeds(1) {
        let mut check = |interval| {
            let mut sequence = Sequence::new(seed, &rules, &dir);
            let result = catch_unwind(AssertUnwindSafe(|| sequence.check(interval, &mut coverage)));
            (
                result.unwrap_or_else(|_| Err("a panic".to_owned())),
                sequence,
            )
        };
        let (result, sequence) = check(COMPARISON_INTERVAL);
        if let Err(difference) = result {
            let history = sequence.into_steps();
            // The repetition stops at the request that is to blame, unless the order of a std map decides.
            let (difference, history) = match check(1) {
                (Err(difference), sequence) => (difference, sequence.into_steps()),
                (Ok(()), _) => (difference, history),
            };
            panic!("{history}seed {seed}: {difference}");
        }
    }
    let untested = table::index().ids().map(table::entry).filter(|command| {
        command
            .flags
            .intersects(Flags::WRITE | Flags::MAY_REPLICATE)
            && !command.flags.contains(Flags::PUBSUB)
            && command.has_handler()
            && !coverage.writers.contains(command.name)
    });
    let untested = Vec::from_iter(untested.map(|command| command.name));
    assert!(
        untested.is_empty(),
        "no rule in commands.rules has made these commands write: {untested:?}"
    );
    assert!(coverage.cold_steps > 0, "no value was cold");
    eprintln!("{} commands have written", coverage.writers.len());
}

/// Leaving out writes makes later ones meet other data, as in a file of a release whose replay could differ.
#[test]
fn an_aof_loads_whatever_data_its_commands_meet() {
    let rules = Rules::load();
    let dir = Scratch::new("conflicts");
    let mut files_with_conflicts = 0;
    let mut refusals = Vec::new();
    for seed in seeds(4) {
        let mut sequence = Sequence::new(seed, &rules, &dir);
        let mut rng = Rng::new(!seed);
        let mut aof = Vec::new();
        for _ in 0..REQUESTS_PER_SEQUENCE {
            let journal = sequence.step(&mut Coverage::default());
            // Definitions and the selected database never depended on keys.
            let text = String::from_utf8_lossy(&journal).replace("FT.SUG", "SUG");
            if rng.below(5) > 0
                || ["FUNCTION", "FT.", "FLUSH", "SELECT"]
                    .iter()
                    .any(|word| text.contains(word))
            {
                aof.extend(journal);
            }
        }
        let loaded = TestNode::new(Params::default(), seed).load(&dir, b"", &aof);
        refusals.extend(loaded.err().map(|error| format!("seed {seed}: {error}")));
        files_with_conflicts += usize::from(dir.take_skipped().is_some());
    }
    assert!(refusals.is_empty(), "{}", refusals.join("\n"));
    assert!(files_with_conflicts > 0);
}
