//! The redis_exporter metrics that have labels or combine several INFO fields, and the metrics of each database.

use almandine_catalog::params::Params;
use almandine_engine::report::commands::{CommandStat, Latency};
use almandine_engine::report::databases::DatabaseUsage;
use almandine_engine::report::keyspace::{ClusterDatabases, Database};
use almandine_engine::report::replication::ReplicaInfo;
use almandine_engine::report::{CommandThreadReport, NodeReport};
use almandine_journal::replication::{LinkState, Upstream};
use almandine_platform::process;

use super::exposition::{Exposition, Kind};
use super::{Metric, table};

/// Writes the metrics derived from the node report.
pub(super) fn write_node(node: &NodeReport, out: &mut Exposition) {
    let (server, stream) = (&node.server, &node.replication.stream);
    let upstream = node.replication.upstream.as_ref();
    let (port, process) = (server.port.to_string(), std::process::id().to_string());
    out.family(
        "redis_instance_info",
        Kind::Gauge,
        "Information about the node.",
    );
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
        ("redis_version", &server.redis_version),
        ("redis_build_id", "0"),
        ("redis_mode", server.mode),
        ("os", process::system_name()),
        ("maxmemory_policy", &String::from_utf8_lossy(&policy)),
        ("tcp_port", &port),
        ("run_id", &server.run_id),
        ("process_id", &process),
        ("master_replid", &stream.id),
    ];
    out.series("redis_instance_info", &labels, 1.0);
    let started = server.time.saturating_sub(server.uptime).as_secs();
    let help = "Start time of the node in Unix seconds.";
    out.single(
        "redis_start_time_seconds",
        Kind::Gauge,
        help,
        started as f64,
    );
    if let Some(upstream) = upstream {
        primary(node, upstream, out);
    }
    replicas(&node.replication.replicas, out);
    parameters(&node.params, out);
    cluster(node, out);
}

/// Writes a replica's metrics about its primary.
fn primary(node: &NodeReport, upstream: &Upstream, out: &mut Exposition) {
    let replication = &node.replication;
    let port = upstream.port.to_string();
    let labels = [
        ("master_host", upstream.host.as_str()),
        ("master_port", port.as_str()),
    ];
    let is_up = upstream.state == LinkState::Connected;
    let last_io_s = match is_up {
        true => (replication.now_ms - upstream.last_io_ms).max(0) / 1000,
        false => -1,
    };
    let flag = |is_on: bool| f64::from(u8::from(is_on));
    for (name, help, value) in [
        (
            "redis_master_link_up",
            "Whether the link to the primary is up.",
            flag(is_up),
        ),
        (
            "redis_master_last_io_seconds_ago",
            "Seconds since data was last received from the primary, or -1 if the link is down.",
            last_io_s as f64,
        ),
        (
            "redis_master_sync_in_progress",
            "Whether a sync with the primary is in progress.",
            flag(upstream.state == LinkState::Sync),
        ),
        (
            "redis_slave_repl_offset",
            "Replication offset of this replica.",
            replication.stream.offset as f64,
        ),
    ] {
        out.family(name, Kind::Gauge, help);
        out.series(name, &labels, value);
    }
    out.family(
        "redis_slave_info",
        Kind::Gauge,
        "Address of the primary and whether this replica is read-only.",
    );
    let read_only = if replication.is_read_only { "1" } else { "0" };
    let [host, port] = labels;
    out.series(
        "redis_slave_info",
        &[host, port, ("read_only", read_only)],
        1.0,
    );
}

fn replicas(replicas: &[ReplicaInfo], out: &mut Exposition) {
    type Value = fn(&ReplicaInfo) -> f64;
    let values: [(&str, &str, Value); 2] = [
        (
            "redis_connected_slave_offset_bytes",
            "Replication offset acknowledged by the replica.",
            |replica| replica.offset as f64,
        ),
        (
            "redis_connected_slave_lag_seconds",
            "Seconds since the last message from the replica.",
            |replica| replica.lag_s as f64,
        ),
    ];
    for (name, help, value) in values {
        if !replicas.is_empty() {
            out.family(name, Kind::Gauge, help);
        }
        for replica in replicas {
            let port = replica.port.to_string();
            let labels = [
                ("slave_ip", replica.ip.as_str()),
                ("slave_port", &port),
                ("slave_state", replica.state.name()),
            ];
            out.series(name, &labels, value(replica));
        }
    }
}

fn parameters(params: &Params, out: &mut Exposition) {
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
        let help = format!("Value of the {parameter} parameter.");
        out.single(name, Kind::Gauge, &help, value);
    }
    let limits = &params.client_output_buffer_limit;
    let classes = [
        ("normal", limits.normal),
        ("slave", limits.replica),
        ("pubsub", limits.pubsub),
    ];
    let name = "redis_config_client_output_buffer_limit_bytes";
    out.family(
        name,
        Kind::Gauge,
        "Output buffer limit by client class, or 0 for no limit.",
    );
    for (class, limit) in classes {
        out.series(
            name,
            &[("class", class), ("limit", "hard")],
            limit.hard as f64,
        );
        out.series(
            name,
            &[("class", class), ("limit", "soft")],
            limit.soft as f64,
        );
    }
    let name = "redis_config_client_output_buffer_limit_overcome_seconds";
    out.family(
        name,
        Kind::Gauge,
        "Seconds for which the soft limit may be exceeded.",
    );
    for (class, limit) in classes {
        let labels = [("class", class), ("limit", "soft")];
        out.series(name, &labels, limit.soft_seconds as f64);
    }
}

/// Writes the fields of CLUSTER INFO.
fn cluster(node: &NodeReport, out: &mut Exposition) {
    let is_cluster = node.server.is_cluster;
    let help = "Whether cluster mode is enabled.";
    out.single(
        "redis_cluster_enabled",
        Kind::Gauge,
        help,
        f64::from(u8::from(is_cluster)),
    );
    let Some(members) = node.members.as_ref().filter(|_| is_cluster) else {
        return;
    };
    let is_up = f64::from(u8::from(members.is_up));
    let help = "Whether the cluster state is ok.";
    out.single("redis_cluster_state", Kind::Gauge, help, is_up);
    for (field, value) in &members.info_fields {
        let name = match field.as_str() {
            "cluster_stats_messages_sent" => "cluster_messages_sent_total",
            "cluster_stats_messages_received" => "cluster_messages_received_total",
            field => field,
        };
        let help = format!("CLUSTER INFO field {field}.");
        out.single(&format!("redis_{name}"), Kind::Gauge, &help, *value as f64);
    }
}

/// Writes the metrics derived from the command thread's report.
pub(super) fn write_command_thread(
    thread_report: &CommandThreadReport,
    node: &NodeReport,
    out: &mut Exposition,
) {
    let help = "Ratio of resident memory to used memory.";
    let ratio = thread_report.memory.fragmentation();
    out.single("redis_memory_fragmentation_ratio", Kind::Gauge, help, ratio);
    let count = match node.server.is_cluster {
        true => thread_report.databases.as_ref().map_or(1, |it| it.count),
        false => node.params.databases,
    };
    databases(&thread_report.keyspace.0, count, out);
    database_usage(&thread_report.usages.all, out);
    if let Some(databases) = &thread_report.databases {
        cluster_databases(databases, out);
    }
    commands(&thread_report.commands.0, out);
    if let Some(latencies) = &thread_report.latencies {
        percentiles(&latencies.0, out);
        histograms(&latencies.0, out);
    }
    let errors = &thread_report.errors.0;
    if errors.total() > 0 || errors.iter().next().is_some() {
        out.family(
            "redis_errors_total",
            Kind::Counter,
            "Error replies by error code.",
        );
    }
    for (code, count) in errors.iter() {
        out.series("redis_errors_total", &[("err", code)], count as f64);
    }
    slowlog(thread_report, out);
}

/// Writes per-database metrics. Includes empty databases, so that a series drops to zero instead of disappearing.
fn databases(non_empty: &[Database], count: usize, out: &mut Exposition) {
    type Value = fn(&Database) -> f64;
    let values: [(&str, &str, Value); 4] = [
        ("redis_db_keys", "Keys.", |db| db.keys as f64),
        ("redis_db_keys_expiring", "Keys with a TTL.", |db| {
            db.expires as f64
        }),
        (
            "redis_db_avg_ttl_seconds",
            "Average remaining TTL, estimated from a sample.",
            |db| db.mean_ttl_ms as f64 / 1000.0,
        ),
        (
            "redis_db_keys_with_expiring_items",
            "Hashes that have fields with a TTL.",
            |db| db.keys_with_field_ttls as f64,
        ),
    ];
    for (name, help, value) in values {
        out.family(name, Kind::Gauge, help);
        for number in 0..count {
            let db = non_empty.iter().find(|db| db.number == number);
            let label = format!("db{number}");
            out.series(name, &[("db", &label)], db.map_or(0.0, value));
        }
    }
}

fn database_usage(usages: &[DatabaseUsage], out: &mut Exposition) {
    type Value = fn(&DatabaseUsage) -> u64;
    if usages.is_empty() {
        return;
    }
    let values: [(Metric, Value); 5] = [
        (table::DB_MEMORY_USED_BYTES, |db| db.bytes),
        (table::DB_MEMORY_MAX_BYTES, |db| db.limit),
        (table::DB_EVICTED_KEYS_TOTAL, |db| db.activity.evicted),
        (table::DB_KEYSPACE_HITS_TOTAL, |db| db.activity.hits),
        (table::DB_KEYSPACE_MISSES_TOTAL, |db| db.activity.misses),
    ];
    for (metric, value) in values {
        metric.start(out);
        for db in usages {
            let label = format!("db{}", db.number);
            metric.write_series(&[&label], value(db) as f64, out);
        }
    }
}

fn cluster_databases(databases: &ClusterDatabases, out: &mut Exposition) {
    let label = |db| format!("db{db}");
    table::DB_REQUESTS_TOTAL.start(out);
    for db in 0..databases.count {
        let count = databases.activity.get(db).requests;
        table::DB_REQUESTS_TOTAL.write_series(&[&label(db)], count as f64, out);
    }
    table::DB_HOME_SLOT.start(out);
    for db in 0..databases.count {
        let home = databases.homes.get(db);
        let slot = home.map_or(-1.0, |slot| slot.index() as f64);
        table::DB_HOME_SLOT.write_series(&[&label(db)], slot, out);
    }
}

fn commands(commands: &[CommandStat], out: &mut Exposition) {
    type Value = fn(&CommandStat) -> f64;
    let values: [(&str, &str, Value); 4] = [
        ("redis_commands_total", "Calls.", |stats| stats.calls as f64),
        (
            "redis_commands_duration_seconds_total",
            "Total execution time by command.",
            |stats| stats.micros as f64 / 1e6,
        ),
        (
            "redis_commands_rejected_calls_total",
            "Calls rejected before execution.",
            |stats| stats.rejected as f64,
        ),
        (
            "redis_commands_failed_calls_total",
            "Calls that returned an error.",
            |stats| stats.failed as f64,
        ),
    ];
    for (name, help, value) in values {
        if !commands.is_empty() {
            out.family(name, Kind::Counter, help);
        }
        for stats in commands {
            out.series(name, &[("cmd", stats.name)], value(stats));
        }
    }
}

/// Writes the latency summary. In OpenMetrics its quantiles, sums and counts are separate families.
fn percentiles(latencies: &[Latency], out: &mut Exposition) {
    const NAME: &str = "redis_latency_percentiles_usec";
    const HELP: &str = "Command latency percentiles in microseconds.";
    if latencies.is_empty() {
        return;
    }
    out.family(NAME, Kind::Summary, HELP);
    for latency in latencies {
        for (percentile, micros) in &latency.percentiles {
            let quantile = percentile.to_string();
            let labels = [("cmd", latency.name), ("quantile", &quantile)];
            out.series(NAME, &labels, *micros);
        }
    }
    let (sum, count) = (format!("{NAME}_sum"), format!("{NAME}_count"));
    for (name, value) in [(sum, 1), (count, 0)] {
        if out.splits_summaries() {
            out.family(
                &name,
                Kind::Gauge,
                "Sum or count of redis_latency_percentiles_usec.",
            );
        }
        for latency in latencies {
            let (calls, micros) = latency.total;
            let value = [calls, micros][value];
            out.series(&name, &[("cmd", latency.name)], value as f64);
        }
    }
}

fn histograms(latencies: &[Latency], out: &mut Exposition) {
    const NAME: &str = "redis_commands_latencies_usec";
    if latencies.is_empty() {
        return;
    }
    out.family(NAME, Kind::Histogram, "Command latency in microseconds.");
    let [bucket, sum, count] = ["bucket", "sum", "count"].map(|part| format!("{NAME}_{part}"));
    for latency in latencies {
        let (name, calls) = (latency.name, latency.distribution.calls as f64);
        for (limit, calls) in &latency.distribution.steps {
            let limit = out.bucket_bound(*limit);
            out.series(&bucket, &[("cmd", name), ("le", &limit)], *calls as f64);
        }
        out.series(&bucket, &[("cmd", name), ("le", "+Inf")], calls);
        out.series(&sum, &[("cmd", name)], latency.total.1 as f64);
        out.series(&count, &[("cmd", name)], calls);
    }
}

/// Writes the metrics from SLOWLOG and LATENCY LATEST.
fn slowlog(thread_report: &CommandThreadReport, out: &mut Exposition) {
    let last = thread_report.slow.newest.first();
    for (name, help, value) in [
        (
            "redis_slowlog_length",
            "Number of entries in the slow log.",
            thread_report.slow.len as f64,
        ),
        (
            "redis_slowlog_last_id",
            "ID of the latest slow log entry.",
            last.map_or(0.0, |entry| entry.id as f64),
        ),
        (
            "redis_last_slow_execution_duration_seconds",
            "Duration of the latest slow command.",
            last.map_or(0.0, |entry| entry.value as f64 / 1e6),
        ),
    ] {
        out.single(name, Kind::Gauge, help, value);
    }
    let events = &thread_report.events.0;
    if events.is_empty() {
        return;
    }
    let name = "redis_latency_spike_last";
    out.family(
        name,
        Kind::Gauge,
        "Time of the latest latency spike in Unix seconds.",
    );
    for event in events {
        out.series(name, &[("event_name", event.name)], event.time_s as f64);
    }
    let name = "redis_latency_spike_duration_seconds";
    out.family(name, Kind::Gauge, "Duration of the latest latency spike.");
    for event in events {
        let seconds = event.took_ms as f64 / 1000.0;
        out.series(name, &[("event_name", event.name)], seconds);
    }
}
