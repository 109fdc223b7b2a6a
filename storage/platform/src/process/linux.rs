//! The process on Linux.

use std::mem::MaybeUninit;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use std::{fs, io};

use super::CpuTime;
pub use super::cgroup::memory_limit;
pub use super::pacing::run_within_quota;
use crate::check;
use crate::confinement::is_confined_service;

/// Adjusts the runtime of a new process. Call it before starting a thread.
///
/// A static glibc is made to ignore `nsswitch.conf`. It would load the host's NSS modules, and those of systemd crash it.
pub fn prepare() {
    crate::signals::emulate_defaults_for_init();
    #[cfg(target_env = "gnu")]
    if cfg!(target_feature = "crt-static") {
        unsafe extern "C" {
            fn __nss_configure_lookup(
                database: *const libc::c_char,
                services: *const libc::c_char,
            ) -> libc::c_int;
        }
        for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
            // SAFETY: both arguments are static C strings. The call fails only for an unknown database.
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}

/// Returns the start of the program's name, which the arguments follow in memory.
pub(super) fn command_line() -> *mut libc::c_char {
    unsafe extern "C" {
        static program_invocation_name: *mut libc::c_char;
    }
    // SAFETY: the C library sets the variable before `main`, and it does not change afterwards.
    unsafe { program_invocation_name }
}

/// Sets whether this process may get transparent huge pages. The kernel zeroes an entire huge page on first touch. On a VM
/// whose host must first back that memory, this stalls all clients for milliseconds when a table grows or a large
/// argument arrives.
pub fn allow_huge_pages(are_allowed: bool) -> io::Result<()> {
    // SAFETY: the call only affects future page faults and does not modify memory.
    check(
        unsafe {
            libc::prctl(
                libc::PR_SET_THP_DISABLE,
                libc::c_ulong::from(!are_allowed),
                0,
                0,
                0,
            )
        } == 0,
    )
}

impl CpuTime {
    /// Returns the CPU time of the calling thread.
    pub fn of_thread() -> Option<CpuTime> {
        Some(CpuTime::of(libc::RUSAGE_THREAD))
    }
}

/// The CPU clock of one thread, readable from any thread.
#[derive(Debug, Clone, Copy)]
pub struct ThreadClock(libc::clockid_t);

impl ThreadClock {
    /// Returns the clock of the calling thread.
    pub fn of_this_thread() -> Option<ThreadClock> {
        let mut clock = 0;
        // SAFETY: the calling thread is alive, and `clock` is valid for writes.
        let result = unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut clock) };
        (result == 0).then_some(ThreadClock(clock))
    }

    /// Returns the thread's CPU time, or `None` if it has exited.
    pub fn time(self) -> Option<Duration> {
        let mut time = libc::timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        // SAFETY: `time` is valid for writes. The clock of an exited thread yields an error, not undefined behavior.
        let result = unsafe { libc::clock_gettime(self.0, &raw mut time) };
        let seconds = u64::try_from(time.tv_sec).ok()?;
        let nanos = u32::try_from(time.tv_nsec).ok()?;
        (result == 0).then(|| Duration::new(seconds, nanos))
    }
}

/// The running and run-queue time of one thread, readable from any thread.
#[derive(Debug)]
pub struct ThreadTimes {
    clock: ThreadClock,
    /// Path of the thread's `schedstat` file.
    schedstat: PathBuf,
}

impl ThreadTimes {
    /// Returns a handle for the calling thread, if the OS provides these statistics.
    pub fn of_this_thread() -> Option<ThreadTimes> {
        let thread = fs::read_link("/proc/thread-self").ok()?;
        let times = ThreadTimes {
            clock: ThreadClock::of_this_thread()?,
            schedstat: Path::new("/proc").join(thread).join("schedstat"),
        };
        times.busy().map(|_| times)
    }

    /// Returns the total time that the thread was running or runnable, or `None` if it has exited.
    pub fn busy(&self) -> Option<Duration> {
        // The fields are run time (ns), run-queue wait time (ns) and time slices.
        let text = fs::read_to_string(&self.schedstat).ok()?;
        let waited = text.split(' ').nth(1)?.parse().ok()?;
        Some(self.clock.time()? + Duration::from_nanos(waited))
    }
}

/// Stops the calling thread from preempting other threads on wakeup. It waits until the running thread blocks or uses
/// up its time slice.
pub fn disable_wakeup_preemption() {
    if !is_confined_service() {
        // It only saves CPU time.
        let _ = set_policy(libc::SCHED_BATCH);
    }
}

/// Lowers the calling thread's priority to a third of the normal CPU share and lets waking threads preempt it. Does
/// nothing where systemd forbids this.
///
/// # Errors
/// Fails if `sched_setattr` does.
pub fn run_in_background() -> io::Result<()> {
    if !is_confined_service() {
        // SAFETY: the attributes are plain data that live until the call returns; 0 is the calling thread.
        let failed = unsafe {
            let attributes = libc::sched_attr {
                size: size_of::<libc::sched_attr>() as u32,
                sched_policy: libc::SCHED_BATCH as u32,
                sched_nice: (libc::getpriority(libc::PRIO_PROCESS, 0) + 5).min(19),
                // From Linux 6.12 on, threads with the default time slice preempt one with a longer slice. Nanoseconds.
                sched_runtime: 5_000_000,
                ..std::mem::zeroed()
            };
            libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0)
        };
        if failed != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Gives the calling thread only the CPU time that others leave, for good. On a busy host that is nearly none. Does nothing
/// where systemd forbids this.
///
/// # Errors
/// Fails if `sched_setscheduler` does.
pub fn run_when_idle() -> io::Result<()> {
    if !is_confined_service() {
        set_policy(libc::SCHED_IDLE)?;
    }
    Ok(())
}

fn set_policy(policy: libc::c_int) -> io::Result<()> {
    // SAFETY: a zeroed `sched_param` is valid for SCHED_BATCH and SCHED_IDLE, and the call affects only this thread.
    let result = unsafe {
        let param: libc::sched_param = std::mem::zeroed();
        libc::sched_setscheduler(0, policy, &raw const param)
    };
    check(result == 0)
}

/// Returns the total idle time since boot of the CPUs that this process may use, if available. The resolution is 10 ms.
pub fn idle_time() -> Option<Duration> {
    let mut usable = MaybeUninit::<libc::cpu_set_t>::zeroed();
    // SAFETY: the call writes at most `size` bytes, and a zeroed `cpu_set_t` is the valid empty set.
    let (result, usable) = unsafe {
        let size = size_of::<libc::cpu_set_t>();
        let result = libc::sched_getaffinity(0, size, usable.as_mut_ptr());
        (result, usable.assume_init())
    };
    if result != 0 {
        return None;
    }
    let is_usable = |cpu: usize| {
        let set_size = usize::try_from(libc::CPU_SETSIZE).unwrap_or(0);
        // SAFETY: the index is below `CPU_SETSIZE`.
        cpu < set_size && unsafe { libc::CPU_ISSET(cpu, &usable) }
    };
    let text = fs::read_to_string("/proc/stat").ok()?;
    let idle = |line: &str| {
        let (cpu, times) = line.strip_prefix("cpu")?.split_once(' ')?;
        // Skips the aggregate first line, which has no CPU number.
        let is_included = is_usable(cpu.parse().ok()?);
        // The columns are user, nice, system and idle.
        let ticks: u64 = times.split(' ').nth(3)?.parse().ok()?;
        is_included.then_some(ticks)
    };
    let ticks: u64 = text.lines().filter_map(idle).sum();
    // SAFETY: `sysconf` only reads a system constant.
    let per_second = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    let per_second = u64::try_from(per_second).ok().filter(|count| *count > 0)?;
    Some(Duration::from_millis(
        ticks.saturating_mul(1000) / per_second,
    ))
}

/// Returns the resident set size in bytes, if available. Keeps a file of this process open, so it must not be called
/// before a fork.
pub fn resident_memory() -> Option<usize> {
    // Opening the file costs several times as much as reading it.
    static STATM: OnceLock<fs::File> = OnceLock::new();
    let file = cached(&STATM, || fs::File::open("/proc/self/statm").ok())?;
    let mut buffer = [0; 64];
    let len = file.read_at(&mut buffer, 0).ok()?;
    let text = str::from_utf8(&buffer[..len]).ok()?;
    let pages: usize = text.split(' ').nth(1)?.parse().ok()?;
    Some(pages * page_size())
}

/// Caches the first success of `read`, which fails while the process is out of file descriptors.
fn cached<T>(cell: &OnceLock<T>, read: impl FnOnce() -> Option<T>) -> Option<&T> {
    cell.get()
        .or_else(|| read().map(|value| cell.get_or_init(|| value)))
}

fn page_size() -> usize {
    // SAFETY: `sysconf` only reads a system constant.
    let size = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    usize::try_from(size).unwrap_or(4096)
}

/// Returns the host's physical memory in bytes, if available.
pub fn total_memory() -> Option<u64> {
    static TOTAL: OnceLock<u64> = OnceLock::new();
    cached(&TOTAL, read_total_memory).copied()
}

fn read_total_memory() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kilobytes: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kilobytes * 1024)
}
