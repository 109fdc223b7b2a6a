//! Signal handling. SIGTERM and SIGINT shut down according to `shutdown-on-sigterm` and `shutdown-on-sigint`; a SIGINT
//! during shutdown exits immediately. SIGHUP reopens the log and reloads TLS certificates.

use std::io;
use std::sync::Arc;

use almandine_engine::node::Node;
use almandine_engine::node::effects::{Effect, Shutdown, ShutdownParams};
use almandine_platform::service::exit;
use almandine_platform::signals::{Signal, on_signal};
use tokio::sync::mpsc;
use tracing::{error, info};

use crate::logging::Log;

/// Exit code after a SIGINT during shutdown.
const INTERRUPTED: u8 = 130;
/// Signals beyond this many unhandled ones are dropped.
const PENDING_MAX: usize = 64;

/// Registers the signals and returns the future that handles them.
///
/// # Errors
/// Fails if a handler cannot be registered.
pub(crate) fn install_handlers(log: Log, node: Arc<Node>) -> io::Result<impl Future<Output = ()>> {
    let (sender, mut signals) = mpsc::channel(PENDING_MAX);
    on_signal(
        &[Signal::Terminate, Signal::Interrupt, Signal::HangUp],
        move |signal| {
            let _ = sender.try_send(signal);
        },
    )?;
    Ok(async move {
        while let Some(signal) = signals.recv().await {
            handle(signal, &log, &node);
        }
    })
}

fn handle(signal: Signal, log: &Log, node: &Node) {
    let (name, options) = match signal {
        Signal::HangUp => {
            log.reopen();
            node.effects.emit(Effect::ReloadCertificates);
            return;
        }
        Signal::Interrupt if node.is_shutting_down() => {
            error!(
                "Received SIGINT during shutdown; exiting immediately and discarding unsaved data"
            );
            exit(INTERRUPTED);
        }
        Signal::Interrupt => ("SIGINT", node.params().shutdown_on_sigint),
        // Supervisors may repeat SIGTERM, which must not cause data loss.
        _ if node.is_shutting_down() => {
            return info!("Received SIGTERM during shutdown; send SIGINT to exit immediately");
        }
        _ => ("SIGTERM", node.params().shutdown_on_sigterm),
    };
    info!("Received {name} scheduling shutdown...");
    if !node.request_shutdown(Shutdown::Start(ShutdownParams {
        options,
        client: None,
    })) {
        // The node cannot handle a shutdown request yet, so exit directly.
        exit(0);
    }
}

/// Runs `callback` on a dedicated thread when SIGTERM or SIGINT first arrives.
///
/// # Errors
/// Fails if a handler cannot be registered.
pub(crate) fn on_exit_signal(callback: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let mut callback = Some(callback);
    on_signal(Signal::EXIT, move |_| {
        if let Some(callback) = callback.take() {
            callback();
        }
    })
}
