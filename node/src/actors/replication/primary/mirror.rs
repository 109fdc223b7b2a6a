//! Orders the streams of a standby's shards while the source moves slots.
//!
//! A migrated key is created in one stream and deleted in another. If the deletion came first and the source were then
//! lost, the key would be gone. A shard therefore holds its stream until another shard has claimed the slots that it is
//! about to delete. Almandine announces those with a marker; a foreign source is polled before each deletion.

use std::sync::Arc;
use std::time::Duration;

use almandine_cluster::id::ShardId;
use almandine_cluster::planted::Bug;
use almandine_cluster::site::Marker;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::{Claim, MirrorState, SiteChange};
use almandine_engine::clients::pause::Purpose;
use almandine_engine::cluster::{Cluster, ClusterView};
use almandine_engine::execution::Requests;
use almandine_engine::node::Node;
use almandine_engine::node::effects::Effect;
use almandine_engine::process::moment::{now_ms, steady_ms};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::connection::{AHEAD_MAX, Connection};
use super::handshake::Primary;
use super::{Link, LinkError, migrations, quarantine, site_handshake};
use crate::actors::task::{self, AbortOnDrop};

/// How often a condition is checked, and a proposal or an acknowledgement repeated.
const POLL: Duration = Duration::from_millis(4);
const REPEAT: Duration = Duration::from_millis(500);
/// A hold that may be circular ends after this time.
const DEADLOCK_MS: u64 = 10_000;
/// The limit for a slot that stays MIGRATING, or has no owner. It would otherwise keep all other writes from the standby.
const OPEN_SLOT_MS: u64 = 60_000;

const AWAITS_SHARD: &str =
    "it waits for another shard to receive the slots that the source has moved";
const AWAITS_REPLICAS: &str = "it waits for its replicas, and for the Raft log to record its slots";
const AWAITS_SAMPLE: &str = "it waits for the source to report its slots";
const AWAITS_STREAM: &str = "it waits for the writes that follow a deletion at the source";

/// A request that may be applied only after [`Mirror::pass`].
pub(super) enum Stop {
    /// With the position of its end on the connection.
    Marker(Marker, u64),
    Deletion,
    /// A replica is about to take over at the current offset.
    Switchover,
}

/// Whether the claim that a hold waits for precedes it at the source. Such holds cannot form a cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Causal,
    Unknown,
}

/// The state of one connection to a counterpart.
pub(super) struct Mirror<'a> {
    link: &'a Link,
    cluster: &'a Cluster,
    shard: ShardId,
    site_epoch: u64,
    is_foreign: bool,
    /// The requests before this position on the connection have been passed.
    passed: u64,
    /// The stream's offset and the connection's position when the stream started.
    start: Option<(u64, u64)>,
    /// The latest claim, and the task that proposes it.
    claim: Option<(Claim, AbortOnDrop)>,
}

pub(super) fn propose(node: &Node, view: &ClusterView, change: SiteChange) {
    node.propose(view.topology.site_entry(change, now_ms().unsigned_abs()));
}

impl<'a> Mirror<'a> {
    /// Returns `None` unless the node is the primary of a standby's shard.
    pub(super) fn of(link: &'a Link) -> Option<Mirror<'a>> {
        let cluster = link.node.cluster.as_ref()?;
        let view = cluster.cluster_view();
        let site = view.mirror_state().and(view.topology.standby())?;
        Some(Mirror {
            link,
            cluster,
            shard: view.shard_id()?,
            site_epoch: site.epoch,
            is_foreign: site.peer.is_foreign(),
            passed: 0,
            start: None,
            claim: None,
        })
    }

    fn view(&self) -> Result<Arc<ClusterView>, LinkError> {
        let view = self.cluster.cluster_view();
        let is_same = view
            .topology
            .standby()
            .is_some_and(|site| site.epoch == self.site_epoch);
        is_same
            .then_some(view)
            .ok_or_else(|| LinkError::NotReady("the site epoch has changed".to_owned()))
    }

    pub(super) async fn connect(&self) -> Result<(Connection, Primary), LinkError> {
        let node = &self.link.node;
        while node.replication.has_lost_copy() {
            let view = self.view()?;
            let slots = view.topology.complete_slots(self.shard);
            if slots.is_empty() {
                break;
            }
            propose(
                node,
                &view,
                SiteChange::Release {
                    node: view.myself,
                    slots,
                },
            );
            sleep(REPEAT).await;
        }
        let (mut connection, primary) = site_handshake::perform(self.link).await?;
        // Otherwise every attempt would cost the source a snapshot.
        if self.link.is_postponed.get() {
            self.check_snapshot(&mut connection).await?;
        }
        Ok((connection, primary))
    }

    pub(super) fn start_stream(&mut self, connection: &Connection) {
        self.start = Some((self.link.node.journal.offset(), connection.consumed()));
    }

    /// Returns the first request that must wait. `consumed` is the position of the first one.
    pub(super) fn find_stop(&self, requests: Requests<'_>, consumed: u64) -> Option<(usize, Stop)> {
        let node = &self.link.node;
        if node.pause.is_active(Purpose::Failover, steady_ms()) {
            return Some((0, Stop::Switchover));
        }
        let checks_deletions = self.is_foreign && node.mode().is_cluster();
        (0..requests.len()).find_map(|i| {
            let args = requests.args(i);
            let end = consumed + u64::from(requests.batch.requests[i].end);
            let stop = if end <= self.passed {
                None
            } else if checks_deletions {
                migrations::is_deletion(args).then_some(Stop::Deletion)
            } else if args.len() == 2 && args.is(0, "ping") && !self.is_foreign {
                let marker = Marker::decode(args.at(1))
                    .filter(|marker| marker.site_epoch == self.site_epoch);
                marker.map(|marker| Stop::Marker(marker, end))
            } else {
                None
            };
            Some((i, stop?))
        })
    }

    /// Waits until the request may be applied. All earlier ones must have been.
    pub(super) async fn pass(
        &mut self,
        stop: Stop,
        connection: &mut Connection,
    ) -> Result<(), LinkError> {
        match stop {
            Stop::Marker(
                Marker {
                    claim,
                    has_open_slots,
                    ..
                },
                end,
            ) => {
                let order = if has_open_slots {
                    Order::Unknown
                } else {
                    Order::Causal
                };
                self.record(&claim, connection).await?;
                if !Bug::UnheldStream.is_planted() {
                    self.await_new_owners(&claim, order, connection).await?;
                }
                self.passed = end;
            }
            Stop::Deletion => self.passed = self.pass_deletions(connection).await?,
            Stop::Switchover => {
                let has_ended = |_: &ClusterView, _| {
                    (!self
                        .link
                        .node
                        .pause
                        .is_active(Purpose::Failover, steady_ms()))
                    .then_some(())
                };
                self.wait("a replica is taking over", connection, has_ended)
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the position up to which the deletions of a foreign source may be applied.
    ///
    /// A sample does not show a slot that has left and returned. Its keys are back only at the sample's offset, so the
    /// stream must have arrived up to there. The shard gives up such a slot meanwhile, because it could die halfway. A
    /// shard that is too far behind to find out gives up all its slots, if one may have returned.
    async fn pass_deletions(&self, connection: &mut Connection) -> Result<u64, LinkError> {
        let received = connection.received();
        let (mut claim, offset) = self.sample_slots(connection).await?;
        self.await_new_owners(&claim, Order::Unknown, connection)
            .await?;
        // The journal's offset would lag inside a transaction.
        let (first, position) = self.start.expect("the stream has started");
        let end = position + offset.saturating_sub(first);
        if end > connection.consumed() + AHEAD_MAX as u64 {
            if self.cluster.site.get().may_have_imported() {
                claim.slots = SlotSet::default();
                self.release(&claim, connection).await?;
            }
            return Ok(received);
        }
        let mut progress = (0, Instant::now());
        let has_arrived = |_: &ClusterView, position| {
            if position >= end {
                return Some(Ok(end.max(received)));
            } else if position > progress.0 {
                progress = (position, Instant::now());
            }
            (progress.1.elapsed() > self.link.timeout()).then_some(Err(LinkError::Timeout))
        };
        let passed = self.wait(AWAITS_STREAM, connection, has_arrived).await??;
        let slots = migrations::returned_slots(connection.buffered()).await;
        if !slots.is_empty() {
            claim.slots.subtract(&slots);
            // This also revokes a claim that is still on its way into the log.
            let view = self.view()?;
            let node = view.myself;
            propose(&self.link.node, &view, SiteChange::Release { node, slots });
            self.release(&claim, connection).await?;
        }
        Ok(passed)
    }

    /// Checks that the snapshot which the source has started lacks no slot of which this shard has the only copy.
    pub(super) async fn check_snapshot(
        &self,
        connection: &mut Connection,
    ) -> Result<(), LinkError> {
        if !self.link.node.mode().is_cluster() {
            return Ok(());
        }
        let (claim, _) = self.sample_slots(connection).await?;
        let view = self.view()?;
        let at_risk = claim.slots_at_risk(&view.topology, self.shard);
        let waits = self.has_new_owner(&view, &at_risk) && !self.is_awaited(&view, &claim.slots);
        self.link.is_postponed.set(waits);
        if waits {
            return Err(LinkError::Postponed(AWAITS_SHARD));
        } else if !at_risk.is_empty() {
            quarantine::preserve_dataset(self.link).await?;
        }
        self.release(&claim, connection).await
    }

    /// Returns the counterpart's slots and offset from a poll that starts after this call, unless the shard has nothing
    /// to lose.
    async fn sample_slots(&self, connection: &mut Connection) -> Result<(Claim, u64), LinkError> {
        let node = &self.link.node;
        let since_ms = node.uptime_ms();
        let sampled = |view: &ClusterView, _| {
            if view.topology.complete_slots(self.shard).is_empty() && !self.is_foreign {
                return Some((SlotSet::full(), 0));
            }
            self.sampled_after(since_ms).or_else(|| {
                node.effects.emit(Effect::PollSite);
                None
            })
        };
        let (slots, offset) = self.wait(AWAITS_SAMPLE, connection, sampled).await?;
        let version = u64::MAX;
        Ok((Claim { version, slots }, offset))
    }

    fn sampled_after(&self, since_ms: u64) -> Option<(SlotSet, u64)> {
        let status = self.cluster.site.get();
        let (at_ms, sample) = status.sample.as_deref()?;
        (*at_ms > since_ms).then(|| (sample.slots.clone(), sample.offset))
    }

    /// Claims the slots of a marker. Claims reach the log in the order of their markers.
    async fn record(
        &mut self,
        claim: &Claim,
        connection: &mut Connection,
    ) -> Result<(), LinkError> {
        if let Some((earlier, _)) = self
            .claim
            .as_ref()
            .filter(|(earlier, _)| earlier.slots != claim.slots)
        {
            self.await_record(earlier, connection).await?;
        }
        let view = self.view()?;
        let node = self.link.node.clone();
        let offset = node.journal.offset();
        let task = task::spawn(propose_claim(node, view.clone(), claim.clone(), offset));
        self.claim = Some((claim.clone(), AbortOnDrop(task)));
        // During the first sync the stream continues, because the replicas may need minutes.
        if view.mirror_state() == Some(MirrorState::Synced)
            && !claim
                .slots
                .without(&view.topology.complete_slots(self.shard))
                .is_empty()
        {
            self.await_record(claim, connection).await?;
        }
        Ok(())
    }

    async fn await_record(
        &self,
        claim: &Claim,
        connection: &mut Connection,
    ) -> Result<(), LinkError> {
        self.wait(AWAITS_REPLICAS, connection, |view, _| {
            is_recorded(view, claim).then_some(())
        })
        .await
    }

    /// Waits until no slot is at risk, or until a source that is still alive shows that this might never happen.
    async fn await_new_owners(
        &self,
        claim: &Claim,
        order: Order,
        connection: &mut Connection,
    ) -> Result<(), LinkError> {
        let started_ms = self.link.node.uptime_ms();
        let has_ended = |view: &ClusterView, _| {
            let at_risk = claim.slots_at_risk(&view.topology, self.shard);
            let is_circular = |(present, _): (SlotSet, u64)| {
                at_risk.without(&present).is_empty()
                    || (order == Order::Unknown && self.is_awaited(view, &present))
            };
            let has_ended = at_risk.is_empty()
                || self
                    .sampled_after(started_ms + DEADLOCK_MS)
                    .is_some_and(is_circular)
                || (self.sampled_after(started_ms + OPEN_SLOT_MS).is_some()
                    && !self.has_new_owner(view, &at_risk));
            has_ended.then_some(())
        };
        self.wait(AWAITS_SHARD, connection, has_ended).await?;
        self.release(claim, connection).await
    }

    /// Whether another shard of the source owns one of `slots`.
    fn has_new_owner(&self, view: &ClusterView, slots: &SlotSet) -> bool {
        let status = self.cluster.site.get();
        let mut others = status
            .shards
            .iter()
            .filter(|shard| Some(shard.id) != view.counterpart());
        others.any(|shard| !shard.slots.is_disjoint(slots))
    }

    /// Whether another shard may wait for this one, whose counterpart now has the `present` slots.
    fn is_awaited(&self, view: &ClusterView, present: &SlotSet) -> bool {
        !present
            .without(&view.topology.complete_slots(self.shard))
            .is_empty()
    }

    /// Gives up the slots at risk, if there are any. The standby then refuses a promotion until it has them again.
    async fn release(&self, claim: &Claim, connection: &mut Connection) -> Result<(), LinkError> {
        let mut proposed: Option<Instant> = None;
        let is_released = |view: &ClusterView, _| {
            let slots = claim.slots_at_risk(&view.topology, self.shard);
            if slots.is_empty() {
                return Some(());
            } else if proposed.is_none() {
                warn!(%slots, "The standby has no complete copy of these slots until it has caught up");
            }
            if proposed.is_none_or(|at| at.elapsed() > REPEAT) {
                proposed = Some(Instant::now());
                propose(
                    &self.link.node,
                    view,
                    SiteChange::Release {
                        node: view.myself,
                        slots,
                    },
                );
            }
            None
        };
        self.wait(AWAITS_REPLICAS, connection, is_released).await
    }

    /// Waits for a result of `check`, which also gets the position that has arrived. The stream is acknowledged meanwhile,
    /// because Valkey's SETSLOT waits for that.
    async fn wait<T>(
        &self,
        reason: &'static str,
        connection: &mut Connection,
        mut check: impl FnMut(&ClusterView, u64) -> Option<T>,
    ) -> Result<T, LinkError> {
        let mut sent = (connection.consumed(), Instant::now());
        let started = Instant::now();
        let mut is_reported = false;
        loop {
            if let Some(result) = check(&*self.view()?, connection.received()) {
                if is_reported {
                    self.link.report_hold(None);
                }
                return Ok(result);
            }
            if started.elapsed() > 2 * REPEAT && !std::mem::replace(&mut is_reported, true) {
                self.link.report_hold(Some(reason));
            }
            if let Some((offset, position)) = self.start
                && (sent.0 != connection.received() || sent.1.elapsed() > REPEAT)
            {
                sent = (connection.received(), Instant::now());
                let offset = (offset + sent.0 - position).to_string();
                connection
                    .request(&[b"REPLCONF", b"ACK", offset.as_bytes()])
                    .await?;
            }
            connection.read_ahead(POLL).await?;
        }
    }
}

fn is_recorded(view: &ClusterView, claim: &Claim) -> bool {
    let both = view.topology.standby().zip(view.shard_id());
    both.is_none_or(|(site, shard)| site.has_recorded(shard, claim))
}

/// Proposes `claim` once the stream up to `offset` would survive a failure at this site.
async fn propose_claim(node: Arc<Node>, origin: Arc<ClusterView>, claim: Claim, offset: u64) {
    let Some(cluster) = &node.cluster else { return };
    node.request_fsync();
    loop {
        let view = cluster.cluster_view();
        if is_recorded(&view, &claim) {
            return;
        } else if node.stored_offset(&view) < offset {
            sleep(POLL).await;
        } else {
            propose(
                &node,
                &origin,
                SiteChange::Claim {
                    node: view.myself,
                    claim: claim.clone(),
                },
            );
            sleep(REPEAT).await;
        }
    }
}
