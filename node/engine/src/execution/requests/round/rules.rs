//! Decides what may take part in a round.
//!
//! These rules never reject a request: anything in doubt takes the ordinary path, which produces the error, the
//! redirect or the wait.

use almandine_catalog::{Flags, Group, Traits, keys};
use almandine_cluster::slot::Slot;
use almandine_cluster::view::{self, Presence, Routing};
use almandine_storage::{ColdKeys, Db, KeyHasher, Waiters};

use crate::clients::session::Session;
use crate::commands::{Command, Run, table};
use crate::execution::Requests;
use crate::execution::checks::admission::{Restrictions, Rounds};
use crate::execution::checks::authorizer::Authorizer;
use crate::execution::checks::own_writes::Writer;
use crate::execution::memory::eviction::TOLERANCE_DIVISOR;
use crate::execution::memory::eviction::counted_memory;
use crate::execution::memory::victim_pool::{all_evictable_keys, evictable_keys};
use crate::execution::{Core, Engine};
use crate::stats::meter::Meter;

/// A replica applies the stream on one thread. While it is further behind than this, writes run on one thread too.
const REPLICA_LAG_MAX: u64 = 4 << 20;
/// With fewer candidates in each partition, evicting from all of them would not resemble the policy.
const CANDIDATES_MIN: usize = 256;

/// How a command takes part in a round.
#[derive(Debug, Clone, Copy)]
pub(super) struct Class {
    pub(super) keys: Keys,
    pub(super) may_write: bool,
    pub(super) growth: Growth,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keys {
    /// The first argument is the only key.
    First,
    /// All keys must be in one partition.
    Together,
    /// Each key can be read in its own partition.
    Separate,
}

/// How much memory a command can add.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Growth {
    None,
    /// About as much as its arguments take.
    Arguments,
    /// Such a handler may check the memory statistics itself, so with `maxmemory` it stays out of rounds.
    Unknown,
}

impl Class {
    /// Returns `None` if the handler needs more than its keys.
    fn of(command: &Command) -> Option<Class> {
        let (flags, traits) = (command.flags, command.traits);
        let needs_only_keys = matches!(command.run, Run::Keyspace(_))
            && keys::has_keys(command)
            && !traits.contains(Traits::FOLLOWS_RULES)
            && !flags.contains(Flags::ADMIN);
        let keys = match command.key_parser {
            _ if command.has_one_key() => Keys::First,
            // Options name further keys, or patterns of keys.
            Some(_) => return None,
            None if traits.contains(Traits::GETS_STRINGS) => Keys::Separate,
            None => Keys::Together,
        };
        let growth = match command.group {
            _ if !flags.contains(Flags::DENYOOM) => Growth::None,
            Group::String
            | Group::Hash
            | Group::List
            | Group::Set
            | Group::SortedSet
            | Group::Stream
                if keys == Keys::First && !traits.contains(Traits::PADS_VALUE) =>
            {
                Growth::Arguments
            }
            _ => Growth::Unknown,
        };
        let may_write = flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE);
        needs_only_keys.then_some(Class {
            keys,
            may_write,
            growth,
        })
    }
}

/// The state that routers read, fixed for one round.
pub(super) struct Rules<'a> {
    pub(super) partitions: usize,
    /// Indexed by command ID.
    pub(super) classes: &'static [Option<Class>],
    pub(super) hasher: KeyHasher,
    awaited: &'a Waiters,
    /// `None` while no key is cold.
    cold: Option<ColdKeys<'a>>,
    pub(super) authorizer: Authorizer<'a>,
    pub(super) meter: &'a Meter,
    restrictions: Restrictions,
    are_replicas_close: bool,
    /// Whether the database has a limit. Its gauge cannot follow the writes of other threads.
    has_limit: bool,
    /// The bytes that the requests of one router may add, or `None` without `maxmemory`.
    pub(super) growth_max: Option<usize>,
    /// The bytes that the round may evict at its end.
    pub(super) eviction_max: usize,
    pub(super) is_durable_primary: bool,
    db: usize,
    routing: Option<&'a Routing>,
    is_replica: bool,
}

impl Rules<'_> {
    /// Prepares [`Rules::needs_command_thread`] for the requests from `first` on.
    #[inline]
    pub(super) fn prefetch(&self, requests: Requests<'_>, first: usize) {
        if let Some(cold) = self.cold
            && first.is_multiple_of(Db::PREFETCH_BATCH)
        {
            cold.prefetch((first..requests.len()).filter_map(|i| requests.args(i).get(1)));
        }
    }

    /// Whether a client is blocked on the key, or it is cold.
    #[inline]
    pub(super) fn needs_command_thread(&self, key: &[u8]) -> bool {
        self.awaited.contains(key) || self.cold.is_some_and(|it| it.contains(key))
    }

    /// Returns which requests of a client may take part.
    pub(super) fn admit(&self, session: &Session) -> Rounds {
        match self.restrictions.for_session(session).rounds() {
            _ if session.db != self.db || self.has_limit => Rounds::Off,
            _ if self.routing.is_some_and(|it| it.is_closed(self.db)) => Rounds::Off,
            Rounds::All if !self.are_replicas_close => Rounds::Reads,
            rounds => rounds,
        }
    }

    /// Whether this node serves the slot of `hash`, whichever of its keys exist.
    #[inline]
    pub(super) fn serves(&self, hash: u64, session: &Session) -> bool {
        let Some(routing) = self.routing else {
            return true;
        };
        let slot = self
            .hasher
            .slot(hash)
            .and_then(|slot| Slot::try_from(slot).ok());
        slot.is_some_and(|slot| {
            let read = view::Call {
                is_readonly: session.is_readonly,
                ..view::Call::default()
            };
            routing.serves(slot)
                || (self.is_replica
                    && !routing.is_migrating_or_importing(slot)
                    && routing.route([slot], read, Presence::default).is_ok())
        })
    }
}

impl Engine {
    pub(super) fn round_rules(&self, db: usize, partitions: usize) -> Rules<'_> {
        static CLASSES: std::sync::LazyLock<Box<[Option<Class>]>> =
            std::sync::LazyLock::new(|| {
                table::index()
                    .ids()
                    .map(|id| Class::of(table::entry(id)))
                    .collect()
            });
        let replicas = self.core.node.replication.replica_count();
        let are_replicas_close =
            replicas == 0 || self.core.node.journal.readers_within(REPLICA_LAG_MAX) >= replicas;
        let limit = self.core.node.memory_limit(&self.core.params) as usize;
        let eviction_max = match limit > 0 && may_evict_in_partitions(&self.core, db, partitions) {
            true => limit / TOLERANCE_DIVISOR,
            false => 0,
        };
        let tier = self.core.node.tier.as_ref();
        // Spilling follows the round.
        let spills = tier.is_some_and(|it| it.store.obstacle().is_none() && !it.is_exhausted());
        let credit = if spills {
            limit / TOLERANCE_DIVISOR
        } else {
            eviction_max
        };
        Rules {
            cold: self
                .core
                .has_cold_values()
                .then(|| self.core.keyspace.dbs[db].tables.cold_keys()),
            partitions,
            classes: &CLASSES,
            hasher: self.core.keyspace.dbs[db].tables.hasher(),
            awaited: &self.core.keyspace.dbs[db].waiters,
            authorizer: self.core.authorizer(),
            meter: &self.core.stats.meter,
            restrictions: Restrictions::of_node(self),
            are_replicas_close,
            has_limit: self.core.keyspace.dbs[db].limit().is_some(),
            growth_max: (limit > 0).then(|| {
                limit
                    .saturating_add(credit)
                    .saturating_sub(counted_memory(&self.core))
                    / partitions
            }),
            eviction_max,
            is_durable_primary: self.core.consistency.is_durable_primary,
            db,
            routing: self
                .core
                .cluster
                .cluster_mode_view()
                .map(|view| &view.routing),
            is_replica: self.core.role.is_replica(),
        }
    }
}

/// Whether `db` has all eviction candidates, and enough of them.
fn may_evict_in_partitions(core: &Core, db: usize, partitions: usize) -> bool {
    let candidates = evictable_keys(&core.keyspace.dbs[db], core.params.policy_of(db));
    !core.has_tier()
        && !core.keyspace.dbs.compresses()
        && Writer::Eviction.may_write(core)
        && candidates >= partitions * CANDIDATES_MIN + core.keyspace.dbs[db].no_evict_count()
        && all_evictable_keys(&core.keyspace.dbs, &core.params) == candidates
        && core.node.lazyfree.counts().0 == 0
}
