//! Drill scenarios: kill primaries while clients write, then verify that the writes confirmed by WAIT survived.
//!
//! The drill's cluster has one shard: the `0` passed to `Writer` and `WriteProgress` is its index.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use almandine_probe::{
    Deployment, WriteProgress, Writer, under_load, wait_for, wait_for_writes, wait_until,
};
use almandine_storage::Rng;

use super::cluster::{DrillCluster, Shape};
use super::flags::Options;
use super::nodes::{NodeRole, Processes};
use super::report::{Failover, Report};

/// Bounds of the random number of writes to wait for before a kill.
const WRITES_MIN: usize = 200;
const WRITES_MAX: usize = 1000;
/// Minimum time under load before a kill. For half a second after a voter change, a failover must wait for the
/// primary's leases (time-limited permissions to serve) granted by the previous voters to expire.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Number of writes that show the cluster has recovered.
const RECOVERY_WRITES: u64 = 20;

/// Longest acceptable write outage after a kill.
const GAP_MAX: Duration = Duration::from_secs(15);
/// Time allowed for a restarted node to rejoin as a replica.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(30);

const HOME_REGION: &str = "east";
/// The write outage must last this long, which is the default of `cluster-region-failover-delay`.
const REGION_DELAY: Duration = Duration::from_secs(10);
/// Each round doubles the wait before the return, up to 64 times its first second.
const RETURN_TIMEOUT: Duration = Duration::from_secs(90);
const REGION_ARGS: &[&str] = &[
    "--cluster-home-region",
    HOME_REGION,
    "--cluster-region-return-delay",
    "1000",
];

/// A failover scenario, selected with `--scenario`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scenario {
    /// Two nodes: kill the primary, run CLUSTER FAILOVER FORCE, restart; then repeat with the roles reversed.
    Reverse,
    /// Three nodes: kill the primary, wait for automatic failover, restart.
    Automatic,
    /// Two nodes in each of two regions, and a witness: kill the home region, wait for the other, restart, wait for the return.
    Region,
}

impl Scenario {
    fn name(self) -> &'static str {
        match self {
            Scenario::Reverse => "reverse",
            Scenario::Automatic => "automatic",
            Scenario::Region => "region",
        }
    }

    fn shape(self, has_witness: bool) -> Shape {
        use NodeRole::{Data, Witness};
        let local = |roles| Shape {
            roles,
            regions: &[],
            shards: 1,
            args: &[],
        };
        match (self, has_witness) {
            (Scenario::Reverse, _) => local(&[Data, Data]),
            (Scenario::Automatic, false) => local(&[Data, Data, Data]),
            (Scenario::Automatic, true) => local(&[Data, Data, Witness]),
            (Scenario::Region, _) => Shape {
                roles: &[Data, Data, Data, Data, Witness],
                regions: &[HOME_REGION, HOME_REGION, "west", "west", "north"],
                shards: 1,
                args: REGION_ARGS,
            },
        }
    }

    fn description(self, has_witness: bool) -> &'static str {
        match (self, has_witness) {
            (Scenario::Reverse, _) => "two nodes, manual failover with CLUSTER FAILOVER FORCE",
            (Scenario::Automatic, false) => "three nodes, automatic failover",
            (Scenario::Automatic, true) => "two nodes and a witness, automatic failover",
            (Scenario::Region, _) => {
                "A and B in the home region, C and D in another, and a witness in a third"
            }
        }
    }

    /// Returns the number of failovers per round.
    fn failovers(self) -> usize {
        match self {
            Scenario::Reverse => 2,
            Scenario::Automatic | Scenario::Region => 1,
        }
    }
}

/// Runs the scenarios in order.
///
/// # Errors
/// Describes the step that failed or timed out.
pub(super) fn run(
    options: &Options,
    dir: &Path,
    processes: &Processes,
    report: &mut Report,
) -> Result<(), String> {
    let mut rng = Rng::new(options.seed);
    for scenario in options.scenarios() {
        let description = scenario.description(options.has_witness);
        report.heading(&format!("{}: {description}", scenario.name()));
        let dir = dir.join(scenario.name());
        let shape = scenario.shape(options.has_witness);
        let cluster = DrillCluster::start(&dir, processes, shape)?;
        let mut run = DrillRun {
            scenario: *scenario,
            cluster,
            report,
        };
        run.set_up()?;
        let mut writers = run.writers(options.writers);
        for _ in 0..options.rounds * scenario.failovers() {
            let writes = WRITES_MIN + rng.below(WRITES_MAX - WRITES_MIN);
            run.failover(&mut writers, writes as u64)?;
        }
        drop(processes.kill_all());
    }
    Ok(())
}

struct DrillRun<'a> {
    scenario: Scenario,
    cluster: DrillCluster,
    report: &'a mut Report,
}

impl DrillRun<'_> {
    fn set_up(&mut self) -> Result<(), String> {
        let nodes = &self.cluster.nodes;
        let describe = |index| {
            format!(
                "{} at port {}",
                nodes.name(index),
                nodes.address(index).port()
            )
        };
        let descriptions: Vec<String> = (0..nodes.count()).map(describe).collect();
        self.report
            .step(&format!("started {}", descriptions.join(", ")));
        self.cluster.join()?;
        let roles = self.cluster.roles();
        self.report
            .step(&format!("ADDSLOTSRANGE, MEET, REPLICATE: {roles}"));
        Ok(())
    }

    fn writers(&self, count: usize) -> Vec<Writer> {
        let nodes = &self.cluster.nodes;
        let addresses: Vec<_> = nodes
            .data_nodes()
            .map(|index| nodes.address(index))
            .collect();
        // Neither flag is set: the writers use no WAIT, and may lose no acknowledged write.
        let writer =
            |index: usize| Writer::new(0, &index.to_string(), addresses.clone(), false, false);
        (0..count).map(writer).collect()
    }

    /// Runs one failover under load and verifies the data.
    fn failover(&mut self, writers: &mut [Writer], writes: u64) -> Result<(), String> {
        let progress = WriteProgress::new(1);
        let killed = self.cluster.primary(0)?;
        let mut row = under_load(writers, &progress, || {
            self.kill_and_recover(killed, writes, &progress)
        })?;
        self.verify(writers, killed, &progress, &mut row)?;
        self.report.row(row);
        Ok(())
    }

    fn kill_and_recover(
        &mut self,
        killed: usize,
        writes: u64,
        progress: &WriteProgress,
    ) -> Result<Failover, String> {
        let name = self.cluster.nodes.name(killed).to_owned();
        let started_at = Instant::now();
        wait_for_writes(progress, 0, writes)?;
        thread::sleep(SETTLE_TIME.saturating_sub(started_at.elapsed()));
        let (victims, names) = self.victims(killed);
        self.report.step(&format!(
            "{} writes acknowledged; killing {names} (kill -9)",
            progress.count(0)
        ));
        progress.mark(0);
        for &node in &victims {
            self.cluster.nodes.kill(node);
        }
        if self.scenario == Scenario::Reverse {
            self.force_failover(killed)?;
        }
        let gap = wait_for(GAP_MAX, || progress.first_after_mark(0));
        let gap = gap.ok_or_else(|| {
            format!(
                "no write was acknowledged within {} s of the kill",
                GAP_MAX.as_secs()
            )
        })?;
        let roles = self.cluster.roles();
        self.report.step(&format!(
            "writes resumed {:.3} s after the kill; {roles}",
            gap.as_secs_f64()
        ));
        if self.scenario == Scenario::Region && gap < REGION_DELAY {
            return Err("the other region did not wait for the delay".to_owned());
        }
        wait_for_writes(progress, 0, RECOVERY_WRITES)?;
        let new_primary = self.cluster.nodes.name(self.cluster.primary(0)?).to_owned();
        let started_at = Instant::now();
        self.report.step(&format!("restarting {names}"));
        for &node in victims.iter().rev() {
            self.cluster.nodes.start(node)?;
        }
        if !wait_until(REJOIN_TIMEOUT, || self.has_rejoined(killed)) {
            return Err(format!(
                "{name} did not rejoin as a replica within {} s of its restart; {}",
                REJOIN_TIMEOUT.as_secs(),
                self.cluster.roles()
            ));
        }
        let rejoin_time = started_at.elapsed();
        let roles = self.cluster.roles();
        self.report.step(&format!(
            "{name} is in sync {:.3} s after its restart; {roles}",
            rejoin_time.as_secs_f64()
        ));
        if self.scenario == Scenario::Region {
            self.await_return()?;
        }
        self.cluster.wait_until_healthy()?;
        wait_for_writes(progress, 0, RECOVERY_WRITES)?;
        Ok(Failover {
            scenario: self.scenario.name(),
            change: format!("{name} -> {new_primary}"),
            gap,
            rejoin_time,
            verifications: Vec::new(),
        })
    }

    /// Returns the nodes to kill and their names: the neighbours of the primary in its region, and then the primary.
    fn victims(&self, primary: usize) -> (Vec<usize>, String) {
        let nodes = &self.cluster.nodes;
        let is_neighbour = |&node: &usize| {
            node != primary
                && nodes.region(node).is_some()
                && nodes.region(node) == nodes.region(primary)
        };
        let victims = Vec::from_iter(nodes.data_nodes().filter(is_neighbour).chain([primary]));
        let names = Vec::from_iter(victims.iter().map(|&node| nodes.name(node))).join(" and ");
        (victims, names)
    }

    fn has_rejoined(&self, node: usize) -> bool {
        // On a slow host, the role can be back before a check has seen the node as a replica.
        let is_back = self.scenario == Scenario::Region && self.cluster.primary(0) == Ok(node);
        is_back || self.cluster.is_replicating(node)
    }

    fn await_return(&self) -> Result<(), String> {
        let is_at_home = |node| self.cluster.nodes.region(node) == Some(HOME_REGION);
        let has_returned = wait_until(RETURN_TIMEOUT, || {
            self.cluster.primary(0).is_ok_and(is_at_home)
        });
        let roles = self.cluster.roles();
        if !has_returned {
            return Err(format!(
                "the primary did not return to the home region; {roles}"
            ));
        }
        self.report.step(&format!(
            "the primary has returned to the home region; {roles}"
        ));
        Ok(())
    }

    /// Promotes the surviving replica with CLUSTER FAILOVER FORCE.
    fn force_failover(&mut self, killed: usize) -> Result<(), String> {
        let nodes = &self.cluster.nodes;
        let mut survivors = nodes.data_nodes().filter(|index| *index != killed);
        let replica = survivors.next().ok_or("no replica to promote")?;
        let started_at = Instant::now();
        nodes.call(replica, &["CLUSTER", "FAILOVER", "FORCE"])?;
        self.report.step(&format!(
            "CLUSTER FAILOVER FORCE on {}: OK after {:.3} s",
            nodes.name(replica),
            started_at.elapsed().as_secs_f64()
        ));
        Ok(())
    }

    /// Checks the new primary's data against the acknowledged writes.
    fn verify(
        &mut self,
        writers: &mut [Writer],
        killed: usize,
        progress: &WriteProgress,
        row: &mut Failover,
    ) -> Result<(), String> {
        let primary = self.cluster.primary(0)?;
        let killed = self.cluster.nodes.address(killed);
        let mut client = self.cluster.nodes.client(primary)?;
        for writer in writers {
            row.verifications
                .push(writer.verify(&mut client, progress, &[killed])?);
        }
        self.cluster.wait_for_equal_digests()?;
        self.report.step(&format!(
            "{}; {} and its replicas have identical data",
            row.counts(),
            self.cluster.nodes.name(primary)
        ));
        Ok(())
    }
}
