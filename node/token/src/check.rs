//! A verification on another thread, which a client's request awaits.

use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use crate::{Claims, Refused};

pub type Verdict = Result<Claims, Refused>;

pub struct Check {
    token: Vec<u8>,
    verdict: OnceLock<Verdict>,
    waker: Mutex<Option<Waker>>,
}

impl Check {
    pub fn new(token: &[u8]) -> Arc<Check> {
        Arc::new(Check {
            token: token.to_vec(),
            verdict: OnceLock::new(),
            waker: Mutex::default(),
        })
    }

    pub fn token(&self) -> &[u8] {
        &self.token
    }

    pub fn verdict(&self) -> Option<&Verdict> {
        self.verdict.get()
    }

    pub fn finish(&self, verdict: Verdict) {
        self.verdict.get_or_init(|| verdict);
        self.waker.lock().take().into_iter().for_each(Waker::wake);
    }

    /// Waits for the verdict.
    pub async fn done(&self) {
        poll_fn(|task| {
            // The waker comes first, so that no wakeup is lost.
            *self.waker.lock() = Some(task.waker().clone());
            self.verdict().map_or(Poll::Pending, |_| Poll::Ready(()))
        })
        .await;
    }
}

/// Leaves out the token, which is a secret.
impl fmt::Debug for Check {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Check")
    }
}
