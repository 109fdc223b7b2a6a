//! Finds the slots of a request. In a whole database, whatever uses keys has the database's slot.

use almandine_catalog::databases::{DatabaseSpec, covers_selected};
use almandine_catalog::{Args, Channels, Flags, Traits, conditions, keys};
use almandine_cluster::slot::Slot;
use almandine_cluster::view::Presence;
use almandine_storage::{Databases, Db, ValueRef};

use crate::clients::session::Session;
use crate::cluster::ClusterView;
use crate::cluster::databases::home;
use crate::commands::{Command, table};

/// Up to two distinct slots of a request, which is enough to detect CROSSSLOT.
#[derive(Debug, Default)]
pub(super) struct Slots {
    pub(super) first: Option<Slot>,
    /// Any slot that differs from `first`.
    pub(super) other: Option<Slot>,
}

impl Slots {
    pub(super) fn add_request(&mut self, db: &Db, command: &Command, args: Args<'_>) {
        match home(db) {
            Some(home) if uses_keys(command) => self.add(home),
            _ if is_shard_pubsub(command) => {
                for_each_routing_key(command, args, |name| self.add(Slot::of(name)))
            }
            _ => {
                if command.traits.contains(Traits::ROUTED_BY_CURSOR) {
                    self.add(Slot::of(args.at(1)));
                }
                for_each_routing_key(command, args, |key| {
                    self.add(slot_by_hash(db, key, db.tables.hash(key)))
                });
            }
        }
    }

    /// Whether this is one slot of another shard, in which this primary has keys of `db`. MIGRATE may hand those over.
    pub(super) fn has_strays(&self, view: &ClusterView, db: &Db) -> bool {
        let foreign = self.first.filter(|&slot| !view.routing.owns(slot));
        self.other.is_none()
            && view.topology.is_primary(view.myself)
            && foreign.is_some_and(|slot| db.tables.count_in_slot(slot.into()) > 0)
    }

    pub(super) fn add(&mut self, slot: Slot) {
        match self.first {
            None => self.first = Some(slot),
            Some(first) if first != slot => self.other = Some(slot),
            Some(_) => {}
        }
    }
}

/// Whether the command takes shard channels.
pub(super) fn is_shard_pubsub(command: &Command) -> bool {
    command.flags.contains(Flags::PUBSUB) && !command.keys.is_empty()
}

/// Includes a script that declares no key.
pub(in crate::execution) fn uses_keys(command: &Command) -> bool {
    !is_shard_pubsub(command) && (!command.keys.is_empty() || covers_selected(command))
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
pub(in crate::execution) fn first_slot(db: &Db, command: &Command, args: Args<'_>) -> Option<Slot> {
    let mut slot = home(db).filter(|_| uses_keys(command));
    for_each_routing_key(command, args, |name| {
        slot.get_or_insert_with(|| Slot::of(name));
    });
    slot
}

/// Returns the request, or for EXEC those of the transaction, each with the database that it will run in.
pub(in crate::execution) fn requests_of<'a>(
    view: &ClusterView,
    command: &'a Command,
    args: Args<'a>,
    session: &'a Session,
) -> impl Iterator<Item = (usize, &'a Command, Args<'a>)> + use<'a> {
    let count = view.topology.databases().count();
    let transaction = session.transaction.as_ref();
    let queued = transaction.filter(|_| command.runs_transaction());
    let selected = transaction.and_then(|it| it.db).filter(|&db| db < count);
    let own = (selected.unwrap_or(session.db), command, args);
    let queued_requests = queued.into_iter().flat_map(|it| &it.queued);
    let requests = queued_requests.scan(session.db, move |db, queued| {
        let (command, args) = (table::entry(queued.id), queued.request.args());
        if command.databases == DatabaseSpec::Selects {
            let index = args.integer(1).ok().and_then(|it| usize::try_from(it).ok());
            *db = index.filter(|&it| it < count).unwrap_or(*db);
        }
        Some((*db, command, args))
    });
    requests.chain(queued.is_none().then_some(own))
}

/// Determines which keys of a request or a queued transaction exist locally.
pub(super) fn presence(
    dbs: &mut Databases,
    view: &ClusterView,
    command: &Command,
    args: Args<'_>,
    session: &Session,
) -> Presence {
    let (mut names, mut destinations) = (Vec::new(), Vec::new());
    for (db, command, args) in requests_of(view, command, args, session) {
        for_each_routing_key(command, args, |name| {
            names.push((db, name));
            // A rule would skip its bucket if the destination were on the other node.
            if command.traits.contains(Traits::FOLLOWS_RULES)
                && command.flags.contains(Flags::WRITE)
                && let Some(ValueRef::TimeSeries(series)) = dbs[db].view(name)
            {
                destinations.extend(
                    series
                        .rules()
                        .iter()
                        .map(|rule| (db, rule.destination.to_vec())),
                );
            }
        });
    }
    if command.runs_transaction() {
        names.extend(conditions::keys(args).map(|(_, key)| (session.db, key)));
    }
    names.extend(destinations.iter().map(|(db, name)| (*db, name.as_slice())));
    let mut presence = Presence::of(
        names
            .iter()
            .map(|&(db, name)| (name, dbs[db].contains(name))),
    );
    presence.is_multi_key |= names.iter().any(|it| it.0 != names[0].0);
    presence
}

/// Returns the slot of a request's first key and caches its hash. `key` must not move until the request has run.
#[inline]
pub(super) fn slot_of_first(dbs: &mut Databases, db: usize, key: &[u8]) -> Slot {
    let hash = dbs[db].tables.hash(key);
    dbs.cache_hash(db, key, hash);
    slot_by_hash(&dbs[db], key, hash)
}

#[inline]
fn slot_by_hash(db: &Db, key: &[u8], hash: u64) -> Slot {
    let slot = db.tables.slot_of_hash(hash);
    let slot = slot.and_then(|slot| Slot::try_from(slot).ok());
    slot.unwrap_or_else(|| Slot::of(key))
}
