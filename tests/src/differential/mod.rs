//! Differential testing: sends random commands to Almandine and a reference server (the peer). Any difference is a bug
//! unless [`tolerated`] lists it.
//!
//! ```text
//!   rules/*.rules   command syntax, one rule per line
//!   grammar.rs      the rule language
//!   atoms.rs        argument kinds and the small keyspace
//!   values.rs       non-key arguments
//!   generate.rs     rules and RNG -> commands
//!   mode.rs         whether Almandine is standalone or the primary of two replicas
//!   side.rs         one server and its connections
//!   runner.rs       runs batches on both servers; transactions, SPOP, scans
//!   difference.rs   kinds of differences and their display
//!   compare.rs      reply equivalence
//!   state.rs        keyspace dumps
//!   tolerated/      known, accepted differences
//!   shrink.rs       minimizes a failing command sequence
//!   events.rs       normalizes the reference server's keyspace events
//!   access.rs       compares ACL decisions for random users
//!   forbidden.rs    checks that random commands cannot reach keys that ACLs deny
//!   scenario/       several connections, expiry, replicas and limits, one step at a time
//! ```
//!
//! Keyspace events and pub/sub messages are compared as well as replies. A run consists of rounds; each starts with
//! empty servers and new connections and depends only on its seed. Nothing expires during a run, because all times are
//! in the past or far in the future.
//!
//! Replies are compared in RESP2 and RESP3, and all keys after every 1,000 commands. A round has 20,000 commands, and
//! uses the run's seed plus its number, so it can be repeated alone. `suites/commands/differential.rs` also runs a
//! fixed list of rounds; add one when it finds a bug that random seeds would rarely hit again.
//!
//! **A new command** needs a line in `rules/<group>.rules`, or a reason in `EXCLUDED` in `generate.rs`. `grammar.rs`
//! describes the rule language, and `atoms.rs` and `values.rs` the argument kinds. **An acceptable difference** needs
//! an entry in `tolerated/` with the reason and the versions. Add one only if Redis 8.10 agrees with Almandine or the
//! reply is unspecified.
//!
//! **Scenarios** cover several connections, expiry, a replica and limits. They run one step at a time on Almandine and
//! the newest installed Redis, and every outcome must match. `scenario/mod.rs` describes the steps. The files in
//! `data/scenarios` are listed in `suites/commands/differential.rs`, and one more scenario is generated from the seed:
//! `cargo test --test suites -- --ignored scenario`.

pub mod access;
mod atoms;
mod compare;
mod difference;
mod events;
pub mod forbidden;
mod generate;
mod grammar;
mod mode;
mod runner;
pub mod scenario;
mod shrink;
mod side;
mod state;
pub mod tolerated;
mod values;

use std::fmt;

use self::difference::{Difference, Divergence, truncate};
use self::generate::{Generator, SUBSCRIBER, Step};
pub use self::mode::Mode;
use self::runner::{BATCH_STEPS, Runner};
use crate::process::{Identity, Server, StartError};
use crate::resp::Protocol;
use crate::transcript::words::join;

pub const COMMANDS_PER_ROUND: usize = 20_000;
/// Commands between keyspace comparisons.
const STATE_CHECK_INTERVAL: usize = 1_000;

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// How Almandine is deployed.
    pub mode: Mode,
    /// The first round's seed, incremented for each later round.
    pub seed: u64,
    /// Total number of commands.
    pub commands: usize,
    /// The run stops after this many distinct differences.
    pub findings_max: usize,
}

/// The results of a run.
#[derive(Debug)]
pub struct Report {
    mode: Mode,
    /// The reference server.
    pub peer: Identity,
    /// Number of commands run.
    pub commands: usize,
    pub findings: Vec<Finding>,
}

#[derive(Debug)]
pub struct Finding {
    mode: Mode,
    /// The round's seed.
    pub seed: u64,
    /// Commands run in that round up to the difference.
    pub commands: usize,
    steps: Vec<Step>,
    difference: Difference,
    /// Whether replaying the commands reproduced the difference.
    reproduces: bool,
}

/// Returns endless random commands that read and change keys.
pub fn random_data_commands(seed: u64) -> impl Iterator<Item = Vec<Vec<u8>>> {
    let mut generator = Generator::all_data(seed);
    let steps = std::iter::repeat_with(move || generator.next()).flatten();
    steps.map(|step| step.request)
}

/// Runs `plan` against Almandine and `peer`.
pub fn run(plan: &Plan, peer: Server) -> Result<Report, StartError> {
    let listener = Protocol::BOTH[(plan.seed % 2) as usize];
    let mut runner = Runner::start(plan.mode, peer, listener)?;
    let mut report = Report {
        mode: plan.mode,
        peer: runner.peer.clone(),
        commands: 0,
        findings: Vec::new(),
    };
    let mut seed = plan.seed;
    while report.commands < plan.commands && report.findings.len() < plan.findings_max {
        let length = COMMANDS_PER_ROUND.min(plan.commands - report.commands);
        run_round(&mut runner, seed, length, &mut report)?;
        seed = seed.wrapping_add(1);
    }
    Ok(report)
}

/// Runs one round, stopping at the first difference.
fn run_round(
    runner: &mut Runner,
    seed: u64,
    length: usize,
    report: &mut Report,
) -> Result<(), StartError> {
    runner.reset()?;
    let mut generator = Generator::new(seed, &runner.peer);
    let mut history: Vec<Step> = Vec::new();
    while history.len() < length {
        let done = history.len();
        while history.len() < length.min(done + STATE_CHECK_INTERVAL) {
            history.extend(generator.next());
        }
        let result = runner.run(&history[done..], BATCH_STEPS);
        let result = result.and_then(|()| {
            let steps = history.len() - done;
            let compared = runner.compare_state();
            compared.map_err(|difference| Divergence {
                steps,
                difference: Box::new(difference),
            })
        });
        if let Err(found) = result {
            history.truncate(done + found.steps);
            report.commands += history.len();
            if matches!(*found.difference, Difference::Tolerated) {
                return Ok(());
            }
            return record_finding(runner, seed, &history, *found.difference, report);
        }
    }
    report.commands += history.len();
    Ok(())
}

fn record_finding(
    runner: &mut Runner,
    seed: u64,
    history: &[Step],
    difference: Difference,
    report: &mut Report,
) -> Result<(), StartError> {
    let shrunk = shrink::shrink(runner, history, &difference)?;
    let reproduces = shrunk.is_some();
    let (steps, difference) = shrunk.unwrap_or_else(|| {
        let last = history.len().saturating_sub(64);
        (history[last..].to_vec(), difference)
    });
    let finding = Finding {
        mode: report.mode,
        seed,
        commands: history.len(),
        steps,
        difference,
        reproduces,
    };
    if !report
        .findings
        .iter()
        .any(|known| known.kind() == finding.kind())
    {
        report.findings.push(finding);
    }
    Ok(())
}

/// An endless stream of random requests on all data types, including transactions, for generating load.
pub struct Requests {
    generator: Generator,
    pending: std::collections::VecDeque<Vec<Vec<u8>>>,
}

impl Requests {
    /// Creates a deterministic stream of commands that `peer` supports.
    pub fn new(seed: u64, peer: &Identity) -> Requests {
        Requests {
            generator: Generator::data_only(seed, peer),
            pending: std::collections::VecDeque::new(),
        }
    }
}

impl Iterator for Requests {
    type Item = Vec<Vec<u8>>;

    fn next(&mut self) -> Option<Vec<Vec<u8>>> {
        while self.pending.is_empty() {
            let steps = self.generator.next().into_iter();
            // Skip blocking commands. Also skip MSETEX: with two expiry options, Valkey propagates a command that its
            // replicas reject.
            let usable = steps.filter(|step| {
                let name = step.name();
                !name.starts_with('B') && name != "MSETEX"
            });
            self.pending.extend(usable.map(|step| step.request));
        }
        self.pending.pop_front()
    }
}

impl Finding {
    /// Returns a key for deduplicating findings that probably share a cause.
    fn kind(&self) -> (String, String) {
        let last = self.steps.last().map(Step::name).unwrap_or_default();
        (self.difference.signature(), last)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reproduces = match self.reproduces {
            true => "these commands reproduce it",
            false => "a replay did not reproduce it; the last commands were",
        };
        writeln!(
            f,
            "seed {}, command {}: {reproduces}",
            self.seed, self.commands
        )?;
        for step in &self.steps {
            let client = match step.client {
                SUBSCRIBER => "listener".to_owned(),
                number => format!("RESP{}", Protocol::BOTH[number % 2].number()),
            };
            writeln!(f, "  {client}> {}", truncate(&join(&step.request)))?;
        }
        write!(f, "{}", self.difference)?;
        let mode = match self.mode {
            Mode::Standalone => "",
            Mode::Compressed => " --compress",
            Mode::Group => " --group",
        };
        writeln!(
            f,
            "to repeat: cargo run -p almandine-tests -- differential --seed {} --commands {}{mode}",
            self.seed, self.commands
        )
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for finding in &self.findings {
            writeln!(f, "{finding}")?;
        }
        write!(
            f,
            "{} commands compared with {}, {} differences",
            self.commands,
            self.peer,
            self.findings.len()
        )
    }
}
