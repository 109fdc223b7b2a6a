//! Blocks a client whose command changes the cluster until the change is committed.
//!
//! ```text
//!   handler ── propose ──▶ draft topology, proposals             an invalid change fails immediately
//!   end of the command or EXEC ── ClusterRequest ──▶ ConfigActor  the client blocks and its reply is held
//!   result ──▶ the next request, the held reply, or an error
//! ```

use std::collections::{BTreeMap, VecDeque};

use almandine_catalog::{CommandId, OwnedRequest};
use almandine_cluster::refusal::Refusal;
use almandine_cluster::topology::Applied;
use almandine_protocol::Reply;

use super::Shard;
use crate::clients::session::Session;
use crate::cluster::change::ClusterChange;
use crate::cluster::errors::refused;
use crate::commands::table;
use crate::node::orders::{ClusterRequest, Order, Orders};
use crate::others::wait::Wait;

/// The clients that wait for a cluster change to commit.
#[derive(Debug, Default)]
pub(super) struct Undecided {
    /// Keyed by the ticket of the request in flight.
    awaiting: BTreeMap<u64, Awaiting>,
    last_ticket: u64,
}

impl Undecided {
    pub(super) fn is_empty(&self) -> bool {
        self.awaiting.is_empty()
    }

    /// Sends the waiter's next request. Returns false if there is none or it cannot be sent.
    fn send_next(&mut self, orders: &Orders, mut awaiting: Awaiting) -> bool {
        let Some(change) = awaiting.rest.pop_front() else {
            return false;
        };
        awaiting.gives_keys_up = matches!(
            change,
            ClusterChange::Reset {
                gives_keys_up: true,
                ..
            }
        );
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let request = Order::ChangeCluster(ClusterRequest { ticket, change });
        let is_sent = orders.give(request);
        if is_sent {
            self.awaiting.insert(ticket, awaiting);
        }
        is_sent
    }
}

/// A client with a cluster request in flight.
#[derive(Debug)]
struct Awaiting {
    client: u64,
    held: Held,
    /// The changes to send after the current one, in order.
    rest: VecDeque<ClusterChange>,
    /// See [`ClusterChange::Reset`].
    gives_keys_up: bool,
}

/// The reply to send once all changes have succeeded.
#[derive(Debug)]
enum Held {
    /// The result of the last change.
    Outcome,
    /// The encoded reply of EXEC.
    Reply(Vec<u8>),
}

impl Shard {
    /// Submits the changes that the last command drafted, and holds back its reply, which starts at `start`. Returns
    /// `None` if there are no changes or they cannot be sent.
    #[cold]
    pub(super) fn begin_cluster_requests(
        &mut self,
        id: CommandId,
        session: &mut Session,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Option<Wait> {
        let rest = VecDeque::from(self.cluster.take_changes());
        if rest.is_empty() {
            return None;
        }
        let reply = session.attached.cut_off(out, start);
        let held = match table::entry(id).runs_transaction() {
            true => Held::Reply(reply),
            false => Held::Outcome,
        };
        let is_sent = self.undecided.send_next(
            &self.node.orders,
            Awaiting {
                client: session.id(),
                held,
                rest,
                gives_keys_up: false,
            },
        );
        if !is_sent {
            let text = b"ERR The cluster cannot be changed before the node has started";
            Reply::new(out, session.version).error(text);
        }
        is_sent.then(Wait::for_others)
    }

    /// Handles the result of a cluster request. A failure skips the client's remaining changes but does not undo
    /// earlier ones.
    pub fn decide(&mut self, ticket: u64, outcome: Result<Applied, Refusal>) {
        let Some(mut awaiting) = self.undecided.awaiting.remove(&ticket) else {
            return;
        };
        if outcome.is_ok() && std::mem::take(&mut awaiting.gives_keys_up) {
            self.give_keys_up();
        }
        if outcome.is_ok() && !awaiting.rest.is_empty() {
            self.undecided.send_next(&self.node.orders, awaiting);
            return;
        }
        self.answer_cluster_request(awaiting, outcome);
    }

    fn answer_cluster_request(&mut self, awaiting: Awaiting, outcome: Result<Applied, Refusal>) {
        let Some(waiter) = self.others.blocked.get(awaiting.client) else {
            return;
        };
        let mut answer = Vec::new();
        let mut reply = Reply::new(&mut answer, waiter.session.version);
        let mut failed = None;
        match (outcome, awaiting.held) {
            (Err(refusal), _) => {
                let fault = refused(refusal);
                reply.error(fault.text_bytes());
                failed = Some(fault.code().to_owned());
            }
            (Ok(applied), Held::Outcome) => reply.simple(&applied.to_string()),
            (Ok(_), Held::Reply(held)) => answer = held,
        }
        self.release_as(awaiting.client, answer, failed.as_deref());
    }

    fn give_keys_up(&mut self) {
        let words = [b"FLUSHALL".as_slice(), b"ASYNC"];
        let request = OwnedRequest::new(words.into_iter());
        // FLUSHALL ASYNC cannot fail.
        let _ = self.replay(request.args(), &mut Session::internal(), &mut Vec::new());
    }
}
