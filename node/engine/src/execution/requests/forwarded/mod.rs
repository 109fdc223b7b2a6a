//! Runs the batches that entry nodes forward. They take the ordinary path, with three additions: a refusal that may pass
//! ends the batch instead of becoming a reply, changes to the session are reported, and writes get a receipt.

mod former_users;
mod rules;
mod run;
mod subscribers;
mod transfer;

use std::collections::BTreeMap;
use std::time::Instant;

use almandine_acl::Access;
use almandine_catalog::stream::ping_marker;
use almandine_catalog::{Args, CommandError, Flags, Group, Traits};
use almandine_cluster::id::ShardId;
use almandine_cluster::planted::Bug;
use almandine_cluster::topology::{Shard, Topology};
use almandine_forwarding::policy::{Effects, Policies};
use almandine_forwarding::receipts::{Lookup, Receipts};
use almandine_forwarding::wire::{self, Answer, Batch, End, Mode, Outcome, StreamIds};
use almandine_resources::buffers::{Account, MemoryCharge};
use tracing::info;

use self::former_users::FormerUsers;
pub(in crate::execution) use self::rules::check_forwarded;
use self::run::Run;
use crate::clients::session::Session;
use crate::cluster::publish_queue::gap_notice;
use crate::commands::{Command, table};
use crate::execution::{Core, Engine, Requests, Stop};
use crate::node::Node;

/// A write starts a new batch after this many bytes of replies, which its receipt would have to repeat.
const REPLIES_BEFORE_WRITE_MAX: usize = 16 << 10;
/// How long the subscribers of a Redis or Valkey source have to arrive after the switch.
const SWITCH_MESSAGES_MS: u64 = 60_000;

/// How a forwarded batch continues.
#[derive(Debug)]
pub enum Step {
    Answered {
        answer: Answer,
        /// Whether other tasks must run before the next batch.
        is_turn_over: bool,
    },
    /// A delivery will bring the last reply, for [`Core::complete_forwarded`]. `None` means that the request is still
    /// running, and does not wait for keys or replicas.
    Blocked(Option<StreamIds>),
    /// Like `Blocked`, for a script that has exceeded `busy-reply-threshold`.
    Busy,
    /// Nothing has run. Try again after the pause.
    Paused,
    /// Nothing has run. Try again when the session's cold values have been read.
    Fetching,
}

pub(in crate::execution) struct Forwarding {
    policies: Policies,
    pub(in crate::execution) receipts: Receipts,
    former_users: FormerUsers,
    current: Option<Run>,
    /// The batches of blocked clients.
    waiting: BTreeMap<u64, Run>,
    /// The uptime at which the messages since the switch are dropped.
    switch_expires_ms: Option<u64>,
    charge: MemoryCharge,
}

impl Forwarding {
    pub(in crate::execution) fn new(node: &Node) -> Forwarding {
        Forwarding {
            policies: Policies::new(table::index(), node.mode().is_cluster()),
            receipts: Receipts::default(),
            former_users: FormerUsers::default(),
            current: None,
            waiting: BTreeMap::new(),
            switch_expires_ms: None,
            charge: MemoryCharge::new(Account::Replication, 0),
        }
    }

    /// Stores the receipt in a replayed request, if it has one.
    #[inline]
    pub(in crate::execution) fn observe(&mut self, args: Args<'_>) {
        if let Some(marker) = ping_marker(args) {
            self.receipts.insert(marker);
        }
    }

    /// Notes that the reply to the running or blocked request of `client` is incomplete.
    pub(super) fn lose_reply(&mut self, client: u64) {
        let current = self.current.as_mut().filter(|run| run.client() == client);
        if let Some(run) = self.waiting.get_mut(&client).or(current) {
            run.has_lost_reply = true;
        }
    }

    /// Returns the effects of a request, which for EXEC are those of its transaction.
    fn effects(&self, id: almandine_catalog::CommandId, session: &Session) -> Effects {
        let own = self.policies.get(id).effects;
        match &session.transaction {
            Some(transaction) if table::entry(id).runs_transaction() => {
                let queued = transaction
                    .queued
                    .iter()
                    .map(|queued| self.policies.get(queued.id).effects);
                queued.fold(own, Effects::union) - Effects::FLUSHES
            }
            Some(_) => Effects::SESSION | (own & Effects::PRIVATE),
            None => own,
        }
    }
}

/// Returns the epoch that a batch for `shard` must name. It also rises when the sites change roles.
pub fn epoch(topology: &Topology, shard: &Shard) -> u64 {
    let changes = topology
        .last_site()
        .map_or(0, |site| site.epoch.saturating_sub(1));
    shard.epoch.wrapping_add(changes)
}

impl Core {
    /// Returns the shard and its epoch if this node may run forwarded requests.
    pub fn served_shard(&self) -> Option<(ShardId, u64)> {
        let view = self.cluster.cluster_view()?;
        let (id, shard) = view.shard_id().zip(view.own_shard())?;
        let is_acting = self.role.is_acting_primary(view, self.has_valid_dataset());
        (is_acting && view.topology.standby().is_none()).then(|| (id, epoch(&view.topology, shard)))
    }

    /// Answers a blocked batch. Returns `None` if the session must be attached again, because only the request that
    /// blocked is to be repeated.
    pub fn complete_forwarded(
        &mut self,
        session: &mut Session,
        reply: &[u8],
        offset: u64,
    ) -> Option<Answer> {
        let mut run = self.forwarding.waiting.remove(&session.id())?;
        // The reply to that step is not the client's.
        if transfer::forwarded(session).drops_indexes {
            let error = reply.trim_ascii_end().strip_prefix(b"-");
            run.end = Some(error.map_or(End::Continue, |error| {
                End::Declined(String::from_utf8_lossy(error).into_owned())
            }));
        }
        match run.end.take() {
            Some(_) if run.outcome.count > 0 || run.outcome.changes.is_some() => None,
            Some(end) => Some(answer(session, Outcome::default(), end, offset, false)),
            None => {
                run.add_reply(reply);
                Some(answer(
                    session,
                    run.outcome,
                    End::Continue,
                    offset,
                    run.has_written,
                ))
            }
        }
    }

    /// Removes a session. Its suspended script still gets a receipt.
    pub fn detach_forwarded(&mut self, client: u64) {
        self.node.clients.remove(client);
        self.remove_client(client);
        if self
            .suspended
            .as_ref()
            .is_none_or(|script| script.client() != client)
        {
            self.forwarding.waiting.remove(&client);
        }
    }

    /// Ends a client's wait for keys or replicas without a reply. Returns whether it had one.
    pub fn withdraw_forwarded(&mut self, client: u64) -> bool {
        let waits = self
            .registries
            .blocked
            .get(client)
            .is_some_and(|waiter| waiter.is_cancellable());
        if waits {
            self.remove_client(client);
        }
        waits
    }
}

impl Engine {
    /// Runs the parsed `requests` of `batch`. Call [`Engine::start_batch`] first.
    pub fn run_forwarded(
        &mut self,
        at: Instant,
        batch: &mut Batch,
        requests: Requests<'_>,
        session: &mut Session,
    ) -> Step {
        let early = prepare(&mut self.core, batch, requests.is_empty(), session);
        if let Some((outcome, end)) = early {
            let has_written = end == End::Replayed;
            if outcome.count > 0 {
                report_replayed_messages(&mut self.core, requests);
            }
            let offset = self.core.node.journal.offset();
            return Step::Answered {
                answer: answer(session, outcome, end, offset, has_written),
                is_turn_over: false,
            };
        }
        debug_assert!(
            Bug::IgnoredReceipt.is_planted()
                || (self.core.forwarding.receipts).last_sequence(transfer::forwarded(session).key)
                    < Some(batch.sequence),
            "a batch must not run after its own receipt or a later one"
        );
        let extras = batch.extras.as_deref();
        session.is_asking = extras.is_some_and(|extras| extras.is_asking);
        transfer::forwarded(session).resume = extras.and_then(|extras| extras.resume.clone());
        self.core.forwarding.current = Some(Run::new(batch, session));
        self.core.keyspace.changes.begin_transaction();
        self.prefetch(requests, 0, session);
        let mut out = Vec::new();
        let stop = self.run(at, requests, 0, session, &mut out).stop;
        let core = &mut self.core;
        let mut run = core.forwarding.current.take().expect("it was set above");
        run.finish(core, session, out, stop);
        core.keyspace.changes.end_transaction();
        if run.has_lost_reply {
            run.outcome = Outcome::default();
        }
        let end = match (run.end.take(), stop) {
            (_, Stop::Blocked) => return block(core, run, session.id()),
            (_, Stop::Closing) => End::Close,
            (Some(end), _) => end,
            (None, Stop::Paused) if run.outcome.count == 0 => return Step::Paused,
            (None, Stop::Fetching) if run.outcome.count == 0 => return Step::Fetching,
            (None, _) => End::Continue,
        };
        // A suspended script's writes are not flushed with this batch.
        let unflushed = core
            .keyspace
            .changes
            .writes
            .as_ref()
            .map_or(0, |writes| writes.complete_len());
        let offset = core.node.journal.offset() + unflushed as u64;
        Step::Answered {
            answer: answer(session, run.outcome, end, offset, run.has_written),
            is_turn_over: stop == Stop::TurnOver,
        }
    }

    /// Runs one request of the current forwarded batch.
    #[inline(never)]
    pub(super) fn run_forwarded_request(
        &mut self,
        requests: Requests<'_>,
        i: usize,
        session: &mut Session,
        out: &mut Vec<u8>,
    ) -> Option<Stop> {
        let args = requests.args(i);
        let found = table::resolve_entry(args).ok();
        let effects = found.map_or(Effects::empty(), |(id, _)| {
            self.core.forwarding.effects(id, session)
        });
        let is_alone = effects
            .intersects(Effects::UNJOURNALLED | Effects::PRIVATE | Effects::FLUSHES)
            || (session.transaction.is_none()
                && found.is_some_and(|(_, command)| may_block(command, args)));
        if i > 0
            && (is_alone
                || (effects.contains(Effects::WRITES) && out.len() > REPLIES_BEFORE_WRITE_MAX))
        {
            return Some(Stop::Paused);
        }
        if effects.intersects(Effects::SCRIPT | Effects::WRITES) {
            let has_foreign_replica = self.core.node.replication.has_had_foreign_replica();
            let current = &mut self.core.forwarding.current;
            if current.as_mut()?.starts_transaction(effects) || has_foreign_replica {
                let mut run = current.take()?;
                run.seal(&mut self.core, session, out);
                self.core.forwarding.current = Some(run);
            }
        }
        let before = write_stamp(&self.core);
        self.core
            .forwarding
            .current
            .as_mut()?
            .start_request(effects, before, session);
        let start = out.len();
        let stop = self.run_request(requests, i, session, out);
        if !session.spliced.is_empty() {
            let reply = session.spliced.split_off(out, start);
            if start == 0 {
                *out = reply
            } else {
                out.extend(reply)
            }
        }
        out.append(self.core.registries.outgoing.current_messages());
        let after = write_stamp(&self.core);
        self.core.forwarding.current.as_mut()?.end_request(
            (args, &self.core.keyspace.dbs),
            after,
            stop,
            session,
            out.len(),
        );
        stop.or(is_alone.then_some(Stop::OutputFull))
    }
}

/// In a cluster, the node that first ran a batch may have stopped before its messages reached the other nodes.
fn report_replayed_messages(core: &mut Core, requests: Requests<'_>) {
    let may_publish = |i| {
        table::resolve_entry(requests.args(i)).is_ok_and(|(_, command)| {
            command.runs_transaction()
                || command
                    .flags
                    .intersects(Flags::SCRIPT_RUNNER | Flags::PUBSUB)
        })
    };
    let view = core.cluster.cluster_mode_view();
    if view.is_some_and(|it| !it.journals_messages()) && (0..requests.len()).any(may_publish) {
        core.node
            .cluster
            .iter()
            .for_each(|it| it.publish_queue.delegate());
        core.registries.outgoing.broadcast(gap_notice());
    }
}

/// Brings the session up to date. Returns the answer if the requests are not to run.
fn prepare(
    core: &mut Core,
    batch: &mut Batch,
    is_empty: bool,
    session: &mut Session,
) -> Option<(Outcome, End)> {
    if let Some(extras) = &mut batch.extras
        && transfer::adopt(core, session, extras).is_none()
    {
        transfer::forwarded(session).is_refused = true;
        core.registries
            .pubsub
            .borrow_mut()
            .drop_client(session.id());
    }
    let state = transfer::forwarded(session);
    state.heard = None;
    // Only the entry node knows the latest token, so it closes an idle client.
    state.is_refused |= !is_empty
        && state
            .reported
            .credentials
            .have_expired(core.keyspace.now_ms);
    let is_refused = state.is_refused;
    if !state.scripts.is_empty() && !core.has_suspended_script() {
        transfer::cache_scripts(core, session);
    }
    let early = match is_empty {
        true => Some((Outcome::default(), End::Continue)),
        false => answer_without_running(core, batch, session),
    };
    // The client gets the replies to what has run, so that it does not repeat that on its next connection.
    match early {
        _ if !is_refused => early,
        Some((_, End::Unavailable | End::Unknown)) => early,
        Some((outcome, _)) => Some((outcome, End::Refused)),
        None => Some((Outcome::default(), End::Refused)),
    }
}

fn block(core: &mut Core, run: Run, client: u64) -> Step {
    let earlier = core.forwarding.waiting.insert(client, run);
    debug_assert!(earlier.is_none(), "a session runs one batch at a time");
    if core.suspended.as_ref().map(|it| it.client()) == Some(client) {
        return Step::Busy;
    }
    let waiter = core
        .registries
        .blocked
        .get(client)
        .filter(|waiter| waiter.is_cancellable());
    Step::Blocked(waiter.map(|waiter| waiter.command.wait.positions()))
}

fn may_block(command: &Command, args: Args<'_>) -> bool {
    command.flags.contains(Flags::BLOCKING)
        && (!matches!(command.group, Group::Stream | Group::Module)
            || (1..args.len()).any(|at| args.is(at, "block")))
}

fn is_queued(command: &Command, session: &Session) -> bool {
    session.transaction.is_some() && !command.traits.contains(Traits::NEVER_QUEUED)
}

/// Changes whenever a request writes or publishes.
fn write_stamp(core: &Core) -> u64 {
    let changes = &core.keyspace.changes;
    let buffered = changes
        .writes
        .as_ref()
        .map_or(0, |writes| writes.bytes().len() as u64);
    changes.total + core.registries.published + core.node.journal.offset() + buffered
}

/// Answers a batch that is misdirected, or has run before.
fn answer_without_running(
    core: &mut Core,
    batch: &Batch,
    session: &mut Session,
) -> Option<(Outcome, End)> {
    let end = |end| Some((Outcome::default(), end));
    if core
        .served_shard()
        .is_none_or(|(_, epoch)| epoch != batch.epoch)
    {
        return end(End::Unavailable);
    }
    if let Some(floor) = batch.extras.as_ref().and_then(|extras| extras.doubt) {
        // The suspended script may be this batch's own.
        if core.has_suspended_script() || core.consistency.hides_data() {
            return end(End::Unavailable);
        }
        // Like a read, the result counts only once the replicas have the same history.
        core.consistency.observe_dataset();
        let (receipts, key) = (&core.forwarding.receipts, transfer::forwarded(session).key);
        match receipts.find(key, batch.sequence, floor) {
            Lookup::NotRun => {}
            Lookup::Unknown => {
                info!(
                    client = key.client,
                    sent_at = floor,
                    receipts_from = receipts.complete_from(),
                    "No receipt tells the result of a forwarded write"
                );
                return end(End::Unknown);
            }
            Lookup::Found(_) if core.role.lacks_replicas() => return end(End::Unavailable),
            Lookup::Found(outcome) => {
                if core.node.journal.is_enabled() {
                    core.writer.await_offset(core.node.journal.offset());
                }
                return Some((outcome, End::Replayed));
            }
        }
    }
    match batch.mode {
        Mode::Whole(digest)
            if digest != wire::digest(core.cluster.cluster_view()?.routing.owned_slots()) =>
        {
            end(End::Declined(
                "TRYAGAIN Slots are moving between the shards".to_owned(),
            ))
        }
        _ => None,
    }
}

fn answer(
    session: &mut Session,
    outcome: Outcome,
    end: End,
    offset: u64,
    has_written: bool,
) -> Answer {
    if has_written {
        session.last_write_offset = offset;
    }
    Answer {
        outcome,
        end,
        offset,
        // The entry node keeps the position of a lost write until WAIT has reported it.
        has_written: has_written && !transfer::forwarded(session).has_lost_write,
        access: match session.login.access() {
            Access::Full => wire::Access::Full,
            Access::Limited => wire::Access::Limited,
            Access::None => wire::Access::None,
        },
    }
}

/// Ends the current forwarded batch, if there is one and its request may succeed later or elsewhere.
#[cold]
pub(super) fn decline(core: &mut Core, error: &CommandError) -> bool {
    let end = core
        .forwarding
        .current
        .as_ref()
        .and_then(|_| rules::passing(core, error));
    core.forwarding.current.as_mut().is_some_and(|run| {
        run.end = end;
        run.end.is_some()
    })
}

/// The same for a blocked request.
pub(super) fn decline_blocked(core: &mut Core, client: u64, error: &CommandError) {
    let end = rules::passing(core, error);
    if let Some(run) = core
        .forwarding
        .waiting
        .get_mut(&client)
        .filter(|run| run.may_repeat())
    {
        run.end = end;
    }
}

/// Journals the receipt of a blocked request that has now run. The transaction of its writes must still be open.
pub(super) fn record_completion(core: &mut Core, client: u64, reply: &[u8]) {
    if let Some(mut run) = core.forwarding.waiting.remove(&client) {
        if run.has_request_written(write_stamp(core)) {
            run.record_reply(core, reply);
        }
        if core.registries.blocked.contains(client) {
            core.forwarding.waiting.insert(client, run);
        }
    }
}

/// Forgets the receipts and messages of a dataset that is replaced by one whose stream continues at `offset`.
pub(in crate::execution) fn restart(core: &mut Core, offset: Option<u64>) {
    core.forwarding.receipts.restart(offset);
    core.registries.recent = Default::default();
    core.registries.recent.start_at(offset.unwrap_or(0));
}

/// Records where the loaded stream ends. Its messages were not kept.
pub(in crate::execution) fn finish_loading(core: &mut Core) {
    let offset = core.node.journal.offset();
    core.forwarding.receipts.finish_loading(offset);
    core.registries.recent.start_at(offset);
}

/// Keeps messages while this node is a primary through a switch from Redis or Valkey. That starts before the switch
/// completes, because another shard may learn of it first, and publish.
pub(in crate::execution) fn follow_switch(core: &mut Core) {
    let Some(view) = core.cluster.cluster_view() else {
        return;
    };
    let is_primary = view
        .own_shard()
        .is_some_and(|shard| shard.primary == view.myself);
    let (messages, expires_ms) = (
        &mut core.registries.since_switch,
        &mut core.forwarding.switch_expires_ms,
    );
    match view.topology.standby() {
        Some(site) if is_primary && site.peer.is_foreign() && view.drain_state().is_some() => {
            messages.get_or_insert_default();
        }
        None if is_primary && messages.is_some() => {
            expires_ms.get_or_insert(core.node.uptime_ms() + SWITCH_MESSAGES_MS);
        }
        _ => (*messages, *expires_ms) = (None, None),
    }
}

pub(in crate::execution) fn tick(core: &mut Core) {
    let expires_ms = &mut core.forwarding.switch_expires_ms;
    if expires_ms
        .take_if(|at| core.node.uptime_ms() >= *at)
        .is_some()
    {
        core.registries.since_switch = None;
    }
    let kept = core
        .registries
        .since_switch
        .as_ref()
        .map_or(0, |messages| messages.memory());
    let Forwarding {
        receipts,
        former_users,
        charge,
        ..
    } = &mut core.forwarding;
    former_users.refresh(&core.node.accounts, core.keyspace.now_ms);
    receipts.expire(core.keyspace.now_ms);
    charge.set(receipts.memory() + core.registries.recent.memory() + kept);
}
