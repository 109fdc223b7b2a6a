//! Console events on Windows.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{io, process, thread};

use windows_sys::Win32::Foundation::STATUS_CONTROL_C_EXIT;
use windows_sys::Win32::System::Console::{
    CTRL_BREAK_EVENT, CTRL_C_EVENT, CTRL_CLOSE_EVENT, SetConsoleCtrlHandler,
};

use super::Signal;
use crate::check;

type Subscriber = (&'static [Signal], Box<dyn FnMut(Signal) + Send>);

fn subscribers() -> MutexGuard<'static, Vec<Subscriber>> {
    static SUBSCRIBERS: Mutex<Vec<Subscriber>> = Mutex::new(Vec::new());
    SUBSCRIBERS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn on_signal(
    wanted: &'static [Signal],
    handler: impl FnMut(Signal) + Send + 'static,
) -> io::Result<()> {
    let mut subscribers = subscribers();
    if subscribers.is_empty() {
        // SAFETY: the routine is a static function.
        check(unsafe { SetConsoleCtrlHandler(Some(on_console_event), 1) } != 0)?;
    }
    subscribers.push((wanted, Box::new(handler)));
    Ok(())
}

/// Calls the handlers of `signal`. Returns whether there are any.
pub(crate) fn deliver(signal: Signal) -> bool {
    let mut is_handled = false;
    for (_, handler) in subscribers()
        .iter_mut()
        .filter(|(wanted, _)| wanted.contains(&signal))
    {
        handler(signal);
        is_handled = true;
    }
    is_handled
}

/// Windows calls this on a new thread.
extern "system" fn on_console_event(event: u32) -> i32 {
    match event {
        CTRL_C_EVENT | CTRL_BREAK_EVENT => deliver(Signal::Interrupt).into(),
        // Returning would end the process at once; this way it has 5 s.
        CTRL_CLOSE_EVENT if deliver(Signal::Terminate) => loop {
            thread::park();
        },
        _ => 0,
    }
}

pub fn exit_by(_: Signal) -> ! {
    process::exit(STATUS_CONTROL_C_EXIT)
}
