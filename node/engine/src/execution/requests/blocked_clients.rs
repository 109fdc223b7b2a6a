//! Blocks clients, and serves them when their keys are ready or their timeout expires.

use std::collections::HashSet;

use almandine_acl::Context;
use almandine_catalog::CommandError;
use almandine_datatypes::time_series;
use almandine_datatypes::work::check_overflow;
use almandine_protocol::Reply;
use almandine_storage::keyspace::tier::Reads;

use super::audit::{self, Stage};
use super::batch::Requests;
use super::forwarded;
use super::reply_overflow::{close_client, has_lost_reply};
use crate::clients::reply_limit::ReplyLimit;
use crate::clients::restore::RestoreLock;
use crate::clients::session::{ReplyMode, Session};
use crate::commands::{Services, table, unreadable};
use crate::execution::checks::busy_keys::must_wait_for_keys;
use crate::execution::checks::consistency::accesses_data;
use crate::execution::cluster::slot_transfer::SlotTransfers;
use crate::execution::snapshot::postpone;
use crate::execution::{Caller, Core};
use crate::node::effects::{Effect, PersistenceRequest};
use crate::registries::blocking::{BlockedCommand, Ticket, Waiter};
use crate::registries::wait::{Acknowledgements, Fsync, Wait};

impl Core {
    /// Replies to the clients whose acknowledgements have arrived, or never can because the AOF is disabled.
    pub fn serve_acknowledged(&mut self) {
        for client in self.registries.blocked.ack_waiters() {
            let wait = self
                .registries
                .blocked
                .get(client)
                .map(|waiter| &waiter.command.wait);
            let wanted = wait.and_then(|wait| wait.acknowledgements());
            if !self.params.appendonly
                && wanted.is_some_and(|wanted| wanted.fsync == Fsync::ReplicasAndLocal)
            {
                fail_blocked(self, client, &Acknowledgements::AOF_DISABLED);
            } else if wanted.is_some_and(|wanted| wanted.is_satisfied(Services::new(&self.node))) {
                finish_wait(self, client);
            } else if wanted.is_some_and(|wanted| wanted.fsync == Fsync::Local) {
                if self.params.appendonly {
                    // An earlier fsync may have started before the writes reached the file.
                    self.node
                        .effects
                        .emit(Effect::Persistence(PersistenceRequest::Fsync));
                } else {
                    finish_wait(self, client);
                }
            }
        }
    }

    /// Replies to a client whose flushed keys have been freed. Like the reply to any write, it waits until the write is
    /// durable.
    pub fn finish_flush(&mut self, client: u64) {
        if self.node.journal.is_enabled() {
            self.writer.await_offset(self.node.journal.offset());
        }
        self.unblock(client, b"+OK\r\n".to_vec());
    }

    /// Unblocks a client with the encoded reply `out`.
    pub fn unblock(&mut self, client: u64, out: Vec<u8>) {
        self.unblock_with_status(client, out, None);
    }

    /// Like [`Core::unblock`]. If `error` is set, the command is counted as failed.
    pub(in crate::execution) fn unblock_with_status(
        &mut self,
        client: u64,
        mut out: Vec<u8>,
        error: Option<&CommandError>,
    ) {
        let Some(waiter) = self.registries.blocked.remove(client) else {
            return;
        };
        waiter.stop_waiting(&mut self.keyspace.dbs);
        publish_ack_waiters(self);
        let request = (waiter.command.id, waiter.command.request.args());
        audit::report(
            self,
            request,
            &waiter.session,
            Context::TopLevel,
            Stage::Unblocked(&out),
        );
        if let Some(error) = error.filter(|_| waiter.session.forwarded.is_some()) {
            forwarded::decline_blocked(self, client, error);
        }
        if matches!(waiter.session.replies, ReplyMode::Off | ReplyMode::SkipThis) {
            out.clear();
        }
        let error_code = error.map(CommandError::code);
        waiter.record_stats(&mut self.stats, out.len(), error_code, self.keyspace.now_ms);
        let command = table::entry(waiter.command.id);
        let reveals_data =
            error_code.is_none() && (accesses_data(command) || command.runs_transaction());
        if reveals_data && command.runs_transaction() {
            self.consistency.observe_dataset();
        } else if reveals_data {
            self.consistency.observe_request(command, request.1);
        }
        let client = &waiter.session.client;
        self.registries.outgoing.unblock(client, out, reveals_data);
    }
}

/// Runs the commands of blocked clients again.
pub(in crate::execution) struct BlockedClients<'a> {
    core: &'a mut Core,
    slot_transfers: &'a SlotTransfers,
}

impl<'a> BlockedClients<'a> {
    #[inline]
    pub(in crate::execution) fn new(core: &'a mut Core, slot_transfers: &'a SlotTransfers) -> Self {
        BlockedClients {
            core,
            slot_transfers,
        }
    }

    /// Serves clients blocked on keys that the last command made ready, without charging that time to the command.
    pub(super) fn serve_blocked_after_command(
        &mut self,
        requests: Requests<'_>,
        session: &Session,
    ) {
        let ready = self.core.keyspace.ready_keys();
        if !ready.is_empty() {
            self.core.timer().interrupt_run(requests, session);
            self.serve_blocked(ready);
        }
    }

    /// Serves the clients blocked on the `ready` keys in FIFO order. Serving one client may make further keys ready.
    pub(in crate::execution) fn serve_blocked(&mut self, mut ready: Vec<(usize, Vec<u8>)>) {
        while !ready.is_empty() {
            let mut idle_readers = HashSet::new();
            for key in &ready {
                self.serve_queue(key, &mut idle_readers);
            }
            // A ready key may have expired, as after SWAPDB. No command follows that would journal its removal.
            self.core.record_expired();
            self.core.notify_changes();
            ready = self.core.keyspace.ready_keys();
        }
    }

    /// Serves the clients blocked on one key.
    ///
    /// `idle_readers` have found nothing in any of their streams since the keys became ready. No blocked command adds
    /// an entry, so a retry for each further key would only read all of those streams again.
    fn serve_queue(&mut self, queue: &(usize, Vec<u8>), idle_readers: &mut HashSet<u64>) {
        let (db, key) = (queue.0, queue.1.as_slice());
        let mut after = Ticket::default();
        while let Some((ticket, client)) = self.core.registries.blocked.next_in_queue(queue, after)
        {
            after = ticket;
            if idle_readers.contains(&client) {
                continue;
            }
            let kind = self.core.keyspace.dbs[db].kind(key);
            if kind.is_none() && !self.core.keyspace.dbs[db].waiters.has_delete_waiters(key) {
                break;
            }
            if self.must_postpone(client) {
                postpone(self.core, db, key);
                break;
            }
            if self
                .wait_of(client)
                .is_some_and(|wait| wait.should_retry(kind))
            {
                self.retry_blocked(client);
                if let Some(Wait::Entries(keys, ..)) = self.wait_of(client)
                    && keys.len() > 1
                {
                    idle_readers.insert(client);
                }
            }
        }
    }

    fn wait_of(&self, client: u64) -> Option<&Wait> {
        Some(&self.core.registries.blocked.get(client)?.command.wait)
    }

    /// Like [`BlockedClients::serve_blocked_after_command`], for keys that became ready outside a client's batch.
    pub(in crate::execution) fn serve_ready(&mut self) {
        if !self.core.registries.blocked.is_empty() {
            let ready = self.core.keyspace.ready_keys();
            self.serve_blocked(ready);
        }
    }

    /// Whether a blocked client's command would modify a key that the running snapshot has yet to save, such as the
    /// destination of BLMOVE.
    fn must_postpone(&mut self, client: u64) -> bool {
        if !self.core.is_saving() {
            return false;
        }
        let Some(waiter) = self.core.registries.blocked.get(client) else {
            return false;
        };
        let (id, request) = (waiter.command.id, waiter.command.request.clone());
        let session = waiter.session.clone();
        must_wait_for_keys(self.core, table::entry(id), request.args(), &session)
    }

    /// Runs the command of a blocked client again.
    pub(in crate::execution) fn retry_blocked(&mut self, client: u64) {
        let Some(waiter) = self.core.registries.blocked.get(client) else {
            return;
        };
        let (id, request) = (waiter.command.id, waiter.command.request.clone());
        let mut session = waiter.session.clone();
        // Retry later if a slot migration is waiting for Raft to commit the new owner of the slot.
        if self.slot_transfers.is_running()
            && self.slot_transfers.awaits_slot_owner(
                self.core,
                table::entry(id),
                request.args(),
                session.db,
            )
        {
            return self
                .core
                .registries
                .blocked
                .set_retry(client, Some(self.core.keyspace.now_ms + 1));
        }
        if self.core.registries.restore.locks(session.db) {
            return fail_blocked(self.core, client, &RestoreLock::ERROR);
        }
        if let Some(error) = self.core.consistency.error_for_blocked(table::entry(id)) {
            return fail_blocked(self.core, client, &error);
        }
        let (mut out, db, started) = (Vec::new(), session.db, self.core.stats.now());
        if let Err(denial) =
            self.core
                .authorizer()
                .recheck(id, request.args(), &mut session, Context::TopLevel)
        {
            let error = session.login.user().denial_error(denial, table::entry(id));
            return fail_blocked(self.core, client, &error);
        }
        let needs_receipt = session.forwarded.is_some();
        if needs_receipt {
            self.core.keyspace.changes.begin_transaction();
        }
        session.reply_end = ReplyLimit::of(&self.core.params, &session).bytes();
        self.core.execute(
            Caller::Internal,
            table::entry(id),
            request.args(),
            &mut session,
            &mut out,
        );
        let took = self.core.stats.now().saturating_duration_since(started);
        if let Some(waiter) = self.core.registries.blocked.get_mut(client) {
            waiter.command.took += took;
        }
        let wait = self.core.pending_wait.take();
        self.core.finish_command(db, request.args());
        if has_lost_reply(&session, &out) {
            close_client(self.core, &session);
        }
        if needs_receipt {
            if wait.is_none() {
                forwarded::record_completion(self.core, client, &out);
            }
            self.core.keyspace.changes.end_transaction();
        }
        match wait {
            Some(wait) => self
                .core
                .registries
                .blocked
                .set_retry(client, wait.retry_ms()),
            None => self.core.unblock(client, out),
        }
    }
}

pub(super) fn block(core: &mut Core, mut blocked: BlockedCommand, session: &Session) {
    if let Some(resume) = session
        .forwarded
        .as_ref()
        .and_then(|state| state.resume.as_ref())
    {
        blocked.wait.shorten(resume.waited_ms);
    }
    let db = &mut core.keyspace.dbs[session.db];
    for key in blocked.wait.keys() {
        db.waiters.add(key);
        if blocked.wait.wakes_on_delete() {
            db.waiters.add_delete_waiter(key);
        }
    }
    let mut profile = session.client.profile();
    profile.blocked = true;
    profile.blocked_memory = blocked.request.memory();
    drop(profile);
    // The client may wait for ever, and must not keep records alive.
    let session = Session {
        cold_reads: Reads::default(),
        ..session.clone()
    };
    core.registries.blocked.add(
        session.id(),
        Waiter {
            retry_ms: blocked.wait.retry_ms(),
            command: blocked,
            session,
        },
    );
    publish_ack_waiters(core);
}

/// Publishes the number of clients waiting for acknowledgements. Replica links report acknowledgements only while
/// there are any.
fn publish_ack_waiters(core: &Core) {
    let count = core.registries.blocked.acknowledgement_count();
    core.node.replication.set_ack_waiters(count);
}

/// Sets the target offset for clients that started waiting for acknowledgements before their writes had a
/// replication offset.
pub(in crate::execution) fn set_awaited_offset(core: &mut Core, offset: u64) {
    for client in core.registries.blocked.ack_waiters() {
        if let Some(waiter) = core.registries.blocked.get_mut(client)
            && let Wait::Acknowledgements(wanted, _) = &mut waiter.command.wait
        {
            wanted.offset.get_or_insert(offset);
        }
    }
}

/// Ends the blocked command of `client` with an error.
pub(in crate::execution) fn fail_blocked(core: &mut Core, client: u64, error: &CommandError) {
    let mut out = Vec::new();
    if let Some(waiter) = core.registries.blocked.get(client) {
        Reply::new(&mut out, waiter.session.version).error(error.text_bytes());
    }
    core.unblock_with_status(client, out, Some(error));
}

/// Unblocks a client with a null reply, or with the acknowledgements or samples that have arrived.
pub(in crate::execution) fn finish_wait(core: &mut Core, client: u64) {
    let mut out = Vec::new();
    if let Some(waiter) = core.registries.blocked.get(client) {
        if let Some(error) = core
            .consistency
            .error_for_blocked(table::entry(waiter.command.id))
        {
            return fail_blocked(core, client, &error);
        }
        let limit = ReplyLimit::of(&core.params, &waiter.session);
        let mut reply = Reply::new(&mut out, waiter.session.version).limited_to(limit.bytes());
        match &waiter.command.wait {
            Wait::Acknowledgements(wanted, _) => {
                wanted.write_reply(Services::new(&core.node), &mut reply)
            }
            Wait::Samples {
                key,
                from,
                max_count,
                ..
            } => {
                let keys = &mut core.keyspace.dbs[waiter.session.db];
                if let Err(error) =
                    time_series::write_from(&mut reply, keys, key, *from, *max_count)
                        .and_then(|()| check_overflow(&reply))
                {
                    let error = keys.take_unreadable().map_or(error, unreadable);
                    return fail_blocked(core, client, &error);
                }
                core.record_expired();
                core.notify_changes();
            }
            _ => reply.null_array(),
        }
    }
    core.unblock(client, out);
}
