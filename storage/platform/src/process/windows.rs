//! The process on Windows.

use std::ffi::OsString;
use std::io;
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};
use std::os::windows::process::CommandExt;
use std::process::Command;
use std::ptr::null_mut;
use std::time::Duration;

use windows_sys::Wdk::System::SystemServices::RtlGetVersion;
use windows_sys::Win32::Foundation::{FILETIME, STATUS_ACCESS_VIOLATION};
use windows_sys::Win32::Media::timeBeginPeriod;
use windows_sys::Win32::System::ProcessStatus::{K32GetProcessMemoryInfo, PROCESS_MEMORY_COUNTERS};
use windows_sys::Win32::System::SystemInformation::{
    GlobalMemoryStatusEx, MEMORYSTATUSEX, OSVERSIONINFOW,
};
use windows_sys::Win32::System::Threading::{
    CREATE_NEW_PROCESS_GROUP, GetCurrentProcess, GetCurrentThread, GetCurrentThreadId,
    GetProcessTimes, GetSystemTimes, GetThreadTimes, OpenThread, SetThreadPriorityBoost,
    THREAD_QUERY_LIMITED_INFORMATION, TerminateProcess,
};

use super::{CpuTime, Execution, RaisedLimit};
use crate::check;

pub const KILL_COMMAND: &str = "taskkill /F /PID";
pub const MONOTONIC_CLOCK: &str = "QueryPerformanceCounter";
/// The fixed limit on the handles of a process.
const HANDLES_MAX: u64 = 1 << 24;

/// Makes timers accurate to 1 ms instead of 16 ms, which heartbeats and busy clients would notice.
pub fn prepare() {
    // SAFETY: the call takes no pointers. The setting ends with the process.
    unsafe { timeBeginPeriod(1) };
}

/// Does nothing, because Windows has no supported way to change the command line of a process.
pub fn overwrite_command_line(_: &[Vec<u8>]) -> io::Result<()> {
    Ok(())
}

fn duration(time: FILETIME) -> Duration {
    Duration::from_micros(
        (u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime)) / 10,
    )
}

impl CpuTime {
    pub fn of_process() -> CpuTime {
        let [created, exited, system, user] = &mut [FILETIME::default(); 4];
        // SAFETY: the results are writable for the call, and stay zero if it fails.
        unsafe { GetProcessTimes(GetCurrentProcess(), created, exited, system, user) };
        CpuTime {
            system: duration(*system),
            user: duration(*user),
        }
    }

    /// Windows does not add up the time of children.
    pub fn of_children() -> CpuTime {
        CpuTime::default()
    }

    pub fn of_thread() -> Option<CpuTime> {
        ThreadClock::of_this_thread()?.times()
    }
}

#[derive(Debug, Clone, Copy)]
pub struct ThreadClock(u32);

impl ThreadClock {
    pub fn of_this_thread() -> Option<ThreadClock> {
        // SAFETY: the call has no preconditions.
        Some(ThreadClock(unsafe { GetCurrentThreadId() }))
    }

    pub fn time(self) -> Option<Duration> {
        self.times().map(|it| it.user + it.system)
    }

    fn times(self) -> Option<CpuTime> {
        let [created, exited, system, user] = &mut [FILETIME::default(); 4];
        // SAFETY: the handle is checked and has one owner, and the results are writable for the call.
        let result = unsafe {
            let thread = OpenThread(THREAD_QUERY_LIMITED_INFORMATION, 0, self.0);
            let thread = (!thread.is_null()).then(|| OwnedHandle::from_raw_handle(thread))?;
            GetThreadTimes(thread.as_raw_handle(), created, exited, system, user)
        };
        (result != 0).then(|| CpuTime {
            system: duration(*system),
            user: duration(*user),
        })
    }
}

/// Only gives up the boost after a wait. Priorities are strict, so a lower one could starve the thread for seconds.
pub fn run_in_background() -> io::Result<()> {
    // SAFETY: the call takes no pointers and affects only this thread.
    check(unsafe { SetThreadPriorityBoost(GetCurrentThread(), 1) } != 0)
}

pub fn idle_time() -> Option<Duration> {
    let mut idle = FILETIME::default();
    // SAFETY: `idle` is writable for the call, and the other results are optional.
    (unsafe { GetSystemTimes(&raw mut idle, null_mut(), null_mut()) } != 0).then(|| duration(idle))
}

pub fn resident_memory() -> Option<usize> {
    let mut counters = PROCESS_MEMORY_COUNTERS::default();
    let size = size_of_val(&counters) as u32;
    // SAFETY: the call writes at most `size` bytes.
    let result = unsafe { K32GetProcessMemoryInfo(GetCurrentProcess(), &raw mut counters, size) };
    (result != 0).then_some(counters.WorkingSetSize)
}

pub fn total_memory() -> Option<u64> {
    let mut status = MEMORYSTATUSEX {
        dwLength: size_of::<MEMORYSTATUSEX>() as u32,
        ..Default::default()
    };
    // SAFETY: `status` states its size and is writable for the call.
    (unsafe { GlobalMemoryStatusEx(&raw mut status) } != 0).then_some(status.ullTotalPhys)
}

pub(super) fn read_system_name() -> String {
    let mut version = OSVERSIONINFOW {
        dwOSVersionInfoSize: size_of::<OSVERSIONINFOW>() as u32,
        ..Default::default()
    };
    // SAFETY: `version` states its size and is writable for the call.
    unsafe { RtlGetVersion(&raw mut version) };
    format!(
        "Windows {}.{}.{} {}",
        version.dwMajorVersion,
        version.dwMinorVersion,
        version.dwBuildNumber,
        std::env::consts::ARCH
    )
}

pub fn raise_file_limit(_: u64) -> io::Result<RaisedLimit> {
    Ok(RaisedLimit {
        before: HANDLES_MAX,
        after: HANDLES_MAX,
    })
}

pub fn start_in_new_group(command: &mut Command) {
    command.creation_flags(CREATE_NEW_PROCESS_GROUP);
}

/// Windows has no documented way to suspend a process.
pub fn set_execution(_: u32, execution: Execution) -> io::Result<()> {
    match execution {
        Execution::Running => Ok(()),
        Execution::Suspended => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Arguments are Unicode, so other bytes are replaced.
pub fn argument_from_bytes(bytes: Vec<u8>) -> OsString {
    String::from_utf8_lossy(&bytes).into_owned().into()
}

pub fn segfault() -> ! {
    // SAFETY: the process terminates inside the call.
    unsafe { TerminateProcess(GetCurrentProcess(), STATUS_ACCESS_VIOLATION.cast_unsigned()) };
    std::process::abort()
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

pub fn host_name() -> io::Result<String> {
    std::env::var("COMPUTERNAME").map_err(io::Error::other)
}

/// Windows has no limit on the size of a process's files.
pub fn survive_file_size_limit() {}
