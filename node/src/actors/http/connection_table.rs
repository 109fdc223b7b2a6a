//! Who is connected. When too many come, who has waited longest with an unfinished request, or with none, makes room: those who
//! ask at once are always heard.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use almandine_engine::process::open_files::HTTP_CONNECTIONS_MAX;
use tokio::task::AbortHandle;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct ConnectionTable(Rc<RefCell<Register>>);

#[derive(Debug, Default)]
struct Register {
    /// By when they were heard last: counted, not timed.
    waiting: BTreeMap<u64, AbortHandle>,
    /// Those that are being answered.
    served: usize,
    count: u64,
}

/// The place of a connection; free when it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    register: Rc<RefCell<Register>>,
    /// Its number among those that wait, and its task; none = it is being answered.
    waits: Option<u64>,
    task: Option<AbortHandle>,
}

impl ConnectionTable {
    /// Runs a connection, which is given its place.
    pub(super) fn admit<F: Future<Output = ()> + 'static>(
        &self,
        visit: impl FnOnce(ConnectionSlot) -> F,
    ) {
        let mut register = self.0.borrow_mut();
        if register.waiting.len() + register.served >= HTTP_CONNECTIONS_MAX {
            // All are being answered: there is a time limit for that.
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
    /// A request is whole: the connection stays until it is answered.
    pub(super) fn begin_answer(&mut self) {
        let mut register = self.register.borrow_mut();
        if let Some(number) = self.waits.take() {
            self.task = register.waiting.remove(&number);
            register.served += 1;
        }
    }

    /// It is: the next one is waited for.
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
