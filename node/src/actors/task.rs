//! Starts tasks and threads outside the actors. Tokio swallows a panic, and a node must not live on without one of its
//! loops, so `.clippy.toml` forbids the bare functions.

use std::panic::Location;
use std::pin::Pin;
use std::{io, thread};

use actix::System;
use tokio::task::JoinHandle;
use tracing::error;

/// Stops the node if it is dropped by a panic.
struct Supervised {
    system: System,
    started_at: &'static Location<'static>,
}

impl Drop for Supervised {
    fn drop(&mut self) {
        if thread::panicking() {
            error!(task = %self.started_at, "A background task panicked; stopping the node");
            self.system.stop_with_code(1);
        }
    }
}

/// A task that is cancelled when dropped.
pub(super) struct AbortOnDrop<T = ()>(pub(super) JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs `task` on this thread. If it panics, the process exits.
#[track_caller]
pub(crate) fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    spawn_supervised(Box::pin(task), Location::caller())
}

/// Takes a boxed future, because Tokio's code for a task would otherwise be compiled again for each caller.
fn spawn_supervised<T: 'static>(
    task: Pin<Box<dyn Future<Output = T>>>,
    started_at: &'static Location<'static>,
) -> JoinHandle<T> {
    spawn_connection(async move {
        let system = System::current();
        let _supervised = Supervised { system, started_at };
        task.await
    })
}

/// Runs a task that owns nothing but one connection. A panic closes only that connection.
#[expect(clippy::disallowed_methods, reason = "this is its replacement")]
pub(super) fn spawn_connection<T: 'static>(
    task: impl Future<Output = T> + 'static,
) -> JoinHandle<T> {
    actix_rt::spawn(task)
}

/// Runs `work` on a new thread. If it panics, the node of `system` stops.
#[track_caller]
pub(super) fn spawn_thread(
    system: System,
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let started_at = Location::caller();
    let run = move || {
        let _supervised = Supervised { system, started_at };
        work();
    };
    thread::Builder::new()
        .name(name.into())
        .spawn(run)
        .map(drop)
}

#[cfg(test)]
mod tests {
    use actix::Arbiter;

    use super::*;

    fn exit_code(start: impl FnOnce()) -> i32 {
        let runner = System::new();
        runner.block_on(async { start() });
        runner.run_with_code().unwrap()
    }

    async fn fail() {
        tokio::task::yield_now().await;
        panic!("a bug");
    }

    #[test]
    fn a_panic_in_a_task_of_any_thread_stops_the_node() {
        assert_eq!(exit_code(|| drop(spawn(fail()))), 1);
        let on_worker = || assert!(Arbiter::new().spawn_fn(|| drop(spawn(fail()))));
        assert_eq!(exit_code(on_worker), 1);
        let on_thread = || spawn_thread(System::current(), "test", || panic!("a bug")).unwrap();
        assert_eq!(exit_code(on_thread), 1);
    }

    #[test]
    fn a_cancelled_task_or_a_failed_connection_does_not_stop_the_node() {
        let start = || {
            let (endless, connection) = (
                spawn(std::future::pending::<()>()),
                spawn_connection(fail()),
            );
            spawn(async move {
                assert!(connection.await.is_err());
                endless.abort();
                assert!(endless.await.is_err());
                System::current().stop();
            });
        };
        assert_eq!(exit_code(start), 0);
    }
}
