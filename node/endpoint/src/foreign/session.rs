//! Applies a session to the connection, and derives its changes from requests and replies.

use std::collections::BTreeSet;

use almandine_catalog::Args;
use almandine_catalog::channels::Kind as ChannelKind;
use almandine_catalog::params::PasswordHash;
use almandine_cluster::slot::Slot;
use almandine_forwarding::state::{
    Credentials, Options, Queue, ReplyMode, Subscription, SubscriptionChange, TransactionChange,
    Watch,
};
use almandine_forwarding::wire::End;
use almandine_protocol::{Value, number};

use super::frames::Received;
use super::replies;
use super::scripts::Scripting;
use super::transaction::CROSS_SLOT;
use super::{Adapter, EntryNode, Exchange, Kind, Remote, Verdict};

/// The commands that add and remove each kind of subscription.
const SUBSCRIBERS: [(ChannelKind, &str, &str); 3] = [
    (ChannelKind::Channel, "subscribe", "unsubscribe"),
    (ChannelKind::Pattern, "psubscribe", "punsubscribe"),
    (ChannelKind::Shard, "ssubscribe", "sunsubscribe"),
];

/// Whether the effect of a command on the session is known here.
pub(super) fn is_supported(name: &str, is_cluster: bool) -> bool {
    match name {
        // The relay subscribes on all shards, which a foreign cluster refuses.
        "ssubscribe" | "sunsubscribe" => !is_cluster,
        "auth" | "client|getname" | "client|help" | "client|id" | "client|info" | "client|list"
        | "client|no-evict" | "client|no-touch" | "client|setinfo" | "client|setname"
        | "discard" | "exec" | "hello" | "multi" | "quit" | "readonly" | "readwrite" | "reset"
        | "select" | "unwatch" | "watch" => true,
        _ => subscriber(name.as_bytes()).is_some(),
    }
}

/// Returns the kind of subscription that a command changes, and whether it adds one.
fn subscriber(name: &[u8]) -> Option<(ChannelKind, bool)> {
    SUBSCRIBERS.into_iter().find_map(|(kind, add, remove)| {
        let adds = name == add.as_bytes();
        (adds || name == remove.as_bytes()).then_some((kind, adds))
    })
}

fn confirmation(reply: &Received) -> Option<SubscriptionChange> {
    let (Value::Array(words) | Value::Push(words)) = reply.value()? else {
        return None;
    };
    let (kind, adds) = subscriber(words.first()?.bytes()?)?;
    let subscription = Subscription::new(kind, words.get(1)?.bytes()?);
    Some(match adds {
        true => SubscriptionChange::Added(subscription),
        false => SubscriptionChange::Removed(subscription),
    })
}

/// Returns the position of the value of HELLO's last `option`.
fn hello_option(args: Args<'_>, option: &str) -> Option<usize> {
    let (mut at, mut found) = (2, None);
    while at < args.len() {
        found = args.is(at, option).then_some(at + 1).or(found);
        at += if args.is(at, "auth") { 3 } else { 2 };
    }
    found
}

/// Returns the credentials and the password in a request.
pub(super) fn login<'a>(name: &str, args: Args<'a>) -> Option<(Credentials, &'a [u8])> {
    let (user, password) = match name {
        "auth" if args.len() == 2 => (&b"default"[..], args.at(1)),
        "auth" => (args.at(1), args.at(2)),
        "hello" => hello_option(args, "auth").and_then(|at| args.get(at).zip(args.get(at + 1)))?,
        _ => return None,
    };
    let sha256 = PasswordHash::of(password).to_string();
    Some((
        Credentials::Password {
            user: user.to_vec(),
            sha256,
        },
        password,
    ))
}

pub(super) fn conclude_subscription(replies: &[Received]) -> Verdict {
    let mut verdict = Verdict::reply(Vec::from_iter(
        replies.iter().flat_map(|reply| &reply.bytes).copied(),
    ));
    verdict.changes.subscriptions = replies.iter().filter_map(confirmation).collect();
    verdict
}

impl Remote {
    pub(super) fn confirm(&mut self, reply: &Received) {
        match confirmation(reply) {
            Some(SubscriptionChange::Added(added)) => self.subscriptions.insert(added),
            Some(SubscriptionChange::Removed(removed)) => self.subscriptions.remove(&removed),
            _ => false,
        };
    }
}

impl Adapter {
    /// Sends the requests that must succeed before those of the client. Returns a verdict if the connection cannot serve it.
    pub(super) fn set_up(&mut self, exchange: &mut Exchange) -> Option<Verdict> {
        let mut subscriptions = None;
        if let Some(restore) = exchange.extras.restore.take() {
            let (old, new) = (&self.options, &restore.options);
            let fixed = |options: &Options| (options.db, options.is_resp3, options.no_touch);
            if new.is_monitor || new.tracker.is_some() || new.replies != ReplyMode::On {
                return Some(Verdict::end(End::Close));
            } else if self.remote.is_set_up
                && (fixed(old) != fixed(new) || self.credentials != restore.credentials)
            {
                // The relay attaches again, with a new connection.
                return Some(Verdict::end(End::Unavailable));
            }
            self.options = restore.options;
            self.credentials = restore.credentials;
            self.transaction = restore.transaction;
            subscriptions = restore.subscriptions;
        }
        if !self.remote.is_set_up && self.greet(exchange).is_none() {
            return Some(Verdict::end(End::Close));
        }
        let has_stale_watch =
            self.remote.watch.is_some() && self.remote.watch != self.options.watch;
        let scripts = exchange
            .extras
            .supplement
            .take()
            .unwrap_or_default()
            .scripts;
        let changes = has_stale_watch
            || exchange.extras.is_asking
            || subscriptions.is_some()
            || !scripts.is_empty();
        if self.remote.is_in_multi && (changes || self.transaction.is_none()) {
            // Nothing is queued there, and the user may lack the permission for DISCARD.
            self.send_words(exchange, &["EXEC"]);
            (self.remote.is_in_multi, self.remote.watch) = (false, None);
        } else if has_stale_watch {
            self.send_words(exchange, &["UNWATCH"]);
            self.remote.watch = None;
        }
        if subscriptions.is_some_and(|wanted| self.resubscribe(exchange, wanted).is_none()) {
            return Some(Verdict::end(End::Close));
        }
        for source in scripts {
            self.send(exchange, [&b"SCRIPT"[..], b"LOAD", &source]);
        }
        if exchange.extras.is_asking {
            self.send_words(exchange, &["ASKING"]);
        }
        if self.transaction.is_some() && !std::mem::replace(&mut self.remote.is_in_multi, true) {
            self.send_words(exchange, &["MULTI"]);
        }
        None
    }

    /// Returns `None` if an ordinary subscription would move between shards, which can lose or repeat its messages.
    fn resubscribe(&mut self, exchange: &mut Exchange, wanted: Vec<Subscription>) -> Option<()> {
        let wanted = BTreeSet::from_iter(wanted);
        for subscription in &wanted ^ &self.remote.subscriptions {
            if !subscription.is_for_events() {
                return None;
            }
            let (kind, name) = subscription.parts();
            let (_, add, remove) = SUBSCRIBERS.into_iter().find(|(known, ..)| *known == kind)?;
            let command = match wanted.contains(&subscription) {
                true => add,
                false => remove,
            };
            self.send(exchange, [command.as_bytes(), name]);
        }
        Some(())
    }

    /// Returns `None` if the client has authenticated before this site became a standby, so that its password is unknown.
    fn greet(&mut self, exchange: &mut Exchange) -> Option<()> {
        // The link's TLS certificate may have authenticated the link's user.
        self.send_words(exchange, &["RESET"]);
        match self.credentials.clone() {
            Credentials::Password { user, .. } => {
                let password = self.password.borrow().clone()?;
                self.send(exchange, [&b"AUTH"[..], &user, &password]);
            }
            Credentials::Token { .. } => return None,
            Credentials::Initial | Credentials::Anonymous => self.send_words(exchange, &["PING"]),
        }
        let options = self.options.clone();
        if options.is_resp3 {
            self.send_words(exchange, &["HELLO", "3"]);
        }
        if options.db != 0 {
            self.send_words(exchange, &["SELECT", &options.db.to_string()]);
        }
        if options.no_touch {
            self.send_words(exchange, &["CLIENT", "NO-TOUCH", "ON"]);
        }
        if !options.name.is_empty() {
            // Unlike CLIENT SETNAME, this needs no permission.
            let version = if options.is_resp3 { b"3" } else { b"2" };
            self.send(
                exchange,
                [&b"HELLO"[..], version, b"SETNAME", &options.name],
            );
        }
        Some(())
    }

    pub(super) fn send_words(&mut self, exchange: &mut Exchange, words: &[&str]) {
        self.send(exchange, words.iter().map(|word| word.as_bytes()));
    }

    /// Returns a verdict if the source has not accepted the session.
    pub(super) fn conclude_setup(
        &mut self,
        mut replies: &[Received],
        around: &impl EntryNode,
    ) -> Option<Verdict> {
        if !std::mem::replace(&mut self.remote.is_set_up, true) {
            self.remote.is_authenticated =
                !replies[1].bytes.starts_with(b"-NOAUTH") && around.accepts(&self.credentials);
            // Redis 6.0 has neither RESET nor users from certificates, and PING may fail.
            let has_password = matches!(self.credentials, Credentials::Password { .. });
            replies = &replies[if has_password { 1 } else { 2 }..];
        }
        let failure = replies.iter().find(|reply| reply.is_error())?;
        let may_pass =
            failure.bytes.starts_with(b"-BUSY") || replies::refusal(failure, around).is_some();
        Some(Verdict::end(if may_pass {
            End::Unavailable
        } else {
            End::Close
        }))
    }

    pub(super) fn start_session(
        &mut self,
        exchange: &mut Exchange,
        args: Args<'_>,
        around: &impl EntryNode,
    ) -> Option<Verdict> {
        let name = self.name(args);
        let is_cluster = self.policies.is_cluster;
        match name {
            "quit" => {
                return Some(Verdict {
                    end: End::Close,
                    ..Verdict::reply(b"+OK\r\n")
                });
            }
            // All reads go to the primary.
            "readonly" | "readwrite" => return Some(Verdict::reply(b"+OK\r\n")),
            "reset" => return Some(self.reset(around)),
            "watch"
                if is_cluster
                    && self
                        .options
                        .watch
                        .is_some_and(|watch| watch.slot != Slot::of(args.at(1))) =>
            {
                return Some(Verdict::error(CROSS_SLOT));
            }
            _ if login(name, args)
                .is_some_and(|(credentials, _)| !around.accepts(&credentials)) =>
            {
                return Some(Verdict::error(
                    "WRONGPASS invalid username-password pair or user is disabled.",
                ));
            }
            _ => {}
        }
        exchange.kind = Kind::Session;
        self.send(exchange, args.from(0));
        if let Some((kind, _)) = subscriber(name.as_bytes()) {
            let current = self
                .remote
                .subscriptions
                .iter()
                .filter(|known| known.parts().0 == kind);
            exchange.kind = Kind::Subscription;
            exchange.missing = if args.len() > 1 {
                args.len() - 1
            } else {
                current.count().max(1)
            };
        }
        None
    }

    /// The session continues on a new connection.
    fn reset(&mut self, around: &impl EntryNode) -> Verdict {
        let Options {
            lib_name, lib_ver, ..
        } = std::mem::take(&mut self.options);
        self.password.take();
        self.remote.subscriptions.clear();
        self.remote.is_authenticated = around.accepts(&Credentials::Anonymous);
        self.is_spent = true;
        let mut verdict = Verdict::reply(b"+RESET\r\n");
        verdict.changes.options = Some(Options {
            lib_name,
            lib_ver,
            ..Options::default()
        });
        verdict.changes.credentials = Some(Credentials::Anonymous);
        verdict.changes.transaction = Some(TransactionChange::Ended);
        verdict.changes.subscriptions = vec![SubscriptionChange::Cleared];
        verdict
    }

    pub(super) fn conclude_session(&mut self, exchange: &Exchange, reply: &Received) -> Verdict {
        let args = exchange.requests[0].args();
        let name = self.name(args);
        let mut verdict = Verdict::reply(
            replies::as_standalone(name, reply).unwrap_or_else(|| reply.bytes.clone()),
        );
        if reply.is_error() {
            // Redis 6 applies the options of HELLO that precede an invalid one.
            self.is_spent |= name == "hello" && args.len() > 2;
            return verdict;
        }
        if let Some((credentials, password)) = login(name, args) {
            self.password.replace(Some(password.to_vec()));
            self.remote.is_authenticated = true;
            self.remote.scripting = Scripting::default();
            self.credentials = credentials.clone();
            verdict.changes.credentials = Some(credentials);
        }
        let options = &mut self.options;
        match name {
            "hello" => {
                options.is_resp3 = reply.bytes.starts_with(b"%");
                if let Some(name) = hello_option(args, "setname").and_then(|at| args.get(at)) {
                    options.name = name.to_vec();
                }
            }
            "select" => {
                options.db = number::parse_u64(args.at(1)).map_or(options.db, |db| db as usize)
            }
            "client|setname" => options.name = args.at(2).to_vec(),
            "client|setinfo" if args.is(2, "lib-name") => options.lib_name = args.at(3).to_vec(),
            "client|setinfo" => options.lib_ver = args.at(3).to_vec(),
            "client|no-evict" => options.no_evict = args.is(2, "on"),
            "client|no-touch" => options.no_touch = args.is(2, "on"),
            "unwatch" => (options.watch, self.remote.watch) = (None, None),
            "watch" => {
                let watch = Watch {
                    sequence: exchange.sequence,
                    request: 0,
                    slot: Slot::of(args.at(1)),
                };
                options.watch.get_or_insert(watch);
                self.remote.watch.get_or_insert(watch);
            }
            "multi" => {
                self.remote.is_in_multi = true;
                self.transaction = Some(Queue::default());
                verdict.changes.transaction = Some(TransactionChange::Started(Queue::default()));
            }
            _ => {}
        }
        verdict.changes.options = Some(options.clone());
        verdict
    }
}
