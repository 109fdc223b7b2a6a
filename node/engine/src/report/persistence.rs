//! INFO persistence: snapshots and the append-only file.

use almandine_resources::moment::now_ms;

use super::Shared;
use super::fields::{Fields, Value};
use crate::node::persistence::{AofStatus, Job, Stage, State};

#[derive(Debug, Clone)]
pub struct Persistence {
    /// Whether the dataset is being loaded from disk.
    pub is_loading: bool,
    pub state: State,
    pub aof: Option<AofStatus>,
    /// Keyspace changes since the last snapshot.
    pub unsaved: u64,
    /// Bytes pending for the AOF.
    pub unwritten: u64,
}

impl Persistence {
    /// Collects the section. `changes` is the number of keyspace changes since startup.
    pub fn collect(shared: Shared<'_>, changes: u64) -> Persistence {
        let status = &shared.node.persistence;
        let (state, aof) = {
            // A rewrite publishes its base under this lock.
            let state = status.lock();
            (state.clone(), status.aof())
        };
        Persistence {
            is_loading: status.is_loading(),
            unsaved: changes.saturating_sub(state.saved_changes),
            unwritten: shared.node.journal.unwritten_len() as u64,
            state,
            aof,
        }
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        let State {
            snapshot,
            saved_ms,
            loaded: (loaded, expired),
            ..
        } = &self.state;
        out.numbers(&[
            ("loading", u64::from(self.is_loading)),
            ("async_loading", 0),
            // Snapshots do not fork, so there is no copy-on-write memory.
            ("current_cow_peak", 0),
            ("current_cow_size", 0),
            ("current_cow_size_age", 0),
        ]);
        out.field("current_fork_perc", Value::Ratio(0.0));
        out.numbers(&[
            ("current_save_keys_processed", 0),
            ("current_save_keys_total", 0),
            ("rdb_changes_since_last_save", self.unsaved),
            (
                "rdb_bgsave_in_progress",
                u64::from(snapshot.started.is_some()),
            ),
        ]);
        out.field("rdb_last_save_time", Value::Integer(saved_ms / 1000));
        out.field(
            "rdb_last_bgsave_status",
            Value::Status(!snapshot.has_failed),
        );
        out.field("rdb_last_bgsave_time_sec", last_duration(snapshot));
        out.field("rdb_current_bgsave_time_sec", current_duration(snapshot));
        out.numbers(&[
            ("rdb_saves", snapshot.count - snapshot.failed),
            ("rdb_last_cow_size", 0),
            ("rdb_last_load_keys_expired", *expired),
            ("rdb_last_load_keys_loaded", *loaded),
        ]);
        self.aof_fields(out);
        if let Some(progress) = &self.state.loading {
            let started_ms = now_ms() - progress.started.elapsed().as_millis() as i64;
            out.field("loading_start_time", Value::Integer(started_ms / 1000));
            out.number("loading_total_bytes", progress.total);
            out.number("loading_loaded_bytes", progress.done);
            out.field("loading_loaded_perc", Value::Ratio(progress.percent()));
            out.number("loading_eta_seconds", progress.eta_seconds());
        }
    }

    fn aof_fields(&self, out: &mut dyn Fields) {
        let (rewrite, aof) = (&self.state.rewrite, self.aof);
        let is_backup_pending =
            self.state.backup.stage == Stage::Pending && rewrite.started.is_none();
        out.numbers(&[
            ("aof_enabled", u64::from(aof.is_some())),
            (
                "aof_rewrite_in_progress",
                u64::from(rewrite.started.is_some()),
            ),
            (
                "aof_rewrite_scheduled",
                u64::from(rewrite.is_pending() || is_backup_pending),
            ),
        ]);
        out.field("aof_last_rewrite_time_sec", last_duration(rewrite));
        out.field("aof_current_rewrite_time_sec", current_duration(rewrite));
        out.field(
            "aof_last_bgrewrite_status",
            Value::Status(!rewrite.has_failed),
        );
        out.numbers(&[
            ("aof_rewrites", rewrite.count),
            (
                "aof_rewrites_consecutive_failures",
                rewrite.consecutive_failures,
            ),
        ]);
        let is_disk_full = aof.is_some_and(|aof| aof.is_disk_full);
        out.field("aof_last_write_status", Value::Status(!is_disk_full));
        out.numbers(&[
            ("aof_last_cow_size", 0),
            (
                "backup_in_progress",
                u64::from(self.state.backup.is_in_progress()),
            ),
            ("module_fork_in_progress", 0),
            ("module_fork_last_cow_size", 0),
        ]);
        if let Some(aof) = aof {
            out.numbers(&[
                ("aof_current_size", aof.size),
                ("aof_base_size", aof.base_size),
                ("aof_pending_rewrite", 0),
                ("aof_buffer_length", self.unwritten),
                ("aof_pending_bio_fsync", 0),
                ("aof_delayed_fsync", 0),
            ]);
        }
    }
}

/// Returns the duration of the last run in seconds, or -1 if there was none.
fn last_duration(job: &Job) -> Value<'static> {
    Value::Integer(job.took.map_or(-1, |took| took.as_secs() as i64))
}

/// Returns the elapsed seconds of the current run, or -1 if there is none.
fn current_duration(job: &Job) -> Value<'static> {
    let seconds = job
        .started
        .map_or(-1, |started| started.elapsed().as_secs() as i64);
    Value::Integer(seconds)
}
