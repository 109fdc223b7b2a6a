//! `pods`: runs Almandine as Kubernetes would.

use std::process::ExitCode;
use std::time::Duration;

use almandine_tests::pods::{Plan, Step, run_plan};
use clap::Args;

use super::Failure;

/// Runs the pods and hooks of the Helm chart in network namespaces; needs root and helm
///
/// While clients write, it replaces the pods at new addresses and scales up and down. Every acknowledged write must be
/// present exactly once.
#[derive(Args)]
pub(super) struct Pods {
    /// `group` or `cluster`
    #[arg(long, default_value = "group")]
    manifest: String,
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// In seconds
    #[arg(long, default_value_t = 30)]
    dns_ttl: u64,
}

pub(super) fn run(args: Pods) -> Result<ExitCode, Failure> {
    let round = [
        Step::RollingUpdate,
        Step::Scale("group.replicas=4,cluster.shards=4"),
        Step::Scale("group.replicas=3,cluster.shards=2"),
        Step::StopWhileDegraded,
        Step::Scale("group.replicas=4,cluster.shards=2,cluster.replicas=2"),
        Step::Rollback,
        Step::Outage,
    ];
    let plan = Plan {
        values: format!("mode={}", args.manifest),
        dns_ttl: Duration::from_secs(args.dns_ttl),
        steps: round.repeat(args.rounds),
    };
    let report = run_plan(&plan, &|line| eprintln!("{line}"))?;
    eprintln!("{report}");
    Ok(ExitCode::SUCCESS)
}
