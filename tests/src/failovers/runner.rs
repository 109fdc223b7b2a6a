//! Runs the rounds of a scenario.

use std::thread;
use std::time::{Duration, Instant};

use almandine_probe::{
    Deployment, Verification, WriteProgress, Writer, under_load, wait_for_writes,
};
use almandine_storage::Rng;

use super::fixture::{Fixture, TIMEOUT};
use super::{ClusterMode, LAG_MAX, Plan, Report, Scenario, readers};
use crate::process::wait_until;
use crate::resp::Client;

/// Maximum writes per shard before the fault.
const WRITES_MAX: usize = 1500;

/// Runs `plan` to the end or to the first violation.
pub fn run(plan: &Plan, mut progress: impl FnMut(&str)) -> Report {
    let mut report = Report::default();
    let fixture = match plan
        .scenario
        .layout(plan)
        .and_then(|layout| Fixture::start(&layout))
    {
        Ok(fixture) => fixture,
        Err(error) => {
            report.violation = Some(error);
            return report;
        }
    };
    let mut writers: Vec<Writer> = (0..plan.shards * plan.writers)
        .map(|number| writer(&fixture, plan, number))
        .collect();
    let mut runner = Runner {
        plan,
        fixture,
        rng: Rng::new(plan.seed),
        report,
    };
    for round in 0..plan.times {
        if let Err(error) = runner.round(&mut writers) {
            let logs = runner.fixture.cluster.logs();
            // The error comes last, because a truncated report shows only its end.
            runner.report.violation = Some(format!("{logs}\nround {round}: {error}"));
            break;
        }
        progress(&runner.round_summary(round));
    }
    runner.report
}

fn writer(fixture: &Fixture, plan: &Plan, number: usize) -> Writer {
    let shard = number % plan.shards;
    let members = fixture.members(shard).iter();
    Writer::new(
        shard,
        &fixture.tag(shard, number),
        members.map(|member| fixture.address(*member)).collect(),
        // Every second writer of a shard follows its writes with WAIT.
        (number / plan.shards).is_multiple_of(2),
        plan.scenario.may_lose(plan.ack_mode),
    )
}

/// The state of a running scenario.
pub(super) struct Runner<'a> {
    pub(super) plan: &'a Plan,
    pub(super) fixture: Fixture,
    pub(super) rng: Rng,
    pub(super) report: Report,
}

impl Runner<'_> {
    fn round_summary(&self, round: usize) -> String {
        let report = &self.report;
        format!(
            "round {round}: command {} ms, write gap {} ms, rejoined after {} ms, healthy after {} ms; {} lost so far, \
             {} errors in other shards",
            report.command.last().as_millis(),
            report.gap.last().as_millis(),
            report.rejoin.last().as_millis(),
            report.recovery.last().as_millis(),
            report.lost,
            report.errors_elsewhere,
        )
    }

    fn round(&mut self, writers: &mut [Writer]) -> Result<(), String> {
        let shard = self.rng.below(self.plan.shards);
        let progress = WriteProgress::new(self.plan.shards);
        let epoch = self.fixture.epoch()?;
        let keys: Vec<String> = (0..self.plan.shards)
            .map(|shard| format!("read:{{{}}}", self.fixture.tag(shard, 0)))
            .collect();
        // Outside cluster mode replicas also serve reads, so reads cannot detect two primaries.
        let read_targets = match self.plan.mode {
            ClusterMode::Cluster => self.fixture.all_members(),
            ClusterMode::Group => Vec::new(),
        };
        let killed = thread::scope(|scope| {
            for (shard, address) in read_targets {
                let (key, progress) = (&keys[shard], &progress);
                scope.spawn(move || readers::read(address, shard, key, progress));
            }
            under_load(writers, &progress, || self.inject_fault(shard, &progress))
        })?;
        self.compare(writers, &progress, &killed)?;
        self.fixture.check_primary_changes(&progress, epoch)?;
        self.report.rounds += 1;
        Ok(())
    }

    /// Injects the scenario's fault. Returns the nodes whose acknowledged writes may be lost.
    fn inject_fault(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let writes = 1 + self.rng.below(WRITES_MAX) as u64;
        let started = Instant::now();
        self.wait_for_writes(progress, writes)?;
        let remaining = self.plan.min_interval.saturating_sub(started.elapsed());
        wait_until(remaining, || progress.is_stopped());
        let other_shards: Vec<usize> = (0..self.plan.shards)
            .filter(|other| *other != shard)
            .collect();
        let errors = || {
            other_shards
                .iter()
                .map(|other| progress.errors(*other))
                .sum::<u64>()
        };
        let before = errors();
        let killed = match self.plan.scenario {
            Scenario::Planned => self.run_planned_failover(shard, progress),
            Scenario::Frozen => self.freeze(shard, progress),
            Scenario::FrozenReplica => self.freeze_and_kill(shard, progress),
            Scenario::Partition => self.isolate(shard, progress),
            Scenario::ReverseFailover | Scenario::Automatic | Scenario::Witness => {
                self.kill(shard, progress)
            }
            Scenario::RestartEmpty => self.restart_empty(shard, progress),
            Scenario::TwoPrimariesKilled => self.kill_two(shard, progress),
            Scenario::FullSync => self.kill_during_resync(shard, progress),
            Scenario::Snapshot => {
                self.kill_during_save(shard, progress, "BGSAVE", "rdb_bgsave_in_progress:1")
            }
            Scenario::Rewrite => {
                self.kill_during_save(shard, progress, "BGREWRITEAOF", "aof_rewrite_in_progress:1")
            }
            Scenario::FullPrimary | Scenario::FullReplica => self.fill_disk(shard, progress),
            Scenario::SlowPrimary | Scenario::SlowReplica => self.slow_disk(shard, progress),
        }?;
        self.report.errors_elsewhere += errors() - before;
        Ok(killed)
    }

    /// Waits until every shard has acknowledged `count` more writes.
    pub(super) fn wait_for_writes(
        &self,
        progress: &WriteProgress,
        count: u64,
    ) -> Result<(), String> {
        for shard in 0..self.plan.shards {
            wait_for_writes(progress, shard, count)?;
        }
        Ok(())
    }

    /// Waits for a condition that needs mutable access to the runner.
    pub(super) fn wait_for(
        &mut self,
        description: &str,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), String> {
        match wait_until(TIMEOUT, || condition(self)) {
            true => Ok(()),
            false => Err(format!("timed out waiting until {description}")),
        }
    }

    pub(super) fn sleep_randomly(&mut self, max_ms: usize, progress: &WriteProgress) {
        let time = Duration::from_millis(self.rng.below(max_ms) as u64);
        wait_until(time, || progress.is_stopped());
    }

    fn compare(
        &mut self,
        writers: &mut [Writer],
        progress: &WriteProgress,
        killed: &[usize],
    ) -> Result<(), String> {
        let addresses = killed.iter().map(|number| self.fixture.address(*number));
        let killed: Vec<_> = addresses.collect();
        for writer in writers {
            let address = self.fixture.address(self.fixture.primary(writer.shard())?);
            let mut client = Client::connect(address).map_err(|error| error.to_string())?;
            let verification = writer.verify(&mut client, progress, &killed)?;
            self.report.add(&verification);
            self.check_losses(verification)?;
        }
        self.fixture
            .wait("replicas match their primaries", Fixture::digests_match)
    }

    fn check_losses(&self, verification: Verification) -> Result<(), String> {
        if let Some(violation) = verification.violation {
            return Err(violation);
        }
        // A killed primary's last acknowledgement precedes the fault. An isolated one's comes later.
        let isolated = self.report.isolated.last();
        let lag = verification.loss_window.saturating_sub(isolated);
        if lag > LAG_MAX {
            let lost = verification.unreplicated_lost;
            return Err(format!(
                "{lost} acknowledged writes are lost, the first of them {lag:?} before the fault"
            ));
        }
        Ok(())
    }
}
