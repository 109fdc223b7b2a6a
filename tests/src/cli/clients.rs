//! `sentinel`: tests client libraries that discover the primary through Sentinel.
//!
//! In durable mode, a write is acknowledged only once the in-sync replicas have it.

use std::process::ExitCode;

use almandine_tests::flags::Flags;
use almandine_tests::process::Server;
use almandine_tests::sentinel::{Fault, Library, Plan, Servers, run_plan};

use super::Failure;

pub(super) const HELP: &str = "\
sentinel [--times 20] [--peer /path/to/redis-server]... [--faults killed,switched,frozen]
    [--programs redis-py,redis-py-asyncio,ioredis,node-redis,redis-rs,go-redis,celery]
    Runs a writer for each installed client library against three Almandine nodes in durable mode, and against three
    --peer servers with three Sentinels. The primary is killed, switched over by SENTINEL FAILOVER and frozen,
    --times times each. Reports each client's write gaps and lost acknowledged writes.
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &[])?;
    let times = flags.value("times", 20)?;
    let redis_servers: Vec<Server> = flags.all("peer").into_iter().map(Server::at).collect();
    let faults: Vec<Fault> = flags.list("faults", &Fault::ALL.map(Fault::name).join(","))?;
    let mut libraries: Vec<Library> = flags.list("programs", "")?;
    flags.finish()?;
    if libraries.is_empty() {
        libraries = Library::installed();
    }
    let ours = Servers::Ours(vec!["--ack-mode".into(), "durable".into()]);
    let references = redis_servers.into_iter().map(Servers::Sentinel);
    for servers in references.into_iter().chain([ours]) {
        eprintln!("{servers:?}");
        let plan = Plan {
            servers,
            libraries: libraries.clone(),
            faults: faults.clone(),
            times,
        };
        let report = run_plan(&plan, |line| eprintln!("{line}"))?;
        eprintln!("{report}");
    }
    Ok(ExitCode::SUCCESS)
}
