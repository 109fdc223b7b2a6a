//! Carries out the effects of a [`Mirror`] on the primary of a standby's shard.

use std::time::Duration;

use almandine_cluster::topology::SiteChange;
use almandine_engine::clients::pause::Purpose;
use almandine_engine::cluster::{Cluster, ClusterView};
use almandine_engine::execution::Requests;
use almandine_engine::node::Node;
use almandine_engine::node::effects::Effect as NodeEffect;
use almandine_link::mirror::{AWAITS_SHARD, Effect, Mirror, Progress, Situation};
use almandine_resources::moment::{now_ms, steady_ms};
use tokio::time::sleep;
use tracing::warn;

use super::connection::Connection;
use super::handshake::Primary;
use super::{Link, LinkError, quarantine, site_handshake};

/// How often a hold or a claim checks the situation.
pub(super) const POLL: Duration = Duration::from_millis(4);

pub(super) struct Standby<'a> {
    link: &'a Link,
    cluster: &'a Cluster,
    pub(super) mirror: Mirror,
}

pub(super) fn propose(node: &Node, view: &ClusterView, change: SiteChange) {
    node.propose(view.topology.site_entry(change, now_ms().unsigned_abs()));
}

impl<'a> Standby<'a> {
    /// Returns `None` unless the node is the primary of a standby's shard.
    pub(super) fn of(link: &'a Link) -> Option<Standby<'a>> {
        let view = link.view().filter(|it| it.mirror_state().is_some())?;
        Some(Standby {
            link,
            cluster: link.node.cluster.as_ref()?,
            mirror: Mirror::new(&view.topology, view.myself)?,
        })
    }

    pub(super) async fn connect(&mut self) -> Result<(Connection, Primary), LinkError> {
        if self.link.node.replication.has_lost_copy() {
            self.mirror.on_lost_copy();
            self.run(None).await?;
        }
        let (mut connection, primary) = site_handshake::perform(self.link).await?;
        self.mirror.on_handshake();
        self.run(Some(&mut connection)).await?;
        // Otherwise every attempt would cost the source a snapshot.
        if self.link.is_postponed.get() {
            self.check_snapshot(&mut connection).await?;
        }
        Ok((connection, primary))
    }

    pub(super) async fn check_snapshot(&mut self, to: &mut Connection) -> Result<(), LinkError> {
        if self.link.node.mode().is_cluster() {
            self.mirror.on_snapshot();
        }
        self.run(Some(to)).await?;
        self.link.is_postponed.set(false);
        Ok(())
    }

    /// Returns how many requests may be applied. If none, [`Standby::run`] must follow.
    pub(super) fn admit(&mut self, requests: Requests<'_>, consumed: u64) -> usize {
        if self.is_handing_over() {
            self.mirror.on_switchover();
            return 0;
        }
        let end = |i: usize| consumed + u64::from(requests.batch.requests[i].end);
        let all = (0..requests.len()).map(|i| (requests.args(i), end(i)));
        self.mirror.admit(all)
    }

    pub(super) fn acknowledgement(&self, offset: u64) -> u64 {
        (self.mirror).acknowledgement(offset, &self.cluster.site.get())
    }

    fn is_handing_over(&self) -> bool {
        (self.link.node.pause).is_active(Purpose::Failover, steady_ms())
    }

    /// Steps the machine until the link may continue.
    pub(super) async fn run(&mut self, mut to: Option<&mut Connection>) -> Result<(), LinkError> {
        let (link, node) = (self.link, &self.link.node);
        loop {
            let (view, mut effects) = (self.cluster.cluster_view(), Vec::new());
            let situation = Situation {
                topology: &view.topology,
                status: &self.cluster.site.get(),
                now_ms: node.uptime_ms(),
                timeout_ms: link.timeout().as_millis() as u64,
                offset: node.journal.offset(),
                stored_offset: node.stored_offset(&view),
                is_handing_over: self.is_handing_over(),
                consumed: to.as_ref().map_or(0, |it| it.consumed()),
                buffered: &Vec::from_iter(to.iter().flat_map(|it| it.buffered())),
            };
            let progress = self.mirror.step(&situation, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Propose(change) => propose(node, &view, change),
                    Effect::Sample => _ = node.effects.emit(NodeEffect::PollSite),
                    Effect::Fsync => node.request_fsync(),
                    Effect::Acknowledge(offset) => {
                        let (to, offset) = (to.as_mut().expect("a stream"), offset.to_string());
                        to.request(&[b"REPLCONF", b"ACK", offset.as_bytes()])
                            .await?;
                    }
                    Effect::Quarantine => quarantine::preserve_dataset(link).await?,
                    Effect::ReportHold(reason) => link.report(|upstream| upstream.hold = reason),
                    Effect::ReportGap(slots) => {
                        warn!(%slots, "The standby has no complete copy of these slots until it has caught up")
                    }
                }
            }
            match (progress, &mut to) {
                (Progress::Open, _) => return Ok(()),
                (Progress::Held(_), Some(to)) => to.read_ahead(POLL).await?,
                (Progress::Held(_), None) => sleep(POLL).await,
                (Progress::Busy, _) => tokio::task::yield_now().await,
                (Progress::Postponed, _) => {
                    link.is_postponed.set(true);
                    return Err(LinkError::Postponed(AWAITS_SHARD));
                }
                (Progress::TimedOut, _) => return Err(LinkError::Timeout),
                (Progress::EpochChanged, _) => {
                    return Err(LinkError::NotReady("the site epoch has changed".to_owned()));
                }
            }
        }
    }
}
