//! The few system calls that the standard library does not offer.
//!
//! Every `unsafe` of this crate is here, behind functions that are safe to call.

#![expect(
    unsafe_code,
    reason = "system calls through libc; each block has a SAFETY comment"
)]

pub mod capture;

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// Makes the child die with the thread that spawns it, and pins it to `cpu` if given.
pub fn kill_with_parent(command: &mut Command, cpu: Option<usize>) {
    // SAFETY: the closure runs between fork and exec and makes only async-signal-safe calls on plain values.
    unsafe {
        command.pre_exec(move || {
            if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) != 0 {
                return Err(io::Error::last_os_error());
            }
            match cpu {
                Some(cpu) => set_affinity(cpu),
                None => Ok(()),
            }
        });
    }
}

/// Returns the free memory of this process to the kernel. Other C libraries than glibc do not retain it.
pub fn release_free_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it has no preconditions.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// System calls that the packaged systemd units forbid and that a server might attempt: setting priorities, limits,
/// ownership and NUMA policy.
const FORBIDDEN: &[libc::c_long] = &[
    libc::SYS_sched_setscheduler,
    libc::SYS_sched_setattr,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setaffinity,
    libc::SYS_setpriority,
    libc::SYS_ioprio_set,
    libc::SYS_setrlimit,
    libc::SYS_fchown,
    libc::SYS_fchownat,
    libc::SYS_mbind,
    libc::SYS_set_mempolicy,
    libc::SYS_move_pages,
];

/// Returns a seccomp filter that takes `action` on the given system calls and allows the rest.
fn seccomp_program(numbers: &[libc::c_long], action: u32) -> Vec<libc::sock_filter> {
    let instruction = |code: u32, jump_if_equal, value| libc::sock_filter {
        code: code as u16,
        jt: jump_if_equal,
        jf: 0,
        k: value,
    };
    let ret = libc::BPF_RET | libc::BPF_K;
    // The system call number is the first field of `seccomp_data`.
    let mut program = vec![instruction(
        libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
        0,
        0,
    )];
    for (number, after) in numbers.iter().zip((1..=numbers.len()).rev()) {
        let compare = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
        program.push(instruction(compare, after as u8, *number as u32));
    }
    program.push(instruction(ret, 0, libc::SECCOMP_RET_ALLOW));
    program.push(instruction(ret, 0, action));
    program
}

/// Installs a seccomp filter that kills `command` on a forbidden call, as systemd does.
pub fn confine_as_service(command: &mut Command) {
    install_filter(
        command,
        seccomp_program(FORBIDDEN, libc::SECCOMP_RET_KILL_PROCESS),
    );
}

/// Denies io_uring to `command`, as container runtimes do by default.
pub fn deny_io_uring(command: &mut Command) {
    let action = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
    install_filter(
        command,
        seccomp_program(&[libc::SYS_io_uring_setup], action),
    );
}

fn install_filter(command: &mut Command, program: Vec<libc::sock_filter>) {
    // SAFETY: the closure runs between fork and exec, makes only async-signal-safe calls and owns the BPF program.
    unsafe {
        command.pre_exec(move || {
            let filter = libc::sock_fprog {
                len: program.len() as u16,
                filter: program.as_ptr().cast_mut(),
            };
            check(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))?;
            let mode = libc::SECCOMP_MODE_FILTER;
            check(libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const filter)).map(drop)
        });
    }
}

/// Limits the file size of `command`, so that writes fail as on a full disk. See [`change_file_limit`].
pub fn limit_files(command: &mut Command, bytes: u64) {
    // SAFETY: the closure runs between fork and exec and makes only async-signal-safe calls on plain values.
    unsafe {
        command.pre_exec(move || {
            // SIGXFSZ would otherwise kill the process.
            if libc::signal(libc::SIGXFSZ, libc::SIG_IGN) == libc::SIG_ERR {
                return Err(io::Error::last_os_error());
            }
            change_file_limit(0, bytes)
        });
    }
}

/// Changes the limit of [`limit_files`] for process `pid` (0 = the calling one).
pub fn change_file_limit(pid: u32, bytes: u64) -> io::Result<()> {
    let pid = libc::pid_t::try_from(pid).map_err(|_| io::Error::other("no such pid"))?;
    let limit = libc::rlimit {
        rlim_cur: bytes,
        rlim_max: libc::RLIM_INFINITY,
    };
    let old_limit = std::ptr::null_mut();
    // SAFETY: `limit` is readable for the call, and the old limit is not asked for.
    check(unsafe { libc::prlimit(pid, libc::RLIMIT_FSIZE, &raw const limit, old_limit) }).map(drop)
}

/// Makes allocations of process `pid` fail beyond `bytes` of address space.
pub fn limit_address_space(pid: u32, bytes: u64) -> io::Result<()> {
    let pid = libc::pid_t::try_from(pid).map_err(io::Error::other)?;
    let limit = libc::rlimit {
        rlim_cur: bytes,
        rlim_max: bytes,
    };
    // SAFETY: `limit` is readable for the call, and the old limit is not asked for.
    check(unsafe { libc::prlimit(pid, libc::RLIMIT_AS, &raw const limit, std::ptr::null_mut()) })
        .map(drop)
}

/// Sets the soft open-file limit of process `pid`. Open descriptors are unaffected.
pub fn change_open_files(pid: u32, files: u64) -> io::Result<()> {
    let pid = libc::pid_t::try_from(pid).map_err(|_| io::Error::other("no such pid"))?;
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    let new_limit = std::ptr::null();
    // SAFETY: `limit` is writable for the call, and no new limit is given.
    check(unsafe { libc::prlimit(pid, libc::RLIMIT_NOFILE, new_limit, &raw mut limit) })?;
    limit.rlim_cur = files.min(limit.rlim_max);
    let old_limit = std::ptr::null_mut();
    // SAFETY: `limit` is readable for the call, and the old limit is not asked for.
    check(unsafe { libc::prlimit(pid, libc::RLIMIT_NOFILE, &raw const limit, old_limit) }).map(drop)
}

/// A tmpfs that is unmounted on drop.
#[derive(Debug)]
pub struct Tmpfs(std::path::PathBuf);

impl Tmpfs {
    /// Mounts a tmpfs of `bytes` on `dir`.
    ///
    /// # Panics
    /// Without root.
    pub fn mount(dir: &std::path::Path, bytes: u64) -> Tmpfs {
        mount(dir, bytes, 0).unwrap_or_else(|error| panic!("cannot mount a tmpfs: {error}"));
        Tmpfs(dir.to_owned())
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // Best-effort cleanup.
        let _ = unmount(&self.0);
    }
}

/// Resizes a [`Tmpfs`]. Fails if `bytes` is less than the space in use.
pub fn resize_tmpfs(dir: &std::path::Path, bytes: u64) -> io::Result<()> {
    mount(dir, bytes, libc::MS_REMOUNT)
}

fn mount(dir: &std::path::Path, bytes: u64, flags: libc::c_ulong) -> io::Result<()> {
    let target = path(dir)?;
    let options = std::ffi::CString::new(format!("size={bytes}"))?;
    // SAFETY: all strings are NUL-terminated and live until the call returns.
    check(unsafe {
        libc::mount(
            c"tmpfs".as_ptr(),
            target.as_ptr(),
            c"tmpfs".as_ptr(),
            flags,
            options.as_ptr().cast(),
        )
    })
    .map(drop)
}

/// Unmounts `dir`, even if files are still open.
fn unmount(dir: &std::path::Path) -> io::Result<()> {
    let target = path(dir)?;
    // SAFETY: the string is NUL-terminated and lives until the call returns.
    check(unsafe { libc::umount2(target.as_ptr(), libc::MNT_DETACH) }).map(drop)
}

/// Bytes that may still be written to the file system of `dir`.
pub fn free_space(dir: &std::path::Path) -> io::Result<u64> {
    let dir = path(dir)?;
    // SAFETY: `statvfs` holds only integers, so all zeros is a valid value.
    let mut found: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the string is NUL-terminated, and `found` is writable for the call.
    check(unsafe { libc::statvfs(dir.as_ptr(), &raw mut found) })?;
    Ok(found.f_bavail * found.f_frsize)
}

fn path(path: &std::path::Path) -> io::Result<std::ffi::CString> {
    use std::os::unix::ffi::OsStrExt;
    Ok(std::ffi::CString::new(path.as_os_str().as_bytes())?)
}

/// Pins the calling thread to `cpu`.
pub fn set_affinity(cpu: usize) -> io::Result<()> {
    // SAFETY: cpu_set_t is plain data for which all zeros is the empty set; CPU_SET checks its bounds.
    let set = unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(cpu, &mut set);
        set
    };
    // SAFETY: the set lives until the call returns and its size is passed.
    check(unsafe { libc::sched_setaffinity(0, size_of_val(&set), &raw const set) }).map(drop)
}

/// Moves the calling thread to `SCHED_IDLE`.
pub fn run_when_idle() -> io::Result<()> {
    let priority = libc::sched_param { sched_priority: 0 };
    // SAFETY: the parameter lives until the call returns.
    check(unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const priority) }).map(drop)
}

/// Returns the CPU time of process `pid`, including threads that have exited.
pub fn cpu_time(pid: u32) -> io::Result<Duration> {
    let pid = libc::pid_t::try_from(pid).map_err(|_| io::Error::other("no such pid"))?;
    let mut clock = 0;
    // SAFETY: `clock` is writable for the call.
    let failed = unsafe { libc::clock_getcpuclockid(pid, &raw mut clock) };
    if failed != 0 {
        return Err(io::Error::from_raw_os_error(failed));
    }
    clock_time(clock)
}

/// Returns the CPU time of the calling thread.
pub fn thread_time() -> io::Result<Duration> {
    clock_time(libc::CLOCK_THREAD_CPUTIME_ID)
}

fn clock_time(clock: libc::clockid_t) -> io::Result<Duration> {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `time` is writable for the call.
    check(unsafe { libc::clock_gettime(clock, &raw mut time) })?;
    let seconds = u64::try_from(time.tv_sec).map_err(io::Error::other)?;
    let nanos = u32::try_from(time.tv_nsec).map_err(io::Error::other)?;
    Ok(Duration::new(seconds, nanos))
}

/// Raises the soft open-file limit to `wanted`, capped at the hard limit, and returns it.
pub fn raise_open_files(wanted: u64) -> io::Result<u64> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: `limit` is writable for the call.
    check(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) })?;
    if limit.rlim_cur < wanted {
        limit.rlim_cur = wanted.min(limit.rlim_max);
        // SAFETY: `limit` is readable for the call.
        check(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) })?;
    }
    Ok(limit.rlim_cur)
}

/// Moves the calling thread, and threads it starts later, into a network namespace. Requires root.
pub fn enter_network(namespace: &std::path::Path) -> io::Result<()> {
    let file = std::fs::File::open(namespace)?;
    // SAFETY: the descriptor is open until the call returns.
    check(unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) }).map(drop)
}

/// Sends `signal` (as `libc::SIGTERM`) to process `pid`.
pub fn signal(pid: u32, signal: i32) -> io::Result<()> {
    let pid = libc::pid_t::try_from(pid).map_err(|_| io::Error::other("no such pid"))?;
    // SAFETY: no memory is passed.
    check(unsafe { libc::kill(pid, signal) }).map(drop)
}

/// Sets `SO_RCVBUF`. The kernel may buffer up to twice that.
pub fn set_receive_buffer(socket: BorrowedFd<'_>, bytes: i32) -> io::Result<()> {
    // SAFETY: the option is a number that lives until the call returns, and its size is passed.
    check(unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVBUF,
            (&raw const bytes).cast(),
            size_of_val(&bytes) as libc::socklen_t,
        )
    })
    .map(drop)
}

/// Makes closing `socket` send RST instead of FIN.
pub fn reset_on_close(socket: BorrowedFd<'_>) -> io::Result<()> {
    let linger = libc::linger {
        l_onoff: 1,
        l_linger: 0,
    };
    // SAFETY: `linger` lives until the call returns and its size is passed.
    check(unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_LINGER,
            (&raw const linger).cast(),
            size_of_val(&linger) as libc::socklen_t,
        )
    })
    .map(drop)
}

/// Waits for readiness of many sockets.
pub struct Poll {
    epoll: OwnedFd,
    events: Vec<libc::epoll_event>,
}

/// The readiness that [`Poll`] waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interest {
    Read,
    ReadWrite,
}

impl Poll {
    pub fn new() -> io::Result<Poll> {
        // SAFETY: no memory is passed.
        let epoll = check(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) })?;
        Ok(Poll {
            // SAFETY: the descriptor was just created and has no other owner.
            epoll: unsafe { OwnedFd::from_raw_fd(epoll) },
            events: vec![libc::epoll_event { events: 0, u64: 0 }; 256],
        })
    }

    /// Registers `socket`. [`Poll::wait`] reports it as `token`.
    pub fn add(&self, socket: BorrowedFd<'_>, token: usize, interest: Interest) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_ADD, socket, token, interest)
    }

    /// Changes the interest of a registered socket.
    pub fn change(
        &self,
        socket: BorrowedFd<'_>,
        token: usize,
        interest: Interest,
    ) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_MOD, socket, token, interest)
    }

    fn control(
        &self,
        operation: i32,
        socket: BorrowedFd<'_>,
        token: usize,
        interest: Interest,
    ) -> io::Result<()> {
        let events = match interest {
            Interest::Read => libc::EPOLLIN,
            Interest::ReadWrite => libc::EPOLLIN | libc::EPOLLOUT,
        };
        let mut event = libc::epoll_event {
            events: events as u32,
            u64: token as u64,
        };
        // SAFETY: both descriptors are borrowed, `event` lives until the call returns.
        check(unsafe {
            libc::epoll_ctl(
                self.epoll.as_raw_fd(),
                operation,
                socket.as_raw_fd(),
                &raw mut event,
            )
        })
        .map(drop)
    }

    /// Fills `ready` with the tokens of ready sockets, or leaves it empty on timeout.
    pub fn wait(&mut self, timeout: Duration, ready: &mut Vec<usize>) -> io::Result<()> {
        ready.clear();
        let timeout = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        // SAFETY: the buffer is writable for the length that is passed.
        let count = check(unsafe {
            libc::epoll_wait(
                self.epoll.as_raw_fd(),
                self.events.as_mut_ptr(),
                self.events.len() as i32,
                timeout,
            )
        });
        let count = match count {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            other => other?,
        };
        let events = &self.events[..count as usize];
        ready.extend(events.iter().map(|event| event.u64 as usize));
        Ok(())
    }
}

fn check(result: i32) -> io::Result<i32> {
    match result {
        -1 => Err(io::Error::last_os_error()),
        other => Ok(other),
    }
}
