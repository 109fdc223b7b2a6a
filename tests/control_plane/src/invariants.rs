//! Safety invariants of the cluster state machine, and convergence checks.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use almandine_cluster::id::{ClusterId, NodeId, ShardId};
use almandine_cluster::machine::{Effect, Machine, Proposal};
use almandine_cluster::record::Generation;
use almandine_cluster::refusal::Refusal;
use almandine_cluster::slot::SLOTS;
use almandine_cluster::topology::{Applied, Change, Kind, RaftId, Topology};

use super::promotions::PromotionChecker;
use super::registers::Registers;

/// A generation (one Raft history; a failover forced without a quorum starts another), qualified by its cluster.
pub(crate) type GenerationId = (ClusterId, Generation);

/// The history needed to check the invariants.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    /// Clusters are being merged, so their members may leave them without being removed.
    pub(crate) is_merging: bool,
    /// The Raft leader of each term.
    leaders: BTreeMap<(GenerationId, u64), NodeId>,
    /// The topology at each applied index.
    states: BTreeMap<(GenerationId, u64), Topology>,
    /// The highest epoch acknowledged to a client.
    acked_epoch: BTreeMap<GenerationId, u64>,
    /// The members at the highest index applied by any node.
    latest: BTreeMap<GenerationId, (u64, BTreeSet<NodeId>)>,
    /// The generation and node ID of each host in a multi-node cluster.
    memberships: BTreeMap<usize, (GenerationId, NodeId)>,
    /// For each generation started by a lossless FORCE, its predecessor and starting epoch.
    forced: BTreeMap<GenerationId, (GenerationId, u64)>,
    /// The primary of each shard with slots, by epoch.
    primaries: BTreeMap<(GenerationId, ShardId, u64), NodeId>,
    /// The node that each Raft ID belongs to, and the join request that admitted it.
    raft_ids: BTreeMap<(GenerationId, RaftId), (NodeId, u64)>,
    /// Slots used as one-bit registers, to detect Raft entries that are lost or applied twice.
    registers: Registers,
    promotions: PromotionChecker,
    /// Clients that proposed a promotion for an outdated epoch, with the generation.
    stale_promotions: BTreeMap<u64, GenerationId>,
    /// Each host's last generation.
    generations: BTreeMap<usize, GenerationId>,
    /// Hosts with a pending TAKEOVER, which may lose committed entries, and the waiting client.
    takeovers: BTreeMap<usize, u64>,
    /// The index that a host must apply before it reports having caught up: the commit index when it started or joined
    /// the generation.
    required_index: BTreeMap<usize, (GenerationId, u64)>,
    violation: Option<String>,
}

fn generation_of(machine: &Machine) -> GenerationId {
    let identity = machine.identity();
    (identity.cluster, identity.generation)
}

impl Invariants {
    /// Stores the first violation for [`Invariants::take_violation`].
    pub(crate) fn defer(&mut self, outcome: Result<(), String>) {
        if let Err(violation) = outcome {
            self.violation.get_or_insert(violation);
        }
    }

    pub(crate) fn take_violation(&mut self) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Checks all invariants after `host` has handled an event.
    pub(crate) fn check(
        &mut self,
        host: usize,
        machine: &Machine,
        effects: &[Effect],
    ) -> Result<(), String> {
        let (generation, applied) = (generation_of(machine), machine.applied());
        if machine.is_leader() {
            let node = machine.identity().node;
            let term = machine.term();
            let leader = *self.leaders.entry((generation, term)).or_insert(node);
            if leader != node {
                return Err(format!(
                    "{leader} and {node} are both Raft leader in term {term}"
                ));
            }
        }
        let has_changed = effects
            .iter()
            .any(|effect| matches!(effect, Effect::Changed));
        self.check_generation(host, generation, machine)?;
        self.check_departure(host, generation)?;
        self.check_caught_up(host, generation, machine)?;
        if has_changed && applied > 0 {
            self.check_state(generation, machine.topology(), applied)?;
            let members: BTreeSet<NodeId> = machine.topology().members().keys().copied().collect();
            if members.len() > 1 {
                self.memberships
                    .insert(host, (generation, machine.identity().node));
            } else {
                self.memberships.remove(&host);
            }
            let latest = self.latest.entry(generation).or_default();
            if latest.0 < applied {
                *latest = (applied, members);
            }
        }
        for effect in effects {
            if let Effect::Reply { client, outcome } = effect {
                self.takeovers
                    .retain(|_, waiting_client| waiting_client != client);
                let position = (generation, applied);
                self.registers.on_reply(*client, outcome, position);
                self.check_stale_promotion(*client, generation, outcome)?;
            }
            match effect {
                Effect::Halt { reason } => {
                    return Err(format!("the state machine halted: {reason}"));
                }
                Effect::Reply {
                    outcome: Ok(Applied::Bumped(epoch)),
                    ..
                } => {
                    let acked_epoch = self.acked_epoch.entry(generation).or_default();
                    *acked_epoch = (*acked_epoch).max(*epoch);
                    self.check_forced()?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Records a forced failover. FORCE must keep all committed entries; TAKEOVER need not.
    pub(crate) fn record_force(
        &mut self,
        host: usize,
        node: NodeId,
        client: u64,
        is_takeover: bool,
    ) {
        if is_takeover {
            self.promotions.force(node);
            self.takeovers.entry(host).or_insert(client);
        }
    }

    /// Checks that a host's generation never decreases within a cluster, and that FORCE kept everything committed in
    /// the previous one.
    fn check_generation(
        &mut self,
        host: usize,
        generation: GenerationId,
        machine: &Machine,
    ) -> Result<(), String> {
        let before = self.generations.insert(host, generation);
        let Some(before) = before.filter(|&before| before != generation) else {
            return Ok(());
        };
        if before.0 != generation.0 {
            return Ok(());
        }
        if before.1 > generation.1 {
            return Err(format!(
                "the generation regressed from {before:?} to {generation:?}"
            ));
        }
        if generation.1.creator == machine.identity().node && !self.takeovers.contains_key(&host) {
            let epoch = machine.topology().current_epoch;
            self.forced.insert(generation, (before, epoch));
        }
        self.check_forced()
    }

    /// Returns the number of generations started by a forced failover.
    pub(crate) fn generations(&self) -> u64 {
        self.latest
            .keys()
            .filter(|(_, generation)| generation.counter > 1)
            .count() as u64
    }

    fn check_forced(&self) -> Result<(), String> {
        for (generation, (before, epoch)) in &self.forced {
            if self
                .acked_epoch
                .get(before)
                .is_some_and(|acked_epoch| acked_epoch > epoch)
            {
                return Err(format!(
                    "{generation:?} lacks an epoch that was acknowledged in {before:?}"
                ));
            }
        }
        Ok(())
    }

    /// Returns whether `generation` contains everything committed in `other`.
    pub(crate) fn descends_from(&self, generation: GenerationId, other: GenerationId) -> bool {
        let before =
            |generation: &GenerationId| self.forced.get(generation).map(|(before, _)| *before);
        std::iter::successors(Some(generation), before).any(|generation| generation == other)
    }

    pub(crate) fn use_register(
        &mut self,
        host: usize,
        client: u64,
        topology: &Topology,
    ) -> Option<Proposal> {
        self.registers.next(host, client, topology)
    }

    /// Returns a promotion for the shard's previous epoch, which must be rejected.
    pub(crate) fn stale_promotion(&mut self, client: u64, machine: &Machine) -> Option<Change> {
        // Until the node applies an entry of a new generation, its topology is that of the previous one.
        if machine.applied() == 0 {
            return None;
        }
        let (topology, candidate) = (machine.topology(), machine.identity().node);
        let shard = topology.role(candidate)?.shard()?;
        let expected_epoch = topology.shards().get(&shard)?.epoch.checked_sub(1)?;
        self.stale_promotions.insert(client, generation_of(machine));
        Some(Change::Promote {
            shard,
            expected_epoch,
            candidate,
        })
    }

    fn check_stale_promotion(
        &mut self,
        client: u64,
        generation: GenerationId,
        outcome: &Result<Applied, Refusal>,
    ) -> Result<(), String> {
        match self.stale_promotions.remove(&client) {
            Some(requested_in)
                if outcome.is_ok() && self.descends_from(generation, requested_in) =>
            {
                Err("a promotion for an outdated epoch succeeded".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Checks that a shard with slots has one primary per epoch, and that no Raft ID is reused.
    fn check_uniqueness(
        &mut self,
        generation: GenerationId,
        topology: &Topology,
    ) -> Result<(), String> {
        for (&shard, state) in topology.shards() {
            if state.slots.is_empty() || state.epoch == 0 {
                continue;
            }
            let key = (generation, shard, state.epoch);
            let known = *self.primaries.entry(key).or_insert(state.primary);
            if known != state.primary {
                return Err(format!(
                    "{known} and {} are both primary of shard {shard} in epoch {}",
                    state.primary, state.epoch
                ));
            }
        }
        for (&node, member) in topology.members() {
            let incarnation = (node, member.join_seq);
            let known = *self
                .raft_ids
                .entry((generation, member.raft_id))
                .or_insert(incarnation);
            if known != incarnation {
                return Err(format!(
                    "Raft ID {} is used by both {known:?} and {incarnation:?}",
                    member.raft_id
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn has_changed_generation(&self, host: usize, machine: &Machine) -> bool {
        let before = self.generations.get(&host);
        before.is_some_and(|&before| before != generation_of(machine))
    }

    /// Clears a host's state when a different node is installed on it.
    pub(crate) fn forget(&mut self, host: usize) {
        self.started(host);
        self.recovered(host);
        self.memberships.remove(&host);
        self.generations.remove(&host);
    }

    /// Records that a host is restarting from its disk.
    pub(crate) fn started(&mut self, host: usize) {
        self.required_index.remove(&host);
        self.registers.crashed(host);
    }

    /// Records that recovery is complete. A TAKEOVER from before the crash was either persisted or is lost.
    pub(crate) fn recovered(&mut self, host: usize) {
        self.takeovers.remove(&host);
    }

    /// Checks that a node that reports having caught up has applied everything committed before it started.
    fn check_caught_up(
        &mut self,
        host: usize,
        generation: GenerationId,
        machine: &Machine,
    ) -> Result<(), String> {
        let committed = self.latest.get(&generation).map_or(0, |latest| latest.0);
        let required_index = self
            .required_index
            .entry(host)
            .or_insert((generation, committed));
        if required_index.0 != generation {
            *required_index = (generation, committed);
        }
        let applied = machine.applied();
        if machine.is_current() && applied < required_index.1 {
            return Err(format!(
                "reports being current at index {applied}, but index {} was committed before it started",
                required_index.1
            ));
        }
        Ok(())
    }

    /// Checks that no node leaves its cluster before it has been removed.
    fn check_departure(&mut self, host: usize, generation: GenerationId) -> Result<(), String> {
        let Some((before, node)) = self.memberships.get(&host).copied() else {
            return Ok(());
        };
        let is_higher = before.0 == generation.0 && before.1 < generation.1;
        if before == generation || is_higher {
            return Ok(());
        }
        self.memberships.remove(&host);
        // A generation started by TAKEOVER may still list a node that the previous one has since removed.
        let generations = self.latest.range(before..);
        let mut generations = generations.take_while(|(generation, _)| generation.0 == before.0);
        match !self.is_merging && generations.all(|(_, (_, members))| members.contains(&node)) {
            true => Err(format!("{node} left {before:?} while still a member")),
            false => Ok(()),
        }
    }

    fn check_state(
        &mut self,
        generation: GenerationId,
        topology: &Topology,
        applied: u64,
    ) -> Result<(), String> {
        topology.check()?;
        // No schedule with migrations unassigns slots, and `check` has ruled out a second owner.
        let owned: usize = topology
            .shards()
            .values()
            .map(|shard| shard.slots.len())
            .sum();
        if owned < SLOTS && topology.migrations().all().next().is_some() {
            return Err(format!("only {owned} slots have an owner"));
        }
        self.check_uniqueness(generation, topology)?;
        self.promotions.check(generation, topology)?;
        let descends_from = |before| self.descends_from(generation, before);
        self.registers
            .check(topology, (generation, applied), descends_from)?;
        match self.states.entry((generation, applied)) {
            Entry::Vacant(entry) => drop(entry.insert(topology.clone())),
            Entry::Occupied(known) if known.get() == topology => {}
            Entry::Occupied(_) => {
                return Err(format!(
                    "the topology at index {applied} differs between nodes"
                ));
            }
        }

        Ok(())
    }

    /// Checks after recovery that all members of each cluster have the same topology and a Raft leader.
    pub(crate) fn check_converged(&self, machines: &[&Machine]) -> Result<(), String> {
        if let Some(violation) = &self.violation {
            return Err(violation.clone());
        }
        let mut clusters: BTreeMap<GenerationId, Vec<&Machine>> = BTreeMap::new();
        for machine in machines {
            clusters
                .entry(generation_of(machine))
                .or_default()
                .push(machine);
        }
        for (generation, members) in &clusters {
            let of_cluster = |(other, _): &(&GenerationId, &Vec<&Machine>)| other.0 == generation.0;
            let mut lower = clusters.range(..generation).filter(of_cluster);
            // Without seeds, two sides that have removed each other never meet.
            let are_apart =
                |peers: &[&Machine]| have_removed(peers, members) && have_removed(members, peers);
            if let Some((other, _)) = lower.find(|(_, peers)| !are_apart(peers)) {
                return Err(format!("{other:?} has not adopted {generation:?}"));
            }
            self.check_converged_in(*generation, members, machines)?;
        }
        Ok(())
    }

    /// Checks the convergence of the nodes in one generation.
    fn check_converged_in(
        &self,
        generation: GenerationId,
        members: &[&Machine],
        all: &[&Machine],
    ) -> Result<(), String> {
        let first = members[0].topology();
        let most_voters = members.iter().map(|machine| machine.voters().voters.len());
        if members.len() <= most_voters.max().unwrap_or(0) / 2 {
            // These nodes were removed while down, and every peer that could notify them has been removed since.
            return Ok(());
        }
        for machine in members {
            if machine.topology() != first {
                return Err(format!(
                    "{} and {} do not agree on {generation:?}: {:?} {:?}",
                    machine.identity().node,
                    members[0].identity().node,
                    machine.voters(),
                    members[0].voters(),
                ));
            }
        }
        if first.members().len() != members.len() {
            return Err(format!(
                "{generation:?} lists {} members, but {} nodes are in it: {:?}; {:?}",
                first.members().len(),
                members.len(),
                first.members(),
                all.iter()
                    .map(|machine| machine.identity())
                    .collect::<Vec<_>>(),
            ));
        }
        if !members.iter().all(|machine| machine.is_current()) {
            return Err(format!(
                "not all members of {generation:?} report being current"
            ));
        }
        let leaders = members.iter().filter(|machine| machine.is_leader()).count();
        if leaders != 1 {
            return Err(format!(
                "{generation:?} of {} nodes has {leaders} leaders",
                members.len()
            ));
        }
        if self
            .acked_epoch
            .get(&generation)
            .is_some_and(|&acked_epoch| acked_epoch > first.current_epoch)
        {
            return Err(format!("{generation:?} has lost an acknowledged epoch"));
        }
        let voters = members[0].voters().voters.len();
        let primaries = first.shards().keys().filter(|&&it| first.holds_data(it));
        let has_witness = first.members().values().any(|it| it.kind == Kind::Witness);
        let wanted = match members.len() {
            0..=3 => members.len(),
            4 => 3,
            _ if primaries.count() == 2 && !has_witness => 3,
            _ => 5,
        };
        if voters != wanted {
            return Err(format!(
                "unexpected voter count: {voters} of {} members",
                members.len()
            ));
        }
        Ok(())
    }
}

/// Returns whether `these` have removed all `peers`.
fn have_removed(these: &[&Machine], peers: &[&Machine]) -> bool {
    let has_member = |machine: &Machine, other: &Machine| {
        let node = other.identity().node;
        machine.topology().member(node).is_some()
    };
    let mut pairs = these
        .iter()
        .flat_map(|machine| peers.iter().map(move |other| (machine, other)));
    !pairs.any(|(machine, other)| has_member(machine, other))
}
