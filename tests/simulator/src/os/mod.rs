//! A deterministic operating system for several hosts, inside one real thread.
//!
//! `calls/` replaces the functions of the C library through which Rust reaches threads, clocks, files and sockets. The
//! product, Actix, Tokio and sled therefore run unchanged. One seed decides the order of threads and every latency.
//!
//! Each host has a disk and at most one process. Host 0 runs the test itself. Unlike real processes, all share their
//! `static` variables.

#![expect(unsafe_code, reason = "it implements functions of the C library")]

mod calls;
mod contents;
mod descriptors;
mod disk;
mod fiber;
pub(crate) mod forks;
mod heap;
mod kernel;
mod network;
mod threads;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use almandine_storage::Rng;

use self::disk::Disk;
pub(crate) use self::disk::{Condition, Survivors};
use self::fiber::Fiber;
use self::kernel::{Host, IS_INSIDE, with};
pub(crate) use self::network::Path;

pub(crate) type HostId = usize;
type Errno = i32;
type Outcome<T> = Result<T, Errno>;

const TEST_HOST: HostId = 0;
/// The disk of host N is mounted at `/hosts/N`, which is the working directory of its process.
const MOUNTS: &str = "hosts";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Process {
    /// It has not been started, or was killed.
    None,
    /// The remains of a process; see `Kernel::end_process`.
    Ghost,
    Running {
        pid: i32,
    },
    Exited {
        code: i32,
    },
}

/// Something that a process is about to do, and that outlasts it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step<'a> {
    File(FileAction, &'a str),
    /// Bytes for another host, other than the test's.
    Send(Option<HostId>, &'a [u8]),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileAction {
    Create,
    Write,
    Truncate,
    Fsync,
    Rename,
    Link,
    Remove,
}

/// Sees each step before it takes effect, and may crash hosts. It must not block.
pub(crate) type Observer = fn(HostId, Step<'_>);

/// Runs `test` on host 0, and ends the real process with it.
pub(crate) fn run(seed: u64, observer: Observer, test: impl FnOnce() + 'static) -> ! {
    heap::map_arena();
    reseed(seed);
    with(|kernel| kernel.observer = observer);
    start(add_host(), || {
        test();
        forks::exit(0)
    });
    kernel::run()
}

pub(crate) fn reseed(seed: u64) {
    with(|kernel| {
        kernel.rng = Rng::new(seed);
        kernel.network.reseed(seed);
    });
}

/// Runs `work` against the real operating system and heap. Whatever depends on the command line must use it, or it would
/// change the run.
pub(crate) fn outside<T>(work: impl FnOnce() -> T) -> T {
    let was_inside = IS_INSIDE.swap(false, Ordering::Relaxed);
    let result = work();
    IS_INSIDE.store(was_inside, Ordering::Relaxed);
    result
}

pub(crate) fn add_host() -> HostId {
    with(|kernel| {
        kernel.hosts.push(Host {
            disk: Disk::new(),
            process: Process::None,
            clock_offset_ms: 0,
        });
        kernel.hosts.len() - 1
    })
}

/// Returns the hosts other than the test's.
pub(crate) fn hosts() -> impl Iterator<Item = HostId> {
    (TEST_HOST + 1..with(|kernel| kernel.hosts.len()))
        .filter(|host| process(*host) != Process::Ghost)
}

pub(crate) fn directory(host: HostId) -> PathBuf {
    format!("/{MOUNTS}/{host}").into()
}

/// Starts a process, whose exit code `main` returns. The host's partitions end.
pub(crate) fn start(host: HostId, main: impl FnOnce() -> i32 + 'static) {
    let fiber = Fiber::new(|| exit_process(main()));
    with(|kernel| {
        kernel.network.reconnect(host);
        kernel.hosts[host].process = Process::Running {
            pid: kernel.threads.spawn(host, fiber) as i32,
        };
    });
}

fn exit_process(code: i32) -> ! {
    halt_if_ghost();
    with(|kernel| kernel.end_process(kernel.threads.host(), Process::Exited { code }));
    fiber::suspend();
    unreachable!("a thread has outlived its process")
}

/// Does not return if the caller's process has ended.
pub(crate) fn halt_if_ghost() {
    if IS_INSIDE.load(Ordering::Relaxed) && with(|kernel| kernel.ghost().is_some()) {
        fiber::suspend();
    }
}

pub(crate) fn process(host: HostId) -> Process {
    with(|kernel| kernel.hosts[host].process)
}

pub(crate) fn kill(host: HostId) {
    note(host, "kill");
    with(|kernel| kernel.end_process(host, Process::None));
}

/// Stops a host. Until its next start, only the test learns that its connections are gone.
pub(crate) fn cut_power(host: HostId, survivors: Survivors) {
    note(host, "power loss");
    isolate(host);
    with(|kernel| {
        kernel.network.lose_power(host);
        kernel.end_process(host, Process::None);
        kernel.hosts[host]
            .disk
            .lose_power(survivors, &mut kernel.rng);
    });
}

pub(crate) fn freeze(host: HostId) {
    with(|kernel| kernel.threads.freeze(host));
}

pub(crate) fn thaw(host: HostId) {
    with(|kernel| kernel.threads.thaw(host));
}

pub(crate) fn partition(a: HostId, b: HostId) {
    with(|kernel| kernel.network.partition(a, b));
}

/// Sets the time that bytes take between two hosts, in addition to the usual latency.
pub(crate) fn delay(a: HostId, b: HostId, delay: Duration) {
    set_path(
        a,
        b,
        Path {
            delay,
            ..Path::default()
        },
    );
}

pub(crate) fn set_path(a: HostId, b: HostId, path: Path) {
    with(|kernel| kernel.network.set_path(a, b, path));
}

/// A partition in one direction.
pub(crate) fn block(from: HostId, to: HostId) {
    with(|kernel| kernel.network.block(from, to));
}

/// Adds `delay` to each socket from the moment that it sends `prefix`.
pub(crate) fn congest(prefix: &'static [u8], delay: Duration) {
    with(|kernel| kernel.network.congestion = Some((prefix, delay)));
}

/// Partitions a host from all others, except for the test's.
pub(crate) fn isolate(host: HostId) {
    hosts()
        .filter(|other| *other != host)
        .for_each(|other| partition(host, other));
}

pub(crate) fn reconnect(host: HostId) {
    with(|kernel| kernel.network.reconnect(host));
}

/// Moves the wall clock of a host, also for its later processes. Its monotonic clock is unaffected.
pub(crate) fn jump_clock(host: HostId, by_ms: i64) {
    note(host, &format!("the clock jumps by {by_ms} ms"));
    with(|kernel| kernel.hosts[host].clock_offset_ms += by_ms);
}

/// Sets all wall clocks right. A node hides the keys that have expired by its own clock, so only then can digests be compared.
pub(crate) fn synchronize_clocks() {
    with(|kernel| (kernel.hosts.iter_mut()).for_each(|host| host.clock_offset_ms = 0));
}

pub(crate) fn set_disk(host: HostId, condition: Condition) {
    with(|kernel| kernel.hosts[host].disk.condition = condition);
}

/// Gives a host that runs no process an empty disk.
pub(crate) fn replace_disk(host: HostId) {
    assert!(!matches!(process(host), Process::Running { .. }));
    with(|kernel| kernel.hosts[host].disk = Disk::new());
}

/// Makes the files and directories durable whose names end with `suffix`.
pub(crate) fn write_back(host: HostId, suffix: &str) {
    with(|kernel| kernel.hosts[host].disk.write_back(suffix));
}

/// Adds a line to the log.
pub(crate) fn note(host: HostId, text: &str) {
    with(|kernel| kernel.print(host, &format!("*** {text}\n")));
}

pub(crate) fn log() -> String {
    with(|kernel| kernel.log.clone())
}

/// Returns a hash of the run so far.
pub(crate) fn trace() -> u64 {
    with(|kernel| kernel.trace)
}
