//! `differential`: compares Almandine with a Redis or Valkey server (the "peer") on random commands.

use std::path::PathBuf;
use std::process::ExitCode;

use almandine_tests::differential::{Mode, Plan, access, forbidden, run as run_plan};
use almandine_tests::process::Server;
use clap::Args;

use super::{Failure, Seed};

/// Sends random commands to Almandine and a reference server, and compares their output
#[derive(Args)]
pub(super) struct Differential {
    #[command(flatten)]
    seed: Seed,
    #[arg(long, default_value_t = 200_000)]
    commands: usize,
    /// Stops after this many differences
    #[arg(long, default_value_t = 10)]
    findings: usize,
    /// A reference server instead of redis-server; may be repeated. One named almandine runs as a standalone node
    #[arg(long)]
    peer: Vec<PathBuf>,
    /// Runs Almandine as the primary of a replication group
    #[arg(long)]
    group: bool,
    /// Compresses every value of Almandine after each command
    #[arg(long)]
    compress: bool,
    /// Compares the permissions of random ACL users
    #[arg(long)]
    access: bool,
    /// Checks that a restricted user can neither change nor read other keys; needs no peer
    #[arg(long)]
    forbidden: bool,
}

pub(super) fn run(args: Differential) -> Result<ExitCode, Failure> {
    let mode = if args.group {
        Mode::Group
    } else if args.compress {
        Mode::Compressed
    } else {
        Mode::Standalone
    };
    let plan = Plan {
        mode,
        seed: args.seed.get(),
        commands: args.commands,
        findings_max: args.findings,
    };
    let mut peers: Vec<Server> = args.peer.into_iter().map(Server::at).collect();
    if args.forbidden {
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
        if args.access {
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
