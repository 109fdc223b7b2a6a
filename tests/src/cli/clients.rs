//! `clients`: measures how long client libraries cannot write after a fault.

use std::path::PathBuf;
use std::process::ExitCode;

use almandine_tests::clients::{Fault, Library, Mode, Plan, Servers, run_plan};
use almandine_tests::process::Server;
use clap::Args;

use super::Failure;

/// Runs a writer for each client library through faults, and reports write gaps and lost writes
///
/// `CLIENT_DEFAULTS=1` selects the libraries' default settings.
#[derive(Args)]
pub(super) struct Clients {
    /// `group`, `cluster` or `standalone`
    #[arg(long, default_value = "group")]
    mode: Mode,
    /// How often each fault is injected
    #[arg(long, default_value_t = 20)]
    times: usize,
    /// The default is all that the mode has: killed, switched, frozen, migrated
    #[arg(long, value_delimiter = ',')]
    faults: Option<Vec<Fault>>,
    /// The default is go-redis, rueidis, asynq, jedis, lettuce, redisson and spring. A group also takes redis-py,
    /// redis-py-asyncio, ioredis, node-redis, redis-rs and celery
    #[arg(long, value_delimiter = ',')]
    programs: Option<Vec<Library>>,
    /// Compares a group with three of these servers and three Sentinels; may be repeated. Such a run can fail, because
    /// node-redis does not always recover from a frozen primary that the Sentinels still consider alive
    #[arg(long)]
    peer: Vec<PathBuf>,
    /// Adds a run in which clients know only the Sentinel port of a witness
    #[arg(long)]
    witness: bool,
}

pub(super) fn run(args: Clients) -> Result<ExitCode, Failure> {
    let mode = args.mode;
    let faults = args.faults.unwrap_or_else(|| mode.faults().to_vec());
    let libraries = args
        .programs
        .unwrap_or_else(|| Library::GO_AND_JAVA.to_vec());
    let witness = args
        .witness
        .then(|| Servers::OursWithWitness(mode.durable_args()));
    let references = args.peer.into_iter().map(Server::at).map(Servers::Sentinel);
    for servers in references
        .chain([Servers::Ours(mode.durable_args())])
        .chain(witness)
    {
        eprintln!("{servers:?}");
        let plan = Plan {
            mode,
            servers,
            libraries: libraries.clone(),
            faults: faults.clone(),
            times: args.times,
        };
        let report = run_plan(&plan, |line| eprintln!("{line}"))?;
        eprintln!("{report}");
        if report.lost > 0 && !matches!(plan.servers, Servers::Sentinel(_)) {
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(ExitCode::SUCCESS)
}
