//! Tests client libraries while the primary is killed, frozen or switched over, or loses a slot to another shard.
//!
//! ```text
//!   deployment.rs  applies faults to a standalone node, a group or a cluster
//!   group.rs       three Almandine nodes, or three Redis servers with three Sentinels
//!   libraries.rs   the third-party client libraries
//!   programs.rs    runs the writers that use them
//!   report.rs      write gaps and lost writes
//! ```

mod deployment;
mod group;
mod libraries;
mod programs;
mod report;

use std::str::FromStr;
use std::time::{Duration, Instant};

pub use self::group::{Fixture, Servers};
pub use self::libraries::{Library, go_program, java_program};
pub use self::report::Report;

use self::deployment::Deployment;
use self::programs::Writer;

/// Time allowed for a client to resume writing. Some default timeouts are a minute long.
const TIMEOUT: Duration = Duration::from_secs(90);
/// The hash tag of the keys that the Go and Java programs write.
const TAG: &str = "{writes}";

/// The kind of deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Standalone,
    /// A replication group, which clients reach through its Sentinel ports.
    Group,
    Cluster,
}

impl Mode {
    fn name(self) -> &'static str {
        match self {
            Mode::Standalone => "standalone",
            Mode::Group => "group",
            Mode::Cluster => "cluster",
        }
    }

    /// Returns the faults that the deployment can survive.
    pub fn faults(self) -> &'static [Fault] {
        match self {
            Mode::Standalone => &[Fault::Killed],
            Mode::Group => &[Fault::Killed, Fault::Switched, Fault::Frozen],
            Mode::Cluster => &Fault::ALL,
        }
    }

    /// Returns the server arguments with which no fault loses an acknowledged write.
    pub fn durable_args(self) -> Vec<String> {
        let args = match self {
            Mode::Standalone => ["--appendonly", "yes"],
            Mode::Group | Mode::Cluster => ["--ack-mode", "durable"],
        };
        args.map(str::to_owned).to_vec()
    }
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(name: &str) -> Result<Mode, String> {
        named(
            [Mode::Standalone, Mode::Group, Mode::Cluster],
            Mode::name,
            name,
        )
    }
}

/// A fault applied to the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9`, with a restart after the failover.
    Killed,
    /// `SENTINEL FAILOVER` or `CLUSTER FAILOVER`.
    Switched,
    /// `SIGSTOP` until the failover.
    Frozen,
    /// An atomic migration of the slot that the clients write to.
    Migrated,
}

impl Fault {
    const ALL: [Fault; 4] = [
        Fault::Killed,
        Fault::Switched,
        Fault::Frozen,
        Fault::Migrated,
    ];

    /// Returns the name used in flags and reports.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Killed => "killed",
            Fault::Switched => "switched",
            Fault::Frozen => "frozen",
            Fault::Migrated => "migrated",
        }
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(name: &str) -> Result<Fault, String> {
        named(Fault::ALL, Fault::name, name)
    }
}

/// Finds the element of `all` with the given name.
fn named<T: Copy>(
    all: impl IntoIterator<Item = T>,
    name_of: fn(T) -> &'static str,
    name: &str,
) -> Result<T, String> {
    let found = all.into_iter().find(|item| name_of(*item) == name);
    found.ok_or_else(|| format!("unknown name {name}"))
}

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The kind of deployment.
    pub mode: Mode,
    /// The servers under test.
    pub servers: Servers,
    /// The client libraries to run.
    pub libraries: Vec<Library>,
    /// The faults to inject, in order.
    pub faults: Vec<Fault>,
    /// How often the sequence of faults is repeated.
    pub times: usize,
}

/// Runs `plan`, passing a line per fault to `progress`.
///
/// # Errors
/// Fails if a client or the servers do not recover on their own.
pub fn run_plan(plan: &Plan, progress: impl FnMut(&str)) -> Result<Report, String> {
    if let Some(fault) = plan
        .faults
        .iter()
        .find(|it| !plan.mode.faults().contains(it))
    {
        return Err(format!(
            "mode {} has no fault {}",
            plan.mode.name(),
            fault.name()
        ));
    }
    let mut deployment = deployment::start(plan.mode, &plan.servers)?;
    let report = run_faults(plan, &mut *deployment, progress)
        .map_err(|error| format!("{error}\n{}", deployment.logs()))?;
    deployment.finish();
    Ok(report)
}

fn run_faults(
    plan: &Plan,
    deployment: &mut dyn Deployment,
    mut progress: impl FnMut(&str),
) -> Result<Report, String> {
    let mut report = Report::default();
    let writers = Writer::start_all(&plan.libraries, plan.mode, &deployment.ports())?;
    check_clients(plan, &writers, &mut progress)?;
    for &fault in std::iter::repeat_n(&plan.faults, plan.times).flatten() {
        let started = Instant::now();
        let victim = deployment.replace_primary(fault)?;
        let replaced = Instant::now();
        let mut line = format!(
            "{}: new primary after {} ms; write gaps in ms:",
            fault.name(),
            (replaced - started).as_millis()
        );
        for writer in writers
            .iter()
            .filter(|it| it.library.recovers_during(fault))
        {
            writer.wait_for_writes_after(replaced, writer.library.settling_writes())?;
            let gap = writer.longest_gap_since(started);
            line += &format!(" {} {}", writer.library.name(), gap.as_millis());
            report.add(writer.library, fault, gap);
        }
        progress(&line);
        deployment.repair(fault, victim)?;
        if fault == Fault::Migrated {
            // With Redis too, Redisson's new subscriptions fail until it has polled the slot owners.
            deployment.write_until_not_redirected(&|| {
                let now = Instant::now();
                writers
                    .iter()
                    .try_for_each(|it| it.wait_for_writes_after(now, 10))
            });
        }
        check_clients(plan, &writers, &mut progress)?;
    }
    for writer in &writers {
        report.add_writes(writer.count_writes(deployment)?);
    }
    Ok(report)
}

/// Checks that every client writes, and that the features of the Go and Java libraries work.
fn check_clients(
    plan: &Plan,
    writers: &[Writer],
    mut progress: impl FnMut(&str),
) -> Result<(), String> {
    let now = Instant::now();
    for writer in writers {
        writer.wait_for_writes_after(now, 1)?;
    }
    // The checks use JSON and Bloom filters, which a peer may lack.
    if matches!(plan.servers, Servers::Sentinel(_)) {
        return Ok(());
    }
    let mut checked = writers.iter().filter(|it| it.library.suite().is_some());
    checked.clone().try_for_each(Writer::start_check)?;
    checked.try_for_each(|it| it.finish_check(&mut progress))
}
