//! The operations of two sites that have crash points.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use almandine_storage::Rng;

use super::{MODES, OUTAGES_MS, STREAM, Shape, Sites, WRITING};
use crate::os::forks::Children;
use crate::os::{self, HostId};
use crate::trials::host::Host;
use crate::trials::schedule::choose;
use crate::trials::trial::{Done, Trial};
use crate::trials::tripwire::{self, Fault, Outage, Trigger};
use crate::trials::{Options, Selection, report, reshapes, simulate};

/// The nodes of the shards between which the slot moves.
const SOURCE: Range<usize> = 0..2;
const TARGET: Range<usize> = 2..4;
/// The delay of a slow link. A migration takes less time.
const SLOW: Duration = Duration::from_millis(400);
/// Just less than the time for which a restarted site holds its writes.
const SILENCE: Duration = Duration::from_millis(2600);

struct Operation {
    name: &'static str,
    shapes: &'static [Shape],
    faults: &'static [Fault],
    /// Its steps are not crash points.
    prepare: fn(&mut Sites) -> Done,
    /// Returns when the operation is complete, or with an error after the fault.
    run: fn(&mut Sites) -> Done,
    /// Ends the fault.
    recover: fn(&mut Sites) -> Done,
}

const SWITCH: Operation = Operation {
    name: "site-switch",
    shapes: &[Shape::Group, Shape::Cluster],
    faults: &[
        Fault::Kill,
        Fault::Sites(Outage::Kill),
        Fault::Sites(Outage::PowerLoss),
        Fault::Sites(Outage::Partition),
    ],
    prepare: pair,
    // A request at the standby has all steps of one at the active site.
    run: |it| it.switch(1),
    recover: |it| {
        end_outage(it);
        Ok(())
    },
};

/// The active site is lost during a slot migration, and returns after the promotion of the standby.
const LOSS: Operation = Operation {
    name: "site-loss",
    shapes: &[Shape::Cluster],
    faults: &[Fault::Sites(Outage::Loss(0))],
    prepare: |it| {
        pair(it)?;
        it.start_readers()
    },
    run: |it| migrate(it, reshapes::MIGRATION.run),
    recover: |it| {
        it.promote()?;
        if !it.round.seen.iter().any(|name| name.contains("live")) {
            return Err("the standby has served no new key".to_owned());
        }
        it.restart();
        Ok(())
    },
};

const FOLLOW: Operation = Operation {
    name: "site-follow",
    prepare: |it| {
        it.start_writers(0);
        Ok(())
    },
    run: Sites::follow,
    recover: |it| {
        end_outage(it);
        it.sites[1].wait("the standby to start", |site| {
            site.nodes
                .iter()
                .all(|it| !it.text("INFO server").is_empty())
        })?;
        it.resume_follow()
    },
    ..SWITCH
};

const OPERATIONS: &[Operation] = &[
    FOLLOW,
    // Only the standby's primary may serve, whichever files a crash leaves it.
    Operation {
        name: "site-follow-alone",
        shapes: &[Shape::Group],
        faults: &[Fault::Sites(Outage::Kill), Fault::Sites(Outage::PowerLoss)],
        prepare: |it| {
            unlink_replicas(&mut it.sites[1])?;
            (FOLLOW.prepare)(it)
        },
        run: |it| {
            it.request_follow()?;
            it.sites[1].wait("the first sync", |site| {
                site.nodes[0].info("replication", "master_link_status") == "up"
            })?;
            // With `everysec`, a power loss at the source now takes back writes that the standby has.
            thread::sleep(Duration::from_secs(1));
            Ok(())
        },
        recover: |it| {
            // A restart restores their settings.
            it.sites[1].nodes[1..]
                .iter()
                .filter(|node| node.is_started())
                .for_each(Host::kill);
            (FOLLOW.recover)(it)
        },
    },
    SWITCH,
    // The report of the next epoch could overtake the last writes.
    Operation {
        name: "site-switch-slow-stream",
        shapes: &[Shape::Group],
        faults: &[Fault::Sites(Outage::PowerLoss)],
        prepare: |it| {
            pair(it)?;
            os::congest(STREAM, 2 * SLOW);
            Ok(())
        },
        ..SWITCH
    },
    // One shard confirms each stage long before the other.
    Operation {
        name: "site-switch-slow-shard",
        shapes: &[Shape::Cluster],
        faults: &[
            Fault::Sites(Outage::PowerLoss),
            Fault::Sites(Outage::Partition),
        ],
        prepare: |it| {
            pair(it)?;
            it.change_links(&it.sites[0].nodes[SOURCE], slow_down);
            Ok(())
        },
        ..SWITCH
    },
    Operation {
        name: "site-return",
        prepare: |it| {
            pair(it)?;
            it.change_links(&it.sites[0].nodes, os::partition);
            it.promote()
        },
        run: |it| {
            it.restart();
            it.converge().map(drop)
        },
        ..SWITCH
    },
    LOSS,
    // The old site has its leases again before it learns of the promotion.
    Operation {
        name: "site-loss-late-contact",
        shapes: &[Shape::Group],
        run: |_| Ok(()),
        recover: |it| {
            (LOSS.recover)(it)?;
            it.change_links(&it.sites[0].nodes, os::partition);
            thread::sleep(SILENCE);
            it.restart();
            Ok(())
        },
        ..LOSS
    },
    Operation {
        name: "site-loss-switch",
        run: SWITCH.run,
        ..LOSS
    },
    Operation {
        name: "site-loss-slow-target",
        prepare: |it| impair(it, TARGET, slow_down),
        ..LOSS
    },
    Operation {
        name: "site-loss-slow-source",
        prepare: |it| impair(it, SOURCE, slow_down),
        ..LOSS
    },
    Operation {
        name: "site-loss-cut-target",
        prepare: |it| impair(it, TARGET, os::partition),
        ..LOSS
    },
    Operation {
        name: "site-loss-cut-source",
        prepare: |it| impair(it, SOURCE, os::partition),
        ..LOSS
    },
    Operation {
        name: "site-loss-key-migration",
        prepare: |it| impair(it, TARGET, slow_down),
        run: |it| migrate(it, reshapes::KEY_MIGRATION.run),
        ..LOSS
    },
];

fn pair(sites: &mut Sites) -> Done {
    sites.follow_durably()?;
    sites.start_round();
    Ok(())
}

/// Empties the in-sync set of a group whose replicas keep running and voting.
fn unlink_replicas(site: &mut Trial) -> Done {
    site.nodes[0].call("CONFIG SET min-insync 1")?;
    for replica in &site.nodes[1..] {
        replica.call("CONFIG SET masteruser unknown masterauth wrong")?;
    }
    site.nodes[0].call("CLIENT KILL TYPE replica")?;
    // The last replicas leave the set only when something waits for them.
    site.nodes[0].call("PUBLISH unlinked 1")?;
    site.wait("the in-sync set to be empty", |site| {
        site.nodes[0].info("replication", "insync_replicas") == "0"
    })
}

fn slow_down(a: HostId, b: HostId) {
    os::delay(a, b, SLOW);
}

fn impair(sites: &mut Sites, nodes: Range<usize>, change: fn(HostId, HostId)) -> Done {
    (LOSS.prepare)(sites)?;
    sites.change_links(&sites.sites[0].nodes[nodes], change);
    Ok(())
}

/// Moves the slot, and gives the standby the time to follow.
fn migrate(sites: &mut Sites, run: fn(&mut Trial) -> Done) -> Done {
    run(&mut sites.sites[0])?;
    thread::sleep(SLOW + WRITING);
    Ok(())
}

/// The length of the outage differs from point to point.
fn end_outage(sites: &mut Sites) {
    let length_ms = choose(&mut Rng::new(os::trace()), &OUTAGES_MS);
    thread::sleep(Duration::from_millis(length_ms));
    sites.restart();
}

pub(crate) fn crash_points(children: &mut Children, options: Options, selection: &Selection) {
    for operation in OPERATIONS {
        for (shape, mode) in operation
            .shapes
            .iter()
            .flat_map(|&shape| MODES.map(|mode| (shape, mode)))
        {
            let case = format!("{}/{shape:?}/{mode:?}", operation.name).to_lowercase();
            for &fault in operation.faults.iter().filter(|_| selection.has(&case)) {
                let trigger = selection.trigger(fault, options);
                let name = options.repeat_case(&case);
                simulate(children, options, name, move || {
                    crash_at_each_step(Sites::start(shape, mode, options)?, operation, trigger)
                });
            }
        }
    }
}

fn crash_at_each_step(mut sites: Sites, operation: &Operation, trigger: Trigger) -> Done {
    (operation.prepare)(&mut sites).map_err(|error| format!("while setting up: {error}"))?;
    tripwire::lock().arm(trigger);
    let result = (operation.run)(&mut sites);
    if !sites.sites[0].has_crashed() {
        result?;
        os::outside(|| tripwire::lock().pass_last_step(sites.sites[1].nodes[0].id));
    }
    if sites.sites[0].has_crashed() {
        (operation.recover)(&mut sites)?;
        sites.check_round()?;
        report::finish(sites.finish());
    }
    Ok(())
}
