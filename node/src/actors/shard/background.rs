//! Continues the engine's background work between requests, after a tick has started it.

use super::handle::LocalEngine;
use crate::actors::task;

impl LocalEngine {
    /// Runs one time slice of each kind of work in each iteration of the event loop, for as long as there is any.
    pub(super) fn continue_background_work(&self) {
        let engine = self.0.engine.borrow();
        let is_compacting = engine.compaction.is_running();
        if self.0.was_compacting.replace(is_compacting) != is_compacting {
            // An idle thread of the pool would keep the pages that it has filled in rounds, however empty they are.
            self.0
                .parallelism
                .broadcast(self.0.node.process.allocator.collect);
        }
        if !engine.has_background_work() || self.0.has_background_task.replace(true) {
            return;
        }
        let local = self.clone();
        task::spawn(async move {
            while local.0.has_background_task.get() {
                tokio::task::yield_now().await;
                local.in_batch(|engine| {
                    engine.continue_background_work();
                    local
                        .0
                        .has_background_task
                        .set(engine.has_background_work());
                });
            }
        });
    }
}
