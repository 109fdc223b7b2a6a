//! The threads that write one backup and its recording.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use almandine_cluster::slot::SlotSet;
use anyhow::{Result, anyhow};
use indicatif::ProgressBar;

use super::buffer::Buffer;
use super::sampler::Sampler;
use super::segment::SegmentName;
use super::tally::{SEGMENTS_PER_TALLY, Tally};
use crate::backup::sample::Sample;
use crate::backup::{Download, Source};
use crate::client::ErrorReply;
use crate::deployment::{Deployment, Retry};
use crate::output;
use crate::store::Location;
use crate::time::Time;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const SEGMENT_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_SEGMENT_INTERVAL: Duration = Duration::from_secs(10);
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The recording counts as up to date while its last stored point is younger.
const LAG_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ignores poisoning, because any panic ends the recording.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) struct Shared {
    pub(super) source: Source,
    dir: Location,
    buffer: Mutex<Buffer>,
    deployment: Mutex<Arc<Deployment>>,
    /// The last point that is in storage.
    stored: Mutex<Option<Time>>,
    is_in_gap: AtomicBool,
    is_stopped: AtomicBool,
}

/// Its threads end after it is dropped.
pub(super) struct Recorder {
    shared: Arc<Shared>,
    /// The first one stores the segments.
    threads: Vec<JoinHandle<Result<()>>>,
}

impl Recorder {
    /// Taps the streams before any snapshot starts, so that no write falls between the two.
    pub(super) fn start(
        source: &Source,
        deployment: Arc<Deployment>,
        dir: Location,
    ) -> Result<Recorder> {
        let shared = Arc::new(Shared {
            source: source.clone(),
            dir,
            buffer: Mutex::default(),
            deployment: Mutex::new(deployment),
            stored: Mutex::default(),
            is_in_gap: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
        });
        let (mut sampler, mut retry) = (Sampler::new(shared.clone()), Retry::default());
        loop {
            sampler.connect(&shared.deployment());
            let Err(error) = sampler.sample() else { break };
            retry.notice(&error).inspect(|it| output::notice(it));
            retry.after(error)?;
            shared.rediscover().or_else(|error| retry.after(error))?;
        }
        shared.dir.claim()?;
        let mut recorder = Recorder {
            shared,
            threads: Vec::new(),
        };
        recorder.spawn(Shared::store_segments);
        recorder.spawn(Shared::store_snapshots);
        recorder.spawn(Shared::watch_members);
        recorder.spawn(|shared| shared.sample(sampler));
        Ok(recorder)
    }

    fn spawn(&mut self, task: impl FnOnce(&Shared) -> Result<()> + Send + 'static) {
        let shared = self.shared.clone();
        self.threads.push(thread::spawn(move || task(&shared)));
    }

    pub(super) fn dir(&self) -> &Location {
        &self.shared.dir
    }

    pub(super) fn deployment(&self) -> Arc<Deployment> {
        self.shared.deployment()
    }

    /// Returns the last time that can be restored, or the error that has ended the recording.
    pub(super) fn progress(&mut self) -> Result<Option<Time>> {
        if let Some(index) = self.threads.iter().position(JoinHandle::is_finished) {
            self.join(index)?;
        }
        Ok(*lock(&self.shared.stored))
    }

    /// Stores everything up to now, and returns the last time that can be restored.
    pub(super) fn finish(mut self) -> Result<Option<Time>> {
        thread::sleep(3 * SAMPLE_INTERVAL);
        self.shared.is_stopped.store(true, Relaxed);
        self.join(0)?;
        Ok(*lock(&self.shared.stored))
    }

    fn join(&mut self, index: usize) -> Result<()> {
        self.threads
            .remove(index)
            .join()
            .unwrap_or_else(|_| Err(anyhow!("a thread has panicked")))
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
    }
}

impl Shared {
    pub(super) fn buffer(&self) -> MutexGuard<'_, Buffer> {
        lock(&self.buffer)
    }

    fn deployment(&self) -> Arc<Deployment> {
        lock(&self.deployment).clone()
    }

    /// Waits until `is_due` accepts the elapsed time. Returns `false` if the recording is stopped first.
    fn wait(&self, is_due: impl Fn(Duration) -> bool) -> bool {
        let started = Instant::now();
        while !self.is_stopped.load(Relaxed) {
            if is_due(started.elapsed()) {
                return true;
            }
            thread::sleep(POLL_INTERVAL);
        }
        false
    }

    fn rediscover(&self) -> Result<()> {
        let connector = &self.source.connector;
        let is_served = |it: &Deployment| it.check_all_slots_served().is_ok();
        let mut found = self.deployment().refresh(connector);
        if !found.as_ref().is_ok_and(is_served) {
            // All addresses may have changed, as those of pods do.
            let seeded = Deployment::discover(connector, &connector.seed);
            if found.is_err() || seeded.as_ref().is_ok_and(is_served) {
                found = seeded;
            }
        }
        *lock(&self.deployment) = Arc::new(found?);
        Ok(())
    }

    fn watch_members(&self) -> Result<()> {
        let mut was_reachable = true;
        while self.wait(|it| {
            it >= DISCOVERY_INTERVAL || (it >= 2 * SAMPLE_INTERVAL && self.is_in_gap.load(Relaxed))
        }) {
            let result = self.rediscover();
            let is_news = std::mem::replace(&mut was_reachable, result.is_ok());
            if let Err(error) = result {
                // Open connections outlive a change of the password. Once they are gone, only a restart can help.
                if self.is_in_gap.load(Relaxed) && ErrorReply::code_of(&error) == Some("WRONGPASS")
                {
                    return Err(error);
                }
                if is_news {
                    output::notice(format!("warning: {error:#}"));
                }
            }
            let stored = *lock(&self.stored);
            if stored.is_some_and(|it| Time::now().since(it) < LAG_MAX) {
                self.source.announce(&self.deployment(), "stream");
            }
        }
        Ok(())
    }

    fn sample(&self, mut sampler: Sampler) -> Result<()> {
        let (mut known, mut last, mut has_warned) = (self.deployment(), Time::now(), false);
        while self.wait(|it| it >= SAMPLE_INTERVAL) {
            if !Arc::ptr_eq(&known, &self.deployment()) {
                known = self.deployment();
                sampler.connect(&known);
            }
            let (result, now) = (sampler.sample(), Time::now());
            self.is_in_gap.store(result.is_err(), Relaxed);
            let is_long = now.since(last) >= super::PRECISION;
            match result {
                Ok(()) => {
                    if is_long {
                        output::notice(format!("The recording has a gap from {last} to {now}."));
                    }
                    (last, has_warned) = (now, false);
                }
                Err(error) if is_long && !has_warned => {
                    output::notice(format!("The recording is waiting: {error:#}"));
                    has_warned = true;
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Takes the backup, and later a snapshot of each new shard or broken stream.
    fn store_snapshots(&self) -> Result<()> {
        for base in self.source.back_up(&self.deployment(), &self.dir)? {
            self.buffer().add_base(base);
        }
        let (bar, mut number) = (ProgressBar::hidden(), 0);
        while self.wait(|it| it >= SAMPLE_INTERVAL) {
            let sources = self.buffer().sources_without_base();
            // They take turns, so that one that keeps failing does not hold up the others.
            let Some(address) = sources.iter().cycle().nth(number % sources.len().max(1)) else {
                continue;
            };
            number += 1;
            let saved = Download::start(&self.source.connector, address)
                .and_then(|it| it.save(&self.dir, format!("shard-later-{number}.rdb"), None, &bar));
            match saved
                .and_then(|it| it.verify(&self.dir, SlotSet::full(), &mut Sample::default(), &bar))
            {
                Ok(base) => {
                    output::line(format!(
                        "Added a snapshot of {address} ({}).",
                        output::bytes(base.file.bytes)
                    ));
                    self.buffer().add_base(base);
                }
                Err(error) => {
                    output::error(
                        &error.context(format!("cannot add a snapshot of {address} yet")),
                    );
                    self.wait(|it| it >= RETRY_INTERVAL);
                }
            }
        }
        Ok(())
    }

    fn store_segments(&self) -> Result<()> {
        let (mut name, mut is_running, mut is_idle) = (SegmentName::default(), true, false);
        let mut stored_bytes = 0;
        while is_running {
            // The first segment is written at once, because it protects the backup from pruning.
            is_running = name.number == 0
                || self.wait(|elapsed| {
                    let buffer = self.buffer();
                    buffer.is_full()
                        || elapsed
                            >= if is_idle && !buffer.has_writes() {
                                IDLE_SEGMENT_INTERVAL
                            } else {
                                SEGMENT_INTERVAL
                            }
                });
            let segment = self.buffer().take_segment();
            if let (Some(first), Some(last)) = (segment.points.first(), segment.points.last()) {
                name.recorded =
                    Some(name.recorded.map_or(first.from, |it| *it.start())..=last.from);
            }
            // The point after the last write may be in the next segment.
            is_idle = segment.chunks.is_empty()
                && segment
                    .points
                    .last()
                    .is_some_and(|it| Time::now().since(it.to) < SEGMENT_INTERVAL);
            let (bytes, started) = (segment.encode()?, Instant::now());
            while let Err(error) = self.dir.join(&name.to_string()).put(&bytes) {
                if name.recorded.is_none() || !self.wait(|it| it >= RETRY_INTERVAL) {
                    return Err(error);
                }
                output::notice(format!("The recording is waiting: {error:#}"));
            }
            if started.elapsed() > RETRY_INTERVAL {
                output::notice(format!(
                    "The storage has accepted a file after {} s.",
                    started.elapsed().as_secs()
                ));
            }
            *lock(&self.stored) = name.recorded.as_ref().map(|it| *it.end());
            if name.recorded.is_some()
                && (name.number.is_multiple_of(SEGMENTS_PER_TALLY) || !is_running)
            {
                let tally = Tally {
                    segments: name.number,
                    bytes: stored_bytes,
                };
                // Without it, a listing only takes longer.
                if let Err(error) = self.dir.join(&tally.to_string()).put(&[]) {
                    output::notice(format!("warning: {error:#}"));
                }
            }
            stored_bytes += bytes.len() as u64;
            name.number += 1;
        }
        Ok(())
    }
}
