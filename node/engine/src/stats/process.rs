//! Process and host statistics from the operating system, and thread scheduling.
#![expect(
    unsafe_code,
    reason = "std has no safe wrappers for these system calls"
)]

use std::fs;
use std::mem::MaybeUninit;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

/// CPU time consumed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CpuTime {
    /// Time in kernel mode.
    pub system: Duration,
    /// Time in user mode.
    pub user: Duration,
}

impl CpuTime {
    /// Returns the CPU time of this process.
    pub fn of_process() -> CpuTime {
        CpuTime::of(libc::RUSAGE_SELF)
    }

    /// Returns the CPU time of terminated child processes.
    pub fn of_children() -> CpuTime {
        CpuTime::of(libc::RUSAGE_CHILDREN)
    }

    /// Returns the CPU time of the calling thread (Linux only).
    pub fn of_thread() -> Option<CpuTime> {
        #[cfg(target_os = "linux")]
        return Some(CpuTime::of(libc::RUSAGE_THREAD));
        #[cfg(not(target_os = "linux"))]
        return None;
    }

    fn of(target: libc::c_int) -> CpuTime {
        let mut usage = MaybeUninit::<libc::rusage>::zeroed();
        // SAFETY: the call writes a `rusage` into memory of that size; all zeros are a valid one if it fails.
        let usage = unsafe {
            libc::getrusage(target, usage.as_mut_ptr());
            usage.assume_init()
        };
        CpuTime {
            system: duration(usage.ru_stime),
            user: duration(usage.ru_utime),
        }
    }
}

fn duration(time: libc::timeval) -> Duration {
    let seconds = Duration::from_secs(u64::try_from(time.tv_sec).unwrap_or(0));
    seconds + Duration::from_micros(u64::try_from(time.tv_usec).unwrap_or(0))
}

/// The CPU clock of one thread, readable from any thread.
#[derive(Debug, Clone, Copy)]
pub struct ThreadClock(libc::clockid_t);

impl ThreadClock {
    /// Returns the clock of the calling thread.
    #[cfg(target_os = "linux")]
    pub fn of_this_thread() -> Option<ThreadClock> {
        let mut clock = 0;
        // SAFETY: the calling thread is alive, and `clock` is valid for writes.
        let result = unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut clock) };
        (result == 0).then_some(ThreadClock(clock))
    }

    /// Returns `None`: thread clocks are supported only on Linux.
    #[cfg(not(target_os = "linux"))]
    pub fn of_this_thread() -> Option<ThreadClock> {
        None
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
    #[cfg(target_os = "linux")]
    if may_set_priorities() {
        set_batch_policy();
    }
}

/// Lowers the calling thread's priority to a third of the normal CPU share and lets waking threads preempt it. Does
/// nothing where systemd forbids this.
///
/// # Errors
/// Fails if `sched_setattr` does.
pub fn run_in_background() -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    if may_set_priorities() {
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
            return Err(std::io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Returns whether scheduling system calls are safe to make. The seccomp filter of the packaged systemd units kills a
/// process that makes one. A process cannot inspect its filter, so any service under seccomp skips the calls.
#[cfg(target_os = "linux")]
fn may_set_priorities() -> bool {
    let is_service = std::env::var_os("INVOCATION_ID").is_some();
    let status = || std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    !(is_service && status().lines().any(|line| line == "Seccomp:\t2"))
}

#[cfg(target_os = "linux")]
fn set_batch_policy() {
    // SAFETY: a zeroed `sched_param` is valid for SCHED_BATCH, and the call affects only this thread.
    unsafe {
        let param: libc::sched_param = std::mem::zeroed();
        libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const param);
    }
}

/// Returns the total idle time since boot of the CPUs that this process may use, if available. The resolution is 10 ms.
#[cfg(target_os = "linux")]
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

/// Returns `None`: idle time is available only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn idle_time() -> Option<Duration> {
    None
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

/// Returns the OS name, release and architecture, such as `Linux 6.1.0 x86_64`.
pub fn system_name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(read_system_name);
    &NAME
}

fn read_system_name() -> String {
    let mut names = MaybeUninit::<libc::utsname>::zeroed();
    // SAFETY: the call writes a `utsname` into memory of that size; all zeros are a valid one if it fails.
    let names = unsafe {
        libc::uname(names.as_mut_ptr());
        names.assume_init()
    };
    [
        text(&names.sysname),
        text(&names.release),
        text(&names.machine),
    ]
    .join(" ")
}

/// Converts a C string that ends at a NUL or at the end of the array.
fn text(chars: &[libc::c_char]) -> String {
    let bytes = chars.iter().map(|char| *char as u8);
    String::from_utf8_lossy(&bytes.take_while(|byte| *byte != 0).collect::<Vec<_>>()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_times_advance_with_work() {
        let (before, thread) = (CpuTime::of_process(), CpuTime::of_thread());
        let spent = |a: CpuTime, b: CpuTime| (b.user + b.system) - (a.user + a.system);
        let mut rounds = 0u64;
        while spent(before, CpuTime::of_process()) < Duration::from_millis(5) {
            rounds = std::hint::black_box(rounds + 1);
        }
        if let (Some(before), Some(after)) = (thread, CpuTime::of_thread()) {
            assert!(spent(before, after) > Duration::ZERO);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn thread_clock_is_readable_until_exit() {
        let (clock_tx, clock_rx) = std::sync::mpsc::channel();
        let (stop_tx, stop_rx) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            let clock = ThreadClock::of_this_thread().expect("Linux has thread clocks");
            let start = clock.time().expect("thread is alive");
            let mut rounds = 0u64;
            while clock.time().expect("thread is alive") < start + Duration::from_millis(5) {
                rounds = std::hint::black_box(rounds + 1);
            }
            clock_tx.send(clock).expect("send clock");
            stop_rx.recv().expect("receive stop signal")
        });
        let clock = clock_rx.recv().expect("receive clock");
        assert!(clock.time().expect("thread is alive") >= Duration::from_millis(5));
        stop_tx.send(()).expect("send stop signal");
        thread.join().expect("join thread");
        // The kernel may keep the clock alive briefly after `join` returns.
        let joined = std::time::Instant::now();
        while clock.time().is_some() {
            assert!(joined.elapsed() < Duration::from_secs(10));
            std::thread::yield_now();
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn memory_that_is_written_becomes_resident() {
        let before = resident_memory().expect("/proc/self/statm");
        let block = std::hint::black_box(vec![1u8; 32 << 20]);
        let after = resident_memory().expect("/proc/self/statm");
        assert!(
            after >= before + (16 << 20),
            "{before} {after} {}",
            block.len()
        );
        assert!(total_memory().expect("/proc/meminfo") > after as u64);
    }

    #[test]
    fn system_name_has_three_parts() {
        let name = system_name();
        assert!(name.split(' ').count() >= 3, "{name}");
    }
}
