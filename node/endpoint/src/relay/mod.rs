//! Forwards the requests of one client. The caller supplies input, events and the time, and then calls [`Relay::advance`].

mod events;
mod presence;

use std::rc::Rc;

use almandine_catalog::Flags;
use almandine_cluster::id::ShardId;
use almandine_cluster::slot::Slot;
use almandine_forwarding::UNCERTAIN;
use almandine_forwarding::policy::{Effects, Policies};
use almandine_forwarding::state::ReplyMode;
use almandine_forwarding::wire::{Access, AttachmentId, Identity, Mode, Resume, StreamIds};
use almandine_protocol::{Limits, Reply, Version};

use crate::backlog::Backlog;
use crate::lane::{Client, Lane, Source, Work};
use crate::maintenance::Maintenance;
use crate::messages::Duplicates;
use crate::plan::Planner;
use crate::scatter::Scatter;
use crate::session::Session;
use crate::stall::Stall;
use crate::{Incident, Routes};

const TIMED_OUT: &str =
    "TRYAGAIN No primary was reachable within endpoint-timeout. The request has not been applied.";
/// No request is sent while the client has this many bytes to read.
const UNREAD_MAX: usize = 256 << 10;
/// How long after the end of its input a client may still get the reply to a blocking command.
const HALF_CLOSE_MS: u64 = 100;

#[derive(Debug)]
pub struct Relay {
    identity: Identity,
    policies: Rc<Policies>,
    limits: Limits,
    timeout_ms: u64,
    phase: Phase,
    backlog: Backlog,
    input_ended_ms: Option<u64>,
    session: Session,
    access: Access,
    maintenance: Maintenance,
    lanes: Vec<Lane>,
    sequence: u64,
    last_shard: Option<ShardId>,
    scatter: Option<Box<Scatter>>,
    first: FirstRequest,
    /// How many of the first requests may have run already.
    uncertain: usize,
    stall: Stall,
    /// Runs while an owner that should send messages is not attached.
    absence: Stall,
    /// Output waits until all shards have a new subscription, so that its confirmation is true.
    is_spreading: bool,
    output: Vec<u8>,
    /// Pushes that must not overtake the replies of the scatter.
    deferred: Vec<u8>,
    duplicates: Duplicates,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// Closes after the current requests or transaction.
    Stopping,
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
        limits: Limits,
        access: Access,
    ) -> Relay {
        Relay {
            identity,
            policies,
            limits,
            timeout_ms: 0,
            phase: Phase::Open,
            backlog: Backlog::default(),
            input_ended_ms: None,
            session: Session::default(),
            access,
            maintenance: Maintenance::default(),
            lanes: Vec::with_capacity(1),
            sequence: 0,
            last_shard: None,
            scatter: None,
            first: FirstRequest::default(),
            uncertain: 0,
            stall: Stall::default(),
            absence: Stall::default(),
            is_spreading: false,
            output: Vec::new(),
            deferred: Vec::new(),
            duplicates: Duplicates::default(),
        }
    }

    pub fn receive(&mut self, bytes: &[u8]) {
        self.backlog.receive(bytes);
    }

    /// Records that the client has closed its connection, or only its sending half.
    pub fn end_input(&mut self, now_ms: u64) {
        self.input_ended_ms = Some(now_ms);
    }

    pub fn has_input_ended(&self) -> bool {
        self.input_ended_ms.is_some()
    }

    /// Returns when to give up on a client that may have left, so that it takes nothing that others wait for. Its
    /// blocking command may be held by a pause or a failover.
    fn abandon_at_ms(&self) -> Option<u64> {
        let ended_ms = self.input_ended_ms.filter(|_| !self.backlog.is_empty())?;
        let (command, _) = self.policies.resolve(self.backlog.args(0))?;
        let grace_ms = if self.is_blocked() { 0 } else { HALF_CLOSE_MS };
        command
            .flags
            .contains(Flags::BLOCKING)
            .then_some(ended_ms + grace_ms)
    }

    /// Sends what can be sent, and fails what has waited for `timeout_ms`. `unread` is the output that the client has
    /// yet to read. Returns when to call again even if nothing happens.
    pub fn advance(
        &mut self,
        now_ms: u64,
        timeout_ms: u64,
        unread: usize,
        routes: &mut impl Routes,
    ) -> Option<u64> {
        self.timeout_ms = timeout_ms;
        self.release_events(now_ms, routes);
        if self.is_spreading {
            self.maintain_presence(now_ms, routes);
        }
        while !self.is_closed() && !self.is_spreading && self.step(now_ms, unread, routes) {}
        let abandon_at_ms = self.abandon_at_ms();
        if abandon_at_ms.is_some_and(|at| now_ms >= at)
            || (self.has_input_ended() && self.is_drained())
        {
            self.phase = Phase::Closed;
        }
        if self.is_closed() {
            return None;
        }
        self.maintain_presence(now_ms, routes);
        [&self.stall, &self.absence]
            .into_iter()
            .filter_map(|stall| stall.next_ms(now_ms, timeout_ms))
            .chain(abandon_at_ms)
            .chain(self.duplicates.next_ms())
            .min()
    }

    /// Returns whether requests were answered, so that the next ones may start.
    fn step(&mut self, now_ms: u64, unread: usize, routes: &mut impl Routes) -> bool {
        if self.lanes.iter().any(|lane| lane.work().is_some()) {
            for lane in self
                .lanes
                .iter_mut()
                .filter(|_| self.stall.may_retry(now_ms))
            {
                let client = Client {
                    identity: &self.identity,
                    session: &self.session,
                    resume: self.first.resume(now_ms),
                };
                lane.send(client, routes);
            }
        } else if unread >= UNREAD_MAX || !self.has_requests() {
            self.stall = Stall::default();
            return false;
        } else if self.is_maintenance_next() {
            self.maintenance
                .configure(self.backlog.args(0), &mut self.output);
            self.consume(1);
            return true;
        } else if self.stall.may_retry(now_ms) {
            self.dispatch(now_ms, routes);
        }
        if self.lanes.iter().any(Lane::is_sent) {
            return false;
        }
        self.stall.start(now_ms);
        let is_overdue = self.stall.is_overdue(now_ms, self.timeout_ms);
        if is_overdue {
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
            && self.backlog.is_empty()
            && !self.session.is_in_transaction()
        {
            self.phase = Phase::Closed;
        } else if let Err(error) = self.backlog.refill(&limits) {
            Reply::new(&mut self.output, Version::Resp2).error(&error.text());
            self.phase = Phase::Closed;
        }
        !self.backlog.is_empty()
    }

    fn is_maintenance_next(&self) -> bool {
        Maintenance::is_request(self.backlog.args(0))
            && self.is_authenticated()
            && !self.session.is_in_transaction()
            && self.session.options().replies == ReplyMode::On
    }

    fn planner(&self) -> Planner<'_> {
        Planner {
            backlog: &self.backlog,
            session: &self.session,
            policies: &self.policies,
        }
    }

    fn dispatch(&mut self, now_ms: u64, routes: &mut impl Routes) {
        if self.scatter.is_none()
            && self.uncertain == 0
            && self.first.slot.is_none()
            && self.planner().scatters()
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
                &self.planner(),
                self.access,
                written,
                choice as usize,
            )));
        }
        if let Some(scatter) = &mut self.scatter {
            scatter.follow_layout(routes.layout());
            for (shard, work) in scatter.wave(routes) {
                self.start(shard, work, now_ms, routes);
            }
        } else if let (Some(shard), count) = self.next_serial(routes) {
            let work = Work {
                requests: self.backlog.bytes(0..count),
                source: Source::Backlog(count),
                mode: Mode::Serial,
                is_uncertain: self.uncertain > 0,
                is_asking: self.first.asked.is_some(),
            };
            self.last_shard = Some(shard);
            self.start(shard, work, now_ms, routes);
        }
    }

    fn next_serial(&self, routes: &impl Routes) -> (Option<ShardId>, usize) {
        if let Some(slot) = self.first.slot {
            return (self.first.asked.or_else(|| routes.owner(slot)), 1);
        }
        let (shard, count) = self.planner().serial(self.last_shard, routes);
        (
            shard,
            if self.uncertain > 0 {
                count.min(self.uncertain)
            } else {
                count
            },
        )
    }

    fn start(&mut self, shard: ShardId, work: Work, now_ms: u64, routes: &mut impl Routes) {
        let lane = self.lane(shard);
        self.sequence += 1;
        let client = Client {
            identity: &self.identity,
            session: &self.session,
            resume: self.first.resume(now_ms),
        };
        self.lanes[lane].start(work, self.sequence, client, routes);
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
            self.first = FirstRequest::default();
        }
    }

    /// Fails the requests that wait. The connection closes if the client's later requests could depend on one of them, as
    /// on SELECT or MULTI, or if it would not see the errors.
    fn give_up(&mut self, routes: &mut impl Routes) {
        routes.count(Incident::TimedOut);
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
        let error = self
            .stall
            .error
            .take()
            .unwrap_or_else(|| TIMED_OUT.to_owned());
        let count = match self.scatter.take() {
            Some(scatter) => scatter.fail(&error, &mut self.output),
            None => self.fail_serial(self.next_serial(routes).1, &error),
        };
        self.output.append(&mut self.deferred);
        self.session.end_one_shot();
        self.consume(count);
        self.stall.skip_backoff();
    }

    fn fail_serial(&mut self, count: usize, error: &str) -> usize {
        for request in 0..count {
            let is_uncertain =
                request < self.uncertain && self.policies.may_write(self.backlog.args(request));
            Reply::new(&mut self.output, Version::Resp2)
                .error(if is_uncertain { UNCERTAIN } else { error }.as_bytes());
            if self.session.is_in_transaction()
                || self.planner().effects(request).contains(Effects::SESSION)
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
                &mut self.output,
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
    pub fn take_output(&mut self) -> Vec<u8> {
        if self.is_spreading {
            Vec::new()
        } else {
            std::mem::take(&mut self.output)
        }
    }

    pub fn attachments(&self) -> impl Iterator<Item = AttachmentId> {
        self.lanes.iter().filter_map(Lane::attachment)
    }

    /// Whether to disconnect the client after its output.
    pub fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Whether the connection closes although the client may still be sending.
    pub fn has_ignored_input(&self) -> bool {
        self.is_closed() && !self.has_input_ended() && !self.backlog.is_drained()
    }

    /// Whether every complete request has been answered.
    pub fn is_drained(&self) -> bool {
        self.backlog.is_drained() && !self.is_spreading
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

    pub fn is_evictable(&self) -> bool {
        !self.session.options().no_evict
    }

    /// Returns the bytes of the requests that have not run.
    pub fn input_bytes(&self) -> usize {
        self.backlog.memory() + self.session.queued_bytes()
    }

    /// Returns the bytes of the output that is not ready to be taken.
    pub fn output_bytes(&self) -> usize {
        self.output.len() + self.deferred.len() + self.duplicates.waiting_bytes()
    }

    pub fn memory(&self) -> usize {
        let scatter = self.scatter.as_deref().map_or(0, Scatter::memory);
        self.input_bytes() + self.output_bytes() + self.session.subscription_bytes() + scatter
    }
}
