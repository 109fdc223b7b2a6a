//! Routes requests by the slots of their keys, and cleans up after lost slots: their keys, blocked clients and shard
//! channel subscriptions.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Instant;

use almandine_catalog::channels::Kind;
use almandine_catalog::{Args, Channels, Fault, Flags, OwnedRequest, Traits, conditions, keys};
use almandine_cluster::frame::Publish;
use almandine_cluster::slot::Slot;
use almandine_cluster::view::{self, Down, Presence, Redirection};
use almandine_protocol::Reply;
use almandine_storage::Databases;

use super::Shard;
use crate::clients::pause::{PauseScope, Purpose};
use crate::clients::session::{Session, Transaction};
use crate::cluster::ClusterView;
use crate::cluster::errors::redirected;
use crate::commands::{Command, table};

/// Maximum number of keys in one DEL.
const KEYS_PER_DEL: usize = 64;
/// How long writes are paused while the primary of a replication group is undetermined.
const HOLD_MS: i64 = 1000;

/// Up to two distinct slots of a request, which is enough to detect CROSSSLOT.
#[derive(Debug, Default)]
struct Slots {
    first: Option<Slot>,
    /// Any slot that differs from `first`.
    other: Option<Slot>,
}

impl Slots {
    fn note(&mut self, name: &[u8]) {
        self.note_slot(Slot::of(name));
    }

    fn note_cursor(&mut self, command: &Command, args: Args<'_>) {
        if command.traits.contains(Traits::ROUTED_BY_CURSOR) {
            self.note(args.at(1));
        }
    }

    fn note_key(&mut self, dbs: &mut Databases, key: &[u8]) {
        let slot = match self.first {
            None => slot_of_first(dbs, key),
            Some(_) => slot_by_hash(dbs, key, dbs[0].hash_of(key)),
        };
        self.note_slot(slot);
    }

    fn note_slot(&mut self, slot: Slot) {
        match self.first {
            None => self.first = Some(slot),
            Some(first) if first != slot => self.other = Some(slot),
            Some(_) => {}
        }
    }
}

/// Whether the command takes shard channels.
fn is_shard_pubsub(command: &Command) -> bool {
    command.flags.contains(Flags::PUBSUB) && !command.keys.is_empty()
}

/// Visits the keys or shard channels of a request.
fn each_name<'a>(command: &Command, args: Args<'a>, mut visit: impl FnMut(&'a [u8])) {
    if is_shard_pubsub(command) {
        let end = match command.channels {
            Channels::First => 2,
            _ => args.len(),
        };
        (1..end).for_each(|at| visit(args.at(at)));
        return;
    }
    // If the keys cannot be extracted, the handler rejects the request.
    let _ = keys::each(command, args, |key| {
        if let Some(key) = args.get(key.at) {
            visit(key);
        }
    });
}

/// Determines which keys of a request or a queued transaction exist locally.
fn presence(
    dbs: &mut Databases,
    command: &Command,
    args: Args<'_>,
    queued: Option<&Transaction>,
) -> Presence {
    let mut names = Vec::new();
    match queued {
        None => each_name(command, args, |name| names.push(name)),
        Some(transaction) => {
            names.extend(conditions::keys(args).map(|(_, key)| key));
            for queued in &transaction.queued {
                let (command, args) = (table::entry(queued.id), queued.request.args());
                each_name(command, args, |name| names.push(name));
            }
        }
    }
    let here: Vec<bool> = names.iter().map(|name| dbs[0].contains(name)).collect();
    Presence::of(names.into_iter().zip(here))
}

/// Returns the slot of a request's first key and caches its hash. `key` must not move until the request has run.
#[inline]
fn slot_of_first(dbs: &mut Databases, key: &[u8]) -> Slot {
    let hash = dbs[0].hash_of(key);
    dbs.remember_hash(0, key, hash);
    slot_by_hash(dbs, key, hash)
}

#[inline]
fn slot_by_hash(dbs: &Databases, key: &[u8], hash: u64) -> Slot {
    let slot = dbs[0].slot_in(hash);
    let slot = slot.and_then(|slot| Slot::try_from(slot).ok());
    slot.unwrap_or_else(|| Slot::of(key))
}

impl Shard {
    /// Checks that this node serves the request's slots. Always succeeds outside cluster mode.
    #[inline]
    pub(super) fn admit_slots(
        &mut self,
        command: &Command,
        args: Args<'_>,
        session: &mut Session,
    ) -> Result<(), Fault> {
        let Some(cluster_view) = &self.cluster.slots else {
            return Ok(());
        };
        if command.has_one_key()
            && !session.is_asking
            && !self.cluster.is_fenced
            && let Some(key) = args.get(1)
            && cluster_view
                .routing
                .serves(slot_of_first(&mut self.dbs, key))
        {
            return Ok(());
        }
        self.route(command, args, session)
    }

    /// Returns a redirect if this node does not serve the request. EXEC is routed by the keys of all queued commands.
    #[inline(never)]
    fn route(
        &mut self,
        command: &Command,
        args: Args<'_>,
        session: &mut Session,
    ) -> Result<(), Fault> {
        let is_asking = session.is_asking;
        if is_asking {
            forget_asking(command, session);
        }
        let transaction = session.transaction.as_ref();
        let queued = transaction.filter(|_| command.runs_transaction());
        if command.keys.is_empty() && queued.is_none() {
            return Ok(());
        }
        let Some(cluster_view) = &self.cluster.slots else {
            return Ok(());
        };
        let (mut slots, mut flags) = (Slots::default(), command.flags);
        let mut is_channel = is_shard_pubsub(command);
        match queued {
            None if is_channel => each_name(command, args, |name| slots.note(name)),
            None => {
                slots.note_cursor(command, args);
                let dbs = &mut self.dbs;
                each_name(command, args, |name| slots.note_key(dbs, name));
            }
            Some(transaction) => {
                conditions::keys(args).for_each(|(_, key)| slots.note(key));
                for queued in &transaction.queued {
                    let command = table::entry(queued.id);
                    flags |= command.flags;
                    is_channel |= is_shard_pubsub(command);
                    slots.note_cursor(command, queued.request.args());
                    each_name(command, queued.request.args(), |name| slots.note(name));
                }
            }
        }
        let call = view::Call {
            is_write: flags.contains(Flags::WRITE),
            is_asking: is_asking || flags.contains(Flags::ASKING),
            is_readonly: session.is_readonly,
            is_shard_pubsub: is_channel,
            is_migrate: command.traits.contains(Traits::MIGRATES_KEYS),
        };
        let dbs = &mut self.dbs;
        let has_slots = slots.first.is_some();
        let slots = slots.first.into_iter().chain(slots.other);
        cluster_view
            .routing
            .route(slots, call, || presence(dbs, command, args, queued))
            .map_err(|elsewhere| redirected(elsewhere, session.client.tls.is_some()))?;
        let reads = !call.is_write && self.params.cluster_allow_reads_when_down;
        match self.cluster.is_fenced && has_slots && !reads {
            true => Err(redirected(Redirection::Down(Down::Cluster), false)),
            false => Ok(()),
        }
    }

    /// Determines at the start of a batch whether the node holds the lease and has enough in-sync replicas.
    #[inline]
    pub(super) fn look_at_lease(&mut self, now: Instant) {
        let (Some(cluster), Some(cluster_view)) = (&self.node.cluster, self.cluster.cluster_view())
        else {
            return;
        };
        let may_lead = !self.role.is_replica() && cluster.may_lead(self.node.uptime_ms_at(now));
        let is_fenced = cluster_view.routing.leads() && !may_lead;
        let least = self.params.min_insync as usize;
        let is_short = cluster_view
            .in_sync_count
            .is_some_and(|count| count < least);
        // A group has no slot redirects, so only this keeps writes from a restarted node that is about to become a
        // replica.
        let has_no_role = !may_lead && !self.role.is_replica();
        let bars_writes = has_no_role && !self.cluster.shows_slots() && !cluster_view.leads_copy();
        if bars_writes != self.cluster.bars_writes {
            self.cluster.bars_writes = bars_writes;
            self.hold_writers(bars_writes);
        }
        self.cluster.lacks_lease = !may_lead;
        self.cluster.is_fenced = is_fenced;
        self.role.restrict(is_short, bars_writes);
    }

    /// Pauses writes when a group's primary stops accepting them, and resumes them afterwards. The gap until it regains
    /// the lease or is replaced is usually short, so waiting is better than an error.
    #[cold]
    fn hold_writers(&self, bars_writes: bool) {
        let pause = &self.node.pause;
        match bars_writes {
            true => {
                let until_ms = self.now_ms.saturating_add(HOLD_MS);
                pause.begin(
                    Purpose::Accession,
                    until_ms,
                    PauseScope::Writers,
                    self.now_ms,
                );
            }
            false => pause.end(Purpose::Accession),
        }
    }

    /// Whether the request should wait instead of failing with `error`, because the node is about to act as primary or
    /// to learn which node does.
    #[cold]
    pub(super) fn will_lead_soon(&self, fault: &Fault) -> bool {
        let may_change = match self.cluster.shows_slots() {
            true => self.cluster.is_fenced && fault.code() == "CLUSTERDOWN",
            false if fault.code() == "MASTERDOWN" => self.consistency.is_durable_primary,
            false => self.cluster.cluster_view().is_some() && fault.code() == "READONLY",
        };
        let is_on = |purpose| self.node.pause.is_on(purpose, self.now_ms);
        may_change && (is_on(Purpose::Accession) || is_on(Purpose::Startup))
    }

    /// Applies a new cluster view: deletes the keys of lost slots, redirects their blocked clients and closes their
    /// shard channels.
    #[cold]
    pub(super) fn look_at_cluster_view(&mut self) {
        let before = self
            .cluster
            .look(self.node.cluster.as_ref(), self.node.mode().shows_slots());
        if !self.partition.is_first() || !self.cluster.shows_slots() {
            // Only the first shard cleans up, after reclaiming all slots. A group has nothing to clean up.
            return;
        }
        if let (Some(before), Some(now)) = (before, &self.cluster.slots)
            && !Arc::ptr_eq(&before.topology, &now.topology)
        {
            let mut lost = std::mem::take(&mut self.cluster.lost);
            lost.unite(before.routing.mine());
            lost.subtract(now.routing.mine());
            // Keep the keys of an unassigned slot: this node may have the only copy.
            let is_owned = |slot: &Slot| now.routing.owner(*slot).is_some();
            self.cluster.lost = lost.iter().filter(is_owned).collect();
        }
        self.sweep();
        self.redirect_blocked();
        self.close_channels();
    }

    /// Delivers a message that was published on another node to local subscribers.
    pub fn tell_listeners(&mut self, publish: &Publish) {
        let kind = match publish.is_shard {
            true => Kind::Shard,
            false => Kind::Channel,
        };
        self.others
            .publish(kind, &publish.channel, &publish.message);
    }

    /// Deletes the keys of slots that have moved to another shard. As in Redis, keys of slots that this node never
    /// owned are kept for cluster repair tools.
    pub fn sweep(&mut self) {
        if !self.is_serving() {
            return;
        }
        let lost = std::mem::take(&mut self.cluster.lost);
        let Some(cluster_view) = self.cluster.slots.clone() else {
            return;
        };
        if self.role.is_replica() || !cluster_view.topology.leads(cluster_view.myself) {
            // A replica receives the deletions from its primary.
            return;
        }
        for slot in lost.iter() {
            match cluster_view.routing.is_open(slot) {
                true => drop(self.cluster.lost.insert(slot)),
                false => self.drop_keys_of(slot),
            }
        }
    }

    fn drop_keys_of(&mut self, slot: Slot) {
        let mut session = Session::internal();
        loop {
            let keys = self.dbs[0].keys_in_slot(slot.into(), KEYS_PER_DEL);
            if keys.is_empty() {
                return;
            }
            let words: Vec<&[u8]> = std::iter::once(b"DEL".as_slice())
                .chain(keys.iter().map(Vec::as_slice))
                .collect();
            let request = OwnedRequest::new(words.into_iter());
            // DEL cannot fail.
            let _ = self.replay(request.args(), &mut session, &mut Vec::new());
        }
    }

    /// Redirects clients that are blocked on keys this node no longer serves.
    fn redirect_blocked(&mut self) {
        let Some(cluster_view) = self.cluster.slots.clone() else {
            return;
        };
        for client in self.others.blocked.who_wait_for_data() {
            let Some(waiter) = self.others.blocked.get(client) else {
                continue;
            };
            let Some(key) = waiter.waiting.wait.keys.first() else {
                continue;
            };
            let call = view::Call {
                is_write: table::entry(waiter.waiting.id).flags.contains(Flags::WRITE),
                // The client was already admitted, and an importing slot may still receive the key.
                is_asking: true,
                is_readonly: waiter.session.is_readonly,
                ..view::Call::default()
            };
            let here = || Presence {
                some_here: true,
                ..Presence::default()
            };
            if let Err(elsewhere) = cluster_view.routing.route([Slot::of(key)], call, here) {
                let fault = redirected(elsewhere, waiter.session.client.tls.is_some());
                let mut answer = Vec::new();
                Reply::new(&mut answer, waiter.session.version).error(fault.text_bytes());
                self.release_as(client, answer, Some(fault.code()));
            }
        }
    }

    /// Unsubscribes clients from the shard channels of lost slots.
    fn close_channels(&mut self) {
        let Some(cluster_view) = &self.cluster.slots else {
            return;
        };
        let mut pubsub = self.others.pubsub.borrow_mut();
        let gone: Vec<Vec<u8>> = pubsub
            .active(Kind::Shard)
            .filter(|channel| !has_channel(cluster_view, Slot::of(channel)))
            .map(<[u8]>::to_vec)
            .collect();
        for channel in gone {
            pubsub.close_shard_channel(&channel, &mut |client, bytes| {
                self.others.outgoing.push(client, bytes);
            });
        }
    }

    /// Updates the session's subscription count, which a slot move may have reduced.
    pub(super) fn look_at_subscriptions(&self, session: &mut Session) {
        let counts = self.others.pubsub.borrow().counts(session.id());
        session.subscriptions = counts.iter().sum();
    }
}

/// Whether this node serves a slot's shard channels. Every member of the owning shard does.
fn has_channel(cluster_view: &ClusterView, slot: Slot) -> bool {
    let own = cluster_view.topology.member(cluster_view.myself);
    let own = own.map(|member| member.shard);
    let owner = cluster_view.routing.owner(slot).map(|owner| owner.shard);
    (owner.is_some() && owner == own) || cluster_view.routing.is_open(slot)
}

/// Clears ASKING, which lasts for one command or for the transaction that follows it.
fn forget_asking(command: &Command, session: &mut Session) {
    let begins =
        session.transaction.is_none() && command.traits.contains(Traits::BEGINS_TRANSACTION);
    let goes_on =
        session.transaction.is_some() && !command.traits.contains(Traits::ENDS_TRANSACTION);
    session.is_asking = begins || goes_on;
}
