//! Signals on Linux and macOS.

use std::{io, process, thread};

use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use super::Signal;

fn number(signal: Signal) -> i32 {
    match signal {
        Signal::Interrupt => libc::SIGINT,
        Signal::Terminate => libc::SIGTERM,
        Signal::HangUp => libc::SIGHUP,
        Signal::Quit => libc::SIGQUIT,
    }
}

/// From now on, the `wanted` signals call `handler` on another thread instead of ending the process.
pub fn on_signal(
    wanted: &'static [Signal],
    mut handler: impl FnMut(Signal) + Send + 'static,
) -> io::Result<()> {
    let mut signals = Signals::new(wanted.iter().copied().map(number))?;
    let find = |received| wanted.iter().copied().find(|it| number(*it) == received);
    let run = move || signals.forever().filter_map(find).for_each(&mut handler);
    thread::Builder::new()
        .name("signals".into())
        .spawn(run)
        .map(drop)
}

/// Ends the process as if the signal had no handler. Only then does a shell stop its script.
pub fn exit_by(signal: Signal) -> ! {
    let _ = emulate_default_handler(number(signal));
    process::abort()
}
