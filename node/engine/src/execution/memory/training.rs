//! Runs the training of a compression dictionary on another thread.
//!
//! The thread gets only idle CPU time, so that it delays no client even on a single core. It cannot raise its priority
//! again, so a training that becomes urgent starts a second thread, and the first result counts. Under a CPU quota,
//! each thread keeps to a share of it until memory is short.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::Duration;

use almandine_storage::keyspace::compression::{Trained, Training};

use crate::node::effects::{DictionaryRequest, Effect, EffectSink, SharedTraining, Urgency};

/// A training takes about a second of CPU time. After this long, the host is too busy to leave that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct RunningTraining {
    result: Receiver<Trained>,
    /// The uptime at the start.
    started: Duration,
    is_memory_short: Arc<AtomicBool>,
    /// The request for the urgent thread, until it is started.
    reserve: Option<DictionaryRequest>,
}

impl RunningTraining {
    pub(in crate::execution) fn start(
        training: Training,
        urgency: Urgency,
        now: Duration,
        effects: &EffectSink,
    ) -> Self {
        let training = SharedTraining::new(training);
        let (sender, result) = mpsc::channel();
        let is_memory_short = Arc::new(AtomicBool::new(urgency == Urgency::Now));
        let request = |urgency| DictionaryRequest {
            training: training.clone(),
            urgency,
            is_memory_short: is_memory_short.clone(),
            result: sender.clone(),
        };
        let reserve = (urgency == Urgency::WhenIdle).then(|| request(Urgency::Now));
        submit(request(urgency), effects);
        RunningTraining {
            result,
            started: now,
            is_memory_short,
            reserve,
        }
    }

    /// Returns the result. `Disconnected` means that no thread could be started.
    pub(super) fn poll(
        &mut self,
        urgency: Urgency,
        now: Duration,
        effects: &EffectSink,
    ) -> Result<Trained, TryRecvError> {
        let result = self.result.try_recv();
        if urgency == Urgency::Now {
            self.is_memory_short.store(true, Ordering::Relaxed);
        }
        let is_urgent = urgency == Urgency::Now || now > self.started + IDLE_TIMEOUT;
        if result.is_err()
            && is_urgent
            && let Some(request) = self.reserve.take()
        {
            submit(request, effects);
        }
        result
    }
}

fn submit(request: DictionaryRequest, effects: &EffectSink) {
    if effects.has_handler() {
        effects.emit(Effect::TrainDictionary(Box::new(request)));
    } else {
        // Tools have no other thread.
        request.run();
    }
}
