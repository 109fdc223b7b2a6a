//! `differential`: compares Almandine with a Redis or Valkey server (the "peer") on random commands.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use almandine_tests::differential::{Mode, Plan, access, forbidden, run as run_plan};
use almandine_tests::process::Server;

use super::Failure;
use almandine_tests::flags::Flags;

pub(super) const HELP: &str = "\
differential [--seed N] [--commands 200000] [--findings 10] [--peer PATH]... [--group | --compress] [--access | --forbidden]
    Sends random commands to Almandine and a reference server (default: redis-server) and compares their output.
    Stops after --findings differences. A --peer named almandine runs as a standalone node. The default seed is the
    current time.
    --group      runs Almandine as the primary of a replication group
    --compress   compresses every value of Almandine after each command
    --access     compares the permissions of random ACL users
    --forbidden  checks that a restricted user cannot reach other keys; needs no peer
";

pub(super) fn run(args: &[String]) -> Result<ExitCode, Failure> {
    let mut flags = Flags::parse(args, &["access", "compress", "forbidden", "group"])?;
    let time = SystemTime::now().duration_since(UNIX_EPOCH);
    let mode = if flags.switch("group") {
        Mode::Group
    } else if flags.switch("compress") {
        Mode::Compressed
    } else {
        Mode::Standalone
    };
    let plan = Plan {
        mode,
        seed: flags.value("seed", time.map_or(0, |time| time.as_secs()))?,
        commands: flags.value("commands", 200_000)?,
        findings_max: flags.value("findings", 10)?,
    };
    let mut peers: Vec<Server> = flags.all("peer").into_iter().map(Server::at).collect();
    let test_acl = flags.switch("access");
    let test_forbidden_keys = flags.switch("forbidden");
    flags.finish()?;
    if test_forbidden_keys {
        eprintln!("seed {}", plan.seed);
        let probe =
            forbidden::probe(plan.seed, plan.commands).map_err(|error| error.to_string())?;
        eprintln!("{probe}");
        return Ok(match probe.violations.is_empty() {
            true => ExitCode::SUCCESS,
            false => ExitCode::FAILURE,
        });
    }
    if peers.is_empty() {
        peers.push(Server::redis());
    }
    eprintln!("seed {}", plan.seed);
    let mut differences = 0;
    for peer in peers {
        if test_acl {
            let decisions = access::compare(&plan, peer);
            let decisions = decisions.map_err(|error| error.to_string())?;
            eprintln!("{decisions}");
            differences += decisions.differences.len();
            continue;
        }
        let report = run_plan(&plan, peer).map_err(|error| error.to_string())?;
        eprintln!("{report}");
        differences += report.findings.len();
    }
    Ok(match differences {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}
