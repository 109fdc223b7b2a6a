//! Decides what may take part in a round.
//!
//! These rules accept only requests that `admission.rs` would certainly admit. They never reject one: anything in doubt
//! takes the ordinary path, which produces the error, the redirect or the wait.

use almandine_catalog::databases::DatabaseSpec;
use almandine_catalog::params::{Params, Policy};
use almandine_catalog::{Flags, Group, Traits, keys};
use almandine_cluster::slot::Slot;
use almandine_cluster::view::{self, Presence, Routing};
use almandine_storage::{AwaitedKeys, Db, KeyHasher};

use crate::clients::session::{ReplyMode, Session, TrackingMode};
use crate::commands::{Command, Run, table};
use crate::shard::Shard;
use crate::shard::authorizer::Authorizer;
use crate::shard::consistency::ReadBarrier;
use crate::shard::eviction::TOLERANCE_DIVISOR;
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
        const EXCLUDED: Flags = Flags::BLOCKING
            .union(Flags::PUBSUB)
            .union(Flags::ADMIN)
            .union(Flags::SCRIPT_RUNNER);
        let (flags, traits) = (command.flags, command.traits);
        let needs_only_keys = matches!(command.run, Run::Keyspace(_))
            && keys::has_keys(command)
            && command.databases == DatabaseSpec::Selected
            && !flags.intersects(EXCLUDED)
            && !traits.contains(Traits::HAS_NON_KEY_EFFECTS);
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
    pub(super) awaited: AwaitedKeys<'a>,
    pub(super) authorizer: Authorizer<'a>,
    pub(super) meter: &'a Meter,
    pub(super) allows_writes: bool,
    /// The bytes that the requests of one router may add, or `None` without `maxmemory`.
    pub(super) growth_max: Option<usize>,
    /// The bytes that the round may evict at its end.
    pub(super) eviction_max: usize,
    pub(super) is_durable_primary: bool,
    db: usize,
    routing: Option<&'a Routing>,
    is_replica: bool,
    has_barrier: bool,
}

impl Rules<'_> {
    pub(super) fn allows_session(&self, session: &Session) -> bool {
        let expects_primary =
            session.follows_redirects || (self.has_barrier && session.has_seen_primary);
        session.db == self.db
            && session.login.is_authenticated()
            && session.transaction.is_none()
            && session.subscriptions == 0
            && session.tracking == TrackingMode::Off
            && session.replies == ReplyMode::On
            && session.large_request.is_none()
            && !(session.is_asking || session.no_touch || session.shows_multi || session.closing)
            && (!self.is_replica || session.is_readonly || !expects_primary)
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

/// Returns the number of keys that the eviction policy chooses from.
pub(super) fn evictable_keys(db: &Db, params: &Params) -> usize {
    match params.maxmemory_policy {
        Policy::NoEviction => 0,
        policy if policy.only_volatile() => db.expires(),
        _ => db.visible_len(),
    }
}

impl Shard {
    /// Whether no node-wide state can reject, delay or observe an ordinary read.
    pub(super) fn allows_rounds(&self) -> bool {
        self.is_serving()
            && self.scripting.running.is_none()
            && !self.has_suspended_script()
            && !self.cluster.is_fenced
            && !self.role.is_link_down()
            && matches!(self.consistency.barrier, None | Some(ReadBarrier::GroupReplica))
            && !self.node.pause.suspends_expiry(self.now_ms)
            && self.snapshot.is_none()
            && !self.may_have_busy_keys()
            && !self.slot_transfers.is_running()
            && self.registries.outgoing.monitors.is_empty()
            && self.registries.local_ttls.is_empty()
            // A round cannot stop a batch whose replies have reached the limit.
            && self.params.client_output_buffer_limit.normal.hard == 0
    }

    pub(super) fn round_rules(&self, db: usize, partitions: usize) -> Rules<'_> {
        static CLASSES: std::sync::LazyLock<Box<[Option<Class>]>> =
            std::sync::LazyLock::new(|| {
                table::index()
                    .ids()
                    .map(|id| Class::of(table::entry(id)))
                    .collect()
            });
        let replicas = self.node.replication.replica_count();
        let allows_writes = !self.role.limits_writes()
            && self.node.write_error().is_none()
            && (replicas == 0 || self.node.journal.readers_within(REPLICA_LAG_MAX) >= replicas);
        let limit = self.params.maxmemory as usize;
        let eviction_max =
            match limit > 0 && allows_writes && self.may_evict_in_partitions(db, partitions) {
                true => limit / TOLERANCE_DIVISOR,
                false => 0,
            };
        Rules {
            partitions,
            classes: &CLASSES,
            hasher: self.dbs[db].hasher(),
            awaited: self.dbs[db].awaited_keys(),
            authorizer: self.authorizer(),
            meter: &self.stats.meter,
            allows_writes,
            growth_max: (limit > 0).then(|| {
                limit
                    .saturating_add(eviction_max)
                    .saturating_sub(self.counted_memory())
                    / partitions
            }),
            eviction_max,
            is_durable_primary: self.consistency.is_durable_primary,
            db,
            routing: self.cluster.cluster_mode_view().map(|view| &view.routing),
            is_replica: self.role.is_replica(),
            has_barrier: self.consistency.barrier.is_some(),
        }
    }

    /// Whether `db` has all eviction candidates, and enough of them.
    fn may_evict_in_partitions(&self, db: usize, partitions: usize) -> bool {
        let count = |db| evictable_keys(db, &self.params);
        let candidates = count(&self.dbs[db]);
        candidates >= partitions * CANDIDATES_MIN + self.dbs[db].no_evict_count()
            && self.dbs.iter().map(count).sum::<usize>() == candidates
            && self.node.lazyfree.counts().0 == 0
    }
}
