//! Statistics and limits of the process and its host, and thread scheduling.

#[cfg(target_os = "linux")]
mod cgroup;
#[cfg(target_os = "linux")]
mod pacing;
#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(target_os = "macos", path = "macos.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;
#[cfg(unix)]
mod unix;

use std::sync::LazyLock;
use std::time::Duration;

pub use system::*;
#[cfg(unix)]
pub use unix::*;

/// Keeps huge pages from rounding up the first allocations of the program that invokes it. The heap is first used before
/// `main`, so this defines a constructor, which precedes that of mimalloc with its priority of 101.
#[macro_export]
macro_rules! start_without_huge_pages {
    () => {
        #[cfg(target_os = "linux")]
        #[used]
        #[unsafe(link_section = ".init_array.00100")]
        static DISABLE_HUGE_PAGES: extern "C" fn() = {
            extern "C" fn disable() {
                let _ = $crate::process::allow_huge_pages(false);
            }
            disable
        };
    };
}

/// CPU time consumed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CpuTime {
    /// Time in kernel mode.
    pub system: Duration,
    /// Time in user mode.
    pub user: Duration,
}

/// The soft limit on open files around a call of [`raise_file_limit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaisedLimit {
    pub before: u64,
    pub after: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Execution {
    Running,
    /// No thread runs, but the sockets stay open.
    Suspended,
}

/// Returns the OS name, release and architecture, such as `Linux 6.1.0 x86_64`.
pub fn system_name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(read_system_name);
    &NAME
}

/// Only Linux reports how long a thread has waited for a core.
#[cfg(not(target_os = "linux"))]
#[derive(Debug)]
pub enum ThreadTimes {}

#[cfg(not(target_os = "linux"))]
impl ThreadTimes {
    pub fn of_this_thread() -> Option<ThreadTimes> {
        None
    }

    pub fn busy(&self) -> Option<Duration> {
        match *self {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_times_advance_with_work() {
        let (before, thread) = (CpuTime::of_process(), CpuTime::of_thread());
        let spent = |a: CpuTime, b: CpuTime| (b.user + b.system) - (a.user + a.system);
        let started = std::time::Instant::now();
        // Other tests advance the clock of the process too, possibly before that of this thread has ticked.
        while spent(before, CpuTime::of_process()) < Duration::from_millis(50)
            || (thread.zip(CpuTime::of_thread())).is_some_and(|(a, b)| spent(a, b).is_zero())
        {
            assert!(started.elapsed() < Duration::from_secs(60));
        }
    }

    #[test]
    fn thread_clock_is_readable_until_exit() {
        let (clock_tx, clock_rx) = std::sync::mpsc::channel();
        let (stop_tx, stop_rx) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            let clock = ThreadClock::of_this_thread().expect("a clock");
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
    fn memory_that_is_written_becomes_resident() {
        let before = resident_memory().expect("a size");
        let block = std::hint::black_box(vec![1u8; 32 << 20]);
        let after = resident_memory().expect("a size");
        assert!(
            after >= before + (16 << 20),
            "{before} {after} {}",
            block.len()
        );
        assert!(total_memory().expect("a size") > after as u64);
    }

    #[test]
    fn system_name_has_three_parts() {
        let name = system_name();
        assert!(name.split(' ').count() >= 3, "{name}");
    }
}
