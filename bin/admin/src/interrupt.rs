//! Tells the operator what an interrupted task leaves behind.

use std::sync::{Mutex, Once};
use std::thread;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

use crate::output;

static EXPLANATION: Mutex<String> = Mutex::new(String::new());

/// Sets what is printed if a signal ends the process from now on.
pub(crate) fn explain(text: impl Into<String>) {
    static INSTALL: Once = Once::new();
    if let Ok(mut explanation) = EXPLANATION.lock() {
        *explanation = text.into();
    }
    INSTALL.call_once(|| {
        let Ok(mut signals) = Signals::new([SIGINT, SIGTERM]) else {
            return;
        };
        thread::spawn(move || {
            for signal in &mut signals {
                if let Ok(explanation) = EXPLANATION.lock() {
                    output::notice(format!("\nInterrupted. {explanation}"));
                }
                // A shell stops its script only if the signal itself has ended the process.
                let _ = emulate_default_handler(signal);
            }
        });
    });
}
