//! Fault injection: crashes, freezes, partitions, slow disks and networks, and forced failovers.

use std::collections::BTreeSet;

use almandine_cluster::failover;
use almandine_cluster::id::ShardId;
use almandine_cluster::machine::{Event, Machine};
use almandine_cluster::topology::{Change, Role};

use super::world::{What, World, address};

/// The longest frame delay on a degraded network.
const ROUGH_MS: u64 = 3_000;
/// The longest time that a proposal can stay pending.
const PROPOSAL_MS: u64 = 11_000;
/// The longest time that a forced failover can take.
const FORCE_MS: u64 = 7_000;

impl World {
    /// CLUSTER FAILOVER FORCE or TAKEOVER.
    pub(super) fn force(&mut self, host: usize, is_takeover: bool) {
        let client = self.client();
        match self.hosts[host].keeper {
            Some(_) => {
                self.note_force(host, is_takeover);
                self.keep(
                    host,
                    failover::Event::Forced {
                        client,
                        is_takeover,
                    },
                );
            }
            None => self.pass_force(host, client, is_takeover, true),
        }
    }

    /// Passes a forced failover to the cluster state machine.
    pub(super) fn pass_force(
        &mut self,
        host: usize,
        client: u64,
        is_takeover: bool,
        is_in_sync: bool,
    ) {
        if self.hosts[host].machine.is_some() {
            self.rules
                .forcing(host, self.name(host), client, is_takeover);
        }
        self.note_force(host, is_takeover);
        self.tell(
            host,
            Event::Force {
                client,
                is_takeover,
                is_in_sync,
            },
        );
    }

    /// Kills the process and restarts it after `pause`. A disk write in flight may or may not persist.
    pub(super) fn crash(&mut self, host: usize, pause: u64) {
        if self.hosts[host].machine.take().is_none() {
            return;
        }
        self.seen.crashes += 1;
        self.lose_links(host, pause);
        let life = self.hosts[host].life;
        self.hosts[host].life += 1;
        self.hosts[host].frozen_until = 0;
        if self.dice.below(2) == 0 {
            let mine = |what: &What| matches!(what, What::Durable(of, then, ..) if *of == host && *then == life);
            let order = self
                .what
                .iter()
                .find(|(_, what)| mine(what))
                .map(|(&order, _)| order);
            if let Some(What::Durable(_, _, number, mut writes, are_independent)) =
                order.and_then(|order| self.what.remove(&order))
            {
                // Of independent writes, any one may be lost.
                let missing = number as usize % (writes.len() + 1);
                if are_independent && missing < writes.len() {
                    writes.remove(missing);
                }
                self.write(host, writes);
            }
        }
        self.at(pause, What::Start(host));
    }

    pub(super) fn crash_all(&mut self, pause: u64) {
        for host in 0..self.len() {
            self.crash(host, pause);
        }
    }

    pub(super) fn start(&mut self, host: usize) -> Result<(), String> {
        let seed = self.dice.bits();
        let again = Machine::recover(&self.hosts[host].disk, address(host), seed);
        let (machine, effects) = again.map_err(|damaged| format!("host {host}: {damaged}"))?;
        self.hosts[host].is_writing = false;
        self.rules.started(host);
        self.rules.check(host, &machine, &effects)?;
        self.rules.is_up(host);
        self.hosts[host].machine = Some(machine);
        let life = self.hosts[host].life;
        for effect in effects {
            self.carry(host, effect);
        }
        self.at(1, What::Tick(host, life));
        self.restart_keeper(host)
    }

    /// Drops all traffic from `from` to `to` for `time`.
    pub(super) fn cut(&mut self, from: usize, to: usize, time: u64) {
        self.cut_all(vec![(from, to)], time);
    }

    /// Drops all traffic to and from `host` for `time`.
    pub(super) fn isolate(&mut self, host: usize, time: u64) {
        let pairs = (0..self.len()).flat_map(|other| [(host, other), (other, host)]);
        self.cut_all(pairs.collect(), time);
    }

    fn cut_all(&mut self, pairs: Vec<(usize, usize)>, time: u64) {
        for &pair in &pairs {
            self.note_cut(pair, time);
            *self.cuts.entry(pair).or_default() += 1;
        }
        for &(one, other) in &pairs {
            if one < other && self.cuts.contains_key(&(other, one)) && self.dice.below(2) == 0 {
                self.link(one, other, false);
            }
        }
        self.at(time, What::Mend(pairs));
    }

    /// Notifies both hosts that their link went up or down.
    fn link(&mut self, one: usize, other: usize, is_up: bool) {
        for (at, to) in [(one, other), (other, one)] {
            let node = self.name(to);
            let event = match is_up {
                true => failover::Event::LinkUp { node },
                false => failover::Event::LinkLost { node },
            };
            self.keep(at, event);
        }
    }

    pub(super) fn mend(&mut self, pair: (usize, usize)) {
        if let Some(count) = self.cuts.get_mut(&pair) {
            *count -= 1;
            if *count == 0 {
                self.cuts.remove(&pair);
                self.service.note_mended(pair, self.now);
                let (one, other) = pair;
                let is_there = |host: usize| self.hosts[host].machine.is_some();
                if !self.cuts.contains_key(&(other, one)) && is_there(one) && is_there(other) {
                    self.link(one, other, true);
                }
            }
        }
    }

    /// Increases frame loss, duplication and delay, and slows the disks, for `time`.
    pub(super) fn make_rough(&mut self, time: u64) {
        self.is_rough = true;
        for host in 0..self.len() {
            // Frames sent at the end of that period can still be delayed this long.
            self.note_trouble(host, time + ROUGH_MS);
        }
        self.at(time, What::Smooth);
    }

    /// Ends the fault phase. Current freezes and partitions expire as scheduled.
    pub(super) fn heal(&mut self) {
        self.is_rough = false;
        self.is_peace = true;
        self.service.healed(self.now);
    }

    /// Suspends the process for `time` while its clock keeps running.
    pub(super) fn freeze(&mut self, host: usize, time: u64) {
        if self.hosts[host].machine.is_some() {
            self.note_trouble(host, time);
            let until = self.now + time;
            let frozen_until = &mut self.hosts[host].frozen_until;
            *frozen_until = until.max(*frozen_until);
        }
    }

    /// Returns how long `event` must be postponed because its host is frozen.
    pub(super) fn stands_still(&self, what: &What) -> Option<u64> {
        let host = match what {
            What::Tick(host, _) | What::Arrive(host, _) | What::Durable(host, ..) => *host,
            What::Flow((host, _), ..) => *host,
            What::Start(_) | What::Mend(_) | What::Smooth => return None,
        };
        let left = self.hosts[host].frozen_until.checked_sub(self.now)?;
        (left > 0).then_some(left)
    }
}

/// Fault bookkeeping, and the effects of faults on peers.
impl World {
    /// Records a fault on `host` that starts now and lasts for `time`.
    pub(super) fn note_trouble(&mut self, host: usize, time: u64) {
        let (from, to) = (self.now, self.now + time);
        self.service.promises.note_trouble(host, from, to);
    }

    /// Records a self-promotion as a fault. Without a Raft leader it may commit after the old primary has resumed
    /// writes, which async mode then loses.
    pub(super) fn note_proposal(&mut self, host: usize, change: &Change) {
        if let Change::Promote { candidate, .. } = change
            && *candidate == self.name(host)
        {
            self.note_trouble(host, PROPOSAL_MS);
        }
    }

    pub(super) fn note_cut(&mut self, pair: (usize, usize), time: u64) {
        self.service.cut_since.entry(pair).or_insert(self.now);
        self.note_trouble(pair.0, time);
        self.note_trouble(pair.1, time);
    }

    /// Records an operator's forced failover.
    fn note_force(&mut self, host: usize, is_takeover: bool) {
        self.note_trouble(host, FORCE_MS);
        // The host's view of its shard may be stale, so include all shards.
        let keepers = self.hosts.iter().filter_map(|of| of.keeper.as_ref());
        let shards = keepers.filter_map(|keeper| keeper.role()?.shard());
        let shards: BTreeSet<ShardId> = shards.collect();
        for &shard in shards.iter().filter(|_| is_takeover) {
            self.service.promises.force(shard);
        }
        self.service.forced.extend(shards);
    }

    /// Records that a serving primary was demoted. After a forced failover its replicas leave at once, so its last
    /// acknowledged writes may be lost.
    pub(super) fn note_deposed(&mut self, host: usize, shard: ShardId) {
        if self.service.forced.contains(&shard) {
            self.note_trouble(host, 0);
        }
    }

    /// Returns whether an operator may force this host's promotion. With two nodes it must have its data, since no
    /// automatic failover could replace it.
    pub(super) fn may_be_forced(&self, host: usize) -> bool {
        let keeper = self.hosts[host].keeper.as_ref();
        // FORCE trusts the files of a replica, which an operator must not do after a power loss.
        keeper.is_some_and(|keeper| {
            !keeper.data.is_short && (self.len() > 2 || keeper.data.is_whole())
        })
    }

    /// Returns whether the host currently serves a shard as primary.
    pub(super) fn acts(&self, host: usize) -> bool {
        let of = &self.hosts[host];
        let keeper = of.keeper.as_ref().filter(|_| of.machine.is_some());
        keeper.is_some_and(|keeper| keeper.acts(self.now).is_some())
    }

    /// Closes a crashed process's connections. Peers may or may not notice at once.
    pub(super) fn lose_links(&mut self, host: usize, pause: u64) {
        self.note_trouble(host, pause);
        self.service
            .cut_since
            .entry((host, host))
            .or_insert(self.now);
        let node = self.name(host);
        for other in 0..self.len() {
            let is_cut = self.cuts.contains_key(&(host, other));
            let is_late = self.dice.below(3) == 0;
            if is_cut || other == host {
                continue;
            }
            if let Some(keeper) = self.keeper(other) {
                keeper.data.copiers.remove(&node);
                keeper.data.upstream.take_if(|up| up.host == host);
                if !is_late {
                    self.keep(other, failover::Event::LinkLost { node });
                    self.tell(other, Event::LinkLost { node });
                }
            }
            // The host is still up and refuses connections, which shows that the process has exited.
            let is_asked = !is_late && !self.cuts.contains_key(&(other, host));
            if is_asked && self.dice.below(4) > 0 {
                self.keep(other, failover::Event::ProcessEnded { node });
                self.tell(other, Event::ProcessEnded { node });
            }
        }
    }

    /// Restarts a host's runtime and notifies its peers.
    pub(super) fn restart_keeper(&mut self, host: usize) -> Result<(), String> {
        self.service.cut_since.remove(&(host, host));
        let reads = match self.dice.below(4) {
            0 => 1_500,
            _ => 100,
        };
        let reads_until = self.now + self.dice.below(reads) as u64;
        let id = self.service.stream_id();
        let Some(keeper) = self.keeper(host) else {
            return Ok(());
        };
        keeper.restart(id, reads_until);
        self.note_trouble(host, reads as u64);
        let node = self.name(host);
        for other in 0..self.len() {
            if other != host {
                self.keep(other, failover::Event::LinkUp { node });
            }
        }
        self.changed(host)
    }

    /// Returns whether the host is the shard's primary or eligible for promotion in every node's view.
    fn may_lead(&self, host: usize, shard: ShardId) -> bool {
        let node = self.name(host);
        let keepers = self.hosts.iter().filter_map(|of| of.keeper.as_ref());
        let mut views = keepers.filter_map(|keeper| keeper.shard(shard));
        views.all(|led| led.primary == node || led.may_succeed(node))
    }

    /// The host's shard, if another member that may be promoted has everything and no member has a damaged AOF.
    pub(super) fn shard_with_spare(&self, host: usize) -> Option<ShardId> {
        let shard = self.hosts[host].keeper.as_ref()?.role()?.shard()?;
        let is_spare = |other: usize| {
            let of = &self.hosts[other];
            let Some(keeper) = of.keeper.as_ref().filter(|_| of.machine.is_some()) else {
                return false;
            };
            // A node that is joining a group still reports on its initial shard, which has the same ID.
            let mut syncs = self
                .service
                .synced
                .range((other, shard, 0)..=(other, shard, u64::MAX));
            let served = self.service.last_servers.get(&shard);
            let has_joined = keeper.group.is_none()
                || syncs.next().is_some()
                || served.is_some_and(|&(node, _)| node == of.name);
            let is_in = has_joined && keeper.role().and_then(Role::shard) == Some(shard);
            let data = &keeper.data;
            let has_all = keeper.is_complete() && self.service.promises.has_all(shard, &data.log);
            other != host && is_in && has_all && self.may_lead(other, shard)
        };
        let mut keepers = self.hosts.iter().filter_map(|of| of.keeper.as_ref());
        let is_sound = keepers.all(|keeper| !keeper.data.is_short);
        (is_sound && (0..self.len()).any(is_spare)).then_some(shard)
    }

    /// Kills the process and deletes its data files, if the shard has another complete copy.
    pub(super) fn wipe(&mut self, host: usize, pause: u64) {
        let Some(shard) = self.shard_with_spare(host) else {
            return;
        };
        self.service.wiped.insert(shard);
        self.crash(host, pause);
        let id = self.service.stream_id();
        if let Some(keeper) = self.keeper(host) {
            keeper.data.wipe(id);
        }
    }

    /// Simulates a power loss that truncates the AOF, if the shard has another complete copy.
    pub(super) fn lose_tail(&mut self, host: usize, pause: u64) {
        let Some(shard) = self.shard_with_spare(host) else {
            return;
        };
        self.crash(host, pause);
        let (lost, base) = (1 + self.dice.below(30), self.group.backup.len());
        if let Some(keeper) = self.hosts[host]
            .keeper
            .as_mut()
            .filter(|it| it.data.log.len() > base)
        {
            let kept = keeper.data.log.len().saturating_sub(lost).max(base);
            self.service
                .promises
                .note_unsynced(shard, &keeper.data.lose_tail(kept));
        }
    }
}
