//! Models of Raft and replication, and the invariants that every promotion must satisfy.
//!
//! Voters *fence* a failed primary by promising not to renew its lease.

use std::sync::Arc;

use super::super::*;
use super::world::{SimEvent, World};
use crate::id::ShardId;
use crate::topology::{Change, Kind, Role};

/// How long a voter must have reached a primary before the checks count it, to allow for message delays.
const PROPAGATION_MS: u64 = 300;
/// Duration of a Raft election.
const ELECTION_MS: u64 = 280;

impl World {
    /// Advances the Raft and replication models.
    pub(super) fn step(&mut self) {
        self.elect();
        for number in 0..self.hosts.len() {
            if self.rng.below(2) == 0 {
                self.replicate_log(number);
            }
        }
        self.commit_voter_change();
        for number in 0..self.hosts.len() {
            self.replicate_data(number);
        }
    }

    fn can_be_leader(&self, number: usize) -> bool {
        let is_reachable = |voter: NodeId| {
            let voter = self.number_of(voter).expect("the node is a simulated host");
            self.hosts[voter].is_running() && self.is_connected(number, voter)
        };
        self.hosts[number].is_running()
            && self.voter_sets.contains(self.hosts[number].node)
            && self.voter_sets.is_majority(is_reachable)
    }

    fn elect(&mut self) {
        if self
            .leader
            .is_some_and(|leader| !self.can_be_leader(leader))
        {
            self.leader = None;
            self.leaderless_at = self.now;
        }
        if self.leader.is_none() && self.now >= self.leaderless_at + ELECTION_MS {
            let eligible = (0..self.hosts.len()).filter(|&number| self.can_be_leader(number));
            let eligible: Vec<usize> = eligible.collect();
            if !eligible.is_empty() {
                let chosen = self.rng.below(eligible.len() as u64) as usize;
                self.leader = Some(eligible[chosen]);
                // A voter change that the new leader has not received is lost.
                let pending = &self.hosts[eligible[chosen]].voter_sets.pending;
                if *pending != self.voter_sets.pending {
                    self.voter_sets.pending = self.voter_sets.voters.clone();
                }
            }
        }
    }

    /// Replicates the leader's log to a host. A partitioned former leader still believes that it is the leader.
    pub(super) fn replicate_log(&mut self, number: usize) {
        let Some(leader) = self.leader else { return };
        if !self.hosts[number].is_running() || !self.is_connected(leader, number) {
            return;
        }
        let latest = self.log.len() - 1;
        let host = &mut self.hosts[number];
        let before = (host.applied_index, host.leader, host.is_current);
        (host.applied_index, host.leader, host.is_current) = (latest, Some(leader), true);
        if before != (latest, Some(leader), true) || host.voter_sets != self.voter_sets {
            host.voter_sets = self.voter_sets.clone();
            self.publish_log(number);
        }
    }

    /// Commits a pending voter change once a majority of the old voters has it.
    fn commit_voter_change(&mut self) {
        let VoterSets { voters, pending } = &self.voter_sets;
        let has_written = |&&voter: &&NodeId| {
            let number = self.number_of(voter).expect("the node is a simulated host");
            self.hosts[number].voter_sets.pending == *pending
        };
        let written = voters.iter().filter(has_written).count();
        if voters != pending && self.leader.is_some() && written > voters.len() / 2 {
            self.voter_sets.voters = pending.clone();
        }
    }

    /// Proposes adding the host as a voter, or removing it if at least `at_least` voters remain.
    pub(super) fn toggle_voter(&mut self, number: usize, at_least: usize) {
        let VoterSets { voters, pending } = &mut self.voter_sets;
        let node = self.hosts[number].node;
        if voters != pending || self.leader.is_none() {
            return;
        }
        if voters.contains(&node) && voters.len() > at_least {
            pending.remove(&node);
        } else if voters.len() < 5 {
            pending.insert(node);
        }
    }

    pub(super) fn publish_log(&mut self, number: usize) {
        let host = &self.hosts[number];
        let log_view = LogView {
            topology: self.log[host.applied_index].clone(),
            voter_sets: host.voter_sets.clone(),
            leader: host.leader.map(|leader| self.hosts[leader].node),
            is_current: host.is_current,
            pending_lease_limit_ms: None,
            pending_demotions: BTreeSet::new(),
        };
        self.deliver(number, Event::LogChanged(log_view));
    }

    /// Simulates writes on a serving primary and replication on a replica.
    fn replicate_data(&mut self, number: usize) {
        let host = &self.hosts[number];
        if !host.is_running() || host.kind == Kind::Witness || host.is_loading {
            return;
        }
        let topology = &self.log[host.applied_index];
        let mut data = host.data;
        match topology.role(host.node) {
            Some(Role::Primary(own_shard)) => {
                data.is_linked = false;
                // A serving primary's data is complete by definition.
                data.is_complete |= self.serves(number) == Some(own_shard);
                if self.serves(number) == Some(own_shard) {
                    data.position.epoch = topology.shards()[&own_shard].epoch;
                    if host.paused.is_none() {
                        data.position.offset += u64::from(self.rng.below(4) == 0);
                    }
                }
            }
            Some(Role::Replica(replica_shard)) => {
                let primary = topology.shards()[&replica_shard].primary;
                let primary = self
                    .number_of(primary)
                    .expect("the node is a simulated host");
                let is_reached =
                    self.hosts[primary].is_running() && self.is_connected(primary, number);
                data.is_linked = is_reached;
                if is_reached && !host.is_stuck && self.rng.below(5) > 0 {
                    data.position = self.hosts[primary].data.position;
                    data.is_complete |= self.hosts[primary].data.is_complete;
                }
            }
            _ => {}
        }
        let paused = host.paused.filter(|_| !host.is_stuck);
        if data != self.hosts[number].data {
            self.hosts[number].data = data;
            self.deliver(number, Event::DataChanged(data));
        }
        if let Some(attempt) = paused {
            let position = data.position;
            self.deliver(number, Event::Paused { attempt, position });
        }
    }

    pub(super) fn propose(&mut self, number: usize, change: Change) {
        let (shard, candidate) = match change {
            Change::Promote {
                shard, candidate, ..
            } => (shard, candidate),
            Change::Replicate { .. } => return self.propose_migration(number, change),
            other => return self.record_violation(format!("host {number} proposes {other:?}")),
        };
        let topology = &self.log[self.hosts[number].applied_index];
        let primary = topology.shards()[&shard].primary;
        let host = &self.hosts[number];
        let is_planned = candidate == host.node && host.failover.replica.proposed().is_some();
        let demotes = (!is_planned).then_some(primary);
        if !is_planned {
            self.check_decision(shard, primary);
        }
        let Some(leader) = self
            .leader
            .filter(|&leader| self.is_connected(number, leader))
        else {
            return;
        };
        let (least, spread) = if leader == number { (1, 20) } else { (2, 30) };
        let at = self.now + least + self.rng.below(spread);
        self.schedule(at, SimEvent::Commit { change, demotes });
    }

    /// Schedules the commit of a replica migration.
    fn propose_migration(&mut self, number: usize, change: Change) {
        if self.leader == Some(number) {
            let at = self.now + 1 + self.rng.below(20);
            let demotes = None;
            self.schedule(at, SimEvent::Commit { change, demotes });
        }
    }

    fn commit_migration(&mut self, change: &Change) {
        let mut topology = Topology::clone(&self.topology());
        if topology.apply(change).is_ok() {
            self.stats.migrations += 1;
            self.log.push(Arc::new(topology));
        }
    }

    /// Checks the invariants of an automatic failover when it is proposed.
    fn check_decision(&mut self, shard: ShardId, primary: NodeId) {
        let number = self
            .number_of(primary)
            .expect("the node is a simulated host");
        if self.serves(number) == Some(shard) {
            self.record_violation(format!("failover proposed while host {number} is serving"));
        }
        let is_reached_by = |voter: NodeId| {
            let voter = &self.hosts[self.number_of(voter).expect("the node is a simulated host")];
            let since = voter.reachable_since.get(&number);
            voter.is_running() && since.is_some_and(|&since| since + PROPAGATION_MS <= self.now)
        };
        let host = &self.hosts[number];
        let is_healthy = host.is_running()
            && host
                .claims_since
                .is_some_and(|since| since + PROPAGATION_MS <= self.now);
        if is_healthy && self.voter_sets.is_majority(is_reached_by) {
            self.record_violation(format!(
                "failover proposed while a quorum reaches host {number}"
            ));
        }
    }

    pub(super) fn commit(&mut self, change: Change, demotes: Option<NodeId>) {
        if self.leader.is_none_or(|leader| !self.can_be_leader(leader)) {
            return;
        }
        if matches!(change, Change::Replicate { .. }) {
            return self.commit_migration(&change);
        }
        let before = self.topology();
        let Change::Promote {
            shard, candidate, ..
        } = change
        else {
            return;
        };
        let own_shard = &before.shards()[&shard];
        let mut topology = Topology::clone(&before);
        if topology.apply(&change).is_err() || topology == *before {
            return;
        }
        if demotes.is_some_and(|demoted| demoted != own_shard.primary) {
            self.record_violation("a primary was demoted without being fenced".to_owned());
        }
        let [old, new] = [own_shard.primary, candidate]
            .map(|node| self.number_of(node).expect("the node is a simulated host"));
        let (old, new) = (&self.hosts[old], &self.hosts[new]);
        // A node that restarted without its data after the proposal does not serve.
        let is_complete = old.data.is_complete && new.data.is_complete;
        // A planned failover is lossless only while the old primary pauses writes. That pause ends if its process exits
        // or the commit takes seconds.
        let is_paused = is_complete && old.is_alive && old.paused.is_some();
        let (old_position, new_position) = (old.data.position, new.data.position);
        if demotes.is_none()
            && is_paused
            && old_position > new_position
            && old_position.offset != new_position.offset
        {
            self.record_violation("a planned failover lost writes".to_owned());
        }
        match demotes {
            Some(_) => self.stats.promotions += 1,
            None => self.stats.planned += 1,
        }
        self.log.push(Arc::new(topology));
    }

    /// Records which primaries a voter reaches.
    pub(super) fn record_reachability(&mut self, number: usize) {
        let now = self.now;
        let host = &mut self.hosts[number];
        host.claims_since = host
            .failover
            .primary
            .can_claim()
            .then(|| host.claims_since.unwrap_or(now));
        if !self.voter_sets.contains(host.node) {
            return;
        }
        let topology = &self.log[self.log.len() - 1];
        let shards = topology.shards().values();
        let primaries: Vec<NodeId> = shards.map(|shard| shard.primary).collect();
        for primary in primaries {
            let is_reachable = self.hosts[number].failover.detector.is_reachable(primary);
            let primary = self
                .number_of(primary)
                .expect("the node is a simulated host");
            let since = &mut self.hosts[number].reachable_since;
            match is_reachable {
                true => drop(since.entry(primary).or_insert(now)),
                false => drop(since.remove(&primary)),
            }
        }
    }
}
