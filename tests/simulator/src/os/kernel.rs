//! The state of the simulated world, and the loop that runs its threads.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use almandine_storage::Rng;

use super::descriptors::{Descriptors, Fd, Object};
use super::disk::{Condition, Disk, InodeId};
use super::network::Network;
use super::threads::{Signal, Threads};
use super::{HostId, Observer, Process, Step, fiber};

/// The simulated time that a thread takes each time it runs.
const TURN: Duration = Duration::from_micros(3);

pub(super) struct Host {
    pub(super) disk: Disk,
    pub(super) process: Process,
    /// How far its wall clock is ahead of the true time.
    pub(super) clock_offset_ms: i64,
}

#[derive(Clone, Copy)]
pub(super) struct OpenFile {
    pub(super) host: HostId,
    pub(super) inode: InodeId,
    pub(super) position: usize,
    pub(super) appends: bool,
}

pub(super) struct Kernel {
    pub(super) rng: Rng,
    pub(super) threads: Threads,
    pub(super) network: Network,
    pub(super) descriptors: Descriptors,
    pub(super) files: Vec<OpenFile>,
    pub(super) hosts: Vec<Host>,
    pub(super) observer: Observer,
    /// The standard output and error of all processes.
    pub(super) log: String,
    /// A hash of which thread ran when.
    pub(super) trace: u64,
}

struct Global(RefCell<Option<Kernel>>);

// SAFETY: the simulator has only one real thread.
unsafe impl Sync for Global {}

static KERNEL: Global = Global(RefCell::new(None));
/// Whether calls to the C library are simulated.
pub(super) static IS_INSIDE: AtomicBool = AtomicBool::new(false);

/// Gives access to the kernel. `change` must neither suspend nor make a simulated call.
pub(super) fn with<T>(change: impl FnOnce(&mut Kernel) -> T) -> T {
    let mut kernel = KERNEL.0.borrow_mut();
    change(kernel.get_or_insert_with(|| Kernel {
        rng: Rng::new(0),
        threads: Threads::default(),
        network: Network::default(),
        descriptors: Descriptors::default(),
        files: Vec::new(),
        hosts: Vec::new(),
        observer: |_, _| {},
        log: String::new(),
        trace: 0,
    }))
}

impl Kernel {
    pub(super) fn add_descriptor(&mut self, object: impl FnOnce(Fd) -> Object) -> Fd {
        self.descriptors.add(self.threads.host(), object)
    }

    pub(super) fn close(&mut self, fd: Fd) {
        if let Some(Object::Socket(socket)) = self.descriptors.remove(fd) {
            self.network.close(socket);
        }
    }

    /// Ends a process as far as any other can tell. sled has a global lock, which a vanished thread would hold for ever. So
    /// the threads finish their current work as a ghost, with a copy of the disk and without a network.
    pub(super) fn end_process(&mut self, host: HostId, end: Process) {
        if !matches!(
            std::mem::replace(&mut self.hosts[host].process, end),
            Process::Running { .. }
        ) {
            return;
        }
        let ghost = self.hosts.len();
        let mut disk = self.hosts[host].disk.clone();
        disk.condition = Condition::Healthy;
        self.hosts.push(Host {
            disk,
            process: Process::Ghost,
            clock_offset_ms: self.hosts[host].clock_offset_ms,
        });
        self.threads.transfer(host, ghost);
        self.threads.freeze(ghost);
        self.files
            .iter_mut()
            .filter(|file| file.host == host)
            .for_each(|file| file.host = ghost);
        for fd in self.descriptors.of_host(host) {
            if let Ok(Object::Socket(_)) = self.descriptors.get(fd) {
                self.close(fd);
            }
        }
    }

    /// Returns the current host if it is a ghost.
    pub(super) fn ghost(&self) -> Option<HostId> {
        Some(self.threads.host()).filter(|host| self.hosts[*host].process == Process::Ghost)
    }

    pub(super) fn print(&mut self, host: HostId, text: &str) {
        if self.hosts[host].process == Process::Ghost {
            return;
        }
        if self.log.is_empty() || self.log.ends_with('\n') {
            self.log += &format!("{:10.6} host {host}: ", self.threads.now.as_secs_f64());
        }
        self.log += text;
    }

    /// Advances the clock until a thread can run.
    fn next_fiber(&mut self) -> fiber::Fiber {
        self.threads.now += TURN;
        loop {
            let next_arrival = self.network.advance(self.threads.now, &mut self.rng);
            for socket in self.network.changed.drain(..) {
                self.descriptors
                    .notify(Object::Socket(socket), &mut self.threads);
            }
            if let Some(fiber) = self.threads.pick(&mut self.rng) {
                let turn = self.threads.now.as_nanos() as u64 ^ self.threads.current() as u64;
                self.trace = (self.trace.rotate_left(5) ^ turn).wrapping_mul(0x0100_0000_01b3);
                return fiber;
            }
            self.threads.now = next_arrival.min(self.threads.next_deadline());
            assert!(
                self.threads.now < Duration::MAX,
                "all threads wait for ever"
            );
        }
    }
}

pub(super) fn run() -> ! {
    loop {
        let mut fiber = with(Kernel::next_fiber);
        IS_INSIDE.store(true, Ordering::Relaxed);
        let has_finished = fiber.resume();
        IS_INSIDE.store(false, Ordering::Relaxed);
        with(|kernel| {
            if has_finished {
                kernel.threads.finish_current()
            } else {
                kernel.threads.put_back(fiber)
            }
        });
    }
}

pub(super) fn now() -> Duration {
    with(|kernel| kernel.threads.now)
}

/// Returns the deadline of a timeout, or one that never comes.
pub(super) fn deadline(timeout: Option<Duration>) -> Duration {
    timeout.map_or(Duration::MAX, |timeout| now().saturating_add(timeout))
}

/// Suspends the current thread. Returns whether that has ended before the deadline.
pub(super) fn wait(signal: Signal, deadline: Duration) -> bool {
    with(|kernel| kernel.threads.wait(signal, deadline));
    fiber::suspend();
    now() < deadline
}

/// Lets other threads run while a call takes its time.
pub(super) fn take_time(duration: Duration) {
    wait(Signal::Latency, deadline(Some(duration)));
}

/// Sometimes lets other threads run.
pub(super) fn preempt() {
    match with(|kernel| kernel.rng.below(200)) {
        0 => take_time(Duration::from_millis(2)),
        1..30 => take_time(Duration::ZERO),
        _ => {}
    }
}

/// Shows a step to the observer. The caller may be a ghost afterwards.
pub(super) fn announce(host: HostId, step: Step<'_>) {
    let process = super::process(host);
    preempt();
    if super::process(host) == process {
        super::outside(|| with(|kernel| kernel.observer)(host, step));
    }
}
