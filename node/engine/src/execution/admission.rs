//! Decides whether a client's request runs now, waits or fails, and whether the node may write on its own.
//!
//! ACL rules are checked again for each command that EXEC or a script runs, and when a blocked command resumes. Commands
//! from a primary, the AOF or the node itself are not checked: they were admitted where they first ran.

use almandine_acl::{Access, Context};
use almandine_catalog::{Args, Cause, CommandError, CommandId, Flags, Traits, index};

use self::Writer::{ActiveExpiry, DropIndex, Indexes, LazyExpiry, Libraries, Migration, Scripts};
use super::busy_keys::{
    may_have_busy_keys, must_wait_for_expiry, must_wait_for_keys, writes_indexed_key,
};
use super::consistency::{ReadBarrier, check_read_barrier};
use super::eviction::EvictionProgress;
use super::forwarded::check_forwarded;
use super::routing::admit_slots;
use super::{Core, Engine};
use crate::clients::reply_limit::client_memory_limit;
use crate::clients::restore::RestoreLock;
use crate::clients::session::{ReplyMode, Session, TrackingMode};
use crate::commands::server::guard_debug;
use crate::commands::{Command, settings};
use crate::replication::Upstream;
use crate::scripting::busy_text;

pub(super) const NO_REPLICAS: CommandError =
    CommandError::new("NOREPLICAS Not enough good replicas to write.").because(Cause::NoReplicas);

/// Why a request does not run now.
pub(super) enum Refusal {
    Error(CommandError),
    Wait,
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        Refusal::Error(error)
    }
}

type Verdict = Result<(), Refusal>;

/// A request, and the engine that is asked to run it.
pub(super) struct Request<'a> {
    pub(super) engine: &'a mut Engine,
    pub(super) id: CommandId,
    pub(super) command: &'static Command,
    pub(super) args: Args<'a>,
    pub(super) session: &'a mut Session,
}

/// Which key commands may run in a round while a restriction applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rounds {
    Off,
    /// The check refuses only writes.
    Reads,
    /// The round makes an equivalent check.
    All,
}

/// A source of writes that no admitted request covers.
#[derive(Debug, Clone, Copy)]
pub(super) enum Writer {
    /// Removes the expired keys that a read finds.
    LazyExpiry,
    ActiveExpiry,
    Eviction,
    /// Journals the kept scripts.
    Scripts,
    /// Applies cluster-wide function libraries.
    Libraries,
    /// Journals a member's index definitions.
    Indexes,
    /// Imports and deletes the keys of migrating slots.
    Migration,
    /// Deletes documents for FT.DROPINDEX DD. It has a client, so the role and disk errors fail it instead.
    DropIndex,
}

impl Writer {
    /// Whether no restriction stops this writer. Only the rows that name it are evaluated.
    #[inline(always)]
    pub(super) fn may_write(self, core: &Core) -> bool {
        let stopping = select(
            #[inline(always)]
            |row| row.stops & (1 << self as u8) != 0 && row.own.unwrap_or(row.node)(core),
        );
        stopping.0 == 0
    }
}

/// A pause stops them all, because a planned failover or a shutdown needs the replication offset to stay fixed.
const ALL_WRITERS: u8 = u8::MAX;

const fn writers(list: &[Writer]) -> u8 {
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
    stops: u8,
    session: fn(&Session) -> bool,
    check: fn(&mut Request<'_>) -> Verdict,
    rounds: Rounds,
}

/// Defines [`TABLE`], and evaluates its conditions without a loop or an indirect call.
macro_rules! restrictions {
    ($({ $($field:ident: $value:expr),+ $(,)? })+) => {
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
            let (mut bits, mut at) = (0, 0);
            $(
                let _ = stringify!($($field)+);
                bits |= u64::from(applies(&TABLE[at])) << at;
                at += 1;
            )+
            debug_assert_eq!(at, TABLE.len());
            Restrictions(bits)
        }
    };
}

// The checks run in this order, which is that of Redis.
restrictions! {
    { session: |it| it.login.access() == Access::None, check: check_authentication }
    { session: |it| it.transaction.is_some(), check: check_queueable }
    { session: |it| it.login.access() == Access::Limited, check: check_acl, rounds: Rounds::All }
    { session: |it| it.forwarded.is_some(), check: check_forwarded }
    { node: |core| core.cluster.is_cluster(), session: |it| it.forwarded.is_none(), check: check_slots, rounds: Rounds::All }
    { node: |core| core.params.maxmemory > 0, check: check_memory, rounds: Rounds::All }
    {
        node: |core| core.node.write_error().is_some(),
        check: check_disk,
        rounds: Rounds::Reads,
        stops: writers(&[Scripts]),
    }
    {
        node: |core| core.role.is_replica(),
        session: |it| it.follows_redirects && !it.is_readonly,
        check: |it| redirect(it, Flags::READONLY),
    }
    { node: |core| core.role.limits_writes(), check: check_role, rounds: Rounds::Reads }
    { session: |it| it.subscriptions > 0, check: check_subscriber }
    {
        node: |core| core.role.is_link_down(),
        check: |it| Ok(check_stale_data(&it.engine.core, it.command, it.args, it.session)?),
    }
    { node: |core| core.cluster.cluster_view().is_some_and(|view| view.awaits_first_copy()), check: check_first_copy }
    { node: |core| core.scripting.running.is_some() || core.has_suspended_script(), check: check_busy }
    {
        node: |core| !core.is_serving(),
        check: check_loading,
        stops: writers(&[ActiveExpiry, Scripts, Libraries, Indexes, Migration]),
    }
    {
        node: |core| core.registries.restore.is_held(),
        check: check_restore,
        stops: writers(&[LazyExpiry, ActiveExpiry, DropIndex]),
    }
    { node: |core| core.consistency.barrier.is_some_and(|it| it != ReadBarrier::GroupReplica), check: check_barrier }
    {
        node: |core| core.consistency.barrier == Some(ReadBarrier::GroupReplica),
        session: |it| !it.is_readonly && (it.follows_redirects || it.has_seen_primary),
        check: check_barrier,
    }

    // A request waits only if it would otherwise succeed.
    { node: |core| core.node.pause.blocks_writes(core.keyspace.now_ms), check: await_pause, stops: ALL_WRITERS }
    {
        node: |core| core.params.maxmemory > 0,
        check: |it| wait_if(std::mem::take(&mut it.engine.eviction.delays_request)),
        rounds: Rounds::All,
    }
    { engine: |engine| engine.slot_transfers.is_running(), check: await_migration }
    {
        node: |core| may_have_busy_keys(core),
        check: |it| wait_if(must_wait_for_keys(&mut it.engine.core, it.command, it.args, it.session)),
    }
    {
        engine: |engine| engine.expiry.may_delay_requests(&engine.core),
        check: |it| wait_if(must_wait_for_expiry(&mut it.engine.core, it.command, it.args, it.session)),
    }
    {
        node: |core| core.registries.search.indexes.queued().should_delay_writes(),
        check: |it| wait_if(writes_indexed_key(&mut it.engine.core, it.command, it.args, it.session)),
        rounds: Rounds::Reads,
    }
    { node: |core| is_relay_full(core), check: await_relay, rounds: Rounds::Reads }

    // Only the command thread implements these.
    { node: |core| core.role.is_fenced() || core.has_monitors() || !core.registries.local_ttls.is_empty() }
    { session: |it| it.tracking != TrackingMode::Off || it.replies != ReplyMode::On || it.large_request.is_some() }
    { session: |it| it.is_asking || it.no_touch || it.shows_multi || it.closing }
    { node: |core| core.params.tier_spill_all }
    { session: |it| !it.cold_reads.is_empty() || it.parts.is_used() }
    // A round cannot stop a batch to send its replies.
    { node: |core| core.params.client_output_buffer_limit.normal.hard > 0 }
    { node: |core| client_memory_limit(&core.params).is_some(), session: |it| it.no_evict || it.client.is_evicted() }

    // These apply only to the node's own writes.
    { own: Some(|core| core.role.is_replica()), stops: writers(&[LazyExpiry, Scripts, Libraries, Indexes, Migration]) }
    // A replica waits for its primary to delete the keys that came from there.
    {
        own: Some(|core| core.role.is_replica() && core.registries.local_ttls.is_empty()),
        stops: writers(&[ActiveExpiry]),
    }
    { own: Some(|core| core.role.lacks_replicas()), stops: writers(&[Scripts]) }
    { own: Some(|core| core.role.lacks_lease()), stops: writers(&[Scripts, Libraries, Indexes]) }
    {
        own: Some(|core| core.cluster.cluster_view().is_some_and(|view| !view.serves_keys())),
        stops: writers(&[Scripts]),
    }
    {
        own: Some(|core| core.cluster.cluster_view().is_none_or(|view| !view.serves_keys())),
        stops: writers(&[Libraries, Indexes]),
    }
    { own: Some(|core| core.has_suspended_script()), stops: writers(&[ActiveExpiry, Scripts, Indexes, Migration]) }
    { own: Some(|core| core.consistency.suspends_expiry()), stops: writers(&[LazyExpiry, ActiveExpiry]) }
    { own: Some(|core| !core.node.debug_flags.allows_active_expiry()), stops: writers(&[ActiveExpiry]) }
    { own: Some(|core| core.node.replication.is_flushed_for_resync()), stops: writers(&[Migration]) }
    { own: Some(|core| !core.registries.migrating_keys.is_empty()), stops: writers(&[DropIndex]) }
    { own: Some(|core| core.keyspace.dbs[0].snapshot.is_overdue()), stops: writers(&[DropIndex]) }
}

const _: () = assert!(TABLE.len() <= u64::BITS as usize);

/// A set of entries of the table. It is computed per batch and after each node command, so a pause or a disk error
/// from another thread applies from then on.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Restrictions(u64);

impl Restrictions {
    /// Returns those that may apply to some session.
    pub(super) fn of_node(engine: &Engine) -> Self {
        select(
            #[inline(always)]
            |row| row.own.is_none() && (row.node)(&engine.core) && (row.engine)(engine),
        )
    }

    pub(super) fn for_session(self, session: &Session) -> Self {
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
    pub(super) fn rounds(self) -> Rounds {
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
    pub(super) fn admit(self) -> Verdict {
        index::check_arity(self.command, self.args.len())?;
        if self.command.flags.contains(Flags::ADMIN) {
            guard_debug(self.command, self.session, &self.engine.core.params)?;
        }
        let mut bits = self.engine.restrictions.0;
        if bits != 0 {
            let request = &mut Request { ..self };
            while bits != 0 {
                (TABLE[bits.trailing_zeros() as usize].check)(request)?;
                bits &= bits - 1;
            }
        }
        Ok(())
    }

    #[inline]
    fn has_any_flag(&self, flags: Flags) -> bool {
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
    let needs_auth = !it.command.flags.contains(Flags::NO_AUTH);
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

/// Evicts keys for a command that may allocate, and rejects it if nothing can be evicted.
fn check_memory(it: &mut Request<'_>) -> Verdict {
    let (allocates, args) = (it.has_any_flag(Flags::DENYOOM), it.args);
    let Engine { core, eviction, .. } = it.engine;
    eviction.delays_request = false;
    let bytes = || args.from(0).map(<[u8]>::len).sum();
    let fails = allocates && eviction.evict_for_request(core, bytes) == EvictionProgress::Exhausted;
    fail_if(
        fails,
        "OOM command not allowed when used memory > 'maxmemory'.",
    )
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

fn check_first_copy(it: &mut Request<'_>) -> Verdict {
    if it.has_any_flag(Flags::READONLY | Flags::SCRIPT_RUNNER) {
        return Err(Cause::Loading
            .error("This standby has no copy of the active site yet")
            .into());
    }
    Ok(())
}

fn check_restore(it: &mut Request<'_>) -> Verdict {
    let is_replay = it.session.restore.is_some() && it.command.name == "backup|replay";
    let may_write = it.has_any_flag(Flags::WRITE | Flags::MAY_REPLICATE | Flags::SCRIPT_RUNNER)
        && !it.command.flags.contains(Flags::PUBSUB);
    if may_write && !is_replay {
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
    wait_if(core.node.pause.blocks(core.keyspace.now_ms, || {
        it.has_any_flag(Flags::WRITE | Flags::MAY_REPLICATE)
            || settings::changes_library(it.command, it.args)
    }))
}

fn await_migration(it: &mut Request<'_>) -> Verdict {
    let (transfers, core) = (&it.engine.slot_transfers, &it.engine.core);
    wait_if(transfers.waits_for_migration(core, it.command, it.args, it.session))
}

/// Whether the pub/sub queues to other nodes are full.
#[inline]
fn is_relay_full(core: &Core) -> bool {
    let cluster = core.node.cluster.as_ref();
    core.cluster.is_cluster() && cluster.is_some_and(|it| it.relay.is_full())
}

/// Delays a request that could publish. Scripts wait only if their client has published before.
fn await_relay(it: &mut Request<'_>) -> Verdict {
    let publishes = it.session.has_published || it.command.flags.contains(Flags::PUBSUB);
    wait_if(publishes && it.has_any_flag(Flags::MAY_REPLICATE | Flags::SCRIPT_RUNNER))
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
pub(super) fn check_writable(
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
        return Err(CommandError::READ_ONLY);
    }
    Ok(())
}

/// Enforces `replica-serve-stale-data no` while the link to the primary is down.
#[cold]
pub(super) fn check_stale_data(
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
