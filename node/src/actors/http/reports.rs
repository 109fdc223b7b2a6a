//! Caches the shard's report. The shard is queried at most once a second regardless of the request rate, and a stale
//! report is used while it is busy.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::Addr;
use almandine_engine::report::{Detail, ShardReport};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::actors::shard::ShardActor;
use crate::actors::shard::messages::Report;

/// The age up to which a report is reused.
pub(super) const FRESH: Duration = Duration::from_millis(950);
/// How long to wait for a new report before using a stale one.
const PATIENCE: Duration = Duration::from_millis(250);

/// The report cache.
pub(super) struct Reports(Rc<Inner>);

struct Inner {
    shard: Addr<ShardActor>,
    latest: watch::Sender<Option<Latest>>,
    /// Whether a query is in flight, for each [`Detail`].
    is_asked: [Cell<bool>; 2],
}

/// A report and the time it was received.
#[derive(Debug, Clone)]
struct Latest {
    report: Arc<ShardReport>,
    came: Instant,
}

impl Latest {
    fn is_good(&self, detail: Detail) -> bool {
        let has_all = detail == Detail::Plain || self.report.latencies.is_some();
        has_all && self.came.elapsed() < FRESH
    }
}

impl Reports {
    pub(super) fn new(shard: Addr<ShardActor>) -> Reports {
        Reports(Rc::new(Inner {
            shard,
            latest: watch::Sender::new(None),
            is_asked: Default::default(),
        }))
    }

    /// Returns the latest report and its age, or `None` if the shard has never replied.
    pub(super) async fn latest(&self, detail: Detail) -> Option<(Arc<ShardReport>, Duration)> {
        let is_good = |latest: &Option<Latest>| {
            let latest = latest.as_ref();
            latest.is_some_and(|latest| latest.is_good(detail))
        };
        let mut latest = self.0.latest.subscribe();
        if !is_good(&latest.borrow_and_update()) {
            self.ask(detail);
            // On timeout, fall back to the previous report.
            let _ = timeout(PATIENCE, latest.wait_for(is_good)).await;
        }
        let latest = latest.borrow().clone()?;
        Some((latest.report, latest.came.elapsed()))
    }

    fn ask(&self, detail: Detail) {
        let inner = self.0.clone();
        if inner.is_asked[detail as usize].replace(true) {
            return;
        }
        actix_rt::spawn(async move {
            let answer = inner.shard.send(Report(detail)).await;
            inner.is_asked[detail as usize].set(false);
            // This can only fail if the shard has stopped, in which case the process exits.
            if let Ok(report) = answer {
                let came = Instant::now();
                inner.latest.send_replace(Some(Latest { report, came }));
            }
        });
    }
}
