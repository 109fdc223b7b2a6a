//! Decides whether a client's request runs now, waits or fails, and whether the node may write on its own.
//!
//! ACL rules are checked again for each command that EXEC or a script runs, and when a blocked command resumes. Commands
//! from a primary, the AOF or the node itself are not checked: they were admitted where they first ran.

use std::sync::Arc;

use almandine_acl::{Access, Context};
use almandine_catalog::{Args, Cause, CommandError, CommandId, Flags, Traits, index};
use almandine_cluster::planted::Bug;
use almandine_journal::replication::Upstream;
use almandine_token::Check;

use super::busy_keys::{
    may_have_busy_keys, must_wait_for_expiry, must_wait_for_keys, writes_indexed_key,
};
use super::consistency::{ReadBarrier, check_read_barrier};
use super::memory_checks::{check_database_memory, check_node_memory};
use super::missing_data::{check_first_copy, check_missing_data};
use super::missing_nodes::name_missing_nodes;
use super::own_writes::Writer::{
    self, ActiveExpiry, DropIndex, Eviction, FailoverGetAck, GetAck, Indexes, LazyExpiry,
    Libraries, Migration, Ping, Scripts, SiteMarker, SiteSeal, UrgentTrim,
};
use super::routing::admit_slots;
use crate::clients::pause::Purpose;
use crate::clients::reply_limit::client_memory_limit;
use crate::clients::restore::RestoreLock;
use crate::clients::session::{ReplyMode, Session, TrackingMode};
use crate::commands::server::guard_debug;
use crate::commands::{Command, settings};
use crate::execution::memory::eviction::ignores_maxmemory;
use crate::execution::requests::forwarded::check_forwarded;
use crate::execution::{Core, Engine};
use crate::node::effects::Effect;
use crate::node::login::Presented;
use crate::scripting::busy_text;

pub(in crate::execution) const NO_REPLICAS: CommandError =
    CommandError::new("NOREPLICAS Not enough good replicas to write.").because(Cause::NoReplicas);

/// Why a request does not run now.
pub(in crate::execution) enum Refusal {
    Error(CommandError),
    Wait,
    /// It waits for the session's token check.
    Verifying,
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        Refusal::Error(error)
    }
}

pub(in crate::execution) type Verdict = Result<(), Refusal>;

/// A request, and the engine that is asked to run it.
pub(in crate::execution) struct Request<'a> {
    pub(in crate::execution) engine: &'a mut Engine,
    pub(in crate::execution) id: CommandId,
    pub(in crate::execution) command: &'static Command,
    pub(in crate::execution) args: Args<'a>,
    pub(in crate::execution) session: &'a mut Session,
}

/// Which key commands may run in a round while a restriction applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::execution) enum Rounds {
    Off,
    /// The check refuses only writes.
    Reads,
    /// The round makes an equivalent check.
    All,
}

const fn writers(list: &[Writer]) -> u16 {
    match list {
        [] => 0,
        [first, rest @ ..] => (1 << *first as u8) | writers(rest),
    }
}

/// A condition of the node and the session under which requests need more than their handler.
struct Restriction {
    node: fn(&Core) -> bool,
    /// A condition on a component outside the core. Only requests check it.
    engine: fn(&Engine) -> bool,
    /// Replaces `node` in a row that restricts no request.
    own: Option<fn(&Core) -> bool>,
    /// A bit for each [`Writer`] that must wait.
    stops: u16,
    session: fn(&Session) -> bool,
    check: fn(&mut Request<'_>) -> Verdict,
    rounds: Rounds,
}

/// Defines [`TABLE`] and [`Row`], and evaluates the conditions without a loop or an indirect call.
macro_rules! restrictions {
    ($($name:ident { $($field:ident: $value:expr),+ $(,)? })+) => {
        /// The rows of [`TABLE`].
        #[derive(Debug, Clone, Copy)]
        pub(in crate::execution) enum Row {
            $($name),+
        }

        const DEFAULT: Restriction = Restriction {
            node: |_| true,
            engine: |_| true,
            own: None,
            stops: 0,
            session: |_| true,
            check: |_| Ok(()),
            rounds: Rounds::Off,
        };
        const TABLE: &[Restriction] = &[$(Restriction { $($field: $value),+, ..DEFAULT }),+];

        #[inline(always)]
        fn select(applies: impl Fn(&Restriction) -> bool) -> Restrictions {
            Restrictions($((u64::from(applies(&TABLE[Row::$name as usize])) << Row::$name as u8))|+)
        }
    };
}

// The checks run in this order, which is that of Redis.
restrictions! {
    Unauthenticated { session: |it| it.login.access() == Access::None, check: check_authentication }
    InTransaction { session: |it| it.transaction.is_some(), check: check_queueable }
    LimitedUser { session: |it| it.login.access() == Access::Limited, check: check_acl, rounds: Rounds::All }
    Forwarded { session: |it| it.forwarded.is_some(), check: check_forwarded }
    Slots { node: |core| core.cluster.is_cluster(), session: |it| it.forwarded.is_none(), check: check_slots, rounds: Rounds::All }
    // It precedes `Memory`, so that a database at its limit evicts no other's keys. No round runs in such a database.
    DatabaseMemory { node: |core| !core.params.database_maxmemory.is_empty(), check: check_database_memory, rounds: Rounds::All }
    Memory { node: |core| core.params.maxmemory > 0, check: check_node_memory, rounds: Rounds::All }
    DiskError {
        node: |core| core.node.write_error().is_some(),
        check: check_disk,
        rounds: Rounds::Reads,
        stops: writers(&[Scripts]),
    }
    Redirects {
        node: |core| core.role.is_replica(),
        session: |it| it.follows_redirects && !it.is_readonly,
        check: |it| redirect(it, Flags::READONLY),
    }
    Role { node: |core| core.role.limits_writes(), check: check_role, rounds: Rounds::Reads }
    Subscriber { session: |it| it.subscriptions > 0, check: check_subscriber }
    LinkDown {
        node: |core| core.role.is_link_down(),
        check: |it| Ok(check_stale_data(&it.engine.core, it.command, it.args, it.session)?),
    }
    NoFirstCopy { node: |core| core.cluster.cluster_view().is_some_and(|view| view.awaits_first_copy()), check: check_first_copy }
    Busy { node: |core| core.scripting.running.is_some() || core.has_suspended_script(), check: check_busy }
    Loading {
        node: |core| !core.is_serving(),
        check: check_loading,
        stops: writers(&[ActiveExpiry, Eviction, Scripts, Libraries, Indexes, Migration, UrgentTrim, SiteMarker]),
    }
    Restore {
        node: |core| core.registries.restore.is_held(),
        check: check_restore,
        stops: writers(&[LazyExpiry, Migration]),
    }
    Barrier { node: |core| core.consistency.barrier.is_some_and(|it| it != ReadBarrier::GroupReplica), check: check_barrier }
    GroupReplica {
        node: |core| core.consistency.barrier == Some(ReadBarrier::GroupReplica),
        session: |it| !it.is_readonly && (it.follows_redirects || it.has_seen_primary),
        check: check_barrier,
    }
    MissingData { node: |core| core.consistency.missing_data.is_some(), check: check_missing_data }

    // A request waits only if it would otherwise succeed.
    Pause {
        node: |core| core.node.pause.blocks_writes(core.steady_ms),
        check: await_pause,
        // A planned failover or a shutdown needs the dataset to stay fixed.
        stops: !writers(&[UrgentTrim, SiteSeal, Ping, GetAck, FailoverGetAck]),
    }
    MemoryWait {
        node: |core| core.params.maxmemory > 0,
        check: |it| wait_if(std::mem::take(&mut it.engine.eviction.delays_request)),
        rounds: Rounds::All,
    }
    Migrating { engine: |engine| engine.slot_transfers.is_running(), check: await_migration }
    BusyKeys {
        node: |core| may_have_busy_keys(core),
        check: |it| wait_if(must_wait_for_keys(&mut it.engine.core, it.command, it.args, it.session)),
    }
    MassExpiry {
        engine: |engine| engine.expiry.may_delay_requests(&engine.core),
        check: |it| wait_if(must_wait_for_expiry(&mut it.engine.core, it.command, it.args, it.session)),
    }
    IndexQueue {
        node: |core| core.registries.search.indexes.queued().should_delay_writes(),
        check: |it| wait_if(writes_indexed_key(&mut it.engine.core, it.command, it.args, it.session)),
        rounds: Rounds::Reads,
    }
    RelayFull { node: |core| is_relay_full(core), check: await_relay, rounds: Rounds::Reads }
    Tokens { node: |core| core.params.accepts_tokens(), check: await_token, rounds: Rounds::All }

    // Only the command thread implements these.
    SerialNode { node: |core| core.role.is_fenced() || core.has_monitors() || !core.registries.local_ttls.is_empty() }
    SerialReplies { session: |it| it.tracking != TrackingMode::Off || it.replies != ReplyMode::On || it.large_request.is_some() }
    SerialSession { session: |it| it.is_asking || it.no_touch || it.shows_multi || it.closing }
    AuditedData { node: |core| core.node.audit.policy.records_data() }
    EncodesAllValues { node: |core| core.encodes_all_values }
    ColdReads { session: |it| !it.cold_reads.is_empty() || it.parts.is_used() }
    // A round cannot stop a batch to send its replies.
    OutputLimit { node: |core| core.params.client_output_buffer_limit.normal.hard > 0 }
    ClientMemory { node: |core| client_memory_limit(&core.params).is_some(), session: |it| it.no_evict || it.client.is_evicted() }

    // These apply only to the node's own writes.
    Replica { own: Some(|core| core.role.is_replica()), stops: !writers(&[ActiveExpiry, Eviction, DropIndex]) }
    // A replica waits for its primary to delete the keys that came from there.
    NoLocalTtls {
        own: Some(|core| core.role.is_replica() && core.registries.local_ttls.is_empty()),
        stops: writers(&[ActiveExpiry]),
    }
    IgnoredMaxmemory { own: Some(ignores_maxmemory), stops: writers(&[Eviction]) }
    TooFewReplicas { own: Some(|core| core.role.lacks_replicas()), stops: writers(&[Scripts]) }
    // Another node may be the primary. The links stay alive, because this node may also regain its lease.
    NoLease {
        own: Some(|core| core.role.is_primary_without_lease()),
        stops: !writers(&[Eviction, UrgentTrim, Ping, GetAck, FailoverGetAck]),
    }
    NoLeaseToEvict {
        own: Some(|core| core.role.is_primary_without_lease() && !Bug::UnleasedEviction.is_planted()),
        stops: writers(&[Eviction]),
    }
    Switchover { own: Some(is_handing_over), stops: writers(&[Ping, GetAck, FailoverGetAck]) }
    FailingOver { own: Some(|core| core.node.replication.is_failing_over()), stops: writers(&[Ping, GetAck]) }
    // A heartbeat after the final snapshot would put the replicas ahead of it.
    Shutdown { own: Some(|core| core.node.is_shutting_down()), stops: writers(&[Ping]) }
    NoSlots {
        own: Some(|core| core.cluster.cluster_view().is_some_and(|view| !view.serves_keys())),
        stops: writers(&[Scripts]),
    }
    NoSlotsOrStandalone {
        own: Some(|core| core.cluster.cluster_view().is_none_or(|view| !view.serves_keys())),
        stops: writers(&[Libraries, Indexes]),
    }
    SuspendedScript {
        own: Some(|core| core.has_suspended_script()),
        stops: writers(&[ActiveExpiry, Eviction, Scripts, Indexes, Migration, SiteMarker]),
    }
    HiddenData { own: Some(|core| core.consistency.suspends_expiry()), stops: writers(&[LazyExpiry, ActiveExpiry]) }
    RestoreOfAll { own: Some(|core| core.registries.restore.locks_all()), stops: writers(&[ActiveExpiry, Eviction]) }
    RestoreOfDocuments { own: Some(|core| core.registries.restore.locks(0)), stops: writers(&[DropIndex]) }
    ExpiryDisabled { own: Some(|core| !core.node.debug_flags.allows_active_expiry()), stops: writers(&[ActiveExpiry]) }
    Flushed { own: Some(|core| core.node.replication.is_flushed_for_resync()), stops: writers(&[Migration, SiteMarker]) }
    MigrateCommand { own: Some(|core| !core.registries.migrating_keys.is_empty()), stops: writers(&[DropIndex]) }
    OverdueSnapshot { own: Some(|core| core.keyspace.dbs[0].snapshot.is_overdue()), stops: writers(&[DropIndex]) }
}

const _: () = assert!(TABLE.len() <= u64::BITS as usize);

/// A set of entries of the table. It is computed per batch and after each node command, so a pause or a disk error
/// from another thread applies from then on.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::execution) struct Restrictions(u64);

impl Restrictions {
    /// Returns those that may apply to some session.
    pub(in crate::execution) fn of_node(engine: &Engine) -> Self {
        select(
            #[inline(always)]
            |row| row.own.is_none() && (row.node)(&engine.core) && (row.engine)(engine),
        )
    }

    /// Returns those that stop `writer`. Only the rows that name it are evaluated.
    #[inline(always)]
    pub(in crate::execution) fn of_writer(writer: Writer, core: &Core) -> Self {
        select(
            #[inline(always)]
            |row| row.stops & (1 << writer as u8) != 0 && row.own.unwrap_or(row.node)(core),
        )
    }

    #[inline]
    pub(in crate::execution) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(in crate::execution) fn contains(self, row: Row) -> bool {
        self.0 & (1 << row as u8) != 0
    }

    pub(in crate::execution) fn for_session(self, session: &Session) -> Self {
        Restrictions(
            self.0
                & select(
                    #[inline(always)]
                    |it| (it.session)(session),
                )
                .0,
        )
    }

    /// Returns what the strictest of them allows.
    #[inline]
    pub(in crate::execution) fn rounds(self) -> Rounds {
        let has = |rounds| self.0 & select(|it| it.rounds == rounds).0 != 0;
        match (has(Rounds::Off), has(Rounds::Reads)) {
            (true, _) => Rounds::Off,
            (false, true) => Rounds::Reads,
            (false, false) => Rounds::All,
        }
    }
}

impl Request<'_> {
    /// Returns the refusal of the first check that fails.
    #[inline(always)]
    pub(in crate::execution) fn admit(self) -> Verdict {
        index::check_arity(self.command, self.args.len())?;
        if self.command.flags.contains(Flags::ADMIN) {
            guard_debug(self.command, self.session, &self.engine.core.params)?;
        }
        let mut bits = self.engine.restrictions.0;
        if bits != 0 {
            // A call of that check would make every request a twentieth slower.
            let row = 1 << Row::DatabaseMemory as u8;
            if bits & row != 0 && self.has_room_in_database() {
                bits &= !row;
            }
            let request = &mut Request { ..self };
            while bits != 0 {
                if let Err(refusal) = (TABLE[bits.trailing_zeros() as usize].check)(request) {
                    return Err(name_missing_nodes(refusal, &request.engine.core));
                }
                bits &= bits - 1;
            }
        }
        Ok(())
    }

    /// A transaction may have selected another database.
    #[inline(always)]
    fn has_room_in_database(&self) -> bool {
        let dbs = &self.engine.core.keyspace.dbs;
        self.session.transaction.is_none() && dbs[self.session.db].is_surely_within_limit()
    }

    #[inline]
    pub(in crate::execution) fn has_any_flag(&self, flags: Flags) -> bool {
        let scripting = &self.engine.core.scripting;
        scripting.has_any_flag(self.command, self.args, self.session, flags)
    }
}

fn wait_if(waits: bool) -> Verdict {
    if waits { Err(Refusal::Wait) } else { Ok(()) }
}

fn fail_if(fails: bool, text: &'static str) -> Verdict {
    if fails {
        return Err(CommandError::new(text).into());
    }
    Ok(())
}

fn check_authentication(it: &mut Request<'_>) -> Verdict {
    let is_direct = it.session.forwarded.is_none() && it.session.transaction.is_none();
    let topology = it.engine.core.cluster.topology().filter(|_| is_direct);
    let needs_auth = !it.command.flags.contains(Flags::NO_AUTH)
        && settings::password::repeated(it.command.name, it.args, topology).is_none();
    fail_if(needs_auth, "NOAUTH Authentication required.")
}

fn check_queueable(it: &mut Request<'_>) -> Verdict {
    let fails = it.session.transaction.is_some() && it.command.flags.contains(Flags::NO_MULTI);
    fail_if(fails, "ERR Command not allowed inside a transaction")
}

fn check_acl(it: &mut Request<'_>) -> Verdict {
    let context = match it.session.transaction {
        Some(_) => Context::Multi,
        None => Context::TopLevel,
    };
    let authorizer = it.engine.core.authorizer();
    let permitted = authorizer.check(it.id, it.args, it.session, context);
    Ok(permitted.map_err(|denial| it.session.login.user().denial_error(denial, it.command))?)
}

fn check_slots(it: &mut Request<'_>) -> Verdict {
    admit_slots(&mut it.engine.core, it.command, it.args, it.session).map_err(Refusal::Error)
}

fn check_disk(it: &mut Request<'_>) -> Verdict {
    let fails = it.has_any_flag(Flags::WRITE) || it.command.traits.contains(Traits::HEALTH_CHECK);
    let reason = it.engine.core.node.write_error().filter(|_| fails);
    reason.map_or(Ok(()), |reason| Err(CommandError::text(reason).into()))
}

/// Redirects requests with one of `flags` from a replica to its primary, as Valkey does after CLIENT CAPA redirect.
fn redirect(it: &Request<'_>, flags: Flags) -> Verdict {
    match it
        .has_any_flag(flags)
        .then(|| redirect_to_primary(&it.engine.core))
    {
        Some(Some(error)) => Err(error.into()),
        _ => Ok(()),
    }
}

fn check_role(it: &mut Request<'_>) -> Verdict {
    if it.session.follows_redirects && it.engine.core.role.is_replica() {
        redirect(it, Flags::WRITE)?;
    }
    let checked = check_writable(&mut it.engine.core, it.command, it.args, it.session);
    Ok(checked.inspect_err(|_| close_if_demoted(&it.engine.core, it.session))?)
}

fn check_subscriber(it: &mut Request<'_>) -> Verdict {
    if it.session.is_subscriber() && !it.command.traits.contains(Traits::FOR_SUBSCRIBERS) {
        return Err(index::not_for_subscribers(it.command.name).into());
    }
    Ok(())
}

fn check_busy(it: &mut Request<'_>) -> Verdict {
    let fails = !it.command.flags.contains(Flags::ALLOW_BUSY);
    let running = it.engine.core.scripting.running.as_ref();
    running.map_or(Ok(()), |script| fail_if(fails, busy_text(script.dialect)))
}

fn check_loading(it: &mut Request<'_>) -> Verdict {
    let scripting = &it.engine.core.scripting;
    if scripting.lacks_flag(it.command, it.args, it.session, Flags::LOADING) {
        return Err(CommandError::LOADING.into());
    }
    Ok(())
}

fn check_restore(it: &mut Request<'_>) -> Verdict {
    let is_replay = it.session.restore.is_some() && it.command.name == "backup|replay";
    let may_write = it.has_any_flag(Flags::WRITE | Flags::MAY_REPLICATE | Flags::SCRIPT_RUNNER)
        && !it.command.flags.contains(Flags::PUBSUB);
    let lock = &it.engine.core.registries.restore;
    if may_write && !is_replay && lock.is_reached_by(it.command, it.args, it.session.db) {
        return Err(RestoreLock::ERROR.into());
    }
    Ok(())
}

fn check_barrier(it: &mut Request<'_>) -> Verdict {
    if let Some(barrier) = it.engine.core.consistency.barrier {
        check_read_barrier(&it.engine.core, barrier, it.command, it.args, it.session)?;
    }
    Ok(())
}

fn await_pause(it: &mut Request<'_>) -> Verdict {
    let core = &it.engine.core;
    wait_if(core.node.pause.blocks(core.steady_ms, || {
        it.has_any_flag(Flags::WRITE | Flags::MAY_REPLICATE)
            || settings::changes_library(it.command, it.args)
    }))
}

fn await_migration(it: &mut Request<'_>) -> Verdict {
    let (transfers, core) = (&it.engine.slot_transfers, &it.engine.core);
    wait_if(transfers.waits_for_migration(core, it.command, it.args, it.session))
}

/// Whether writes are paused so that another member or site can be promoted at the current offset. A standalone node's
/// FAILOVER uses the same pause, but first adds a GETACK to the stream.
fn is_handing_over(core: &Core) -> bool {
    let is_paused = |purpose| core.node.pause.is_active(purpose, core.steady_ms);
    (is_paused(Purpose::Failover) && !core.node.replication.is_failing_over())
        || is_paused(Purpose::SiteSwitch)
        || is_paused(Purpose::SiteCheck)
}

/// Whether the pub/sub queues to other nodes are full.
#[inline]
fn is_relay_full(core: &Core) -> bool {
    let cluster = core.node.cluster.as_ref();
    core.cluster.is_cluster() && cluster.is_some_and(|it| it.publish_queue.is_full())
}

/// Delays a request that could publish. Scripts wait only if their client has published before.
fn await_relay(it: &mut Request<'_>) -> Verdict {
    let publishes = it.session.has_published || it.command.flags.contains(Flags::PUBSUB);
    wait_if(publishes && it.has_any_flag(Flags::MAY_REPLICATE | Flags::SCRIPT_RUNNER))
}

/// Has the token of a login verified on another thread.
fn await_token(it: &mut Request<'_>) -> Verdict {
    if !it.command.flags.contains(Flags::NO_AUTH) || it.session.transaction.is_some() {
        return Ok(());
    }
    let core = &it.engine.core;
    let presented = Presented::in_request(it.command.name, it.args);
    let Some(token) = presented
        .filter(|it| it.is_token(&core.params))
        .map(|it| it.password)
    else {
        return Ok(());
    };
    let pending = &mut it.session.token_check;
    pending.take_if(|check| check.token() != token);
    let check = pending.get_or_insert_with(|| {
        let check = Check::new(token);
        if !core
            .node
            .effects
            .emit(Effect::VerifyToken(Arc::downgrade(&check)))
        {
            check.finish(Err(almandine_token::Refused::of_stranger(
                almandine_token::Refusal::UnknownKey,
            )));
        }
        check
    });
    check.verdict().map(drop).ok_or(Refusal::Verifying)
}

/// Closes the connection after rejecting a write, if the client still treats this demoted node, outside cluster
/// mode, as the primary. Some libraries, such as ioredis, look for the new primary only when their connection
/// closes.
#[cold]
fn close_if_demoted(core: &Core, session: &mut Session) {
    let is_replaced = core.role.is_replica()
        && core
            .cluster
            .cluster_view()
            .is_some_and(|view| view.primary().is_some());
    session.closing |= is_replaced
        && !core.cluster.is_cluster()
        && session.last_write_offset > 0
        && session.client.profile().directs_switchover_until_ms < core.keyspace.now_ms
        && session.transaction.is_none();
}

/// Returns the REDIRECT error that names this replica's primary, if that is known.
pub(super) fn redirect_to_primary(core: &Core) -> Option<CommandError> {
    match &core.node.replication.upstream() {
        Some(primary) if primary.host != Upstream::UNKNOWN => {
            Some(Cause::Redirect.error(format!("{}:{}", primary.host, primary.port)))
        }
        _ => None,
    }
}

/// Rejects writes on a read-only replica, and on a primary that has too few replicas or no lease.
#[cold]
pub(in crate::execution) fn check_writable(
    core: &mut Core,
    command: &'static Command,
    args: Args<'_>,
    session: &Session,
) -> Result<(), CommandError> {
    let writes = core
        .scripting
        .has_any_flag(command, args, session, Flags::WRITE);
    if !writes {
        return Ok(());
    }
    if core.role.lacks_replicas() {
        return Err(NO_REPLICAS);
    }
    if core.role.is_read_only() || core.role.rejects_writes() {
        return Err(super::consistency::read_only_error(core));
    }
    Ok(())
}

/// Enforces `replica-serve-stale-data no` while the link to the primary is down.
#[cold]
pub(in crate::execution) fn check_stale_data(
    core: &Core,
    command: &'static Command,
    args: Args<'_>,
    session: &Session,
) -> Result<(), CommandError> {
    if core.params.replica_serve_stale_data
        || !core
            .scripting
            .lacks_flag(command, args, session, Flags::STALE)
    {
        return Ok(());
    }
    Err(Cause::MasterDown
        .error("Link with MASTER is down and replica-serve-stale-data is set to 'no'."))
}
