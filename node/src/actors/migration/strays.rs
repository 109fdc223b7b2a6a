//! Quarantines the keys that a migration's target already has in the moving slots, and those of a spare. The import, or
//! the planner, waits for that.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use std::{fs, io};

use almandine_cluster::id::MigrationId;
use almandine_engine::cluster::ClusterView;
use almandine_engine::execution::cluster::slot_transfer::{Chunk, TransferError};
use almandine_engine::node::Node;
use almandine_journal::quarantine::{DivergentRange, FileFormat, PendingFile, Quarantine};
use almandine_resources::moment::now_ms;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{error, warn};

use super::Transfers;
use crate::actors::shard::slot_transfer::{ExportStrays, ReleaseStrays};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// How many migrations the file of [`record_start`] lists.
const STARTED_MAX: usize = 128;

fn started_path(transfers: &Transfers) -> PathBuf {
    PathBuf::from(format!(
        "{}.imports",
        transfers.node.params().cluster_config_file
    ))
}

fn read_started(path: &Path) -> Vec<MigrationId> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines()
        .filter_map(|line| line.parse().ok())
        .take(STARTED_MAX)
        .collect()
}

/// Records that the slots of a migration hold only copies from now on. The file needs no fsync: without the entry, a
/// restarted node merely quarantines those copies too.
pub(super) async fn record_start(transfers: &Transfers, id: MigrationId) {
    let path = started_path(transfers);
    let write = move || {
        let earlier = read_started(&path).into_iter().filter(|it| *it != id);
        let lines = [id].into_iter().chain(earlier).map(|id| format!("{id}\n"));
        fs::write(&path, lines.collect::<String>())
    };
    if let Ok(Err(error)) = spawn_blocking(write).await {
        warn!(%error, "Cannot record the start of an import");
    }
}

/// Checks for such keys whenever the cluster view changes.
pub(super) async fn quarantine_on_demand(transfers: Rc<Transfers>) {
    let mut views = transfers.views.clone();
    loop {
        let view = views.borrow_and_update().clone();
        let shard = view.topology.member(view.myself).map(|it| it.shard);
        let hidden = shard.and_then(|it| view.topology.migrations().copied_slots(it));
        if (hidden.is_some() || view.must_be_empty())
            && let Err(error) = quarantine(&transfers, &view).await
        {
            error!(%error, "Cannot quarantine the keys that this node has in slots of other shards; it gets no slots until then");
            sleep(RETRY_INTERVAL).await;
        } else if views.changed().await.is_err() {
            return;
        }
    }
}

async fn quarantine(transfers: &Transfers, view: &ClusterView) -> io::Result<()> {
    let path = started_path(transfers);
    let started = spawn_blocking(move || read_started(&path)).await?;
    let discards = view.must_be_empty() && transfers.node.params().quarantine_max_bytes == Some(0);
    // `None` until the first key, so that no empty file is created.
    let (mut file, mut is_first) = (None::<PendingFile>, true);
    loop {
        let started = started.clone();
        let step = transfers.step(ExportStrays { is_first, started }).await;
        if let Err(TransferError::Permanent(reason)) = step {
            return Err(io::Error::other(reason));
        }
        let Ok(Chunk { bytes, is_complete }) = step else {
            if is_first {
                // The node is a replica, or is shutting down.
                return Ok(());
            }
            (file, is_first) = (None, true);
            continue;
        };
        if std::mem::take(&mut is_first) && discards && !bytes.is_empty() {
            warn!("Discarding the keys of this spare, because quarantine-max-bytes is 0");
        }
        if !bytes.is_empty() && !discards {
            let append = move || {
                let mut file = file.map_or_else(|| Quarantine::default().create(), Ok)?;
                file.write(&bytes).map(|()| file)
            };
            file = Some(spawn_blocking(append).await??);
        }
        if is_complete {
            break;
        }
    }
    if let Some(file) = file {
        let (journal, node) = (&transfers.node.journal, transfers.node.clone());
        let offset = journal.offset();
        let range = node.divergent_range(journal.history().id(), offset, offset);
        spawn_blocking(move || commit(&node, file, range)).await??;
    }
    // This fails only during a shutdown.
    let _: Result<(), TransferError> = transfers.step(ReleaseStrays).await;
    Ok(())
}

fn commit(node: &Node, file: PendingFile, range: DivergentRange) -> io::Result<()> {
    let (quarantine, format) = (Quarantine::default(), FileFormat::Commands);
    let saved = quarantine.commit(file, range, format, now_ms().unsigned_abs())?;
    node.record_quarantine(&saved, None);
    warn!(
        file = saved.name(),
        bytes = saved.bytes,
        "Quarantined keys that this node had in slots of other shards"
    );
    node.shrink_quarantine(format)
}
