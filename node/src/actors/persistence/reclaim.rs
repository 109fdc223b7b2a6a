//! Acts on the budget of `space.rs`: starts rewrites early, holds back appends, and frees a volume that is too full for
//! a rewrite.

use std::io;
use std::path::Path;
use std::time::Instant;

use actix::{Context, Handler};
use almandine_engine::node::PersistenceFailure;
use almandine_platform::fs::no_space;
use almandine_storage::formats::aof::Log;
use almandine_storage::formats::disk::{Disk, RealDisk};
use tracing::{error, warn};

use super::machine::may_rewrite;
use super::messages::DiscardAof;
use super::space::{Usage, free_space};
use super::{DISK_FULL_GRACE, Persistence, PersistenceActor, source_text};

impl Persistence {
    pub(super) fn dataset_size(&self) -> u64 {
        self.node.dataset_size(self.empty_memory)
    }

    fn usage(&self) -> Option<Usage> {
        let aof_at_start = self.machine.aof().base_size()?;
        Some(Usage {
            free: free_space(Path::new(&self.node.params().appenddirname))?,
            aof: self.machine.files()?.size(),
            aof_at_start,
            dataset: self.dataset_size(),
        })
    }

    /// Lets the snapshot of a full resync stand for the next one, unless the old dataset still takes memory.
    pub(super) fn sample_resync(&mut self, snapshot: &Path) {
        let (unfreed, _) = self.node.lazyfree.counts();
        let length = RealDisk.length(snapshot).ok().filter(|_| unfreed == 0);
        let sizes = length.map(|it| (it, self.dataset_size()));
        self.space.record_loaded(sizes, &self.node.params());
    }

    /// Publishes the expected size of a snapshot, which each rehearsal compares with the free space.
    pub(super) fn publish_snapshot_size(&mut self) {
        let dataset = self.dataset_size();
        self.space.record_dataset(dataset);
        self.node.persistence.lock().snapshot_size = self.space.snapshot_size(dataset);
    }

    /// Compares the free space with what a rewrite needs. [`Persistence::run_due_jobs`] starts one that is due.
    pub(super) fn check_space(&mut self) {
        let Some(usage) = self.usage() else {
            self.is_short_of_space = false;
            return self.space.reset();
        };
        let params = self.node.params();
        let is_allowed = may_rewrite(&params, &self.node.persistence.lock(), Instant::now());
        self.is_short_of_space = is_allowed && self.space.needs_rewrite(usage);
        if self.is_short_of_space {
            self.node.journal.close_retired_files();
        }
        let is_pending = self.is_short_of_space || self.machine.new_base().is_some();
        self.space.check(usage, is_pending);
    }

    /// Returns whether the AOF has grown enough for [`Persistence::check_space`] to run before the next tick.
    pub(super) fn is_space_check_due(&self) -> bool {
        let size = self.machine.files().map(Log::size);
        size.is_some_and(|size| self.space.is_check_due(size))
    }

    /// Returns how many of the buffered bytes may be appended without taking the space of the next base.
    pub(super) fn allowance(&self) -> usize {
        let (size, wanted) = (self.machine.files().map_or(0, Log::size), self.buffer.len());
        let allowed = |base_written| {
            let left = self.space.limit(base_written).saturating_sub(size);
            usize::try_from(left).map_or(wanted, |left| left.min(wanted))
        };
        if allowed(0) == wanted {
            return wanted;
        }
        let base = self.machine.new_base();
        allowed(base.map_or(0, |path| RealDisk.length(path).unwrap_or(0)))
    }

    /// Records that appends wait for the rewrite. Clients get errors if none has been possible for a while.
    pub(super) fn hold_appends(&mut self) {
        if self.held_since.get_or_insert_with(Instant::now).elapsed() > DISK_FULL_GRACE {
            self.on_disk_full(&no_space());
        }
    }

    /// Learns from a rewrite that has filled the volume, so that it is not tried again in vain.
    pub(super) fn record_base_too_large(&mut self, error: &io::Error) {
        if let Some(usage) = self.usage() {
            self.space.calibrate(usage.failed_base_size(error));
        }
    }

    fn may_discard(&self, request: DiscardAof) -> bool {
        let params = self.node.params();
        let (written, _) = self.node.journal.aof_written_and_synced();
        self.machine
            .may_discard(&self.facts(&params), written, request.stored_on_primary)
            && self
                .usage()
                .is_some_and(|usage| self.space.needs_discard(usage))
    }
}

impl Handler<DiscardAof> for PersistenceActor {
    type Result = ();

    fn handle(&mut self, request: DiscardAof, _: &mut Context<Self>) {
        let me = &mut *self.state();
        if !me.may_discard(request) {
            return;
        }
        warn!(
            "The volume has no space for an AOF rewrite; the primary has this data on disk, so the AOF is replaced in place"
        );
        // Without an AOF, the replica would confirm writes from memory.
        me.node.journal.set_dataset_unstored(true);
        me.close_aof();
        // Until the new AOF is complete, the node must not look healthy or accept writes as a primary.
        let reason = "MISCONF The AOF is being replaced after its volume was full";
        me.node
            .set_write_error(PersistenceFailure::Aof, Some(reason.to_owned()));
        // Checked after closing: from now on this node vouches for no data, so two nodes cannot rely on each other.
        if me.node.replication.role_epoch() == request.role_epoch {
            let params = me.node.params();
            let dir = Path::new(&params.appenddirname);
            if let Err(error) = Log::discard(&RealDisk, dir, &params.appendfilename) {
                error!(%error, cause = source_text(&error), "Cannot remove the old AOF");
            }
        }
        me.node.persistence.lock().rewrite.consecutive_failures = 0;
        me.run_due_jobs();
    }
}
