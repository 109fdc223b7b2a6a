//! INFO replication: the primary, the replicas, the backlog and the last failover.

use almandine_cluster::failover::{FailoverRecord, SwitchoverState};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Role, Topology};
use almandine_journal::journal::Journal;
use almandine_journal::replication::verification::{Healed, Mismatch};
use almandine_journal::replication::{KeyCountStatus, LinkState, Replica, ReplicaState, Upstream};
use almandine_resources::moment::steady_ms;

use super::Shared;
use super::fields::{Fields, Value};
use super::site::SiteInfo;
use crate::cluster::{Cluster, ClusterView};
use crate::node::Node;

#[derive(Debug, Clone)]
pub struct Replication {
    /// Collection time, as [`steady_ms`].
    pub now_ms: i64,
    /// `None` on a primary.
    pub upstream: Option<Upstream>,
    /// The link is new, and the replica is still stale, or outside the in-sync set of a pair. INFO shows the link as
    /// down, because scripts take `up` to mean that the replica can be promoted.
    pub(super) awaits_eligibility: bool,
    /// How this replica is known to differ from its primary.
    pub mismatch: Option<Mismatch>,
    /// An earlier mismatch, which is reported in either role.
    pub healed: Option<Healed>,
    /// Attached replicas, oldest first.
    pub replicas: Vec<ReplicaInfo>,
    /// Number of replicas within `min-replicas-max-lag`, if `min-replicas-to-write` is in effect.
    pub good_replicas: Option<u64>,
    /// `None` on a standalone node or a witness (a voter without data).
    pub shard: Option<AckStatus>,
    /// The value of `master_failover_state`.
    pub failover_state: &'static str,
    /// Whether the node is in a cluster or a replication group.
    pub is_member: bool,
    /// The last failover of this node's shard, if it is in one.
    pub last_failover: Option<FailoverRecord>,
    /// The replication group of the node, if it is in one.
    pub group: Option<Group>,
    /// In cluster mode, the equivalent of [`Group::state`].
    pub shard_state: Option<&'static str>,
    pub site: Option<SiteInfo>,
    pub stream: Stream,
    /// `replica-priority`
    pub priority: u32,
    /// `replica-read-only`
    pub is_read_only: bool,
    /// `replica-announced`
    pub is_announced: bool,
}

/// An attached replica.
#[derive(Debug, Clone)]
pub struct ReplicaInfo {
    pub ip: String,
    /// The announced port, or 0 if there is none.
    pub port: u16,
    pub state: ReplicaState,
    /// The acknowledged offset.
    pub offset: u64,
    /// Seconds since data was last received from the replica.
    pub lag_s: i64,
    /// Whether the replica is known to have every acknowledged write; `None` on a standalone node.
    pub is_in_sync: Option<bool>,
}

/// Membership and health of a replication group: a primary and its replicas that fail over through Raft, without
/// cluster mode.
#[derive(Debug, Clone)]
pub struct Group {
    /// `replication-group`
    pub name: String,
    /// The value of `group_state`, such as `ok` or `no-majority`.
    pub state: &'static str,
    /// This node's ID.
    pub node: NodeId,
    /// The Raft leader.
    pub leader: Option<NodeId>,
    /// Increases with every change of primary.
    pub epoch: u64,
    /// Number of members.
    pub nodes: u64,
    /// The size that the Raft log has recorded, or 0. Only a group of more than three has one.
    pub size: u64,
    /// Number of voters.
    pub voters: u64,
    /// How many more voters can fail before the quorum is lost.
    pub spare_voters: u64,
    pub missing_seeds: Vec<String>,
}

/// A shard's write acknowledgement mode and status.
#[derive(Debug, Clone, Copy)]
pub struct AckStatus {
    /// `async` or `durable`.
    pub mode: &'static str,
    /// Number of replicas that have every acknowledged write.
    pub in_sync: u64,
}

/// The replication stream and its backlog.
#[derive(Debug, Clone)]
pub struct Stream {
    /// The replication ID.
    pub id: String,
    /// The previous replication ID and the offset at which it ended.
    pub previous: Option<(String, u64)>,
    /// The end offset.
    pub offset: u64,
    /// Whether the backlog is active.
    pub is_active: bool,
    /// The first offset in the backlog.
    pub start: u64,
    /// Bytes in the backlog.
    pub backlog_len: u64,
    /// `repl-backlog-size`
    pub size: u64,
}

impl Replication {
    pub fn collect(shared: Shared<'_>) -> Replication {
        let now_ms = steady_ms();
        let Shared {
            node,
            params,
            cluster_view,
        } = shared;
        let replication = &node.replication;
        let shard = cluster_view.and_then(ClusterView::own_shard);
        let replicas = replication.replicas_and_downloads();
        let replicas = replicas
            .iter()
            .map(|replica| ReplicaInfo::new(replica, cluster_view, now_ms));
        let needs_replicas = params.min_replicas_to_write > 0 && params.min_replicas_max_lag > 0;
        let (failover_state, last_failover) = match &node.cluster {
            None => (replication.failover().name(), None),
            Some(cluster) => failovers(node, cluster, cluster_view),
        };
        let upstream = replication.upstream();
        let is_new = |link: &Upstream| now_ms.abs_diff(link.since_ms) < params.isr_timeout;
        Replication {
            now_ms,
            awaits_eligibility: upstream.as_ref().is_some_and(is_new)
                && (cluster_view.is_some_and(ClusterView::is_outside_set_of_pair)
                    || node.cluster.as_ref().is_some_and(Cluster::is_stale_replica)),
            upstream,
            mismatch: (replication.verification.mismatch()).filter(|_| replication.is_replica()),
            healed: replication.verification.healed(),
            replicas: replicas.collect(),
            good_replicas: needs_replicas
                .then(|| replication.count_good(params.min_replicas_max_lag, now_ms) as u64),
            shard: shard.map(|shard| AckStatus {
                mode: shard.ack_mode.name(),
                in_sync: cluster_view.map_or(0, |view| view.in_sync.len() as u64),
            }),
            failover_state,
            is_member: node.cluster.is_some(),
            last_failover,
            group: cluster_view
                .filter(|_| node.mode().is_in_group())
                .and_then(|cluster_view| Group::new(node, cluster_view)),
            shard_state: cluster_view
                .filter(|_| node.mode().is_cluster())
                .and_then(|view| member_state(node, view)),
            site: cluster_view.and_then(|view| SiteInfo::collect(node, view)),
            stream: Stream::new(&node.journal, params.repl_backlog_size),
            priority: params.replica_priority,
            is_read_only: params.replica_read_only,
            is_announced: params.replica_announced,
        }
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        match &self.upstream {
            None => out.text("role", "master"),
            Some(upstream) => self.upstream_fields(upstream, out),
        }
        self.mismatch_fields(out);
        out.number("connected_slaves", self.replicas.len() as u64);
        if let Some(good) = self.good_replicas {
            out.number("min_slaves_good_slaves", good);
        }
        if let Some(site) = &self.site {
            site.fields(out);
        }
        if let Some(state) = self.shard_state {
            out.text("shard_state", state);
        }
        if let Some(shard) = self.shard {
            out.text("ack_mode", shard.mode);
            out.number("insync_replicas", shard.in_sync);
        }
        for (number, replica) in self.replicas.iter().enumerate() {
            let in_sync = match replica.is_in_sync {
                None => "",
                Some(true) => ",insync=yes",
                Some(false) => ",insync=no",
            };
            let ReplicaInfo {
                ip,
                port,
                offset,
                lag_s,
                ..
            } = replica;
            let state = replica.state.name();
            let text = format_args!(
                "ip={ip},port={port},state={state},offset={offset},lag={lag_s}{in_sync}"
            );
            out.field(&format!("slave{number}"), Value::Formatted(text));
        }
        out.text("master_failover_state", self.failover_state);
        if self.is_member {
            failover_fields(self.last_failover, out);
        }
        if let Some(group) = &self.group {
            group.fields(out);
        }
        self.stream.fields(out);
    }

    fn mismatch_fields(&self, out: &mut dyn Fields) {
        let current = self
            .mismatch
            .as_ref()
            .map(|mismatch| (mismatch.cause.name(), &mismatch.reason));
        let healed = self.healed.as_ref();
        if let Some((state, reason)) = current.or(healed.map(|healed| ("healed", &healed.reason))) {
            out.text("replica_mismatch", state);
            out.text("replica_mismatch_reason", reason);
        }
        if let Some(file) = healed.and_then(|healed| healed.file.as_ref()) {
            out.text("replica_mismatch_file", file);
        }
    }

    /// Writes a replica's fields about its primary.
    fn upstream_fields(&self, upstream: &Upstream, out: &mut dyn Fields) {
        let now_ms = self.now_ms;
        let seconds = |since_ms: i64| Value::Integer((now_ms - since_ms).max(0) / 1000);
        let is_connected = upstream.state == LinkState::Connected;
        let is_up = is_connected && !self.awaits_eligibility;
        let is_syncing = upstream.state == LinkState::Sync;
        out.text("role", "slave");
        out.text("master_host", &upstream.host);
        out.number("master_port", upstream.port.into());
        out.text("master_link_status", if is_up { "up" } else { "down" });
        let last_io = match is_up {
            true => seconds(upstream.last_io_ms),
            false => Value::Integer(-1),
        };
        out.field("master_last_io_seconds_ago", last_io);
        out.numbers(&[
            ("master_sync_in_progress", u64::from(is_syncing)),
            ("slave_read_repl_offset", self.stream.offset),
            ("slave_repl_offset", self.stream.offset),
            ("replica_full_sync_buffer_size", 0),
            ("replica_full_sync_buffer_peak", 0),
            ("master_current_sync_attempts", upstream.attempts.0),
            ("master_total_sync_attempts", upstream.attempts.1),
        ]);
        if upstream.is_refused {
            out.field("master_link_refused", Value::Integer(1));
        }
        if let Some((reason, next_ms)) = &upstream.failure {
            let wait_s = (next_ms - now_ms).max(0) / 1000;
            out.text("master_link_error", reason);
            out.field(
                "master_link_next_attempt_in_seconds",
                Value::Integer(wait_s),
            );
        }
        if is_syncing {
            sync_fields(upstream, seconds(upstream.last_io_ms), out);
        }
        let since = match is_up {
            true => "master_link_up_since_seconds",
            false => "master_link_down_since_seconds",
        };
        out.field(since, seconds(upstream.since_ms));
        let down_ms = match is_connected {
            true => upstream.down_ms,
            false => upstream.down_ms + now_ms - upstream.since_ms,
        };
        out.field(
            "total_disconnect_time_sec",
            Value::Integer(down_ms.max(0) / 1000),
        );
        out.numbers(&[
            ("slave_priority", self.priority.into()),
            ("slave_read_only", self.is_read_only.into()),
            ("replica_announced", self.is_announced.into()),
        ]);
    }
}

fn member_state(node: &Node, cluster_view: &ClusterView) -> Option<&'static str> {
    let cluster = node.cluster.as_ref()?;
    let voters = &cluster_view.voters;
    let lacks_majority = voters.voters.len() > 2 && !cluster.detector.get().has_quorum;
    let availability = cluster.detector.get().availability;
    let lacks_replicas = cluster_view
        .in_sync_count
        .is_some_and(|count| count < cluster_view.min_insync(&node.params()));
    let shard = cluster_view.own_shard();
    Some(match cluster_view.topology.role(cluster_view.myself) {
        Some(Role::Witness) => "witness",
        _ if lacks_majority => "no-majority",
        // Running but unable to serve.
        _ if node.reported_impairment().is_some() => "impaired",
        Some(Role::Replica(_)) if availability.lacks_primary => "no-primary",
        // Waiting for the Raft voters' permission to act as primary.
        Some(Role::Primary(_))
            if !cluster.may_act_as_primary(node.uptime_ms())
                && !cluster_view.replicates_external() =>
        {
            "waiting"
        }
        // The group replicates from a server outside it.
        _ if shard.is_some_and(|shard| shard.external_primary.is_some()) => "following",
        _ if lacks_replicas => "no-replicas",
        _ => "ok",
    })
}

impl Group {
    fn new(node: &Node, cluster_view: &ClusterView) -> Option<Group> {
        let availability = node.cluster.as_ref()?.detector.get().availability;
        let missing_seeds = node.cluster.as_ref()?.config.get().missing_seeds.clone();
        let (voters, shard) = (&cluster_view.voters, cluster_view.own_shard());
        Some(Group {
            name: node.params().replication_group.clone(),
            state: member_state(node, cluster_view)?,
            node: cluster_view.myself,
            leader: voters.leader,
            epoch: shard.map_or(0, |shard| shard.epoch),
            nodes: cluster_view.topology.members().len() as u64,
            size: (cluster_view.topology.group_size()).map_or(0, |(_, size)| size.members),
            voters: voters.voters.len() as u64,
            missing_seeds,
            spare_voters: availability.spare_voters as u64,
        })
    }

    fn fields(&self, out: &mut dyn Fields) {
        out.text("replication_group", &self.name);
        out.text("group_state", self.state);
        out.text("group_node_id", &self.node.to_hex());
        let leader = self.leader.map(NodeId::to_hex).unwrap_or_default();
        out.text("group_leader", &leader);
        if !self.missing_seeds.is_empty() {
            out.text("group_missing_seeds", &self.missing_seeds.join("; "));
        }
        out.numbers(&[
            ("group_epoch", self.epoch),
            ("group_nodes", self.nodes),
            ("group_recorded_size", self.size),
            ("group_voters", self.voters),
            ("group_spare_voters", self.spare_voters),
        ]);
    }
}

impl ReplicaInfo {
    fn new(replica: &Replica, view: Option<&ClusterView>, now_ms: i64) -> ReplicaInfo {
        let is_in_sync = |view: &ClusterView| {
            let is_member = |node| view.in_sync.contains(&node);
            replica.node.is_some_and(is_member)
                && replica.key_count_status() == KeyCountStatus::Accepted
        };
        ReplicaInfo {
            ip: replica.ip.clone(),
            port: replica.port,
            state: replica.state(),
            offset: replica.acknowledged(),
            lag_s: replica.lag_s(now_ms),
            is_in_sync: view.map(is_in_sync),
        }
    }
}

impl Stream {
    fn new(journal: &Journal, size: u64) -> Stream {
        let history = journal.history();
        let (start, backlog_len) = journal.backlog();
        Stream {
            id: history.id().to_string(),
            previous: history.previous().map(|(id, end)| (id.to_string(), end)),
            offset: journal.offset(),
            is_active: journal.is_enabled(),
            start,
            backlog_len: backlog_len as u64,
            size,
        }
    }

    /// Writes the replication IDs and offsets. Redis numbers bytes from 1.
    fn fields(&self, out: &mut dyn Fields) {
        out.text("master_replid", &self.id);
        let previous = self.previous.as_ref();
        let zero_id = "0".repeat(40);
        out.text("master_replid2", previous.map_or(&zero_id, |(id, _)| id));
        out.number("master_repl_offset", self.offset);
        let end = previous.map_or(-1, |(_, end)| *end as i64 + 1);
        out.field("second_repl_offset", Value::Integer(end));
        out.numbers(&[
            ("repl_backlog_active", u64::from(self.is_active)),
            ("repl_backlog_size", self.size),
            (
                "repl_backlog_first_byte_offset",
                if self.is_active { self.start + 1 } else { 0 },
            ),
            ("repl_backlog_histlen", self.backlog_len),
        ]);
    }
}

/// Returns the switchover state and the last failover of this node's shard.
fn failovers(
    node: &Node,
    cluster: &Cluster,
    cluster_view: Option<&ClusterView>,
) -> (&'static str, Option<FailoverRecord>) {
    let has_switchover = cluster.has_switchover();
    let detector = cluster.detector.get();
    let state = match detector.switchover_state {
        // A FAILOVER to a server outside the group.
        _ if node.replication.is_failing_over() => node.replication.failover().name(),
        SwitchoverState::Idle if has_switchover => "waiting-for-sync",
        state => state.name(),
    };
    let shard_of = |topology: &Topology, node| topology.role(node)?.shard();
    let shard =
        cluster_view.and_then(|cluster_view| shard_of(&cluster_view.topology, cluster_view.myself));
    let last = shard.and_then(|shard| detector.failovers.last.get(&shard).copied());
    (state, last)
}

fn failover_fields(last: Option<FailoverRecord>, out: &mut dyn Fields) {
    let name = |node: Option<NodeId>| node.map(NodeId::to_hex).unwrap_or_default();
    out.text(
        "last_failover_cause",
        last.map_or("none", |last| last.cause.name()),
    );
    out.text("last_failover_from", &name(last.map(|last| last.from)));
    out.text("last_failover_to", &name(last.map(|last| last.to)));
    out.numbers(&[
        ("last_failover_epoch", last.map_or(0, |last| last.epoch)),
        (
            "last_failover_time",
            last.map_or(0, |last| last.at_ms / 1000),
        ),
        (
            "last_failover_duration_ms",
            last.map_or(0, |last| last.took_ms),
        ),
    ]);
}

/// Writes the progress of a full resync, whose total size may be unknown.
fn sync_fields(upstream: &Upstream, last_io: Value<'_>, out: &mut dyn Fields) {
    let (total, read) = upstream.transfer;
    let percent = total.filter(|total| *total > 0);
    let percent = percent.map_or(0.0, |total| read as f64 / total as f64 * 100.0);
    out.number("master_sync_total_bytes", total.unwrap_or(0));
    out.number("master_sync_read_bytes", read);
    let left = total.map_or(-1, |total| total.saturating_sub(read) as i64);
    out.field("master_sync_left_bytes", Value::Integer(left));
    out.field("master_sync_perc", Value::Ratio(percent));
    out.field("master_sync_last_io_seconds_ago", last_io);
    if let Some(keys) = &upstream.keys {
        out.number("master_sync_total_keys", keys.total);
        out.number("master_sync_loaded_keys", keys.done);
        out.number("master_sync_eta_seconds", keys.eta_seconds());
    }
}
