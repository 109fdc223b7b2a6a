//! INFO replication: the primary, the replicas, the backlog and the last failover.

use almandine_cluster::failover::Succession;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Role, Topology};

use super::Shared;
use super::fields::{Fields, Value};
use crate::cluster::{Cluster, ClusterView};
use crate::journal::Journal;
use crate::node::Node;
use crate::replication::{LinkState, Replica, ReplicaState, Upstream};

#[derive(Debug, Clone)]
pub struct Replication {
    /// Collection time in Unix milliseconds.
    pub now_ms: i64,
    /// `None` on a primary.
    pub upstream: Option<Upstream>,
    /// Attached replicas, oldest first.
    pub replicas: Vec<Follower>,
    /// Number of replicas within `min-replicas-max-lag`, if `min-replicas-to-write` is in effect.
    pub good_replicas: Option<u64>,
    /// `None` on a standalone node or a witness.
    pub shard: Option<Acknowledging>,
    /// The value of `master_failover_state`.
    pub handing_over: &'static str,
    /// Whether the node is in a cluster.
    pub is_member: bool,
    /// The last failover of this node's shard, if it is in one.
    pub last_failover: Option<Succession>,
    /// The replication group of the node, if it is in one.
    pub group: Option<Group>,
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
pub struct Follower {
    pub ip: String,
    /// The announced port, or 0 if there is none.
    pub port: u16,
    pub state: ReplicaState,
    /// The acknowledged offset.
    pub offset: u64,
    /// Seconds since data was last received from the replica.
    pub lag_s: i64,
    /// Whether the replica is in the in-sync set; `None` on a standalone node.
    pub is_in_sync: Option<bool>,
}

/// Membership and health of a replication group.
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
    /// The primary's epoch.
    pub epoch: u64,
    /// Number of members.
    pub nodes: u64,
    /// Number of voters.
    pub voters: u64,
    /// How many more voters can fail before the quorum is lost.
    pub spare_voters: u64,
}

/// A shard's write acknowledgement mode and status.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledging {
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
    pub is_on: bool,
    /// The first offset in the backlog.
    pub start: u64,
    /// Bytes in the backlog.
    pub held: u64,
    /// `repl-backlog-size`
    pub size: u64,
}

impl Replication {
    pub fn take(shared: Shared<'_>, now_ms: i64) -> Replication {
        let Shared {
            node,
            params,
            cluster_view,
        } = shared;
        let replication = &node.replication;
        let shard = cluster_view.and_then(ClusterView::own_shard);
        let replicas = replication.replicas();
        let replicas = replicas
            .iter()
            .map(|replica| Follower::of(replica, cluster_view, now_ms));
        let needs_replicas = params.min_replicas_to_write > 0 && params.min_replicas_max_lag > 0;
        let (handing_over, last_failover) = match &node.cluster {
            None => (replication.failover().name(), None),
            Some(cluster) => failovers(node, cluster, cluster_view),
        };
        Replication {
            now_ms,
            upstream: replication.upstream().clone(),
            replicas: replicas.collect(),
            good_replicas: needs_replicas.then(|| replication.good() as u64),
            shard: shard.map(|shard| Acknowledging {
                mode: shard.ack_mode.name(),
                in_sync: cluster_view.map_or(0, |view| view.in_sync.len() as u64),
            }),
            handing_over,
            is_member: node.cluster.is_some(),
            last_failover,
            group: cluster_view
                .filter(|_| node.mode().is_in_group())
                .and_then(|cluster_view| Group::of(node, cluster_view)),
            stream: Stream::of(&node.journal, params.repl_backlog_size),
            priority: params.replica_priority,
            is_read_only: params.replica_read_only,
            is_announced: params.replica_announced,
        }
    }

    /// Writes the INFO fields.
    pub fn fields(&self, to: &mut dyn Fields) {
        match &self.upstream {
            None => to.text("role", "master"),
            Some(upstream) => self.upstream_fields(upstream, to),
        }
        to.number("connected_slaves", self.replicas.len() as u64);
        if let Some(good) = self.good_replicas {
            to.number("min_slaves_good_slaves", good);
        }
        if let Some(shard) = self.shard {
            to.text("ack_mode", shard.mode);
            to.number("insync_replicas", shard.in_sync);
        }
        for (number, replica) in self.replicas.iter().enumerate() {
            let in_sync = match replica.is_in_sync {
                None => "",
                Some(true) => ",insync=yes",
                Some(false) => ",insync=no",
            };
            let Follower {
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
            to.field(&format!("slave{number}"), Value::Composed(text));
        }
        to.text("master_failover_state", self.handing_over);
        if self.is_member {
            failover_fields(self.last_failover, to);
        }
        if let Some(group) = &self.group {
            group.fields(to);
        }
        self.stream.fields(to);
    }

    /// Writes a replica's fields about its primary.
    fn upstream_fields(&self, upstream: &Upstream, to: &mut dyn Fields) {
        let now_ms = self.now_ms;
        let seconds = |since_ms: i64| Value::Integer((now_ms - since_ms).max(0) / 1000);
        let is_up = upstream.state == LinkState::Connected;
        let is_copying = upstream.state == LinkState::Sync;
        to.text("role", "slave");
        to.text("master_host", &upstream.host);
        to.number("master_port", upstream.port.into());
        to.text("master_link_status", if is_up { "up" } else { "down" });
        let heard = match is_up {
            true => seconds(upstream.heard_ms),
            false => Value::Integer(-1),
        };
        to.field("master_last_io_seconds_ago", heard);
        to.numbers(&[
            ("master_sync_in_progress", u64::from(is_copying)),
            ("slave_read_repl_offset", self.stream.offset),
            ("slave_repl_offset", self.stream.offset),
            ("replica_full_sync_buffer_size", 0),
            ("replica_full_sync_buffer_peak", 0),
            ("master_current_sync_attempts", upstream.attempts.0),
            ("master_total_sync_attempts", upstream.attempts.1),
        ]);
        if let Some((reason, next_ms)) = &upstream.failure {
            let wait_s = (next_ms - now_ms).max(0) / 1000;
            to.text("master_link_error", reason);
            to.field(
                "master_link_next_attempt_in_seconds",
                Value::Integer(wait_s),
            );
        }
        if is_copying {
            copy_fields(upstream, seconds(upstream.heard_ms), to);
        }
        let since = match is_up {
            true => "master_link_up_since_seconds",
            false => "master_link_down_since_seconds",
        };
        to.field(since, seconds(upstream.since_ms));
        let down_ms = match is_up {
            true => upstream.down_ms,
            false => upstream.down_ms + now_ms - upstream.since_ms,
        };
        to.field(
            "total_disconnect_time_sec",
            Value::Integer(down_ms.max(0) / 1000),
        );
        to.numbers(&[
            ("slave_priority", self.priority.into()),
            ("slave_read_only", self.is_read_only.into()),
            ("replica_announced", self.is_announced.into()),
        ]);
    }
}

impl Group {
    fn of(node: &Node, cluster_view: &ClusterView) -> Option<Group> {
        let cluster = node.cluster.as_ref()?;
        let voters = &cluster_view.voters;
        let lacks_majority = voters.voters.len() > 2 && !cluster.heard().hears_majority;
        let availability = cluster.heard().availability;
        let lacks_replicas = cluster_view
            .in_sync_count
            .is_some_and(|count| count < node.params().min_insync as usize);
        let shard = cluster_view.own_shard();
        let state = match cluster_view.topology.role(cluster_view.myself) {
            Some(Role::Witness) => "witness",
            _ if lacks_majority => "no-majority",
            _ if node.reported_impairment().is_some() => "impaired",
            Some(Role::Replica(_)) if availability.lacks_primary => "no-primary",
            Some(Role::Primary(_))
                if !cluster.may_lead(node.uptime_ms()) && !cluster_view.leads_copy() =>
            {
                "waiting"
            }
            _ if shard.is_some_and(|shard| shard.outside.is_some()) => "following",
            _ if lacks_replicas => "no-replicas",
            _ => "ok",
        };
        Some(Group {
            name: node.params().replication_group.clone(),
            state,
            node: cluster_view.myself,
            leader: voters.leader,
            epoch: shard.map_or(0, |shard| shard.epoch),
            nodes: cluster_view.topology.members().len() as u64,
            voters: voters.voters.len() as u64,
            spare_voters: availability.spare_voters as u64,
        })
    }

    fn fields(&self, to: &mut dyn Fields) {
        to.text("replication_group", &self.name);
        to.text("group_state", self.state);
        to.text("group_node_id", &self.node.to_hex());
        let leader = self.leader.map(NodeId::to_hex).unwrap_or_default();
        to.text("group_leader", &leader);
        to.numbers(&[
            ("group_epoch", self.epoch),
            ("group_nodes", self.nodes),
            ("group_voters", self.voters),
            ("group_spare_voters", self.spare_voters),
        ]);
    }
}

impl Follower {
    fn of(replica: &Replica, view: Option<&ClusterView>, now_ms: i64) -> Follower {
        let is_in = |view: &ClusterView| {
            replica
                .node
                .is_some_and(|node| view.in_sync.contains(&node))
        };
        Follower {
            ip: replica.ip.clone(),
            port: replica.port,
            state: replica.state(),
            offset: replica.acknowledged(),
            lag_s: replica.lag_s(now_ms),
            is_in_sync: view.map(is_in),
        }
    }
}

impl Stream {
    fn of(journal: &Journal, size: u64) -> Stream {
        let history = journal.history();
        let (start, held) = journal.backlog();
        Stream {
            id: history.id().to_string(),
            previous: history.previous().map(|(id, end)| (id.to_string(), end)),
            offset: journal.offset(),
            is_on: journal.is_on(),
            start,
            held: held as u64,
            size,
        }
    }

    /// Writes the replication IDs and offsets. Redis numbers bytes from 1.
    fn fields(&self, to: &mut dyn Fields) {
        to.text("master_replid", &self.id);
        let previous = self.previous.as_ref();
        let nobody = "0".repeat(40);
        to.text("master_replid2", previous.map_or(&nobody, |(id, _)| id));
        to.number("master_repl_offset", self.offset);
        let end = previous.map_or(-1, |(_, end)| *end as i64 + 1);
        to.field("second_repl_offset", Value::Integer(end));
        to.numbers(&[
            ("repl_backlog_active", u64::from(self.is_on)),
            ("repl_backlog_size", self.size),
            (
                "repl_backlog_first_byte_offset",
                if self.is_on { self.start + 1 } else { 0 },
            ),
            ("repl_backlog_histlen", self.held),
        ]);
    }
}

/// Returns the switchover state and the last failover of this node's shard.
fn failovers(
    node: &Node,
    cluster: &Cluster,
    cluster_view: Option<&ClusterView>,
) -> (&'static str, Option<Succession>) {
    let heard = cluster.heard();
    let state = match heard.hand_over_state {
        // A FAILOVER to a server outside the group.
        _ if node.replication.is_failing_over() => node.replication.failover().name(),
        "" | "no-failover" if cluster.has_switchover(&heard) => "waiting-for-sync",
        "" => "no-failover",
        state => state,
    };
    let role = |topology: &Topology, node| topology.role(node)?.shard();
    let shard =
        cluster_view.and_then(|cluster_view| role(&cluster_view.topology, cluster_view.myself));
    let last = shard.and_then(|shard| heard.successions.get(&shard).copied());
    (state, last)
}

fn failover_fields(last: Option<Succession>, to: &mut dyn Fields) {
    let name = |node: Option<NodeId>| node.map(NodeId::to_hex).unwrap_or_default();
    to.text(
        "last_failover_cause",
        last.map_or("none", |last| last.cause.name()),
    );
    to.text("last_failover_from", &name(last.map(|last| last.from)));
    to.text("last_failover_to", &name(last.map(|last| last.to)));
    to.numbers(&[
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
fn copy_fields(upstream: &Upstream, heard: Value<'_>, to: &mut dyn Fields) {
    let (total, read) = upstream.copy;
    let percent = total.filter(|total| *total > 0);
    let percent = percent.map_or(0.0, |total| read as f64 / total as f64 * 100.0);
    to.number("master_sync_total_bytes", total.unwrap_or(0));
    to.number("master_sync_read_bytes", read);
    let left = total.map_or(-1, |total| (total - read) as i64);
    to.field("master_sync_left_bytes", Value::Integer(left));
    to.field("master_sync_perc", Value::Ratio(percent));
    to.field("master_sync_last_io_seconds_ago", heard);
    if let Some(keys) = &upstream.keys {
        to.number("master_sync_total_keys", keys.total);
        to.number("master_sync_loaded_keys", keys.done);
        to.number("master_sync_eta_seconds", keys.eta_seconds());
    }
}
