//! A script can return any error, also after it has written, so its reply never proves a refusal.
//!
//! It therefore runs in a transaction: the source's refusal aborts that, while the script's own error is a result. Where
//! no transaction is possible, it runs between two sets of *probes*, which the source refuses only if it would not
//! start the script.

use almandine_catalog::Args;
use almandine_forwarding::wire::End;

use super::frames::Received;
use super::{Adapter, EntryNode, Exchange, Kind, Verdict, replies};

/// A *guard* counts as a write, does nothing, and has a reply of one line. Without it, a script that declares no flags
/// would run up to its first write, and could publish or catch the refusal. The second one is for Redis 6, and for users
/// without EVAL.
const GUARDS: [&[&str]; 2] = [
    &["EVAL", "#!lua flags=allow-oom\nreturn 0", "0"],
    &["SWAPDB", "none", "none"],
];

/// What the source has allowed the connection's user so far.
#[derive(Default)]
pub(super) struct Scripting {
    allows_transactions: Option<bool>,
    /// The number of guards that have proved unusable.
    failed_guards: usize,
    /// Set if the transaction was rejected, as for `maxmemory`. The script alone may be accepted.
    skips_transaction: bool,
}

impl Scripting {
    pub(super) fn guard(&self) -> Option<&'static [&'static str]> {
        GUARDS.get(self.failed_guards).copied()
    }

    /// Moves on to the next guard, and returns true, if `reply` shows that the current one is unusable.
    pub(super) fn rejects_guard(&mut self, reply: &[u8]) -> bool {
        let reasons = ["-NOPERM", "-ERR unknown command", "-ERR Error compiling"];
        let is_rejected = reasons.iter().any(|it| reply.starts_with(it.as_bytes()));
        self.failed_guards += usize::from(is_rejected);
        is_rejected
    }
}

/// Whether `min-replicas-to-write` has rejected the guard of a wrapped script, and with it the transaction.
pub(super) fn is_guard_fenced(exchange: &Exchange, replies: &[Received]) -> bool {
    exchange.is_guarded
        && !replies[0].is_error()
        && replies::error_text(&replies[1]) == Some(replies::FENCED)
}

fn await_fence() -> Verdict {
    Verdict::end(End::Declined(replies::FENCED.to_owned()))
}

pub(super) fn conclude_probed(replies: &[Received], around: &impl EntryNode) -> Verdict {
    let refusal = |reply| replies::refusal(reply, around);
    let (before, rest) = replies.split_at(replies.len() / 2);
    let is_confirmed = [before, &rest[1..]]
        .iter()
        .all(|probes| probes.iter().any(|reply| refusal(reply).is_some()));
    match refusal(&rest[0]) {
        Some(end) if is_confirmed => Verdict::end(end),
        _ => Verdict::reply(&rest[0].bytes[..]),
    }
}

impl Adapter {
    /// Whether the request is a script that may write without having declared it.
    pub(super) fn needs_guard(&self, args: Args<'_>) -> bool {
        match self.name(args) {
            "eval" => !args.at(1).starts_with(b"#!"),
            name => name == "evalsha",
        }
    }

    /// Whether a script may run in a transaction, as far as is known. EXEC would end a watch.
    fn may_wrap(&self) -> bool {
        self.remote.scripting.allows_transactions != Some(false)
            && self.remote.watch.is_none()
            && !self.is_subscriber()
    }

    pub(super) fn start_script(
        &mut self,
        exchange: &mut Exchange,
        args: Args<'_>,
        around: &impl EntryNode,
    ) -> Option<Verdict> {
        let guard = self
            .remote
            .scripting
            .guard()
            .filter(|_| self.needs_guard(args));
        exchange.is_guarded = guard.is_some();
        if self.needs_guard(args) && around.is_draining() {
            return Some(await_fence());
        } else if std::mem::take(&mut self.remote.scripting.skips_transaction) || !self.may_wrap() {
            exchange.kind = Kind::Guard;
            match guard {
                Some(guard) => self.send_words(exchange, guard),
                None => self.send_with_probes(exchange),
            }
            return None;
        }
        exchange.kind = match self.remote.scripting.allows_transactions {
            None => Kind::Trial,
            Some(_) => Kind::WrappedScript,
        };
        self.send_words(exchange, &["MULTI"]);
        if let Some(guard) = guard {
            self.send_words(exchange, guard);
        }
        if exchange.kind == Kind::WrappedScript {
            exchange.writes = self.policies.may_write(args);
            self.send(exchange, args.from(0));
        }
        self.send_words(exchange, &["EXEC"]);
        None
    }

    /// A source that lacks replicas for long must still serve the scripts that only read.
    pub(super) fn start_read_only(&mut self, exchange: &mut Exchange) {
        let request = exchange.requests[0].clone();
        let args = request.args();
        let name = format!("{}_ro", self.name(args));
        exchange.kind = Kind::ReadOnlyScript;
        exchange.writes = false;
        if exchange.extras.is_asking {
            self.send_words(exchange, &["ASKING"]);
        }
        let words = Vec::from_iter([name.as_bytes()].into_iter().chain(args.from(1)));
        self.send(exchange, words);
    }

    /// A script that may have failed only for being read-only waits like any write.
    pub(super) fn conclude_read_only(
        &mut self,
        exchange: &mut Exchange,
        replies: &[Received],
    ) -> Option<Verdict> {
        let reply = replies.last().expect("the script was sent");
        let text = replies::error_text(reply).unwrap_or_default();
        let lacks_command = text.starts_with("ERR unknown command")
            || (text.starts_with("NOPERM") && text.contains("_ro'"));
        if lacks_command && !self.may_wrap() {
            self.send_with_probes(exchange);
            return None;
        }
        Some(match text.split(' ').next() {
            Some("ERR" | "NOPERM") => await_fence(),
            _ => Verdict::reply(&reply.bytes[..]),
        })
    }

    /// Outside a transaction, a script that meets the fence has started, and cannot be repeated. It is therefore sent only
    /// after its guard has passed, and not while the fence is being raised.
    pub(super) fn conclude_guard(
        &mut self,
        exchange: &mut Exchange,
        reply: &Received,
        around: &impl EntryNode,
    ) -> Option<Verdict> {
        if self.remote.scripting.rejects_guard(&reply.bytes) {
            return Some(Verdict::end(End::Continue));
        } else if around.is_draining() {
            return Some(await_fence());
        } else if replies::error_text(reply) == Some(replies::FENCED) && !around.is_switching() {
            self.start_read_only(exchange);
        } else if let Some(end) = replies::refusal(reply, around) {
            return Some(Verdict::end(end));
        } else {
            self.send_with_probes(exchange);
        }
        None
    }

    /// The probes use the client's command, so they need no further permission.
    fn send_with_probes(&mut self, exchange: &mut Exchange) {
        let request = exchange.requests[0].clone();
        let args = request.args();
        exchange.kind = Kind::ProbedScript;
        exchange.writes = self.policies.may_write(args);
        // The source checks a script's flags before its number of keys.
        let mut probes = vec![vec![args.at(0), args.at(1), b"-1"]];
        if self.policies.is_cluster {
            // An empty or unknown script gets the redirect for these keys.
            let keys = args
                .integer(2)
                .ok()
                .and_then(|count| usize::try_from(count).ok());
            let keys = args.from(3).take(keys.unwrap_or(0));
            probes.push(
                [args.at(0), b"", args.at(2)]
                    .into_iter()
                    .chain(keys)
                    .collect(),
            );
        }
        let script = Vec::from_iter(args.from(0));
        for request in probes.iter().chain([&script]).chain(&probes) {
            // ASKING covers only one command.
            if exchange.extras.is_asking && exchange.missing > 0 {
                self.send_words(exchange, &["ASKING"]);
            }
            self.send(exchange, request.iter().copied());
        }
    }

    /// The trial is the transaction without the script, which would run unprotected after a rejected MULTI.
    pub(super) fn conclude_trial(&mut self, exchange: &Exchange, replies: &[Received]) -> Verdict {
        let scripting = &mut self.remote.scripting;
        let exec = replies.last().expect("EXEC was sent");
        let is_open = !replies[0].is_error();
        let is_denied = replies::error_text(exec).is_some_and(|text| text.starts_with("NOPERM"));
        scripting.allows_transactions = Some(is_open && !is_denied);
        if exchange.is_guarded && !scripting.rejects_guard(&replies[1].bytes) {
            scripting.rejects_guard(exec.after_lines(1));
        }
        Verdict::end(End::Continue)
    }

    pub(super) fn conclude_wrapped(
        &mut self,
        exchange: &Exchange,
        replies: &[Received],
        refusal: Option<End>,
    ) -> Verdict {
        let scripting = &mut self.remote.scripting;
        let at = 1 + usize::from(exchange.is_guarded);
        let (script, exec) = (&replies[at], &replies[at + 1]);
        if replies[0].is_error() {
            // The user has just lost the permission for MULTI.
            *scripting = Scripting::default();
            return Verdict::reply(&script.bytes[..]);
        } else if !exec.is_error() {
            return Verdict::reply(exec.after_lines(at));
        }
        let has_new_guard = exchange.is_guarded && scripting.rejects_guard(&replies[1].bytes);
        scripting.skips_transaction = refusal.is_none() && !has_new_guard;
        Verdict::end(refusal.unwrap_or(End::Continue))
    }
}
