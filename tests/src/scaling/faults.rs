//! Kills or partitions the source, the target or the Raft leader during slot migrations between three primaries with a
//! replica each.
//!
//! A job is one migration. In the final pause, the source holds back writes to the moving slots until the target has
//! confirmed all data and the new owner is committed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use almandine_cluster::slot::SLOTS;
use almandine_probe::Deployment;
use almandine_storage::Rng;

use super::{Dataset, Stage, Writers, pause};
use crate::cluster::{Cluster, Plan, Topology};
use crate::process::LinkFault;

/// The slots that move in every round. Each shard keeps others.
const MOVING: RangeInclusive<usize> = 0..=4095;
/// The longest fault. Long ones cause a failover, and short ones do not.
const FAULT_MAX_MS: usize = 1500;
/// About the time from the target's last confirmation until the new owner is committed.
const COMMIT_TIME: Duration = Duration::from_millis(4);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Rounds between verifications of the dataset. The writers' keys are verified in every round.
const VERIFY_INTERVAL: usize = 10;

#[derive(Debug, Clone, Copy)]
enum Victim {
    Source,
    Target,
    RaftLeader,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Partition(LinkFault),
}

struct Run {
    cluster: Cluster,
    rng: Rng,
    /// An estimate of how long a migration takes without a fault.
    duration: Duration,
    counts: BTreeMap<String, usize>,
}

/// Runs `times` migrations of a quarter of `megabytes`, each with one fault.
///
/// # Panics
/// If a slot has no owner or two, a write is lost or duplicated, or a job does not end with success or a reason.
pub fn run(times: usize, megabytes: usize, seed: u64, log: fn(&str)) {
    log(&format!("seed {seed}"));
    let plan = Plan::new()
        .proxies()
        .args(&["--appendonly", "yes", "--ack-mode", "durable"]);
    let mut cluster = plan
        .args(&["--cluster-allow-replica-migration", "no"])
        .start_shards(3, 1);
    for text in [
        "Slot migration failed",
        "Slot migration was cancelled",
        // A promoted target may have received the first copies before the Raft entry of their migration.
        "Quarantined keys",
        "The AOF ends with an incomplete command",
    ] {
        cluster.allow_warning(text);
    }
    let dataset = Dataset::write(&cluster, "data", megabytes);
    cluster.wait_until_healthy();
    let job = cluster.migrate(cluster.owner_of(SLOTS - 1), MOVING);
    let duration =
        Duration::from_millis(job.integer("end_time").abs_diff(job.integer("create_time")));
    let mut run = Run {
        cluster,
        rng: Rng::new(seed),
        duration,
        counts: BTreeMap::new(),
    };
    for round in 1..=times {
        let started = Instant::now();
        let summary = run.round(round);
        if round % VERIFY_INTERVAL == 0 || round == times {
            dataset.verify(&run.cluster);
            run.cluster.wait_until_replicas_match();
        }
        log(&format!(
            "round {round} ({:.1?}): {summary}",
            started.elapsed()
        ));
    }
    for (name, count) in &run.counts {
        log(&format!("{count:>8} {name}"));
    }
}

impl Run {
    fn round(&mut self, round: usize) -> String {
        let writers = Writers::for_faults(&self.cluster, &format!("round-{round}"));
        let topology = self.cluster.wait_until_healthy();
        let owner = self.cluster.owner_of(*MOVING.start());
        let (sources, targets): (Vec<_>, Vec<_>) = self
            .cluster
            .shards_in(&topology)
            .into_iter()
            .partition(|it| it.contains(&owner));
        let (source, target) = (&sources[0], &targets[self.rng.below(targets.len())]);
        let victim = [Victim::Source, Victim::Target, Victim::RaftLeader][round % 3];
        let number = match victim {
            Victim::Source => source[0],
            Victim::Target => target[0],
            Victim::RaftLeader => self.raft_leader(&topology),
        };
        let fault = match self.rng.below(4) {
            0 => Fault::Partition(LinkFault::Closed),
            1 => Fault::Partition(LinkFault::Silent),
            _ => Fault::Kill,
        };

        let (id, moment) = self.start_migration(source[0], target[0]);
        self.inject(fault, number);
        let job = self.cluster.wait_for_job(&id);
        self.cluster.wait_until_healthy();
        self.check_owners();

        let (state, reason) = (job.text("state"), job.text("last_error"));
        let expected = match state.as_str() {
            "completed" => target,
            "failed" if !reason.is_empty() => source,
            _ => panic!(
                "the job has ended without a reason: {job:?}\n{}",
                self.cluster.logs()
            ),
        };
        for slot in [*MOVING.start(), *MOVING.end()] {
            assert!(
                expected.contains(&self.cluster.owner_of(slot)),
                "slot {slot} has the wrong owner after {job:?}"
            );
        }
        let tally = writers.finish(&self.cluster);
        assert!(!tally.errors.contains_key("ASK"), "{tally}");

        let retries = job.integer("retries");
        self.count(&format!("faults {moment}"), 1);
        self.count(&format!("jobs {state}"), 1);
        self.count("jobs with more than one attempt", usize::from(retries > 0));
        self.count(
            "writes acknowledged, none lost or duplicated",
            tally.acknowledged,
        );
        format!(
            "{fault:?} of {victim:?} (node {number}) {moment}: {state}, {retries} retries, last error {reason:?}"
        )
    }

    fn count(&mut self, name: &str, count: usize) {
        *self.counts.entry(name.to_owned()).or_default() += count;
    }

    fn raft_leader(&self, topology: &Topology) -> usize {
        let id = self.cluster.retry(|| {
            self.cluster
                .raft_status(0)
                .and_then(|it| it.leader)
                .ok_or("no Raft leader".to_owned())
        });
        self.cluster.number_of(&topology.nodes[&id])
    }

    /// Starts a migration, and waits for a random time after its start or, in a third of the rounds, after the start
    /// of its final pause. Returns its ID, and how far the source reports it to be.
    fn start_migration(&mut self, source: usize, target: usize) -> (String, &'static str) {
        let cluster = &self.cluster;
        let start = || cluster.import(target, MOVING);
        let awaits_pause = self.rng.below(3) == 0;
        let (id, window) = match awaits_pause {
            true => (
                cluster.hold_migration(target, Stage::FinalPause, start),
                COMMIT_TIME,
            ),
            false => (start(), self.duration),
        };
        cluster.release_migration(target);
        pause(window * self.rng.below(100) as u32 / 100);
        let has_ended = cluster.job(source, &id).is_ok_and(|job| job.has_ended());
        if !awaits_pause {
            // Shorten the estimate if the job ended before the fault, else lengthen it. These factors balance when one
            // fault in seven comes too late.
            self.duration = window.mul_f64(if has_ended { 0.75 } else { 1.05 });
        }
        let moment = match (has_ended, awaits_pause) {
            (true, _) => "just after the job",
            (false, true) => "while the job was active, in its final pause",
            (false, false) => "while the job was active, at a random time",
        };
        (id, moment)
    }

    /// Applies a fault for a random time, and undoes it.
    fn inject(&mut self, fault: Fault, number: usize) {
        match fault {
            Fault::Kill => self.cluster.kill(number),
            Fault::Partition(link) => self.cluster.isolate(number, link),
        }
        let end = Instant::now() + Duration::from_millis(self.rng.below(FAULT_MAX_MS) as u64);
        while Instant::now() < end {
            self.check_owners();
            pause(SAMPLE_INTERVAL);
        }
        match fault {
            Fault::Kill => self.cluster.restart(number).expect("the node restarts"),
            Fault::Partition(_) => self.cluster.heal(),
        }
    }

    /// Checks that every running node reports exactly one owner for each slot.
    fn check_owners(&self) {
        for number in self.cluster.running() {
            let topology = self.cluster.topology_of(number);
            let mut owners = vec![0_u8; SLOTS];
            topology
                .nodes
                .values()
                .flat_map(|it| it.slot_numbers())
                .for_each(|slot| owners[slot] += 1);
            assert!(
                owners == [1; SLOTS],
                "node {number} reports {topology:?}\n{}",
                self.cluster.logs()
            );
        }
    }
}
