//! The redis_exporter metrics that have labels or combine several INFO fields.

use almandine_catalog::REDIS_VERSION;
use almandine_catalog::params::Params;

use super::exposition::{Exposition, Kind};
use crate::replication::{LinkState, Upstream};
use crate::report::commands::{Asked, Latency};
use crate::report::keyspace::Database;
use crate::report::replication::Follower;
use crate::report::{NodeReport, ShardReport};
use crate::stats::process;

/// Writes the metrics derived from the node report.
pub(super) fn of_node(node: &NodeReport, to: &mut Exposition) {
    let (server, stream) = (&node.server, &node.replication.stream);
    let upstream = node.replication.upstream.as_ref();
    let (port, process) = (server.port.to_string(), std::process::id().to_string());
    to.family("redis_instance_info", Kind::Gauge, "What the node is.");
    let policy = node.params.get("maxmemory-policy").unwrap_or_default();
    let labels = [
        (
            "role",
            if upstream.is_some() {
                "slave"
            } else {
                "master"
            },
        ),
        ("redis_version", REDIS_VERSION),
        ("redis_build_id", "0"),
        ("redis_mode", server.mode),
        ("os", &process::system_name()),
        ("maxmemory_policy", &String::from_utf8_lossy(&policy)),
        ("tcp_port", &port),
        ("run_id", &server.run_id),
        ("process_id", &process),
        ("master_replid", &stream.id),
    ];
    to.series("redis_instance_info", &labels, 1.0);
    let started = server.time.saturating_sub(server.uptime).as_secs();
    let help = "When the node started, Unix time.";
    to.single(
        "redis_start_time_seconds",
        Kind::Gauge,
        help,
        started as f64,
    );
    if let Some(upstream) = upstream {
        primary(node, upstream, to);
    }
    replicas(&node.replication.replicas, to);
    parameters(&node.params, to);
    cluster(node, to);
}

/// Writes a replica's metrics about its primary.
fn primary(node: &NodeReport, upstream: &Upstream, to: &mut Exposition) {
    let replication = &node.replication;
    let port = upstream.port.to_string();
    let labels = [
        ("master_host", upstream.host.as_str()),
        ("master_port", port.as_str()),
    ];
    let is_up = upstream.state == LinkState::Connected;
    let heard = match is_up {
        true => (replication.now_ms - upstream.heard_ms).max(0) / 1000,
        false => -1,
    };
    let flag = |is_on: bool| f64::from(u8::from(is_on));
    for (name, help, value) in [
        (
            "redis_master_link_up",
            "Whether the primary's stream flows.",
            flag(is_up),
        ),
        (
            "redis_master_last_io_seconds_ago",
            "Since the primary was heard; -1 = there is no link.",
            heard as f64,
        ),
        (
            "redis_master_sync_in_progress",
            "Whether all data are being copied.",
            flag(upstream.state == LinkState::Sync),
        ),
        (
            "redis_slave_repl_offset",
            "Bytes of the primary's stream that are here.",
            replication.stream.offset as f64,
        ),
    ] {
        to.family(name, Kind::Gauge, help);
        to.series(name, &labels, value);
    }
    to.family(
        "redis_slave_info",
        Kind::Gauge,
        "Whom the node follows, and whether it takes writes.",
    );
    let read_only = if replication.is_read_only { "1" } else { "0" };
    let [host, port] = labels;
    to.series(
        "redis_slave_info",
        &[host, port, ("read_only", read_only)],
        1.0,
    );
}

fn replicas(replicas: &[Follower], to: &mut Exposition) {
    type Value = fn(&Follower) -> f64;
    let values: [(&str, &str, Value); 2] = [
        (
            "redis_connected_slave_offset_bytes",
            "Bytes of the stream that the replica has.",
            |replica| replica.offset as f64,
        ),
        (
            "redis_connected_slave_lag_seconds",
            "Since the replica was heard.",
            |replica| replica.lag_s as f64,
        ),
    ];
    for (name, help, value) in values {
        if !replicas.is_empty() {
            to.family(name, Kind::Gauge, help);
        }
        for replica in replicas {
            let port = replica.port.to_string();
            let labels = [
                ("slave_ip", replica.ip.as_str()),
                ("slave_port", &port),
                ("slave_state", replica.state.name()),
            ];
            to.series(name, &labels, value(replica));
        }
    }
}

fn parameters(params: &Params, to: &mut Exposition) {
    for (name, parameter, value) in [
        (
            "redis_config_maxclients",
            "maxclients",
            params.maxclients as f64,
        ),
        (
            "redis_config_maxmemory",
            "maxmemory",
            params.maxmemory as f64,
        ),
        (
            "redis_config_io_threads",
            "threads",
            params.worker_threads() as f64,
        ),
    ] {
        let help = format!("The parameter {parameter}.");
        to.single(name, Kind::Gauge, &help, value);
    }
    let limits = &params.client_output_buffer_limit;
    let classes = [
        ("normal", limits.normal),
        ("slave", limits.replica),
        ("pubsub", limits.pubsub),
    ];
    let name = "redis_config_client_output_buffer_limit_bytes";
    to.family(
        name,
        Kind::Gauge,
        "Bytes of unread replies, by class of clients; 0 = no limit.",
    );
    for (class, limit) in classes {
        to.series(
            name,
            &[("class", class), ("limit", "hard")],
            limit.hard as f64,
        );
        to.series(
            name,
            &[("class", class), ("limit", "soft")],
            limit.soft as f64,
        );
    }
    let name = "redis_config_client_output_buffer_limit_overcome_seconds";
    to.family(
        name,
        Kind::Gauge,
        "For how long the soft limit may be passed.",
    );
    for (class, limit) in classes {
        let labels = [("class", class), ("limit", "soft")];
        to.series(name, &labels, limit.soft_seconds as f64);
    }
}

/// Writes the fields of CLUSTER INFO.
fn cluster(node: &NodeReport, to: &mut Exposition) {
    let shows_slots = node.server.shows_slots;
    let help = "Whether the node is in a cluster.";
    to.single(
        "redis_cluster_enabled",
        Kind::Gauge,
        help,
        f64::from(u8::from(shows_slots)),
    );
    let Some(members) = node.members.as_ref().filter(|_| shows_slots) else {
        return;
    };
    let is_up = f64::from(u8::from(members.is_up));
    let help = "Whether the node serves the slots that it has.";
    to.single("redis_cluster_state", Kind::Gauge, help, is_up);
    for (field, value) in &members.figures {
        let name = match field.as_str() {
            "cluster_stats_messages_sent" => "cluster_messages_sent_total",
            "cluster_stats_messages_received" => "cluster_messages_received_total",
            field => field,
        };
        let help = format!("The field {field} of CLUSTER INFO.");
        to.single(&format!("redis_{name}"), Kind::Gauge, &help, *value as f64);
    }
}

/// Writes the metrics derived from the first shard's report.
pub(super) fn of_shard(shard: &ShardReport, node: &NodeReport, to: &mut Exposition) {
    let help = "Real memory for each byte used.";
    let ratio = shard.memory.fragmentation();
    to.single("redis_memory_fragmentation_ratio", Kind::Gauge, help, ratio);
    let count = match node.server.shows_slots {
        true => 1,
        false => node.params.databases,
    };
    databases(&shard.keyspace.0, count, to);
    commands(&shard.commands.0, to);
    if let Some(latencies) = &shard.latencies {
        percentiles(&latencies.0, to);
        histograms(&latencies.0, to);
    }
    let errors = &shard.errors.0;
    if errors.total() > 0 || errors.iter().next().is_some() {
        to.family(
            "redis_errors_total",
            Kind::Counter,
            "Error replies, by their first word.",
        );
    }
    for (word, count) in errors.iter() {
        to.series("redis_errors_total", &[("err", word)], count as f64);
    }
    slow(shard, to);
}

/// Writes per-database metrics. Includes empty databases, so that a series drops to zero instead of disappearing.
fn databases(filled: &[Database], count: usize, to: &mut Exposition) {
    type Value = fn(&Database) -> f64;
    let values: [(&str, &str, Value); 4] = [
        ("redis_db_keys", "Keys.", |db| db.keys as f64),
        (
            "redis_db_keys_expiring",
            "Keys with a time to live.",
            |db| db.expires as f64,
        ),
        (
            "redis_db_avg_ttl_seconds",
            "Mean time that some of them have left.",
            |db| db.mean_ttl_ms as f64 / 1000.0,
        ),
        (
            "redis_db_keys_with_expiring_items",
            "Hashes with fields that have a time to live.",
            |db| db.timed_keys as f64,
        ),
    ];
    for (name, help, value) in values {
        to.family(name, Kind::Gauge, help);
        for number in 0..count {
            let db = filled.iter().find(|db| db.number == number);
            let label = format!("db{number}");
            to.series(name, &[("db", &label)], db.map_or(0.0, value));
        }
    }
}

fn commands(commands: &[Asked], to: &mut Exposition) {
    type Value = fn(&Asked) -> f64;
    let values: [(&str, &str, Value); 4] = [
        ("redis_commands_total", "Calls.", |asked| asked.calls as f64),
        (
            "redis_commands_duration_seconds_total",
            "Time of all calls.",
            |asked| asked.micros as f64 / 1e6,
        ),
        (
            "redis_commands_rejected_calls_total",
            "Requests that were refused before they ran.",
            |asked| asked.rejected as f64,
        ),
        (
            "redis_commands_failed_calls_total",
            "Calls that were answered with an error.",
            |asked| asked.failed as f64,
        ),
    ];
    for (name, help, value) in values {
        if !commands.is_empty() {
            to.family(name, Kind::Counter, help);
        }
        for asked in commands {
            to.series(name, &[("cmd", asked.name)], value(asked));
        }
    }
}

/// Writes the latency summary. In OpenMetrics its quantiles, sums and counts are separate families.
fn percentiles(latencies: &[Latency], to: &mut Exposition) {
    const NAME: &str = "redis_latency_percentiles_usec";
    const HELP: &str = "Time below which so many percent of the calls stayed.";
    if latencies.is_empty() {
        return;
    }
    to.family(NAME, Kind::Summary, HELP);
    for latency in latencies {
        for (percentile, micros) in &latency.percentiles {
            let quantile = percentile.to_string();
            let labels = [("cmd", latency.name), ("quantile", &quantile)];
            to.series(NAME, &labels, *micros);
        }
    }
    let (sum, count) = (format!("{NAME}_sum"), format!("{NAME}_count"));
    for (name, value) in [(sum, 1), (count, 0)] {
        if to.splits_summaries() {
            to.family(&name, Kind::Gauge, "Of redis_latency_percentiles_usec.");
        }
        for latency in latencies {
            let (calls, micros) = latency.total;
            let value = [calls, micros][value];
            to.series(&name, &[("cmd", latency.name)], value as f64);
        }
    }
}

fn histograms(latencies: &[Latency], to: &mut Exposition) {
    const NAME: &str = "redis_commands_latencies_usec";
    if latencies.is_empty() {
        return;
    }
    to.family(NAME, Kind::Histogram, "How long calls took.");
    let [bucket, sum, count] = ["bucket", "sum", "count"].map(|part| format!("{NAME}_{part}"));
    for latency in latencies {
        let (name, calls) = (latency.name, latency.distribution.calls as f64);
        for (limit, calls) in &latency.distribution.steps {
            let limit = to.limit(*limit);
            to.series(&bucket, &[("cmd", name), ("le", &limit)], *calls as f64);
        }
        to.series(&bucket, &[("cmd", name), ("le", "+Inf")], calls);
        to.series(&sum, &[("cmd", name)], latency.total.1 as f64);
        to.series(&count, &[("cmd", name)], calls);
    }
}

/// Writes the metrics from SLOWLOG and LATENCY LATEST.
fn slow(shard: &ShardReport, to: &mut Exposition) {
    let last = shard.slow.newest.first();
    for (name, help, value) in [
        (
            "redis_slowlog_length",
            "Entries of SLOWLOG.",
            shard.slow.len as f64,
        ),
        (
            "redis_slowlog_last_id",
            "The number of its last entry.",
            last.map_or(0.0, |entry| entry.id as f64),
        ),
        (
            "redis_last_slow_execution_duration_seconds",
            "How long that command took.",
            last.map_or(0.0, |entry| entry.value as f64 / 1e6),
        ),
    ] {
        to.single(name, Kind::Gauge, help, value);
    }
    let events = &shard.events.0;
    if events.is_empty() {
        return;
    }
    let name = "redis_latency_spike_last";
    to.family(
        name,
        Kind::Gauge,
        "When this took long last, Unix time in seconds.",
    );
    for event in events {
        to.series(name, &[("event_name", event.name)], event.time_s as f64);
    }
    let name = "redis_latency_spike_duration_seconds";
    to.family(name, Kind::Gauge, "How long it took then.");
    for event in events {
        let seconds = event.took_ms as f64 / 1000.0;
        to.series(name, &[("event_name", event.name)], seconds);
    }
}
