//! `clients`: measures how long client libraries cannot write after a fault.

use std::process::ExitCode;

use almandine_tests::clients::{Fault, Library, Mode, Plan, Servers, run_plan};
use almandine_tests::flags::Flags;
use almandine_tests::process::Server;

use super::Failure;

pub(super) const HELP: &str = "\
clients [--mode group|cluster|standalone] [--times 20] [--faults killed,switched,frozen,migrated]
    [--programs go-redis,rueidis,asynq,jedis,lettuce,redisson,spring] [--peer /path/to/redis-server]... [--witness]
    Runs a writer for each client library, injects each fault --times times, and reports write gaps and lost writes.
    A group also takes the programs redis-py, redis-py-asyncio, ioredis, node-redis, redis-rs and celery, and is
    compared with three --peer servers with three Sentinels. Set CLIENT_DEFAULTS=1 for the libraries' default settings.
    --witness adds a run in which clients know only the Sentinel port of a witness.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &["witness"])?;
    let mode = flags.value("mode", Mode::Group)?;
    let times = flags.value("times", 20)?;
    let redis_servers: Vec<Server> = flags.all("peer").into_iter().map(Server::at).collect();
    let all_faults: Vec<&str> = mode.faults().iter().map(|it| it.name()).collect();
    let faults: Vec<Fault> = flags.list("faults", &all_faults.join(","))?;
    let libraries: Vec<Library> = flags.list(
        "programs",
        &Library::GO_AND_JAVA.map(Library::name).join(","),
    )?;
    let witness = flags
        .switch("witness")
        .then(|| Servers::OursWithWitness(mode.durable_args()));
    flags.finish()?;
    let references = redis_servers.into_iter().map(Servers::Sentinel);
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
            times,
        };
        let report = run_plan(&plan, |line| eprintln!("{line}"))?;
        eprintln!("{report}");
        if report.lost > 0 && !matches!(plan.servers, Servers::Sentinel(_)) {
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(ExitCode::SUCCESS)
}
