//! Schedules in which slots move and the planner changes roles while nodes crash, freeze and are partitioned. An
//! operator either starts migrations or changes the declared layout.
//!
//! A schedule is one simulated run. The topology stores the declaration as its goal.

mod outcome;

use almandine_cluster::failover::{self, MinInSync, Settings};
use almandine_cluster::id::MigrationId;
use almandine_cluster::location::Location;
use almandine_cluster::machine::{Event, Proposal};
use almandine_cluster::topology::{
    AckMode, Change, GoalChange, Kind, Layout, MigrationChange, MigrationRequest, Topology,
};
use almandine_cluster::version::ClusterVersion;
use almandine_storage::Rng;

use self::outcome::check_settled;
use super::keyspace::{KEYS, Keyspace, slot_of};
use super::runtime::unix_ms;
use super::world::{World, node_id};
use super::{DRAIN_MS, STABLE_MS, failovers};

const FAULT_PHASE_MS: u64 = 9_000;
/// Long enough for a migration to time out and be repeated.
const SETTLE_MS: u64 = 150_000;
/// So short that overlapping faults get a node replaced.
const GRACE_MS: u64 = 2_500;

/// Runs one schedule and returns its world.
pub(super) fn run(seed: u64, mut rng: Rng) -> Result<World, String> {
    let has_planner = rng.below(2) == 0;
    let hosts = 5 + if has_planner { rng.below(3) } else { 0 };
    let mut world = World::new(seed, &vec![Kind::Data; hosts]);
    form(&mut world, &mut rng, seed.is_multiple_of(4))?;
    if !has_planner {
        change_goal(&mut world, 0, GoalChange::Cancel);
    }
    let end = world.now() + FAULT_PHASE_MS;
    while world.now() < end {
        match has_planner {
            true => change_layout(&mut world, &mut rng),
            false => migrate(&mut world, &mut rng),
        }
        let next = world.now() + 50 + rng.below(1_200) as u64;
        let targets_finish = rng.below(2) == 0;
        while world.now() < next && !(targets_finish && disturb_finish(&mut world, &mut rng)?) {
            world.run_for(5)?;
        }
        disturb(&mut world, &mut rng);
    }
    world.heal();
    world.run_for(DRAIN_MS)?;
    settle(&mut world)?;
    if has_planner {
        lose_needed_replica(&mut world)?;
        lose_node(&mut world, &mut rng)?;
    }
    world.stats.migrations = latest(&world).map_or(0, |it| it.migrations().completed());
    Ok(world)
}

/// Lets the planner create two shards with a replica each, and writes the keys.
fn form(world: &mut World, rng: &mut Rng, starts_mixed: bool) -> Result<(), String> {
    let settings = Settings {
        min_insync: MinInSync::Fixed(1),
        ..failovers::settings(rng)
    };
    world.service.keyspace = Some(Keyspace::default());
    world.service.zones = [1, 3][rng.below(2)];
    world.serve_clients(settings)?;
    let old_host = starts_mixed.then(|| rng.below(world.len()));
    if let Some(host) = old_host {
        world.hosts[host].version = ClusterVersion::PREVIOUS;
    }
    for host in 0..world.len() {
        world.exchange_announcements(host);
    }
    for host in 1..world.len() {
        let client = world.next_client();
        world.meet(host, 0, client);
        world.run_for(100)?;
    }
    if let Some(host) = old_host {
        upgrade_late(world, rng, host)?;
    }
    declare(world, 0, 2, 1);
    world.run_for(2_000)?;
    settle(world)?;
    for guarantees_writes in [true, settings.ack_mode == AckMode::Durable] {
        world
            .service
            .keyspace
            .get_or_insert_default()
            .guarantees_writes = guarantees_writes;
        world.run_for(STABLE_MS)?;
    }
    world.service.transfer_max_ms = [0, 300, 1_500][rng.below(3)];
    Ok(())
}

/// Proposes entries of the newest version while hosts crash and `old_host` cannot decode them, and then upgrades that host.
fn upgrade_late(world: &mut World, rng: &mut Rng, old_host: usize) -> Result<(), String> {
    for _ in 0..6 {
        let host = rng.below(world.len());
        if world.member_count(host) > 1 {
            let (node, key) = (world.node_id(host), None);
            world.propose(host, Proposal::Change(Change::SetMemberKey { node, key }));
        }
        world.run_for(rng.below(600) as u64)?;
        let victim = [old_host, rng.below(world.len())][rng.below(2)];
        world.crash(victim, rng.below(1_000) as u64);
    }
    world.run_for(DRAIN_MS)?;
    world.crash(old_host, 100);
    world.hosts[old_host].version = ClusterVersion::SUPPORTED;
    world.run_for(DRAIN_MS)
}

impl World {
    /// Delivers the versions and zones that `host` and its peers announce when their links open.
    pub(super) fn exchange_announcements(&mut self, host: usize) {
        for (at, from) in (0..self.len()).flat_map(|other| [(host, other), (other, host)]) {
            let node = self.node_id(from);
            let location = Location::in_zone((from % self.service.zones).to_string());
            let version = self.hosts[at].version.min(self.hosts[from].version);
            self.notify(at, Event::Version { node, version });
            self.notify_failover(at, failover::Event::Location(node, location.clone()));
            self.notify(at, Event::Location { node, location });
        }
    }
}

/// Returns the running host that has applied the most of the cluster's log.
fn most_advanced_host(world: &World) -> usize {
    let applied = |&host: &usize| {
        world.hosts[host]
            .machine
            .as_ref()
            .map(|it| (it.topology().version(), it.applied()))
    };
    (0..world.len()).max_by_key(applied).unwrap_or_default()
}

fn latest(world: &World) -> Option<&Topology> {
    world.topology(most_advanced_host(world))
}

fn change_goal(world: &mut World, host: usize, change: GoalChange) {
    if world.member_count(host) > 1 {
        world.stats.operations += 1;
        let at_ms = unix_ms(world.now());
        world.propose(host, Proposal::Change(Change::Goal { change, at_ms }));
    }
}

fn declare(world: &mut World, host: usize, primaries: usize, replicas: usize) {
    let layout = Layout {
        primaries: primaries as u16,
        replicas: replicas as u16,
    };
    change_goal(
        world,
        host,
        GoalChange::Declare {
            layout,
            grace_ms: GRACE_MS,
            is_paused: false,
        },
    );
}

/// Changes the declaration. The hosts always suffice for it: only host 0 is ever drained.
fn change_layout(world: &mut World, rng: &mut Rng) {
    let (host, drained) = (rng.below(world.len()), vec![world.node_id(0)]);
    match rng.below(12) {
        0..=2 => {
            let replicas = [0, 1, 1, 2][rng.below(4)];
            declare(
                world,
                host,
                1 + rng.below((world.len() - 1) / (replicas + 1)),
                replicas,
            );
        }
        3 => change_goal(world, host, GoalChange::Drain(drained)),
        4 if rng.below(2) == 0 => change_goal(world, host, GoalChange::Undrain(drained)),
        5 => migrate(world, rng),
        _ => {}
    }
}

/// Starts the migration of one key's slot, or cancels all migrations.
fn migrate(world: &mut World, rng: &mut Rng) {
    let (host, number) = (rng.below(world.len()), world.next_client());
    let Some(topology) = world.topology(host).filter(|it| it.members().len() > 1) else {
        return;
    };
    let (slot, active) = (slot_of(rng.below(KEYS)), topology.migrations().active());
    let targets: Vec<_> = topology
        .shards()
        .values()
        .filter(|it| !it.slots.contains(slot))
        .collect();
    let change = if rng.below(10) == 0 || targets.is_empty() || active.len() > 3 {
        MigrationChange::Cancel(active.iter().map(|it| it.id).collect())
    } else {
        MigrationChange::Create(vec![MigrationRequest {
            id: MigrationId::new(node_id(number as usize).bytes()),
            slots: [slot].into_iter().collect(),
            target: targets[rng.below(targets.len())].primary,
        }])
    };
    world.propose_migration(host, change);
}

/// Injects a fault if a migration is at the point of changing the owner. Returns whether one was.
fn disturb_finish(world: &mut World, rng: &mut Rng) -> Result<bool, String> {
    let Some((source, target)) =
        (0..world.len()).find_map(|host| Some((host, world.finishing_target(host)?)))
    else {
        return Ok(false);
    };
    world.run_for(rng.below(25) as u64)?;
    let pause = 300 + rng.below(2_000) as u64;
    match rng.below(6) {
        0 => world.crash(source, pause / 8),
        1 => world.crash(target, pause),
        2 => world.isolate(source, pause),
        3 => {
            world.freeze(source, pause / 4);
            world.crash(target, pause);
        }
        // The source can propose, but does not receive the result.
        4 => (0..world.len())
            .filter(|&it| it != source)
            .for_each(|other| world.partition(other, source, pause)),
        _ => (0..world.len()).for_each(|host| hand_over(world, host)),
    }
    world.run_for(pause / 2)?;
    Ok(true)
}

fn hand_over(world: &mut World, host: usize) {
    let client = world.next_client();
    world.notify_failover(host, failover::Event::RequestSwitchover { client });
}

fn disturb(world: &mut World, rng: &mut Rng) {
    let (other, pause) = (rng.below(world.len()), rng.below(2_000) as u64);
    let leader = world.hosts[most_advanced_host(world)]
        .machine
        .as_ref()
        .and_then(|it| world.host_of(it.leader()?));
    let host = leader
        .filter(|_| rng.below(4) == 0)
        .unwrap_or_else(|| rng.below(world.len()));
    match rng.below(14) {
        0 | 1 => world.crash(host, pause),
        2 => world.crash(host, 5),
        3 if rng.below(3) == 0 => world.crash_all(pause),
        4 => world.freeze(host, pause),
        5 if host != other => world.partition(host, other, pause),
        6 => world.isolate(host, 2 * pause),
        7 => world.degrade(pause / 3),
        8 | 9 => hand_over(world, host),
        10 | 11 => wipe_unused(world, host, pause / 4),
        _ => {}
    }
}

/// Restarts a node without its data files, if the declared layout has not given its shard any keys yet.
fn wipe_unused(world: &mut World, host: usize, pause: u64) {
    let is_unused = |topology: &Topology| {
        topology.goal().is_some()
            && topology
                .member(world.node_id(host))
                .is_some_and(|it| !topology.holds_data(it.shard))
    };
    if (0..world.len()).all(|other| world.topology(other).is_some_and(is_unused)) {
        world.crash(host, pause);
        let id = world.service.next_replication_id();
        if let Some(runtime) = world.runtime(host) {
            runtime.data.wipe(id);
        }
    }
}

/// Stops a replica without which its shard refuses writes. A spare must replace it during the grace period, and it must
/// become a spare when it returns with its keys after that.
fn lose_needed_replica(world: &mut World) -> Result<(), String> {
    const OUTAGE_MAX_MS: u64 = 8_000;
    let topology = latest(world).ok_or("no node is running")?;
    let goal = topology.goal().ok_or("the declared layout is gone")?;
    let (layout, settings) = (goal.layout, world.service.settings);
    let replica = topology
        .shards()
        .keys()
        .find_map(|&id| Some((id, topology.replicas(id).next()?.0)));
    let Some((shard, host)) = replica.and_then(|(id, node)| Some((id, world.host_of(node)?)))
    else {
        return Ok(());
    };
    if settings.ack_mode != AckMode::Durable || !goal.draining.is_empty() {
        return Ok(());
    }
    let min_insync = 1 + usize::from(layout.replicas);
    world.configure(Settings {
        min_insync: MinInSync::Fixed(min_insync),
        ..settings
    });
    let with_grace = |grace_ms| GoalChange::Declare {
        layout,
        grace_ms,
        is_paused: false,
    };
    let other = (host + 1) % world.len();
    change_goal(world, other, with_grace(SETTLE_MS));
    world.run_for(STABLE_MS)?;
    world.crash(host, OUTAGE_MAX_MS + GRACE_MS);
    world.run_for(OUTAGE_MAX_MS)?;
    let accepts_writes = (0..world.len())
        .filter_map(|it| world.running_runtime(it))
        .any(|it| {
            it.served_shard(world.now()) == Some(shard)
                && it.accepts_writes(shard, min_insync, world.now())
        });
    if !accepts_writes {
        return Err(format!(
            "no spare has replaced host {host}, and its shard refuses writes"
        ));
    }
    world.configure(settings);
    change_goal(world, other, with_grace(GRACE_MS));
    world.run_for(GRACE_MS + STABLE_MS)?;
    settle(world)
}

/// Stops a node for good if the layout can replace it, and waits for that.
fn lose_node(world: &mut World, rng: &mut Rng) -> Result<(), String> {
    let goal = latest(world)
        .and_then(Topology::goal)
        .ok_or("the declared layout is gone")?;
    let host = match (goal.draining.is_empty(), goal.layout.replicas) {
        (false, _) => 0,
        (true, 0) => return Ok(()),
        (true, _) => rng.below(world.len()),
    };
    world.crash(host, 2 * SETTLE_MS);
    settle(world)
}

/// Runs until the cluster is at rest in two consecutive checks. Running nodes that were forgotten join again.
fn settle(world: &mut World) -> Result<(), String> {
    let end = world.now() + SETTLE_MS;
    super::run_until_stable(world, end, |world| {
        let outcome = check_settled(world, most_advanced_host(world));
        if let Some(host) = (0..world.len()).find(|&host| world.member_count(host) == 1) {
            let client = world.next_client();
            world.exchange_announcements(host);
            world.meet(host, most_advanced_host(world), client);
        }
        outcome
    })
}
