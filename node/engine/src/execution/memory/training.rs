//! Runs the training of a compression dictionary on another thread.
//!
//! The thread gets only idle CPU time, so that it delays no client even on a single core. It cannot raise its priority
//! again, so a training that becomes urgent starts a second thread, and the first result counts. Under a CPU quota,
//! each thread keeps to a share of it until memory is short. Those pauses alone do not make a training urgent.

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
        let elapsed = now.saturating_sub(self.started);
        let is_urgent = |it: &mut DictionaryRequest| {
            urgency == Urgency::Now || is_starved(elapsed, || it.training.busy_time())
        };
        if result.is_err()
            && let Some(request) = self.reserve.take_if(is_urgent)
        {
            submit(request, effects);
        }
        result
    }
}

/// Returns whether the first thread is late for lack of idle time. One that mostly sleeps is keeping to the quota, and a
/// second thread would only repeat its work at the same pace.
fn is_starved(elapsed: Duration, busy_time: impl FnOnce() -> Option<Duration>) -> bool {
    elapsed > IDLE_TIMEOUT && busy_time().is_none_or(|busy| busy > elapsed / 2)
}

fn submit(request: DictionaryRequest, effects: &EffectSink) {
    if effects.has_handler() {
        effects.emit(Effect::TrainDictionary(Box::new(request)));
    } else {
        // Tools have no other thread, so they wait for the result and must not be paused.
        request.is_memory_short.store(true, Ordering::Relaxed);
        request.run();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_thread_starts_for_lack_of_idle_time_but_not_for_a_quota() {
        for (elapsed_s, busy_s, expected) in [
            (4, Some(4), false),
            (6, Some(5), true),
            (6, Some(1), false),
            (30, Some(10), false),
            // The thread has not started, or the OS has no statistics.
            (4, None, false),
            (6, None, true),
        ] {
            let elapsed = Duration::from_secs(elapsed_s);
            let is_late = is_starved(elapsed, || busy_s.map(Duration::from_secs));
            assert_eq!(is_late, expected, "{elapsed_s} {busy_s:?}");
        }
    }
}
