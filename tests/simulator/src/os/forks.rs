//! Real processes. A fork copies the whole simulated world, so many trials can continue from one moment.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, ptr};

use super::outside;

/// A thread that spins without a system call stops the simulation, and is found by this limit.
const CPU_SECONDS_MAX: u64 = 60;

/// Counters that all processes share.
pub(crate) struct Totals {
    pub(crate) passed: AtomicUsize,
    pub(crate) failed: AtomicUsize,
}

pub(crate) static TOTALS: LazyLock<&Totals> = LazyLock::new(|| {
    // SAFETY: the mapping is never removed, and zeros are valid counters.
    unsafe {
        let page = libc::mmap(
            ptr::null_mut(),
            size_of::<Totals>(),
            libc::PROT_READ | libc::PROT_WRITE,
            libc::MAP_SHARED | libc::MAP_ANONYMOUS,
            -1,
            0,
        );
        assert_ne!(page, libc::MAP_FAILED);
        &*page.cast()
    }
});

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Parent,
    Child,
}

/// The running children of this process, with their names.
#[derive(Default)]
pub(crate) struct Children(Vec<(i32, String)>);

impl Children {
    pub(crate) fn fork(&mut self, name: String) -> Side {
        LazyLock::force(&TOTALS);
        // SAFETY: the process has one thread. glibc's wrapper is avoided, because it would inspect a fiber's control block.
        let pid = outside(|| unsafe { libc::syscall(libc::SYS_fork) });
        assert!(pid >= 0, "fork: {}", io::Error::last_os_error());
        if pid > 0 {
            self.0.push((pid as i32, name));
            return Side::Parent;
        }
        let limit = libc::rlimit {
            rlim_cur: CPU_SECONDS_MAX,
            rlim_max: CPU_SECONDS_MAX,
        };
        // SAFETY: the arguments are valid, and affect only this process.
        unsafe {
            libc::setrlimit(libc::RLIMIT_CPU, &limit);
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
        }
        Side::Child
    }

    /// Waits until at most `count` are running. A child that has died counts as a failure.
    pub(crate) fn wait_until(&mut self, count: usize) {
        while self.0.len() > count {
            let mut status = 0;
            // SAFETY: the pointer is valid.
            let pid = unsafe { libc::wait(&mut status) };
            assert!(pid > 0, "wait: {}", io::Error::last_os_error());
            for (_, name) in self
                .0
                .extract_if(.., |child| child.0 == pid)
                .filter(|_| status != 0)
            {
                TOTALS.failed.fetch_add(1, Ordering::Relaxed);
                print(&format!(
                    "FAILED {name}: the simulator has died with wait status {status}"
                ));
            }
        }
    }
}

/// Forks, and returns in the parent only after the child has ended.
pub(crate) fn branch(name: String) -> Side {
    let mut children = Children::default();
    let side = children.fork(name);
    children.wait_until(0);
    side
}

/// Prints a line on the real standard output, past the buffer and the lock that simulated processes use.
pub(crate) fn print(line: &str) {
    let line = format!("{line}\n");
    // SAFETY: the buffer has this length.
    outside(|| unsafe { libc::write(libc::STDOUT_FILENO, line.as_ptr().cast(), line.len()) });
}

pub(crate) fn exit(code: i32) -> ! {
    // SAFETY: it has no preconditions.
    unsafe { libc::_exit(code) }
}
