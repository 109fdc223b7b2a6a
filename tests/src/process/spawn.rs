//! Spawns children that die with this process, even if it is killed.
//!
//! Linux sends the parent-death signal when the spawning *thread* exits, and test threads are short-lived. All children
//! are therefore spawned by one long-lived thread.

use std::io;
use std::process::{Child, Command};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::sys;

const TRIM_INTERVAL: Duration = Duration::from_secs(2);

struct SpawnRequest {
    command: Command,
    cpu: Option<usize>,
    reply: Sender<io::Result<Child>>,
}

/// Starts `command`, on `cpu` only if one is given.
pub(crate) fn spawn(command: Command, cpu: Option<usize>) -> io::Result<Child> {
    static SPAWNER: OnceLock<Mutex<Sender<SpawnRequest>>> = OnceLock::new();
    let spawner = SPAWNER.get_or_init(|| Mutex::new(start_spawner()));
    let (reply, child) = channel();
    let request = SpawnRequest {
        command,
        cpu,
        reply,
    };
    let gone = || io::Error::other("the spawner thread has exited");
    spawner
        .lock()
        .map_err(|_| gone())?
        .send(request)
        .map_err(|_| gone())?;
    child.recv().map_err(|_| gone())?
}

fn start_spawner() -> Sender<SpawnRequest> {
    let (requests, inbox) = channel::<SpawnRequest>();
    std::thread::spawn(move || {
        let mut trimmed_at = Instant::now();
        for mut request in inbox {
            // A fork copies the page tables, also for the hundreds of megabytes that earlier tests have freed.
            if trimmed_at.elapsed() > TRIM_INTERVAL {
                sys::release_free_memory();
                trimmed_at = Instant::now();
            }
            sys::kill_with_parent(&mut request.command, request.cpu);
            // The caller is gone, so kill the child.
            if let Err(unwanted) = request.reply.send(request.command.spawn())
                && let Ok(mut child) = unwanted.0
            {
                let _ = child.kill();
            }
        }
    });
    requests
}
