//! `almandine backup --follow`: records the replication streams next to a backup, for `restore --until`.
//!
//! ```text
//!   primaries ──PSYNC──▶ taps ─────bytes──▶ buffer ──▶ segments in storage
//!       └──REPLCONF position──▶ sampler ──points──┘
//! ```
//!
//! A shard's snapshot and stream reproduce all that its primary held, including the copies of a slot migration. A
//! restore takes each slot from the shard that owned it at the chosen point, so streams are never merged.

mod buffer;
mod playback;
mod recorder;
mod sampler;
mod segment;
mod tally;
mod tap;
mod timeline;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use almandine_platform::signals::{Signal, exit_by, on_signal};
use anyhow::{Context, Result};

pub(crate) use self::playback::{Playback, Until};
use self::recorder::Recorder;
pub(crate) use self::segment::SegmentName;
pub(crate) use self::tally::Tally;
pub(crate) use self::timeline::{Base, Position};
use crate::backup::{Retention, Series, Source};
use crate::deployment::{Deployment, POLL_INTERVAL};
use crate::output;
use crate::store::Location;
use crate::time::Time;

/// A restore includes no write that is this much later than the requested time.
pub(crate) const PRECISION: Duration = Duration::from_secs(1);
/// The wait after a periodic backup has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Records until SIGINT or SIGTERM. Each recording continues until its successor can be restored.
pub(crate) fn follow(
    source: &Source,
    deployment: Deployment,
    root: &Location,
    every: Duration,
    retention: Retention,
) -> Result<()> {
    let start = |deployment| Recorder::start(source, deployment, Series::next(root)?);
    let (mut current, mut started) = (start(Arc::new(deployment))?, Instant::now());
    let stop = Stop::install()?;
    stop.await_first_point(&mut current)?;
    let mut interval = every;
    while !stop.is_requested() {
        if let Err(error) = retention.prune(root, Some(current.dir())) {
            output::error(&error);
        }
        while started.elapsed() < interval && stop.sleep() {
            current.progress()?;
        }
        if stop.is_requested() {
            break;
        }
        started = Instant::now();
        match start(current.deployment())
            .and_then(|mut next| stop.await_first_point(&mut next).map(|()| next))
        {
            Ok(_) if stop.is_requested() => {}
            Ok(next) => {
                interval = every;
                if let Err(error) = std::mem::replace(&mut current, next).finish() {
                    output::error(&error);
                }
            }
            Err(error) => {
                output::error(&error.context(format!(
                    "cannot start a new backup, so {} continues",
                    current.dir()
                )));
                (started, interval) = (Instant::now(), RETRY_INTERVAL.min(every));
            }
        }
    }
    let dir = current.dir().clone();
    let last = current
        .finish()?
        .with_context(|| format!("stopped before the recording in {dir} was usable"))?;
    output::line(format!("Recorded until {last}."));
    Ok(())
}

fn warn_of_loss(before: Time) {
    output::line(format!(
        "warning: a shard may have lost writes in a restart or a failover; the last time that has them is {before}"
    ));
}

/// Whether a signal has arrived. A second one ends the process at once.
struct Stop(Arc<AtomicBool>);

impl Stop {
    fn install() -> Result<Stop> {
        let is_requested = Arc::new(AtomicBool::new(false));
        let flag = is_requested.clone();
        on_signal(Signal::EXIT, move |signal| {
            if flag.swap(true, Ordering::Relaxed) {
                exit_by(signal)
            }
        })?;
        Ok(Stop(is_requested))
    }

    fn is_requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns whether to continue.
    fn sleep(&self) -> bool {
        thread::sleep(POLL_INTERVAL);
        !self.is_requested()
    }

    fn await_first_point(&self, recorder: &mut Recorder) -> Result<()> {
        while self.sleep() {
            if recorder.progress()?.is_some() {
                output::line(format!("Recording to {}.", recorder.dir()));
                break;
            }
        }
        Ok(())
    }
}
