//! Safety invariants of nodes that serve clients, and liveness checks after faults stop.
//!
//! A host's `machine` is its Raft-replicated cluster state machine, absent while the host is down. Its `runtime` is its
//! failover state machine, clock and dataset.

use almandine_cluster::failover::LEASE_MS;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::Machine;
use almandine_cluster::topology::{AckMode, Change, Role, Shard};

use super::world::World;

/// What a check after recovery requires of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recovery {
    /// It has the primary's data, but may still wait for its readmission to the in-sync set.
    CaughtUp,
    Promotable,
}

/// Time for a primary to obtain its first lease once the other voters can form a quorum without it.
const LEASE_GRACE_MS: u64 = 700;
/// The lease duration on the slowest clock, plus a margin.
const LEASE_MAX_MS: u64 = LEASE_MS + LEASE_MS / 32;
/// Writes by which a replica may lag after recovery.
const LAG_MAX: usize = 8;

impl World {
    /// Checks that no other host acts as primary of the same shard in the same generation (Raft history).
    pub(crate) fn check_single_primary(&self, host: usize) -> Result<(), String> {
        let served_shard = |host: usize| {
            let state = &self.hosts[host];
            state.machine.as_ref()?;
            let shard = state.runtime.as_ref()?.served_shard(self.now)?;
            Some((self.generation_of(host)?, shard))
        };
        let Some(own) = served_shard(host) else {
            return Ok(());
        };
        let mut peers = (0..self.len()).filter(|&other| other != host);
        match peers.find(|&other| served_shard(other) == Some(own)) {
            Some(other) => Err(format!(
                "at {} ms, hosts {host} and {other} are both primary of one shard",
                self.now
            )),
            None => Ok(()),
        }
    }

    /// Checks that a primary that the other voters could replace has reached a quorum within the last lease period.
    pub(crate) fn check_quorum_contact(&self, host: usize) -> Result<(), String> {
        let Some(runtime) = &self.hosts[host].runtime else {
            return Ok(());
        };
        let needs_lease = runtime
            .needs_lease_since
            .is_some_and(|since| self.now >= since + LEASE_GRACE_MS);
        let Some(log_view) = runtime.log_view.as_ref().filter(|_| needs_lease) else {
            return Ok(());
        };
        let is_long_partitioned = |pair: &(usize, usize)| {
            let since = self.service.partitioned_since.get(pair);
            since.is_some_and(|since| self.now > since + LEASE_MAX_MS)
        };
        let is_reachable = |&&voter: &&NodeId| {
            let voter = self.host_of(voter);
            voter.is_none_or(|voter| {
                let links = [(voter, host), (host, voter), (voter, voter)];
                voter == host || !links.iter().any(is_long_partitioned)
            })
        };
        let voters = &log_view.voter_sets.voters;
        // A lease stays valid when the voters that granted it change.
        let recent = runtime
            .former_voters
            .iter()
            .filter(|(at, _)| self.now <= at + LEASE_MAX_MS);
        let mut sets = recent.map(|(_, set)| set).chain([voters]);
        match sets.any(|set| set.iter().filter(is_reachable).count() * 2 > set.len()) {
            true => Ok(()),
            false => Err(format!(
                "at {} ms, host {host} serves although it has been partitioned from the voters for longer than a lease: \
                 voters {:?}, partitions since {:?}",
                self.now,
                Vec::from_iter(voters.iter().filter_map(|&it| self.host_of(it))),
                self.service.partitioned_since
            )),
        }
    }

    /// Checks that the target of a planned failover has all of the primary's writes.
    pub(crate) fn check_switchover(&self, host: usize, change: &Change) -> Result<(), String> {
        let Change::Promote {
            shard,
            expected_epoch,
            ..
        } = change
        else {
            return Ok(());
        };
        let Some(runtime) = &self.hosts[host].runtime else {
            return Ok(());
        };
        // A former Raft leader that was frozen may propose a stale failover.
        if !runtime.is_planned_promotion_pending() && self.has_other_leader(host) {
            return Ok(());
        }
        let primary = runtime.shard(*shard).map(|shard| shard.primary);
        let Some(primary) = primary.and_then(|primary| self.host_of(primary)) else {
            return Ok(());
        };
        let state = &self.hosts[primary];
        let Some(primary_runtime) = state.runtime.as_ref().filter(|_| state.machine.is_some())
        else {
            return Ok(());
        };
        // A replica that was frozen may propose for an old epoch, which is rejected when applied.
        if primary_runtime
            .shard(*shard)
            .is_some_and(|shard_state| shard_state.epoch > *expected_epoch)
        {
            return Ok(());
        }
        let is_paused = !primary_runtime.accepts_writes(*shard, 0, self.now)
            && primary_runtime.impairment.is_none();
        let is_behind = primary_runtime.data.log.len() > runtime.data.log.len();
        match is_paused && primary_runtime.served_shard(self.now) == Some(*shard) && is_behind {
            true => Err(format!(
                "at {} ms, host {host} is being promoted but lacks writes that host {primary} has",
                self.now
            )),
            false => Ok(()),
        }
    }

    /// Checks that in async mode a promotion candidate has completed a sync with the last serving primary, unless the
    /// current primary has lost its data, or yields to a node that has all of its writes and more.
    pub(crate) fn check_eligible(&self, host: usize, change: &Change) -> Result<(), String> {
        let &Change::Promote {
            shard,
            expected_epoch,
            candidate,
        } = change
        else {
            return Ok(());
        };
        let runtime = |host: usize| self.hosts[host].runtime.as_ref();
        let shard_state = runtime(host).and_then(|runtime| runtime.shard(shard));
        let Some(shard_state) =
            shard_state.filter(|shard_state| shard_state.ack_mode == AckMode::Async)
        else {
            return Ok(());
        };
        let primary = self.host_of(shard_state.primary).and_then(runtime);
        let has_lost_data = primary.is_some_and(|primary| !primary.data.is_complete())
            || self.service.wiped.contains(&shard);
        let last = self.service.last_serving_primaries.get(&shard);
        let served_last = last.is_some_and(|&(node, _)| node == candidate);
        let epoch = last.map_or(expected_epoch, |&(_, epoch)| epoch.min(expected_epoch));
        let has_synced = self.host_of(candidate).is_none_or(|candidate| {
            let syncs = (candidate, shard, epoch)..=(candidate, shard, u64::MAX);
            self.service.synced.range(syncs).next().is_some()
        });
        let successor = self.host_of(candidate).and_then(runtime);
        let has_more = primary.zip(successor).is_some_and(|(own, theirs)| {
            let (own, theirs) = (&own.data.log, &theirs.data.log);
            self.host_of(shard_state.primary) == Some(host)
                && theirs.len() > own.len()
                && theirs.starts_with(own)
        });
        match has_synced || has_lost_data || served_last || has_more {
            true => Ok(()),
            false => Err(format!(
                "at {} ms, host {host} proposes {candidate}, which has never synced with the primary of epoch {expected_epoch}",
                self.now
            )),
        }
    }

    /// Returns whether another host is the Raft leader.
    fn has_other_leader(&self, host: usize) -> bool {
        let mut peers = self.hosts.iter().enumerate();
        peers.any(|(other, state)| {
            let machine = state.machine.as_ref();
            other != host && machine.is_some_and(Machine::is_leader)
        })
    }

    /// Returns whether no promotable node has the shard's data, so that only an operator can recover it. This happens
    /// when files are lost after the in-sync set shrank, or on a node that was then promoted by force.
    fn needs_operator(&self, id: ShardId, shard: &Shard) -> bool {
        let has_data = |node: NodeId| {
            let host = self.host_of(node);
            let runtime = host.and_then(|host| self.hosts[host].runtime.as_ref());
            runtime.is_some_and(|runtime| runtime.is_complete())
        };
        let is_wiped = self.service.wiped.contains(&id);
        let is_forced = self.service.forced.contains(&id);
        let mut eligible = shard.in_sync.iter().chain([&shard.primary]);
        let is_durable = shard.ack_mode == AckMode::Durable;
        let must_be_forced = is_durable || (self.len() == 2 && is_forced);
        must_be_forced && (is_wiped || is_forced) && !eligible.any(|&node| has_data(node))
    }

    /// Checks after recovery that every shard has a serving primary and that all replicas have caught up.
    pub(crate) fn check_serving(&self, recovery: Recovery) -> Result<(), String> {
        for host in 0..self.len() {
            let Some(runtime) = &self.hosts[host].runtime else {
                continue;
            };
            let shard = runtime.role().and_then(Role::shard);
            let shard_state = shard.and_then(|shard| Some((shard, runtime.shard(shard)?)));
            if shard_state.is_some_and(|(id, shard_state)| self.needs_operator(id, shard_state)) {
                continue;
            }
            let has_no_slots =
                shard_state.is_some_and(|(_, shard_state)| shard_state.slots.is_empty());
            let is_healthy = match runtime.role() {
                // A TAKEOVER may have lost the entry that made this node a replica.
                Some(Role::Primary(_)) if has_no_slots => self.service.durability.has_takeovers(),
                Some(Role::Primary(shard)) => {
                    let served_at = runtime.served_at;
                    runtime.served_shard(self.now) == Some(shard)
                        && served_at.is_some_and(|at| at > self.service.healed_at)
                }
                Some(Role::Replica(shard)) => {
                    let node = self.node_id(host);
                    let shard_state = runtime.shard(shard);
                    let primary =
                        shard_state.and_then(|shard_state| self.host_of(shard_state.primary));
                    let primary = primary.and_then(|host| self.hosts[host].runtime.as_ref());
                    let has_all = primary.is_some_and(|primary| {
                        let (own, all) = (&runtime.data.log, &primary.data.log);
                        all.starts_with(own) && own.len() + LAG_MAX >= all.len()
                    });
                    runtime.data.is_linked()
                        && has_all
                        && shard_state.is_some_and(|shard_state| {
                            let may_wait = recovery == Recovery::CaughtUp
                                && shard_state.ack_mode == AckMode::Durable;
                            may_wait || shard_state.may_promote(node)
                        })
                }
                Some(Role::Witness) => true,
                None => false,
            };
            if !is_healthy {
                return Err(format!(
                    "host {host} has not recovered: {:?}, {:?}, {:?}",
                    runtime.authority, runtime.data, shard_state,
                ));
            }
        }
        Ok(())
    }
}
