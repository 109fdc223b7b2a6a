//! The order of snapshots and the life of the AOF, as a pure state machine. Each event is a method, which receives the
//! facts that it needs. `Persistence::step` carries out the effects, in order.
//!
//! **States.** The AOF is in one [`AofState`], and may be suspended or await a replacement. Independently of that, a snapshot is
//! [`Running`] or not.
//!
//! **Invariants.** At most one snapshot runs. Every change of the AOF's state is followed by [`Effect::PublishAof`].
//!
//! **Calls.** [`Effect::Start`] leads to `started`, and the end of that snapshot to `written`. Each `suspend` is matched by a `resume`.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use almandine_catalog::params::Params;
use almandine_engine::node::persistence::{Job, State};
use almandine_storage::formats::aof::BaseFormat;

use super::aof_state::{AofPurpose, AofState};
use super::lapse::Lapse;
use super::messages::{Replace, SnapshotWritten};

/// Consecutive failures after which automatic rewrites back off, starting at one minute.
const FAILURES_MAX: u64 = 3;
/// The delay before retrying a failed attempt to create the AOF.
const RETRY: Duration = Duration::from_secs(5);
/// The longest backoff between automatic rewrites.
const BACKOFF_MAX: Duration = Duration::from_secs(3600);
/// How long a volume must stay full before the AOF is discarded.
const DISCARD_AFTER: Duration = Duration::from_secs(2);

/// A snapshot that is being taken.
pub(super) struct Running {
    pub(super) id: u64,
    pub(super) reason: Reason,
    pub(super) temporary: PathBuf,
    pub(super) is_cancelled: bool,
    /// Whether FLUSHALL has written the snapshot file since this one was requested.
    pub(super) is_superseded: bool,
    /// Whether the snapshot was started for a backup, even one that has since been aborted.
    pub(super) is_for_backup: bool,
}

/// The reason for taking a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Background,
    Client(u64),
    Shutdown,
    Rewrite(BaseFormat),
}

#[derive(Debug)]
pub(super) enum Effect {
    Start(Reason),
    LogSavePoint,
    /// Stops writing the running snapshot.
    Interrupt,
    FinishSave(Reason, SnapshotWritten),
    /// Ends a save without counting it as a failure.
    ForgetSave,
    FinishRewrite(PathBuf, SnapshotWritten),
    ForgetRewrite(PathBuf),
    RunDueJobs,
    ApplyAppendonly,
    TruncateAof(u64),
    ReplaceAof,
    DetachAof,
    /// Follows every change of [`AofState`].
    PublishAof,
    Resume,
    WritePending,
}

/// The node's state at the time `now`.
pub(super) struct Facts<'a> {
    pub(super) now: Instant,
    pub(super) params: &'a Params,
    pub(super) status: State,
    pub(super) aof_size: Option<u64>,
    pub(super) disk_full_since: Option<Instant>,
    pub(super) is_short_of_space: bool,
    pub(super) has_data: bool,
    pub(super) is_save_required: bool,
    pub(super) is_at_save_point: bool,
}

/// `F` is the handle of the AOF's files.
pub(super) struct Machine<F> {
    aof: AofState<F>,
    /// The snapshot that has replaced the dataset, until there is disk space to replace the AOF too.
    replacement: Option<Replace>,
    /// Suspensions that their links have not ended. Two links can overlap after a role change.
    suspensions: usize,
    /// Incremented at each suspension. An fsync from before it may report an offset of another stream.
    file_epoch: u64,
    running: Option<Running>,
    /// Clients that wait for a snapshot while another is being taken.
    waiting: VecDeque<u64>,
}

impl<F> Machine<F> {
    pub(super) fn new(aof: AofState<F>) -> Self {
        Machine {
            aof,
            replacement: None,
            suspensions: 0,
            file_epoch: 0,
            running: None,
            waiting: VecDeque::new(),
        }
    }

    pub(super) fn running(&self) -> Option<&Running> {
        self.running.as_ref()
    }

    /// Returns the temporary file of the running rewrite.
    pub(super) fn new_base(&self) -> Option<&PathBuf> {
        let running = self.running()?;
        matches!(running.reason, Reason::Rewrite(_)).then_some(&running.temporary)
    }

    /// Starts the rewrite or save that is due, if any. No snapshot may be running.
    pub(super) fn start_due(&self, facts: &Facts<'_>) -> Vec<Effect> {
        let status = &facts.status;
        // Automatic snapshots wait for the dataset, because the command thread would refuse them.
        let is_rewrite_due = facts.has_data && (self.needs_aof(facts) || self.has_grown(facts));
        if !status.backup.needs_aof() && (status.rewrite.is_scheduled || is_rewrite_due) {
            // BACKUP ABORT may have just run. The rewrite must not go into the backup's temporary AOF.
            vec![
                Effect::ApplyAppendonly,
                Effect::Start(rewrite_reason(facts.params)),
            ]
        } else if facts.has_data && (status.snapshot.is_scheduled || facts.is_save_required) {
            vec![Effect::Start(Reason::Background)]
        } else if facts.has_data && facts.is_at_save_point {
            vec![Effect::LogSavePoint, Effect::Start(Reason::Background)]
        } else {
            Vec::new()
        }
    }

    /// Returns whether the AOF is enabled but missing, and an attempt to create it is due.
    fn needs_aof(&self, facts: &Facts<'_>) -> bool {
        let rewrite = &facts.status.rewrite;
        let has_waited = rewrite.ended.is_none_or(|ended| facts.now - ended > RETRY);
        let is_missing = !self.has_base() && facts.params.appendonly;
        is_missing && (rewrite.consecutive_failures == 0 || has_waited)
    }

    /// Returns whether the AOF has grown enough for an automatic rewrite.
    fn has_grown(&self, facts: &Facts<'_>) -> bool {
        let params = facts.params;
        let is_allowed = may_rewrite(params, &facts.status, facts.now);
        let Some(size) = facts.aof_size.filter(|_| is_allowed) else {
            return false;
        };
        let base = self.aof.base_size().unwrap_or(0).max(1);
        let growth = u128::from(size) * 100 / u128::from(base);
        let is_large = size >= params.auto_aof_rewrite_min_size.max(1)
            && growth >= u128::from(params.auto_aof_rewrite_percentage) + 100;
        facts.is_short_of_space || (is_large && facts.disk_full_since.is_none())
    }

    /// Returns whether a save or rewrite is due for another reason than a save point or the growth of the AOF.
    pub(super) fn is_snapshot_awaited(&self, facts: &Facts<'_>) -> bool {
        facts.is_short_of_space
            || facts.disk_full_since.is_some()
            || !self.waiting.is_empty()
            || facts.status.snapshot.is_scheduled
            || facts.status.rewrite.is_scheduled
            || facts.status.snapshot.has_failed
            || facts.status.backup.is_in_progress()
            || facts.status.lacks_required_snapshot(facts.params)
            || (facts.params.appendonly && !self.has_base())
    }

    pub(super) fn save(&mut self, client: u64) -> Option<Effect> {
        if self.running.is_none() {
            return Some(Effect::Start(Reason::Client(client)));
        }
        self.waiting.push_back(client);
        None
    }

    /// Returns whether a SAVE waits for the running snapshot to end.
    pub(super) fn has_waiting_save(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn started(&mut self, running: Running) {
        assert!(self.running.is_none(), "two snapshots are running");
        self.running = Some(running);
    }

    /// Cancels the running snapshot without counting it as a failure.
    pub(super) fn cancel(&mut self) -> Option<Effect> {
        self.running.as_mut()?.is_cancelled = true;
        Some(Effect::Interrupt)
    }

    /// FLUSHALL is replacing the snapshot file.
    pub(super) fn flushed(&mut self) -> Option<Effect> {
        let running = self.running.as_mut()?;
        running.is_superseded = !matches!(running.reason, Reason::Rewrite(_));
        running.is_superseded.then_some(Effect::Interrupt)
    }

    /// Forgets the running snapshot, and returns its temporary file.
    pub(super) fn shut_down(&mut self) -> Option<PathBuf> {
        Some(self.running.take()?.temporary)
    }

    /// Ends the running snapshot. [`Machine::start_next`] follows.
    pub(super) fn written(&mut self, result: SnapshotWritten) -> Option<Effect> {
        let running = self.running.take_if(|running| running.id == result.id)?;
        let was_interrupted = running.is_cancelled && result.outcome.is_err();
        Some(match running.reason {
            // After FLUSHALL, the snapshot for SAVE or SHUTDOWN starts again.
            Reason::Client(client) if running.is_superseded => {
                self.waiting.push_front(client);
                return None;
            }
            Reason::Background | Reason::Shutdown if running.is_superseded => Effect::ForgetSave,
            Reason::Background if was_interrupted => Effect::ForgetSave,
            Reason::Rewrite(_) if running.is_cancelled => Effect::ForgetRewrite(running.temporary),
            Reason::Rewrite(_) => Effect::FinishRewrite(running.temporary, result),
            reason => Effect::FinishSave(reason, result),
        })
    }

    pub(super) fn start_next(&mut self, needs_final_save: bool) -> Option<Effect> {
        if self.running.is_some() {
            None
        } else if needs_final_save {
            Some(Effect::Start(Reason::Shutdown))
        } else {
            let client = self.waiting.pop_front().map(Reason::Client);
            Some(client.map_or(Effect::RunDueJobs, Effect::Start))
        }
    }

    pub(super) fn aof(&self) -> &AofState<F> {
        &self.aof
    }

    pub(super) fn files(&self) -> Option<&F> {
        self.aof.files()
    }

    pub(super) fn files_mut(&mut self) -> Option<&mut F> {
        self.aof.files_mut()
    }

    pub(super) fn lapse_mut(&mut self) -> Option<&mut Lapse> {
        self.aof.lapse_mut()
    }

    /// Returns whether the AOF is complete.
    pub(super) fn has_base(&self) -> bool {
        self.aof.base_size().is_some()
    }

    pub(super) fn aof_created(&mut self, files: F, purpose: AofPurpose) -> [Effect; 1] {
        self.change_aof(|aof| aof.created(files, purpose))
    }

    pub(super) fn base_installed(&mut self, size: u64) -> [Effect; 1] {
        self.change_aof(|aof| aof.rebased(size))
    }

    pub(super) fn rewrite_abandoned(&mut self) -> [Effect; 1] {
        self.change_aof(AofState::abandoned)
    }

    pub(super) fn aof_closed(&mut self, start_lapse: impl FnOnce() -> Lapse) -> [Effect; 1] {
        self.change_aof(|aof| aof.closed(start_lapse))
    }

    fn change_aof(&mut self, change: impl FnOnce(AofState<F>) -> AofState<F>) -> [Effect; 1] {
        self.aof = change(std::mem::take(&mut self.aof));
        [Effect::PublishAof]
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.suspensions > 0 || self.replacement.is_some()
    }

    pub(super) fn file_epoch(&self) -> u64 {
        self.file_epoch
    }

    pub(super) fn suspend(&mut self) {
        self.suspensions += 1;
        self.file_epoch += 1;
    }

    /// Ends a suspension. An earlier replacement may still be waiting for disk space.
    pub(super) fn resume(&mut self) -> [Effect; 1] {
        self.suspensions -= 1;

        [Effect::WritePending]
    }

    /// Precedes each truncation or replacement. The journal has restarted at `offset`, and a promotion may since have
    /// extended it to `journal_end`.
    pub(super) fn journal_restarted(&self, offset: u64, journal_end: u64) {
        assert!(offset <= journal_end, "the journal ends before {offset}");
        assert!(self.suspensions > 0, "no link has suspended the writer");
    }

    pub(super) fn truncate(&mut self, offset: u64, journal_end: u64) -> [Effect; 2] {
        self.journal_restarted(offset, journal_end);
        [Effect::TruncateAof(offset), Effect::Resume]
    }

    /// A full resync has replaced the dataset. `snapshot` is its file, if that can become the AOF's base.
    pub(super) fn replace(&mut self, snapshot: Option<Replace>) -> [Effect; 2] {
        let Some(snapshot) = snapshot else {
            return [Effect::DetachAof, Effect::Resume];
        };
        assert!(self.has_base(), "only a complete AOF can be replaced");
        self.replacement = Some(snapshot);
        [Effect::Resume, Effect::ReplaceAof]
    }

    /// It waits for other suspensions, during which the journal may already have the next history.
    pub(super) fn pending_replacement(&self) -> Option<&Replace> {
        self.replacement.as_ref().filter(|_| self.suspensions == 0)
    }

    /// The AOF has been truncated, replaced or detached.
    pub(super) fn files_updated(&mut self) -> [Effect; 1] {
        self.replacement = None;
        [Effect::WritePending]
    }

    /// Returns whether an AOF that is written up to `written` may be deleted to free its volume.
    pub(super) fn may_discard(&self, facts: &Facts<'_>, written: u64, on_primary: u64) -> bool {
        let full_for = facts.disk_full_since.map(|since| facts.now - since);
        let is_idle = self.running.is_none() && !self.is_suspended() && facts.has_data;
        full_for > Some(DISCARD_AFTER)
            && is_idle
            && written <= on_primary
            && facts.params.auto_aof_rewrite_percentage > 0
            // A backup has links to the files, which keep their space in use.
            && facts.status.backup.files.is_empty()
            && !facts.status.backup.needs_aof()
    }
}

pub(super) fn rewrite_reason(params: &Params) -> Reason {
    if params.aof_use_rdb_preamble {
        Reason::Rewrite(BaseFormat::Rdb)
    } else {
        Reason::Rewrite(BaseFormat::Requests)
    }
}

/// Returns whether an automatic rewrite may start.
pub(super) fn may_rewrite(params: &Params, status: &State, now: Instant) -> bool {
    params.auto_aof_rewrite_percentage > 0
        && !is_backing_off(&status.rewrite, now)
        && !status.backup.needs_aof()
}

/// Returns whether rewrites are backing off after repeated failures: 1, 2, 4, ... minutes, as in Redis.
fn is_backing_off(rewrite: &Job, now: Instant) -> bool {
    let Some(beyond) = rewrite.consecutive_failures.checked_sub(FAILURES_MAX) else {
        return false;
    };
    let minutes = 1_u64 << beyond.min(6);
    let delay = Duration::from_secs(60 * minutes).min(BACKOFF_MAX);
    rewrite.ended.is_some_and(|ended| now - ended < delay)
}

#[cfg(test)]
mod tests {
    use almandine_engine::node::persistence::PersistenceStatus;
    use almandine_storage::formats::aof::StartPosition;

    use super::*;

    fn without_aof() -> Machine<()> {
        Machine::new(AofState::default())
    }

    fn running(reason: Reason) -> Machine<()> {
        let mut machine = without_aof();
        machine.started(Running {
            id: 1,
            reason,
            temporary: PathBuf::new(),
            is_cancelled: false,
            is_superseded: false,
            is_for_backup: false,
        });
        machine
    }

    fn success() -> SnapshotWritten {
        SnapshotWritten {
            id: 1,
            outcome: Ok(10),
            changes: 0,
        }
    }

    fn facts(params: &Params) -> Facts<'_> {
        Facts {
            now: Instant::now(),
            params,
            status: PersistenceStatus::new(0).lock().clone(),
            aof_size: None,
            disk_full_since: None,
            is_short_of_space: false,
            has_data: true,
            is_save_required: false,
            is_at_save_point: true,
        }
    }

    #[test]
    fn a_missing_aof_precedes_a_save_point_unless_it_has_just_failed() {
        let params = Params {
            appendonly: true,
            ..Params::default()
        };
        let mut facts = facts(&params);
        let next = |facts: &Facts<'_>| without_aof().start_due(facts).pop();
        facts.status.rewrite.consecutive_failures = 1;
        facts.status.rewrite.ended = Some(facts.now);
        assert!(matches!(
            next(&facts),
            Some(Effect::Start(Reason::Background))
        ));
        facts.now += 2 * RETRY;
        assert!(matches!(
            next(&facts),
            Some(Effect::Start(Reason::Rewrite(_)))
        ));
        facts.has_data = false;
        assert!(next(&facts).is_none());
    }

    #[test]
    fn a_superseded_save_restarts_before_the_waiting_ones() {
        let mut machine = running(Reason::Client(7));
        assert!(machine.save(8).is_none());
        assert!(machine.flushed().is_some());
        assert!(machine.written(success()).is_none());
        assert!(matches!(
            machine.start_next(true),
            Some(Effect::Start(Reason::Shutdown))
        ));
        assert!(matches!(
            machine.start_next(false),
            Some(Effect::Start(Reason::Client(7)))
        ));
    }

    #[test]
    fn a_cancelled_rewrite_is_dropped_even_if_it_completes() {
        let mut machine = running(Reason::Rewrite(BaseFormat::Rdb));
        assert!(machine.flushed().is_none());
        machine.cancel();
        assert!(matches!(
            machine.written(success()),
            Some(Effect::ForgetRewrite(_))
        ));
    }

    #[test]
    fn a_pending_replacement_outlasts_a_later_suspension() {
        let mut machine = Machine::new(AofState::Open {
            files: (),
            base_size: 0,
        });
        machine.suspend();
        machine.journal_restarted(0, 0);
        machine.replace(Some(Replace {
            base: PathBuf::new(),
            start: StartPosition::default(),
        }));
        machine.resume();
        machine.suspend();
        assert!(machine.pending_replacement().is_none());
        machine.resume();
        assert!(machine.is_suspended() && machine.pending_replacement().is_some());
        machine.files_updated();
        assert!(!machine.is_suspended());
    }

    #[test]
    fn a_truncation_tolerates_an_overlapping_link_and_a_promotion() {
        let mut machine = without_aof();
        machine.suspend();
        machine.suspend();
        machine.resume();
        assert!(machine.is_suspended());
        assert_ne!(machine.file_epoch(), 0, "earlier fsyncs no longer count");
        assert!(matches!(
            machine.truncate(5, 9),
            [Effect::TruncateAof(5), Effect::Resume]
        ));
    }

    #[test]
    #[should_panic(expected = "no link has suspended")]
    fn a_truncation_needs_a_suspension() {
        without_aof().truncate(5, 5);
    }

    #[test]
    fn only_an_aof_that_the_primary_covers_is_discarded() {
        let params = Params::default();
        let mut facts = facts(&params);
        let machine = without_aof();
        facts.disk_full_since = Some(facts.now);
        assert!(!machine.may_discard(&facts, 5, 5));
        facts.now += 2 * DISCARD_AFTER;
        assert!(machine.may_discard(&facts, 5, 5));
        assert!(!machine.may_discard(&facts, 6, 5));
    }
}
