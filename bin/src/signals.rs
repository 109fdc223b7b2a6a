//! Signal handling. SIGTERM and SIGINT shut down according to `shutdown-on-sigterm` and `shutdown-on-sigint`; a SIGINT
//! during shutdown exits immediately. SIGHUP reopens the log and reloads TLS certificates.

use std::sync::Arc;
use std::{io, process, thread};

use almandine_catalog::params::{Params, ShutdownOptions};
use almandine_engine::node::Node;
use almandine_engine::node::effects::{Effect, Shutdown, ShutdownParams};
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info};

use crate::logging::Log;

/// Exit code after a SIGINT during shutdown.
const INTERRUPTED: i32 = 130;

/// Registers the signals and returns the future that handles them. Must be called on the node's control thread, within
/// its actix runtime.
///
/// # Errors
/// Fails if a handler cannot be registered.
pub(crate) fn install_handlers(log: Log, node: Arc<Node>) -> io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    let sighup_node = node.clone();
    actix_rt::spawn(async move {
        while hang_up.recv().await.is_some() {
            log.reopen();
            sighup_node.effects.emit(Effect::ReloadCertificates);
        }
    });
    Ok(async move {
        loop {
            let exit_signal = next_exit_signal(&mut terminate, &mut interrupt).await;
            match exit_signal {
                ExitSignal::Interrupt if node.is_shutting_down() => {
                    error!(
                        "Received SIGINT during shutdown; exiting immediately and discarding unsaved data"
                    );
                    process::exit(INTERRUPTED);
                }
                // Supervisors may repeat SIGTERM, which must not cause data loss.
                ExitSignal::Terminate if node.is_shutting_down() => {
                    info!("Received SIGTERM during shutdown; send SIGINT to exit immediately");
                    continue;
                }
                _ => {}
            }
            info!("Received {} scheduling shutdown...", exit_signal.name());
            let options = exit_signal.options(&node.params());
            if !node.request_shutdown(Shutdown::Start(ShutdownParams {
                options,
                client: None,
            })) {
                // The node cannot handle a shutdown request yet, so exit directly.
                process::exit(0);
            }
        }
    })
}

/// Runs `callback` on a dedicated thread when SIGTERM or SIGINT arrives.
///
/// # Errors
/// Fails if a handler cannot be registered.
pub(crate) fn on_exit_signal(callback: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let entered = runtime.enter();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    drop(entered);
    thread::spawn(move || {
        runtime.block_on(next_exit_signal(&mut terminate, &mut interrupt));
        callback();
    });
    Ok(())
}

/// A signal that triggers shutdown.
#[derive(Debug, Clone, Copy)]
enum ExitSignal {
    Terminate,
    Interrupt,
}

impl ExitSignal {
    fn name(self) -> &'static str {
        match self {
            ExitSignal::Terminate => "SIGTERM",
            ExitSignal::Interrupt => "SIGINT",
        }
    }

    fn options(self, params: &Params) -> ShutdownOptions {
        match self {
            ExitSignal::Terminate => params.shutdown_on_sigterm,
            ExitSignal::Interrupt => params.shutdown_on_sigint,
        }
    }
}

async fn next_exit_signal(terminate: &mut Signal, interrupt: &mut Signal) -> ExitSignal {
    tokio::select! {
        _ = terminate.recv() => ExitSignal::Terminate,
        _ = interrupt.recv() => ExitSignal::Interrupt,
    }
}
