//! A replication group that is restored from a backup, and whose nodes operators add, replace, wipe, clone and remove while hosts
//! crash, lose power and are partitioned.
//!
//! A schedule is one simulated run, determined by its RNG seed.

use almandine_cluster::failover::Event;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine::{Machine, Proposal};
use almandine_cluster::topology::Kind;
use almandine_storage::Rng;

use super::data::{Data, Log};
use super::group::SEEDS;
use super::inspection::Recovery;
use super::world::{World, node_id};
use super::{converge, failovers};

/// The host that is not a seed. It is idle until a node is added there.
const SPARE: usize = SEEDS;
const FORMING_MS: u64 = 40_000;
const FAULT_PHASE_MS: u64 = 9_000;
/// Time allowed for repairs after the fault phase. The group is checked every `CHECK_MS`.
const REPAIR_MS: u64 = 60_000;
const CHECK_MS: u64 = 250;
/// How long the group is without a primary before the operator runs TAKEOVER.
const TAKEOVER_DELAY_MS: u64 = 8_000;

/// The operator's view of the deployment.
pub(crate) struct Operator {
    /// How many hosts are seeds: all but the spare.
    seeds: usize,
    /// Number of nodes installed so far, from which new node IDs are derived.
    installed: usize,
    /// Nodes that are gone for good.
    retired: Vec<NodeId>,
}

/// Runs one schedule and returns its world.
pub(crate) fn run(seed: u64, mut rng: Rng) -> Result<World, String> {
    let mut world = World::new(seed, &[Kind::Data; SEEDS + 1]);
    let mut operator = Operator::new(&world);
    world.service.settings = failovers::settings(&mut rng);
    world.service.transfer_max_ms = [0, 300, 3_000][rng.below(3)];
    operator.form(&mut world, &mut rng)?;
    let end = world.now() + FAULT_PHASE_MS;
    while world.now() < end {
        operator.disturb(&mut world, &mut rng)?;
        world.run_for(10 + rng.below(700) as u64)?;
        operator.forget_retired(&mut world);
    }
    world.heal();
    if rng.below(4) == 0 {
        operator.repair(&mut world)?;
        operator.replace_majority(&mut world, rng.below(SEEDS))?;
    }
    operator.repair(&mut world)?;
    converge(&mut world)?;
    Ok(world)
}

impl Operator {
    pub(crate) fn new(world: &World) -> Operator {
        Operator {
            seeds: world.len() - 1,
            installed: world.len(),
            retired: Vec::new(),
        }
    }

    /// Starts the seeds at different times, with the backup on none, one or all of them.
    pub(crate) fn form(&mut self, world: &mut World, rng: &mut Rng) -> Result<(), String> {
        let restored = [0, 1, self.seeds][rng.below(3)];
        let writes = (0..restored.min(1) * 5).map(|_| world.service.next_write());
        world.group.backup = Log::new(writes.collect());
        let (backup_id, first) = (world.service.next_replication_id(), rng.below(self.seeds));
        for host in 0..self.seeds {
            let data = match (host + first) % self.seeds < restored {
                true => Data::new(world.group.backup.clone(), backup_id),
                false => Data::new(Log::default(), world.service.next_replication_id()),
            };
            self.install(world, host, data)?;
            let delay = [0, rng.below(3_000) as u64][rng.below(2)];
            if let Some(runtime) = world.runtime(host) {
                runtime.loading_until = delay;
            }
        }
        let end = world.now() + FORMING_MS;
        while world.group.serving.is_none() {
            if world.now() >= end {
                return Err("the seeds do not form a group".to_owned());
            }
            world.run_for(50)?;
        }
        Ok(())
    }

    /// Stops the node on a host for good, and leaves an idle one in its place.
    pub(crate) fn retire(&mut self, world: &mut World, host: usize, group: Option<&str>) {
        if world.hosts[host].runtime.is_some() && world.group.clone.is_none() {
            world.crash(host, 0);
            self.retired.push(world.node_id(host));
        }
        self.installed += 1;
        world.install(host, node_id(self.installed), Kind::Data, group, None);
        world.service.partitioned_since.remove(&(host, host));
        world.service.synced.retain(|&(synced, ..)| synced != host);
    }

    /// Starts a node with a new ID at the host's address.
    fn install(&mut self, world: &mut World, host: usize, data: Data) -> Result<(), String> {
        self.retire(world, host, Some("group"));
        let mut runtime = world.new_runtime(data);
        runtime.group = Some(Default::default());
        runtime.configure_seeds(self.seeds);
        world.hosts[host].runtime = Some(runtime);
        world.on_cluster_change(host)
    }

    pub(crate) fn install_empty(&mut self, world: &mut World, host: usize) -> Result<(), String> {
        world.stats.operations += 1;
        let data = Data::new(Log::default(), world.service.next_replication_id());
        self.install(world, host, data)
    }

    fn disturb(&mut self, world: &mut World, rng: &mut Rng) -> Result<(), String> {
        let has_spare = world.hosts[SPARE].runtime.is_some();
        let host = rng.below(SEEDS + usize::from(has_spare));
        let primary = (0..world.len())
            .find(|&candidate| world.is_serving(candidate))
            .unwrap_or(host);
        let target = [host, primary][rng.below(2)];
        let (pause, is_group_settled) = (rng.below(2_500) as u64, is_group_settled(world));
        let is_expendable = is_group_settled && world.shard_with_other_copy(target).is_some();
        match rng.below(16) {
            0..=3 => world.crash(target, pause),
            4 => world.isolate(target, pause),
            5 => world.wipe(target, pause),
            6 | 7 => world.lose_tail(target, pause),
            8 => {
                let client = world.next_client();
                world.notify_failover(host, Event::RequestSwitchover { client });
            }
            9 | 10 if is_expendable => self.install_empty(world, target)?,
            11 | 12 if is_group_settled && !has_spare => self.install_empty(world, SPARE)?,
            13 if is_group_settled && has_spare && world.shard_with_other_copy(SPARE).is_some() => {
                world.stats.operations += 1;
                self.retire(world, SPARE, None);
            }
            14 if is_group_settled && !has_spare => self.run_clone(world, target, pause)?,
            _ => {}
        }
        Ok(())
    }

    /// Runs a copy of a member's directory on the spare host for a while.
    fn run_clone(&mut self, world: &mut World, original: usize, time: u64) -> Result<(), String> {
        let id = world.service.next_replication_id();
        let Some(data) = world
            .runtime(original)
            .map(|runtime| runtime.data.restarted(id))
        else {
            return Ok(());
        };
        world.stats.operations += 1;
        world.group.clone = Some((SPARE, original));
        self.install(world, SPARE, data)?;
        world.hosts[SPARE].disk = world.hosts[original].disk.clone();
        world.hosts[SPARE].incarnation += 1;
        world.invariants.forget(SPARE);
        world.start(SPARE)?;
        world.run_for(time)?;
        self.retire(world, SPARE, None);
        world.group.clone = None;
        Ok(())
    }

    /// Two seeds start with empty disks while the only node that has the data is down.
    fn replace_majority(&mut self, world: &mut World, survivor: usize) -> Result<(), String> {
        if !world.runtime(survivor).is_some_and(|it| it.is_complete()) {
            return Ok(());
        }
        world.crash(survivor, 4_000);
        self.retire(world, SPARE, None);
        for host in (0..SEEDS).filter(|&host| host != survivor) {
            self.install_empty(world, host)?;
        }
        world.run_for(4_000)
    }

    /// Proposes the removal of one retired node.
    fn forget_retired(&self, world: &mut World) {
        let is_listed =
            |machine: &Machine, node: &NodeId| machine.topology().member(*node).is_some();
        let due = members(world).find_map(|(host, machine)| {
            let mut retired = self
                .retired
                .iter()
                .filter(|node| !machine.topology().is_primary(**node));
            let node = retired.find(|node| machine.is_leader() && is_listed(machine, node))?;
            Some((host, *node))
        });
        if let Some((host, node)) = due {
            world.propose(host, Proposal::Forget(node));
        }
    }

    /// Removes retired nodes, and runs TAKEOVER if the group waits for one of them.
    fn repair(&self, world: &mut World) -> Result<(), String> {
        let (end, mut due) = (world.now() + REPAIR_MS, world.now() + TAKEOVER_DELAY_MS);
        while !is_group_settled(world) || world.check_serving(Recovery::Promotable).is_err() {
            if world.now() >= end {
                world.check_converged()?;
                return Err("the operator cannot repair the group".to_owned());
            }
            self.forget_retired(world);
            if world.now() >= due && self.waits_for_retired(world) {
                due = world.now() + TAKEOVER_DELAY_MS;
                let length = |host: usize| {
                    world.hosts[host]
                        .runtime
                        .as_ref()
                        .map(|it| it.data.log.len())
                };
                let best = members(world)
                    .map(|(host, _)| host)
                    .max_by_key(|&host| length(host));
                world.force(best.ok_or("no member is left")?, true);
            }
            world.run_for(CHECK_MS)?;
        }
        Ok(())
    }

    /// Returns whether retired nodes block the group: it has lost its quorum, or its primary is retired and no replica
    /// was promoted.
    fn waits_for_retired(&self, world: &World) -> bool {
        let is_retired = |node: &NodeId| self.retired.contains(node);
        let serves = (0..world.len()).any(|host| world.is_serving(host));
        members(world).any(|(_, machine)| {
            let voters = machine.voters().voters;
            let has_quorum =
                voters.iter().filter(|node| is_retired(node)).count() * 2 < voters.len();
            let mut shards = machine.topology().shards().values();
            !has_quorum || (!serves && shards.any(|shard| is_retired(&shard.primary)))
        })
    }
}

/// Returns the running hosts of the serving group, with their state machines.
fn members(world: &World) -> impl Iterator<Item = (usize, &Machine)> {
    let machines = world.hosts.iter().enumerate();
    let machines = machines.filter_map(|(host, state)| Some((host, state.machine.as_ref()?)));
    machines.filter(|(_, machine)| Some(machine.identity().cluster) == world.group.serving)
}

/// Whether every installed node runs, and all agree that they are the members and that three of them vote.
pub(crate) fn is_group_settled(world: &World) -> bool {
    let installed = world.hosts.iter().filter(|state| state.runtime.is_some());
    let mut node_ids: Vec<NodeId> = installed.map(|state| state.node_id).collect();
    node_ids.sort_unstable();
    let agrees = |machine: &Machine| {
        let voter_sets = machine.voter_sets();
        machine.topology().members().keys().eq(&node_ids)
            && voter_sets.voters.len() == SEEDS
            && voter_sets.voters == voter_sets.pending
    };
    members(world)
        .filter(|(_, machine)| agrees(machine))
        .count()
        == node_ids.len()
}
