//! Threads that write continuously and record every outcome.

use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::ledger::{KEYS, Ledger, Outcome};
use super::{Router, TIMEOUT, Tally, pause};
use crate::cluster::Cluster;
use crate::resp::Value;

const INTERVAL: Duration = Duration::from_millis(2);
/// One batch in this many goes to an arbitrary node first, so that a second owner of a slot would receive writes.
const MISROUTE_INTERVAL: usize = 7;
/// The number of acknowledged writes that counts as progress for a writer.
const PROGRESS_WRITES: usize = 10;

/// Running writers. They stop when this is dropped.
pub struct Writers {
    ledgers: Vec<Arc<Ledger>>,
    threads: Vec<JoinHandle<()>>,
    /// The threads hold weak references to this, and stop once it is dropped.
    running: Arc<()>,
}

impl Writers {
    /// Starts two writers. Their keys start with `prefix`, and are in many slots unless it has a hash tag.
    #[track_caller]
    pub fn start(cluster: &Cluster, prefix: &str) -> Writers {
        Writers::spawn(cluster, prefix, 1, &[TIMEOUT; 2])
    }

    /// Like [`Writers::start`], with pipelines of 256 writes.
    #[track_caller]
    pub fn pipelined(cluster: &Cluster, prefix: &str) -> Writers {
        Writers::spawn(cluster, prefix, KEYS, &[TIMEOUT; 2])
    }

    /// Starts four writers. Two give up on a node quickly, and two outlast a failover.
    #[track_caller]
    pub(super) fn for_faults(cluster: &Cluster, prefix: &str) -> Writers {
        Writers::spawn(
            cluster,
            prefix,
            1,
            &[100, 100, 5000, 5000].map(Duration::from_millis),
        )
    }

    /// Starts one writer per timeout. `depth` is the number of writes in a pipeline.
    #[track_caller]
    fn spawn(cluster: &Cluster, prefix: &str, depth: usize, timeouts: &[Duration]) -> Writers {
        let mut writers = Writers {
            ledgers: Vec::new(),
            threads: Vec::new(),
            running: Arc::new(()),
        };
        for (number, &timeout) in timeouts.iter().enumerate() {
            let ledger = Arc::new(Ledger::new(format!("{prefix}-{number}")));
            let (mut router, running) = (Router::new(cluster), Arc::downgrade(&writers.running));
            router.timeout = timeout;
            writers.ledgers.push(ledger.clone());
            writers.threads.push(thread::spawn(move || {
                write(router, &ledger, depth, &running)
            }));
        }
        writers.wait_for_progress(cluster);
        writers
    }

    /// Waits until every writer has had more writes acknowledged.
    #[track_caller]
    pub fn wait_for_progress(&self, cluster: &Cluster) {
        Ledger::wait_for_writes(
            self.ledgers.iter().map(Arc::as_ref),
            PROGRESS_WRITES,
            cluster,
        );
    }

    /// Stops the writers once they have made progress, and verifies their writes.
    ///
    /// # Panics
    /// If a write is lost or duplicated.
    #[track_caller]
    pub fn finish(self, cluster: &Cluster) -> Tally {
        self.wait_for_progress(cluster);
        drop(self.running);
        let mut tally = Tally::default();
        for (thread, ledger) in self.threads.into_iter().zip(self.ledgers) {
            thread.join().expect("a writer does not panic");
            ledger.verify(cluster, &mut tally);
        }
        tally
    }

    /// Like [`Writers::finish`].
    ///
    /// # Panics
    /// Also if a writer has seen an error other than MOVED, such as ASK or TRYAGAIN.
    #[track_caller]
    pub fn finish_without_errors(self, cluster: &Cluster) -> Tally {
        let tally = self.finish(cluster);
        assert!(tally.errors.is_empty(), "{tally}\n{}", cluster.logs());
        tally
    }
}

fn write(mut router: Router, ledger: &Ledger, depth: usize, running: &Weak<()>) {
    for first in (0..)
        .step_by(depth)
        .take_while(|_| running.strong_count() > 0)
    {
        if first % MISROUTE_INTERVAL == 0 {
            router.forget_owner(&ledger.key(first));
        }
        let requests: Vec<_> = (first..first + depth)
            .map(|it| vec!["APPEND".to_owned(), ledger.key(it), format!("{it},")])
            .collect();
        let replies = router.pipeline(&requests);
        ledger.outcomes().extend(replies.into_iter().map(outcome));
        pause(INTERVAL);
    }
}

fn outcome(reply: Result<Value, String>) -> Outcome {
    match reply {
        Ok(Value::Integer(length)) => Outcome::Acknowledged {
            length: length as usize,
        },
        Ok(Value::Error(text)) => match String::from_utf8_lossy(&text).into_owned() {
            text if text.starts_with("UNCERTAIN ") => Outcome::Unknown(text),
            text => Outcome::Refused(text),
        },
        Ok(other) => panic!("unexpected reply to APPEND: {other:?}"),
        Err(error) => Outcome::Unknown(error),
    }
}
