//! FAILOVER in a replication group, and what becomes of the clients of a primary that has been replaced.
//!
//! ```text
//!   primary ── Offered, again every 200 ms ──▶ replica
//!      ▲   ◀────────── Accepted ───────────────── │
//!      │   ─────────── Confirmed ───────────────▶ as if CLUSTER FAILOVER was said to it
//!      └── another one leads, or TIMEOUT: given up, or by force
//! ```
//!
//! Clients that know nothing of the group stay with the node that they have found, whatever it answers. So they are sent away, once
//! the new primary takes writes: whoever connects anew finds that one.

use almandine_cluster::frame::{Body, HandOverTerms};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Change, Role};
use almandine_cluster::view::Verdict;
use almandine_engine::clients::Peer;
use almandine_engine::cluster::change::Force;
use almandine_engine::node::orders::Switch;
use almandine_engine::process::moment::now_ms;
use almandine_engine::replication::{LinkState, ReplicaState};
use tracing::info;

use super::ClusterDriver;
use super::part::Part;

/// Ticks between two words to the replica (200 ms).
const AGAIN: u32 = 8;
/// Ticks after which another replica is asked, if none was named (2 s).
const PATIENCE: u32 = 80;
/// Ticks for which clients of a primary that was replaced may still read why their writes are refused (100 ms).
const FAREWELL: u32 = 4;
/// How long a replica waits for the last word of its primary, milliseconds.
const CONFIRMATION_MS: u64 = 500;

/// A failover that a client has wanted of this node, the primary.
#[derive(Debug)]
pub(super) struct Switching {
    /// Tells it from those before.
    round: u64,
    /// Who was asked last.
    to: Option<NodeId>,
    is_named: bool,
    deadline_ms: Option<i64>,
    is_forced: bool,
    /// Ticks since somebody was asked first.
    age: u32,
    /// Who was asked in vain.
    tried: Vec<NodeId>,
}

/// This replica would take the place of its primary.
#[derive(Debug, Clone, Copy)]
pub(super) struct Accepted {
    round: u64,
    /// When it said so, by the clock that only goes forward.
    at_ms: u64,
}

/// This node was the primary.
#[derive(Debug)]
pub(super) struct Deposed {
    /// The youngest client of that time.
    last_client: u64,
    age: u32,
}

impl ClusterDriver {
    /// Of a node that does not lead, the primary is asked: SENTINEL FAILOVER may be said to any.
    pub(in super::super) fn switch(&mut self, switch: Switch) {
        let shard = self.topology.shards().values().next();
        if let Some(primary) = shard.map(|shard| shard.primary)
            && primary != self.myself
            && switch != Switch::Abort
        {
            self.show_switching();
            return self.say_to(primary, Body::Switch);
        }
        match switch {
            Switch::Begin {
                to,
                deadline_ms,
                is_forced,
            } => {
                info!(?to, is_forced, "FAILOVER requested");
                self.switching = Some(Switching {
                    round: u64::try_from(now_ms()).unwrap_or(0),
                    to,
                    is_named: to.is_some(),
                    deadline_ms,
                    is_forced,
                    age: 0,
                    tried: Vec::new(),
                });
                self.show_switching();
                self.tick_switching(0);
            }
            Switch::Abort => self.give_up("Failover manually aborted"),
        }
    }

    /// A client has said it to another node.
    pub(super) fn switch_for_others(&mut self) {
        if self.topology.leads(self.myself) && self.switching.is_none() {
            self.switch(Switch::without_loss(now_ms()));
        }
    }

    fn show_switching(&self) {
        if let Some(cluster) = self.shared() {
            cluster.heard().is_switching = self.switching.is_some();
        }
    }

    pub(super) fn tick_switching(&mut self, ticks: u32) {
        let Some(mut switching) = self.switching.take() else {
            return;
        };
        if !self.topology.leads(self.myself) {
            return self.show_switching();
        }
        let deadline = switching.deadline_ms;
        if deadline.is_some_and(|deadline| now_ms() >= deadline) {
            self.give_up("Replica never caught up before timeout");
            return self.force(&switching);
        }
        switching.age += ticks;
        if switching.age >= PATIENCE && !switching.is_named {
            switching.tried.extend(switching.to.take());
            switching.age = 0;
        }
        if switching.to.is_none() {
            switching.to = self.heir(&switching.tried);
            if switching.to.is_none() {
                switching.tried.clear();
            }
        }
        let is_due = switching.age % AGAIN < ticks.max(1);
        if let Some(to) = switching.to.filter(|_| is_due) {
            let (round, said) = (switching.round, HandOverTerms::Offered);
            self.say_to(to, Body::Succeed { round, said });
        }
        self.switching = Some(switching);
    }

    /// A replica may be about to take over: it is called back, if that can be done.
    fn give_up(&mut self, reason: &str) {
        info!(reason, "Failover aborted");
        self.switching = None;
        self.show_switching();
        let client = self.requests.own();
        self.abort_failover(client);
    }

    /// The time is up that a client has given, who wants the replica to lead though it lacks something.
    fn force(&mut self, switching: &Switching) {
        let shard = self.topology.role(self.myself).and_then(Role::shard);
        let candidate = switching.to.filter(|_| switching.is_forced);
        if let Some((candidate, shard)) = candidate.zip(shard) {
            info!(%candidate, "The failover is forced");
            let expected_epoch = self.topology.shards()[&shard].epoch;
            self.propose(Change::forced(shard, expected_epoch, candidate, true));
        }
    }

    /// Of the replicas that are heard and were not tried yet, the one that has most.
    fn heir(&self, tried: &[NodeId]) -> Option<NodeId> {
        let heard = self.shared()?.heard();
        let is_heard = |node: NodeId| {
            let peer = heard.peers.get(&node);
            peer.is_some_and(|peer| peer.verdict == Verdict::Reachable)
        };
        let replicas = self.node.replication.replicas();
        let able = replicas.iter().filter_map(|replica| {
            let node = replica.node.filter(|node| !tried.contains(node))?;
            let is_member = self.topology.member(node).is_some();
            let is_able = is_member && is_heard(node) && replica.state() == ReplicaState::Online;
            is_able.then_some((replica.acknowledged(), node))
        });
        able.max().map(|(_, node)| node)
    }

    /// The primary wants this node in its place, or this node is the primary and hears that another one would take it.
    pub(super) fn succeed(&mut self, from: NodeId, round: u64, said: HandOverTerms) {
        let at_ms = self.node.uptime_ms();
        let shard = self.topology.role(self.myself).and_then(Role::shard);
        let led = shard.and_then(|shard| self.topology.shards().get(&shard));
        let is_primary = led.is_some_and(|led| led.primary == from) && from != self.myself;
        match said {
            HandOverTerms::Offered if is_primary => {
                self.accepted = Some(Accepted { round, at_ms });
                let said = HandOverTerms::Accepted;
                self.say_to(from, Body::Succeed { round, said });
            }
            HandOverTerms::Accepted => {
                let switching = self.switching.as_ref();
                if switching.is_some_and(|it| (it.round, it.to) == (round, Some(from))) {
                    let said = HandOverTerms::Confirmed;
                    self.say_to(from, Body::Succeed { round, said });
                }
            }
            HandOverTerms::Confirmed if is_primary => {
                let accepted = self.accepted.take();
                let is_due = |it: Accepted| it.round == round && at_ms < it.at_ms + CONFIRMATION_MS;
                if accepted.is_some_and(is_due) {
                    let client = self.requests.own();
                    self.fail_over(client, Force::None);
                }
            }
            HandOverTerms::Offered | HandOverTerms::Confirmed => {}
        }
    }

    /// The shard has another part; `before` was that of until now.
    pub(super) fn note_deposition(&mut self, before: Option<&Part>) {
        let led = matches!(before, Some(Part::Primary { .. }));
        let leads = matches!(self.part, Some(Part::Primary { .. } | Part::Copyist(_)));
        if leads {
            self.deposed = None;
        } else if led && self.is_in_group() {
            self.deposed = Some(Deposed {
                last_client: self.node.clients.last_id(),
                age: 0,
            });
        }
    }

    pub(super) fn tick_deposed(&mut self, ticks: u32) {
        let Some(deposed) = &mut self.deposed else {
            return;
        };
        deposed.age += ticks;
        let (age, last_client) = (deposed.age, deposed.last_client);
        if age < FAREWELL || !self.is_replaced() {
            return;
        }
        self.deposed = None;
        let clients = self.node.clients.all();
        let clients = clients.iter().filter(|client| client.id <= last_client);
        let mut count = 0;
        for client in clients {
            if client.profile().peer == Peer::Client {
                client.kill();
                count += 1;
            }
        }
        if count > 0 {
            info!(
                count,
                "Another node leads the group: the clients of this one are to look for it"
            );
        }
    }

    /// Whether another node leads the group, and acts.
    fn is_replaced(&self) -> bool {
        let shard = self.topology.role(self.myself).and_then(Role::shard);
        let led = shard.and_then(|shard| Some((shard, self.topology.shards().get(&shard)?)));
        let (Some((shard, led)), Some(cluster)) = (led, self.shared()) else {
            return false;
        };
        let last = cluster.heard().successions.get(&shard).copied();
        let is_linked = || {
            let upstream = self.node.replication.upstream();
            let state = upstream.as_ref().map(|upstream| upstream.state);
            state == Some(LinkState::Connected)
        };
        led.primary != self.myself
            && (last.is_some_and(|last| last.epoch == led.epoch) || is_linked())
    }
}
