//! Forwards the requests of one client.
//!
//! **States.** A relay is `Open` until its node stops (`Stopping`) or an owner refuses the session (`Refused`). It then
//! finishes the requests that are under way, and is `Closed`. Each shard that it uses has a [`Lane`] with separate states.
//!
//! **Invariants.** Replies leave in the order of the requests. A request stays in the backlog until it is answered, so it
//! can be sent again. A write whose outcome no receipt can settle gets `UNCERTAIN`, and is not repeated.
//!
//! **Calls.** In each turn the caller passes input to [`Relay::receive`] and the owners' events to [`Relay::handle`]. It
//! then calls [`Relay::advance`], sends what [`Relay::take_output`] returns, and closes the socket once [`Relay::is_closed`].

mod events;
mod half_close;
mod ordering;
mod presence;

use std::rc::Rc;
use std::sync::Arc;

use almandine_cluster::id::ShardId;
use almandine_cluster::slot::Slot;
use almandine_forwarding::policy::{Effects, Policies};
use almandine_forwarding::state::{Credentials, ReplyMode, TokenLogin};
use almandine_forwarding::wire::{Access, AttachmentId, Identity, Mode, Resume, StreamIds};
use almandine_protocol::{Limits, Reply, Version};

use self::half_close::HalfClose;
use self::presence::Presence;
use crate::backlog::Backlog;
use crate::lane::{Client, Lane, Source, Work};
use crate::maintenance::Maintenance;
use crate::messages::Duplicates;
use crate::output::{Output, Piece};
use crate::pending::{Claims, PendingChannels};
use crate::plan::Planner;
use crate::scatter::Scatter;
use crate::scripts::{ScriptPool, Scripts};
use crate::session::Session;
use crate::stall::{Errors, Stall, Timeouts};
use crate::{Incident, Routes};

const REFUSED: &str =
    "TRYAGAIN A primary cannot continue this connection. The request has not been applied.";
/// No request is sent while the client has this many bytes to read.
const UNREAD_MAX: usize = 256 << 10;

/// One client of the endpoint: its unanswered requests, a copy of its session, and its lanes to the owners.
#[derive(Debug)]
pub struct Relay {
    identity: Identity,
    policies: Rc<Policies>,
    limits: Limits,
    timeouts: Timeouts,
    phase: Phase,
    backlog: Backlog,
    half_close: HalfClose,
    session: Session,
    scripts: Scripts,
    access: Access,
    maintenance: Maintenance,
    lanes: Vec<Lane>,
    /// The number of the last batch, on any lane.
    sequence: u64,
    last_shard: Option<ShardId>,
    /// The request that is running on several shards, if any.
    scatter: Option<Box<Scatter>>,
    first: FirstRequest,
    /// How many of the first requests may have run already.
    uncertain: usize,
    /// How many of them were in a batch with a script that has stalled its owner.
    stalling: usize,
    stall: Stall,
    presence: Presence,
    output: Output,
    /// Pushes that must not overtake the replies of the scatter.
    deferred: Vec<u8>,
    duplicates: Duplicates,
    claims: Claims,
    /// Whether the next request is a PUBLISH that waits for another connection's SUBSCRIBE.
    is_publish_held: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// Closes after the current requests or transaction.
    Stopping,
    /// An owner has refused the session. Closes after the batches that other owners have.
    Refused,
    Closed,
}

/// What earlier attempts have shown about the first unanswered request.
#[derive(Debug, Default)]
struct FirstRequest {
    slot: Option<Slot>,
    asked: Option<ShardId>,
    blocked: Option<Blocked>,
}

#[derive(Debug)]
struct Blocked {
    since_ms: u64,
    streams: StreamIds,
}

impl FirstRequest {
    fn resume(&self, now_ms: u64) -> Option<Resume> {
        let blocked = self.blocked.as_ref()?;
        Some(Resume {
            waited_ms: now_ms - blocked.since_ms,
            streams: blocked.streams.clone(),
        })
    }
}

impl Relay {
    /// `access` selects the input limits until an owner has answered.
    pub fn new(
        identity: Identity,
        policies: Rc<Policies>,
        pool: ScriptPool,
        pending: PendingChannels,
        limits: Limits,
        access: Access,
    ) -> Relay {
        Relay {
            identity,
            policies,
            limits,
            timeouts: Timeouts::default(),
            phase: Phase::Open,
            backlog: Backlog::default(),
            half_close: HalfClose::default(),
            session: Session::default(),
            scripts: Scripts::new(pool),
            access,
            maintenance: Maintenance::default(),
            lanes: Vec::with_capacity(1),
            sequence: 0,
            last_shard: None,
            scatter: None,
            first: FirstRequest::default(),
            uncertain: 0,
            stalling: 0,
            stall: Stall::default(),
            presence: Presence::default(),
            output: Output::default(),
            deferred: Vec::new(),
            duplicates: Duplicates::default(),
            claims: Claims::new(pending),
            is_publish_held: false,
        }
    }

    pub fn receive(&mut self, bytes: &[u8]) {
        self.backlog.receive(bytes);
    }

    /// Sends what can be sent, and fails what has waited for too long. `unread` is the output that the client has
    /// yet to read. Returns when to call again even if nothing happens.
    pub fn advance(
        &mut self,
        now_ms: u64,
        timeouts: Timeouts,
        unread: usize,
        routes: &mut impl Routes,
    ) -> Option<u64> {
        (self.timeouts, self.is_publish_held) = (timeouts, false);
        self.release_events(now_ms, routes);
        self.follow_layout(routes);
        if self.presence.is_spreading {
            self.maintain_presence(now_ms, routes);
        }
        while self.may_step(routes) && self.step(now_ms, unread, routes) {}
        let check_at_ms = self.check_half_close(now_ms, routes);
        if self.is_closed() {
            return None;
        }
        self.maintain_presence(now_ms, routes);
        self.claim_channels(now_ms);
        let absence = &self.presence.absence;
        (self.stall.next_ms(now_ms, timeouts.request_ms).into_iter())
            .chain(absence.next_ms(now_ms, self.absence_max_ms()))
            .chain(check_at_ms)
            .chain(self.presence.next_ms(now_ms))
            .chain(self.is_publish_held.then_some(now_ms + ordering::RETRY_MS))
            .chain(self.duplicates.next_ms())
            .min()
    }

    fn may_step(&self, routes: &impl Routes) -> bool {
        let is_held = self.presence.is_spreading && !routes.journals_messages();
        !self.is_closed() && !is_held && !self.may_have_left()
    }

    /// Returns whether requests were answered, so that the next ones may start.
    fn step(&mut self, now_ms: u64, unread: usize, routes: &mut impl Routes) -> bool {
        if self.phase == Phase::Refused {
            self.close_refused(routes);
            return false;
        } else if self.lanes.iter().any(|lane| lane.work().is_some()) {
            let waits = |lane: &Lane| !lane.is_idle() && !lane.is_sent();
            for lane in 0..self.lanes.len() {
                if self.stall.may_retry(now_ms) && waits(&self.lanes[lane]) {
                    let (lane, client) = self.lane_and_client(lane, now_ms);
                    lane.send(client, routes);
                }
            }
        } else if unread >= UNREAD_MAX || !self.has_requests() {
            self.stall = Stall::default();
            return false;
        } else if self.presence.is_spreading && !self.planner(routes).is_subscription(0) {
            return false;
        } else if self.is_maintenance_next() {
            self.maintenance
                .configure(self.backlog.args(0), &mut self.output.tail);
            self.consume(1);
            return true;
        } else if self.stall.may_retry(now_ms) && self.dispatch(now_ms, routes) {
            return true;
        }
        if self.is_publish_held || self.lanes.iter().any(Lane::is_sent) {
            return false;
        }
        self.stall.start(now_ms);
        let is_overdue = self.stall.is_overdue(now_ms, self.timeouts.request_ms);
        if is_overdue {
            routes.count(Incident::TimedOut);
            self.give_up(routes);
        }
        is_overdue
    }

    fn has_requests(&mut self) -> bool {
        let limits = if self.is_authenticated() {
            self.limits
        } else {
            self.limits.unauthenticated()
        };
        if self.phase == Phase::Stopping
            && !self.presence.is_spreading
            && self.backlog.is_empty()
            && (self.presence.has_gap || !self.session.is_in_transaction())
        {
            self.phase = Phase::Closed;
        } else if let Err(error) = self.backlog.refill(&limits) {
            Reply::new(&mut self.output.tail, Version::Resp2).error(&error.text());
            (self.phase, self.presence.is_spreading) = (Phase::Closed, false);
        }
        !self.backlog.is_empty()
    }

    fn is_maintenance_next(&self) -> bool {
        Maintenance::is_request(self.backlog.args(0))
            && self.is_authenticated()
            && !self.session.is_in_transaction()
            && self.session.options().replies == ReplyMode::On
    }

    fn planner(&self, routes: &impl Routes) -> Planner<'_> {
        Planner {
            whole: routes.whole_database(self.session.options().db),
            backlog: &self.backlog,
            session: &self.session,
            policies: &self.policies,
        }
    }

    /// Sends the next requests. Returns true if they were answered without that.
    fn dispatch(&mut self, now_ms: u64, routes: &mut impl Routes) -> bool {
        if self.scatter.is_none()
            && self.uncertain == 0
            && self.first.slot.is_none()
            && self.planner(routes).scatters()
        {
            let written = self
                .lanes
                .iter()
                .filter(|lane| lane.has_written())
                .map(|lane| lane.shard);
            let choice = (self.sequence ^ self.identity.key.client)
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                >> 40;
            self.scatter = Some(Box::new(Scatter::new(
                &self.planner(routes),
                self.access,
                written,
                choice as usize,
            )));
        }
        if let Some(scatter) = &mut self.scatter {
            scatter.follow_layout(routes);
            let wave = scatter.wave(routes);
            if wave.is_empty() && self.write_scattered(routes) {
                self.stall = Stall::default();
                return true;
            }
            for (shard, mut work) in wave {
                work.scripts = self.scripts.calls([self.backlog.args(0)].into_iter());
                self.start(shard, work, now_ms, routes);
            }
        } else if let (Some(shard), count) = self.next_serial(routes) {
            let count = self.unheld(count, now_ms);
            if count == 0 {
                self.is_publish_held = true;
                return false;
            }
            let requests = self.backlog.bytes(0..count);
            let work = Work {
                is_uncertain: self.uncertain > 0,
                is_asking: self.first.asked.is_some(),
                refuses_scripts: self.stalling > 0,
                scripts: self
                    .scripts
                    .calls((0..count).map(|at| self.backlog.args(at))),
                ..Work::new(requests, Source::Backlog(count), Mode::Serial)
            };
            self.last_shard = Some(shard);
            self.start(shard, work, now_ms, routes);
        }
        false
    }

    fn next_serial(&self, routes: &impl Routes) -> (Option<ShardId>, usize) {
        if let Some(slot) = self.first.slot {
            return (self.first.asked.or_else(|| routes.owner(slot)), 1);
        }
        let (shard, count) = self.planner(routes).serial(self.last_shard, routes);
        let marked = [self.uncertain, self.stalling].into_iter();
        (shard, marked.filter(|&it| it > 0).fold(count, usize::min))
    }

    fn start(&mut self, shard: ShardId, work: Work, now_ms: u64, routes: &mut impl Routes) {
        let has_requests = work.source != Source::Presence;
        self.sequence += 1;
        let (sequence, lane) = (self.sequence, self.lane(shard));
        let (lane, client) = self.lane_and_client(lane, now_ms);
        lane.start(work, sequence, client, routes);
        if has_requests {
            self.stall.is_outage |= !lane.is_sent() && routes.is_down(shard);
            self.half_close.on_sent(now_ms);
        }
    }

    fn lane_and_client(&mut self, lane: usize, now_ms: u64) -> (&mut Lane, Client<'_>) {
        let client = Client {
            identity: &self.identity,
            session: &self.session,
            scripts: &self.scripts,
            login: self.login(now_ms),
            resume: self.first.resume(now_ms),
        };
        (&mut self.lanes[lane], client)
    }

    fn lane(&mut self, shard: ShardId) -> usize {
        self.lanes
            .iter()
            .position(|lane| lane.shard == shard)
            .unwrap_or_else(|| {
                self.lanes.push(Lane::new(shard));
                self.lanes.len() - 1
            })
    }

    /// Removes answered requests.
    fn consume(&mut self, count: usize) {
        if count > 0 {
            self.backlog.consume(count);
            self.uncertain = self.uncertain.saturating_sub(count);
            self.stalling = self.stalling.saturating_sub(count);
            self.first = FirstRequest::default();
        }
    }

    /// Requests that may have run get a reply first, because the client would repeat them on its next connection.
    fn close_refused(&mut self, routes: &mut impl Routes) {
        if self.lanes.iter().any(Lane::is_sent) {
            return;
        }
        if self.uncertain > 0
            || self.lanes.iter().any(|lane| lane.work().is_some())
            || self
                .scatter
                .as_deref()
                .is_some_and(Scatter::may_have_written)
        {
            self.stall.error = Some(REFUSED.to_owned());
            self.give_up(routes);
        }
        self.phase = Phase::Closed;
    }

    /// Fails the requests that wait. The connection closes if the client's later requests could depend on one of them, as
    /// on SELECT or MULTI, or if it would not see the errors.
    fn give_up(&mut self, routes: &mut impl Routes) {
        for work in self
            .lanes
            .iter_mut()
            .filter(|lane| lane.work().is_some())
            .filter_map(Lane::abandon)
        {
            routes.count(Incident::Uncertain);
            match (work.source, &mut self.scatter) {
                (Source::Parts(parts), Some(scatter)) => scatter.mark_uncertain(&parts),
                (Source::Backlog(count), _) => self.uncertain = self.uncertain.max(count),
                _ => {}
            }
        }
        if self.session.options().replies != ReplyMode::On {
            self.phase = Phase::Closed;
            return;
        }
        let errors = self.stall.take_errors();
        let count = match self.scatter.take() {
            Some(scatter) => scatter.fail(&errors, &mut self.output.tail),
            None if self.phase == Phase::Refused => self.fail_serial(self.uncertain, &errors),
            None => self.fail_serial(self.next_serial(routes).1, &errors),
        };
        self.output.tail.append(&mut self.deferred);
        self.session.end_one_shot();
        self.consume(count);
        self.stall.skip_backoff();
    }

    fn fail_serial(&mut self, count: usize, errors: &Errors) -> usize {
        for request in 0..count {
            let is_uncertain =
                request < self.uncertain && self.policies.may_write(self.backlog.args(request));
            let error = match is_uncertain {
                true => errors.uncertain,
                false => &errors.not_applied,
            };
            Reply::new(&mut self.output.tail, Version::Resp2).error(error.as_bytes());
            let found = self.policies.resolve(self.backlog.args(request));
            if self.session.is_in_transaction()
                || found.is_some_and(|(_, policy)| policy.effects.contains(Effects::SESSION))
            {
                self.phase = Phase::Closed;
            }
        }
        count
    }

    /// Sends MOVING if the client has asked for it. Returns whether it will reconnect by itself.
    pub fn announce_move(&mut self, id: u32, seconds: u64) -> bool {
        self.session.options().is_resp3
            && self.maintenance.announce_move(
                id,
                seconds,
                &self.session.options().lib_name,
                &mut self.output.tail,
            )
    }

    /// Closes the connection as soon as no request is unanswered. A blocked request is withdrawn.
    pub fn stop(&mut self, routes: &mut impl Routes) {
        if self.phase == Phase::Open {
            self.phase = Phase::Stopping;
            self.attachments()
                .filter(|_| self.is_blocked())
                .for_each(|attachment| routes.interrupt(attachment));
        }
    }

    /// Takes the bytes for the client.
    pub fn take_output(&mut self) -> impl Iterator<Item = Piece> + use<> {
        match self.presence.is_spreading {
            true => Output::default().into_pieces(),
            false => std::mem::take(&mut self.output).into_pieces(),
        }
    }

    pub fn attachments(&self) -> impl Iterator<Item = AttachmentId> {
        self.lanes.iter().filter_map(Lane::attachment)
    }

    /// Whether to disconnect the client after its output.
    pub fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Whether every complete request has been answered.
    pub fn is_drained(&self) -> bool {
        self.backlog.is_drained() && !self.presence.is_spreading
    }

    pub fn is_blocked(&self) -> bool {
        self.first.blocked.is_some()
    }

    pub fn is_subscribed(&self) -> bool {
        self.session.is_subscribed()
    }

    pub fn is_authenticated(&self) -> bool {
        self.access != Access::None
    }

    /// Returns the client's latest login, if that was with a token.
    pub fn token(&self) -> Option<&Arc<TokenLogin>> {
        match self.session.credentials() {
            Credentials::Token { login, .. } => Some(login),
            _ => None,
        }
    }

    pub fn is_evictable(&self) -> bool {
        !self.session.options().no_evict
    }

    /// Returns the bytes of the requests that have not run.
    pub fn input_bytes(&self) -> usize {
        self.backlog.memory() + self.session.queued_bytes()
    }

    /// Returns the bytes of the input that waits behind the current requests.
    pub fn waiting_bytes(&self) -> usize {
        self.backlog.unparsed_bytes()
    }

    /// Returns the bytes of the output that is not ready to be taken.
    pub fn output_bytes(&self) -> usize {
        self.output.len() + self.deferred.len() + self.duplicates.waiting_bytes()
    }

    pub fn memory(&self) -> usize {
        let scatter = self.scatter.as_deref().map_or(0, Scatter::memory);
        let state = self.session.subscription_bytes() + self.scripts.memory();
        self.input_bytes() + self.output_bytes() + state + scatter
    }
}
