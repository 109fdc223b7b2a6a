//! Puts a migration's keys on the disks of the target's nodes before the slots change owner. From then on the source's
//! files no longer count, and any node of the target may be the one whose files survive.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use almandine_cluster::id::NodeId;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Attempt;
use almandine_cluster::view::Verdict;
use almandine_engine::cluster::ClusterView;
use almandine_engine::execution::cluster::slot_transfer::TransferError;
use almandine_engine::node::Node;
use almandine_engine::node::effects::{Effect, PersistenceRequest};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::wire::{Message, unexpected};
use super::{KEEPALIVE_INTERVAL, Transfers};
use crate::actors::bus::channel::Channel;

/// The interval at which the progress of a snapshot or an fsync is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// The delay before a replica is asked again after a connection error.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A replica that is saving reports every second; after this long without a message it is dialled again.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// A node could not write its snapshot, and has logged why.
struct SaveFailed;

/// The saves of all nodes of this shard, up to the replication offset at which they were requested. Dropping it stops
/// waiting for them.
pub(super) struct ShardSave(JoinSet<Result<(), TransferError>>);

impl ShardSave {
    pub(super) fn start(transfers: &Rc<Transfers>, attempt: Attempt) -> ShardSave {
        let view = transfers.views.borrow().clone();
        let (offset, mut tasks) = (transfers.node.journal.offset(), JoinSet::new());
        for node in members(&view) {
            let (transfers, view) = (transfers.clone(), view.clone());
            tasks.spawn_local(async move {
                let saved = if node == view.myself {
                    save(&transfers, attempt, offset).await
                } else {
                    save_on_replica(&transfers, node, Message::Save(attempt, offset)).await
                };
                saved.map_err(|SaveFailed| {
                    let node = view.topology.label(node);
                    TransferError::Permanent(format!(
                        "{node} of the target cannot save a snapshot; see its log"
                    ))
                })
            });
        }
        ShardSave(tasks)
    }

    /// Returns whether all nodes have saved. Waits only briefly, because the source's changes queue up meanwhile.
    pub(super) async fn is_complete(&mut self) -> Result<bool, TransferError> {
        loop {
            match timeout(CHECK_INTERVAL, self.0.join_next()).await {
                Err(_) => return Ok(false),
                Ok(None) => return Ok(true),
                Ok(Some(Ok(saved))) => saved?,
                Ok(Some(Err(error))) => return Err(TransferError::Temporary(error.to_string())),
            }
        }
    }
}

/// Returns the nodes of this node's shard.
fn members(view: &ClusterView) -> Vec<NodeId> {
    let shard = view.topology.member(view.myself).map(|it| it.shard);
    let replicas = shard.into_iter().flat_map(|it| view.topology.replicas(it));
    let primary = view.own_shard().map(|it| it.primary);
    replicas.map(|(node, _)| node).chain(primary).collect()
}

/// Waits until this node's files have the writes up to `offset`, all of which it has applied. Returns at once on a node
/// without persistence.
async fn save(transfers: &Transfers, attempt: Attempt, offset: u64) -> Result<(), SaveFailed> {
    let node = &transfers.node;
    let requested = Some(Instant::now());
    let failures = node.persistence.lock().snapshot.failed;
    let mut is_snapshot_requested = false;
    // Every pass reads the parameters again, because CONFIG SET can change the kind of persistence.
    loop {
        let (params, state) = (node.params(), node.persistence.lock().clone());
        if params.appendonly {
            if node.journal.is_synced(offset) {
                return Ok(());
            }
            (node.effects).emit(Effect::Persistence(PersistenceRequest::Fsync));
        } else if !state.relies_on_snapshots(&params) {
            info!("This node has no persistence, so the imported keys are only in its memory");
            return Ok(());
        } else if state.saved_until >= requested {
            transfers.saved_import.set(Some(attempt));
            return Ok(());
        } else if state.snapshot.failed > failures {
            return Err(SaveFailed);
        } else if !std::mem::replace(&mut is_snapshot_requested, true) {
            request_snapshot(node);
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn request_snapshot(node: &Node) {
    node.persistence.lock().require_snapshot(&node.params());
    (node.effects).emit(Effect::Persistence(PersistenceRequest::SaveIfRequired));
}

/// Waits until `replica` has saved, or is unreachable. The migration then bars it from promotion until it has synced.
async fn save_on_replica(
    transfers: &Transfers,
    replica: NodeId,
    request: Message,
) -> Result<(), SaveFailed> {
    let is_awaited = || {
        let is_down = transfers.node.cluster.as_ref().is_some_and(|cluster| {
            let peers = &cluster.detector.get().peers;
            (peers.get(&replica)).is_some_and(|it| it.verdict != Verdict::Reachable)
        });
        !is_down && members(&transfers.views.borrow()).contains(&replica)
    };
    while is_awaited() {
        match request_save(transfers, replica, request.clone()).await {
            Ok(saved) => return saved,
            Err(error) => debug!(%error, "Cannot ask a replica to save the imported keys"),
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

async fn request_save(
    transfers: &Transfers,
    replica: NodeId,
    request: Message,
) -> io::Result<Result<(), SaveFailed>> {
    let mut channel = transfers.dial(replica).await?;
    request.send(&mut channel).await?;
    loop {
        match timeout(SILENCE_MAX, Message::receive(&mut channel)).await?? {
            Message::NotYet => {}
            Message::Ready => return Ok(Ok(())),
            Message::SaveFailed => return Ok(Err(SaveFailed)),
            _ => return Err(unexpected()),
        }
    }
}

/// The replica's side: saves once it has applied its primary's stream up to `offset`.
pub(super) async fn serve_primary(
    transfers: &Transfers,
    mut channel: Channel,
    attempt: Attempt,
    offset: u64,
) -> io::Result<()> {
    let node = &transfers.node;
    let mut saving = pin!(async {
        // Until the link is up, the offset may belong to another history.
        while node.replication.role_status().is_link_down || node.journal.offset() < offset {
            sleep(CHECK_INTERVAL).await;
        }
        save(transfers, attempt, offset).await
    });
    loop {
        match timeout(KEEPALIVE_INTERVAL, &mut saving).await {
            Err(_) => Message::NotYet.send(&mut channel).await?,
            Ok(Ok(())) => return Message::Ready.send(&mut channel).await,
            Ok(Err(SaveFailed)) => return Message::SaveFailed.send(&mut channel).await,
        }
    }
}

/// Takes a snapshot whenever this node's shard has received slots from another or has lost a member. The files that are
/// left behind may have writes that this node's last snapshot lacks.
pub(super) async fn save_after_changes(transfers: Rc<Transfers>) {
    let mut views = transfers.views.clone();
    let mut before = views.borrow_and_update().clone();
    while views.changed().await.is_ok() {
        let view = views.borrow_and_update().clone();
        if before.is_current
            && !Arc::ptr_eq(&before.topology, &view.topology)
            && has_inherited_keys(&before, &view, saved_slots(&transfers, &before))
        {
            request_snapshot(&transfers.node);
        }
        before = view;
    }
}

/// Returns the slots of a migration in `view` whose keys are in this node's snapshot exactly as they are in its memory.
///
/// Another snapshot would write the same keys again, so leaving it out loses nothing in a crash. The count of changes is
/// recent enough to tell: the primary publishes it with each imported batch and a replica with each part of the stream,
/// both before they confirm those writes, and the owner changes only after that confirmation. A full resync counts no
/// changes, but requires its own snapshot.
fn saved_slots<'a>(transfers: &Transfers, view: &'a ClusterView) -> Option<&'a SlotSet> {
    let attempt = transfers.saved_import.get()?;
    let migration = view.topology.migrations().running(attempt)?;
    let files = &transfers.node.persistence;
    let saved_changes = files.lock().saved_changes;
    (files.changes() <= saved_changes).then_some(&migration.slots)
}

fn has_inherited_keys(before: &ClusterView, view: &ClusterView, saved: Option<&SlotSet>) -> bool {
    let id = |it: &ClusterView| it.topology.member(it.myself).map(|member| member.shard);
    let (Some(old), Some(new)) = (before.own_shard(), view.own_shard()) else {
        return false;
    };
    if id(before) != id(view) || new.slots.is_empty() {
        return false;
    }
    let mut gained = new.slots.clone();
    gained.subtract(&old.slots);
    if let Some(saved) = saved {
        gained.subtract(saved);
    }
    let (mut owners, remaining) = (before.topology.shards().values(), members(view));
    owners.any(|it| !it.slots.is_disjoint(&gained))
        || members(before).iter().any(|it| !remaining.contains(it))
}
