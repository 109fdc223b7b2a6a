//! Distributes a node's slots over several shards, and determines which shard can run a request.
//!
//! The first shard starts with all slots and owns the node-wide state: watches, blocked clients, tracking,
//! subscriptions, the snapshot and the replication role. While none of that needs the entire keyspace, the slots are
//! distributed and each shard runs the requests for its own range. A request that needs more than the keys of one slot
//! and a plain session runs on the first shard, which reclaims all slots beforehand. Results therefore never need
//! merging, and every command sees a consistent keyspace.

use std::ops::Range;

use almandine_catalog::{Args, Flags, Traits, index, keys};
use almandine_cluster::slot::Slot;
use almandine_storage::KeyTransfer;

use super::Shard;
use crate::clients::session::{Session, Tracks};
use crate::cluster::spread::{Holding, SlotRanges};
use crate::commands::{Command, Run, table};
use crate::replication::Failover;
use crate::stats::tally::Tally;

/// A shard's part of the node's keyspace.
#[derive(Debug)]
pub(super) struct Partition {
    is_first: bool,
    share: Share,
    /// The key counts that a secondary shard last reported.
    said_to_hold: Holding,
}

impl Default for Partition {
    fn default() -> Self {
        Partition {
            is_first: true,
            share: Share::All,
            said_to_hold: Holding::default(),
        }
    }
}

impl Partition {
    /// Whether this shard holds the node-wide state as well as keys.
    #[inline]
    pub(super) fn is_first(&self) -> bool {
        self.is_first
    }

    #[inline]
    pub(super) fn has_all_slots(&self) -> bool {
        self.share == Share::All
    }
}

/// The slots that a shard currently holds.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Share {
    All,
    /// One range; other shards hold the rest.
    Some(Range<u16>),
    /// No slots; the first shard holds them all.
    None,
}

/// The state that a request needs, which determines the shard that runs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Only the keys of this slot and the client's session.
    Slot(Slot),
    /// No keys, only the node-wide state of the first shard.
    First,
    /// All slots, on the first shard.
    Gathered,
}

/// Returns the scope of a request. Unknown commands and arity errors need no slots.
pub fn place(args: Args<'_>, session: &Session) -> Place {
    let Ok((_, command)) = table::resolve_entry(args) else {
        return Place::First;
    };
    if index::check_arity(command, args.len()).is_err() {
        return Place::First;
    }
    if keys::has_keys(command) {
        return match needs_only_keys(command) && is_in_the_middle_of_nothing(session) {
            true => the_slot(command, args).map_or(Place::Gathered, Place::Slot),
            false => Place::Gathered,
        };
    }
    match session.transaction.is_none() && command.traits.contains(Traits::LIGHT) {
        true => Place::First,
        false => Place::Gathered,
    }
}

/// Whether the handler accesses only its keys and never blocks.
fn needs_only_keys(command: &Command) -> bool {
    const OTHERS: Flags = Flags::BLOCKING.union(Flags::PUBSUB).union(Flags::ADMIN);
    matches!(command.run, Run::Shard(_))
        && !command.flags.intersects(OTHERS)
        && !command.traits.contains(Traits::BEYOND_KEYS)
}

fn is_in_the_middle_of_nothing(session: &Session) -> bool {
    session.login.is_in()
        && session.transaction.is_none()
        && session.watched == 0
        && session.subscriptions == 0
        && session.tracking == Tracks::Nothing
        && session.attachment.is_none()
        && !session.is_asking
        && session.db == 0
}

/// Returns the slot that all keys of the request share, if any.
fn the_slot(command: &Command, args: Args<'_>) -> Option<Slot> {
    let (mut slot, mut is_one) = (None, true);
    keys::each(command, args, |key| {
        let of_key = args.get(key.at).map(Slot::of);
        is_one &= of_key.is_some() && slot.is_none_or(|slot| Some(slot) == of_key);
        slot = of_key;
    })
    .ok()?;
    slot.filter(|_| is_one)
}

impl Shard {
    /// Turns this shard into a secondary shard, which starts without slots.
    #[must_use]
    pub fn beside_the_first(self) -> Self {
        let partition = Partition {
            is_first: false,
            share: Share::None,
            ..Partition::default()
        };
        Shard { partition, ..self }
    }

    /// Whether this is the first shard and secondary shards hold some of the slots.
    #[inline]
    pub fn is_spread(&self) -> bool {
        self.partition.is_first && self.partition.share != Share::All
    }

    /// Whether this shard holds some but not all slots.
    #[inline]
    pub fn has_stretch(&self) -> bool {
        matches!(self.partition.share, Share::Some(_))
    }

    /// Whether all slots must be reclaimed because the parameters or the cluster view have changed.
    #[inline]
    pub fn must_gather(&self) -> bool {
        self.cluster.is_outdated(self.node.cluster.as_ref())
            || self.node.params_changed(&self.params)
    }

    /// Whether this shard, which does not hold all slots, is unable to run the request.
    #[inline(never)]
    pub(super) fn stops_before(&self, args: Args<'_>, session: &Session) -> bool {
        let Share::Some(slots) = &self.partition.share else {
            return true;
        };
        // Eviction must choose among all keys.
        if self.excess() > 0 {
            return true;
        }
        match place(args, session) {
            Place::Slot(slot) => !slots.contains(&u16::from(slot)),
            Place::First => !self.partition.is_first,
            Place::Gathered => true,
        }
    }

    /// Splits the slots into one range per shard, or returns `None` if they cannot be distributed now.
    pub fn divide(&self) -> Option<SlotRanges> {
        let (shards, replication) = (self.node.spread.shards(), &self.node.replication);
        let leads = self
            .cluster
            .cluster_view()
            .is_some_and(|cluster_view| cluster_view.routing.leads());
        let nobody_needs_all = self.others.watches.is_empty()
            && self.others.tracking.is_empty()
            && self.others.outgoing.monitors.is_empty()
            && self.others.blocked.is_empty()
            && self.others.migrations.is_empty()
            && self.snapshot.is_none()
            && self.cluster.is_quiet()
            && self.undecided.is_empty()
            && !self.is_busy();
        let is_free = self.is_serving()
            && leads
            && !self.role.is_replica()
            && matches!(replication.failover(), Failover::None)
            && !self.node.pause.holds_expiry(self.now_ms)
            && !self.node.is_ending()
            && !self.must_gather()
            && self.params.notify_keyspace_events.is_empty()
            && self.excess() == 0;
        match self.partition.share == Share::All && nobody_needs_all && is_free {
            true => self.dbs.divide(shards).map(SlotRanges::new),
            false => None,
        }
    }

    /// Removes the keys of `slots` for transfer to a secondary shard.
    pub fn give(&mut self, slots: Range<u16>) -> Option<KeyTransfer> {
        self.dbs.take_portion(slots)
    }

    /// Restricts this shard to `slots`.
    pub fn keep(&mut self, slots: Range<u16>) {
        self.partition.share = Share::Some(slots);
    }

    /// Installs a slot range and its keys, received from the first shard.
    pub fn take_stretch(&mut self, portion: KeyTransfer, slots: Range<u16>) {
        self.dbs.put_portion(portion);
        self.partition.share = Share::Some(slots);
        let measured = self.node.spread.measured();
        self.stats.join_measurement(measured, &self.params);
    }

    /// Gives up this shard's range and returns its keys for transfer to the first shard.
    pub fn give_back(&mut self) -> Option<KeyTransfer> {
        match std::mem::replace(&mut self.partition.share, Share::None) {
            Share::Some(slots) => self.dbs.take_portion(slots),
            Share::All | Share::None => None,
        }
    }

    /// Reinstalls the keys that a secondary shard has released.
    pub fn take_back(&mut self, portion: KeyTransfer) {
        self.dbs.put_portion(portion);
    }

    /// Records that this shard holds all slots again.
    pub fn keep_all(&mut self) {
        self.partition.share = Share::All;
    }

    /// Runs the periodic work of a secondary shard. Returns false if its range has no keys left.
    pub fn tick_beside(&mut self) -> bool {
        if !self.has_stretch() {
            return true;
        }
        self.begin_expiry();
        self.note_expired();
        self.tell();
        self.dbs.iter().any(|db| !db.is_empty())
    }

    /// Takes the statistics accumulated since the last call, if any. Also publishes the size of this shard's keyspace.
    pub fn take_tally(&mut self) -> Option<Tally> {
        let held = self.dbs.iter().map(Holding::of);
        let held = held.fold(Holding::default(), |sum, held| sum + held);
        let last = std::mem::replace(&mut self.partition.said_to_hold, held);
        if last != held {
            self.node.spread.hold(last, held);
        }
        let changes = std::mem::take(&mut self.changes.total);
        let tally = self.stats.take_tally(&mut self.dbs, changes);
        (!tally.is_empty()).then_some(tally)
    }

    /// Merges the statistics that secondary shards have reported.
    pub fn absorb_tallies(&mut self) {
        for tally in self.node.spread.take_tallies() {
            self.changes.total += tally.changes();
            self.stats.absorb(tally);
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

    fn place_of(line: &str, session: &Session) -> Place {
        let request = OwnedRequest::new(
            line.split(' ')
                .map(str::as_bytes)
                .collect::<Vec<_>>()
                .into_iter(),
        );
        place(request.args(), session)
    }

    fn session() -> Session {
        Session::new(client(1), Login::internal())
    }

    #[test]
    fn light_commands_have_no_keys() {
        let commands = table::index().ids().map(table::entry);
        for command in commands.filter(|command| command.traits.contains(Traits::LIGHT)) {
            assert!(command.keys.is_empty(), "{}", command.name);
        }
    }

    #[test]
    fn requests_for_keys_of_one_slot_go_to_their_slot() {
        let foo = Place::Slot(Slot::of(b"foo"));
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
            assert_eq!(place_of(line, &session()), foo, "{line}");
        }
    }

    #[test]
    fn what_is_not_about_keys_alone_needs_all_slots() {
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
            assert_eq!(place_of(line, &session()), Place::Gathered, "{line}");
        }
    }

    #[test]
    fn what_is_refused_whatever_keys_there_are_and_what_is_between_client_and_node_needs_no_slot() {
        for line in [
            "PING",
            "NOBODY foo",
            "GET",
            "CLUSTER SLOTS",
            "HELLO 3",
            "MULTI",
        ] {
            assert_eq!(place_of(line, &session()), Place::First, "{line}");
        }
    }

    #[test]
    fn a_client_in_the_middle_of_something_needs_all_slots() {
        let sessions: [fn(&mut Session); 7] = [
            |session| {
                let mut params = Params::default();
                params.set("requirepass", &[b"secret"]).unwrap();
                session.login = Login::new(&Accounts::new(&params, table::index()));
            },
            |session| session.transaction = Some(Transaction::default()),
            |session| session.watched = 1,
            |session| session.subscriptions = 1,
            |session| session.tracking = Tracks::Reads,
            |session| session.is_asking = true,
            |session| session.db = 1,
        ];
        for change in sessions {
            let mut session = session();
            change(&mut session);
            assert_eq!(place_of("GET foo", &session), Place::Gathered);
        }
    }
}
