//! Random schedules for two sites. A round has a fault, often during a switch, or the loss of a site and a promotion.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use almandine_storage::Rng;

use super::{OUTAGES_MS, STREAM, Shape, Sites, promotions};
use crate::os;
use crate::os::forks::Side;
use crate::trials::keys::moving_slot;
use crate::trials::schedule::{choose, operate, send};
use crate::trials::trial::{Done, Mode};
use crate::trials::tripwire::{self, Fault, Outage, Trigger};
use crate::trials::{Options, Subject, clocks, report};

const DEPLOYMENTS: [(Shape, Mode); 4] = [
    (Shape::Cluster, Mode::Durable),
    (Shape::Group, Mode::Durable),
    (Shape::Cluster, Mode::Async),
    (Shape::Group, Mode::Async),
];

/// Sets up the sites of `options.seed`, and runs each schedule on a copy of them.
pub(crate) fn run_all(options: Options, seeds: Range<u64>, subject: Subject) -> Done {
    let run = match subject {
        Subject::Promotions => promotions::run,
        _ => run,
    };
    let (shape, mode) = DEPLOYMENTS[options.seed as usize % DEPLOYMENTS.len()];
    let mut sites = Sites::start(shape, mode, options)?;
    sites.follow_durably()?;
    for seed in seeds {
        if os::outside(|| report::branch(options.repeat_schedule(subject, seed))) == Side::Child {
            os::reseed(seed);
            let result = run(&mut sites, &mut Rng::new(!seed));
            report::finish(result.map_err(|error| format!("with {shape:?} and {mode:?}, {error}")));
        }
    }
    Ok(())
}

fn run(sites: &mut Sites, rng: &mut Rng) -> Done {
    for _ in 0..2 + rng.below(2) {
        sites.start_round();
        os::congest(
            STREAM,
            Duration::from_millis(choose(rng, &[0, 0, 100, 600])),
        );
        if rng.below(3) == 0 {
            lose_site(sites, rng)?;
        } else {
            disturb(sites, rng)?;
        }
        sites.restart();
        sites.check_round()?;
    }
    sites.finish()
}

fn pause(rng: &mut Rng) {
    let limit_ms = choose(rng, &[20, 200, 600]);
    thread::sleep(Duration::from_millis(rng.below(limit_ms) as u64));
}

/// Slows down the link of one node, and starts to move slots back and forth.
fn migrate(sites: &mut Sites, rng: &mut Rng) -> Done {
    let shards = sites.sites[sites.active].settled_shards()?;
    let nodes = &sites.sites[sites.active].nodes;
    let slow = rng.below(nodes.len());
    let delay = Duration::from_millis(rng.below(500) as u64);
    os::note(nodes[slow].id, &format!("a delay of {delay:?}"));
    sites.change_links(&nodes[slow..=slow], |a, b| os::delay(a, b, delay));
    if let Some(target) = shards.iter().position(|it| !it.has_slot(moving_slot())) {
        for shard in shards.iter().cycle().skip(target).take(rng.below(4)) {
            send(
                &nodes[shard.nodes[0]],
                format!("CLUSTER MIGRATION IMPORT 0 {}", moving_slot()),
            );
            pause(rng);
        }
    }
    Ok(())
}

fn lose_site(sites: &mut Sites, rng: &mut Rng) -> Done {
    sites.start_readers()?;
    migrate(sites, rng)?;
    let outage = choose(rng, &[Outage::Kill, Outage::PowerLoss, Outage::Partition]);
    let host = sites.sites[sites.active].nodes[0].id;
    tripwire::lock().crash(host, Fault::Sites(outage));
    pause(rng);
    sites.promote()
}

fn disturb(sites: &mut Sites, rng: &mut Rng) -> Done {
    migrate(sites, rng)?;
    for _ in 0..rng.below(4) {
        operate(&sites.sites[rng.below(2)], rng);
    }
    let nodes = Vec::from_iter(sites.sites.iter().flat_map(|site| &site.nodes));
    if rng.below(3) > 0 {
        send(choose(rng, &nodes), "CLUSTER STANDBY SWITCH".to_owned());
    }
    pause(rng);
    if rng.below(3) == 0 {
        clocks::jump(choose(rng, &nodes), rng);
    }
    let victim = choose(rng, &nodes).id;
    let outage = choose(rng, &[Outage::Kill, Outage::PowerLoss, Outage::Partition]);
    match rng.below(6) {
        0 => {
            os::note(victim, "freeze");
            os::freeze(victim);
        }
        1 => {
            os::note(victim, "isolation");
            os::isolate(victim);
        }
        _ => tripwire::lock().arm(Trigger::Countdown {
            fault: choose(rng, &[Fault::Kill, Fault::Sites(outage)]),
            steps: rng.below(40),
        }),
    }
    sites.round.has_failed = true;
    thread::sleep(Duration::from_millis(choose(rng, &OUTAGES_MS)));
    tripwire::lock().disarm();
    os::note(victim, "the trouble ends");
    Ok(())
}
