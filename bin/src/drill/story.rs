//! Drill scenarios: kill primaries while clients write, then verify that confirmed writes survived.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use almandine_probe::{
    Deployment, Watch, Writer, under_load, wait_for, wait_for_writes, wait_until,
};
use almandine_storage::Rng;

use super::flags::Options;
use super::nodes::{NodeRole, Processes};
use super::report::{Failover, Report};
use super::stage::Stage;

/// Bounds of the random number of writes to wait for before a kill.
const WRITES_MIN: usize = 200;
const WRITES_MAX: usize = 1000;
/// Minimum time under load before a kill. For half a second after a voter change, a failover must wait for leases
/// granted by the previous voters to expire.
const SETTLED: Duration = Duration::from_secs(1);
/// Number of writes that show the cluster has recovered.
const WRITES_AFTER: u64 = 20;

/// Longest acceptable write outage after a kill.
const GAP_MAX: Duration = Duration::from_secs(15);
/// Time allowed for a restarted node to rejoin as a replica.
const RETURN_MAX: Duration = Duration::from_secs(30);

/// A failover scenario, selected with `--story`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Story {
    /// Two nodes: kill the primary, run CLUSTER FAILOVER FORCE, restart; then repeat with the roles reversed.
    Reverse,
    /// Three nodes: kill the primary, wait for automatic failover, restart.
    Automatic,
}

impl Story {
    fn name(self) -> &'static str {
        match self {
            Story::Reverse => "reverse",
            Story::Automatic => "automatic",
        }
    }

    fn duties(self, has_witness: bool) -> &'static [NodeRole] {
        match (self, has_witness) {
            (Story::Reverse, _) => &[NodeRole::Data, NodeRole::Data],
            (Story::Automatic, false) => &[NodeRole::Data, NodeRole::Data, NodeRole::Data],
            (Story::Automatic, true) => &[NodeRole::Data, NodeRole::Data, NodeRole::Witness],
        }
    }

    fn is_about(self, has_witness: bool) -> &'static str {
        match (self, has_witness) {
            (Story::Reverse, _) => "two nodes, and an operator who says FORCE",
            (Story::Automatic, false) => "three nodes, and nobody who does anything",
            (Story::Automatic, true) => "two nodes with a witness, and nobody who does anything",
        }
    }

    /// Returns the number of failovers per round.
    fn failovers(self) -> usize {
        match self {
            Story::Reverse => 2,
            Story::Automatic => 1,
        }
    }
}

/// Runs the scenarios in order.
///
/// # Errors
/// Describes the step that failed or timed out.
pub(super) fn play(
    options: &Options,
    dir: &Path,
    processes: &Processes,
    report: &mut Report,
) -> Result<(), String> {
    let mut rng = Rng::new(options.seed);
    for story in &options.stories {
        let about = story.is_about(options.has_witness);
        report.heading(&format!("{}: {about}", story.name()));
        let dir = dir.join(story.name());
        let stage = Stage::start(&dir, processes, story.duties(options.has_witness))?;
        let mut play = DrillRun {
            story: *story,
            stage,
            report,
        };
        play.set_up()?;
        let mut writers = play.writers(options.writers);
        for _ in 0..options.rounds * story.failovers() {
            let writes = WRITES_MIN + rng.below(WRITES_MAX - WRITES_MIN);
            play.failover(&mut writers, writes as u64)?;
        }
        drop(processes.end());
    }
    Ok(())
}

struct DrillRun<'a> {
    story: Story,
    stage: Stage,
    report: &'a mut Report,
}

impl DrillRun<'_> {
    fn set_up(&mut self) -> Result<(), String> {
        let nodes = &self.stage.nodes;
        let place = |number| {
            format!(
                "{} at port {}",
                nodes.name(number),
                nodes.address(number).port()
            )
        };
        let places: Vec<String> = (0..nodes.count()).map(place).collect();
        self.report.step(&format!("started {}", places.join(", ")));
        self.stage.join()?;
        let roles = self.stage.roles();
        self.report
            .step(&format!("ADDSLOTSRANGE, MEET, REPLICATE: {roles}"));
        Ok(())
    }

    fn writers(&self, count: usize) -> Vec<Writer> {
        let nodes = &self.stage.nodes;
        let addresses: Vec<_> = nodes
            .with_data()
            .map(|number| nodes.address(number))
            .collect();
        let writer =
            |number: usize| Writer::new(0, &number.to_string(), addresses.clone(), true, true);
        (0..count).map(writer).collect()
    }

    /// Runs one failover under load and verifies the data.
    fn failover(&mut self, writers: &mut [Writer], writes: u64) -> Result<(), String> {
        let watch = Watch::new(1);
        let killed = self.stage.primary()?;
        let mut row = under_load(writers, &watch, || self.act(killed, writes, &watch))?;
        self.compare(writers, killed, &watch, &mut row)?;
        self.report.row(row);
        Ok(())
    }

    fn act(&mut self, killed: usize, writes: u64, watch: &Watch) -> Result<Failover, String> {
        let name = self.stage.nodes.name(killed).to_owned();
        let begun = Instant::now();
        wait_for_writes(watch, 0, writes)?;
        thread::sleep(SETTLED.saturating_sub(begun.elapsed()));
        self.report.step(&format!(
            "{} writes are answered; kill -9 of {name}",
            watch.count(0)
        ));
        watch.mark(0);
        self.stage.nodes.kill(killed);
        if self.story == Story::Reverse {
            self.force(killed)?;
        }
        let gap = wait_for(GAP_MAX, || watch.first_after_mark(0));
        let gap =
            gap.ok_or_else(|| format!("no write was answered for {} s", GAP_MAX.as_secs()))?;
        let roles = self.stage.roles();
        self.report.step(&format!(
            "writes go on {:.3} s after the kill; {roles}",
            gap.as_secs_f64()
        ));
        wait_for_writes(watch, 0, WRITES_AFTER)?;
        let begun = Instant::now();
        self.report.step(&format!("{name} is started again"));
        self.stage.nodes.start(killed)?;
        if !wait_until(RETURN_MAX, || self.stage.is_replicating(killed)) {
            return Err(format!(
                "{name} does not follow {} s after its start; {}",
                RETURN_MAX.as_secs(),
                self.stage.roles()
            ));
        }
        let in_sync = begun.elapsed();
        let roles = self.stage.roles();
        self.report.step(&format!(
            "{name} is in sync {:.3} s after its start; {roles}",
            in_sync.as_secs_f64()
        ));
        self.stage.wait_until_whole()?;
        wait_for_writes(watch, 0, WRITES_AFTER)?;
        let leader = self.stage.nodes.name(self.stage.primary()?);
        Ok(Failover {
            story: self.story.name(),
            change: format!("{name} -> {leader}"),
            gap,
            in_sync,
            found: Vec::new(),
        })
    }

    /// Promotes the surviving replica with CLUSTER FAILOVER FORCE.
    fn force(&mut self, killed: usize) -> Result<(), String> {
        let nodes = &self.stage.nodes;
        let mut others = nodes.with_data().filter(|number| *number != killed);
        let other = others.next().ok_or("there is no replica")?;
        let begun = Instant::now();
        nodes.ask(other, &["CLUSTER", "FAILOVER", "FORCE"])?;
        self.report.step(&format!(
            "CLUSTER FAILOVER FORCE on {}: OK after {:.3} s",
            nodes.name(other),
            begun.elapsed().as_secs_f64()
        ));
        Ok(())
    }

    /// Checks the new primary's data against the acknowledged writes.
    fn compare(
        &mut self,
        writers: &mut [Writer],
        killed: usize,
        watch: &Watch,
        row: &mut Failover,
    ) -> Result<(), String> {
        let primary = self.stage.primary()?;
        let killed = self.stage.nodes.address(killed);
        let mut client = self.stage.nodes.client(primary)?;
        for writer in writers {
            row.found
                .push(writer.compare(&mut client, watch, &[killed])?);
        }
        self.stage.wait_until_same()?;
        self.report.step(&format!(
            "{}; {} and its replicas hold the same",
            row.counts(),
            self.stage.nodes.name(primary)
        ));
        Ok(())
    }
}
