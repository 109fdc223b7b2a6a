//! Commands that change the cluster: the client gets its reply when the change is decided, for then all nodes know of it.
//!
//! ```text
//!   handler ── propose ──▶ draft, orders        refused at once: that is the reply
//!   end of the command, or of EXEC ── ClusterRequest ──▶ ConfigActor        the reply is held back, the client waits
//!   Decided ──▶ the next request, or the reply; a refusal in its place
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

/// The clients that wait for a decision.
#[derive(Debug, Default)]
pub(super) struct Undecided {
    /// By the ticket of their request.
    awaiting: BTreeMap<u64, Awaiting>,
    last_ticket: u64,
}

impl Undecided {
    pub(super) fn is_empty(&self) -> bool {
        self.awaiting.is_empty()
    }

    /// Sends the next request; false if there is none, or nobody to send it to.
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

/// A client whose requests are under way.
#[derive(Debug)]
struct Awaiting {
    client: u64,
    held: Held,
    /// What is told when this one is done, in order.
    rest: VecDeque<ClusterChange>,
    /// See [`ClusterChange::Reset`].
    gives_keys_up: bool,
}

/// What a client gets when all is done.
#[derive(Debug)]
enum Held {
    /// The outcome itself.
    Outcome,
    /// What EXEC has answered.
    Reply(Vec<u8>),
}

impl Shard {
    /// The command that has run, whose reply begins at `start`, has made a draft: what it wants goes out, and the draft ends.
    /// None if there is nothing, or nobody who could carry it out.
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

    /// A request is done, or refused. What it was before the refused one stays, as in the file of a transaction that was cut.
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
        // FLUSHALL in this form refuses nothing.
        let _ = self.replay(request.args(), &mut Session::internal(), &mut Vec::new());
    }
}
