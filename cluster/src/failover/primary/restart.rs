//! A restarted node compares its offset with those of the other members of its shard before its data is trusted: its files can be
//! shorter than what it acknowledged, for example after a power loss with `appendfsync everysec`.
//! An AOF that was fsynced before each reply cannot be shorter, so its node does not wait for members that are down.
//!
//! A primary requests no lease (permission to serve) until then, and proposes the promotion of a replica that has more.
//! In durable mode a replica is not eligible for promotion until then, or until it has synced again.
//!
//! The comparison also undoes a late switchover. If the successor in an async pair fails after it has logged its promotion,
//! the primary resumes writes, and the promotion is committed when the successor returns, however much later that is.

use crate::failover::context::is_recent;
use crate::failover::{Context, DataState, LocalView, Priority};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::topology::{AckMode, Change, InSync, Shard};

/// Interval between proposals of the same promotion.
const PROPOSAL_MS: u64 = 1000;

/// Progress of the comparison.
#[derive(Debug)]
pub(super) struct Restart {
    /// The node's files need no comparison any more.
    pub(super) is_verified: bool,
    offer: Option<Offer>,
    /// Only replies to ping cycles after this one count.
    after_cycle: u64,
}

/// The promotion of a replica that this primary has proposed. It may be committed until the shard changes.
#[derive(Debug, Clone, Copy)]
struct Offer {
    epoch: u64,
    revision: u64,
    next_proposal_at: u64,
}

impl Offer {
    fn is_open(self, shard: &Shard) -> bool {
        (self.epoch, self.revision) == (shard.epoch, shard.revision)
    }
}

impl Restart {
    /// Creates the state. The first start (`incarnation` 1) needs no comparison, because the node has acknowledged
    /// nothing.
    pub(super) fn new(incarnation: u64) -> Restart {
        Restart {
            is_verified: incarnation <= 1 || Bug::UncomparedOffset.is_planted(),
            offer: None,
            after_cycle: 0,
        }
    }

    /// Requires another comparison, with the offsets that peers report from now on.
    pub(super) fn verify_again(&mut self, local: &LocalView) {
        self.is_verified = false;
        self.after_cycle = local.seq().number;
    }

    /// Compares offsets if this node has restarted with all of its files. `serves_alone` is set if it may serve without
    /// the other of two voters, and so cannot confirm that its log is current. Returns a replica to promote, if any.
    pub(super) fn verify(
        &mut self,
        serves_alone: bool,
        cx: &Context<'_>,
    ) -> Option<(ShardId, NodeId)> {
        let local = &*cx.local;
        if self.is_verified || !(local.is_current() || serves_alone) {
            return None;
        }
        let data = local.data().filter(|data| data.is_complete)?;
        let (shard, primary) = local.shard_and_primary()?;
        let is_primary = primary == local.id();
        if data.is_linked || !(is_primary || local.is_durable()) {
            // Until its log is known to be current, a replica may yet find its own promotion in it.
            self.is_verified = data.is_linked || local.is_current();
            return None;
        }
        match compare(shard, data, self.after_cycle, cx) {
            Comparison::UpToDate => self.is_verified = true,
            Comparison::Behind(replica, theirs) if is_primary && theirs.is_promotable() => {
                return Some((shard, replica));
            }
            Comparison::Pending | Comparison::Behind(..) => {}
        }
        None
    }

    /// Proposes the promotion of a replica that has more data. This node holds no lease, so none has to expire first.
    pub(super) fn yield_to(&mut self, id: ShardId, replica: NodeId, cx: &mut Context<'_>) {
        let is_due = self.offer.is_none_or(|it| cx.now >= it.next_proposal_at);
        if is_due && let Some(shard) = cx.local.shard(id) {
            self.offer = Some(Offer {
                epoch: shard.epoch,
                revision: shard.revision,
                next_proposal_at: cx.now + PROPOSAL_MS,
            });
            let reason = "it has more data than the restarted primary";
            cx.local.promote(id, shard.epoch, replica, reason);
        }
    }

    /// Returns whether a promotion that this primary has proposed may still be committed. It must not serve until that is
    /// decided, even if the replica has lost its lead meanwhile, because the replica would lack the new writes.
    pub(super) fn has_open_offer(&self, local: &LocalView) -> bool {
        let shard = local.primary_shard().and_then(|id| local.shard(id));
        (self.offer.zip(shard)).is_some_and(|(offer, shard)| offer.is_open(shard))
    }

    /// Proposes a new revision of the shard. Once that is applied, no earlier proposal of this node can be.
    pub(super) fn withdraw_offer(&mut self, now: u64, local: &mut LocalView) {
        if let Some(offer) = self.offer.as_mut().filter(|it| now >= it.next_proposal_at)
            && let Some((id, shard)) = local.member_shard()
        {
            offer.next_proposal_at = now + PROPOSAL_MS;
            local.propose(Change::SetInSync(InSync {
                shard: id,
                expected_epoch: shard.epoch,
                expected_revision: shard.revision,
                ack_mode: shard.ack_mode,
                replicas: shard.in_sync.clone(),
            }));
        }
    }
}

/// The result of the comparison.
enum Comparison {
    Pending,
    UpToDate,
    Behind(NodeId, DataState),
}

fn compare(id: ShardId, data: DataState, after_cycle: u64, cx: &Context<'_>) -> Comparison {
    let (local, detector) = (&*cx.local, cx.detector);
    let Some(shard) = local.shard(id) else {
        return Comparison::Pending;
    };
    let is_durable = shard.ack_mode == AckMode::Durable;
    let replicas = local.replicas(id);
    let members = replicas
        .filter(|&node| shard.may_promote(node))
        .chain([shard.primary]);
    let (mut has_second_copy, mut has_unreachable_member) = (false, false);
    let mut best: Option<(NodeId, DataState)> = None;
    for node in members.filter(|&node| node != local.id()) {
        let is_down = detector.suspects_node(node);
        match detector.data_in_pong_after(node, after_cycle) {
            Some(Some(theirs)) if theirs.is_complete && (is_durable || !is_down) => {
                has_second_copy = true;
                let may_serve = node == shard.primary || theirs.priority != Priority::Never;
                let best_offset = best.map_or(data, |(_, best)| best).position.offset;
                // A successor that has not served yet is still in the epoch of its predecessor.
                let is_predecessor =
                    local.is_in_every_quorum() && theirs.position.epoch == data.position.epoch;
                let is_synced = is_durable || is_predecessor || is_recent(shard, node, theirs);
                if may_serve && is_synced && theirs.position.offset > best_offset {
                    best = Some((node, theirs));
                }
            }
            Some(Some(_)) => {}
            _ if is_down => has_unreachable_member = true,
            // Async mode does not wait for a replica to load its files.
            Some(None) if !is_durable => {}
            _ => return Comparison::Pending,
        }
    }
    let is_trusted = local.health().has_synced_aof && !Bug::DistrustedAof.is_planted();
    let is_proven = has_second_copy || is_trusted;
    match best {
        Some((node, theirs)) => Comparison::Behind(node, theirs),
        // Every in-sync member received every acknowledged write, so one other copy is enough.
        None if is_durable && has_unreachable_member && !is_proven => Comparison::Pending,
        None => Comparison::UpToDate,
    }
}
