//! A long run with a fault every few seconds. The cluster must recover, lose no acknowledged write and leak nothing.
//!
//! It uses three two-node shards and a witness in durable mode. Faults do not wait for recovery from the previous one.
//! Periodically they pause, and the test checks cluster health, acknowledged writes, memory and file descriptors.

use std::collections::BTreeMap;
use std::fmt;
use std::thread;
use std::time::{Duration, Instant};

use almandine_cluster::topology::AckMode;
use almandine_probe::{Deployment, Watch, Writer, wait_for_writes};
use almandine_storage::Rng;

use super::cast::Cast;
use super::held::Held;
use super::stage::Stage;
use super::{mixed, readers};
use crate::process::{Break, wait_until};
use crate::resp::{Client, Value};

const SHARDS: usize = 3;
/// Maximum time that a node stays killed, frozen or partitioned.
const TROUBLE_MAX_MS: usize = 3000;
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
    pub answered: u64,
    /// Writes with an unknown outcome: (kept, lost).
    pub unheard: (u64, u64),
    /// The longest time until the cluster was healthy.
    pub whole: Duration,
    /// The longest time for which a shard took no writes.
    pub gap: Duration,
    pub held: Held,
    pub fault: Option<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} faults {:?}, {} commands refused; {} times everything was whole, after {:?} at most; no writes for {:?} at most",
            self.faults.values().sum::<usize>(),
            self.faults,
            self.refused,
            self.checks,
            self.whole,
            self.gap,
        )?;
        writeln!(
            f,
            "{} writes acknowledged, none lost; uncertain: {} kept, {} lost; {} other commands answered",
            self.acknowledged, self.unheard.0, self.unheard.1, self.answered,
        )?;
        self.held.fmt(f)
    }
}

/// Runs `plan` to the end or to the first violation.
pub fn play(plan: &Plan, mut tell: impl FnMut(&str)) -> Report {
    let mut report = Report::default();
    let cast = Cast {
        shards: SHARDS,
        replicas: 1,
        witnesses: 1,
        breaks_links: true,
        ack_mode: AckMode::Durable,
        ..Cast::default()
    };
    let stage = match Stage::start(&cast) {
        Ok(stage) => stage,
        Err(error) => {
            report.fault = Some(error);
            return report;
        }
    };
    let mut soak = Soak {
        plan,
        rng: Rng::new(plan.seed),
        stage,
        report,
    };
    let mut writers = soak.writers();
    let begun = Instant::now();
    while begun.elapsed() < plan.time {
        if let Err(error) = soak.chapter(&mut writers) {
            let logs = soak.stage.cluster.logs();
            soak.report.fault = Some(format!("after {:?}: {error}\n{logs}", begun.elapsed()));
            return soak.report;
        }
        tell(&format!("{:?}: {}", begun.elapsed(), soak.report));
    }
    soak.report.fault = soak.report.held.growth();
    soak.report
}

struct Soak<'a> {
    plan: &'a Plan,
    rng: Rng,
    stage: Stage,
    report: Report,
}

impl Soak<'_> {
    fn writers(&self) -> Vec<Writer> {
        let writer = |number: usize| {
            let shard = number % SHARDS;
            let members = self.stage.members(shard).iter();
            let addresses = members.map(|member| self.stage.address(*member)).collect();
            Writer::new(
                shard,
                &self.stage.tag(shard, number),
                addresses,
                false,
                false,
            )
        };
        (0..SHARDS * self.plan.writers).map(writer).collect()
    }

    /// Injects a series of faults under load, then runs all checks.
    fn chapter(&mut self, writers: &mut [Writer]) -> Result<(), String> {
        let watch = Watch::new(SHARDS);
        let epoch = self.stage.epoch()?;
        let tags: Vec<String> = (0..SHARDS).map(|shard| self.stage.tag(shard, 0)).collect();
        let members = self.stage.all_members();
        let answered = thread::scope(|scope| {
            for (shard, address) in &members {
                let (key, watch) = (format!("read:{{{}}}", tags[*shard]), &watch);
                scope.spawn(move || readers::read(*address, *shard, &key, watch));
            }
            let mixed: Vec<_> = (0..SHARDS)
                .map(|shard| {
                    let of_shard = members.iter().filter(|(of, _)| *of == shard);
                    let addresses: Vec<_> = of_shard.map(|(_, address)| *address).collect();
                    let (tag, seed, watch) = (&tags[shard], self.rng.bits(), &watch);
                    scope.spawn(move || mixed::play(&addresses, tag, seed, watch))
                })
                .collect();
            let threads: Vec<_> = writers
                .iter_mut()
                .map(|writer| scope.spawn(|| writer.write(&watch).inspect_err(|_| watch.end())))
                .collect();
            let outcome = self.suffer(&watch);
            watch.end();
            for thread in threads {
                thread.join().map_err(|_| "panicked".to_owned())??;
            }
            outcome?;
            mixed.into_iter().try_fold(0, |sum, thread| {
                let answered = thread.join().map_err(|_| "panicked".to_owned())?;
                Ok::<u64, String>(sum + answered)
            })
        })?;
        self.report.answered += answered;
        self.compare(writers, &watch)?;
        self.stage.compare_turns(&watch, epoch)?;
        self.stage
            .wait("replicas hold the same", Stage::is_same_everywhere)?;
        self.report.held.look(&self.stage.cluster);
        self.report.checks += 1;
        Ok(())
    }

    /// Injects faults in sequence, then waits until the cluster is healthy.
    fn suffer(&mut self, watch: &Watch) -> Result<(), String> {
        for shard in 0..SHARDS {
            wait_for_writes(watch, shard, 1)?;
            watch.mark(shard);
        }
        for _ in 0..self.plan.faults {
            let begun = Instant::now();
            let kind = self.fault(watch)?;
            *self.report.faults.entry(kind).or_default() += 1;
            let left = self.plan.pause.saturating_sub(begun.elapsed());
            wait_until(left, || watch.is_over());
        }
        let begun = Instant::now();
        self.stage.wait_until_whole()?;
        self.report.whole = self.report.whole.max(begun.elapsed());
        for shard in 0..SHARDS {
            wait_for_writes(watch, shard, 1)?;
            self.report.gap = self.report.gap.max(watch.gap(shard));
        }
        Ok(())
    }

    /// Injects and heals one random fault without waiting for recovery. Returns its kind.
    fn fault(&mut self, watch: &Watch) -> Result<&'static str, String> {
        let victim = self.rng.below(self.stage.cluster.count());
        match self.rng.below(6) {
            0 => {
                self.kill(&[victim], watch)?;
                Ok("kill")
            }
            1 => {
                self.stage.cluster.freeze(victim);
                self.pass(watch);
                self.stage.cluster.thaw(victim);
                Ok("freeze")
            }
            2 => {
                let how = [Break::Closed, Break::Silent][self.rng.below(2)];
                self.stage.cluster.isolate(victim, how);
                self.pass(watch);
                self.stage.cluster.mend();
                Ok("partition")
            }
            3 => {
                let mut victims = vec![victim];
                for _ in 1..VICTIMS_MAX {
                    let other = self.rng.below(self.stage.cluster.count());
                    if !victims.contains(&other) {
                        victims.push(other);
                    }
                }
                self.kill(&victims, watch)?;
                Ok("kill several")
            }
            4 => self.command("CLUSTER FAILOVER").map(|()| "failover"),
            _ => self.command("CLUSTER FAILOVER FORCE").map(|()| "force"),
        }
    }

    fn pass(&mut self, watch: &Watch) {
        let time = Duration::from_millis(self.rng.below(TROUBLE_MAX_MS) as u64);
        wait_until(time, || watch.is_over());
    }

    fn kill(&mut self, victims: &[usize], watch: &Watch) -> Result<(), String> {
        for victim in victims {
            self.stage.cluster.kill(*victim);
        }
        self.pass(watch);
        for victim in victims {
            self.stage.cluster.restart(*victim)?;
        }
        Ok(())
    }

    /// Sends a failover command to a replica of a random shard. A rejection is counted, not an error.
    fn command(&mut self, line: &str) -> Result<(), String> {
        let shard = self.rng.below(SHARDS);
        let mut members = self.stage.members(shard).iter().copied();
        let Some(replica) = members.find(|member| self.stage.is_replicating(*member)) else {
            self.report.refused += 1;
            return Ok(());
        };
        match self.stage.cluster.try_call(replica, line)? {
            answer if answer == Value::ok() => {}
            Value::Error(_) => self.report.refused += 1,
            answer => return Err(format!("{line}: {answer:?}")),
        }
        Ok(())
    }

    fn compare(&mut self, writers: &mut [Writer], watch: &Watch) -> Result<(), String> {
        for writer in writers {
            let address = self.stage.address(self.stage.primary(writer.shard())?);
            let mut client = Client::connect(address).map_err(|error| error.to_string())?;
            let found = writer.compare(&mut client, watch, &[])?;
            if let Some(fault) = found.fault {
                return Err(fault);
            }
            self.report.acknowledged += found.acknowledged;
            self.report.unheard.0 += found.unheard;
            self.report.unheard.1 += found.unheard_gone;
        }
        Ok(())
    }
}
