//! Blocks clients, and serves them when their keys are ready or their timeout expires.

use almandine_catalog::Fault;
use almandine_protocol::Reply;
use almandine_storage::Kind;

use super::Shard;
use super::consistency::accesses_data;
use super::executor::execute;
use super::requests::Requests;
use crate::acl::Context;
use crate::clients::session::{Replies, Session};
use crate::commands::{Services, table};
use crate::others::blocked::{Waiter, Waiting};

impl Shard {
    pub(super) fn block(&mut self, waiting: Waiting, session: &Session) {
        let db = &mut self.dbs[session.db];
        for key in &waiting.wait.keys {
            db.wait_for(key);
            if waiting.wait.needs_group() {
                db.wait_for_loss(key);
            }
        }
        let mut profile = session.client.profile();
        profile.blocked = true;
        profile.blocked_memory = waiting.request.memory();
        drop(profile);
        let session = session.clone();
        self.others
            .blocked
            .add(session.id(), Waiter { waiting, session });
        self.count_awaiting();
    }

    /// Publishes the number of clients waiting for acknowledgements. Replica links report acknowledgements only while
    /// there are any.
    fn count_awaiting(&self) {
        let count = self.others.blocked.acknowledgement_count();
        self.node.replication.set_waiting(count);
    }

    /// Sets the target offset for clients that started waiting for acknowledgements before their writes were
    /// journalled.
    pub(super) fn set_awaited_offset(&mut self, offset: u64) {
        for client in self.others.blocked.who_wait_for_acknowledgements() {
            if let Some(waiter) = self.others.blocked.get_mut(client)
                && let Some(wanted) = &mut waiter.waiting.wait.acknowledgements
            {
                wanted.offset.get_or_insert(offset);
            }
        }
    }

    /// Replies to the clients whose acknowledgements have arrived.
    pub fn serve_acknowledged(&mut self) {
        for client in self.others.blocked.who_wait_for_acknowledgements() {
            let wait = self
                .others
                .blocked
                .get(client)
                .map(|waiter| &waiter.waiting.wait);
            let wanted = wait.and_then(|wait| wait.acknowledgements);
            if wanted.is_some_and(|wanted| wanted.are_here(Services::of(&self.node))) {
                self.time_out(client);
            }
        }
    }

    /// Serves clients blocked on keys that the last command made ready, without charging that time to the command.
    pub(super) fn serve_after(&mut self, requests: Requests<'_>, session: &Session) {
        let ready = self.ready_keys();
        if !ready.is_empty() {
            self.timer().interrupt_run(requests, session);
            self.serve(ready);
        }
    }

    /// Serves the clients blocked on the `ready` keys in FIFO order. Serving one client may make further keys ready.
    pub(super) fn serve(&mut self, mut ready: Vec<(usize, Vec<u8>)>) {
        while !ready.is_empty() {
            for (db, key) in ready {
                for client in self.others.blocked.queue(db, &key) {
                    let kind = self.dbs[db].kind(&key);
                    if kind.is_none() && !self.dbs[db].would_miss(&key) {
                        break;
                    }
                    if self.must_postpone(client) {
                        self.postpone(db, &key);
                        break;
                    }
                    self.serve_one(client, kind);
                }
            }
            ready = self.ready_keys();
        }
    }

    /// Like [`Shard::serve_blocked_after_command`], for keys that became ready outside a client's batch.
    pub(super) fn serve_ready(&mut self) {
        if !self.others.blocked.is_empty() {
            let ready = self.ready_keys();
            self.serve(ready);
        }
    }

    fn ready_keys(&mut self) -> Vec<(usize, Vec<u8>)> {
        self.dbs
            .iter_mut()
            .enumerate()
            .flat_map(|(db, keys)| keys.drain_ready().into_iter().map(move |key| (db, key)))
            .collect()
    }

    /// Whether a blocked client's command would modify a key that is being saved, such as the destination of BLMOVE.
    fn must_postpone(&mut self, client: u64) -> bool {
        if !self.is_saving() {
            return false;
        }
        let Some(waiter) = self.others.blocked.get(client) else {
            return false;
        };
        let (id, request) = (waiter.waiting.id, waiter.waiting.request.clone());
        let session = waiter.session.clone();
        self.must_wait(table::entry(id), request.args(), &session)
    }

    /// Retries a blocked client's command if it waits for a value of `kind`. `None` means that the key was deleted.
    fn serve_one(&mut self, client: u64, kind: Option<Kind>) {
        let waiter = self.others.blocked.get(client);
        if waiter.is_some_and(|waiter| waiter.waiting.wait.wants(kind)) {
            self.run_again(client);
        }
    }

    /// Runs the command of a blocked client again.
    pub(super) fn run_again(&mut self, client: u64) {
        let Some(waiter) = self.others.blocked.get(client) else {
            return;
        };
        let (id, request) = (waiter.waiting.id, waiter.waiting.request.clone());
        let mut session = waiter.session.clone();
        if let Some(refusal) = self.consistency.refusal_for_blocked(table::entry(id)) {
            return self.refuse_blocked(client, &refusal);
        }
        let (mut out, db, began) = (Vec::new(), session.db, self.stats.now());
        if let Err(denial) =
            self.authorizer()
                .permit_now(id, request.args(), &mut session, Context::TopLevel)
        {
            let refusal = session.login.user().refusal(denial, table::entry(id));
            return self.refuse_blocked(client, &refusal);
        }
        execute(&mut self.call(table::entry(id), request.args(), &mut session, &mut out));
        let took = self.stats.now().saturating_duration_since(began);
        if let Some(waiter) = self.others.blocked.get_mut(client) {
            waiter.waiting.took += took;
        }
        if let Some(wait) = self.waiting.take() {
            self.others
                .blocked
                .wait_again_until(client, wait.again_ms());
            return self.settle(db, request.args());
        }
        self.settle(db, request.args());
        self.release(client, out);
    }

    /// Ends the blocked command of `client` with an error.
    fn refuse_blocked(&mut self, client: u64, refusal: &Fault) {
        let mut answer = Vec::new();
        if let Some(waiter) = self.others.blocked.get(client) {
            Reply::new(&mut answer, waiter.session.version).error(refusal.text_bytes());
        }
        self.release_as(client, answer, Some(refusal.code()));
    }

    /// Unblocks a client with a null reply, or with the current counts if it waits for acknowledgements.
    pub(super) fn time_out(&mut self, client: u64) {
        let mut answer = Vec::new();
        if let Some(waiter) = self.others.blocked.get(client) {
            if let Some(refusal) = self
                .consistency
                .refusal_for_blocked(table::entry(waiter.waiting.id))
            {
                return self.refuse_blocked(client, &refusal);
            }
            let mut reply = Reply::new(&mut answer, waiter.session.version);
            match waiter.waiting.wait.acknowledgements {
                None => reply.null_array(),
                Some(wanted) => wanted.answer(Services::of(&self.node), &mut reply),
            }
        }
        self.release(client, answer);
    }

    /// Replies to a client whose flushed keys have been freed. Like the reply to any write, it waits for the journal.
    pub fn end_flush(&mut self, client: u64) {
        if self.node.journal.is_on() {
            self.writer.await_offset(self.node.journal.offset());
        }
        self.release(client, b"+OK\r\n".to_vec());
    }

    /// Unblocks a client with the encoded reply `out`.
    pub fn release(&mut self, client: u64, answer: Vec<u8>) {
        self.release_as(client, answer, None);
    }

    /// Like [`Shard::unblock`]. If `error_code` is set, the command is counted as failed.
    pub(super) fn release_as(&mut self, client: u64, mut answer: Vec<u8>, failed: Option<&str>) {
        let Some(waiter) = self.others.blocked.remove(client) else {
            return;
        };
        waiter.stop_waiting(&mut self.dbs);
        self.count_awaiting();
        if matches!(waiter.session.replies, Replies::Off | Replies::SkipThis) {
            answer.clear();
        }
        waiter.count(&mut self.stats, answer.len(), failed, self.now_ms);
        let command = table::entry(waiter.waiting.id);
        let reveals_data =
            failed.is_none() && (accesses_data(command) || command.runs_transaction());
        self.consistency.observe(reveals_data);
        let client = &waiter.session.client;
        self.others.outgoing.unblock(client, answer, reveals_data);
    }
}
