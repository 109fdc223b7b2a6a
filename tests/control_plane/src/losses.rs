//! Every layout of a few nodes loses every set of nodes, after a random history of role changes. It must serve exactly
//! if the function behind `almandine status` has said so.
//!
//! The layouts have up to seven nodes, with random zones and settings, and each set leaves a copy of every shard. No
//! other choice of voters may survive more of the losses that placement aims at.

use std::fmt;
use std::panic::resume_unwind;
use std::thread;

use almandine_cluster::failover::{Event, MinInSync, Settings};
use almandine_cluster::topology::{AckMode, Kind};
use almandine_health::{Copies, Redundancy};
use almandine_storage::Rng;

use super::failovers::{self, Plan};
use super::inspection::Recovery;
use super::maintenance::{FOREVER_MS, announce_zones, wait_for};
use super::world::World;

/// The votes must have followed the last role change within this time.
const SETTLE_MS: u64 = 5_500;
const STEP_MS: u64 = 100;
/// The time for all nodes to apply a change of the voters.
const SPREAD_MS: u64 = 300;
/// After this long, no lease from before the loss is valid.
const LEASES_END_MS: u64 = 600;
/// A deployment that does not serve after this long counts as stopped.
const RECOVERY_MS: u64 = 5_000;

/// The outcomes of the losses that left a copy of each shard.
#[derive(Debug, Default, Clone, Copy)]
pub struct LossReport {
    pub layouts: usize,
    /// Among the losses that left a majority of the primaries.
    pub served: usize,
    pub announced: usize,
    /// Among the others, which Redis never survives.
    pub served_with_minority: usize,
    pub announced_with_minority: usize,
}

impl fmt::Display for LossReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} layouts. With a majority of the primaries, {} losses were survived and {} announced as fatal; \
             without one, {} and {}.",
            self.layouts,
            self.served,
            self.announced,
            self.served_with_minority,
            self.announced_with_minority
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Zones {
    None,
    /// The first primaries are in one zone, the replicas in another, and a witness in a third.
    Rooms,
    /// Each node is in one of three zones.
    Random,
}

#[derive(Debug)]
pub struct Layout {
    /// The number of nodes in each shard.
    pub shards: Vec<usize>,
    pub witnesses: usize,
    pub zones: Zones,
    pub seed: u64,
}

/// What is left after one loss.
pub struct Outcome {
    /// Of the primaries.
    pub has_majority: bool,
    pub serves: bool,
}

/// Tries all layouts of up to `nodes_max` nodes, with and without a witness. The seed chooses their zones, settings and
/// histories.
pub fn lose_every_set_of_nodes(nodes_max: usize, seed: u64) -> Result<LossReport, String> {
    let (mut rng, mut layouts) = (Rng::new(seed), Vec::new());
    for witnesses in 0..=1 {
        for shards in (1..=nodes_max - witnesses).flat_map(|nodes| partitions(nodes, nodes)) {
            layouts.push(Layout {
                shards,
                witnesses,
                zones: [Zones::None, Zones::Rooms, Zones::Random][rng.below(3)],
                seed: rng.bits(),
            });
        }
    }
    let work = |half: usize| {
        let own = layouts.iter().skip(half).step_by(2);
        Vec::from_iter(own.map(|it| it.lose_every_set().map_err(|why| format!("{it:?}: {why}"))))
    };
    let results = thread::scope(|scope| {
        let threads = [0, 1].map(|half| scope.spawn(move || work(half)));
        threads.map(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let mut report = LossReport::default();
    for outcomes in results.into_iter().flatten() {
        report.layouts += 1;
        for outcome in outcomes? {
            *match (outcome.has_majority, outcome.serves) {
                (true, true) => &mut report.served,
                (true, false) => &mut report.announced,
                (false, true) => &mut report.served_with_minority,
                (false, false) => &mut report.announced_with_minority,
            } += 1;
        }
    }
    Ok(report)
}

/// Returns the ways to write `sum` as a sum of numbers up to `largest`.
fn partitions(sum: usize, largest: usize) -> Vec<Vec<usize>> {
    if sum == 0 {
        return vec![Vec::new()];
    }
    let starting_with = |first: usize| {
        let rests = partitions(sum - first, first).into_iter();
        rests.map(move |rest| [vec![first], rest].concat())
    };
    (1..=largest.min(sum)).flat_map(starting_with).collect()
}

impl Layout {
    /// Tries each loss that leaves a copy of every shard. Fails if `status` has predicted another outcome.
    pub fn lose_every_set(&self) -> Result<Vec<Outcome>, String> {
        let (mut world, zones) = self.build()?;
        let settled_at = settle(&mut world)?;
        let redundancy = redundancy(&world)?;
        self.check_votes(&redundancy, &zones)?;
        let (losses, mut outcomes) = (redundancy.fatal_losses(), Vec::new());
        for set in 1..1_u32 << world.len() {
            let is_lost = |host: usize| set >> host & 1 == 1;
            if !redundancy.keeps_every_shard(is_lost) {
                continue;
            }
            let lost = Vec::from_iter((0..world.len()).filter(|&host| is_lost(host)));
            let serves = self.serves_without(&lost, settled_at)?;
            if serves == losses.iter().any(|it| it.is_caused_by(is_lost)) {
                return Err(format!(
                    "without the hosts {lost:?}, serving is {serves}, although {losses:?} was said of {redundancy:?}"
                ));
            }
            let primaries = redundancy.shards.iter().filter(|it| !is_lost(it.primary));
            outcomes.push(Outcome {
                has_majority: 2 * primaries.count() > self.shards.len(),
                serves,
            });
        }
        Ok(outcomes)
    }

    /// Returns the same world each time, and the zones of its hosts.
    fn build(&self) -> Result<(World, Vec<usize>), String> {
        let plan = Plan {
            shards: &self.shards,
            witnesses: self.witnesses,
            takes_over: false,
        };
        let (mut world, mut rng) = (World::new(self.seed, &plan.kinds()), Rng::new(self.seed));
        let rooms = (self.shards.iter()).flat_map(|&size| (0..size).map(|at| at.min(1)));
        let rooms = rooms.chain(vec![2; self.witnesses]);
        let zones = Vec::from_iter(rooms.map(|room| match self.zones {
            Zones::None => 0,
            Zones::Rooms => room,
            Zones::Random => rng.below(3),
        }));
        world.heal();
        failovers::form_cluster(&mut world, &plan)?;
        announce_zones(&mut world, |host| zones[host]);
        let settings = failovers::settings(&mut rng);
        world.serve_clients(Settings {
            min_insync: MinInSync::Fixed(
                (self.shards.iter().copied()).fold(settings.min_insync.nodes(None), usize::min),
            ),
            migration_barrier: None,
            ..settings
        })?;
        for _ in 0..=rng.below(3) {
            wait_until_synced(&mut world)?;
            change_roles(&mut world, &mut rng)?;
            announce_zones(&mut world, |host| zones[host]);
        }
        wait_until_synced(&mut world)?;
        Ok((world, zones))
    }

    /// Compares the voters with every other choice. They must survive the loss of any zone if a choice does, and among
    /// such choices also that of all replicas.
    fn check_votes(&self, redundancy: &Redundancy, zones: &[usize]) -> Result<(), String> {
        let is_replica =
            |host: usize| (redundancy.shards.iter()).any(|it| it.successors.contains(&host));
        let strength = |voters: &[usize]| {
            let survives = |is_lost: &dyn Fn(usize) -> bool| {
                2 * voters.iter().filter(|&&it| is_lost(it)).count() < voters.len()
            };
            (
                (0..3).all(|zone| survives(&|host| zones[host] == zone)),
                self.shards.len() > 1 && survives(&is_replica),
            )
        };
        let hosts = |set: u32| Vec::from_iter((0..zones.len()).filter(|host| set >> host & 1 == 1));
        let choices = (0..1_u32 << zones.len()).filter(|it| matches!(it.count_ones(), 3 | 5));
        match choices
            .map(hosts)
            .find(|it| strength(it) > strength(&redundancy.running_voters))
        {
            Some(better) => Err(format!(
                "{better:?} would be better voters in the zones {zones:?}: {redundancy:?}"
            )),
            None => Ok(()),
        }
    }

    fn serves_without(&self, lost: &[usize], settled_at: u64) -> Result<bool, String> {
        let (mut world, _) = self.build()?;
        while world.now() < settled_at {
            world.run_for(STEP_MS)?;
        }
        lost.iter().for_each(|&host| world.crash(host, FOREVER_MS));
        let start = world.now();
        while world.now() < start + RECOVERY_MS {
            world.run_for(STEP_MS)?;
            if (world.service.durability).shards_written_after(start + LEASES_END_MS)
                == self.shards.len()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Lets the votes follow the roles. Returns the time from which they have stayed the same.
fn settle(world: &mut World) -> Result<u64, String> {
    let (end, mut changed_at) = (world.now() + SETTLE_MS, world.now());
    while world.now() < end {
        let before = redundancy(world)?.running_voters;
        world.run_for(STEP_MS)?;
        if redundancy(world)?.running_voters != before {
            changed_at = world.now();
        }
    }
    Ok(changed_at + SPREAD_MS)
}

fn wait_until_synced(world: &mut World) -> Result<(), String> {
    wait_for(world, "all replicas to be in sync", |world| {
        world.check_serving(Recovery::Promotable).is_ok()
    })
}

/// A random replica asks for a switchover, or its primary crashes and returns.
fn change_roles(world: &mut World, rng: &mut Rng) -> Result<(), String> {
    let shards = redundancy(world)?.shards;
    let pairs =
        (shards.iter()).flat_map(|it| it.successors.iter().map(|&replica| (it.primary, replica)));
    let pairs = Vec::from_iter(pairs);
    if pairs.is_empty() {
        return Ok(());
    }
    let (primary, replica) = pairs[rng.below(pairs.len())];
    if rng.below(3) == 0 {
        world.crash(primary, 1_200);
        return world.run_for(1_300);
    }
    let client = world.next_client();
    world.notify_failover(replica, Event::RequestSwitchover { client });
    world.run_for(500)
}

/// Returns what `status` would read from a deployment whose nodes are all up.
fn redundancy(world: &World) -> Result<Redundancy, String> {
    let machine = world.hosts[0].machine.as_ref().ok_or("host 0 is down")?;
    let (topology, settings) = (machine.topology(), world.service.settings);
    let hosts =
        |nodes: Vec<_>| Vec::from_iter(nodes.into_iter().filter_map(|it| world.host_of(it)));
    let is_durable = settings.ack_mode == AckMode::Durable;
    let shards = topology.shards().iter().filter_map(|(&id, shard)| {
        topology
            .member(shard.primary)
            .filter(|it| it.kind == Kind::Data)?;
        Some(Copies {
            continues_alone: false,
            primary: world.host_of(shard.primary)?,
            successors: hosts(topology.replicas(id).map(|(node, _)| node).collect()),
            other_replicas: Vec::new(),
            required_replicas: if is_durable {
                settings.min_insync.nodes(None) - 1
            } else {
                0
            },
            is_durable,
        })
    });
    let running_voters = hosts(machine.voters().voters);
    Ok(Redundancy {
        voters: running_voters.len(),
        running_voters,
        shards: shards.collect(),
    })
}
