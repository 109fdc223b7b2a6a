//! Compares a replica's data with its primary's, at equal replication offsets.
//!
//! ```text
//!   replica ── REPLCONF PROBE ──▶ primary: answers from its data at its current offset (answer.rs)
//!           ◀── the stream up to that offset, then REPLCONF PROBED ──
//!   compares the answer with its own data before it applies more (run.rs, summary.rs)
//! ```
//!
//! Both messages (`wire.rs`) bypass the journal, so offsets, the AOF and other replicas never see them. A link has one
//! probe in flight, and each takes bounded time, so no snapshot is needed and no write waits for longer than one probe.

mod answer;
mod cold;
mod healing;
mod run;
mod scan;
mod summary;
mod wire;

use std::fmt;
use std::time::Instant;

use almandine_storage::Databases;
use parking_lot::Mutex;

pub use self::cold::ColdValues;
pub use self::healing::Healed;
use self::healing::Pace;
pub use self::run::{Difference, Findings, Run};
pub use self::scan::Cursor;
pub use self::summary::{Summary, may_change_replicated_keys};
pub use self::wire::{Answer, Malformed, Probe};
use almandine_resources::moment::now_ms;

/// The data that is compared.
#[derive(Debug)]
pub struct Dataset<'a> {
    pub dbs: &'a Databases,
    /// The source code of each function library.
    pub libraries: Vec<&'a [u8]>,
    /// Unix time in milliseconds.
    pub now_ms: i64,
    /// See [`may_change_replicated_keys`].
    pub is_exempt: bool,
}

/// How a mismatch was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// By the automatic comparison. The replica is neither in sync nor promotable until it has healed.
    KeyCounts,
    /// By a [`Run`]. It is only reported, so that checking a deployment cannot make it unavailable.
    Contents,
}

impl Cause {
    pub fn name(self) -> &'static str {
        match self {
            Cause::KeyCounts => "key-counts",
            Cause::Contents => "contents",
        }
    }
}

/// A known difference between this replica and its primary. It lasts until a full resync, a promotion or a [`Run`] that
/// finds none, because writes can make the key counts equal again while values still differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    pub cause: Cause,
    /// One line, without keys.
    pub reason: String,
}

impl Mismatch {
    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<Mismatch> {
        let (name, reason) = text.lines().next()?.split_once(": ")?;
        let mut causes = [Cause::KeyCounts, Cause::Contents].into_iter();
        Some(Mismatch {
            cause: causes.find(|cause| cause.name() == name)?,
            reason: reason.to_owned(),
        })
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.cause.name(), self.reason)
    }
}

/// The progress of the current [`Run`] and the result of the last one. Runs are numbered from 1.
#[derive(Debug, Clone, Default)]
pub struct Runs {
    pub requested: u64,
    pub started: u64,
    pub finished: u64,
    /// The keys that the current run has compared.
    pub keys: u64,
    /// The probes that all runs have completed.
    pub probes: u64,
    /// The result of run `finished`.
    pub result: RunResult,
}

/// The end of a [`Run`].
#[derive(Debug, Clone, Default)]
pub enum RunResult {
    /// The link closed before the run ended, or there has been no run.
    #[default]
    Interrupted,
    Complete(Findings),
}

/// Why a differing dataset is to be quarantined and replaced. A later variant overrides an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Resync {
    /// To end the mismatch. The replica can continue without it.
    Healing,
    /// The replica cannot resume its primary's stream.
    Unavoidable,
    /// An operator has requested it, so no alert remains.
    Manual,
}

/// A replica's comparisons with its primary. Only the command thread changes it.
#[derive(Debug, Default)]
pub struct Verification(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    mismatch: Option<Mismatch>,
    /// When this process learned of `mismatch`, in Unix milliseconds.
    found_ms: u64,
    /// Whether `mismatch` was found before a restart, so that its resync may have happened already.
    is_restored: bool,
    /// Implies `mismatch`.
    resync: Option<Resync>,
    /// The quarantine file that was written for `mismatch`.
    file: Option<String>,
    /// The first one from before a restart, which may have data that the restart has lost.
    restored_file: Option<String>,
    healed: Option<Healed>,
    pace: Pace,
    /// Whether a link is open to a primary that answers probes.
    can_probe: bool,
    runs: Runs,
}

impl State {
    fn request(&mut self, resync: Resync) -> bool {
        if self.mismatch.is_some() {
            self.resync = self.resync.max(Some(resync));
        }
        self.resync.is_some()
    }

    fn end_mismatch(&mut self) -> Option<Mismatch> {
        self.resync = None;
        self.file = None;
        self.restored_file = None;
        self.is_restored = false;
        self.mismatch.take()
    }

    /// Makes a key count mismatch outlast its end as an alert.
    fn keep_alert(&mut self) {
        if let Some(Mismatch {
            cause: Cause::KeyCounts,
            reason,
        }) = self.mismatch.clone()
        {
            let healed = self.healed.get_or_insert(Healed { reason, file: None });
            healed.file = healed
                .file
                .take()
                .or(self.restored_file.take())
                .or(self.file.take());
        }
    }
}

impl Verification {
    /// Continues from what the node knew before it restarted. `file` is the first quarantine file of `mismatch`.
    pub fn restore(
        &self,
        mismatch: Option<Mismatch>,
        file: Option<String>,
        healed: Option<Healed>,
    ) {
        let is_restored = mismatch.is_some_and(|mismatch| self.record(mismatch));
        let mut state = self.0.lock();
        state.is_restored = is_restored;
        state.restored_file = file;
        state.healed = healed;
    }

    pub fn healed(&self) -> Option<Healed> {
        self.0.lock().healed.clone()
    }

    /// Returns the first quarantine file since the last dismissal, which must not be removed.
    pub fn first_quarantine(&self) -> Option<String> {
        let state = self.0.lock();
        let healed = state.healed.as_ref().and_then(|healed| healed.file.clone());
        healed.or_else(|| state.restored_file.clone())
    }

    /// Ends the alert for a healed mismatch.
    pub fn dismiss(&self) {
        self.0.lock().healed = None;
    }

    /// Whether a quarantine file from this Unix time in milliseconds may lack the difference. A replica can come to differ
    /// again without its offset changing.
    pub fn predates_mismatch(&self, time_ms: u64) -> bool {
        let state = self.0.lock();
        state.mismatch.is_some() && time_ms < state.found_ms
    }

    pub fn mismatch(&self) -> Option<Mismatch> {
        self.0.lock().mismatch.clone()
    }

    /// Whether the node must neither count as in sync nor be promoted.
    pub fn key_counts_differ(&self) -> bool {
        let state = self.0.lock();
        let cause = state.mismatch.as_ref().map(|mismatch| mismatch.cause);
        cause == Some(Cause::KeyCounts)
    }

    /// Records a mismatch, unless the key counts are already known to differ. Returns whether it did.
    pub fn record(&self, mismatch: Mismatch) -> bool {
        let is_new = !self.key_counts_differ();
        if is_new {
            let mut state = self.0.lock();
            state.mismatch = Some(mismatch);
            state.found_ms = u64::try_from(now_ms()).unwrap_or(0);
        }
        is_new
    }

    /// Ends the mismatch because this node's data is accepted as it is. Returns whether there was one.
    pub fn clear(&self) -> bool {
        self.0.lock().end_mismatch().is_some()
    }

    /// Ends the mismatch because a run has found no difference. Returns whether there was one.
    pub fn confirm_equal(&self) -> bool {
        let mut state = self.0.lock();
        if state.is_restored {
            state.keep_alert();
        }
        state.end_mismatch().is_some()
    }

    /// Ends the mismatch because a full resync has replaced the data.
    pub fn finish_resync(&self) {
        let mut state = self.0.lock();
        if state.mismatch.is_some() && state.resync != Some(Resync::Manual) {
            state.keep_alert();
            state.pace.end(Instant::now());
        }
        state.end_mismatch();
    }

    /// Makes the link quarantine the dataset before a full resync that is due anyway. Returns `false` if there is no
    /// mismatch.
    pub fn request_resync(&self) -> bool {
        self.0.lock().request(Resync::Unavoidable)
    }

    /// Like [`Verification::request_resync`], for an operator.
    pub fn request_manual_resync(&self) -> bool {
        self.0.lock().request(Resync::Manual)
    }

    /// Requests a resync to end the mismatch, unless the last attempt is too recent. Returns whether it did.
    pub fn start_healing(&self) -> bool {
        let mut state = self.0.lock();
        state.pace.try_start(Instant::now()) && state.request(Resync::Healing)
    }

    /// Withdraws the request of [`Verification::start_healing`]. Returns `false` if the resync has another reason.
    pub fn postpone_healing(&self) -> bool {
        let mut state = self.0.lock();
        let is_healing = state.resync == Some(Resync::Healing);
        if is_healing {
            state.resync = None;
            state.pace.end(Instant::now());
        }
        is_healing
    }

    /// Whether the requested resync is one that the replica can continue without.
    pub fn is_healing(&self) -> bool {
        self.0.lock().resync == Some(Resync::Healing)
    }

    pub fn wants_resync(&self) -> bool {
        self.0.lock().resync.is_some()
    }

    /// Records the name of the quarantine file that has the differing dataset.
    pub fn record_quarantine(&self, file: String) {
        self.0.lock().file = Some(file);
    }

    /// Forgets and returns the name from [`Verification::record_quarantine`].
    pub fn take_quarantine(&self) -> Option<String> {
        self.0.lock().file.take()
    }

    /// Records that the link is open, and that its primary answers probes.
    pub fn open_link(&self) {
        self.0.lock().can_probe = true;
    }

    /// Interrupts the current and the requested run.
    pub fn close_link(&self) {
        let mut state = self.0.lock();
        state.can_probe = false;
        let runs = &mut state.runs;
        if runs.finished < runs.requested {
            (runs.started, runs.finished) = (runs.requested, runs.requested);
            runs.result = RunResult::Interrupted;
        }
    }

    /// Requests a run that starts after this call, and returns its number. Returns `None` if no link can carry it.
    pub fn request_run(&self) -> Option<u64> {
        let mut state = self.0.lock();
        state.can_probe.then(|| {
            state.runs.requested = state.runs.started + 1;
            state.runs.requested
        })
    }

    /// Starts the requested run, if there is one. The previous run must have finished.
    pub fn start_run(&self) -> Option<Run> {
        let runs = &mut self.0.lock().runs;
        (runs.started < runs.requested).then(|| {
            (runs.started, runs.keys) = (runs.requested, 0);
            Run::default()
        })
    }

    /// Records that the current run has completed a probe.
    pub fn record_progress(&self, run: &Run) {
        let runs = &mut self.0.lock().runs;
        runs.keys = run.findings().keys;
        runs.probes += 1;
    }

    pub fn finish_run(&self, findings: Findings) {
        let runs = &mut self.0.lock().runs;
        runs.finished = runs.started;
        runs.result = RunResult::Complete(findings);
    }

    pub fn runs(&self) -> Runs {
        self.0.lock().runs.clone()
    }
}
