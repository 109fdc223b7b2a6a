//! A long run with a fault every few seconds. The cluster must recover, lose no acknowledged write and leak nothing.
//!
//! It uses three two-node shards and a witness (a Raft voter without data), with synchronous replication. Faults do not
//! wait for recovery from the previous one. Periodically they pause, and the test checks cluster health, acknowledged
//! writes, memory and file descriptors.

use std::collections::BTreeMap;
use std::fmt;
use std::thread;
use std::time::{Duration, Instant};

use almandine_cluster::topology::AckMode;
use almandine_probe::{Deployment, WriteProgress, Writer, under_load, wait_for_writes};
use almandine_storage::Rng;

use super::fixture::Fixture;
use super::resources::ResourceUsage;
use super::scenario::Layout;
use super::{mixed, readers};
use crate::process::{LinkFault, wait_until};
use crate::resp::{Client, Value};

const SHARDS: usize = 3;
/// Maximum time that a node stays killed, frozen or partitioned.
const FAULT_MAX_MS: usize = 3000;
/// Maximum number of nodes killed at once.
const VICTIMS_MAX: usize = 3;

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    pub time: Duration,
    /// Minimum time between the starts of two faults.
    pub pause: Duration,
    /// Faults between health checks.
    pub faults: usize,
    pub seed: u64,
    /// Writers per shard.
    pub writers: usize,
}

/// Statistics of a run, and the violation that ended it, if any.
#[derive(Debug, Default)]
pub struct Report {
    /// Fault counts by kind.
    pub faults: BTreeMap<&'static str, usize>,
    /// Health checks passed.
    pub checks: usize,
    /// Manual failovers that were rejected or had no replica.
    pub refused: usize,
    pub acknowledged: u64,
    /// Successful commands of the mixed workload.
    pub mixed_commands: u64,
    /// Writes with an unknown outcome: (kept, lost).
    pub uncertain: (u64, u64),
    /// The longest time until the cluster was healthy.
    pub recovery: Duration,
    /// The longest time for which a shard took no writes.
    pub gap: Duration,
    pub resources: ResourceUsage,
    pub violation: Option<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} faults {:?}, {} manual failovers rejected; {} health checks passed, longest recovery {:?}; longest write gap {:?}",
            self.faults.values().sum::<usize>(),
            self.faults,
            self.refused,
            self.checks,
            self.recovery,
            self.gap,
        )?;
        writeln!(
            f,
            "{} writes acknowledged, none lost; uncertain: {} kept, {} lost; {} other commands succeeded",
            self.acknowledged, self.uncertain.0, self.uncertain.1, self.mixed_commands,
        )?;
        self.resources.fmt(f)
    }
}

/// Runs `plan` to the end or to the first violation.
pub fn run_plan(plan: &Plan, mut progress: impl FnMut(&str)) -> Report {
    let mut report = Report::default();
    let layout = Layout {
        shards: SHARDS,
        replicas: 1,
        witnesses: 1,
        breaks_links: true,
        ack_mode: AckMode::Durable,
        ..Layout::default()
    };
    let fixture = match Fixture::start(&layout) {
        Ok(fixture) => fixture,
        Err(error) => {
            report.violation = Some(error);
            return report;
        }
    };
    let mut soak = Soak {
        plan,
        rng: Rng::new(plan.seed),
        fixture,
        report,
    };
    let mut writers = soak.writers();
    let started = Instant::now();
    while started.elapsed() < plan.time {
        if let Err(error) = soak.run_round(&mut writers) {
            let logs = soak.fixture.cluster.logs();
            soak.report.violation = Some(format!("after {:?}: {error}\n{logs}", started.elapsed()));
            return soak.report;
        }
        progress(&format!("{:?}: {}", started.elapsed(), soak.report));
    }
    soak.report.violation = soak.report.resources.growth();
    soak.report
}

struct Soak<'a> {
    plan: &'a Plan,
    rng: Rng,
    fixture: Fixture,
    report: Report,
}

impl Soak<'_> {
    fn writers(&self) -> Vec<Writer> {
        let writer = |number: usize| {
            let shard = number % SHARDS;
            let members = self.fixture.members(shard).iter();
            let addresses = members
                .map(|member| self.fixture.address(*member))
                .collect();
            // The two flags: the writer does not use WAIT, and it may not lose acknowledged writes.
            Writer::new(
                shard,
                &self.fixture.tag(shard, number),
                addresses,
                false,
                false,
            )
        };
        (0..SHARDS * self.plan.writers).map(writer).collect()
    }

    /// Injects a series of faults under load, then runs all checks.
    fn run_round(&mut self, writers: &mut [Writer]) -> Result<(), String> {
        let progress = WriteProgress::new(SHARDS);
        let epoch = self.fixture.epoch()?;
        let tags: Vec<String> = (0..SHARDS)
            .map(|shard| self.fixture.tag(shard, 0))
            .collect();
        let members = self.fixture.all_members();
        let mixed_commands = thread::scope(|scope| {
            for (shard, address) in &members {
                let (key, progress) = (format!("read:{{{}}}", tags[*shard]), &progress);
                scope.spawn(move || readers::read(*address, *shard, &key, progress));
            }
            let mixed: Vec<_> = (0..SHARDS)
                .map(|shard| {
                    let of_shard = members.iter().filter(|(of, _)| *of == shard);
                    let addresses: Vec<_> = of_shard.map(|(_, address)| *address).collect();
                    let (tag, seed, progress) = (&tags[shard], self.rng.bits(), &progress);
                    scope.spawn(move || mixed::run(&addresses, tag, seed, progress))
                })
                .collect();
            under_load(writers, &progress, || self.inject_faults(&progress))?;
            mixed.into_iter().try_fold(0, |sum, thread| {
                let mixed_commands = thread.join().map_err(|_| "panicked".to_owned())?;
                Ok::<u64, String>(sum + mixed_commands)
            })
        })?;
        self.report.mixed_commands += mixed_commands;
        self.compare(writers, &progress)?;
        self.fixture.check_primary_changes(&progress, epoch)?;
        self.fixture
            .wait("replicas match their primaries", Fixture::digests_match)?;
        self.report.resources.sample(&self.fixture.cluster);
        self.report.checks += 1;
        Ok(())
    }

    /// Injects faults in sequence, then waits until the cluster is healthy.
    fn inject_faults(&mut self, progress: &WriteProgress) -> Result<(), String> {
        for shard in 0..SHARDS {
            wait_for_writes(progress, shard, 1)?;
            // Start measuring the longest time without an acknowledged write.
            progress.mark(shard);
        }
        for _ in 0..self.plan.faults {
            let started = Instant::now();
            let kind = self.inject_fault(progress)?;
            *self.report.faults.entry(kind).or_default() += 1;
            let left = self.plan.pause.saturating_sub(started.elapsed());
            wait_until(left, || progress.is_stopped());
        }
        let started = Instant::now();
        self.fixture.wait_until_healthy()?;
        self.report.recovery = self.report.recovery.max(started.elapsed());
        for shard in 0..SHARDS {
            wait_for_writes(progress, shard, 1)?;
            self.report.gap = self.report.gap.max(progress.gap(shard));
        }
        Ok(())
    }

    /// Injects and heals one random fault without waiting for recovery. Returns its kind.
    fn inject_fault(&mut self, progress: &WriteProgress) -> Result<&'static str, String> {
        let victim = self.rng.below(self.fixture.cluster.count());
        match self.rng.below(6) {
            0 => {
                self.kill(&[victim], progress)?;
                Ok("kill")
            }
            1 => {
                self.fixture.cluster.freeze(victim);
                self.sleep_randomly(progress);
                self.fixture.cluster.thaw(victim);
                Ok("freeze")
            }
            2 => {
                let kind = [LinkFault::Closed, LinkFault::Silent][self.rng.below(2)];
                self.fixture.cluster.isolate(victim, kind);
                self.sleep_randomly(progress);
                self.fixture.cluster.heal();
                Ok("partition")
            }
            3 => {
                let mut victims = vec![victim];
                for _ in 1..VICTIMS_MAX {
                    let other = self.rng.below(self.fixture.cluster.count());
                    if !victims.contains(&other) {
                        victims.push(other);
                    }
                }
                self.kill(&victims, progress)?;
                Ok("kill several")
            }
            4 => self.promote("CLUSTER FAILOVER").map(|()| "failover"),
            _ => self.promote("CLUSTER FAILOVER FORCE").map(|()| "force"),
        }
    }

    fn sleep_randomly(&mut self, progress: &WriteProgress) {
        let time = Duration::from_millis(self.rng.below(FAULT_MAX_MS) as u64);
        wait_until(time, || progress.is_stopped());
    }

    fn kill(&mut self, victims: &[usize], progress: &WriteProgress) -> Result<(), String> {
        for victim in victims {
            self.fixture.cluster.kill(*victim);
        }
        self.sleep_randomly(progress);
        for victim in victims {
            self.fixture.cluster.restart(*victim)?;
        }
        Ok(())
    }

    /// Sends a failover command to a replica of a random shard. A rejection is counted, not an error.
    fn promote(&mut self, line: &str) -> Result<(), String> {
        let shard = self.rng.below(SHARDS);
        let mut members = self.fixture.members(shard).iter().copied();
        let Some(replica) = members.find(|member| self.fixture.is_replicating(*member)) else {
            self.report.refused += 1;
            return Ok(());
        };
        match self.fixture.cluster.try_call(replica, line)? {
            reply if reply == Value::ok() => {}
            Value::Error(_) => self.report.refused += 1,
            reply => return Err(format!("{line}: {reply:?}")),
        }
        Ok(())
    }

    fn compare(&mut self, writers: &mut [Writer], progress: &WriteProgress) -> Result<(), String> {
        for writer in writers {
            let address = self.fixture.address(self.fixture.primary(writer.shard())?);
            let mut client = Client::connect(address).map_err(|error| error.to_string())?;
            let verification = writer.verify(&mut client, progress, &[])?;
            if let Some(violation) = verification.violation {
                return Err(violation);
            }
            self.report.acknowledged += verification.acknowledged;
            self.report.uncertain.0 += verification.unacked_present;
            self.report.uncertain.1 += verification.unacked_absent;
        }
        Ok(())
    }
}
