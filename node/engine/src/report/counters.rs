//! INFO stats: counters since startup or the last CONFIG RESETSTAT.

use std::sync::atomic::{AtomicU64, Ordering};

use almandine_acl::{Accounts, Reason};
use almandine_catalog::channels::Kind;
use almandine_journal::replication;
use almandine_resources::moment::now_ms;
use almandine_storage::Db;

use super::Source;
use super::fields::{Fields, Value};
use crate::stats::meter::Batches;
use crate::stats::rates::Rates;
use crate::stats::traffic::Totals;
use crate::stats::{self};

#[derive(Debug, Clone)]
pub struct Counters {
    /// Bytes and connections.
    pub traffic: Totals,
    /// Commands executed.
    pub commands: u64,
    /// Total command execution time.
    pub commands_micros: u64,
    pub rates: Rates,
    pub replication: ReplicationCounters,
    pub keyspace: stats::Keyspace,
    /// Time for which memory has currently been over `maxmemory`.
    pub over_limit_ms: u64,
    /// Percentage of sampled keys with a TTL that have already expired.
    pub stale: f64,
    /// Keys that are never evicted (BLESS SET).
    pub blessed: u64,
    /// Connections closed for `maxmemory-clients`.
    pub evicted_clients: u64,
    /// Scripts evicted from the script cache.
    pub evicted_scripts: u64,
    /// Number of active channels, patterns and shard channels.
    pub channels: [u64; 3],
    /// CLIENT TRACKING: number of keys, (key, client) pairs and prefixes.
    pub tracked: [u64; 3],
    /// Error replies.
    pub errors: u64,
    pub denied: AclDenials,
    /// Batches of pipelined requests that the command thread has run.
    pub batches: Batches,
    /// The most threads that execute commands at once.
    pub thread_limit: u64,
    pub rounds: stats::Rounds,
}

/// ACL denials by reason.
#[derive(Debug, Clone, Copy, Default)]
pub struct AclDenials {
    /// AUTH with a wrong name or password.
    pub auth: u64,
    pub commands: u64,
    pub keys: u64,
    pub channels: u64,
    pub databases: u64,
}

/// Resync and replication traffic counters.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReplicationCounters {
    /// `sync_full`
    pub full: u64,
    /// `sync_partial_ok`
    pub partial: u64,
    /// `sync_partial_err`
    pub partial_errors: u64,
    /// Commands from the primary that returned an error.
    pub unexpected_errors: u64,
    /// Bytes received from the primary.
    pub received: u64,
    /// Bytes sent to replicas.
    pub sent: u64,
}

impl Counters {
    pub fn collect(source: &mut Source<'_>) -> Counters {
        source.stats.collect_lookups(source.dbs);
        let stale = stale_percentage(source);
        let (node, stats, registries) = (source.shared.node, &*source.stats, source.registries);
        let traffic = node.traffic.totals().since(stats.baseline.traffic);
        let over_limit_since = stats.keyspace.over_limit_since_ms;
        let pubsub = registries.pubsub.borrow();
        let (keys, items, prefixes) = registries.tracking.counts();
        Counters {
            traffic,
            commands: stats.commands.calls(),
            commands_micros: stats.commands.micros(),
            rates: stats.rates.clone(),
            replication: ReplicationCounters::read(&node.replication.counters),
            keyspace: stats.keyspace,
            over_limit_ms: over_limit_since
                .map_or(0, |since| u64::try_from(source.now_ms - since).unwrap_or(0)),
            stale,
            blessed: source.dbs.iter().map(Db::no_evict_count).sum::<usize>() as u64,
            evicted_clients: stats.evicted_clients,
            evicted_scripts: source.scripting.scripts.evicted(),
            channels: [
                pubsub.active(Kind::Channel).count(),
                pubsub.pattern_count(),
                pubsub.active(Kind::Shard).count(),
            ]
            .map(|count| count as u64),
            tracked: [keys, items, prefixes].map(|count| count as u64),
            errors: stats.errors.total() + traffic.protocol_errors,
            denied: AclDenials::read(&node.accounts),
            batches: stats.meter.batches,
            thread_limit: source.shared.params.shard_limit() as u64,
            rounds: stats.rounds,
        }
    }

    /// Writes the INFO fields.
    pub fn fields(&self, out: &mut dyn Fields) {
        self.rates(out);
        self.keys(out);
        let [channels, patterns, shard_channels] = self.channels;
        out.numbers(&[
            ("pubsub_channels", channels),
            ("pubsub_patterns", patterns),
            ("pubsubshard_channels", shard_channels),
        ]);
        defragmentation(&self.keyspace.compaction, out);
        self.replies(out);
        // A command thread has no event loop, so one batch is reported as one cycle.
        out.numbers(&[
            ("eventloop_cycles", self.batches.count),
            ("eventloop_duration_sum", self.batches.micros()),
            ("eventloop_duration_cmd_sum", self.commands_micros),
            (
                "instantaneous_eventloop_cycles_per_sec",
                self.rates.batches(),
            ),
            (
                "instantaneous_eventloop_duration_usec",
                self.rates.micros_per_batch(),
            ),
        ]);
        let rounds = self.rounds;
        out.numbers(&[
            ("command_threads", self.thread_limit),
            ("shards", self.thread_limit),
            ("rounds", rounds.count),
            ("round_batches", rounds.batches),
            ("round_commands", rounds.commands),
            ("round_usec", rounds.elapsed.as_micros() as u64),
            ("round_busy_usec", rounds.busy.as_micros() as u64),
        ]);
    }

    fn rates(&self, out: &mut dyn Fields) {
        let (traffic, rates, replication) = (&self.traffic, &self.rates, &self.replication);
        out.numbers(&[
            ("total_connections_received", traffic.accepted),
            ("total_commands_processed", self.commands),
            ("instantaneous_ops_per_sec", rates.commands()),
            ("total_net_input_bytes", traffic.bytes_in),
            ("total_net_output_bytes", traffic.bytes_out),
            ("total_net_repl_input_bytes", replication.received),
            ("total_net_repl_output_bytes", replication.sent),
        ]);
        for (name, rate) in [
            ("instantaneous_input_kbps", rates.kilobytes_in()),
            ("instantaneous_output_kbps", rates.kilobytes_out()),
            ("instantaneous_input_repl_kbps", 0.0),
            ("instantaneous_output_repl_kbps", 0.0),
        ] {
            out.field(name, Value::Ratio(rate));
        }
        out.numbers(&[
            ("rejected_connections", traffic.refused),
            ("sync_full", replication.full),
            ("sync_partial_ok", replication.partial),
            ("sync_partial_err", replication.partial_errors),
        ]);
    }

    fn keys(&self, out: &mut dyn Fields) {
        let keyspace = &self.keyspace;
        out.numbers(&[
            ("expired_subkeys", keyspace.expired_fields),
            ("expired_subkeys_active", keyspace.expired_fields_active),
            ("expired_keys", keyspace.expired),
        ]);
        out.field("expired_stale_perc", Value::Ratio(self.stale));
        out.numbers(&[
            (
                "expired_time_cap_reached_count",
                keyspace.expiry_time_cap_reached,
            ),
            (
                "expire_cycle_cpu_milliseconds",
                u64::try_from(keyspace.expiry_time.as_millis()).unwrap_or(u64::MAX),
            ),
            ("blessed_keys", self.blessed),
            ("evicted_keys", keyspace.evicted),
            ("evicted_clients", self.evicted_clients),
            ("evicted_scripts", self.evicted_scripts),
            (
                "total_eviction_exceeded_time",
                keyspace.over_limit_ms + self.over_limit_ms,
            ),
            ("current_eviction_exceeded_time", self.over_limit_ms),
            ("keyspace_hits", keyspace.hits),
            ("keyspace_misses", keyspace.misses),
        ]);
    }

    fn replies(&self, out: &mut dyn Fields) {
        let traffic = &self.traffic;
        let [keys, items, prefixes] = self.tracked;
        out.numbers(&[
            ("tracking_total_keys", keys),
            ("tracking_total_items", items),
            ("tracking_total_prefixes", prefixes),
            (
                "unexpected_error_replies",
                self.replication.unexpected_errors,
            ),
            ("total_error_replies", self.errors),
            ("dump_payload_sanitizations", 0),
            ("total_reads_processed", traffic.reads),
            ("total_writes_processed", traffic.writes),
            ("io_threaded_reads_processed", traffic.threaded_reads),
            ("io_threaded_writes_processed", traffic.threaded_writes),
            (
                "client_query_buffer_limit_disconnections",
                traffic.query_limit,
            ),
            (
                "client_output_buffer_limit_disconnections",
                traffic.output_limit,
            ),
            ("reply_buffer_shrinks", 0),
            ("reply_buffer_expands", 0),
            ("acl_access_denied_auth", self.denied.auth),
            ("acl_access_denied_cmd", self.denied.commands),
            ("acl_access_denied_key", self.denied.keys),
            ("acl_access_denied_channel", self.denied.channels),
            ("acl_access_denied_db", self.denied.databases),
        ]);
    }
}

impl ReplicationCounters {
    fn read(counters: &replication::Counters) -> ReplicationCounters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ReplicationCounters {
            full: read(&counters.full),
            partial: read(&counters.partial),
            partial_errors: read(&counters.partial_errors),
            unexpected_errors: read(&counters.unexpected_errors),
            received: read(&counters.received),
            sent: read(&counters.sent),
        }
    }
}

impl AclDenials {
    fn read(accounts: &Accounts) -> AclDenials {
        AclDenials {
            auth: accounts.auth_failures(),
            commands: accounts.denied(Reason::Command),
            keys: accounts.denied(Reason::Key),
            channels: accounts.denied(Reason::Channel),
            databases: accounts.denied(Reason::Database),
        }
    }
}

/// Estimates the percentage of keys with a TTL that have expired but are not deleted yet.
fn stale_percentage(source: &mut Source<'_>) -> f64 {
    let (mut expired, mut seen) = (0u32, 0u32);
    for db in source.dbs.iter() {
        for at in db.sampler().expiry_times(source.rng, 16) {
            expired += u32::from(at <= source.now_ms);
            seen += 1;
        }
    }
    f64::from(expired) * 100.0 / f64::from(seen.max(1))
}

/// Writes the fields of compaction, after zeros for mechanisms that Almandine does not have.
fn defragmentation(compaction: &stats::Compaction, out: &mut dyn Fields) {
    for name in [
        "latest_fork_usec",
        "total_forks",
        "migrate_cached_sockets",
        "slave_expires_tracked_keys",
    ] {
        out.number(name, 0);
    }
    out.number("active_defrag_hits", compaction.moved);
    out.number("active_defrag_misses", compaction.kept);
    out.number("active_defrag_key_hits", compaction.moved_keys);
    out.number("active_defrag_key_misses", compaction.kept_keys);
    out.number(
        "total_active_defrag_time",
        compaction.time.as_millis() as u64,
    );
    out.number(
        "current_active_defrag_time",
        compaction
            .since_ms
            .map_or(0, |since| now_ms().abs_diff(since)),
    );
}
