//! Distributes a node's slots over several command threads, and determines which command thread can run a request.
//!
//! The first command thread starts with all slots and owns the node-wide state: watches, blocked clients, tracking,
//! subscriptions, the snapshot and the replication role. While none of that needs the entire keyspace, the slots are
//! distributed and each command thread runs the requests for its own range. A request that needs more than the keys of
//! one slot and a plain session (no MULTI, WATCH, tracking or subscriptions) runs on the first command thread, which
//! reclaims all slots beforehand. Results therefore never need merging, and every command sees a consistent keyspace.
//!
//! A `Shard` is the keyspace of one command thread.

use std::ops::Range;

use almandine_catalog::{Args, Flags, Traits, index, keys};
use almandine_cluster::slot::Slot;
use almandine_storage::KeyTransfer;

use super::Shard;
use crate::clients::session::{Session, TrackingMode};
use crate::cluster::slot_distribution::{KeyspaceSize, SlotRanges};
use crate::commands::{Command, Run, table};
use crate::replication::Failover;
use crate::stats::delta::StatsDelta;

/// A command thread's part of the node's keyspace.
#[derive(Debug)]
pub(super) struct Partition {
    is_first: bool,
    slots: HeldSlots,
    /// The key counts that a secondary thread last reported.
    reported_size: KeyspaceSize,
}

impl Default for Partition {
    fn default() -> Self {
        Partition {
            is_first: true,
            slots: HeldSlots::All,
            reported_size: KeyspaceSize::default(),
        }
    }
}

impl Partition {
    /// Whether this thread holds the node-wide state as well as keys.
    #[inline]
    pub(super) fn is_first(&self) -> bool {
        self.is_first
    }

    #[inline]
    pub(super) fn has_all_slots(&self) -> bool {
        self.slots == HeldSlots::All
    }
}

/// The slots that a command thread currently holds.
#[derive(Debug, Clone, PartialEq, Eq)]
enum HeldSlots {
    All,
    /// One range; other command threads hold the rest.
    Range(Range<u16>),
    /// No slots; the first command thread holds them all.
    None,
}

/// The state that a request needs, which determines the command thread that runs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestScope {
    /// Only the keys of this slot and the client's session.
    Slot(Slot),
    /// No keys, only the node-wide state of the first command thread.
    FirstCommandThread,
    /// All slots, on the first command thread.
    AllSlots,
}

/// Returns the scope of a request. Unknown commands and arity errors need no slots.
pub fn request_scope(args: Args<'_>, session: &Session) -> RequestScope {
    let Ok((_, command)) = table::resolve_entry(args) else {
        return RequestScope::FirstCommandThread;
    };
    if index::check_arity(command, args.len()).is_err() {
        return RequestScope::FirstCommandThread;
    }
    if keys::has_keys(command) {
        return match needs_only_keys(command) && is_plain_session(session) {
            true => common_slot(command, args).map_or(RequestScope::AllSlots, RequestScope::Slot),
            false => RequestScope::AllSlots,
        };
    }
    match session.transaction.is_none() && command.traits.contains(Traits::NO_KEYSPACE_ACCESS) {
        true => RequestScope::FirstCommandThread,
        false => RequestScope::AllSlots,
    }
}

/// Whether the handler accesses only its keys and never blocks.
fn needs_only_keys(command: &Command) -> bool {
    const EXCLUDED: Flags = Flags::BLOCKING.union(Flags::PUBSUB).union(Flags::ADMIN);
    matches!(command.run, Run::Keyspace(_))
        && !command.flags.intersects(EXCLUDED)
        && !command.traits.contains(Traits::HAS_NON_KEY_EFFECTS)
}

fn is_plain_session(session: &Session) -> bool {
    session.login.is_authenticated()
        && session.transaction.is_none()
        && session.watched == 0
        && session.subscriptions == 0
        && session.tracking == TrackingMode::Off
        && session.sync_request.is_none()
        && !session.is_asking
        && session.db == 0
}

/// Returns the slot that all keys of the request share, if any.
fn common_slot(command: &Command, args: Args<'_>) -> Option<Slot> {
    let (mut slot, mut is_same) = (None, true);
    keys::for_each(command, args, |key| {
        let key_slot = args.get(key.at).map(Slot::of);
        is_same &= key_slot.is_some() && slot.is_none_or(|slot| Some(slot) == key_slot);
        slot = key_slot;
    })
    .ok()?;
    slot.filter(|_| is_same)
}

impl Shard {
    /// Makes this the keyspace of a secondary command thread (any but the first), which starts without slots.
    #[must_use]
    pub fn into_secondary(self) -> Self {
        let partition = Partition {
            is_first: false,
            slots: HeldSlots::None,
            ..Partition::default()
        };
        Shard { partition, ..self }
    }

    /// Whether this is the first command thread and secondary threads hold some of the slots.
    #[inline]
    pub fn is_distributed(&self) -> bool {
        self.partition.is_first && self.partition.slots != HeldSlots::All
    }

    /// Whether this thread holds some but not all slots.
    #[inline]
    pub fn has_slot_range(&self) -> bool {
        matches!(self.partition.slots, HeldSlots::Range(_))
    }

    /// Whether all slots must be reclaimed because the parameters or the cluster view have changed.
    #[inline]
    pub fn must_reclaim(&self) -> bool {
        self.cluster.is_outdated(self.node.cluster.as_ref())
            || self.node.params_changed(&self.params)
    }

    /// Whether this thread, which does not hold all slots, is unable to run the request.
    #[inline(never)]
    pub(super) fn needs_other_thread(&self, args: Args<'_>, session: &Session) -> bool {
        let HeldSlots::Range(slots) = &self.partition.slots else {
            return true;
        };
        // Eviction must choose among all keys.
        if self.excess() > 0 {
            return true;
        }
        match request_scope(args, session) {
            RequestScope::Slot(slot) => !slots.contains(&u16::from(slot)),
            RequestScope::FirstCommandThread => !self.partition.is_first,
            RequestScope::AllSlots => true,
        }
    }

    /// Splits the slots into one range per command thread, or returns `None` if they cannot be distributed now.
    pub fn plan_distribution(&self) -> Option<SlotRanges> {
        let (command_thread_count, replication) = (
            self.node.slot_distribution.command_threads(),
            &self.node.replication,
        );
        let is_primary = self
            .cluster
            .cluster_view()
            .is_some_and(|cluster_view| cluster_view.routing.owns_slots());
        let has_no_global_work = self.registries.watches.is_empty()
            && self.registries.tracking.is_empty()
            && self.registries.outgoing.monitors.is_empty()
            && self.registries.blocked.is_empty()
            && self.registries.migrations.is_empty()
            && self.snapshot.is_none()
            && self.slot_transfers.is_idle()
            && self.cluster.has_no_pending_work()
            && self.cluster_waiters.is_empty()
            && !self.has_suspended_script();
        let may_distribute = self.is_serving()
            && is_primary
            && !self.role.is_replica()
            && matches!(replication.failover(), Failover::None)
            && !self.node.pause.suspends_expiry(self.now_ms)
            && !self.node.is_shutting_down()
            && !self.must_reclaim()
            && self.params.notify_keyspace_events.is_empty()
            && self.excess() == 0;
        match self.partition.slots == HeldSlots::All && has_no_global_work && may_distribute {
            true => self
                .dbs
                .split_points(command_thread_count)
                .map(SlotRanges::new),
            false => None,
        }
    }

    /// Removes the keys of `slots` for transfer to a secondary thread.
    pub fn export_slots(&mut self, slots: Range<u16>) -> Option<KeyTransfer> {
        self.dbs.take_slots(slots)
    }

    /// Restricts this thread to `slots`.
    pub fn restrict_to_slots(&mut self, slots: Range<u16>) {
        self.partition.slots = HeldSlots::Range(slots);
    }

    /// Installs a slot range and its keys, received from the first command thread.
    pub fn import_slots(&mut self, transfer: KeyTransfer, slots: Range<u16>) {
        self.dbs.put_slots(transfer);
        self.partition.slots = HeldSlots::Range(slots);
        let hot_keys = self.node.slot_distribution.hot_keys();
        self.stats.sync_hot_keys(hot_keys, &self.params);
    }

    /// Gives up this thread's range and returns its keys for transfer to the first command thread.
    pub fn release_slots(&mut self) -> Option<KeyTransfer> {
        match std::mem::replace(&mut self.partition.slots, HeldSlots::None) {
            HeldSlots::Range(slots) => self.dbs.take_slots(slots),
            HeldSlots::All | HeldSlots::None => None,
        }
    }

    /// Reinstalls the keys that a secondary thread has released.
    pub fn reclaim_slots(&mut self, transfer: KeyTransfer) {
        self.dbs.put_slots(transfer);
    }

    /// Records that this thread holds all slots again.
    pub fn finish_reclaim(&mut self) {
        self.partition.slots = HeldSlots::All;
    }

    /// Runs the periodic work of a secondary thread. Returns false if its range has no keys left.
    pub fn tick_secondary(&mut self) -> bool {
        if !self.has_slot_range() {
            return true;
        }
        self.start_expiry_cycle();
        self.record_expired();
        self.notify_changes();
        self.stats.expire_hot_keys(self.now_ms, &self.params);
        self.dbs.iter().any(|db| !db.is_empty())
    }

    /// Takes the statistics accumulated since the last call, if any. Also publishes the size of this thread's keyspace.
    pub fn take_stats_delta(&mut self) -> Option<StatsDelta> {
        let size = self.dbs.iter().map(KeyspaceSize::of);
        let size = size.fold(KeyspaceSize::default(), |sum, size| sum + size);
        let last = std::mem::replace(&mut self.partition.reported_size, size);
        if last != size {
            self.node.slot_distribution.update_size(last, size);
        }
        let changes = std::mem::take(&mut self.changes.total);
        let delta = self.stats.take_delta(&mut self.dbs, changes);
        (!delta.is_empty()).then_some(delta)
    }

    /// Merges the statistics that secondary threads have reported.
    pub fn merge_secondary_stats(&mut self) {
        for delta in self.node.slot_distribution.take_stats() {
            self.changes.total += delta.changes();
            self.stats.merge(delta);
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_catalog::OwnedRequest;
    use almandine_catalog::params::Params;

    use super::*;
    use crate::acl::{Accounts, Login};
    use crate::clients::session::Transaction;
    use crate::clients::testing::client;

    fn scope_of(line: &str, session: &Session) -> RequestScope {
        let request = OwnedRequest::new(
            line.split(' ')
                .map(str::as_bytes)
                .collect::<Vec<_>>()
                .into_iter(),
        );
        request_scope(request.args(), session)
    }

    fn session() -> Session {
        Session::new(client(1), Login::internal())
    }

    #[test]
    fn commands_without_keyspace_access_have_no_keys() {
        let commands = table::index().ids().map(table::entry);
        for command in
            commands.filter(|command| command.traits.contains(Traits::NO_KEYSPACE_ACCESS))
        {
            assert!(command.keys.is_empty(), "{}", command.name);
        }
    }

    #[test]
    fn requests_for_keys_of_one_slot_go_to_their_slot() {
        let foo = RequestScope::Slot(Slot::of(b"foo"));
        for line in [
            "GET foo",
            "SET foo v EX 10",
            "MSET {foo}1 a {foo}2 b",
            "DEL {foo}1 {foo}2 foo",
            "LPUSH foo a",
            "ZUNIONSTORE {foo}1 2 {foo}2 {foo}3",
            "OBJECT ENCODING foo",
            "SORT foo",
            "RENAME foo {foo}2",
            "DUMP foo",
        ] {
            assert_eq!(scope_of(line, &session()), foo, "{line}");
        }
    }

    #[test]
    fn node_wide_commands_need_all_slots() {
        for line in [
            "WATCH foo",
            "BLPOP foo 0",
            "MIGRATE h 1 foo 0 10",
            "MGET foo bar",
            "KEYS *",
            "SCAN 0",
            "DBSIZE",
            "RANDOMKEY",
            "FLUSHALL",
            "FLUSHDB",
            "INFO",
            "EXEC",
            "MONITOR",
            "CLIENT TRACKING on",
            "CLIENT PAUSE 10",
            "CLIENT KILL ID 3",
            "CLIENT UNBLOCK 3",
            "CONFIG SET maxmemory 1",
            "CLUSTER COUNTKEYSINSLOT 1",
            "CLUSTER GETKEYSINSLOT 1 1",
            "CLUSTER RESET",
            "WAIT 1 0",
            "BGSAVE",
            "SAVE",
            "DEBUG RELOAD",
            "PSYNC ? -1",
            "SHUTDOWN",
            "SSUBSCRIBE foo",
        ] {
            assert_eq!(scope_of(line, &session()), RequestScope::AllSlots, "{line}");
        }
    }

    #[test]
    fn invalid_and_connection_commands_need_no_slot() {
        for line in [
            "PING",
            "NOSUCH foo",
            "GET",
            "CLUSTER SLOTS",
            "HELLO 3",
            "MULTI",
        ] {
            assert_eq!(
                scope_of(line, &session()),
                RequestScope::FirstCommandThread,
                "{line}"
            );
        }
    }

    #[test]
    fn stateful_session_needs_all_slots() {
        let sessions: [fn(&mut Session); 7] = [
            |session| {
                let mut params = Params::default();
                params.set("requirepass", &[b"secret"]).unwrap();
                session.login = Login::new(&Accounts::new(&params, table::index()));
            },
            |session| session.transaction = Some(Transaction::default()),
            |session| session.watched = 1,
            |session| session.subscriptions = 1,
            |session| session.tracking = TrackingMode::Reads,
            |session| session.is_asking = true,
            |session| session.db = 1,
        ];
        for change in sessions {
            let mut session = session();
            change(&mut session);
            assert_eq!(scope_of("GET foo", &session), RequestScope::AllSlots);
        }
    }
}
