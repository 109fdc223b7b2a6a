//! Spawns children that die with this process, even if it is killed.
//!
//! Linux sends the parent-death signal when the spawning *thread* exits, and test threads are short-lived. All children
//! are therefore spawned by one long-lived thread.

use std::io;
use std::process::{Child, Command};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, OnceLock};

use crate::sys;

struct Order {
    command: Command,
    cpu: Option<usize>,
    answer: Sender<io::Result<Child>>,
}

/// Starts `command`, on `cpu` only if one is given.
pub(crate) fn spawn(command: Command, cpu: Option<usize>) -> io::Result<Child> {
    static SPAWNER: OnceLock<Mutex<Sender<Order>>> = OnceLock::new();
    let spawner = SPAWNER.get_or_init(|| Mutex::new(start_spawner()));
    let (answer, child) = channel();
    let order = Order {
        command,
        cpu,
        answer,
    };
    let gone = || io::Error::other("the thread that starts processes is gone");
    spawner
        .lock()
        .map_err(|_| gone())?
        .send(order)
        .map_err(|_| gone())?;
    child.recv().map_err(|_| gone())?
}

fn start_spawner() -> Sender<Order> {
    let (orders, inbox) = channel::<Order>();
    std::thread::spawn(move || {
        for mut order in inbox {
            sys::tie_child(&mut order.command, order.cpu);
            // The caller is gone, so kill the child.
            if let Err(unwanted) = order.answer.send(order.command.spawn())
                && let Ok(mut child) = unwanted.0
            {
                let _ = child.kill();
            }
        }
    });
    orders
}
