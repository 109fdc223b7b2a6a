//! Lets this process decide each system call with which a child changes a file or sends data. It uses seccomp's user
//! notifications (Linux 5.9).

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use super::{check, seccomp_program};

/// The descriptor under which the child keeps the notification channel until the parent has copied it.
const CHANNEL: i32 = 200;

/// How the arguments of a system call are read.
#[derive(Debug, Clone, Copy)]
enum Shape {
    Write,
    WriteVector,
    Sync,
    Truncate,
    /// A verb, and the index of the argument with the path.
    Path(&'static str, usize),
    Open,
}

const CALLS: &[(libc::c_long, Shape)] = &[
    (libc::SYS_write, Shape::Write),
    (libc::SYS_pwrite64, Shape::Write),
    (libc::SYS_sendto, Shape::Write),
    (libc::SYS_writev, Shape::WriteVector),
    (libc::SYS_fsync, Shape::Sync),
    (libc::SYS_fdatasync, Shape::Sync),
    (libc::SYS_ftruncate, Shape::Truncate),
    (libc::SYS_openat, Shape::Open),
    (libc::SYS_renameat, Shape::Path("rename", 3)),
    (libc::SYS_renameat2, Shape::Path("rename", 3)),
    (libc::SYS_unlinkat, Shape::Path("remove", 1)),
    (libc::SYS_mkdirat, Shape::Path("mkdir", 1)),
    (libc::SYS_linkat, Shape::Path("link", 3)),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_rename, Shape::Path("rename", 1)),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_unlink, Shape::Path("remove", 0)),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_mkdir, Shape::Path("mkdir", 0)),
];

/// A system call that has not taken effect yet. `link` is the descriptor's entry in `/proc`.
#[derive(Debug)]
pub enum Call {
    Write {
        fd: u64,
        link: PathBuf,
        data: Data,
    },
    Sync {
        link: PathBuf,
    },
    Truncate {
        link: PathBuf,
    },
    /// `name` is the address of the path that is created, renamed to or removed.
    Path {
        verb: &'static str,
        name: u64,
    },
}

/// The bytes of a write, in the child's memory.
#[derive(Debug, Clone, Copy)]
pub enum Data {
    Buffer { address: u64, length: u64 },
    Vector { address: u64, count: u64 },
}

/// What becomes of a [`Call`].
#[derive(Debug, Clone, Copy)]
pub enum Effect {
    Execute,
    /// It returns this value and does nothing.
    Return(i64),
    Fail,
}

/// The parent's end of the notification channel.
#[derive(Debug)]
pub struct Interceptor(OwnedFd);

/// Which calls are intercepted. Each one costs two context switches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Files,
    FilesAndSockets,
}

/// Lets writes of exactly eight bytes pass, with which threads wake each other through an eventfd.
fn allow_wakeups() -> [libc::sock_filter; 5] {
    let instruction = |code: u32, jf, k| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf,
        k,
    };
    let (load, equals) = (
        libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
        libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K,
    );
    let length = std::mem::offset_of!(libc::seccomp_data, args) + 2 * size_of::<u64>();
    [
        instruction(load, 0, 0),
        instruction(equals, 3, libc::SYS_write as u32),
        instruction(load, 0, length as u32),
        instruction(equals, 1, 8),
        instruction(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW),
    ]
}

/// Makes the calls of `command` wait for an [`Interceptor`].
pub fn prepare(command: &mut Command, scope: Scope) {
    let is_wanted = |number: &_| {
        scope == Scope::FilesAndSockets || ![libc::SYS_sendto, libc::SYS_writev].contains(number)
    };
    let numbers: Vec<_> = CALLS
        .iter()
        .map(|(number, _)| *number)
        .filter(is_wanted)
        .collect();
    let program = [
        &allow_wakeups()[..],
        &seccomp_program(&numbers, libc::SECCOMP_RET_USER_NOTIF),
    ]
    .concat();
    // SAFETY: the closure runs between fork and exec, makes only async-signal-safe calls and owns the BPF program.
    unsafe {
        command.pre_exec(move || {
            let filter = libc::sock_fprog {
                len: program.len() as u16,
                filter: program.as_ptr().cast_mut(),
            };
            check(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))?;
            let (mode, flags) = (
                libc::SECCOMP_SET_MODE_FILTER,
                libc::SECCOMP_FILTER_FLAG_NEW_LISTENER,
            );
            let channel =
                check(libc::syscall(libc::SYS_seccomp, mode, flags, &raw const filter) as i32)?;
            // A failure from here on could not be reported: the write would wait for the interceptor.
            let kept = if channel == CHANNEL {
                libc::fcntl(CHANNEL, libc::F_SETFD, 0)
            } else {
                libc::dup2(channel, CHANNEL)
            };
            if kept < 0 {
                libc::_exit(127);
            }
            Ok(())
        });
    }
}

impl Interceptor {
    /// Takes the channel of a child that [`prepare`] has set up.
    pub fn attach(pid: u32) -> io::Result<Interceptor> {
        // SAFETY: no memory is passed, and each new descriptor has no other owner.
        unsafe {
            let process = check(libc::syscall(libc::SYS_pidfd_open, pid, 0) as i32)?;
            let process = OwnedFd::from_raw_fd(process);
            let channel = libc::syscall(libc::SYS_pidfd_getfd, process.as_raw_fd(), CHANNEL, 0);
            Ok(Interceptor(OwnedFd::from_raw_fd(check(channel as i32)?)))
        }
    }

    /// Decides the child's calls until it has exited and been reaped.
    pub fn serve(&self, mut decide: impl FnMut(&Call) -> Effect) {
        const SYNC_WAKE_UP: u64 = 1;
        let fd = self.0.as_raw_fd();
        // SAFETY: no memory is passed. Before Linux 6.6 this fails, and the two sides only take turns more slowly.
        unsafe { libc::ioctl(fd, libc::SECCOMP_IOCTL_NOTIF_SET_FLAGS, SYNC_WAKE_UP) };
        loop {
            let mut poll = libc::pollfd {
                fd,
                events: libc::POLLIN,
                revents: 0,
            };
            // SAFETY: the structure holds only integers, and the kernel requires it to be zeroed.
            let mut request: libc::seccomp_notif = unsafe { std::mem::zeroed() };
            // SAFETY: `poll` is writable for the call.
            unsafe { libc::poll(&raw mut poll, 1, -1) };
            if poll.revents & libc::POLLHUP != 0 {
                return;
            }
            if poll.revents & libc::POLLIN == 0
                // SAFETY: `request` is writable for the call, which fails if the caller has been killed meanwhile.
                || unsafe { libc::ioctl(fd, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut request) } != 0
            {
                continue;
            }
            let (val, error, flags) =
                match Call::of(&request).map_or(Effect::Execute, |call| decide(&call)) {
                    Effect::Execute => (0, 0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
                    Effect::Return(value) => (value, 0, 0),
                    Effect::Fail => (0, -libc::EIO, 0),
                };
            let response = libc::seccomp_notif_resp {
                id: request.id,
                val,
                error,
                flags,
            };
            // SAFETY: `response` is readable for the call, which fails only if the caller is gone.
            unsafe { libc::ioctl(fd, libc::SECCOMP_IOCTL_NOTIF_SEND, &raw const response) };
        }
    }
}

impl Call {
    fn of(request: &libc::seccomp_notif) -> Option<Call> {
        let (number, args) = (libc::c_long::from(request.data.nr), request.data.args);
        let (_, shape) = CALLS.iter().find(|(it, _)| *it == number)?;
        let (fd, address) = (args[0], args[1]);
        let link = PathBuf::from(format!("/proc/{}/fd/{fd}", request.pid));
        Some(match *shape {
            Shape::Write => Call::Write {
                fd,
                link,
                data: Data::Buffer {
                    address,
                    length: args[2],
                },
            },
            Shape::WriteVector => Call::Write {
                fd,
                link,
                data: Data::Vector {
                    address,
                    count: args[2],
                },
            },
            Shape::Sync => Call::Sync { link },
            Shape::Truncate => Call::Truncate { link },
            Shape::Path(verb, index) => Call::Path {
                verb,
                name: args[index],
            },
            Shape::Open if args[2] & libc::O_CREAT as u64 == 0 => return None,
            Shape::Open => Call::Path {
                verb: "create",
                name: args[1],
            },
        })
    }
}

impl Data {
    /// Reads up to `max` bytes from the child's `memory`. Returns them and the length of the whole write.
    pub fn read(self, memory: &File, max: usize) -> io::Result<(Vec<u8>, usize)> {
        let buffers = match self {
            Data::Buffer { address, length } => vec![[address, length]],
            Data::Vector { address, count } => {
                let mut words = vec![0; count as usize * size_of::<libc::iovec>()];
                memory.read_exact_at(&mut words, address)?;
                let words: Vec<u64> = words
                    .as_chunks()
                    .0
                    .iter()
                    .copied()
                    .map(u64::from_ne_bytes)
                    .collect();
                words.as_chunks().0.to_vec()
            }
        };
        let (mut bytes, mut total) = (Vec::new(), 0);
        for [address, length] in buffers {
            let start = bytes.len();
            total += length as usize;
            bytes.resize(total.min(max), 0);
            memory.read_exact_at(&mut bytes[start..], address)?;
        }
        Ok((bytes, total))
    }
}
