//! Runs the training of a compression dictionary on another thread.
//!
//! The thread gets only idle CPU time, so that it delays no client even on a single core. It cannot raise its priority
//! again, so a training that becomes urgent starts a second thread, and the first result counts.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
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
    /// What the urgent thread needs, until it is started.
    reserve: Option<(Arc<SharedTraining>, Sender<Trained>)>,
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
        let reserve = (urgency == Urgency::WhenIdle).then(|| (training.clone(), sender.clone()));
        request(training, sender, urgency, effects);
        RunningTraining {
            result,
            started: now,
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
        let is_urgent = urgency == Urgency::Now || now > self.started + IDLE_TIMEOUT;
        if result.is_err()
            && is_urgent
            && let Some((training, sender)) = self.reserve.take()
        {
            request(training, sender, Urgency::Now, effects);
        }
        result
    }
}

fn request(
    training: Arc<SharedTraining>,
    result: Sender<Trained>,
    urgency: Urgency,
    effects: &EffectSink,
) {
    let request = DictionaryRequest {
        training,
        urgency,
        result,
    };
    if effects.has_handler() {
        effects.emit(Effect::TrainDictionary(Box::new(request)));
    } else {
        // Tools have no other thread.
        request.run();
    }
}
