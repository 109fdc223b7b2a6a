//! `maintenance`: restarts, a failover and a new replica with a production-sized dataset.

use std::process::ExitCode;

use almandine_tests::flags::Flags;
use almandine_tests::maintenance::{self, Options};

use super::Failure;

pub(super) const HELP: &str = "\
maintenance [--keys 10000000] [--ack-modes async,durable] [--keys-per-write 4] [--seed 1]
    Under continuous writes to a replication group: restarts a replica, kills the primary, brings it back, adds a replica, and
    restarts every node. Fails if durable mode loses a write, a restart costs a full resync, a write waits for more than a
    second, or the primary's resident memory grows by 15 %.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let (keys, seed) = (flags.value("keys", 10_000_000)?, flags.value("seed", 1)?);
    let keys_per_write = flags.value("keys-per-write", 4)?;
    let ack_modes: Vec<String> = flags.list("ack-modes", "async,durable")?;
    flags.finish()?;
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
