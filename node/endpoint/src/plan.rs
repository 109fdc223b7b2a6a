//! Chooses how the first requests of the backlog run.

use almandine_catalog::databases::covers_selected;
use almandine_catalog::{Args, Description, Flags, Traits, keys};
use almandine_cluster::id::ShardId;
use almandine_cluster::slot::{SLOTS, Slot};
use almandine_forwarding::policy::{Effects, Merge, Placement, Policies};
use almandine_protocol::number;

use crate::Routes;
use crate::backlog::Backlog;
use crate::maintenance::Maintenance;
use crate::session::Session;

/// The requests with which a client opens its connection, at most.
const OPENING_MAX: usize = 8;

/// Where one request runs in a cluster, outside a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Home,
    Any,
    Key(Slot),
    Ordered(Slot),
    Split(Merge),
    Everywhere(Merge),
}

pub(crate) struct Planner<'a> {
    pub(crate) backlog: &'a Backlog,
    pub(crate) session: &'a Session,
    pub(crate) policies: &'a Policies,
    /// The slot of the selected database, if that is whole.
    pub(crate) whole: Option<Slot>,
}

impl Planner<'_> {
    pub(crate) fn route(&self, request: usize) -> Route {
        let args = self.backlog.args(request);
        let Some((command, policy)) = self.policies.resolve(args) else {
            return Route::Any;
        };
        if let Some(slot) = self.whole
            && !command.flags.contains(Flags::PUBSUB)
            && policy.placement != Placement::Refused
            && (!command.keys.is_empty() || covers_selected(command))
        {
            return Route::Ordered(slot);
        }
        if let Some(slot) = self
            .whole
            .filter(|_| stays_with_database(command, policy.placement))
        {
            return Route::Ordered(slot);
        }
        match policy.placement {
            Placement::Home => Route::Home,
            Placement::Any | Placement::Refused => Route::Any,
            Placement::Everywhere(merge) => Route::Everywhere(merge),
            Placement::Split(merge)
                if KeyLayout::of(command, args).is_some_and(|layout| layout.spans_slots(args)) =>
            {
                Route::Split(merge)
            }
            Placement::Keys | Placement::Split(_) => {
                first_slot(command, args).map_or(Route::Home, Route::Key)
            }
            Placement::Ordered => first_slot(command, args).map_or(Route::Home, Route::Ordered),
            Placement::Cursor => number::parse_u64(args.at(1))
                .and_then(|cursor| Slot::try_from((cursor % SLOTS as u64) as u16).ok())
                .map_or(Route::Home, Route::Ordered),
        }
    }

    /// Whether the request adds or removes subscriptions.
    pub(crate) fn is_subscription(&self, request: usize) -> bool {
        let found = self.policies.resolve(self.backlog.args(request));
        found.is_some_and(|(command, _)| {
            command.flags.contains(Flags::PUBSUB)
                && command.traits.contains(Traits::FOR_SUBSCRIBERS)
        })
    }

    /// Whether the first requests run in parts on several shards.
    pub(crate) fn scatters(&self) -> bool {
        if !self.policies.is_cluster
            || self.session.is_in_transaction()
            || self.session.is_subscriber()
        {
            return false;
        }
        match self.route(0) {
            Route::Split(_) | Route::Everywhere(_) => true,
            Route::Key(_) => {
                self.backlog.len() > 1 && matches!(self.route(1), Route::Key(_) | Route::Split(_))
            }
            Route::Home | Route::Any | Route::Ordered(_) => false,
        }
    }

    /// Returns the shard of the first request, and how many requests run there in order. A wrong guess about a
    /// transaction is corrected by the owner, which redirects its EXEC.
    pub(crate) fn serial(
        &self,
        last_shard: Option<ShardId>,
        routes: &impl Routes,
    ) -> (Option<ShardId>, usize) {
        let home = routes.layout().first().map(|(shard, _)| *shard);
        let is_local = |&request: &usize| Maintenance::is_request(self.backlog.args(request));
        if !self.policies.is_cluster {
            return (
                home,
                (1..self.backlog.len())
                    .find(is_local)
                    .unwrap_or(self.backlog.len()),
            );
        }
        if self.session.is_subscriber() {
            return (self.whole.and_then(|slot| routes.owner(slot)).or(home), 1);
        }
        let shards = || routes.layout().iter().map(|(shard, _)| *shard);
        let any = |preferred: Option<Slot>| {
            let preferred = preferred.and_then(|slot| routes.owner(slot));
            let mut candidates = preferred.into_iter().chain(shards());
            candidates.find(|&shard| !routes.is_down(shard)).or(home)
        };
        let last_shard = last_shard.filter(|&last| shards().any(|shard| shard == last));
        let mut chosen = None;
        let mut count = 0;
        while count < self.backlog.len() {
            let is_queued = count == 0 && self.session.is_in_transaction();
            let is_transaction = is_queued || self.has_trait(count, Traits::BEGINS_TRANSACTION);
            let (shard, end) = if is_transaction {
                let (slot, end) = self.transaction(count);
                let queuing = || last_shard.filter(|&last| is_queued && !routes.is_down(last));
                let shard = slot.map_or_else(
                    || queuing().or_else(|| any(None)),
                    |slot| routes.owner(slot),
                );
                (shard, end)
            } else {
                match self.route(count) {
                    Route::Key(slot) | Route::Ordered(slot) => (routes.owner(slot), count + 1),
                    Route::Split(_) | Route::Everywhere(_) if count > 0 => break,
                    Route::Any => (any(self.preferred_slot(count, routes)), count + 1),
                    _ => (home, count + 1),
                }
            };
            if count > 0 && (shard != chosen || is_local(&count)) {
                break;
            }
            let changes_session = match is_transaction {
                // The later requests may be for another database, also after a SELECT of an earlier batch.
                true => {
                    is_queued
                        || (count..end).any(|request| self.backlog.args(request).is(0, "select"))
                }
                false => self.effects(count).contains(Effects::SESSION),
            };
            (chosen, count) = (shard, end);
            if changes_session {
                break;
            }
        }
        (chosen, count)
    }

    /// Returns the home of the whole database on whose shard a request of [`Route::Any`] should run. A client that opens its
    /// connection with one pipeline, such as HELLO and SELECT, then needs no other shard.
    fn preferred_slot(&self, request: usize, routes: &impl Routes) -> Option<Slot> {
        let args = self.backlog.args(request);
        // The connection that REDIRECT names may be attached only to the home shard.
        if args.is(0, "client") && args.len() > 1 && args.is(1, "tracking") {
            return None;
        }
        let opening = (request..self.backlog.len()).take(OPENING_MAX);
        let mut opening = opening.map(|request| self.backlog.args(request));
        let select = opening.find(|args| args.len() == 2 && args.is(0, "select"));
        let db = select.and_then(|args| usize::try_from(number::parse_u64(args.at(1))?).ok());
        db.and_then(|db| routes.whole_database(db)).or(self.whole)
    }

    /// Returns the slot and the end of the transaction that continues at `start`, as far as it has arrived.
    fn transaction(&self, start: usize) -> (Option<Slot>, usize) {
        let last = (start..self.backlog.len())
            .find(|&request| self.has_trait(request, Traits::ENDS_TRANSACTION));
        let end = last.map_or(self.backlog.len(), |last| last + 1);
        let keyed = (start..end).find_map(|request| match self.route(request) {
            Route::Key(slot) | Route::Ordered(slot) => Some(slot),
            _ => None,
        });
        (
            self.session
                .options()
                .watch
                .map(|watch| watch.slot)
                .or(keyed)
                .or(self.whole),
            end,
        )
    }

    fn has_trait(&self, request: usize, wanted: Traits) -> bool {
        self.policies
            .resolve(self.backlog.args(request))
            .is_some_and(|(command, _)| command.traits.contains(wanted))
    }

    pub(crate) fn effects(&self, request: usize) -> Effects {
        self.policies
            .resolve(self.backlog.args(request))
            .map_or(Effects::empty(), |(_, policy)| policy.effects)
    }
}

/// Whether a command without keys runs on the shard of a whole database, so that its application needs no other shard.
fn stays_with_database(command: &Description, placement: Placement) -> bool {
    match command.name {
        // Only the home shard knows every client.
        "client|kill" => false,
        // A move takes the scripts along.
        "script|load" | "script|exists" => true,
        _ => placement == Placement::Home,
    }
}

pub(crate) fn first_slot(command: &Description, args: Args<'_>) -> Option<Slot> {
    if command.has_one_key() || command.flags.contains(Flags::PUBSUB) {
        return args.get(1).map(Slot::of);
    }
    let mut first = None;
    keys::for_each(command, args, |key| first = first.or(args.get(key.at))).ok()?;
    first.map(Slot::of)
}

/// The positions of the keys in a request that can be split.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyLayout {
    /// 2 if the number of keys precedes them.
    pub(crate) first: usize,
    /// The arguments for each key, including itself.
    pub(crate) step: usize,
    /// The arguments from here on apply to all keys.
    pub(crate) end: usize,
}

impl KeyLayout {
    /// Returns `None` for a malformed request, and for one whose condition covers all keys.
    pub(crate) fn of(command: &Description, args: Args<'_>) -> Option<KeyLayout> {
        let (first, step, end) = match command.name {
            "json.mget" => (1, 1, args.len() - 1),
            "mset" => (1, 2, args.len()),
            "ts.madd" => (1, 3, args.len()),
            "msetex" => (
                2,
                2,
                usize::try_from(args.integer(1).ok()?)
                    .ok()?
                    .checked_mul(2)?
                    .checked_add(2)?,
            ),
            _ => (1, 1, args.len()),
        };
        let is_conditional =
            first == 2 && (end..args.len()).any(|at| args.is(at, "nx") || args.is(at, "xx"));
        (end <= args.len() && (end - first).is_multiple_of(step) && !is_conditional)
            .then_some(KeyLayout { first, step, end })
    }

    pub(crate) fn positions(self) -> impl Iterator<Item = usize> {
        (self.first..self.end).step_by(self.step)
    }

    fn spans_slots(self, args: Args<'_>) -> bool {
        let mut slots = self.positions().map(|at| Slot::of(args.at(at)));
        slots
            .next()
            .is_some_and(|first| slots.any(|slot| slot != first))
    }
}
