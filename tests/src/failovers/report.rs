//! The results of a failover run.

use std::fmt;
use std::time::Duration;

use almandine_probe::Found;

/// Statistics of a run, and the violation that ended it, if any.
#[derive(Debug, Default)]
pub struct Report {
    pub rounds: usize,
    /// Kills, freezes, partitions and disk faults injected.
    pub faults: usize,
    /// Kills that interrupted the targeted resync, snapshot or rewrite.
    pub amid: usize,
    /// Kills after which a peer detected that the process had exited.
    pub known_ends: usize,
    /// Rounds whose victim was also the Raft leader.
    pub of_leaders: usize,
    pub acknowledged: u64,
    /// Acknowledged writes confirmed to be on a replica.
    pub replicated: u64,
    /// Acknowledged, but on no replica when the node was killed.
    pub lost: u64,
    /// The longest time between a node's first lost write and its last acknowledgement.
    pub lost_span: Duration,
    /// Writes with an unknown outcome that turned out to be present.
    pub unheard: u64,
    /// Writes with an unknown outcome that turned out to be absent.
    pub unheard_gone: u64,
    /// Errors seen by writers of unaffected shards.
    pub errors_elsewhere: u64,
    /// Latency of CLUSTER FAILOVER.
    pub command: Durations,
    /// Time from the kill to the first acknowledgement of a later write. For a switchover, the longest time without
    /// one.
    pub gap: Durations,
    /// Time from restarting the victim until it replicates again.
    pub following: Durations,
    /// Time from restarting the victim until the cluster is healthy.
    pub whole: Durations,
    /// The failed check that ended the run.
    pub fault: Option<String>,
}

impl Report {
    /// Adds one writer's results.
    pub(super) fn add(&mut self, found: &Found) {
        self.acknowledged += found.acknowledged;
        self.replicated += found.replicated;
        self.lost += found.gone + found.lost;
        self.lost_span = self.lost_span.max(found.gone_span);
        self.unheard += found.unheard;
        self.unheard_gone += found.unheard_gone;
    }

    /// Returns the report if the run passed.
    ///
    /// # Errors
    /// Returns the violation otherwise.
    pub fn verdict(self) -> Result<Report, String> {
        match self.fault {
            Some(fault) => Err(fault),
            None => Ok(self),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report {
            rounds, of_leaders, ..
        } = self;
        write!(f, "{rounds} rounds")?;
        if *of_leaders > 0 {
            write!(f, " ({of_leaders} of the leader of the log)")?;
        }
        write!(
            f,
            "; {} faults, {} in the midst of what they should disturb, {} known to be the end of a process; {} acknowledged, {} replicated of which none is lost; {} \
             lost that were not replicated, the last {:?} of their node; uncertain: {} kept, {} lost; {} errors in other shards",
            self.faults,
            self.amid,
            self.known_ends,
            self.acknowledged,
            self.replicated,
            self.lost,
            self.lost_span,
            self.unheard,
            self.unheard_gone,
            self.errors_elsewhere
        )?;
        let figures = [
            ("command", &self.command),
            ("write gap", &self.gap),
            ("follows again", &self.following),
            ("whole again", &self.whole),
        ];
        for (name, durations) in figures {
            if let Some(figures) = durations.figures() {
                write!(f, "\n  {name:13} {figures}")?;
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

    pub(super) fn last_ms(&self) -> u128 {
        self.0.last().map_or(0, Duration::as_millis)
    }

    /// Formats the median, p99 and maximum, or returns `None` if there are no samples.
    fn figures(&self) -> Option<String> {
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
