//! Plays the owner for one attachment on a Redis or Valkey primary, over an ordinary connection with the client's user.
//!
//! Each batch gets one *exchange*: its first requests are sent together, and their replies become the answer. The relay then
//! sends the rest again. Such a *source* keeps no receipts, so an exchange of writes that loses its connection ends with
//! [`End::Unknown`].
//!
//! **States.** An adapter is idle, or in one exchange of some `Kind`. Its `Departure` says how far it has left the source.
//!
//! **Calls.** [`Adapter::run`] starts a batch, and [`Adapter::receive`] passes the source's bytes. After either, the caller takes
//! the output and the events. It calls [`Adapter::close`] once [`Adapter::is_finished`], or when the connection breaks.

mod blocking;
mod departure;
mod frames;
mod pipeline;
mod replies;
mod scripts;
mod session;
mod transaction;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use almandine_catalog::{Args, Description, OwnedRequest};
use almandine_cluster::id::ShardId;
use almandine_forwarding::UNCERTAIN;
use almandine_forwarding::policy::{Effects, Placement, Policies, Policy};
use almandine_forwarding::state::{Changes, Credentials, Options, Queue, Subscription, Watch};
use almandine_forwarding::wire::{
    Access, Answer, Attach, Batch, End, Event, Extras, Mode, Outcome,
};
use almandine_protocol::{Limits, Parser, Reply, Version, write_request};

use self::departure::Departure;
pub use self::departure::Retirement;
use self::frames::{Frames, Received};
use self::scripts::Scripting;
use crate::messages::source_history;

/// The most requests in an exchange, apart from a transaction.
const EXCHANGE_MAX: usize = 256;
/// The client is disconnected if the replies of an exchange are larger.
const REPLIES_MAX: usize = 2 << 30;
const UNCONFIRMED: &str = "UNCERTAIN The connection to the source was lost after the last write, so it cannot be confirmed.";

/// The client's last accepted password, which its connections to other primaries need.
pub type Password = Rc<RefCell<Option<Vec<u8>>>>;

/// What the entry node knows beyond one connection.
pub trait EntryNode {
    /// Returns the shard whose primary has this address, as a redirect writes it.
    fn shard_at(&self, address: &str) -> Option<ShardId>;

    /// Returns the lowest slot above `slot` that is the first of its shard.
    fn next_first_slot(&self, slot: u64) -> Option<u64>;

    /// Whether this site would accept the client too, as it must after the switch.
    fn accepts(&self, credentials: &Credentials) -> bool;

    /// Whether the source's fence may be that of a switch, and so ends soon.
    fn is_switching(&self) -> bool;

    /// Whether a switch has reached the stage that raises the fence.
    fn is_draining(&self) -> bool;
}

pub struct Adapter {
    policies: Rc<Policies>,
    password: Password,
    /// Differs between primaries, whose cursors are not interchangeable.
    fingerprint: u64,
    options: Options,
    credentials: Credentials,
    transaction: Option<Queue>,
    remote: Remote,
    exchange: Option<Exchange>,
    /// Set after a refusal, which may end in the middle of the next pipeline.
    was_refused: bool,
    is_interrupted: bool,
    is_spent: bool,
    /// Whether the client's last write used an earlier connection, which WAIT does not cover.
    has_earlier_write: bool,
    departure: Departure,
    frames: Frames,
    output: Vec<u8>,
    events: Vec<Event>,
}

/// The state of the connection at the source.
#[derive(Default)]
struct Remote {
    is_set_up: bool,
    is_authenticated: bool,
    is_in_multi: bool,
    watch: Option<Watch>,
    subscriptions: BTreeSet<Subscription>,
    scripting: Scripting,
}

struct Exchange {
    sequence: u64,
    mode: Mode,
    extras: Extras,
    requests: Vec<OwnedRequest>,
    kind: Kind,
    writes: bool,
    /// Whether a guard precedes its scripts.
    is_guarded: bool,
    missing: usize,
    replies: Vec<Received>,
    bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Brings the connection into the session's state first.
    Setup,
    Pipeline,
    Check,
    Session,
    Subscription,
    Exec,
    /// Finds out whether the user may run a script in a transaction.
    Trial,
    WrappedScript,
    /// The guard of a script that cannot run in a transaction.
    Guard,
    ProbedScript,
    /// A script whose guard was refused, in case it only reads.
    ReadOnlyScript,
    /// A scan, with the position of its cursor.
    Scan(usize),
    /// A part of a blocking command's wait, other than the last.
    Slice,
}

/// The result of an exchange.
struct Verdict {
    replies: Vec<Vec<u8>>,
    changes: Changes,
    end: End,
}

impl Verdict {
    fn end(end: End) -> Verdict {
        Verdict {
            replies: Vec::new(),
            changes: Changes::default(),
            end,
        }
    }

    fn reply(bytes: impl Into<Vec<u8>>) -> Verdict {
        Verdict {
            replies: vec![bytes.into()],
            ..Verdict::end(End::Continue)
        }
    }

    fn error(text: impl AsRef<[u8]>) -> Verdict {
        Verdict::reply(error(text))
    }
}

fn error(text: impl AsRef<[u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    Reply::new(&mut bytes, Version::Resp2).error(text.as_ref());
    bytes
}

fn parse(bytes: &[u8], most: usize) -> Vec<OwnedRequest> {
    let mut batch = almandine_protocol::Batch::default();
    let limits = Limits {
        batch: most,
        ..Limits::STREAM
    };
    Parser::default()
        .parse(bytes, &limits, &mut batch)
        .expect("the relay has parsed these requests");
    Vec::from_iter((0..batch.requests.len()).map(|request| {
        let (buffer, spans) = batch.slices(bytes, request);
        OwnedRequest::copy(Args::new(buffer, spans))
    }))
}

impl Adapter {
    pub fn new(policies: Rc<Policies>, password: Password, fingerprint: u64) -> Adapter {
        Adapter {
            policies,
            password,
            fingerprint,
            options: Options::default(),
            credentials: Credentials::default(),
            transaction: None,
            remote: Remote::default(),
            exchange: None,
            was_refused: false,
            is_interrupted: false,
            is_spent: false,
            has_earlier_write: false,
            departure: Departure::Unplanned,
            frames: Frames::default(),
            output: Vec::new(),
            events: vec![Event::Attached(source_history())],
        }
    }

    pub fn attach(&mut self, attach: &Attach) {
        self.has_earlier_write = attach.written.is_some();
    }

    pub fn run(&mut self, batch: Batch, around: &impl EntryNode) {
        let mut exchange = Exchange {
            sequence: batch.sequence,
            mode: batch.mode,
            extras: batch.extras.map(|extras| *extras).unwrap_or_default(),
            requests: parse(&batch.requests, EXCHANGE_MAX),
            kind: Kind::Setup,
            writes: false,
            is_guarded: false,
            missing: 0,
            replies: Vec::new(),
            bytes: 0,
        };
        let verdict = self.set_up(&mut exchange);
        self.proceed(exchange, verdict, around);
    }

    /// Closes the client once its blocking command is not waiting at the source.
    pub fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Handles bytes from the source.
    pub fn receive(&mut self, mut bytes: &[u8], around: &impl EntryNode) {
        while !bytes.is_empty() && !self.is_spent {
            let held = self.exchange.as_ref().map_or(0, |exchange| exchange.bytes);
            if self.frames.feed(&mut bytes).is_none() || held + self.frames.memory() > REPLIES_MAX {
                self.events.push(Event::Closed);
                self.is_spent = true;
            } else if let Some(reply) = self.frames.take() {
                self.on_reply(reply, around);
                self.continue_departure();
            }
        }
    }

    /// Whether the source accepts only the commands of subscribers.
    fn is_subscriber(&self) -> bool {
        !self.options.is_resp3 && !self.remote.subscriptions.is_empty()
    }

    fn on_reply(&mut self, reply: Received, around: &impl EntryNode) {
        let is_message = (reply.bytes.starts_with(b">") || self.is_subscriber())
            && ["message\r", "pmessage\r", "smessage\r"]
                .iter()
                .any(|word| reply.after_lines(2).starts_with(word.as_bytes()));
        // Messages keep their order among the confirmations of subscriptions.
        let Some(mut exchange) = self.exchange.take_if(|exchange| {
            !is_message || (exchange.kind == Kind::Subscription && !exchange.replies.is_empty())
        }) else {
            match self.departure {
                _ if is_message => self.events.push(Event::Push(0, reply.bytes.into())),
                Departure::Pinged => self.departure = Departure::Drained,
                _ => self.is_spent = true,
            }
            return;
        };
        if matches!(exchange.kind, Kind::Setup | Kind::Subscription) {
            self.remote.confirm(&reply);
        }
        exchange.missing -= match exchange.kind {
            Kind::Subscription if reply.is_error() => exchange.missing,
            _ => usize::from(!is_message),
        };
        exchange.bytes += reply.bytes.len();
        exchange.replies.push(reply);
        self.proceed(exchange, None, around);
    }

    fn proceed(
        &mut self,
        mut exchange: Exchange,
        mut verdict: Option<Verdict>,
        around: &impl EntryNode,
    ) {
        if verdict.is_none() && exchange.missing == 0 {
            verdict = self.conclude(&mut exchange, around);
        }
        match verdict {
            Some(verdict) => self.answer(verdict, exchange.writes),
            None => self.exchange = Some(exchange),
        }
    }

    /// Handles the complete replies. Returns `None` if more requests were sent.
    fn conclude(&mut self, exchange: &mut Exchange, around: &impl EntryNode) -> Option<Verdict> {
        let replies = std::mem::take(&mut exchange.replies);
        let refusal = replies
            .iter()
            .find_map(|reply| replies::refusal(reply, around));
        if exchange.kind != Kind::Setup {
            self.was_refused = refusal.is_some();
        }
        Some(match (exchange.kind, refusal) {
            (Kind::Setup, _) => {
                return self
                    .conclude_setup(&replies, around)
                    .or_else(|| self.start(exchange, around));
            }
            (Kind::Pipeline, _) => self.conclude_pipeline(exchange, replies, around),
            (Kind::Exec, refusal) => self.conclude_exec(exchange, &replies, refusal),
            (Kind::Trial, _) => self.conclude_trial(exchange, &replies),
            (Kind::WrappedScript, _)
                if scripts::is_guard_fenced(exchange, &replies) && !around.is_switching() =>
            {
                self.start_read_only(exchange);
                return None;
            }
            (Kind::ReadOnlyScript, None) => return self.conclude_read_only(exchange, &replies),
            (Kind::WrappedScript, refusal) => self.conclude_wrapped(exchange, &replies, refusal),
            (Kind::Guard, _) => return self.conclude_guard(exchange, &replies[0], around),
            (Kind::ProbedScript, _) => scripts::conclude_probed(&replies, around),
            (_, Some(end)) => Verdict::end(end),
            // The source checks the permissions before it rejects keys of several slots.
            (Kind::Check, _) if replies[0].bytes.starts_with(b"-CROSSSLOT") => {
                Verdict::end(End::Continue)
            }
            (Kind::Check, _) => Verdict::reply(&replies[0].bytes[..]),
            (Kind::Session, _) => self.conclude_session(exchange, &replies[0]),
            (Kind::Subscription, _) => session::conclude_subscription(&replies),
            (Kind::Scan(at), _) => {
                self.conclude_scan(exchange.requests[0].args(), at, &replies[0], around)
            }
            (Kind::Slice, _) => self.conclude_slice(exchange, &replies),
        })
    }

    /// Sends the first requests, or answers without the source.
    fn start(&mut self, exchange: &mut Exchange, around: &impl EntryNode) -> Option<Verdict> {
        let Some(first) = exchange.requests.first().cloned() else {
            return Some(Verdict::end(End::Continue));
        };
        let args = first.args();
        let name = self.name(args);
        if exchange.extras.doubt.is_some() {
            return Some(Verdict::end(End::Unknown));
        } else if args.is(0, "post") || args.is(0, "host:") {
            // The body of an HTTP request must not run as commands.
            return Some(Verdict::end(End::Close));
        } else if self.transaction.is_some() && !matches!(name, "quit" | "reset") {
            return self.continue_transaction(exchange);
        }
        let policy = match self.admit(args) {
            Ok((_, policy)) => policy,
            Err(reply) => return Some(Verdict::reply(reply)),
        };
        let writes = policy.effects.contains(Effects::WRITES);
        if exchange.mode == Mode::Check {
            exchange.kind = Kind::Check;
            self.send(exchange, args.from(0));
        } else if writes && exchange.extras.is_uncertain {
            return Some(Verdict::error(UNCERTAIN));
        } else if self.is_interrupted && exchange.extras.resume.is_some() {
            return Some(Verdict::end(End::Close));
        } else if policy.effects.contains(Effects::SESSION) {
            return self.start_session(exchange, args, around);
        } else if policy.effects.contains(Effects::CONFIRMS)
            && std::mem::take(&mut self.has_earlier_write)
        {
            return Some(Verdict::error(UNCONFIRMED));
        } else if policy.effects.contains(Effects::SCRIPT) {
            return self.start_script(exchange, args, around);
        } else if let Some(at) = replies::cursor_position(name) {
            return self.start_scan(exchange, args, at);
        } else if self.start_blocking(exchange, args).is_none() {
            self.start_pipeline(exchange);
        } else {
            exchange.writes = writes;
        }
        None
    }

    /// Returns the error reply for a request that must not reach the source.
    fn admit(&self, args: Args<'_>) -> Result<(&'static Description, Policy), Vec<u8>> {
        let (command, policy) = self
            .policies
            .try_resolve(args)
            .map_err(|reason| error(reason.text_bytes()))?;
        let name = command.name;
        let is_supported = match policy.effects.contains(Effects::SESSION) {
            true => session::is_supported(name, self.policies.is_cluster),
            false => {
                !policy.effects.contains(Effects::UNJOURNALLED)
                    && !name.starts_with("module|")
                    && name != "script|debug"
            }
        };
        let needs_login = !matches!(name, "quit" | "reset") && session::login(name, args).is_none();
        Err(if needs_login && !self.remote.is_authenticated {
            error("NOAUTH Authentication required.")
        } else if name.starts_with("cluster") {
            error("ERR This instance has cluster support disabled")
        } else if policy.placement == Placement::Refused {
            error(format!(
                "ERR '{name}' is not available on the endpoint. Send it to the port of a node."
            ))
        } else if is_supported || name == "module|list" {
            return Ok((command, policy));
        } else {
            error(format!(
                "ERR '{name}' is not available while the endpoint forwards to Redis or Valkey."
            ))
        })
    }

    fn name(&self, args: Args<'_>) -> &'static str {
        self.policies
            .resolve(args)
            .map_or("", |(command, _)| command.name)
    }

    fn send<'a>(&mut self, exchange: &mut Exchange, words: impl IntoIterator<Item = &'a [u8]>) {
        write_request(Vec::from_iter(words).into_iter(), &mut self.output);
        exchange.missing += 1;
    }

    fn answer(
        &mut self,
        Verdict {
            replies,
            changes,
            end,
        }: Verdict,
        writes: bool,
    ) {
        let mut outcome = Outcome {
            count: replies.len(),
            changes: (changes != Changes::default()).then(|| Box::new(changes)),
            ..Outcome::default()
        };
        for reply in replies {
            outcome.replies.extend(reply);
            outcome.ends.push(outcome.replies.len());
        }
        self.has_earlier_write &= !writes || outcome.count == 0;
        self.is_spent |= matches!(end, End::Unavailable | End::Close);
        self.events.push(Event::Answer(Answer {
            has_written: writes && outcome.count > 0,
            outcome,
            end,
            offset: 0,
            access: if self.remote.is_authenticated {
                Access::Limited
            } else {
                Access::None
            },
        }));
    }

    /// Takes the bytes for the source.
    pub fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    pub fn awaits_replies(&self) -> bool {
        self.exchange.is_some()
    }
}
