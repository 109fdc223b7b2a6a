//! `maintenance`: restarts, a failover and a new replica with a production-sized dataset.

use std::process::ExitCode;

use almandine_tests::maintenance::{self, Options};
use clap::Args;

use super::Failure;

/// Maintains a large replication group under continuous writes
///
/// It restarts a replica, kills the primary, brings it back, adds a replica, and restarts every node. It fails if
/// durable mode loses a write, a restart costs a full resync, a write waits for more than a second, or the primary's
/// resident memory grows by 15 %. The default size needs about 8 GB of memory.
#[derive(Args)]
pub(super) struct Maintenance {
    #[arg(long, default_value_t = 10_000_000)]
    keys: usize,
    #[arg(long, value_delimiter = ',', default_value = "async,durable")]
    ack_modes: Vec<String>,
    #[arg(long, default_value_t = 4)]
    keys_per_write: usize,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub(super) fn run(args: Maintenance) -> Result<ExitCode, Failure> {
    let Maintenance {
        keys,
        ack_modes,
        keys_per_write,
        seed,
    } = args;
    let mut failures = Vec::new();
    for ack_mode in ack_modes {
        eprintln!("ack-mode {ack_mode}, {keys} keys, seed {seed}");
        let report = maintenance::run(
            &Options {
                keys,
                ack_mode,
                keys_per_write,
                seed,
            },
            |line| eprintln!("{line}"),
        );
        failures.extend(report.violations.into_iter().chain(report.overruns));
    }
    match failures.is_empty() {
        true => Ok(ExitCode::SUCCESS),
        false => Err(format!("FAILED:\n{}", failures.join("\n"))),
    }
}
