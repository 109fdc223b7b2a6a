//! Prepares the full resync that ends a mismatch. `probes.rs` decides when one is due.

use std::cell::Cell;
use std::io::{self, ErrorKind::StorageFull};

use almandine_catalog::params::Params;
use almandine_engine::node::Node;
use almandine_journal::quarantine::{FileFormat, Quarantine};
use almandine_journal::replication::verification::may_change_replicated_keys;
use almandine_platform::fs::is_volume_full;
use tracing::{error, warn};

use super::{Link, LinkError, quarantine};
use crate::actors::replication::disk::run_blocking;
use crate::actors::replication::volume::Volume;

/// Keeps attempts to heal from filling the volume again and again.
#[derive(Debug, Default)]
pub(super) struct Space {
    /// The volume before the last attempt that wrote to it.
    last_attempt: Cell<Option<Volume>>,
    was_full: Cell<bool>,
}

impl Space {
    /// Fails if the last attempt filled the volume, and the next one would fare no better.
    async fn admit(&self, node: &Node) -> io::Result<()> {
        let volume = Volume::measure(node).await?;
        let failed = self.last_attempt.get().filter(|_| self.was_full.take());
        if failed.is_some_and(|failed| !volume.has_more_space_than(failed))
            && node.params().quarantine_max_bytes != Some(0)
        {
            let reason = "the volume has no more free space than at the last attempt";
            return Err(io::Error::new(StorageFull, reason));
        }
        self.last_attempt.set(Some(volume));
        Ok(())
    }

    fn record_failure(&self, error: &io::Error) {
        self.was_full.set(is_volume_full(error));
    }
}

/// Whether a replica with these parameters may replace differing data without an operator.
pub(super) fn is_enabled(params: &Params) -> bool {
    params.replica_auto_heal && !may_change_replicated_keys(params)
}

/// Quarantines the dataset if it differs and is to be replaced, and returns whether it did. If that fails, a replica
/// that can resume its primary's stream does so, and tries again later.
pub(super) async fn prepare(link: &Link) -> Result<bool, LinkError> {
    let verification = &link.node.replication.verification;
    if !is_enabled(&link.node.params()) {
        verification.postpone_healing();
    }
    if !verification.wants_resync() {
        return Ok(false);
    }
    match save(link).await {
        Err(LinkError::Quarantine(error)) if verification.postpone_healing() => {
            link.healing_space.record_failure(&error);
            error!(%error, "Cannot quarantine the differing data; keeping it until the next attempt");
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

/// Handles the failure of a full resync. If it was only for healing and could not be stored, the replica resumes its
/// primary's stream instead. It still has its data, so it gives back the space of the quarantine file.
pub(super) async fn abandon(link: &Link, error: LinkError) -> LinkError {
    let replication = &link.node.replication;
    let LinkError::Disk(cause) = &error else {
        return error;
    };
    if replication.is_flushed_for_resync() || !replication.verification.postpone_healing() {
        return error;
    }
    link.healing_space.record_failure(cause);
    error!(%error, "Cannot heal; keeping the differing data until the next attempt");
    if let Some(name) = replication.verification.take_quarantine() {
        let remove = move || {
            let quarantine = Quarantine::default();
            let file = quarantine.find(name.as_bytes())?;
            file.map_or(Ok(()), |file| quarantine.remove(&file))
        };
        if let Err(error) = run_blocking(remove).await {
            warn!(%error, "Cannot remove the quarantine file of a postponed healing");
        }
    }
    LinkError::Closed("the resync is postponed")
}

async fn save(link: &Link) -> Result<(), LinkError> {
    let removed = remove_repeats(&link.node).await;
    removed.map_err(LinkError::Quarantine)?;
    if link.node.replication.verification.is_healing() {
        let admitted = link.healing_space.admit(&link.node).await;
        admitted.map_err(LinkError::Quarantine)?;
    }
    quarantine::preserve_dataset(link).await?;
    if link.node.params().quarantine_max_bytes == Some(0) {
        return Ok(());
    }
    let verification = &link.node.replication.verification;
    let files = run_blocking(|| Quarantine::default().list()).await;
    let files = files.map_err(LinkError::Quarantine)?;
    let newest = files.iter().rfind(|it| it.format == FileFormat::Snapshot);
    if let Some(file) = newest.filter(|file| !verification.predates_mismatch(file.time_ms)) {
        verification.record_quarantine(file.name());
    }
    Ok(())
}

/// Frees space on a volume that a recurring mismatch would fill before `quarantine-max-bytes` is reached. Only whole
/// datasets of the current history go, and only those between the first healing and this one. Without that limit
/// no file may go, so the healing fails before it takes the space that the node needs for its own files.
async fn remove_repeats(node: &Node) -> io::Result<()> {
    let verification = &node.replication.verification;
    let Some(first) = verification.first_quarantine() else {
        return Ok(());
    };
    let mut shortfall = Volume::measure(node).await?.shortfall_for_healing();
    if shortfall > 0 && node.params().quarantine_max_bytes.is_none() {
        let reason = "the volume is too full for the file of a repeated mismatch; \
            enlarge it, or review and drop files with `almandine quarantine`";
        return Err(io::Error::new(StorageFull, reason));
    }
    let history = node.journal.history();
    let files = run_blocking(|| Quarantine::default().list()).await?;
    let from_first = files.into_iter().skip_while(|file| file.name() != first);
    for file in from_first.skip(1) {
        let is_repeat = file.format == FileFormat::Snapshot
            && file.divergent_range.from == 0
            && history.has(file.divergent_range.replid)
            && verification.predates_mismatch(file.time_ms);
        if is_repeat && shortfall > 0 {
            shortfall = shortfall.saturating_sub(file.bytes);
            warn!(
                file = file.name(),
                bytes = file.bytes,
                "Removing the quarantine file of a repeated mismatch to free disk space"
            );
            run_blocking(move || Quarantine::default().remove(&file)).await?;
        }
    }
    Ok(())
}
