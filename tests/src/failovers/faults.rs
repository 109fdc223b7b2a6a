//! Kills, pauses, partitions and planned failovers.

use std::time::{Duration, Instant};

use almandine_probe::{Deployment, WriteProgress};

use super::fixture::{Fixture, TIMEOUT};
use super::runner::Runner;
use super::{LEASE, Scenario};
use crate::process::{LinkFault, wait_for};
use crate::resp::Value;

/// Maximum time that a replica stays frozen, both before and after its primary is killed. It exceeds the 1 s after
/// which a primary stops waiting for that replica's acknowledgements.
const FROZEN_MAX_MS: usize = 2000;
/// Maximum time that a primary stays isolated after the failover.
const ISOLATED_MAX_MS: usize = 1000;
/// Writes per shard that count as having recovered.
pub(super) const RECOVERY_WRITES: u64 = 100;

impl Runner<'_> {
    /// Returns the shard's primary and records a fault against it.
    pub(super) fn victim(&mut self, shard: usize) -> Result<usize, String> {
        let victim = self.fixture.primary(shard)?;
        self.report.leader_faults += usize::from(self.fixture.is_raft_leader(victim));
        self.report.faults += 1;
        Ok(victim)
    }

    /// Returns a random replica of the shard.
    pub(super) fn replica(&mut self, shard: usize, primary: usize) -> usize {
        let members = self.fixture.members(shard).iter().copied();
        let replicas: Vec<usize> = members.filter(|member| *member != primary).collect();
        replicas[self.rng.below(replicas.len())]
    }

    pub(super) fn kill(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let victim = self.victim(shard)?;
        let exits = self.fixture.detected_exits();
        progress.mark(shard);
        self.fixture.cluster.kill(victim);
        if self.plan.scenario == Scenario::ReverseFailover {
            let other = self.replica(shard, victim);
            let [_, forced] = self.fixture.promotion_commands();
            self.promote(other, forced)?;
        }
        self.fail_over_and_rejoin(shard, victim, progress)?;
        self.report.detected_exits += usize::from(self.fixture.detected_exits() > exits);
        Ok(vec![victim])
    }

    /// Checks that no node mistook a frozen or partitioned peer for an exited process. `exits` is the number of peer
    /// exits that the nodes had logged before the fault.
    fn check_no_exit_detected(&self, exits: usize) -> Result<(), String> {
        match self.fixture.detected_exits() == exits {
            true => Ok(()),
            false => Err("a live process was reported as exited".to_owned()),
        }
    }

    /// Waits for the failover, restarts the victim and waits until it rejoins as a replica.
    pub(super) fn fail_over_and_rejoin(
        &mut self,
        shard: usize,
        victim: usize,
        progress: &WriteProgress,
    ) -> Result<(), String> {
        self.wait_for_failover(shard, progress)?;
        let started = Instant::now();
        self.fixture.cluster.restart(victim)?;
        self.wait_for_rejoin(victim, started)?;
        self.wait_for_writes(progress, RECOVERY_WRITES)
    }

    /// Waits until the shard accepts writes again, and records the downtime.
    pub(super) fn wait_for_failover(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<(), String> {
        let gap = wait_for(TIMEOUT, || progress.first_after_mark(shard));
        self.report.gap.add(gap.ok_or("no node accepts writes")?);
        self.wait_for_writes(progress, RECOVERY_WRITES)
    }

    pub(super) fn wait_for_rejoin(
        &mut self,
        victim: usize,
        started: Instant,
    ) -> Result<(), String> {
        self.fixture
            .wait("the old primary has rejoined as a replica", |fixture| {
                fixture.is_replicating(victim)
            })?;
        self.report.rejoin.add(started.elapsed());
        self.fixture.wait_until_healthy()?;
        self.report.recovery.add(started.elapsed());
        Ok(())
    }

    /// Freezes the primary until a replica is promoted.
    pub(super) fn freeze(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let victim = self.victim(shard)?;
        let exits = self.fixture.detected_exits();
        progress.mark(shard);
        self.fixture.cluster.freeze(victim);
        self.fixture.wait_for_new_primary(shard, victim)?;
        self.check_no_exit_detected(exits)?;
        let started = Instant::now();
        self.fixture.cluster.thaw(victim);
        self.wait_for_failover(shard, progress)?;
        self.wait_for_rejoin(victim, started)?;
        self.wait_for_writes(progress, RECOVERY_WRITES)?;
        Ok(vec![victim])
    }

    /// Freezes a replica, kills the primary after a random delay, and resumes the replica.
    pub(super) fn freeze_and_kill(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let victim = self.victim(shard)?;
        let frozen = self.replica(shard, victim);
        self.report.faults += 1;
        self.fixture.cluster.freeze(frozen);
        self.sleep_randomly(FROZEN_MAX_MS, progress);
        progress.mark(shard);
        self.fixture.cluster.kill(victim);
        self.sleep_randomly(FROZEN_MAX_MS, progress);
        self.fixture.cluster.thaw(frozen);
        self.fail_over_and_rejoin(shard, victim, progress)?;
        Ok(vec![victim])
    }

    /// Partitions the primary from its peers until some time after the failover.
    pub(super) fn isolate(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let victim = self.victim(shard)?;
        let fault = [LinkFault::Closed, LinkFault::Silent][self.rng.below(2)];
        let exits = self.fixture.detected_exits();
        progress.mark(shard);
        self.fixture.cluster.isolate(victim, fault);
        // The links break one after another, so the lease can be renewed until now, when replication has already stopped.
        let isolated_at = progress.now();
        self.fixture.wait_for_new_primary(shard, victim)?;
        self.check_no_exit_detected(exits)?;
        self.wait_for_failover(shard, progress)?;
        self.sleep_randomly(ISOLATED_MAX_MS, progress);
        let started = Instant::now();
        self.fixture.cluster.heal();
        self.wait_for_rejoin(victim, started)?;
        self.wait_for_writes(progress, RECOVERY_WRITES)?;
        let last_sent = progress.last_sent(shard, self.fixture.address(victim));
        let isolated = Duration::from_nanos(last_sent.saturating_sub(isolated_at));
        self.report.isolated.add(isolated);
        match isolated > LEASE {
            true => Err(format!(
                "the primary acknowledged a write that was sent {isolated:?} after its isolation"
            )),
            false => Ok(vec![victim]),
        }
    }

    pub(super) fn restart_empty(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let victim = self.victim(shard)?;
        progress.mark(shard);
        self.fixture.cluster.kill(victim);
        self.fixture.cluster.delete_dataset(victim)?;
        let started = Instant::now();
        self.fixture.cluster.restart(victim)?;
        self.wait_for_failover(shard, progress)?;
        self.wait_for_rejoin(victim, started)?;
        self.wait_for_writes(progress, RECOVERY_WRITES)?;
        Ok(vec![victim])
    }

    /// Kills the primary and then its successor, and restarts both.
    pub(super) fn kill_two(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let mut victims = Vec::new();
        for _ in 0..2 {
            let victim = self.victim(shard)?;
            progress.mark(shard);
            self.fixture.cluster.kill(victim);
            victims.push(victim);
            self.wait_for_failover(shard, progress)?;
            // A replica that has not synced with the new primary would not be promoted.
            let is_safe = |fixture: &Fixture| fixture.is_safe_without_primary(shard, &victims);
            self.fixture.wait("a replica is in sync", is_safe)?;
        }
        let started = Instant::now();
        for victim in &victims {
            self.fixture.cluster.restart(*victim)?;
        }
        for victim in &victims {
            self.wait_for_rejoin(*victim, started)?;
        }
        self.wait_for_writes(progress, RECOVERY_WRITES)?;
        Ok(victims)
    }

    pub(super) fn run_planned_failover(
        &mut self,
        shard: usize,
        progress: &WriteProgress,
    ) -> Result<Vec<usize>, String> {
        let primary = self.fixture.primary(shard)?;
        let chosen = self.replica(shard, primary);
        self.report.faults += 1;
        progress.mark(shard);
        let [planned, _] = self.fixture.promotion_commands();
        self.promote(chosen, planned)?;
        self.fixture.wait_until_healthy()?;
        self.wait_for_writes(progress, RECOVERY_WRITES)?;
        self.report.gap.add(progress.gap(shard));
        match self.fixture.primary(shard)? {
            now if now == chosen => Ok(Vec::new()),
            now => Err(format!(
                "expected node {chosen} to be primary, found node {now}"
            )),
        }
    }

    /// Sends a promotion command to a replica, which must accept it.
    fn promote(&mut self, replica: usize, line: &str) -> Result<(), String> {
        let started = Instant::now();
        match self.fixture.cluster.try_call(replica, line)? {
            reply if reply == Value::ok() => {
                self.report.command.add(started.elapsed());
                Ok(())
            }
            reply => Err(format!("{line}: {reply:?}")),
        }
    }
}
