//! Tells the operator what an interrupted task leaves behind.

use std::sync::{Mutex, Once};

use almandine_platform::signals::{Signal, exit_by, on_signal};

use crate::output;

static EXPLANATION: Mutex<String> = Mutex::new(String::new());

/// Sets what is printed if a signal ends the process from now on.
pub(crate) fn explain(text: impl Into<String>) {
    static INSTALL: Once = Once::new();
    if let Ok(mut explanation) = EXPLANATION.lock() {
        *explanation = text.into();
    }
    INSTALL.call_once(|| {
        // Without a handler, only the explanation is lost.
        let _ = on_signal(Signal::EXIT, |signal| {
            if let Ok(explanation) = EXPLANATION.lock() {
                output::notice(format!("\nInterrupted. {explanation}"));
            }
            exit_by(signal)
        });
    });
}
