//! Routes requests by the slots of their keys, and cleans up after lost slots: their blocked clients and shard channel
//! subscriptions.
//!
//! A primary that owns slots but has no lease is fenced: it refuses requests for keys.

mod slots;
#[cfg(test)]
mod tests;

use crate::cluster::publish_queue::Publish;
use almandine_catalog::channels::Kind;
use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::{Args, Cause, CommandError, Flags, Traits, conditions};
use almandine_cluster::slot::Slot;
use almandine_cluster::view::{self, Down, Presence, Redirection};
use almandine_protocol::Reply;
use tracing::warn;

use self::slots::{Slots, is_shard_pubsub, presence, slot_of_first};
pub(in crate::execution) use self::slots::{first_slot, requests_of, uses_keys};
use super::consistency::ReadBarrier;
use super::missing_data::MissingData;
use crate::clients::pause::{PauseScope, Purpose};
use crate::clients::session::Session;
use crate::cluster::ClusterView;
use crate::cluster::databases::{require_open, require_recorded, slot_of};
use crate::cluster::errors::redirection_error;
use crate::cluster::publish_queue::is_gap_notice;
use crate::commands::pubsub::is_relayed_elsewhere;
use crate::commands::{Command, table};
use crate::execution::{Core, Engine};

/// Maximum number of keys in one DEL.
const KEYS_PER_DEL: usize = 64;
/// How long requests wait while it is undetermined whether this node is still the primary.
const WRITE_PAUSE_MS: i64 = 1000;

impl Engine {
    /// Applies a new cluster view: redirects the blocked clients of lost slots and closes their shard channels.
    #[cold]
    pub(in crate::execution) fn apply_cluster_view(&mut self, before: &ClusterView) {
        if !self.core.cluster.is_cluster() {
            // A group never loses slots.
            return;
        }
        if let Some(view) = self.core.cluster.cluster_mode_view.clone() {
            self.slot_transfers
                .refresh_slot_transfers(&mut self.core, &view);
            self.core.node.record_database_changes(before, &view);
        }
        report_kept_keys(&self.core, before);
        release_observers(&mut self.core, before);
        self.core.follow_messages(before);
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
            return self.report_relay_gap();
        }
        let kind = match publish.is_shard {
            true => Kind::Shard,
            false => Kind::Channel,
        };
        let Publish {
            channel, message, ..
        } = publish;
        let view = self.cluster.cluster_view();
        if kind == Kind::Channel
            && !publish.is_delivered
            && view.is_some_and(|it| it.journals_messages())
        {
            // No journal has it, so the next primary could not tell whether a subscriber has missed it.
            self.registries.recent.skip(self.node.journal.offset());
            self.registries.relayed_ms = Some(self.steady_ms);
        }
        match publish.is_delivered || view.is_some_and(|view| is_relayed_elsewhere(view, kind)) {
            true => self.registries.publish_to_direct_clients(channel, message),
            false => self.registries.publish(kind, channel, message),
        };
        if let Some(messages) = &mut self.registries.since_switch {
            messages.push(0, kind, channel, message);
        }
    }

    /// Deletes the keys of a slot, and journals the deletions.
    pub(in crate::execution) fn delete_slot_keys(&mut self, slot: Slot) {
        for db in 0..self.keyspace.dbs.count() {
            while let keys = self.keyspace.dbs[db]
                .tables
                .keys_in_slot(slot.into(), KEYS_PER_DEL)
                && !keys.is_empty()
            {
                self.run_own(db, "DEL", &keys);
            }
        }
    }
}

/// Checks that this node serves the request's slots. Always succeeds outside cluster mode.
#[inline]
pub(in crate::execution) fn admit_slots(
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
        && session.transaction.is_none()
        && !cluster_view.routing.is_closed(session.db)
        && let Some(key) = args.get(1)
        && cluster_view
            .routing
            .serves(slot_of_first(&mut core.keyspace.dbs, session.db, key))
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
    let Some(cluster_view) = &core.cluster.cluster_mode_view else {
        return Ok(());
    };
    let dbs = &core.keyspace.dbs;
    let is_exec = session.transaction.is_some() && command.runs_transaction();
    if command.databases == DatabaseSpec::Selects
        && let Some(db) = args.integer(1).ok().and_then(|it| usize::try_from(it).ok())
        && db < dbs.count()
    {
        require_recorded(cluster_view, db)?;
    }
    if command.keys.is_empty() && !is_exec {
        return Ok(());
    }
    let (mut slots, mut is_channel) = (Slots::default(), false);
    let mut flags = core.scripting.request_flags(command, args);
    // The arguments of a conditional EXEC name keys too.
    for (_, key) in conditions::keys(args).take_while(|_| is_exec) {
        require_open(cluster_view, session.db)?;
        slots.add(slot_of(&dbs[session.db], key));
    }
    for (db, command, args) in requests_of(cluster_view, command, args, session) {
        if is_exec {
            flags |= core.scripting.request_flags(command, args);
        }
        if cluster_view.routing.is_closed(db) && uses_keys(command) {
            require_open(cluster_view, db)?;
        }
        is_channel |= is_shard_pubsub(command);
        slots.add_request(&dbs[db], command, args);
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
    let is_exempt = call.is_migrate && slots.has_strays(cluster_view, &dbs[session.db]);
    let slots = slots
        .first
        .into_iter()
        .chain(slots.other)
        .filter(|_| !is_exempt);
    cluster_view
        .routing
        .route(slots, call, || {
            presence(dbs, cluster_view, command, args, session)
        })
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

/// Holds requests when a primary loses its lease, and resumes them afterwards. The gap until it regains
/// the lease or is replaced is usually short, so waiting is better than an error.
#[cold]
pub(in crate::execution) fn set_promotion_pause(core: &Core, awaits_lease: bool) {
    let pause = &core.node.pause;
    match awaits_lease {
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
pub(in crate::execution) fn should_await_role(core: &Core, error: &CommandError) -> bool {
    let state = &core.consistency;
    let lacks_lease = state.barrier == Some(ReadBarrier::NoLease);
    let is_cluster = core.cluster.is_cluster();
    let may_change = match error.cause() {
        Some(Cause::ClusterDown) => is_cluster && core.role.is_fenced(),
        Some(Cause::MasterDown) => lacks_lease || state.missing_data == Some(MissingData::NoCopy),
        Some(Cause::ReadOnly) => !is_cluster && core.cluster.cluster_view().is_some(),
        _ => false,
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
        .map(|slot| core.keyspace.dbs.count_in_slot(slot.into()))
        .sum();
    if keys == 0 || !view.topology.is_primary(view.myself) {
        return;
    }
    warn!(
        keys,
        "Keeping the keys of slots that another shard now owns. Assign the slots back with CLUSTER SETSLOT, move the \
             keys with `almandine repair`, or delete them with TRIMSLOTS"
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
    let [old, new] = [before, &view].map(|it| it.topology.databases().homes());
    if !leaving.is_empty() || old != new {
        core.registries.invalidate_client_caches(&core.node.clients);
        let is_leaving =
            |db, key: &[u8]| old.get(db) != new.get(db) || leaving.contains(new.slot(db, key));
        core.registries.watches.invalidate_keys(is_leaving);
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
        let slot = slot_of(&core.keyspace.dbs[waiter.session.db], key);
        if let Err(redirection) = cluster_view.routing.route([slot], call, present) {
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
pub(in crate::execution) fn refresh_subscription_count(core: &Core, session: &mut Session) {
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
