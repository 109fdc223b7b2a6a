//! Tells any thread why a write would fail now, from the same conditions as the table in `execution/checks/admission.rs`.

use std::sync::atomic::Ordering::Relaxed;

use almandine_cluster::topology::AckMode;
use almandine_cluster::view::State;
use almandine_health::WriteRefusal;
use almandine_resources::moment::Moment;

use super::Shared;
use crate::clients::pause::Purpose;
use crate::cluster::{ClusterState, ClusterView};
use crate::node::Node;
use crate::node::role_state::RoleState;

/// A shorter pause is part of a planned step.
const PAUSE_MAX_MS: i64 = 10_000;

impl Shared<'_> {
    pub(super) fn write_refusal(self) -> Option<WriteRefusal> {
        let (node, now) = (self.node, Moment::now());
        let state = ClusterState::new(node.cluster.as_ref(), node.mode().is_cluster());
        let view = state.cluster_view().map(|it| &**it);
        let role = RoleState::read(node, self.params, &state, now);
        let is_primary = view.map_or(!role.is_replica(), |it| it.routing.owns_slots());
        let is_following = view.is_some_and(ClusterView::replicates_external);
        let is_paused = |purpose, ms| node.pause.is_active(purpose, now.steady_ms() + ms);
        let limits = &node.engine_limits;
        let conditions = [
            (WriteRefusal::NotPrimary, !is_primary),
            (WriteRefusal::Following, is_following),
            (WriteRefusal::Loading, node.lacks_dataset()),
            (
                WriteRefusal::Impaired,
                node.write_error().is_some() || node.is_too_impaired_to_write(),
            ),
            (WriteRefusal::NoLease, role.lacks_lease()),
            (WriteRefusal::NoReplicas, role.lacks_replicas()),
            (
                WriteRefusal::Unconfirmed,
                view.is_some_and(|it| awaits_absent_replica(node, it)),
            ),
            (
                WriteRefusal::ClusterDown,
                state.is_cluster() && view.is_some_and(|it| it.routing.state() != State::Ok),
            ),
            (WriteRefusal::OtherSite, is_paused(Purpose::SiteCheck, 0)),
            (WriteRefusal::Restore, limits.is_restoring.load(Relaxed)),
            (
                WriteRefusal::OutOfMemory,
                limits.is_out_of_memory.load(Relaxed),
            ),
            (
                WriteRefusal::Paused,
                is_paused(Purpose::Client, PAUSE_MAX_MS),
            ),
        ];
        let mut conditions = conditions.into_iter();
        conditions.find_map(|(refusal, applies)| applies.then_some(refusal))
    }
}

/// Whether replies wait for a replica that is down, and that only a quorum could take out of the in-sync set.
fn awaits_absent_replica(node: &Node, view: &ClusterView) -> bool {
    let (Some(cluster), Some(shard)) = (&node.cluster, view.own_shard()) else {
        return false;
    };
    let detector = cluster.detector.get();
    let continues_alone = view.may_be_only_copy(&node.params())
        && !detector.availability.has_open_handover
        && !detector.lacks_solo_record;
    shard.ack_mode == AckMode::Durable
        && !continues_alone
        && !detector.has_quorum
        && shard.in_sync.iter().any(|&it| detector.is_absent(it, view))
}
