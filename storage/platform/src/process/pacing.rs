//! Keeps a long computation within a share of the cgroup's CPU quota.
//!
//! A thread spends the quota whatever its priority, and the kernel then stops all threads for the rest of the period. A call
//! into a C library cannot pause itself, so a timer interrupts the thread, and the signal's handler sleeps.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{mem, ptr};

use super::cgroup::cpu_quota;

/// The part of the quota that one computation may use.
const QUOTA_SHARE: f64 = 0.25;
/// The time between two pauses.
const SLICE: Duration = Duration::from_millis(1);

#[derive(Clone, Copy)]
struct Pace {
    timer: libc::timer_t,
    pause: Duration,
    is_urgent: *const AtomicBool,
}

thread_local! {
    /// Has no destructor and no lazy initialization, so a signal's handler may read it.
    static PACE: Cell<Option<Pace>> = const { Cell::new(None) };
}

/// Runs `work` with at most a quarter of the CPU quota, until `is_urgent` is set. It can pause anywhere, so it must not
/// hold a lock that clients need.
pub fn run_within_quota(is_urgent: &AtomicBool, work: impl FnOnce()) {
    match cpu_quota().map(|cores| cores * QUOTA_SHARE) {
        Some(cores) if cores < 1.0 => run_paced(cores, is_urgent, work),
        _ => work(),
    }
}

fn run_paced(cores: f64, is_urgent: &AtomicBool, work: impl FnOnce()) {
    // Without a timer, the work still has to be done.
    let _timer = Timer::start(SLICE.div_f64(cores) - SLICE, is_urgent);
    work();
}

/// Interrupts this thread until it is dropped.
struct Timer(libc::timer_t);

impl Timer {
    fn start(pause: Duration, is_urgent: &AtomicBool) -> Option<Timer> {
        let mut timer = ptr::null_mut();
        // SAFETY: both structures are valid when zeroed, and the handler makes only async-signal-safe calls.
        let is_created = unsafe {
            let mut action: libc::sigaction = mem::zeroed();
            action.sa_sigaction = on_slice_end as *const () as usize;
            action.sa_flags = libc::SA_RESTART;
            let mut event: libc::sigevent = mem::zeroed();
            event.sigev_notify = libc::SIGEV_THREAD_ID;
            event.sigev_signo = libc::SIGRTMIN();
            event.sigev_notify_thread_id = libc::gettid();
            // A CPU clock would expire only at the kernel's ticks, which are up to 10 ms apart.
            libc::sigaction(event.sigev_signo, &raw const action, ptr::null_mut()) == 0
                && libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer) == 0
        };
        is_created.then(|| {
            PACE.set(Some(Pace {
                timer,
                pause,
                is_urgent,
            }));
            start_slice(timer);
            Timer(timer)
        })
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        PACE.set(None);
        // SAFETY: the timer exists, and a late signal no longer finds it.
        unsafe { libc::timer_delete(self.0) };
    }
}

fn timespec(time: Duration) -> libc::timespec {
    libc::timespec {
        tv_sec: time.as_secs() as _,
        tv_nsec: time.subsec_nanos().into(),
    }
}

fn start_slice(timer: libc::timer_t) {
    let once = libc::itimerspec {
        it_interval: timespec(Duration::ZERO),
        it_value: timespec(SLICE),
    };
    // SAFETY: the timer exists, and `once` outlives the call.
    unsafe { libc::timer_settime(timer, 0, &raw const once, ptr::null_mut()) };
}

extern "C" fn on_slice_end(_: libc::c_int) {
    let Some(pace) = PACE.get() else { return };
    // SAFETY: `run_paced` borrows the flag for as long as `PACE` is set, and `errno` belongs to this thread.
    unsafe {
        if (*pace.is_urgent).load(Ordering::Relaxed) {
            return;
        }
        let (errno, pause) = (*libc::__errno_location(), timespec(pace.pause));
        libc::nanosleep(&raw const pause, ptr::null_mut());
        start_slice(pace.timer);
        *libc::__errno_location() = errno;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::process::ThreadClock;

    const WORK: Duration = Duration::from_millis(20);

    fn compute() {
        let clock = ThreadClock::of_this_thread().expect("a clock");
        let time = || clock.time().expect("the thread is alive");
        let end = time() + WORK;
        while time() < end {}
    }

    #[test]
    fn a_computation_pauses_to_keep_to_its_share() {
        let started = Instant::now();
        run_paced(0.05, &AtomicBool::new(false), compute);
        // A busy host only makes it longer.
        assert!(started.elapsed() > 4 * WORK);
    }

    #[test]
    fn an_urgent_computation_does_not_pause() {
        // Each pause would take days.
        run_paced(1e-9, &AtomicBool::new(true), compute);
    }
}
