//! `cuts`: interrupts full resyncs.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use almandine_tests::flags::Flags;
use almandine_tests::process::Server;
use almandine_tests::resync_faults::{Plan, run as run_plan};

use super::Failure;

pub(super) const HELP: &str = "\
cuts [--peer /path/to/redis-server] [--times 100] [--seed N]
    Has our node follow a server of others through links that break after random numbers of bytes, and looks whether it has
    the data it had or all of the primary's, in memory and, started again, in its append-only file.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let time = SystemTime::now().duration_since(UNIX_EPOCH);
    let peer = flags.optional::<String>("peer")?.map(Server::at);
    let plan = Plan {
        peer: peer
            .or_else(Server::redis)
            .ok_or("redis-server is not installed; pass --peer")?,
        times: flags.value("times", 100)?,
        seed: flags.value("seed", time.map_or(0, |time| time.as_secs()))?,
    };
    flags.finish()?;
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
