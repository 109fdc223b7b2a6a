//! Limits the number of HTTP connections. At the limit, the one that has gone longest without a complete request is
//! closed, so slow clients cannot lock out prompt ones.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use almandine_engine::process::open_files::HTTP_CONNECTIONS_MAX;
use tokio::task::AbortHandle;

/// The open HTTP connections.
#[derive(Debug, Default)]
pub(super) struct ConnectionTable(Rc<RefCell<Register>>);

#[derive(Debug, Default)]
struct Register {
    /// Connections that are waiting for a request, by sequence number, oldest first.
    waiting: BTreeMap<u64, AbortHandle>,
    /// The number of connections with a response in progress.
    served: usize,
    count: u64,
}

/// A connection's entry in the table, removed on drop.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    register: Rc<RefCell<Register>>,
    /// The connection's key in `waiting`, or `None` while a response is in progress.
    waits: Option<u64>,
    task: Option<AbortHandle>,
}

impl ConnectionTable {
    /// Spawns a connection's task, evicting another connection if the table is full.
    pub(super) fn admit<F: Future<Output = ()> + 'static>(
        &self,
        visit: impl FnOnce(ConnectionSlot) -> F,
    ) {
        let mut register = self.0.borrow_mut();
        if register.waiting.len() + register.served >= HTTP_CONNECTIONS_MAX {
            // If every connection is responding, reject the new one. Responses have a timeout.
            let Some((_, task)) = register.waiting.pop_first() else {
                return;
            };
            task.abort();
        }
        register.count += 1;
        let number = register.count;
        let place = ConnectionSlot {
            register: self.0.clone(),
            waits: Some(number),
            task: None,
        };
        let task = actix_rt::spawn(visit(place)).abort_handle();
        register.waiting.insert(number, task);
    }
}

impl ConnectionSlot {
    /// Protects the connection from eviction while it responds.
    pub(super) fn begin_answer(&mut self) {
        let mut register = self.register.borrow_mut();
        if let Some(number) = self.waits.take() {
            self.task = register.waiting.remove(&number);
            register.served += 1;
        }
    }

    /// Marks the connection as waiting for its next request.
    pub(super) fn end_answer(&mut self) {
        let mut register = self.register.borrow_mut();
        if let Some(task) = self.task.take() {
            register.served -= 1;
            register.count += 1;
            let number = register.count;
            register.waiting.insert(number, task);
            self.waits = Some(number);
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut register = self.register.borrow_mut();
        match self.waits {
            Some(number) => drop(register.waiting.remove(&number)),
            None => register.served -= 1,
        }
    }
}
