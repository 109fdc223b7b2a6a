//! Routes requests by the slots of their keys, and cleans up after lost slots: their blocked clients and shard channel
//! subscriptions.
//!
//! A primary that owns slots but has no lease is fenced: it refuses requests for keys.

#[cfg(test)]
mod tests;

use almandine_catalog::channels::Kind;
use almandine_catalog::{Args, Cause, Channels, CommandError, Flags, Traits, conditions, keys};
use almandine_cluster::frame::Publish;
use almandine_cluster::slot::Slot;
use almandine_cluster::view::{self, Down, Presence, Redirection};
use almandine_protocol::Reply;
use almandine_storage::{Databases, ValueRef};
use tracing::warn;

use super::{Core, Engine};
use crate::clients::pause::{PauseScope, Purpose};
use crate::clients::session::{Session, Transaction};
use crate::cluster::ClusterView;
use crate::cluster::errors::redirection_error;
use crate::cluster::relay::is_gap_notice;
use crate::commands::pubsub::is_relayed_elsewhere;
use crate::commands::{Command, table};

/// Maximum number of keys in one DEL.
const KEYS_PER_DEL: usize = 64;
/// How long writes are paused while the primary of a replication group is undetermined.
const WRITE_PAUSE_MS: i64 = 1000;

/// Up to two distinct slots of a request, which is enough to detect CROSSSLOT.
#[derive(Debug, Default)]
struct Slots {
    first: Option<Slot>,
    /// Any slot that differs from `first`.
    other: Option<Slot>,
}

impl Slots {
    fn add_name(&mut self, name: &[u8]) {
        self.add_slot(Slot::of(name));
    }

    fn add_cursor(&mut self, command: &Command, args: Args<'_>) {
        if command.traits.contains(Traits::ROUTED_BY_CURSOR) {
            self.add_name(args.at(1));
        }
    }

    fn add_key(&mut self, dbs: &mut Databases, key: &[u8]) {
        let slot = match self.first {
            None => slot_of_first(dbs, key),
            Some(_) => slot_by_hash(dbs, key, dbs[0].tables.hash(key)),
        };
        self.add_slot(slot);
    }

    fn add_slot(&mut self, slot: Slot) {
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
fn for_each_routing_key<'a>(command: &Command, args: Args<'a>, mut visit: impl FnMut(&'a [u8])) {
    if is_shard_pubsub(command) {
        let end = match command.channels {
            Channels::First => 2,
            _ => args.len(),
        };
        (1..end).for_each(|at| visit(args.at(at)));
        return;
    }
    // If the keys cannot be extracted, the handler rejects the request.
    let _ = keys::for_each(command, args, |key| {
        if let Some(key) = args.get(key.at) {
            visit(key);
        }
    });
}

/// Returns the slot of a request's first key or shard channel.
pub(super) fn first_slot(command: &Command, args: Args<'_>) -> Option<Slot> {
    let mut slot = None;
    for_each_routing_key(command, args, |name| {
        slot.get_or_insert_with(|| Slot::of(name));
    });
    slot
}

/// Determines which keys of a request or a queued transaction exist locally.
fn presence(
    dbs: &mut Databases,
    command: &Command,
    args: Args<'_>,
    queued: Option<&Transaction>,
) -> Presence {
    let (mut names, mut destinations) = (Vec::new(), Vec::new());
    let mut add = |command: &Command, args| {
        for_each_routing_key(command, args, |name| {
            names.push(name);
            // A rule would skip its bucket if the destination were on the other node.
            if command.traits.contains(Traits::FOLLOWS_RULES)
                && command.flags.contains(Flags::WRITE)
                && let Some(ValueRef::TimeSeries(series)) = dbs[0].view(name)
            {
                destinations.extend(series.rules().iter().map(|rule| rule.destination.to_vec()));
            }
        });
    };
    match queued {
        None => add(command, args),
        Some(transaction) => {
            for queued in &transaction.queued {
                add(table::entry(queued.id), queued.request.args());
            }
            names.extend(conditions::keys(args).map(|(_, key)| key));
        }
    }
    names.extend(destinations.iter().map(Vec::as_slice));
    let present: Vec<bool> = names.iter().map(|name| dbs[0].contains(name)).collect();
    Presence::of(names.into_iter().zip(present))
}

/// Returns the slot of a request's first key and caches its hash. `key` must not move until the request has run.
#[inline]
fn slot_of_first(dbs: &mut Databases, key: &[u8]) -> Slot {
    let hash = dbs[0].tables.hash(key);
    dbs.cache_hash(0, key, hash);
    slot_by_hash(dbs, key, hash)
}

#[inline]
fn slot_by_hash(dbs: &Databases, key: &[u8], hash: u64) -> Slot {
    let slot = dbs[0].tables.slot_of_hash(hash);
    let slot = slot.and_then(|slot| Slot::try_from(slot).ok());
    slot.unwrap_or_else(|| Slot::of(key))
}

impl Engine {
    /// Applies a new cluster view: redirects the blocked clients of lost slots and closes their shard channels.
    #[cold]
    pub(super) fn apply_cluster_view(&mut self, before: &ClusterView) {
        if !self.core.cluster.is_cluster() {
            // A group never loses slots.
            return;
        }
        if let Some(view) = self.core.cluster.cluster_mode_view.clone() {
            self.slot_transfers
                .refresh_slot_transfers(&mut self.core, &view);
        }
        report_kept_keys(&self.core, before);
        release_observers(&mut self.core, before);
        redirect_blocked(&mut self.core);
        close_channels(&mut self.core);
        if let (Some(stats), Some(view)) = (
            &mut self.core.stats.slots,
            &self.core.cluster.cluster_mode_view,
        ) {
            let shard = view.own_shard();
            stats.retain(|slot| shard.is_some_and(|shard| shard.slots.contains(slot)));
        }
    }
}

impl Core {
    /// Delivers a message that was published on another node to local subscribers.
    pub fn deliver_remote_publish(&mut self, publish: &Publish) {
        if is_gap_notice(publish) {
            return self.drop_forwarded_subscribers();
        }
        let kind = match publish.is_shard {
            true => Kind::Shard,
            false => Kind::Channel,
        };
        let Publish {
            channel, message, ..
        } = publish;
        let view = self.cluster.cluster_view();
        match view.is_some_and(|view| is_relayed_elsewhere(view, kind)) {
            true => self.registries.publish_to_direct_clients(channel, message),
            false => self.registries.publish(kind, channel, message),
        };
        if let Some(messages) = &mut self.registries.since_switch {
            messages.push(0, kind, channel, message);
        }
    }

    /// Deletes the keys of a slot, and journals the deletions.
    pub fn delete_slot_keys(&mut self, slot: Slot) {
        loop {
            let keys = self.keyspace.dbs[0]
                .tables
                .keys_in_slot(slot.into(), KEYS_PER_DEL);
            if keys.is_empty() {
                return;
            }
            self.run_own(0, "DEL", &keys);
        }
    }
}

/// Checks that this node serves the request's slots. Always succeeds outside cluster mode.
#[inline]
pub(super) fn admit_slots(
    core: &mut Core,
    command: &Command,
    args: Args<'_>,
    session: &mut Session,
) -> Result<(), CommandError> {
    let Some(cluster_view) = &core.cluster.cluster_mode_view else {
        return Ok(());
    };
    if command.has_one_key()
        && !session.is_asking
        && !core.role.is_fenced()
        && let Some(key) = args.get(1)
        && cluster_view
            .routing
            .serves(slot_of_first(&mut core.keyspace.dbs, key))
    {
        return Ok(());
    }
    route(core, command, args, session)
}

/// Returns a redirect if this node does not serve the request. EXEC is routed by the keys of all queued commands.
#[inline(never)]
fn route(
    core: &mut Core,
    command: &Command,
    args: Args<'_>,
    session: &mut Session,
) -> Result<(), CommandError> {
    let is_asking = session.is_asking;
    if is_asking {
        consume_asking(command, session);
    }
    let transaction = session.transaction.as_ref();
    let queued = transaction.filter(|_| command.runs_transaction());
    if command.keys.is_empty() && queued.is_none() {
        return Ok(());
    }
    let Some(cluster_view) = &core.cluster.cluster_mode_view else {
        return Ok(());
    };
    let (mut slots, mut flags) = (
        Slots::default(),
        core.scripting.request_flags(command, args),
    );
    let mut is_channel = is_shard_pubsub(command);
    match queued {
        None if is_channel => for_each_routing_key(command, args, |name| slots.add_name(name)),
        None => {
            slots.add_cursor(command, args);
            let dbs = &mut core.keyspace.dbs;
            for_each_routing_key(command, args, |name| slots.add_key(dbs, name));
        }
        Some(transaction) => {
            // The arguments of a conditional EXEC name keys too.
            conditions::keys(args).for_each(|(_, key)| slots.add_name(key));
            for queued in &transaction.queued {
                let command = table::entry(queued.id);
                flags |= core.scripting.request_flags(command, queued.request.args());
                is_channel |= is_shard_pubsub(command);
                slots.add_cursor(command, queued.request.args());
                for_each_routing_key(command, queued.request.args(), |name| slots.add_name(name));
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
    let dbs = &mut core.keyspace.dbs;
    let has_slots = slots.first.is_some();
    let slots = slots.first.into_iter().chain(slots.other);
    cluster_view
        .routing
        .route(slots, call, || presence(dbs, command, args, queued))
        .map_err(|redirection| redirection_error(redirection, &session.client))?;
    let is_allowed_read = !call.is_write && core.params.cluster_allow_reads_when_down;
    match core.role.is_fenced() && has_slots && !is_allowed_read {
        true => Err(redirection_error(
            Redirection::Down(Down::Cluster),
            &session.client,
        )),
        false => Ok(()),
    }
}

/// Pauses writes when a group's primary stops accepting them, and resumes them afterwards. The gap until it regains
/// the lease or is replaced is usually short, so waiting is better than an error.
#[cold]
pub(super) fn set_promotion_pause(core: &Core, rejects_writes: bool) {
    let pause = &core.node.pause;
    match rejects_writes {
        true => {
            let until_ms = core.steady_ms.saturating_add(WRITE_PAUSE_MS);
            pause.start(
                Purpose::Promotion,
                until_ms,
                PauseScope::Writers,
                core.steady_ms,
            );
        }
        false => pause.end(Purpose::Promotion),
    }
}

/// Whether the request should wait instead of failing with `error`, because the node is about to act as primary or
/// to learn which node does.
#[cold]
pub(super) fn should_await_role(core: &Core, error: &CommandError) -> bool {
    let may_change = match core.cluster.is_cluster() {
        true => core.role.is_fenced() && error.cause() == Some(Cause::ClusterDown),
        false if error.cause() == Some(Cause::MasterDown) => core.consistency.is_durable_primary,
        false => core.cluster.cluster_view().is_some() && error.cause() == Some(Cause::ReadOnly),
    };
    let is_active = |purpose| core.node.pause.is_active(purpose, core.steady_ms);
    may_change && (is_active(Purpose::Promotion) || is_active(Purpose::Startup))
}

/// Warns of keys in slots that this node has lost other than by a completed migration. They may exist nowhere else,
/// so they stay for the operator or a repair tool.
fn report_kept_keys(core: &Core, before: &ClusterView) {
    let Some(view) = &core.cluster.cluster_mode_view else {
        return;
    };
    let mut lost = before.routing.owned_slots().clone();
    lost.subtract(view.routing.owned_slots());
    // The copies that a migration leaves behind are hidden, and not counted.
    let keys: usize = (lost.iter())
        .filter(|&slot| view.routing.owner(slot).is_some())
        .map(|slot| core.keyspace.dbs[0].tables.count_in_slot(slot.into()))
        .sum();
    if keys == 0 || !view.topology.is_primary(view.myself) {
        return;
    }
    warn!(
        keys,
        "Keeping the keys of slots that another shard now owns. Assign the slots back with CLUSTER SETSLOT, move the \
             keys with redis-cli --cluster fix, or delete them with TRIMSLOTS"
    );
}

/// Writes on another shard reach neither the clients that have cached a key here nor those that watch it. That includes
/// keys that do not exist, which no migration deletes.
fn release_observers(core: &mut Core, before: &ClusterView) {
    let Some(view) = core.cluster.cluster_mode_view.clone() else {
        return;
    };
    let mut leaving = before
        .routing
        .owned_slots()
        .without(view.routing.owned_slots());
    // While a slot moves key by key, its new keys are created on the target.
    for &slot in view.own_shard().iter().flat_map(|it| it.migrating.keys()) {
        if (before.own_shard()).is_none_or(|it| !it.migrating.contains_key(&slot)) {
            leaving.insert(slot);
        }
    }
    if !leaving.is_empty() {
        core.invalidate_client_caches();
        let watches = &mut core.registries.watches;
        watches.invalidate_keys(|key| leaving.contains(Slot::of(key)));
    }
}

/// Redirects clients that are blocked on keys this node no longer serves.
fn redirect_blocked(core: &mut Core) {
    let Some(cluster_view) = core.cluster.cluster_mode_view.clone() else {
        return;
    };
    for client in core.registries.blocked.cancellable_clients() {
        let Some(waiter) = core.registries.blocked.get(client) else {
            continue;
        };
        let Some(key) = waiter.command.wait.keys().first() else {
            continue;
        };
        let call = view::Call {
            is_write: table::entry(waiter.command.id).flags.contains(Flags::WRITE),
            // The client was already admitted, and an importing slot may still receive the key.
            is_asking: true,
            is_readonly: waiter.session.is_readonly,
            ..view::Call::default()
        };
        let present = || Presence {
            some_present: true,
            ..Presence::default()
        };
        if let Err(redirection) = cluster_view.routing.route([Slot::of(key)], call, present) {
            let error = redirection_error(redirection, &waiter.session.client);
            let mut out = Vec::new();
            Reply::new(&mut out, waiter.session.version).error(error.text_bytes());
            core.unblock_with_status(client, out, Some(&error));
        }
    }
}

/// Unsubscribes clients from the shard channels of lost slots.
fn close_channels(core: &mut Core) {
    let Some(cluster_view) = &core.cluster.cluster_mode_view else {
        return;
    };
    let mut pubsub = core.registries.pubsub.borrow_mut();
    let lost: Vec<Vec<u8>> = pubsub
        .active(Kind::Shard)
        .filter(|channel| !serves_channels(cluster_view, Slot::of(channel)))
        .map(<[u8]>::to_vec)
        .collect();
    for channel in lost {
        pubsub.close_shard_channel(&channel, &mut |client, bytes| {
            core.registries.outgoing.push(client, bytes);
        });
    }
}

/// Updates the session's subscription count, which a slot move may have reduced.
pub(super) fn refresh_subscription_count(core: &Core, session: &mut Session) {
    let counts = core.registries.pubsub.borrow().counts(session.id());
    session.subscriptions = counts.iter().sum();
}

/// Whether this node serves a slot's shard channels. Every member of the owning shard does.
fn serves_channels(cluster_view: &ClusterView, slot: Slot) -> bool {
    let own_shard = cluster_view.topology.member(cluster_view.myself);
    let own_shard = own_shard.map(|member| member.shard);
    let owner = cluster_view.routing.owner(slot).map(|owner| owner.shard);
    (owner.is_some() && owner == own_shard) || cluster_view.routing.is_migrating_or_importing(slot)
}

/// Clears ASKING, which lasts for one command or for the transaction that follows it.
fn consume_asking(command: &Command, session: &mut Session) {
    let starts_transaction =
        session.transaction.is_none() && command.traits.contains(Traits::BEGINS_TRANSACTION);
    let in_transaction =
        session.transaction.is_some() && !command.traits.contains(Traits::ENDS_TRANSACTION);
    session.is_asking = starts_transaction || in_transaction;
}
