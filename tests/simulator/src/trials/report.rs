//! Reports the result of the trial that this real process runs.

use std::panic;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU8, Ordering};

use super::trial::Done;
use crate::os;
use crate::os::forks::{self, Side, TOTALS, print};

/// The arguments that repeat the trial.
static NAME: Mutex<String> = Mutex::new(String::new());
static VERBOSITY: AtomicU8 = AtomicU8::new(0);

/// From now on, a panic on any host fails the trial.
pub(super) fn start(name: String, verbosity: u8) {
    rename(name);
    VERBOSITY.store(verbosity, Ordering::Relaxed);
    panic::set_hook(Box::new(|panic| {
        os::halt_if_ghost();
        os::outside(|| finish(Err(panic.to_string())))
    }));
}

pub(super) fn name() -> String {
    NAME.lock().expect("a panic ends the process").clone()
}

fn rename(name: String) {
    *NAME.lock().expect("a panic ends the process") = name;
}

/// Continues in a copy of the world, which is a new trial.
pub(super) fn branch(name: String) -> Side {
    let side = forks::branch(name.clone());
    if side == Side::Child {
        rename(name);
    }
    side
}

pub(super) fn fail(name: &str, error: &str) {
    TOTALS.failed.fetch_add(1, Ordering::Relaxed);
    print(&format!("FAILED {name}: {error}"));
}

pub(super) fn finish(result: Done) -> ! {
    let verbosity = VERBOSITY.load(Ordering::Relaxed);
    if verbosity > 1 {
        print(&os::log());
    }
    match result {
        Err(error) => fail(&name(), &error),
        Ok(()) => {
            TOTALS.passed.fetch_add(1, Ordering::Relaxed);
            if verbosity > 0 {
                print(&format!("ok {}: trace {:016x}", name(), os::trace()));
            }
        }
    }
    forks::exit(0)
}
