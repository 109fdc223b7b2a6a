//! Tests Sentinel client libraries while the primary is killed, switched over and frozen.
//!
//! ```text
//!   fixture.rs   three Almandine nodes, or three Redis servers with three Sentinels
//!   programs.rs  writers built on third-party client libraries
//!   report.rs    write gaps and lost writes
//! ```

mod programs;
mod report;
mod stage;

use std::str::FromStr;
use std::time::{Duration, Instant};

pub use self::programs::Library;
pub use self::report::Report;
pub use self::stage::{Servers, Stage};

use self::programs::Writer;

/// Time allowed for a client to resume writing. Redis Sentinel can be very slow with a frozen primary.
const PATIENCE: Duration = Duration::from_secs(60);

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
    let found = all.into_iter().find(|one| name_of(*one) == name);
    found.ok_or_else(|| format!("nothing is called {name}"))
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
pub fn play(plan: &Plan, mut tell: impl FnMut(&str)) -> Result<Report, String> {
    let mut stage = Stage::set(&plan.servers)?;
    let mut report = Report::default();
    let ports = stage.sentinel_ports();
    let writers: Vec<Writer> = plan
        .libraries
        .iter()
        .map(|library| Writer::start(*library, &ports))
        .collect::<Result<_, String>>()?;
    for fault in std::iter::repeat_n(&plan.faults, plan.times).flatten() {
        let fault = *fault;
        stage.wait_until_whole()?;
        let begun = Instant::now();
        for writer in &writers {
            writer.wait_for_writes_after(begun, 1, &stage)?;
        }
        let begun = Instant::now();
        let victim = stage.inflict(fault)?;
        stage.wait_for_another(victim)?;
        let replaced = begun.elapsed();
        let another = Instant::now();
        let unharmed = || {
            let writers = writers.iter();
            writers.filter(|writer| writer.library.goes_on_after(fault))
        };
        for writer in unharmed() {
            writer.wait_for_writes_after(another, writer.library.aftermath(), &stage)?;
        }
        stage.undo(fault, victim)?;
        let mut line = format!(
            "{}: another one is named after {} ms; ms without a write:",
            fault.name(),
            replaced.as_millis()
        );
        for writer in unharmed() {
            let gap = writer.longest_gap_since(begun);
            line += &format!(" {} {}", writer.library.name(), gap.as_millis());
            report.add(writer.library, fault, gap);
        }
        tell(&line);
    }
    stage.wait_until_whole()?;
    for writer in writers {
        report.add_writes(writer.end(&stage)?);
    }
    stage.end();
    Ok(report)
}
