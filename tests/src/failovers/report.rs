//! The results of a failover run.

use std::fmt;
use std::time::Duration;

use almandine_probe::Verification;

/// Statistics of a run, and the violation that ended it, if any.
#[derive(Debug, Default)]
pub struct Report {
    pub rounds: usize,
    /// Kills, freezes, partitions and disk faults injected.
    pub faults: usize,
    /// Kills that interrupted the targeted resync, snapshot or rewrite.
    pub interrupted: usize,
    /// Kills after which a peer detected that the process had exited.
    pub detected_exits: usize,
    /// Rounds whose victim was also the Raft leader.
    pub leader_faults: usize,
    pub acknowledged: u64,
    /// Acknowledged writes confirmed to be on a replica.
    pub replicated: u64,
    /// Acknowledged, but on no replica when the node was killed.
    pub lost: u64,
    /// The longest time between a node's first lost write and its last acknowledgement.
    pub lost_span: Duration,
    /// Writes with an unknown outcome that turned out to be present.
    pub uncertain_kept: u64,
    /// Writes with an unknown outcome that turned out to be absent.
    pub uncertain_lost: u64,
    /// Errors seen by writers of unaffected shards.
    pub errors_elsewhere: u64,
    /// Latency of CLUSTER FAILOVER.
    pub command: Durations,
    /// Time from the kill to the first acknowledgement of a later write. For a planned failover, the longest time
    /// without one.
    pub gap: Durations,
    /// Time from a partition until the last write that the isolated primary acknowledged.
    pub isolated: Durations,
    /// Time from restarting the victim until it replicates again.
    pub rejoin: Durations,
    /// Time from restarting the victim until the cluster is healthy.
    pub recovery: Durations,
    /// The failed check that ended the run.
    pub violation: Option<String>,
}

impl Report {
    /// Adds one writer's results.
    pub(super) fn add(&mut self, verification: &Verification) {
        self.acknowledged += verification.acknowledged;
        self.replicated += verification.replicated;
        self.lost += verification.unreplicated_lost + verification.lost;
        self.lost_span = self.lost_span.max(verification.loss_window);
        self.uncertain_kept += verification.unacked_present;
        self.uncertain_lost += verification.unacked_absent;
    }

    /// Returns the report if the run passed.
    ///
    /// # Errors
    /// Returns the violation otherwise.
    pub fn into_result(self) -> Result<Report, String> {
        match self.violation {
            Some(violation) => Err(violation),
            None => Ok(self),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report {
            rounds,
            leader_faults,
            ..
        } = self;
        write!(f, "{rounds} rounds")?;
        if *leader_faults > 0 {
            write!(f, " ({leader_faults} hit the Raft leader)")?;
        }
        write!(
            f,
            "; {} faults, {} during the targeted operation, {} detected as process exits; {} writes acknowledged, {} \
             replicated and none of those lost; {} unreplicated lost, within their node's last {:?}; uncertain: {} \
             kept, {} lost; {} errors in other shards",
            self.faults,
            self.interrupted,
            self.detected_exits,
            self.acknowledged,
            self.replicated,
            self.lost,
            self.lost_span,
            self.uncertain_kept,
            self.uncertain_lost,
            self.errors_elsewhere
        )?;
        let timings = [
            ("command", &self.command),
            ("write gap", &self.gap),
            ("isolated", &self.isolated),
            ("rejoin", &self.rejoin),
            ("recovery", &self.recovery),
        ];
        for (name, durations) in timings {
            if let Some(summary) = durations.summary() {
                write!(f, "\n  {name:13} {summary}")?;
            }
        }
        Ok(())
    }
}

/// A series of measured durations.
#[derive(Debug, Default)]
pub struct Durations(Vec<Duration>);

impl Durations {
    pub(super) fn add(&mut self, duration: Duration) {
        self.0.push(duration);
    }

    /// Returns the latest sample, or zero if there is none.
    pub(super) fn last(&self) -> Duration {
        self.0.last().copied().unwrap_or_default()
    }

    /// Formats the median, p99 and maximum, or returns `None` if there are no samples.
    fn summary(&self) -> Option<String> {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        let at = |percent: usize| sorted.get((sorted.len() * percent / 100).min(sorted.len() - 1));
        let last = sorted.last()?;
        Some(format!(
            "median {:?}, p99 {:?}, max {last:?}",
            at(50)?,
            at(99)?
        ))
    }
}
