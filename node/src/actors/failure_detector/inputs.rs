//! Builds the settings and health observations for the failover state machine.
//!
//! An impairment is the reason that a running node is unable to serve. `isr` stands for in-sync replicas.

use almandine_catalog::params::node_timeout::NodeTimeout;
use almandine_catalog::params::{self, AofDurability, Params};
use almandine_cluster::dataset::{Activity, Observation};
use almandine_cluster::driver::{DataSource, NodeView};
use almandine_cluster::failover::{
    HealthSample, MinInSync, Now, Priority, Settings, ShardSize, Timeout, TwoNodePolicy,
};
use almandine_cluster::topology::AckMode;
use almandine_engine::cluster::announced;
use almandine_engine::node::Node;
use almandine_journal::replication::LinkState;
use almandine_journal::replication::ReplicaState;
use almandine_resources::moment::{now_ms, steady_ms};

use super::solo_record::SoloRecord;

/// Time without progress after which `cluster-stall-timeout` starts to run.
const STALL_THRESHOLD_MS: u64 = 500;
/// A replica that is silent for this long is out of contact. Replicas acknowledge at least once a second.
const CONTACT_TIMEOUT_MS: i64 = 2000;

pub(crate) fn settings(params: &Params) -> Settings {
    let unless_zero = |value: u64| (value > 0).then_some(value);
    Settings {
        node_timeout_ms: params.cluster_node_timeout.max_ms(),
        timeout: match params.cluster_node_timeout {
            NodeTimeout::Adaptive => Timeout::Adaptive,
            NodeTimeout::Fixed(_) => Timeout::Fixed,
        },
        stall_timeout_ms: unless_zero(params.cluster_stall_timeout),
        dead_member_timeout_ms: unless_zero(params.cluster_dead_member_timeout),
        replica_validity_factor: unless_zero(params.cluster_replica_validity_factor.into()),
        return_timeout_ms: unless_zero(params.cluster_return_timeout),
        manual_failover_timeout_ms: params.cluster_manual_failover_timeout,
        region_failover_delay_ms: params.cluster_region_failover_delay,
        region_return_delay_ms: unless_zero(params.cluster_region_return_delay),
        shard_size: match params.cluster_primaries {
            _ if params.is_in_group() => ShardSize::Group,
            0 => ShardSize::Undeclared,
            _ => ShardSize::Replicas(params.cluster_replicas.into()),
        },
        two_node_policy: match params.two_node_policy {
            params::TwoNodePolicy::Consistent => TwoNodePolicy::Consistent,
            params::TwoNodePolicy::PrimarySurvives => TwoNodePolicy::PrimarySurvives,
        },
        ack_mode: match params.ack_mode {
            params::AckMode::Durable => AckMode::Durable,
            params::AckMode::Async => AckMode::Async,
        },
        is_ack_mode_explicit: params.has_explicit_ack_mode(),
        min_insync: (params.min_insync.fixed()).map_or(MinInSync::Auto, MinInSync::Fixed),
        min_replicas: params.min_replicas_to_write as usize,
        isr_timeout_ms: params.isr_timeout,
        migration_barrier: params
            .cluster_allow_replica_migration
            .then_some(params.cluster_migration_barrier),
    }
}

pub(super) fn health_sample(node: &Node, solo: &SoloRecord) -> HealthSample {
    // A replica sends nothing while it applies a large write.
    let may_be_applying = node.replication.grace.has_period(&node.journal);
    let has_replica_contact = node.replication.replicas().iter().any(|replica| {
        may_be_applying
            || replica.state() != ReplicaState::Online
            || steady_ms() - replica.last_io_ms() < CONTACT_TIMEOUT_MS
    });
    // A slow command is not a loss of contact, although it blocks the thread that reads the replicas' acknowledgements.
    let is_finishing = node.is_slow_command_computing();
    // A primary that follows another server turns its replicas away while it rewinds or catches up.
    let is_resyncing = node.replication.role_status().is_link_down;
    let (params, files) = (node.params(), node.persistence.lock().clone());
    HealthSample {
        impairment: node
            .impairment(STALL_THRESHOLD_MS)
            .filter(|_| !is_finishing),
        has_replica_contact: has_replica_contact || is_finishing || is_resyncing,
        writes: node.persistence.changes(),
        holds_keys: node
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.holds_keys()),
        lacks_snapshot: files.lacks_required_snapshot(&params),
        has_aof: params.appendonly,
        syncs_writes: params.durability() == AofDurability::Synced,
        has_synced_aof: files.has_synced_aof,
        has_continued_alone: solo.is_stored(),
        is_diskless: !params.appendonly && !files.relies_on_snapshots(&params),
        follows_clean_stop: files.follows_clean_stop,
        is_harmful: node.is_harmful_successor(),
        has_unfit_standby: node.has_unfit_standby(),
    }
}

pub(crate) fn now(node: &Node) -> Now {
    let (ms, unix_ms) = (node.uptime_ms(), u64::try_from(now_ms()).unwrap_or(0));
    Now { ms, unix_ms }
}

pub(super) struct NodeData<'a>(pub(super) &'a Node);

impl DataSource for NodeData<'_> {
    fn settings(&self) -> Settings {
        settings(&self.0.params())
    }

    fn observe(&self, view: &NodeView, read: &mut dyn FnMut(Observation<'_>)) {
        let (node, replication, params) = (self.0, &self.0.replication, self.0.params());
        let Some(cluster) = &node.cluster else { return };
        let Some(contents) = super::mismatch::contents(cluster, replication) else {
            return;
        };
        let (topology, shard) = (&view.log.topology, view.own_shard());
        // The link to the previous primary may briefly remain up.
        let primary = shard.and_then(|it| Some(&topology.member(it.primary)?.address));
        let is_linked = (replication.upstream().as_ref().zip(primary)).is_some_and(|(link, to)| {
            link.state == LinkState::Connected
                && to.port_for(params.tls_replication) == link.port
                && to.ip.is_some_and(|ip| ip.to_string() == link.host)
        });
        let is_serving = topology.is_primary(view.myself)
            && (!replication.is_replica() || shard.is_some_and(|it| it.external_primary.is_some()))
            && cluster.may_act_as_primary(node.uptime_ms());
        read(Observation {
            contents,
            activity: Activity::of(is_linked, is_serving),
            history: &node.journal.history(),
            offset: node.journal.offset(),
            priority: Priority::new(announced::priority(&params), node.is_fit()),
        });
    }
}
