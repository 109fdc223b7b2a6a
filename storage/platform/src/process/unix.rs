//! The process on Linux and macOS.

use std::ffi::{CStr, OsString};
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use super::{CpuTime, Execution, RaisedLimit};
use crate::check;

/// What a user types before a PID to kill a process.
pub const KILL_COMMAND: &str = "kill -9";
/// The source of `Instant`.
pub const MONOTONIC_CLOCK: &str = "POSIX clock_gettime";

/// Makes a write beyond `ulimit -f` fail like any other. By default it kills the process.
pub fn survive_file_size_limit() {
    // SAFETY: the call installs no handler.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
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

    pub(super) fn of(target: libc::c_int) -> CpuTime {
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

pub(super) fn read_system_name() -> String {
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

/// Raises the soft limit on open files toward `wanted`, as far as the system allows.
pub fn raise_file_limit(wanted: u64) -> io::Result<RaisedLimit> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: `limit` is writable for the call.
    check(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } == 0)?;
    let before = limit.rlim_cur;
    limit.rlim_cur = wanted.min(limit.rlim_max);
    // SAFETY: `limit` is readable for the call.
    let set = |limit: &libc::rlimit| unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, limit) } == 0;
    while limit.rlim_cur > before && !set(&limit) {
        // macOS has a maximum below the hard limit that it reports.
        limit.rlim_cur -= limit.rlim_cur.div_ceil(16);
    }
    Ok(RaisedLimit {
        before,
        after: limit.rlim_cur.max(before),
    })
}

/// Keeps Ctrl-C in the terminal from reaching the child.
pub fn start_in_new_group(command: &mut Command) {
    command.process_group(0);
}

/// Suspends or resumes a child process.
pub fn set_execution(pid: u32, execution: Execution) -> io::Result<()> {
    let signal = match execution {
        Execution::Running => libc::SIGCONT,
        Execution::Suspended => libc::SIGSTOP,
    };
    // SAFETY: the call takes no pointers.
    check(unsafe { libc::kill(pid.cast_signed(), signal) } == 0)
}

/// Builds a command-line argument from pieces of `OsStr::as_encoded_bytes`.
pub fn argument_from_bytes(bytes: Vec<u8>) -> OsString {
    OsString::from_vec(bytes)
}

/// Replaces the command line in the process list, and in later results of [`std::env::args_os`]. `shown` has a text of the
/// same length for the program's name and for each argument. Call it before starting a thread.
pub fn overwrite_command_line(shown: &[Vec<u8>]) -> io::Result<()> {
    let mut at = super::system::command_line();
    for (given, shown) in std::env::args_os().zip(shown) {
        assert_eq!(given.len(), shown.len(), "an argument keeps its length");
        // SAFETY: the kernel stores the arguments as adjacent C strings, and more strings follow the last.
        if unsafe { CStr::from_ptr(at) }.to_bytes() != given.as_encoded_bytes() {
            return Err(io::Error::other("the program loader has moved them"));
        }
        // SAFETY: the string is writable and has this length, and no other thread exists that could read it.
        unsafe {
            at.copy_from_nonoverlapping(shown.as_ptr().cast(), shown.len());
            at = at.add(shown.len() + 1);
        }
    }
    Ok(())
}

/// Ends the process as an invalid memory access would.
pub fn segfault() -> ! {
    // SAFETY: restoring the default signal action has no preconditions, and the process terminates inside `raise`.
    unsafe {
        libc::signal(libc::SIGSEGV, libc::SIG_DFL);
        libc::raise(libc::SIGSEGV);
    }
    std::process::abort()
}

/// Returns the name of this host or container.
pub fn host_name() -> io::Result<String> {
    let mut name = [0_u8; 256];
    // SAFETY: the call writes at most `name.len()` bytes to `name`.
    check(unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) } == 0)?;
    let name = name.split(|&byte| byte == 0).next().unwrap_or_default();
    Ok(String::from_utf8_lossy(name).into_owned())
}
