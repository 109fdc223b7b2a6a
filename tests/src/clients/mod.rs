//! Tests Sentinel client libraries while the primary is killed, is frozen or is replaced by SENTINEL FAILOVER.
//!
//! ```text
//!   fixture.rs   three Almandine nodes, or three Redis servers with three Sentinels
//!   programs.rs  writers built on third-party client libraries
//!   report.rs    write gaps and lost writes
//! ```

mod fixture;
mod programs;
mod report;

use std::str::FromStr;
use std::time::{Duration, Instant};

pub use self::fixture::{Fixture, Servers};
pub use self::programs::Library;
pub use self::report::Report;

use self::programs::Writer;

/// Time allowed for a client to resume writing. Redis Sentinel can be very slow with a frozen primary.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A fault applied to the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9`, with a restart after the failover.
    Killed,
    /// `SENTINEL FAILOVER`.
    Switched,
    /// `SIGSTOP` until the failover.
    Frozen,
}

impl Fault {
    pub const ALL: [Fault; 3] = [Fault::Killed, Fault::Switched, Fault::Frozen];

    /// Returns the name used in flags and reports.
    pub fn name(self) -> &'static str {
        match self {
            Fault::Killed => "killed",
            Fault::Switched => "switched",
            Fault::Frozen => "frozen",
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
pub fn run_plan(plan: &Plan, mut progress: impl FnMut(&str)) -> Result<Report, String> {
    let mut fixture = Fixture::start(&plan.servers)?;
    let mut report = Report::default();
    let ports = fixture.sentinel_ports();
    let writers: Vec<Writer> = plan
        .libraries
        .iter()
        .map(|library| Writer::start(*library, &ports))
        .collect::<Result<_, String>>()?;
    for fault in std::iter::repeat_n(&plan.faults, plan.times).flatten() {
        let fault = *fault;
        fixture.wait_until_healthy()?;
        let started = Instant::now();
        for writer in &writers {
            writer.wait_for_writes_after(started, 1, &fixture)?;
        }
        let started = Instant::now();
        let victim = fixture.inject(fault)?;
        fixture.wait_for_new_primary(victim)?;
        let replaced = started.elapsed();
        let promoted_at = Instant::now();
        let recovering = || {
            let writers = writers.iter();
            writers.filter(|writer| writer.library.recovers_during(fault))
        };
        for writer in recovering() {
            writer.wait_for_writes_after(
                promoted_at,
                writer.library.settling_writes(),
                &fixture,
            )?;
        }
        fixture.undo(fault, victim)?;
        let mut line = format!(
            "{}: new primary announced after {} ms; write gaps in ms:",
            fault.name(),
            replaced.as_millis()
        );
        for writer in recovering() {
            let gap = writer.longest_gap_since(started);
            line += &format!(" {} {}", writer.library.name(), gap.as_millis());
            report.add(writer.library, fault, gap);
        }
        progress(&line);
    }
    fixture.wait_until_healthy()?;
    for writer in writers {
        report.add_writes(writer.finish(&fixture)?);
    }
    fixture.check_logs();
    Ok(report)
}
