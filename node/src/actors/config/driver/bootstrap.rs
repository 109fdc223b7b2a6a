//! Connects [`Bootstrap`], the state machine that joins a new node to its `cluster-seeds`, to the node: supplies the
//! state of the data and carries out its effects.

use std::net::SocketAddr;

use almandine_cluster::bootstrap::{Bootstrap, Effect, Event, IncompatiblePeer, LocalData};
use almandine_cluster::failover::SeqNo;
use almandine_cluster::id::NodeId;
use almandine_cluster::machine;
use almandine_cluster::slot::SlotSet;
use almandine_engine::process::moment::now_ms;
use almandine_engine::replication::LinkState;
use tracing::{info, warn};

use super::ClusterDriver;
use crate::actors::config::messages::SeedsResolved;
use crate::actors::shard::messages::PauseWrites;

/// The longest that writes are paused to keep the dataset unchanged while the node decides whether to join a peer.
const PAUSE_MS: i64 = 2000;

impl ClusterDriver {
    /// Whether the node is a member of a replication group.
    pub(super) fn is_in_group(&self) -> bool {
        self.machine.identity().group.is_some()
    }

    /// Returns the state of the dataset, or `None` while it is loading.
    fn local_data(&self) -> Option<LocalData> {
        self.shard.as_ref()?;
        let (journal, upstream) = (&self.node.journal, self.node.replication.upstream().clone());
        Some(LocalData {
            holds_keys: self.shared()?.holds_keys(),
            is_linked: upstream.is_some_and(|upstream| upstream.state == LinkState::Connected),
            position: journal
                .is_enabled()
                .then(|| (journal.history(), journal.offset())),
        })
    }

    pub(in super::super) fn step_bootstrap(&mut self, event: Event) {
        let data = self.local_data();
        for effect in self.bootstrap.handle(&self.machine, data.as_ref(), event) {
            match effect {
                Effect::Forward(event) => self.handle(event),
                Effect::Send { to, body } => self.send_to(to, body),
                Effect::Leave => {
                    info!(
                        "Leaving this group for another one of the same name that has all of its data"
                    );
                    let (client, is_hard) = (self.requests.internal_id(), true);
                    self.handle(machine::Event::Reset { client, is_hard });
                }
                Effect::PauseWrites => self.pause_writes(PauseWrites {
                    round: SeqNo::default(),
                    until_ms: now_ms().saturating_add(PAUSE_MS),
                    reply_to: self.me.clone().recipient(),
                }),
                Effect::ResumeWrites => {
                    self.update_role();
                    // Sent through the command thread's mailbox, so that the pause ends after the role change.
                    self.resume_writes();
                }
                Effect::ReportIncompatible(IncompatiblePeer { ip, port, obstacle }) => {
                    let ip = ip.map_or_else(String::new, |ip| ip.to_string());
                    let group = self.machine.identity().group.as_deref();
                    let group = group.unwrap_or("none (cluster mode)");
                    warn!(ip, port, group, reason = %obstacle, "Cannot join a peer");
                }
            }
        }
        self.publish_seed_wait();
    }

    pub(super) fn reconfigure_seeds(&mut self, seeds: &[String]) {
        let data = self.local_data();
        self.bootstrap
            .reconfigure(&self.machine, data.as_ref(), seeds);
        self.publish_seed_wait();
    }

    /// Whether this node must not serve as a primary yet, because a seed has not joined.
    pub(super) fn awaits_seeds(&self) -> bool {
        self.bootstrap
            .awaits_seeds(&self.machine, self.local_data().as_ref())
    }

    /// Publishes whether the node is waiting for seeds, and logs the missing ones when they change.
    pub(super) fn publish_seed_wait(&mut self) {
        let is_waiting = self.awaits_seeds();
        if let Some(cluster) = self.shared() {
            cluster.set_awaits_bootstrap(is_waiting);
        }
        let missing = is_waiting.then(|| {
            let missing = self.bootstrap.seeds.missing(self.machine.topology());
            missing.collect::<Vec<_>>().join(" ")
        });
        if missing == self.missing_seeds {
            return;
        }
        if let Some(missing) = missing.as_ref().filter(|missing| !missing.is_empty()) {
            info!(
                missing,
                "Waiting for all cluster-seeds to join before accepting writes; use CONFIG SET to remove seeds that will not join"
            );
        }
        self.missing_seeds = missing;
        self.update_role();
    }

    /// Whether the node may dial `cluster-seeds`.
    pub(in super::super) fn is_ready_to_meet(&self) -> bool {
        Bootstrap::may_dial_seeds(&self.machine, self.local_data().as_ref())
    }

    pub(super) fn start_restore(&mut self, slots: SlotSet) {
        info!(%slots, "Claiming the slots of the restored backup");
        self.bootstrap.start_restore(&self.machine, slots);
    }

    pub(super) fn tick_restore(&mut self) {
        if let Some(change) = self.bootstrap.tick_restore(&self.machine) {
            let (client, proposal) = (
                self.requests.internal_id(),
                machine::Proposal::Change(change),
            );
            self.handle(machine::Event::Propose { client, proposal });
        }
    }

    pub(super) fn warn_of_keys_without_slots(&self) {
        if (self.local_data()).is_some_and(|data| Bootstrap::has_stray_keys(&self.machine, &data)) {
            warn!(
                "This node has keys but no slots, so it cannot join a new cluster. Run FLUSHALL to discard the keys, \
                 or CLUSTER ADDSLOTSRANGE 0 16383 to keep them"
            );
        }
    }

    /// Records the resolved seed addresses and dials them.
    pub(in super::super) fn on_seeds_resolved(&mut self, resolved: &SeedsResolved) {
        for (name, addresses) in &resolved.addresses {
            self.bootstrap.seeds.record_resolution(name, addresses);
        }
        for &address in &resolved.own {
            self.bootstrap.seeds.record_responder(address, self.myself);
        }
        self.seed_failures.watch(&resolved.addresses);
        self.meet_seeds(resolved.addresses.values().flatten().copied().collect());
    }

    /// Records the node, possibly this one, that was reached at a bus address.
    pub(super) fn record_reached(&mut self, address: &str, node: NodeId) {
        if let Ok(address) = address.parse::<SocketAddr>() {
            self.bootstrap.seeds.record_responder(address, node);
            self.seed_failures.clear(address);
        }
    }
}
