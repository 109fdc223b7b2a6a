//! Fault injection: crashes, freezes, partitions, slow disks and networks, and forced failovers.
//!
//! A host's `machine` is its Raft-replicated cluster state machine, absent while the host is down. Its `runtime` is its
//! failover state machine, clock and dataset.

use std::collections::BTreeSet;

use almandine_cluster::failover;
use almandine_cluster::id::ShardId;
use almandine_cluster::machine::{Event, Machine};
use almandine_cluster::topology::{Change, Role};

use super::world::{SimEvent, World, address};

/// The longest frame delay on a degraded network.
const MAX_FRAME_DELAY_MS: u64 = 3_000;
/// The longest time that a proposal can stay pending.
const PROPOSAL_MS: u64 = 11_000;
/// The longest time that a forced failover can take.
const FORCE_MS: u64 = 7_000;

impl World {
    /// CLUSTER FAILOVER FORCE or TAKEOVER.
    pub(crate) fn force(&mut self, host: usize, is_takeover: bool) {
        let client = self.next_client();
        match self.hosts[host].runtime {
            Some(_) => {
                self.record_force(host, is_takeover);
                self.notify_failover(
                    host,
                    failover::Event::Forced {
                        client,
                        is_takeover,
                    },
                );
            }
            None => self.forward_force(host, client, is_takeover, true),
        }
    }

    /// Passes a forced failover to the cluster state machine. `is_in_sync` is whether the host counts as an in-sync
    /// replica.
    pub(crate) fn forward_force(
        &mut self,
        host: usize,
        client: u64,
        is_takeover: bool,
        is_in_sync: bool,
    ) {
        if self.hosts[host].machine.is_some() {
            self.invariants
                .record_force(host, self.node_id(host), client, is_takeover);
        }
        self.record_force(host, is_takeover);
        self.notify(
            host,
            Event::Force {
                client,
                is_takeover,
                is_in_sync,
            },
        );
    }

    /// Kills the process and restarts it after `pause`. A disk write in flight may or may not persist.
    pub(crate) fn crash(&mut self, host: usize, pause: u64) {
        if self.hosts[host].machine.take().is_none() {
            return;
        }
        self.stats.crashes += 1;
        self.lose_links(host, pause);
        let incarnation = self.hosts[host].incarnation;
        self.hosts[host].incarnation += 1;
        self.hosts[host].frozen_until = 0;
        if self.rng.below(2) == 0 {
            let is_pending_write = |event: &SimEvent| matches!(event, SimEvent::DiskWriteCompleted(target, issued_in, ..) if *target == host && *issued_in == incarnation);
            let sequence = self
                .pending
                .iter()
                .find(|(_, event)| is_pending_write(event))
                .map(|(&sequence, _)| sequence);
            if let Some(SimEvent::DiskWriteCompleted(_, _, number, mut writes, are_independent)) =
                sequence.and_then(|sequence| self.pending.remove(&sequence))
            {
                // If the batch need not be atomic, any one write may be lost.
                let missing = number as usize % (writes.len() + 1);
                if are_independent && missing < writes.len() {
                    writes.remove(missing);
                }
                self.write(host, writes);
            }
        }
        self.schedule(pause, SimEvent::Start(host));
    }

    pub(crate) fn crash_all(&mut self, pause: u64) {
        for host in 0..self.len() {
            self.crash(host, pause);
        }
    }

    pub(crate) fn start(&mut self, host: usize) -> Result<(), String> {
        let seed = self.rng.bits();
        let recovered = Machine::recover(&self.hosts[host].disk, address(host), seed);
        let (mut machine, effects) =
            recovered.map_err(|damaged| format!("host {host}: {damaged}"))?;
        if let Some(entries) = self.compact_above {
            machine.compact_above(entries);
        }
        self.hosts[host].is_writing = false;
        self.invariants.started(host);
        self.invariants.check(host, &machine, &effects)?;
        self.invariants.recovered(host);
        self.hosts[host].machine = Some(machine);
        let incarnation = self.hosts[host].incarnation;
        for effect in effects {
            self.apply_effect(host, effect);
        }
        self.schedule(1, SimEvent::Tick(host, incarnation));
        self.restart_runtime(host)
    }

    /// Drops all traffic from `from` to `to` for `time`.
    pub(crate) fn partition(&mut self, from: usize, to: usize, time: u64) {
        self.partition_all(vec![(from, to)], time);
    }

    /// Drops all traffic to and from `host` for `time`.
    pub(crate) fn isolate(&mut self, host: usize, time: u64) {
        let pairs = (0..self.len()).flat_map(|other| [(host, other), (other, host)]);
        self.partition_all(pairs.collect(), time);
    }

    fn partition_all(&mut self, pairs: Vec<(usize, usize)>, time: u64) {
        for &pair in &pairs {
            self.record_partition(pair, time);
            *self.partitions.entry(pair).or_default() += 1;
        }
        for &(one, other) in &pairs {
            if one < other && self.partitions.contains_key(&(other, one)) && self.rng.below(2) == 0
            {
                self.set_link(one, other, false);
            }
        }
        self.schedule(time, SimEvent::HealLinks(pairs));
    }

    /// Notifies both hosts that their link went up or down.
    fn set_link(&mut self, one: usize, other: usize, is_up: bool) {
        for (at, to) in [(one, other), (other, one)] {
            let node = self.node_id(to);
            let event = match is_up {
                true => failover::Event::LinkUp { node },
                false => failover::Event::LinkLost { node },
            };
            self.notify_failover(at, event);
        }
    }

    pub(crate) fn heal_link(&mut self, pair: (usize, usize)) {
        if let Some(count) = self.partitions.get_mut(&pair) {
            *count -= 1;
            if *count == 0 {
                self.partitions.remove(&pair);
                self.service.record_healed_link(pair, self.now);
                let (one, other) = pair;
                let is_alive = |host: usize| self.hosts[host].machine.is_some();
                if !self.partitions.contains_key(&(other, one)) && is_alive(one) && is_alive(other)
                {
                    self.set_link(one, other, true);
                }
            }
        }
    }

    /// Increases frame loss, duplication and delay, and slows the disks, for `time`.
    pub(crate) fn degrade(&mut self, time: u64) {
        self.is_degraded = true;
        for host in 0..self.len() {
            // Frames sent at the end of that period can still be delayed this long.
            self.record_fault(host, time + MAX_FRAME_DELAY_MS);
        }
        self.schedule(time, SimEvent::EndDegradation);
    }

    /// Ends the fault phase. Current freezes and partitions expire as scheduled.
    pub(crate) fn heal(&mut self) {
        self.is_degraded = false;
        self.is_healed = true;
        self.service.healed(self.now);
    }

    /// Suspends the process for `time` while its clock keeps running.
    pub(crate) fn freeze(&mut self, host: usize, time: u64) {
        if self.hosts[host].machine.is_some() {
            self.record_fault(host, time);
            let until = self.now + time;
            self.stats.freezes += 1;
            let frozen_until = &mut self.hosts[host].frozen_until;
            *frozen_until = until.max(*frozen_until);
        }
    }

    /// Returns how long `event` must be postponed because its host is frozen.
    pub(crate) fn frozen_for(&self, event: &SimEvent) -> Option<u64> {
        let host = match event {
            SimEvent::Tick(host, _)
            | SimEvent::Arrive(host, _)
            | SimEvent::DiskWriteCompleted(host, ..) => *host,
            SimEvent::Replication((host, _), ..) => *host,
            SimEvent::Start(_) | SimEvent::HealLinks(_) | SimEvent::EndDegradation => return None,
        };
        let left = self.hosts[host].frozen_until.checked_sub(self.now)?;
        (left > 0).then_some(left)
    }
}

/// Fault bookkeeping, and the effects of faults on peers.
impl World {
    /// Records a fault on `host` that starts now and lasts for `time`.
    pub(crate) fn record_fault(&mut self, host: usize, time: u64) {
        let (from, to) = (self.now, self.now + time);
        self.service.durability.record_fault(host, from, to);
    }

    /// Records a self-promotion as a fault. Without a Raft leader it may commit after the old primary has resumed
    /// writes, which async mode then loses.
    pub(crate) fn record_proposal(&mut self, host: usize, change: &Change) {
        if let Change::Promote { candidate, .. } = change
            && *candidate == self.node_id(host)
        {
            self.record_fault(host, PROPOSAL_MS);
        }
    }

    pub(crate) fn record_partition(&mut self, pair: (usize, usize), time: u64) {
        self.service
            .partitioned_since
            .entry(pair)
            .or_insert(self.now);
        self.record_fault(pair.0, time);
        self.record_fault(pair.1, time);
    }

    /// Records an operator's forced failover.
    fn record_force(&mut self, host: usize, is_takeover: bool) {
        self.record_fault(host, FORCE_MS);
        // The host's view of its shard may be stale, so include all shards.
        let runtimes = self.hosts.iter().filter_map(|state| state.runtime.as_ref());
        let shards = runtimes.filter_map(|runtime| runtime.role()?.shard());
        let shards: BTreeSet<ShardId> = shards.collect();
        for &shard in shards.iter().filter(|_| is_takeover) {
            self.service.durability.force(shard);
        }
        self.service.forced.extend(shards);
    }

    /// Records that a serving primary was demoted. After a forced failover its replicas leave at once, so its last
    /// acknowledged writes may be lost.
    pub(crate) fn record_demotion(&mut self, host: usize, shard: ShardId) {
        if self.service.forced.contains(&shard) {
            self.record_fault(host, 0);
        }
    }

    /// Returns whether an operator may force this host's promotion. With two nodes it must have its data, since no
    /// automatic failover could replace it.
    pub(crate) fn may_be_forced(&self, host: usize) -> bool {
        let runtime = self.hosts[host].runtime.as_ref();
        // FORCE trusts the files of a replica, which an operator must not do after a power loss.
        runtime.is_some_and(|runtime| {
            !runtime.data.is_truncated && (self.len() > 2 || runtime.data.is_complete())
        })
    }

    /// Returns whether the host currently serves a shard as primary.
    pub(crate) fn is_serving(&self, host: usize) -> bool {
        let state = &self.hosts[host];
        let runtime = state.runtime.as_ref().filter(|_| state.machine.is_some());
        runtime.is_some_and(|runtime| runtime.served_shard(self.now).is_some())
    }

    /// Closes a crashed process's connections. Peers may or may not notice at once.
    pub(crate) fn lose_links(&mut self, host: usize, pause: u64) {
        self.record_fault(host, pause);
        self.service
            .partitioned_since
            .entry((host, host))
            .or_insert(self.now);
        let node = self.node_id(host);
        for other in 0..self.len() {
            let is_partitioned = self.partitions.contains_key(&(host, other));
            let is_delayed = self.rng.below(3) == 0;
            if is_partitioned || other == host {
                continue;
            }
            if let Some(runtime) = self.runtime(other) {
                runtime.data.replicas.remove(&node);
                runtime.data.upstream.take_if(|up| up.host == host);
                if !is_delayed {
                    self.notify_failover(other, failover::Event::LinkLost { node });
                    self.notify(other, Event::LinkLost { node });
                }
            }
            // The host is still up and refuses connections, which shows that the process has exited.
            let is_probed = !is_delayed && !self.partitions.contains_key(&(other, host));
            if is_probed && self.rng.below(4) > 0 {
                self.notify_failover(other, failover::Event::ProcessExited { node });
                self.notify(other, Event::ProcessExited { node });
            }
        }
    }

    /// Restarts a host's failover and replication state, and notifies its peers.
    pub(crate) fn restart_runtime(&mut self, host: usize) -> Result<(), String> {
        self.service.partitioned_since.remove(&(host, host));
        let max_load_ms = match self.rng.below(4) {
            0 => 1_500,
            _ => 100,
        };
        let loading_until = self.now + self.rng.below(max_load_ms) as u64;
        let id = self.service.next_replication_id();
        let Some(runtime) = self.runtime(host) else {
            return Ok(());
        };
        runtime.restart(id, loading_until);
        self.record_fault(host, max_load_ms as u64);
        let node = self.node_id(host);
        for other in 0..self.len() {
            if other != host {
                self.notify_failover(other, failover::Event::LinkUp { node });
            }
        }
        self.on_cluster_change(host)?;
        if self.service.keyspace.is_some() {
            self.exchange_announcements(host);
        }
        Ok(())
    }

    /// Returns whether the host is the shard's primary or eligible for promotion in every node's view.
    fn is_promotable(&self, host: usize, shard: ShardId) -> bool {
        let node = self.node_id(host);
        let runtimes = self.hosts.iter().filter_map(|state| state.runtime.as_ref());
        let mut views = runtimes.filter_map(|runtime| runtime.shard(shard));
        views.all(|view| view.primary == node || view.may_promote(node))
    }

    /// Returns the host's shard if another promotable member has every acknowledged write and no node has a truncated
    /// AOF.
    pub(crate) fn shard_with_other_copy(&self, host: usize) -> Option<ShardId> {
        let shard = self.hosts[host].runtime.as_ref()?.role()?.shard()?;
        let has_complete_copy = |other: usize| {
            let state = &self.hosts[other];
            let Some(runtime) = state.runtime.as_ref().filter(|_| state.machine.is_some()) else {
                return false;
            };
            // A node that is joining a replication group is still in the shard that it created at startup. That has the
            // ID of the group's shard but not its data, so require that the node has synced or served.
            let mut syncs = self
                .service
                .synced
                .range((other, shard, 0)..=(other, shard, u64::MAX));
            let served = self.service.last_serving_primaries.get(&shard);
            let has_joined = runtime.group.is_none()
                || syncs.next().is_some()
                || served.is_some_and(|&(node, _)| node == state.node_id);
            let is_in = has_joined && runtime.role().and_then(Role::shard) == Some(shard);
            let data = &runtime.data;
            let has_all =
                runtime.is_complete() && self.service.durability.has_all(shard, &data.log);
            other != host && is_in && has_all && self.is_promotable(other, shard)
        };
        let mut runtimes = self.hosts.iter().filter_map(|state| state.runtime.as_ref());
        let are_aofs_intact = runtimes.all(|runtime| !runtime.data.is_truncated);
        (are_aofs_intact && (0..self.len()).any(has_complete_copy)).then_some(shard)
    }

    /// Kills the process and deletes its data files, if the shard has another complete copy.
    pub(crate) fn wipe(&mut self, host: usize, pause: u64) {
        let Some(shard) = self.shard_with_other_copy(host) else {
            return;
        };
        self.service.wiped.insert(shard);
        self.crash(host, pause);
        let id = self.service.next_replication_id();
        if let Some(runtime) = self.runtime(host) {
            runtime.data.wipe(id);
        }
    }

    /// Simulates a power loss that truncates the AOF, if the shard has another complete copy.
    pub(crate) fn lose_tail(&mut self, host: usize, pause: u64) {
        let Some(shard) = self.shard_with_other_copy(host) else {
            return;
        };
        self.crash(host, pause);
        let (lost, base) = (1 + self.rng.below(30), self.group.backup.len());
        if let Some(runtime) = self.hosts[host]
            .runtime
            .as_mut()
            .filter(|it| it.data.log.len() > base)
        {
            let kept = runtime.data.log.len().saturating_sub(lost).max(base);
            self.service
                .durability
                .record_unsynced(shard, &runtime.data.lose_tail(kept));
        }
    }
}
