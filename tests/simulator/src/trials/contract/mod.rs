//! Checks the promises of "What each mode guarantees" against the times that a run records.
//!
//! A case such as `crash/witness/snapshots/async` is a story, a layout, a kind of persistence and a mode. Unlike other
//! trials, a story expects service while some of its faults last. Each ends with a test of the verdict.
//!
//! `contract` checks the first three promises, in both modes, with each kind of persistence, and in a pair, two nodes
//! with a witness, three nodes and a cluster. A client records when each write was acknowledged. Its stories restart
//! nodes in any order, delay the replication stream and the load of files, crash the primary, and cut the power while a
//! host stays away. They fail if more is lost than the contract allows, or if the shard does not serve in time while
//! the faults last. A quarter of the deployments have the default timers, and the others shorter ones. In durable
//! mode, one story reads a write that the next failover loses.
//!
//! `contract --regions` runs those stories on a group and a cluster that span three regions, and adds stories in which
//! regions are cut off or lost. Each pair of regions has its own round trip of up to 250 ms, and half of the networks
//! have jitter and lose 1 % of their packets. Cuts are total or partial, steady or flapping, and in one direction or
//! both. A client on each data node increments and reads a counter. No two nodes may serve it at the same time, and in
//! durable mode its history must be linearizable.

mod counter;
mod ledger;
pub(crate) mod promise;
mod region_stories;
mod stage;
mod stories;
mod wan;

use almandine_storage::Rng;

pub(crate) use self::stage::Layout;
use self::stage::Stage;
use self::stories::{STORIES, Story};
use super::trial::{Done, Mode, Setting};
use super::{Options, Selection, report, simulate};
use crate::os;
use crate::os::forks::{Children, Side};

pub(crate) fn run(options: Options, selection: &Selection, layouts: &[Layout], count: u64) {
    let mut children = Children::default();
    let settings = || Setting::all().filter(|it| it.mode != Mode::Standalone);
    let deployments = layouts
        .iter()
        .flat_map(|&layout| settings().map(move |it| (layout, it)));
    let deployments = Vec::from_iter(deployments);
    for seed in options.seed..options.seed.saturating_add(count) {
        for (number, &(layout, setting)) in deployments.iter().enumerate() {
            let case = |story: &Story| format!("{}/{layout}/{setting}", story.name);
            let (flag, regional) = if layout.has_regions() {
                (" --regions", region_stories::STORIES)
            } else {
                ("", &[][..])
            };
            let stories = (STORIES.iter().chain(regional))
                .filter(|story| (story.applies)(layout, setting) && selection.has(&case(story)));
            let name = |story| format!("contract{flag} --seed {seed} --only {}", case(story));
            let stories = Vec::from_iter(stories.map(|story| (story, name(story))));
            let is_sampled = (number as u64).wrapping_add(seed) % selection.every == 0;
            if let Some((_, first)) = stories.first().filter(|_| is_sampled) {
                // Each deployment makes other choices.
                let seed = Rng::new(seed).bits().wrapping_add(number as u64);
                let options = Options { seed, ..options };
                // The list is not on the simulated heap, so the selection does not change a run.
                simulate(&mut children, options, first.clone(), move || {
                    tell_each(Stage::new(layout, setting, options)?, seed, &stories)
                });
            }
        }
    }
    children.wait_until(0);
    selection.report_unused();
}

/// Runs each story on a copy of the deployment.
fn tell_each(mut stage: Stage, seed: u64, stories: &[(&Story, String)]) -> Done {
    for (story, name) in stories {
        if os::outside(|| report::branch(name.clone())) == Side::Child {
            os::reseed(seed);
            let mut rng = Rng::new(!seed);
            let result = (story.run)(&mut stage, &mut rng).and_then(|()| stage.finish());
            let result = result.and_then(|()| stage.test_verdict(&mut rng));
            // Two primaries explain more than the loss that they cause.
            report::finish(stage.check_history().and(result));
        }
    }
    // Freeing the list inside the simulation would mix up the two heaps.
    os::forks::exit(0)
}
