//! `crash-images` and `meta-store-kills`: test the metadata store against power loss and `kill -9`.

use std::path::PathBuf;
use std::process::ExitCode;

use almandine_tests::crash_images::{
    DiskKind, KillsPlan, Plan, kill_repeatedly, run as run_plan, write,
};
use clap::Args;

use super::{Failure, Seed};

fn program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(|error| error.to_string())
}

/// Builds disk images that a power loss could leave of a metadata store; needs strace
///
/// Each must open and contain every acknowledged commit.
#[derive(Args)]
pub(super) struct CrashImages {
    #[arg(long, default_value_t = 10_000)]
    count: usize,
    #[command(flatten)]
    seed: Seed,
    /// A directory for the images that fail
    #[arg(long)]
    keep: Option<PathBuf>,
}

pub(super) fn run(args: CrashImages) -> Result<ExitCode, Failure> {
    let plan = Plan {
        count: args.count,
        seed: args.seed.get(),
        disk: DiskKind::Reliable,
        keep: args.keep,
    };
    eprintln!("seed {}", plan.seed);
    let report = run_plan(&plan, &program()?, |line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(match report.failures.is_empty() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}

/// Kills a writer of the metadata store at random moments, and checks that every acknowledged commit survives
#[derive(Args)]
pub(super) struct MetaStoreKills {
    #[arg(long, default_value_t = 1_000)]
    times: usize,
    #[command(flatten)]
    seed: Seed,
}

pub(super) fn run_kills(args: MetaStoreKills) -> Result<ExitCode, Failure> {
    let plan = KillsPlan {
        times: args.times,
        seed: args.seed.get(),
    };
    eprintln!("seed {}", plan.seed);
    eprintln!("{}", kill_repeatedly(&plan, &program()?)?);
    Ok(ExitCode::SUCCESS)
}

/// The writer process that crash-images and meta-store-kills start
#[derive(Args)]
pub(super) struct MetaStoreWriter {
    #[arg(default_value = "cluster.db")]
    dir: PathBuf,
    #[arg(long, default_value_t = 0)]
    seed: u64,
    #[arg(long, default_value_t = 0)]
    commits: u64,
}

pub(super) fn run_writer(args: MetaStoreWriter) -> Result<ExitCode, Failure> {
    write(&args.dir, args.seed, args.commits)?;
    Ok(ExitCode::SUCCESS)
}
