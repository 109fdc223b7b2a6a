//! The process on macOS.

use std::io;
use std::time::Duration;

use super::CpuTime;

/// macOS needs no adjustment.
pub fn prepare() {}

pub(super) fn command_line() -> *mut libc::c_char {
    // SAFETY: the loader sets up the vector before `main`, and it has at least the program's name.
    unsafe { **libc::_NSGetArgv() }
}

impl CpuTime {
    pub fn of_thread() -> Option<CpuTime> {
        ThreadClock::of_this_thread()?.times()
    }
}

#[derive(Debug, Clone, Copy)]
pub struct ThreadClock(libc::mach_port_t);

impl ThreadClock {
    pub fn of_this_thread() -> Option<ThreadClock> {
        // SAFETY: the calling thread is alive.
        Some(ThreadClock(unsafe {
            libc::pthread_mach_thread_np(libc::pthread_self())
        }))
    }

    pub fn time(self) -> Option<Duration> {
        self.times().map(|it| it.user + it.system)
    }

    fn times(self) -> Option<CpuTime> {
        let (flavor, mut count) = (
            libc::THREAD_BASIC_INFO.cast_unsigned(),
            libc::THREAD_BASIC_INFO_COUNT,
        );
        // SAFETY: the structure holds `count` integers. The port of an exited thread yields an error.
        let info = unsafe {
            let mut info: libc::thread_basic_info = std::mem::zeroed();
            (libc::thread_info(self.0, flavor, (&raw mut info).cast(), &raw mut count) == 0)
                .then_some(info)?
        };
        let duration = |it: libc::time_value_t| {
            Duration::from_secs(it.seconds as u64) + Duration::from_micros(it.microseconds as u64)
        };
        Some(CpuTime {
            system: duration(info.system_time),
            user: duration(info.user_time),
        })
    }
}

pub fn run_in_background() -> io::Result<()> {
    // The lower classes would also throttle the thread's disk I/O.
    let (class, offset) = (libc::qos_class_t::QOS_CLASS_DEFAULT, -5);
    // SAFETY: the call takes no pointers and affects only this thread.
    match unsafe { libc::pthread_set_qos_class_self_np(class, offset) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

/// Not reported: idle time on an efficiency core says little about room for another worker.
pub fn idle_time() -> Option<Duration> {
    None
}

pub fn resident_memory() -> Option<usize> {
    let size = size_of::<libc::proc_taskinfo>() as libc::c_int;
    // SAFETY: the structure holds only integers, and the call writes at most `size` bytes.
    unsafe {
        let mut info: libc::proc_taskinfo = std::mem::zeroed();
        let written = libc::proc_pidinfo(
            libc::getpid(),
            libc::PROC_PIDTASKINFO,
            0,
            (&raw mut info).cast(),
            size,
        );
        (written == size).then_some(info.pti_resident_size as usize)
    }
}

pub fn total_memory() -> Option<u64> {
    // SAFETY: `sysconf` only reads a system constant.
    let read = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    Some(read(libc::_SC_PHYS_PAGES)? * read(libc::_SC_PAGESIZE)?)
}

/// Only Linux has such a scheduling policy.
pub fn disable_wakeup_preemption() {}

/// Only Linux has a policy for this that cannot stop the thread altogether.
pub fn run_when_idle() -> io::Result<()> {
    run_in_background()
}

/// There are no transparent huge pages.
pub fn allow_huge_pages(_: bool) -> io::Result<()> {
    Ok(())
}

/// There is no CPU quota to share.
pub fn run_within_quota(_: &std::sync::atomic::AtomicBool, work: impl FnOnce()) {
    work();
}

/// There are no cgroups.
pub fn memory_limit() -> Option<u64> {
    None
}
