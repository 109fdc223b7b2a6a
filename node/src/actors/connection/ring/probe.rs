//! Checks at startup that io_uring works as well as epoll. Containers often forbid it, kernels before 6.1 lack required
//! features, and some kernels wake a sleeping thread late or never.

use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::outgoing::Outgoing;
use super::queues::{Done, Queues};

/// The number of submit-and-reap rounds within which the test I/O must complete.
const ROUNDS: usize = 100;
/// The limit on wake-up latency. The best of several attempts counts, because other processes may occupy the CPU.
pub(super) const PROMPT: Duration = Duration::from_millis(4);
const ATTEMPTS: usize = 8;
/// How long to wait for a wake-up.
const PATIENCE: Duration = Duration::from_millis(100);
/// The time allowed for the probing thread to fall asleep.
const NAP: Duration = Duration::from_micros(200);

/// The reason that io_uring cannot be used.
#[derive(Debug)]
pub enum Unfit {
    /// The kernel does not support or permit it.
    Refused(io::Error),
    /// Wake-ups take this long, or time out.
    Late(Duration),
}

impl From<io::Error> for Unfit {
    fn from(error: io::Error) -> Self {
        Unfit::Refused(error)
    }
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unfit::Refused(error) => write!(f, "the kernel does not grant io_uring ({error})"),
            Unfit::Late(delay) => write!(
                f,
                "with io_uring this kernel wakes sleeping threads {} ms late",
                delay.as_millis()
            ),
        }
    }
}

/// Tests receiving, sending and the wake-up latency.
///
/// # Errors
/// Fails if io_uring is unavailable or wake-ups are too slow.
pub fn probe() -> Result<(), Unfit> {
    probe_with(Duration::ZERO)
}

/// Like [`probe`], but adds `delay` to each wake-up.
pub(super) fn probe_with(delay: Duration) -> Result<(), Unfit> {
    let mut queues = Queues::new()?;
    let (mut near, far) = UnixStream::pair()?;
    queues.receive(0, far.as_fd());
    queues.enter()?;
    near.write_all(b"there")?;
    let mut back = Outgoing::default();
    back.push(b"back");
    queues.send(1, far.as_fd(), back, true);
    let (mut done, mut received, mut sent) = (Vec::new(), false, false);
    for _ in 0..ROUNDS {
        queues.enter()?;
        queues.reap(&mut done);
        for done in done.drain(..) {
            match done {
                Done::HungUp { .. } | Done::Ready(..) => {}
                Done::Received { outcome, .. } => {
                    received = outcome?.is_some_and(|bytes| bytes[..] == *b"there");
                }
                Done::Sent { out, outcome, .. } => sent = outcome.map(|()| out.is_empty())?,
            }
        }
        if received && sent {
            let best = best_wake_up(&mut queues, near, &far, delay)?;
            return match best < PROMPT {
                true => Ok(()),
                false => Err(Unfit::Late(best)),
            };
        }
    }
    Err(Unfit::Refused(ErrorKind::Unsupported.into()))
}

/// Measures the lowest latency from another thread's write to this thread's wake-up.
fn best_wake_up(
    queues: &mut Queues,
    mut near: UnixStream,
    far: &UnixStream,
    delay: Duration,
) -> io::Result<Duration> {
    let (order, orders) = mpsc::channel::<()>();
    let (report, reports) = mpsc::channel();
    let writer = thread::Builder::new().name("io_uring-probe".into());
    let writer = writer.spawn(move || {
        for () in orders {
            thread::sleep(NAP);
            let written = Instant::now();
            if near.write_all(b"!").is_err() || report.send(written).is_err() {
                return;
            }
        }
    })?;
    let mut best = PATIENCE;
    for _ in 0..ATTEMPTS {
        // Discard earlier signals.
        queues.wait(Duration::ZERO)?;
        if order.send(()).is_err() {
            break;
        }
        queues.wait(PATIENCE)?;
        thread::sleep(delay);
        let Ok(written) = reports.recv() else { break };
        let took = written.elapsed();
        queues.enter()?;
        if has_received(queues, far)? {
            best = best.min(took);
        }
        if best < PROMPT {
            break;
        }
    }
    drop(order);
    writer
        .join()
        .map_err(|_| io::Error::from(ErrorKind::Other))?;
    Ok(best)
}

/// Returns whether data has arrived, and resubmits the receive if it has ended.
fn has_received(queues: &mut Queues, far: &UnixStream) -> io::Result<bool> {
    let (mut done, mut has_come) = (Vec::new(), false);
    queues.reap(&mut done);
    for done in done {
        if let Done::Received {
            outcome, goes_on, ..
        } = done
        {
            has_come |= outcome?.is_some_and(|bytes| !bytes.is_empty());
            if !goes_on {
                queues.receive(0, far.as_fd());
                queues.enter()?;
            }
        }
    }
    Ok(has_come)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_that_wakes_late_is_noticed() {
        match probe_with(Duration::from_millis(10)) {
            Err(Unfit::Late(delay)) => assert!(delay >= Duration::from_millis(10)),
            Err(Unfit::Refused(error)) => {
                assert!(
                    std::env::var_os("CI").is_none(),
                    "CI needs io_uring: {error}"
                );
                eprintln!("io_uring is not granted here: {error}");
            }
            Ok(()) => panic!("10 ms are late"),
        }
    }
}
