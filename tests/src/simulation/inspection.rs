//! Safety invariants of nodes that serve clients, and liveness checks after faults stop.

use almandine_cluster::failover::LEASE_MS;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::Machine;
use almandine_cluster::topology::{AckMode, Change, Role, Shard};

use super::world::World;

/// Time for a primary to obtain its first lease once there are enough voters to outvote it.
const BOUND_MS: u64 = 700;
/// The lease duration on the slowest clock, plus a margin.
const LEASE_MAX_MS: u64 = LEASE_MS + LEASE_MS / 32;
/// Writes by which a replica may lag after recovery.
const LAG_MAX: usize = 8;

impl World {
    /// Checks that no other host acts as primary of the same shard in the same generation.
    pub(super) fn check_alone(&self, host: usize) -> Result<(), String> {
        let acts = |host: usize| {
            let of = &self.hosts[host];
            of.machine.as_ref()?;
            let shard = of.keeper.as_ref()?.acts(self.now)?;
            Some((self.line_of(host)?, shard))
        };
        let Some(own) = acts(host) else {
            return Ok(());
        };
        let mut others = (0..self.len()).filter(|&other| other != host);
        match others.find(|&other| acts(other) == Some(own)) {
            Some(other) => Err(format!(
                "at {} ms, hosts {host} and {other} act for one shard",
                self.now
            )),
            None => Ok(()),
        }
    }

    /// Checks that a primary that can be outvoted has reached a quorum within the last lease period.
    pub(super) fn check_heard(&self, host: usize) -> Result<(), String> {
        let Some(keeper) = &self.hosts[host].keeper else {
            return Ok(());
        };
        let is_bound = keeper
            .is_bound_since
            .is_some_and(|since| self.now >= since + BOUND_MS);
        let Some(log_view) = keeper.log_view.as_ref().filter(|_| is_bound) else {
            return Ok(());
        };
        let is_late = |pair: &(usize, usize)| {
            let since = self.service.cut_since.get(pair);
            since.is_some_and(|since| self.now > since + LEASE_MAX_MS)
        };
        let is_heard = |&&voter: &&NodeId| {
            let voter = self.host_of(voter);
            voter.is_none_or(|voter| {
                let ways = [(voter, host), (host, voter), (voter, voter)];
                voter == host || !ways.iter().any(is_late)
            })
        };
        let voters = &log_view.voter_sets.voters;
        match voters.iter().filter(is_heard).count() * 2 > voters.len() {
            true => Ok(()),
            false => Err(format!(
                "at {} ms, host {host} serves though it was cut off from the voters long ago",
                self.now
            )),
        }
    }

    /// Checks that the target of a switchover has all of the primary's writes.
    pub(super) fn check_hand_over(&self, host: usize, change: &Change) -> Result<(), String> {
        let Change::Promote {
            shard,
            expected_epoch,
            ..
        } = change
        else {
            return Ok(());
        };
        let Some(keeper) = &self.hosts[host].keeper else {
            return Ok(());
        };
        // A former Raft leader that was frozen may propose a stale failover.
        if !keeper.is_taking_over() && self.is_led_without(host) {
            return Ok(());
        }
        let primary = keeper.shard(*shard).map(|shard| shard.primary);
        let Some(primary) = primary.and_then(|primary| self.host_of(primary)) else {
            return Ok(());
        };
        let of = &self.hosts[primary];
        let Some(pausing) = of.keeper.as_ref().filter(|_| of.machine.is_some()) else {
            return Ok(());
        };
        // A replica that was frozen may propose for an old epoch, which is rejected when applied.
        if pausing
            .shard(*shard)
            .is_some_and(|led| led.epoch > *expected_epoch)
        {
            return Ok(());
        }
        let is_paused = !pausing.takes_writes(*shard, 0, self.now) && pausing.fault.is_none();
        let is_behind = pausing.data.log.len() > keeper.data.log.len();
        match is_paused && pausing.acts(self.now) == Some(*shard) && is_behind {
            true => Err(format!(
                "at {} ms, host {host} is to lead, and lacks something that host {primary} has",
                self.now
            )),
            false => Ok(()),
        }
    }

    /// In async mode, a node that is proposed for promotion has completed a sync with the last primary that served, unless the
    /// current primary has lost its data.
    pub(super) fn check_eligible(&self, host: usize, change: &Change) -> Result<(), String> {
        let &Change::Promote {
            shard,
            expected_epoch,
            candidate,
        } = change
        else {
            return Ok(());
        };
        let keeper = |host: usize| self.hosts[host].keeper.as_ref();
        let led = keeper(host).and_then(|keeper| keeper.shard(shard));
        let Some(led) = led.filter(|led| led.ack_mode == AckMode::Async) else {
            return Ok(());
        };
        let primary = self.host_of(led.primary).and_then(keeper);
        let has_lost_data = primary.is_some_and(|primary| !primary.data.is_whole())
            || self.service.wiped.contains(&shard);
        let last = self.service.last_servers.get(&shard);
        let served_last = last.is_some_and(|&(node, _)| node == candidate);
        let epoch = last.map_or(expected_epoch, |&(_, epoch)| epoch.min(expected_epoch));
        let has_synced = self.host_of(candidate).is_none_or(|candidate| {
            let syncs = (candidate, shard, epoch)..=(candidate, shard, u64::MAX);
            self.service.synced.range(syncs).next().is_some()
        });
        match has_synced || has_lost_data || served_last {
            true => Ok(()),
            false => Err(format!(
                "at {} ms, host {host} proposes {candidate}, which has never synced with the primary of epoch {expected_epoch}",
                self.now
            )),
        }
    }

    /// Returns whether another host is the Raft leader.
    fn is_led_without(&self, host: usize) -> bool {
        let mut others = self.hosts.iter().enumerate();
        others.any(|(other, of)| {
            let machine = of.machine.as_ref();
            other != host && machine.is_some_and(Machine::is_leader)
        })
    }

    /// Returns whether no promotable node has the shard's data, so that only an operator can recover it. This happens
    /// when files are lost after the in-sync set shrank, or on a node that was then forced.
    fn is_at_its_end(&self, id: ShardId, shard: &Shard) -> bool {
        let is_whole = |node: NodeId| {
            let host = self.host_of(node);
            let keeper = host.and_then(|host| self.hosts[host].keeper.as_ref());
            keeper.is_some_and(|keeper| keeper.is_complete())
        };
        let is_wiped = self.service.wiped.contains(&id);
        let is_forced = self.service.forced.contains(&id);
        let mut able = shard.in_sync.iter().chain([&shard.primary]);
        let is_durable = shard.ack_mode == AckMode::Durable;
        let must_be_forced = is_durable || (self.len() == 2 && is_forced);
        must_be_forced && (is_wiped || is_forced) && !able.any(|&node| is_whole(node))
    }

    /// Checks after recovery that every shard has a serving primary and that all replicas have caught up.
    pub(super) fn must_serve(&self) -> Result<(), String> {
        for host in 0..self.len() {
            let Some(keeper) = &self.hosts[host].keeper else {
                continue;
            };
            let shard = keeper.role().and_then(Role::shard);
            let led = shard.and_then(|shard| Some((shard, keeper.shard(shard)?)));
            if led.is_some_and(|(id, led)| self.is_at_its_end(id, led)) {
                continue;
            }
            let leads_nothing = led.is_some_and(|(_, led)| led.slots.is_empty());
            let is_sound = match keeper.role() {
                // A TAKEOVER may have lost the entry that made this node a replica.
                Some(Role::Primary(_)) if leads_nothing => self.service.promises.has_takeovers(),
                Some(Role::Primary(shard)) => {
                    let served_at = keeper.served_at;
                    keeper.acts(self.now) == Some(shard)
                        && served_at.is_some_and(|at| at > self.service.healed_at)
                }
                Some(Role::Replica(shard)) => {
                    let node = self.name(host);
                    let led = keeper.shard(shard);
                    let primary = led.and_then(|led| self.host_of(led.primary));
                    let primary = primary.and_then(|host| self.hosts[host].keeper.as_ref());
                    let has_all = primary.is_some_and(|primary| {
                        let (own, all) = (&keeper.data.log, &primary.data.log);
                        all.starts_with(own) && own.len() + LAG_MAX >= all.len()
                    });
                    keeper.data.is_linked()
                        && has_all
                        && led.is_some_and(|led| led.may_succeed(node))
                }
                Some(Role::Witness) => true,
                None => false,
            };
            if !is_sound {
                return Err(format!(
                    "host {host} is not what it should be in peace: {:?}, {:?}, {:?}",
                    keeper.authority, keeper.data, led,
                ));
            }
        }
        Ok(())
    }
}
