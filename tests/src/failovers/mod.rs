//! Repeated planned and unplanned failovers under load. The shard must recover and keep every replicated write.
//!
//! Writers follow redirections like cluster clients. Each sends 0, 1, 2, ... with RPUSH, SADD, XADD and a two-key
//! script, and counts with INCR. A write with an unknown outcome is never retried, so a gap is a loss, a repeat is a
//! duplicate, and a number in only one of the two keys is a partially applied script.
//!
//! Every second writer uses WAIT, and its confirmed writes must never be lost. The other writers may lose only the tail
//! that the victim acknowledged from `LAG_MAX` before the fault. A partitioned primary may go on acknowledging writes
//! for at most `LEASE`. In durable mode (synchronous replication) no acknowledged write may be lost; a write that got
//! the UNCERTAIN error may or may not be present. Readers query every node to check that no two nodes serve a shard at
//! once.
//!
//! ```text
//!   mod.rs         test settings
//!   scenario.rs    the scenarios and the nodes that each needs
//!   runner.rs      runs the rounds
//!   faults.rs      kills, pauses, partitions and planned failovers
//!   interrupts.rs  kills during a full resync, a snapshot or an AOF rewrite
//!   disks.rs       full and slow disks
//!   readers.rs     detects two primaries in a shard
//!   fixture.rs     the cluster, its primaries and its health
//!   report.rs      results
//!   losses.rs      runs every scenario in both modes and tabulates the losses
//!   soak.rs        a long run with faults of all kinds
//!   history/       client histories under faults and operator actions, checked for linearizability
//!   mixed.rs       a mixed background workload
//!   resources.rs   tracks memory and file descriptor usage
//! ```

mod disks;
mod faults;
mod fixture;
pub mod history;
mod interrupts;
pub mod losses;
mod mixed;
mod readers;
mod report;
mod resources;
mod runner;
mod scenario;
pub mod soak;

use std::time::Duration;

use almandine_cluster::topology::AckMode;

pub use crate::cluster::ClusterMode;
pub use report::Report;
pub use runner::run;
pub use scenario::Scenario;

/// The longest replication lag at the time of a fault. Writes that were acknowledged earlier must survive.
const LAG_MAX: Duration = Duration::from_millis(500);
/// The lease that the manual promises. It is not the server's constant, so that a longer lease fails the test.
const LEASE: Duration = Duration::from_millis(500);

/// Test settings.
#[derive(Debug, Clone)]
pub struct Plan {
    pub mode: ClusterMode,
    pub scenario: Scenario,
    /// In most scenarios a single shard has two replicas; three shards have one each.
    pub shards: usize,
    /// Number of rounds.
    pub times: usize,
    /// Seed for the timing and the victims.
    pub seed: u64,
    /// Writers per shard.
    pub writers: usize,
    /// In durable mode no acknowledged write may be lost.
    pub ack_mode: AckMode,
    /// Minimum time under load before each fault. A failover takes longer right after the voter set changes.
    pub min_interval: Duration,
    /// Whether the nodes use mutual TLS between them.
    pub has_tls: bool,
}

/// Runs `times` rounds of a scenario as a test, with four writers for each shard.
///
/// # Panics
/// If a round fails, or no write was replicated.
#[track_caller]
pub fn assert_passes(
    mode: ClusterMode,
    ack_mode: AckMode,
    scenario: Scenario,
    shards: usize,
    times: usize,
) -> Report {
    let plan = Plan {
        mode,
        scenario,
        shards,
        times,
        seed: crate::seed(),
        writers: 4,
        ack_mode,
        min_interval: Duration::ZERO,
        has_tls: false,
    };
    eprintln!("{plan:?}");
    let report = run(&plan, |line| eprintln!("{line}")).into_result();
    let report = report.unwrap_or_else(|error| panic!("{error}"));
    eprintln!("{report}");
    assert_eq!(report.rounds, times);
    assert!(report.replicated > 0, "{report}");
    report
}
