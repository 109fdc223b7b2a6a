//! Transactions are queued here and sent with their EXEC, so that a refused one can run again as a whole.

use std::collections::BTreeSet;

use almandine_catalog::Args;
use almandine_forwarding::UNCERTAIN;
use almandine_forwarding::policy::{Effects, Placement};
use almandine_forwarding::state::{Queue, TransactionChange};
use almandine_forwarding::wire::End;
use almandine_protocol::write_request;

use super::frames::Received;
use super::replies;
use super::{Adapter, Exchange, Kind, Verdict, error, parse};
use crate::plan::first_slot;

pub(super) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

impl Adapter {
    pub(super) fn continue_transaction(&mut self, exchange: &mut Exchange) -> Option<Verdict> {
        match self.name(exchange.requests[0].args()) {
            "exec" => return self.start_exec(exchange),
            "discard" => return Some(self.end_transaction(b"+OK\r\n")),
            _ => {}
        }
        let mut verdict = Verdict::end(End::Continue);
        let mut more = Queue::default();
        for request in &exchange.requests {
            let args = request.args();
            verdict
                .replies
                .push(match (self.name(args), self.admit_queued(args)) {
                    ("exec" | "discard" | "quit" | "reset", _) => break,
                    ("multi", _) => error("ERR MULTI calls can not be nested"),
                    ("watch", _) => error("ERR WATCH inside MULTI is not allowed"),
                    (_, Ok(())) => {
                        write_request(args.from(0), &mut more.requests);
                        b"+QUEUED\r\n".to_vec()
                    }
                    (_, Err(reply)) => {
                        more.is_aborted = true;
                        reply
                    }
                });
        }
        let queue = self.transaction.get_or_insert_default();
        queue.requests.extend_from_slice(&more.requests);
        queue.is_aborted |= more.is_aborted;
        more.is_aborted = queue.is_aborted;
        verdict.changes.transaction = Some(TransactionChange::Extended(more));
        Some(verdict)
    }

    fn admit_queued(&self, args: Args<'_>) -> Result<(), Vec<u8>> {
        let (command, policy) = self.admit(args)?;
        let name = command.name;
        if (policy.effects.contains(Effects::SESSION) && name != "unwatch")
            || replies::cursor_position(name).is_some()
            || (self.policies.is_cluster && matches!(policy.placement, Placement::Everywhere(_)))
        {
            return Err(error(format!(
                "ERR '{name}' is not available in a transaction while the endpoint forwards to Redis or Valkey."
            )));
        }
        Ok(())
    }

    fn start_exec(&mut self, exchange: &mut Exchange) -> Option<Verdict> {
        let queue = self.transaction.get_or_insert_default();
        let queued = parse(&queue.requests, usize::MAX);
        let writes = queued
            .iter()
            .any(|request| self.policies.may_write(request.args()));
        let slots = queued.iter().filter_map(|request| {
            let (command, policy) = self.policies.resolve(request.args())?;
            first_slot(command, request.args())
                .filter(|_| !matches!(policy.placement, Placement::Home | Placement::Any))
        });
        let watched = self.options.watch.map(|watch| watch.slot);
        let reply = if queue.is_aborted {
            error("EXECABORT Transaction discarded because of previous errors.")
        } else if writes && exchange.extras.is_uncertain {
            error(UNCERTAIN)
        } else if self.policies.is_cluster && BTreeSet::from_iter(slots.chain(watched)).len() > 1 {
            error(CROSS_SLOT)
        } else if self.options.watch != self.remote.watch {
            Vec::from(if self.options.is_resp3 {
                "_\r\n"
            } else {
                "*-1\r\n"
            })
        } else {
            let requests = queue.requests.clone();
            (exchange.kind, exchange.writes, exchange.missing) = (Kind::Exec, writes, queued.len());
            if let Some(guard) = self.remote.scripting.guard()
                && queued
                    .iter()
                    .any(|request| self.needs_guard(request.args()))
            {
                exchange.is_guarded = true;
                self.send_words(exchange, guard);
            }
            self.output.extend(requests);
            // Its arguments are conditions, which the source must check or reject.
            let exec = exchange.requests[0].clone();
            self.send(exchange, exec.args().from(0));
            return None;
        };
        Some(self.end_transaction(&reply))
    }

    /// `refusal` is the first one in `replies`, and has aborted the transaction.
    pub(super) fn conclude_exec(
        &mut self,
        exchange: &Exchange,
        replies: &[Received],
        refusal: Option<End>,
    ) -> Verdict {
        (self.remote.is_in_multi, self.remote.watch) = (false, None);
        let (last, queued) = replies.split_last().expect("EXEC was sent");
        if exchange.is_guarded
            && self.remote.scripting.rejects_guard(&queued[0].bytes)
            && last.is_error()
        {
            return Verdict::end(End::Continue);
        } else if exchange.is_guarded && !last.is_error() && !last.is_null() {
            self.remote.scripting.rejects_guard(last.after_lines(1));
            let header = format!("*{}\r\n", queued.len() - 1);
            return self.end_transaction(&[header.as_bytes(), last.after_lines(2)].concat());
        }
        match (refusal, queued.iter().find(|reply| reply.is_error())) {
            (Some(end), _) => Verdict::end(end),
            (None, Some(cause)) if last.is_error() => self
                .end_transaction(&[b"-", replies::ABORTED.as_bytes(), &cause.bytes[1..]].concat()),
            (None, _) => self.end_transaction(&last.bytes),
        }
    }

    fn end_transaction(&mut self, reply: &[u8]) -> Verdict {
        self.transaction = None;
        let mut verdict = Verdict::reply(reply);
        verdict.changes.transaction = Some(TransactionChange::Ended);
        verdict.changes.options = self.options.watch.take().map(|_| self.options.clone());
        verdict
    }
}
