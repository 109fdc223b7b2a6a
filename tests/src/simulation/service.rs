//! The simulated data plane: applies the failover state machine's effects, replicates writes, runs clients and checks
//! their reads.

use std::collections::{BTreeMap, BTreeSet};

use almandine_cluster::dataset::Contents;
use almandine_cluster::failover::{
    Departed, Effect, Event, Message, Ping, Settings, Stage, Stream,
};
use almandine_cluster::frame::Body;
use almandine_cluster::history::Id;
use almandine_cluster::id::{NodeId, ShardId};
use almandine_cluster::machine::{self, Order};
use almandine_cluster::topology::AckMode;
use almandine_cluster::view::Verdict;

use super::data::{Copier, Data, Log, Packet, Resync, Upstream};
use super::keeper::{Clock, Keeper};
use super::promises::{Acked, Promises, Server};
use super::rules::Line;
use super::world::{What, World};

/// A replica reconnects after this long without a packet.
const STALE_MS: u64 = 1_000;
/// The interval between connection attempts, and between keepalives to an up-to-date replica.
const AGAIN_MS: u64 = 100;

/// Data-plane state shared by all hosts.
#[derive(Debug, Default)]
pub(super) struct Service {
    pub(super) settings: Settings,
    pub(super) promises: Promises,
    /// The arrival time of the last packet between two hosts, which keeps streams ordered.
    pipes: BTreeMap<(usize, usize), u64>,
    writes: u64,
    links: u64,
    stream_ids: u64,
    /// Which hosts have completed a sync with the primary of a shard at an epoch.
    pub(super) synced: BTreeSet<(usize, ShardId, u64)>,
    /// The node that served each shard last, and in which epoch.
    pub(super) last_servers: BTreeMap<ShardId, (NodeId, u64)>,
    /// The longest full resync transfer during the fault phase.
    pub(super) transfer_max_ms: usize,
    /// Since when each directed link has been partitioned. `(host, host)` records since when that host has been down.
    pub(super) cut_since: BTreeMap<(usize, usize), u64>,
    pub(super) healed_at: u64,
    /// Shards in which an operator has forced a failover.
    pub(super) forced: BTreeSet<ShardId>,
    /// Shards in which a member has lost its files.
    pub(super) wiped: BTreeSet<ShardId>,
}

impl Service {
    /// A new replication ID.
    pub(super) fn stream_id(&mut self) -> Id {
        self.stream_ids += 1;
        Id::new(self.stream_ids)
    }

    /// The number of a new write.
    pub(super) fn next_write(&mut self) -> u64 {
        self.writes += 1;
        self.writes
    }

    pub(super) fn note_mended(&mut self, pair: (usize, usize), now: u64) {
        self.cut_since.remove(&pair);
        self.promises.note_trouble(pair.0, now, now);
        self.promises.note_trouble(pair.1, now, now);
    }

    pub(super) fn healed(&mut self, now: u64) {
        self.healed_at = now;
    }
}

/// The failover state machine.
impl World {
    /// Gives every node a dataset and starts the clients.
    pub(super) fn serve_clients(&mut self, settings: Settings) -> Result<(), String> {
        self.service.settings = settings;
        for host in 0..self.len() {
            let data = Data::new(Log::default(), self.service.stream_id());
            self.hosts[host].keeper = Some(self.new_keeper(data));
            self.changed(host)?;
        }
        Ok(())
    }

    pub(super) fn new_keeper(&mut self, data: Data) -> Box<Keeper> {
        let clock = Clock {
            ahead: self.dice.below(1_000_000) as u64,
            rate: self.dice.below(40_001) as i64 - 20_000,
        };
        Box::new(Keeper::new(clock, data))
    }

    /// Applies new settings on every host.
    pub(super) fn configure(&mut self, settings: Settings) {
        self.service.settings = settings;
        for host in 0..self.len() {
            self.keep(host, Event::Configure(settings));
        }
    }

    pub(super) fn keeper(&mut self, host: usize) -> Option<&mut Keeper> {
        self.hosts[host].keeper.as_deref_mut()
    }

    /// Passes an event to a host's failover state machine. A violation is reported at the next step.
    pub(super) fn keep(&mut self, host: usize, event: Event) {
        if self.hosts[host].machine.is_none() {
            return;
        }
        if let Some(keeper) = self.keeper(host) {
            keeper.inbox.push_back(event);
            let outcome = self.run_keeper(host);
            self.rules.remember(outcome);
        }
    }

    /// Propagates a change in a host's cluster state machine to its runtime.
    pub(super) fn changed(&mut self, host: usize) -> Result<(), String> {
        let (now, settings) = (self.now, self.service.settings);
        let of = &mut self.hosts[host];
        let (Some(keeper), Some(machine)) = (of.keeper.as_deref_mut(), &of.machine) else {
            return Ok(());
        };
        of.name = machine.identity().node;
        if let Some(group) = &mut keeper.group {
            group.apply(machine);
        }
        keeper.look_at_own(now);
        keeper.note(machine, settings, now);
        for (&id, shard) in machine.topology().shards() {
            // The only copy of the acknowledged writes that counts has lost its tail.
            let is_lost =
                keeper.data.is_short && shard.primary == of.name && shard.in_sync.is_empty();
            // A group's shard ID follows from its name, so new nodes know it too.
            let is_joined = keeper.group.is_none() || machine.topology().members().len() > 1;
            if is_joined && (shard.ack_mode == AckMode::Async || is_lost) {
                self.service.promises.weaken(id);
            }
        }
        self.run_keeper(host)
    }

    pub(super) fn host_of(&self, node: NodeId) -> Option<usize> {
        (0..self.len()).find(|&host| self.name(host) == node)
    }

    /// Delivers a message to the failover state machine.
    pub(super) fn hear(
        &mut self,
        host: usize,
        line: Line,
        from: NodeId,
        message: Message,
    ) -> Result<(), String> {
        self.rules.recall()?;
        let now = self.now;
        if self.line_of(host) == Some(line)
            && let Some(keeper) = self.keeper(host)
        {
            if matches!(
                message,
                Message::HandOver(_) | Message::Ping(Ping { claim: None, .. })
            ) {
                keeper.look_at_own(now);
            }
            keeper.inbox.push_back(Event::Received { from, message });
            return self.run_keeper(host);
        }
        Ok(())
    }

    pub(super) fn line_of(&self, host: usize) -> Option<Line> {
        let identity = self.hosts[host].machine.as_ref()?.identity();
        Some((identity.cluster, identity.generation))
    }

    /// Drains the failover inbox. Not reentrant: events caused by an effect wait until the remaining effects are
    /// applied.
    fn run_keeper(&mut self, host: usize) -> Result<(), String> {
        let now = self.now;
        loop {
            let Some(keeper) = self.keeper(host).filter(|keeper| !keeper.is_busy) else {
                return Ok(());
            };
            let time = keeper.clock.now(now);
            let (Some((_, failover)), Some(event)) =
                (&mut keeper.failover, keeper.inbox.pop_front())
            else {
                return Ok(());
            };
            let log_view = match &event {
                Event::Changed(log_view) => Some(log_view.clone()),
                _ => None,
            };
            let effects = failover.handle(time, event);
            keeper.is_busy = true;
            if let Some(log_view) = log_view {
                let (acted, epoch) = (keeper.acts(now), keeper.epoch());
                keeper.learn(&log_view, now);
                // Its primary was demoted and promoted again meanwhile, which closed the connection.
                if keeper.epoch() >= epoch + 2 {
                    keeper.data.upstream = None;
                }
                let goes_on = keeper.led().is_some();
                if let Some(shard) = acted.filter(|_| !goes_on) {
                    self.note_deposed(host, shard);
                }
                self.leave_others(host);
            }
            for effect in effects {
                self.obey(host, effect)?;
            }
            if let Some(keeper) = self.keeper(host) {
                keeper.is_busy = false;
            }
        }
    }

    /// Drops the replication link unless it goes to the current primary.
    fn leave_others(&mut self, host: usize) {
        let keeper = self.hosts[host].keeper.as_ref();
        let primary = keeper.and_then(|keeper| keeper.followed());
        let primary = primary.and_then(|primary| self.host_of(primary));
        if let Some(keeper) = self.keeper(host) {
            keeper.data.upstream.take_if(|up| Some(up.host) != primary);
        }
    }

    fn obey(&mut self, host: usize, effect: Effect) -> Result<(), String> {
        let Some(keeper) = self.hosts[host].keeper.as_deref_mut() else {
            return Ok(());
        };
        match effect {
            Effect::Send { to, message } => {
                if let Some(machine) = &self.hosts[host].machine {
                    let frame = machine.frame(Body::Failover(Box::new(message)));
                    let address = None;
                    self.carry(host, machine::Effect::Send { to, address, frame });
                }
            }
            Effect::Verdicts(_) => return self.tell_who_is_silent(host),
            Effect::Authority(authority) => {
                keeper.authority = authority;
                keeper.lead(self.service.stream_id(), self.now);
                return self.check_alone(host);
            }
            Effect::Lagging(replicas) => keeper.lagging = replicas,
            Effect::GiveUp => keeper.data.give_up(),
            Effect::Await(replicas) => {
                keeper.data.wait_for(replicas);
                self.acknowledge(host);
            }
            Effect::Propose(change) => {
                self.check_hand_over(host, &change)?;
                self.check_eligible(host, &change)?;
                self.note_proposal(host, &change);
                let client = self.client();
                let order = Order::Change(change);
                return self.event(host, machine::Event::Propose { client, order });
            }
            Effect::Remove(node) => self.propose(host, Order::Forget(node)),
            Effect::PauseWrites { round, until_ms } => {
                keeper.paused_until = Some(until_ms);
                keeper.look_at_own(self.now);
                let position = keeper.position();
                keeper.inbox.push_back(Event::Paused { round, position });
            }
            Effect::ResumeWrites => keeper.paused_until = None,
            Effect::Departed(Departed::Replaced(_)) => self.crash(host, 1_000),
            Effect::Step(step) => {
                self.seen.failovers += u64::from(step.stage == Stage::InCharge);
            }
            Effect::Force {
                client,
                is_takeover,
                is_in_sync,
            } => {
                if is_takeover || self.may_be_forced(host) {
                    self.pass_force(host, client, is_takeover, is_in_sync);
                }
            }
            Effect::AcceptData if keeper.led().is_some() => {
                keeper.data.contents = Contents::Complete
            }
            Effect::AcceptData => {}
            Effect::Answer { outcome, .. } => self.seen.done += u64::from(outcome.is_ok()),
            // Check at once: replicas may sync before a client reads, and need not keep writes that the new primary
            // lacks.
            Effect::Succeeded { .. } => return self.read(host).map(drop),
            Effect::Departed(_) => {}
        }
        Ok(())
    }

    /// Forwards reachability changes to the cluster state machine, as `ConfigActor` does.
    fn tell_who_is_silent(&mut self, host: usize) -> Result<(), String> {
        let Some(keeper) = self.keeper(host) else {
            return Ok(());
        };
        let Some((_, failover)) = &keeper.failover else {
            return Ok(());
        };
        let peers = failover.peers().into_iter();
        let silent = peers.filter(|(_, peer)| peer.verdict != Verdict::Reachable);
        let silent: BTreeSet<NodeId> = silent.map(|(node, _)| node).collect();
        let before = std::mem::replace(&mut keeper.silent, silent.clone());
        for &node in before.symmetric_difference(&silent) {
            let is_silent = silent.contains(&node);
            self.event(host, machine::Event::Silent { node, is_silent })?;
        }
        Ok(())
    }

    /// Runs a host's periodic work: failover tick, replication and clients.
    pub(super) fn look_after(&mut self, host: usize) -> Result<(), String> {
        let now = self.now;
        let Some(keeper) = self.keeper(host) else {
            return Ok(());
        };
        keeper.look_at_own(now);
        keeper.inbox.push_back(Event::Tick);
        keeper.inbox.push_back(Event::Observed(keeper.vitals()));
        if let Some(lineage) = keeper.lineage.take() {
            self.event(host, machine::Event::Synced(lineage))?;
        }
        self.run_keeper(host)?;
        self.tick_group(host)?;
        if let Some(keeper) = self.keeper(host)
            && keeper.led().is_some()
        {
            keeper.inbox.push_back(Event::Streamed(Stream {
                offset: keeper.data.log.len() as u64,
                replicas: keeper.data.confirmed(),
                ..Stream::default()
            }));
            self.run_keeper(host)?;
        }
        self.copy(host);
        self.stream(host);
        self.serve(host)
    }
}

/// Replication.
impl World {
    fn pass(&mut self, from: usize, to: usize, packet: Packet) {
        let is_isolated = |host: usize| {
            self.hosts[host]
                .keeper
                .as_deref()
                .is_some_and(Keeper::is_isolated)
        };
        if self.cuts.contains_key(&(from, to)) || is_isolated(from) || is_isolated(to) {
            return;
        }
        let spread = if self.is_rough { 120 } else { 4 };
        let at = self.now + 1 + self.dice.below(spread) as u64;
        let last = self.service.pipes.entry((from, to)).or_default();
        *last = at.max(*last);
        let delay = *last - self.now;
        let of = |host: usize| (host, self.hosts[host].life);
        let what = What::Flow(of(to), of(from), packet);
        self.at(delay, what);
    }

    /// Connects a replica to its primary if an attempt is due.
    fn copy(&mut self, host: usize) {
        let now = self.now;
        let Some(keeper) = self.keeper(host) else {
            return;
        };
        let is_stale = |up: &mut Upstream| now >= up.heard_at + STALE_MS;
        keeper.data.upstream.take_if(is_stale);
        let is_due = now >= keeper.reads_until && now >= keeper.attached_at + AGAIN_MS;
        let primary = keeper.followed();
        if keeper.data.is_linked() || !is_due {
            return;
        }
        let Some(primary) = primary.and_then(|primary| self.host_of(primary)) else {
            return;
        };
        self.service.links += 1;
        let link = self.service.links;
        if let Some(keeper) = self.keeper(host) {
            keeper.attached_at = now;
            if keeper.data.upstream.is_none() {
                keeper.data.upstream = Some(Upstream {
                    host: primary,
                    link,
                    is_linked: false,
                    resync: None,
                    heard_at: now,
                });
                self.pass(host, primary, Packet::Attach { link });
            }
        }
    }

    /// Sends a primary's log to its replicas.
    fn stream(&mut self, host: usize) {
        let now = self.now;
        let Some(keeper) = self.keeper(host).filter(|keeper| keeper.leads) else {
            return;
        };
        let term = keeper
            .led()
            .and_then(|id| Some((id, keeper.shard(id)?.epoch)));
        let (log, history) = (keeper.data.log.clone(), keeper.data.history.clone());
        let is_due = |copier: &Copier| {
            let is_same = |(sent, at): (usize, u64)| sent == log.len() && now < at + AGAIN_MS;
            !copier.sent.is_some_and(is_same)
        };
        let mut due = Vec::new();
        for copier in keeper.data.copiers.values_mut() {
            if is_due(copier) {
                copier.sent = Some((log.len(), now));
                due.push((copier.host, copier.link));
            }
        }
        for (to, link) in due {
            let (log, history) = (log.clone(), history.clone());
            self.pass(
                host,
                to,
                Packet::Stream {
                    link,
                    log,
                    history,
                    term,
                },
            );
        }
    }

    pub(super) fn flow(
        &mut self,
        (host, life): (usize, u64),
        (from, of): (usize, u64),
        packet: Packet,
    ) -> Result<(), String> {
        self.rules.recall()?;
        let is_there = |host: usize, life| {
            let of = &self.hosts[host];
            of.machine.is_some() && of.life == life
        };
        if !is_there(host, life) || !is_there(from, of) {
            return Ok(());
        }
        let (now, node) = (self.now, self.name(from));
        let rewinds = self.dice.below(2) == 0;
        let transfer_max = if self.is_peace {
            0
        } else {
            self.service.transfer_max_ms
        };
        let transferred_at = now + self.dice.below(transfer_max + 1) as u64;
        let resync = Resync {
            transferred_at,
            loaded_at: transferred_at + self.dice.below(400) as u64,
        };
        let Some(keeper) = self.keeper(host) else {
            return Ok(());
        };
        match packet {
            Packet::Attach { link } if keeper.leads && keeper.data.is_whole() => {
                let copier = Copier {
                    host: from,
                    link,
                    confirmed: None,
                    sent: None,
                };
                keeper.data.copiers.insert(node, copier);
                self.stream(host);
            }
            Packet::Attach { .. } => {}
            Packet::Stream {
                link,
                log,
                history,
                term,
            } => {
                let is_own = |up: &Upstream| (up.host, up.link) == (from, link);
                let is_own = keeper.data.upstream.as_ref().is_some_and(is_own);
                let told = |reason| format!("at {now} ms, host {host}: {reason}");
                if is_own
                    && keeper
                        .data
                        .take((&log, &history), rewinds, resync, now)
                        .map_err(told)?
                {
                    self.service
                        .synced
                        .extend(term.map(|(shard, epoch)| (host, shard, epoch)));
                    let offset = log.len();
                    self.pass(host, from, Packet::Confirm { link, offset });
                }
            }
            Packet::Confirm { link, offset } => {
                keeper.data.note_confirmed(node, link, offset);
                self.acknowledge(host);
            }
        }
        Ok(())
    }
}

/// Clients.
impl World {
    /// Simulates a client read and checks it. Returns the shard that the host serves, if any.
    fn read(&mut self, host: usize) -> Result<Option<ShardId>, String> {
        let (now, line, node) = (self.now, self.line_of(host), self.name(host));
        let Some(keeper) = self.hosts[host].keeper.as_deref_mut() else {
            return Ok(None);
        };
        let (Some(shard), Some(line)) = (keeper.acts(now), line) else {
            return Ok(None);
        };
        let epoch = keeper.shard(shard).map_or(0, |shard| shard.epoch);
        let server = Server { host, line, epoch };
        keeper.served_at = Some(now);
        keeper.lead(self.service.stream_id(), now);
        self.service.last_servers.insert(shard, (node, epoch));
        let promises = &mut self.service.promises;
        let told = |reason| format!("at {now} ms, host {host}: {reason}");
        let follows = |other| self.rules.follows(line, other);
        promises
            .check(shard, server, &keeper.data.log, follows)
            .map_err(told)?;
        self.check_group(host, line).map_err(told)?;
        Ok(Some(shard))
    }

    /// Simulates a client read, usually followed by a write.
    fn serve(&mut self, host: usize) -> Result<(), String> {
        let (now, least) = (self.now, self.service.settings.min_insync);
        let (Some(shard), Some(keeper)) =
            (self.read(host)?, self.hosts[host].keeper.as_deref_mut())
        else {
            return Ok(());
        };
        if keeper.takes_writes(shard, least, now) && self.dice.below(3) > 0 {
            keeper.data.append(self.service.next_write());
        }
        self.acknowledge(host);
        self.check_alone(host)?;
        self.check_heard(host)
    }

    /// Returns the replicas for which both ends consider the link up, since one end may not have noticed a disconnect.
    fn copiers_of(&self, host: usize) -> BTreeSet<usize> {
        let keeper = |host: usize| self.hosts[host].keeper.as_deref();
        let copiers = keeper(host)
            .into_iter()
            .flat_map(|keeper| keeper.data.copiers.values());
        let is_linked = |copier: &&Copier| {
            let upstream = keeper(copier.host).and_then(|keeper| keeper.data.upstream.as_ref());
            let is_it = |up: &Upstream| up.is_linked && (up.host, up.link) == (host, copier.link);
            copier.confirmed.is_some() && upstream.is_some_and(is_it)
        };
        copiers
            .filter(is_linked)
            .map(|copier| copier.host)
            .collect()
    }

    /// Records the writes that can now be acknowledged.
    fn acknowledge(&mut self, host: usize) {
        let (now, line) = (self.now, self.line_of(host));
        let Some(keeper) = self.hosts[host].keeper.as_deref_mut() else {
            return;
        };
        let (Some(id), Some(line)) = (keeper.led(), line) else {
            return;
        };
        let mode = keeper.shard(id).map(|shard| shard.ack_mode);
        // The durability guarantee ends as soon as the operator configures async mode.
        let is_wanted = self.service.settings.ack_mode == AckMode::Durable;
        let is_durable = mode == Some(AckMode::Durable) && is_wanted;
        let acknowledged = keeper.data.acknowledge();
        let copiers = self.copiers_of(host);
        for write in acknowledged {
            let acked = Acked {
                at: now,
                by: host,
                line,
                is_durable,
                copiers: copiers.clone(),
            };
            self.service.promises.acknowledge(id, write, acked);
        }
    }
}
