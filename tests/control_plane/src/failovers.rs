//! Schedules in which shards serve clients while nodes crash, freeze, lose their files and are partitioned. Operators
//! also run planned and forced failovers and change durability settings.

use almandine_cluster::failover::{Event, MinInSync, Settings, TwoNodePolicy};
use almandine_cluster::machine::Proposal;
use almandine_cluster::slot::{SLOTS, Slot, SlotSet};
use almandine_cluster::topology::{AckMode, Change, Kind, Role};
use almandine_storage::Rng;

use super::converge;
use super::world::World;

/// Time allowed for the cluster to form.
const SETUP_MS: u64 = 10_000;
/// Time before the first fault.
const WARM_UP_MS: u64 = 1_500;
const FAULT_PHASE_MS: u64 = 9_000;

/// The size of each shard and the number of witnesses. Hosts are numbered in that order, each shard's primary first.
pub(crate) struct Plan<'a> {
    pub(crate) shards: &'a [usize],
    pub(crate) witnesses: usize,
    /// Whether operators also run TAKEOVER.
    pub(crate) takes_over: bool,
}

impl Plan<'_> {
    pub(crate) fn kinds(&self) -> Vec<Kind> {
        let nodes: usize = self.shards.iter().sum();
        let mut kinds = vec![Kind::Data; nodes];
        kinds.resize(nodes + self.witnesses, Kind::Witness);
        kinds
    }

    /// Returns each data node's primary, and its slots if it is a primary itself.
    fn assignments(&self) -> Vec<(usize, Option<SlotSet>)> {
        let share = SLOTS / self.shards.len();
        let mut assignments = Vec::new();
        for (number, &members) in self.shards.iter().enumerate() {
            let primary = assignments.len();
            let slots = Slot::all().skip(number * share).take(share);
            assignments.push((primary, Some(slots.collect())));
            assignments.extend((1..members).map(|_| (primary, None)));
        }
        assignments
    }
}

pub(crate) fn settings(rng: &mut Rng) -> Settings {
    Settings {
        two_node_policy: match rng.below(2) {
            0 => TwoNodePolicy::PrimarySurvives,
            _ => TwoNodePolicy::Consistent,
        },
        ack_mode: match rng.below(3) {
            0 => AckMode::Async,
            _ => AckMode::Durable,
        },
        min_insync: MinInSync::Fixed(1 + usize::from(rng.below(4) == 0)),
        isr_timeout_ms: 200 + rng.below(1_000) as u64,
        ..Settings::default()
    }
}

/// Runs a schedule and returns its world. `prepare` is called on the world first.
pub(crate) fn run(seed: u64, mut rng: Rng, prepare: fn(&mut World)) -> Result<World, String> {
    let (shards, witnesses): (&[usize], usize) = match rng.below(8) {
        0 | 1 => (&[2], 0),
        2 | 3 => (&[2], 1),
        4..=6 => (&[3], 0),
        _ => (&[2, 2], 1),
    };
    let plan = Plan {
        shards,
        witnesses,
        takes_over: rng.below(4) == 0,
    };
    let mut world = World::new(seed, &plan.kinds());
    prepare(&mut world);
    form_cluster(&mut world, &plan)?;
    let settings = settings(&mut rng);
    world.service.transfer_max_ms = [0, 300, 3_000][rng.below(3)];
    world.serve_clients(settings)?;
    world.run_for(WARM_UP_MS)?;
    let end = world.now() + FAULT_PHASE_MS;
    while world.now() < end {
        disturb(&mut world, &mut rng, &plan)?;
        let pause = match rng.below(4) {
            0 => 1_200,
            _ => 250,
        };
        world.run_for(10 + rng.below(pause) as u64)?;
    }
    world.heal();
    converge(&mut world)?;
    Ok(world)
}

/// Cuts off the primary until about when it is suspected, and then lets it reach one voter, which may renew its lease.
pub(crate) fn run_late_renewal(seed: u64, mut rng: Rng) -> Result<World, String> {
    let plan = Plan {
        shards: &[3],
        witnesses: 0,
        takes_over: false,
    };
    let mut world = World::new(seed, &plan.kinds());
    form_cluster(&mut world, &plan)?;
    world.serve_clients(settings(&mut rng))?;
    for _ in 0..8 {
        world.run_for(3_000)?;
        let primary = (0..3).find(|&it| world.is_serving(it)).unwrap_or(0);
        let step = 1 + rng.below(2);
        for (step, ms) in [(step, 1_500), (3 - step, 300 + rng.below(300) as u64)] {
            world.partition(primary, (primary + step) % 3, ms);
            world.partition((primary + step) % 3, primary, ms);
        }
    }
    world.heal();
    converge(&mut world)?;
    Ok(world)
}

pub(crate) fn form_cluster(world: &mut World, plan: &Plan<'_>) -> Result<(), String> {
    let assignments = plan.assignments();
    for host in 1..world.len() {
        let client = world.next_client();
        world.meet(host, 0, client);
        world.run_for(100)?;
    }
    let end = world.now() + SETUP_MS;
    while world.now() < end {
        let mut is_formed = world.member_count(0) == world.len();
        for (host, (primary, slots)) in assignments.iter().enumerate() {
            let (node, primary_id) = (world.node_id(host), world.node_id(*primary));
            let topology = world.topology(0);
            let role = topology.and_then(|topology| topology.role(node));
            let change = match (role, slots) {
                (Some(Role::Primary(_)), None) => Change::Replicate {
                    node,
                    primary: primary_id,
                },
                (Some(Role::Primary(shard)), Some(slots)) => {
                    let shard = topology.and_then(|topology| topology.shards().get(&shard));
                    if shard.is_some_and(|shard| !shard.slots.is_empty()) {
                        continue;
                    }
                    let slots = slots.clone();
                    Change::AddSlots { node, slots }
                }
                (Some(_), _) => continue,
                (None, _) => {
                    is_formed = false;
                    continue;
                }
            };
            is_formed = false;
            world.propose(0, Proposal::Change(change));
        }
        if is_formed {
            return Ok(());
        }
        world.run_for(200)?;
    }
    Err("the cluster did not form".to_owned())
}

/// Applies a random fault or operator action.
fn disturb(world: &mut World, rng: &mut Rng, plan: &Plan<'_>) -> Result<(), String> {
    let (host, other) = (rng.below(world.len()), rng.below(world.len()));
    let serving: Vec<usize> = (0..world.len())
        .filter(|&candidate| world.is_serving(candidate))
        .collect();
    let primary = match serving.is_empty() {
        true => host,
        false => serving[rng.below(serving.len())],
    };
    let pause = rng.below(1_500) as u64;
    match rng.below(28) {
        0 => world.crash(host, pause),
        1 | 2 => world.crash(primary, pause),
        3 => world.crash(host, 5),
        4 => world.crash_all(pause),
        5 if world.len() > 2 => world.wipe(host, pause),
        6 if world.len() > 2 => world.wipe(primary, pause),
        7 => world.freeze(host, pause),
        8 => world.freeze(primary, pause),
        9 if host != other => world.partition(host, other, pause),
        10 if host != primary => {
            world.partition(host, primary, pause);
            world.partition(primary, host, pause);
        }
        11 | 12 => world.isolate(primary, pause),
        13 => world.isolate(host, pause),
        14 => world.degrade(rng.below(500) as u64),
        15 | 16 => {
            let client = world.next_client();
            world.notify_failover(host, Event::RequestSwitchover { client });
        }
        17 => {
            let client = world.next_client();
            world.notify_failover(host, Event::RequestSwitchoverOrForce { client });
        }
        18 => world.notify_failover(primary, Event::PrepareShutdown { timeout_ms: 3_000 }),
        19 => {
            let client = world.next_client();
            world.notify_failover(primary, Event::CancelShutdown);
            world.notify_failover(host, Event::Abort { client });
        }
        20 | 21 if world.may_be_forced(host) => world.force(host, false),
        22 if plan.takes_over && world.may_be_forced(host) => world.force(host, true),
        23 | 24 => {
            let settings = settings(rng);
            world.configure(settings);
        }
        // One voter restarts and forgets the lease that it just granted, while another has already lost contact with
        // the primary.
        25 if host != primary && other != primary && host != other => {
            world.partition(primary, other, 2_000);
            world.partition(other, primary, 2_000);
            world.run_for(500 + pause / 10)?;
            world.isolate(primary, 1_500);
            world.crash(host, 5);
        }
        26 => world.lose_tail(primary, pause),
        27 => world.lose_tail(host, pause),
        _ => {}
    }
    Ok(())
}
