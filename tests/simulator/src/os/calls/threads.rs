//! Threads, futexes, clocks, randomness and the process.

use std::cell::RefCell;
use std::ffi::c_int;
use std::mem::ManuallyDrop;
use std::slice;
use std::time::Duration;

use libc::{EAGAIN, ENOSYS, ETIMEDOUT, timespec};

use super::Address;
use crate::os::fiber::Fiber;
use crate::os::kernel::{self, with};
use crate::os::threads::{Signal, ThreadId};
use crate::os::{Outcome, Process, exit_process};

/// The readings of the monotonic clock and the wall clock when a simulation starts.
const UPTIME: Duration = Duration::from_secs(100_000);
const UNIX_TIME_MS: u64 = 1_800_000_000_000;
/// Reading the clock takes time, so that work which is limited to a time slice is split.
const READING: Duration = Duration::from_nanos(500);

type Destructor = unsafe extern "C" fn(Address);

thread_local! {
    static DESTRUCTORS: ManuallyDrop<RefCell<Vec<(Destructor, Address)>>> = const { ManuallyDrop::new(RefCell::new(Vec::new())) };
}

fn duration(time: &timespec) -> Duration {
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// # Safety
/// As for the system call.
unsafe fn futex(
    address: usize,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> Outcome<usize> {
    let operation = operation & !libc::FUTEX_PRIVATE_FLAG;
    if operation == libc::FUTEX_WAKE {
        return Ok(with(|kernel| {
            kernel.threads.wake(Signal::Futex(address), value as usize)
        }));
    }
    // SAFETY: a waiter passes a live word, and a timeout or null.
    let (word, timeout) = unsafe { (*(address as *const u32), timeout.as_ref().map(duration)) };
    let deadline = match operation {
        libc::FUTEX_WAIT => kernel::deadline(timeout),
        libc::FUTEX_WAIT_BITSET => {
            timeout.map_or(Duration::MAX, |time| time.saturating_sub(UPTIME))
        }
        _ => panic!("futex operation {operation} is not simulated"),
    };
    if word != value {
        return Err(EAGAIN);
    }
    kernel::wait(Signal::Futex(address), deadline)
        .then_some(0)
        .ok_or(ETIMEDOUT)
}

replace! {
    fn pthread_create(id: *mut ThreadId, _attributes: Address, main: extern "C" fn(Address) -> Address, argument: Address) -> c_int {
        let fiber = Fiber::new(move || {
            main(argument);
            while let Some((destroy, value)) = DESTRUCTORS.with(|list| list.borrow_mut().pop()) {
                destroy(value);
            }
        });
        *id = with(|kernel| kernel.threads.spawn(kernel.threads.host(), fiber));
        Ok(0)
    }

    fn __cxa_thread_atexit_impl(destroy: Destructor, value: Address, _module: Address) -> c_int {
        DESTRUCTORS.with(|list| list.borrow_mut().push((destroy, value)));
        Ok(0)
    }

    fn pthread_join(id: ThreadId, _result: Address) -> c_int {
        if with(|kernel| kernel.threads.is_alive(id)) {
            kernel::wait(Signal::Exit(id), Duration::MAX);
        }
        Ok(0)
    }

    fn pthread_detach(_id: ThreadId) -> c_int { Ok(0) }
    fn pthread_setname_np(_id: ThreadId, _name: Address) -> c_int { Ok(0) }
    fn sched_setscheduler(_pid: c_int, _policy: c_int, _parameters: Address) -> c_int { Ok(0) }
    fn sigaction(_signal: c_int, _action: Address, _previous: Address) -> c_int { Ok(0) }

    fn sched_yield() -> c_int {
        kernel::take_time(Duration::from_micros(20));
        Ok(0)
    }

    // Every host has two CPUs.
    fn sched_getaffinity(_pid: c_int, size: usize, mask: *mut u8) -> c_int {
        mask.write_bytes(0, size);
        *mask = 0b11;
        Ok(0)
    }

    fn syscall(number: i64, a: usize, b: usize, c: usize, d: usize, _e: usize, _f: usize) -> usize {
        match number {
            libc::SYS_futex => futex(a, b as c_int, c as u32, d as *const timespec),
            libc::SYS_getrandom => Ok(getrandom(a as *mut u8, b, 0)),
            _ => Err(ENOSYS),
        }
    }

    fn getrandom(into: *mut u8, length: usize, _flags: c_int) -> usize {
        if length > 0 {
            with(|kernel| slice::from_raw_parts_mut(into, length).fill_with(|| kernel.rng.bits() as u8));
        }
        Ok(length)
    }

    fn clock_gettime(clock: c_int, into: *mut timespec) -> c_int {
        let (now, offset_ms) = with(|kernel| {
            kernel.threads.now += READING;
            (kernel.threads.now, kernel.hosts[kernel.threads.host()].clock_offset_ms)
        });
        let time = match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Duration::from_millis(UNIX_TIME_MS.saturating_add_signed(offset_ms)) + now,
            // Threads are nearly idle.
            ..0 | libc::CLOCK_THREAD_CPUTIME_ID | libc::CLOCK_PROCESS_CPUTIME_ID => now / 100,
            _ => UPTIME + now,
        };
        *into = timespec { tv_sec: time.as_secs() as i64, tv_nsec: time.subsec_nanos().into() };
        Ok(0)
    }

    fn nanosleep(time: *const timespec, _remaining: Address) -> c_int {
        kernel::wait(Signal::Sleep, kernel::deadline(Some(duration(&*time))));
        Ok(0)
    }

    fn clock_nanosleep(_clock: c_int, flags: c_int, time: *const timespec, remaining: Address) -> c_int {
        assert_eq!(flags, 0, "only relative sleeps are simulated");
        Ok(nanosleep(time, remaining))
    }

    fn getrusage(_scope: c_int, into: *mut libc::rusage) -> c_int {
        into.write_bytes(0, 1);
        Ok(0)
    }

    fn getpid() -> c_int {
        match with(|kernel| kernel.hosts[kernel.threads.host()].process) {
            Process::Running { pid } => Ok(pid),
            _ => Err(libc::ESRCH),
        }
    }

    // The standard library lets only one thread call `exit`, and pauses all later ones. Nodes exit that way only on errors.
    fn pause() -> c_int { exit_process(1) }
}

/// Written out, because `replace!` needs a result.
#[unsafe(no_mangle)]
unsafe extern "C" fn exit(code: c_int) -> ! {
    if crate::os::IS_INSIDE.load(std::sync::atomic::Ordering::Relaxed) {
        exit_process(code);
    }
    // SAFETY: the original has this signature.
    unsafe {
        let original = libc::dlsym(libc::RTLD_NEXT, c"exit".as_ptr());
        std::mem::transmute::<super::Address, unsafe extern "C" fn(c_int) -> !>(original)(code)
    }
}
