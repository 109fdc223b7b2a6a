//! Clients blocked in a command, served in FIFO order.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use almandine_catalog::{CommandId, OwnedRequest};
use almandine_storage::Databases;

use super::wait::{Deadline, Wait};
use crate::clients::session::Session;
use crate::stats::{ExecutedCommand, Stats};

/// Database index and key.
type Key = (usize, Vec<u8>);

/// A client's position in the queues of its keys. The default precedes all clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The blocked clients of a command thread.
#[derive(Debug, Default)]
pub struct Blocked {
    clients: HashMap<u64, (Ticket, Waiter)>,
    queues: HashMap<Key, BTreeMap<Ticket, u64>>,
    last_ticket: Ticket,
    deadlines: BTreeSet<(i64, u64)>,
    /// Times at which commands are retried even if no key has changed.
    retries: BTreeSet<(i64, u64)>,
    /// Clients blocked in WAIT or WAITAOF.
    acknowledgements: BTreeSet<u64>,
}

/// A blocked command and the state needed to retry it.
#[derive(Debug, Clone)]
pub struct BlockedCommand {
    pub id: CommandId,
    pub request: OwnedRequest,
    /// Bytes of the request on the wire.
    pub request_bytes: usize,
    /// Execution time so far, excluding time spent blocked.
    pub took: Duration,
    pub wait: Wait,
}

/// A blocked client.
#[derive(Debug)]
pub struct Waiter {
    pub command: BlockedCommand,
    /// A copy of the session, which cannot change while the client is blocked.
    pub session: Session,
    /// When to retry the command even if no key has changed.
    pub retry_ms: Option<i64>,
}

impl Waiter {
    /// Records statistics for the finished command. `error_code` is set if it failed.
    pub fn record_stats(
        &self,
        stats: &mut Stats,
        reply_bytes: usize,
        error_code: Option<&str>,
        now_ms: i64,
    ) {
        let BlockedCommand {
            id,
            request,
            request_bytes,
            took,
            ..
        } = &self.command;
        if let Some(code) = error_code {
            stats.failed(stats.index[*id].name, code);
        }
        stats.executed(ExecutedCommand {
            id: *id,
            args: request.args(),
            client: &self.session.client,
            db: self.session.db,
            took: *took,
            request_bytes: *request_bytes,
            reply_bytes,
            now_ms,
        });
    }

    /// Returns whether CLIENT UNBLOCK applies. A MIGRATE in progress, for example, cannot be cancelled.
    pub fn is_cancellable(&self) -> bool {
        let wait = &self.command.wait;
        !wait.keys().is_empty() || wait.acknowledgements().is_some()
    }

    /// Unregisters the waiter from its keys and clears the client's blocked flag.
    pub fn stop_waiting(&self, dbs: &mut Databases) {
        let db = &mut dbs[self.session.db];
        for key in self.command.wait.keys() {
            if self.command.wait.wakes_on_delete() {
                db.waiters.remove_delete_waiter(key);
            }
            db.waiters.remove(key);
        }
        let mut profile = self.session.client.profile();
        (profile.blocked, profile.blocked_memory) = (false, 0);
    }
}

impl Blocked {
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    pub fn count(&self) -> usize {
        self.clients.len()
    }

    pub fn contains(&self, client: u64) -> bool {
        self.clients.contains_key(&client)
    }

    /// Blocks a client, at the back of the queue for each of its keys.
    pub fn add(&mut self, client: u64, waiter: Waiter) {
        self.last_ticket.0 += 1;
        for key in waiter.command.wait.keys() {
            self.queues
                .entry((waiter.session.db, key.clone()))
                .or_default()
                .insert(self.last_ticket, client);
        }
        if let Deadline::At(deadline) = waiter.command.wait.deadline() {
            self.deadlines.insert((deadline, client));
        }
        if let Some(retry_at) = waiter.retry_ms {
            self.retries.insert((retry_at, client));
        }
        if waiter.command.wait.acknowledgements().is_some() {
            self.acknowledgements.insert(client);
        }
        self.clients.insert(client, (self.last_ticket, waiter));
    }

    /// Removes a client from all queues and timers.
    pub fn remove(&mut self, client: u64) -> Option<Waiter> {
        let (ticket, waiter) = self.clients.remove(&client)?;
        for key in waiter.command.wait.keys() {
            let key = (waiter.session.db, key.clone());
            if let Some(queue) = self.queues.get_mut(&key) {
                queue.remove(&ticket);
                if queue.is_empty() {
                    self.queues.remove(&key);
                }
            }
        }
        if let Deadline::At(deadline) = waiter.command.wait.deadline() {
            self.deadlines.remove(&(deadline, client));
        }
        if let Some(retry_at) = waiter.retry_ms {
            self.retries.remove(&(retry_at, client));
        }
        self.acknowledgements.remove(&client);
        Some(waiter)
    }

    /// Returns the oldest client behind `after` that is blocked on `key`.
    pub fn next_in_queue(&self, key: &Key, after: Ticket) -> Option<(Ticket, u64)> {
        let (ticket, client) = self.queues.get(key)?.range(Ticket(after.0 + 1)..).next()?;
        Some((*ticket, *client))
    }

    /// Returns the clients blocked on keys or acknowledgements.
    pub fn cancellable_clients(&self) -> Vec<u64> {
        let clients = self.clients.iter();
        let clients = clients.filter(|(_, (_, waiter))| waiter.is_cancellable());
        clients.map(|(client, _)| *client).collect()
    }

    /// Returns the clients blocked on acknowledgements.
    pub fn ack_waiters(&self) -> Vec<u64> {
        self.acknowledgements.iter().copied().collect()
    }

    /// Returns the number of clients blocked on acknowledgements.
    pub fn acknowledgement_count(&self) -> usize {
        self.acknowledgements.len()
    }

    pub fn get(&self, client: u64) -> Option<&Waiter> {
        self.clients.get(&client).map(|(_, waiter)| waiter)
    }

    pub fn get_mut(&mut self, client: u64) -> Option<&mut Waiter> {
        self.clients.get_mut(&client).map(|(_, waiter)| waiter)
    }

    /// Returns the number of distinct keys that have blocked clients.
    pub fn key_count(&self) -> usize {
        self.queues.len()
    }

    /// Returns the number of clients blocked with a timeout.
    pub fn deadline_count(&self) -> usize {
        self.deadlines.len()
    }

    /// Reschedules the retry of a client that is still blocked.
    pub fn set_retry(&mut self, client: u64, retry_ms: Option<i64>) {
        let Some((_, waiter)) = self.clients.get_mut(&client) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut waiter.retry_ms, retry_ms) {
            self.retries.remove(&(before, client));
        }
        self.retries.extend(retry_ms.map(|at| (at, client)));
    }

    /// Returns the clients whose retry is due, earliest first.
    pub fn due_retries(&self, now_ms: i64) -> Vec<u64> {
        let due = self.retries.iter().take_while(|(at, _)| *at <= now_ms);
        due.map(|(_, client)| *client).collect()
    }

    /// Returns the clients that have timed out, earliest first.
    pub fn timed_out(&self, now_ms: i64) -> Vec<u64> {
        self.deadlines
            .iter()
            .take_while(|(deadline, _)| *deadline <= now_ms)
            .map(|(_, client)| *client)
            .collect()
    }
}
