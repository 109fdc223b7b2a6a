//! Switchovers in a group, and the restore of a cluster from sealed backups.

use almandine_cluster::driver::Input;
use almandine_cluster::slot::{Slot, SlotSet};
use almandine_cluster::switchover_offer::SwitchoverRequest;
use almandine_cluster::topology::{Homes, Kind, Layout};
use almandine_storage::Rng;

use super::data::{Data, Log};
use super::group::SEEDS;
use super::maintenance::{primary, wait_for, wait_until_ready};
use super::operators::Operator;
use super::world::{World, node_id};
use super::{converge, failovers};

pub(crate) fn run(seed: u64, mut rng: Rng) -> Result<World, String> {
    let mut world = World::new(seed, &[Kind::Data; SEEDS + 1]);
    [switchovers, restore][rng.below(2)](&mut world, &mut rng)?;
    Ok(world)
}

fn disturb_network(world: &mut World, rng: &mut Rng) -> Result<(), String> {
    let (host, pause) = (rng.below(SEEDS), rng.below(1_000) as u64);
    match rng.below(4) {
        0 => world.isolate(host, pause),
        1 => world.freeze(host, pause),
        2 => world.partition(host, (host + 1) % SEEDS, pause),
        _ => {}
    }
    world.run_for(rng.below(800) as u64)
}

/// Any member gets SENTINEL FAILOVER or an abort, between faults. Afterwards a switchover must succeed and lose nothing.
fn switchovers(world: &mut World, rng: &mut Rng) -> Result<(), String> {
    let start = SwitchoverRequest::SENTINEL;
    world.service.settings = failovers::settings(rng);
    Operator::new(world).form(world, rng)?;
    wait_until_ready(world)?;
    for _ in 0..8 {
        let request = [start, start, SwitchoverRequest::Abort][rng.below(3)];
        world.drive(rng.below(SEEDS), Input::Switchover(request))?;
        world.run_for(rng.below(60) as u64)?;
        if rng.below(5) == 0 {
            world.crash(rng.below(SEEDS), rng.below(1_000) as u64);
        }
        disturb_network(world, rng)?;
    }
    world.heal();
    world.run_for(11_000)?;
    wait_until_ready(world)?;
    let (old, lost) = (primary(world), world.stats().lost);
    world.drive(rng.below(SEEDS), Input::Switchover(start))?;
    wait_for(world, "a switchover without loss", |it| {
        primary(it).is_some() && primary(it) != old && it.stats().lost == lost
    })
}

/// Two of four new nodes have the backup of half of the slots. Both shards must keep it, and get a replica.
fn restore(world: &mut World, rng: &mut Rng) -> Result<(), String> {
    let (primaries, replicas, first) = (2, 1, rng.below(4));
    let mut backups = Vec::new();
    for host in 0..4 {
        let layout = Some(Layout {
            primaries,
            replicas,
        });
        world.install(host, node_id(4 + host), Kind::Data, None, layout);
        let slots = SlotSet::from_iter(Slot::all().skip((first + host) % 4 * 8192).take(8192));
        let log = Log::new(
            slots
                .iter()
                .take(3)
                .map(|_| world.service.next_write())
                .collect(),
        );
        let data = Data::new(log.clone(), world.service.next_replication_id());
        let mut runtime = world.new_runtime(data);
        runtime.configure_seeds(SEEDS);
        if let (Some(driver), Some(machine)) = (&mut runtime.driver, &world.hosts[host].machine)
            && !slots.is_empty()
        {
            driver
                .bootstrap
                .start_restore(machine, slots, Homes::default());
            backups.push(log);
        }
        world.hosts[host].runtime = Some(runtime);
        world.on_cluster_change(host)?;
    }
    (0..8).try_for_each(|_| disturb_network(world, rng))?;
    world.heal();
    wait_for(world, "two copies of each backup", |world| {
        let nodes = || world.hosts.iter().flat_map(|it| &it.runtime);
        let copies = |backup: &Log| nodes().filter(|it| it.data.log.starts_with(backup)).count();
        backups.iter().all(|backup| copies(backup) == 2)
    })?;
    converge(world)
}
