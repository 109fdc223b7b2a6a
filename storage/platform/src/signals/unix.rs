//! Signals on Linux and macOS.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::{io, process, thread};

use signal_hook::iterator::Signals;
use signal_hook::low_level::{emulate_default_handler, exit};

use super::Signal;

/// Whether each signal of [`Signal::EXIT`] still lacks a handler.
static IS_UNHANDLED: LazyLock<Vec<(Signal, Arc<AtomicBool>)>> = LazyLock::new(|| {
    let with_flag = |&signal: &Signal| (signal, Arc::new(AtomicBool::new(true)));
    Signal::EXIT.iter().map(with_flag).collect()
});

fn number(signal: Signal) -> i32 {
    match signal {
        Signal::Interrupt => libc::SIGINT,
        Signal::Terminate => libc::SIGTERM,
        Signal::HangUp => libc::SIGHUP,
        Signal::Quit => libc::SIGQUIT,
    }
}

/// The exit code that shells and container engines report for a process that the signal has killed.
fn exit_code(signal: Signal) -> i32 {
    128 + number(signal)
}

/// The kernel drops every signal for which the first process of a container has no handler.
fn is_init() -> bool {
    process::id() == 1
}

/// Makes SIGTERM and SIGINT end PID 1 like any other process, until [`on_signal`] handles them.
#[cfg(target_os = "linux")]
pub(crate) fn emulate_defaults_for_init() {
    if !is_init() {
        return;
    }
    for (signal, is_unhandled) in IS_UNHANDLED.iter() {
        // This fails only for an invalid signal number.
        let _ = signal_hook::flag::register_conditional_shutdown(
            number(*signal),
            exit_code(*signal),
            is_unhandled.clone(),
        );
    }
}

/// From now on, the `wanted` signals call `handler` on another thread instead of ending the process.
pub fn on_signal(
    wanted: &'static [Signal],
    mut handler: impl FnMut(Signal) + Send + 'static,
) -> io::Result<()> {
    let mut signals = Signals::new(wanted.iter().copied().map(number))?;
    for (_, is_unhandled) in IS_UNHANDLED.iter().filter(|it| wanted.contains(&it.0)) {
        is_unhandled.store(false, Ordering::SeqCst);
    }
    let find = |received| wanted.iter().copied().find(|it| number(*it) == received);
    let run = move || signals.forever().filter_map(find).for_each(&mut handler);
    thread::Builder::new()
        .name("signals".into())
        .spawn(run)
        .map(drop)
}

/// Ends the process as if the signal had no handler. Only then does a shell stop its script.
pub fn exit_by(signal: Signal) -> ! {
    if !is_init() {
        let _ = emulate_default_handler(number(signal));
    }
    exit(exit_code(signal))
}
