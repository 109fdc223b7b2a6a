//! The INFO fields that redis_exporter exports unchanged, and their metric names.

use almandine_engine::report::fields::{Fields, Value};

use super::exposition::Kind::{Counter, Gauge};
use super::exposition::{Exposition, Kind};

/// Prefix of all redis_exporter metrics.
pub(super) const PREFIX: &str = "redis_";

/// INFO field, metric type and metric name without the prefix. Sorted by field.
const EXPORTED: &[(&str, Kind, &str)] = &[
    (
        "acl_access_denied_auth",
        Counter,
        "acl_access_denied_auth_total",
    ),
    (
        "acl_access_denied_channel",
        Counter,
        "acl_access_denied_channel_total",
    ),
    (
        "acl_access_denied_cmd",
        Counter,
        "acl_access_denied_cmd_total",
    ),
    (
        "acl_access_denied_key",
        Counter,
        "acl_access_denied_key_total",
    ),
    ("active_defrag_hits", Gauge, "defrag_hits"),
    ("active_defrag_key_hits", Gauge, "defrag_key_hits"),
    ("active_defrag_key_misses", Gauge, "defrag_key_misses"),
    ("active_defrag_misses", Gauge, "defrag_misses"),
    ("active_defrag_running", Gauge, "active_defrag_running"),
    ("allocator_active", Gauge, "allocator_active_bytes"),
    ("allocator_allocated", Gauge, "allocator_allocated_bytes"),
    ("allocator_frag_bytes", Gauge, "allocator_frag_bytes"),
    ("allocator_frag_ratio", Gauge, "allocator_frag_ratio"),
    ("allocator_muzzy", Gauge, "allocator_muzzy_bytes"),
    ("allocator_resident", Gauge, "allocator_resident_bytes"),
    ("allocator_rss_bytes", Gauge, "allocator_rss_bytes"),
    ("allocator_rss_ratio", Gauge, "allocator_rss_ratio"),
    ("aof_base_size", Gauge, "aof_base_size_bytes"),
    ("aof_buffer_length", Gauge, "aof_buffer_length"),
    (
        "aof_current_rewrite_time_sec",
        Gauge,
        "aof_current_rewrite_duration_sec",
    ),
    ("aof_current_size", Gauge, "aof_current_size_bytes"),
    ("aof_delayed_fsync", Gauge, "aof_delayed_fsync"),
    ("aof_enabled", Gauge, "aof_enabled"),
    (
        "aof_last_bgrewrite_status",
        Gauge,
        "aof_last_bgrewrite_status",
    ),
    ("aof_last_cow_size", Gauge, "aof_last_cow_size_bytes"),
    (
        "aof_last_rewrite_time_sec",
        Gauge,
        "aof_last_rewrite_duration_sec",
    ),
    ("aof_last_write_status", Gauge, "aof_last_write_status"),
    ("aof_pending_bio_fsync", Gauge, "aof_pending_bio_fsync"),
    ("aof_pending_rewrite", Gauge, "aof_pending_rewrite"),
    ("aof_rewrite_in_progress", Gauge, "aof_rewrite_in_progress"),
    ("aof_rewrite_scheduled", Gauge, "aof_rewrite_scheduled"),
    ("async_loading", Gauge, "async_loading"),
    ("blocked_clients", Gauge, "blocked_clients"),
    (
        "client_output_buffer_limit_disconnections",
        Counter,
        "client_output_buffer_limit_disconnections_total",
    ),
    (
        "client_query_buffer_limit_disconnections",
        Counter,
        "client_query_buffer_limit_disconnections_total",
    ),
    (
        "client_recent_max_input_buffer",
        Gauge,
        "client_recent_max_input_buffer_bytes",
    ),
    (
        "client_recent_max_output_buffer",
        Gauge,
        "client_recent_max_output_buffer_bytes",
    ),
    (
        "clients_in_timeout_table",
        Gauge,
        "clients_in_timeout_table",
    ),
    ("cluster_connections", Gauge, "cluster_connections"),
    ("configured_hz", Gauge, "configured_hz"),
    ("connected_clients", Gauge, "connected_clients"),
    ("connected_slaves", Gauge, "connected_slaves"),
    (
        "current_eviction_exceeded_time",
        Gauge,
        "current_eviction_exceeded_time_ms",
    ),
    (
        "dump_payload_sanitizations",
        Counter,
        "dump_payload_sanitizations",
    ),
    ("eventloop_cycles", Counter, "eventloop_cycles_total"),
    (
        "eventloop_duration_cmd_sum",
        Counter,
        "eventloop_duration_cmd_sum_usec_total",
    ),
    (
        "eventloop_duration_sum",
        Counter,
        "eventloop_duration_sum_usec_total",
    ),
    ("evicted_clients", Counter, "evicted_clients_total"),
    ("evicted_keys", Counter, "evicted_keys_total"),
    ("evicted_scripts", Counter, "evicted_scripts_total"),
    (
        "expire_cycle_cpu_milliseconds",
        Counter,
        "expire_cycle_cpu_time_ms_total",
    ),
    ("expired_keys", Counter, "expired_keys_total"),
    ("expired_stale_perc", Gauge, "expired_stale_percentage"),
    ("expired_subkeys", Counter, "expired_subkeys_total"),
    (
        "expired_time_cap_reached_count",
        Counter,
        "expired_time_cap_reached_total",
    ),
    ("hz", Gauge, "hz"),
    (
        "instantaneous_eventloop_cycles_per_sec",
        Gauge,
        "instantaneous_eventloop_cycles_per_sec",
    ),
    (
        "instantaneous_eventloop_duration_usec",
        Gauge,
        "instantaneous_eventloop_duration_usec",
    ),
    (
        "io_threaded_reads_processed",
        Counter,
        "io_threaded_reads_processed",
    ),
    (
        "io_threaded_writes_processed",
        Counter,
        "io_threaded_writes_processed",
    ),
    ("io_threads_active", Gauge, "io_threads_active"),
    ("keyspace_hits", Counter, "keyspace_hits_total"),
    ("keyspace_misses", Counter, "keyspace_misses_total"),
    // Almandine never forks, so the value is always 0 and needs no conversion to seconds.
    ("latest_fork_usec", Gauge, "latest_fork_seconds"),
    (
        "lazyfree_pending_objects",
        Gauge,
        "lazyfree_pending_objects",
    ),
    ("lazyfreed_objects", Gauge, "lazyfreed_objects"),
    ("loading", Gauge, "loading_dump_file"),
    ("master_repl_offset", Gauge, "master_repl_offset"),
    ("maxclients", Gauge, "max_clients"),
    ("maxmemory", Gauge, "memory_max_bytes"),
    ("mem_aof_buffer", Gauge, "mem_aof_buffer_bytes"),
    ("mem_clients_normal", Gauge, "mem_clients_normal"),
    ("mem_clients_slaves", Gauge, "mem_clients_slaves"),
    ("mem_cluster_links", Gauge, "mem_cluster_links_bytes"),
    ("mem_fragmentation_bytes", Gauge, "mem_fragmentation_bytes"),
    ("mem_fragmentation_ratio", Gauge, "mem_fragmentation_ratio"),
    (
        "mem_not_counted_for_evict",
        Gauge,
        "mem_not_counted_for_eviction_bytes",
    ),
    (
        "mem_overhead_db_hashtable_rehashing",
        Gauge,
        "mem_overhead_db_hashtable_rehashing_bytes",
    ),
    (
        "mem_replication_backlog",
        Gauge,
        "mem_replication_backlog_bytes",
    ),
    (
        "mem_total_replication_buffers",
        Gauge,
        "mem_total_replication_buffers_bytes",
    ),
    (
        "migrate_cached_sockets",
        Gauge,
        "migrate_cached_sockets_total",
    ),
    ("module_fork_in_progress", Gauge, "module_fork_in_progress"),
    (
        "module_fork_last_cow_size",
        Gauge,
        "module_fork_last_cow_size",
    ),
    (
        "number_of_cached_scripts",
        Gauge,
        "number_of_cached_scripts",
    ),
    ("number_of_functions", Gauge, "number_of_functions"),
    ("number_of_libraries", Gauge, "number_of_libraries"),
    ("process_id", Gauge, "process_id"),
    ("pubsub_channels", Gauge, "pubsub_channels"),
    ("pubsub_clients", Gauge, "pubsub_clients"),
    ("pubsub_patterns", Gauge, "pubsub_patterns"),
    ("pubsubshard_channels", Gauge, "pubsubshard_channels"),
    ("rdb_bgsave_in_progress", Gauge, "rdb_bgsave_in_progress"),
    (
        "rdb_changes_since_last_save",
        Gauge,
        "rdb_changes_since_last_save",
    ),
    (
        "rdb_current_bgsave_time_sec",
        Gauge,
        "rdb_current_bgsave_duration_sec",
    ),
    ("rdb_last_bgsave_status", Gauge, "rdb_last_bgsave_status"),
    (
        "rdb_last_bgsave_time_sec",
        Gauge,
        "rdb_last_bgsave_duration_sec",
    ),
    ("rdb_last_cow_size", Gauge, "rdb_last_cow_size_bytes"),
    (
        "rdb_last_load_keys_expired",
        Gauge,
        "rdb_last_load_expired_keys",
    ),
    (
        "rdb_last_load_keys_loaded",
        Gauge,
        "rdb_last_load_loaded_keys",
    ),
    (
        "rdb_last_save_time",
        Gauge,
        "rdb_last_save_timestamp_seconds",
    ),
    ("rdb_saves", Gauge, "rdb_saves_total"),
    (
        "rejected_connections",
        Counter,
        "rejected_connections_total",
    ),
    ("repl_backlog_active", Gauge, "repl_backlog_is_active"),
    (
        "repl_backlog_first_byte_offset",
        Gauge,
        "repl_backlog_first_byte_offset",
    ),
    ("repl_backlog_histlen", Gauge, "repl_backlog_history_bytes"),
    ("repl_backlog_size", Gauge, "replication_backlog_bytes"),
    (
        "reply_buffer_expands",
        Counter,
        "reply_buffer_expands_total",
    ),
    (
        "reply_buffer_shrinks",
        Counter,
        "reply_buffer_shrinks_total",
    ),
    ("second_repl_offset", Gauge, "second_repl_offset"),
    (
        "slave_expires_tracked_keys",
        Gauge,
        "slave_expires_tracked_keys",
    ),
    ("slave_priority", Gauge, "slave_priority"),
    ("sync_full", Gauge, "replica_resyncs_full"),
    ("sync_partial_err", Gauge, "replica_partial_resync_denied"),
    ("sync_partial_ok", Gauge, "replica_partial_resync_accepted"),
    ("total_blocking_keys", Gauge, "total_blocking_keys"),
    (
        "total_blocking_keys_on_nokey",
        Gauge,
        "total_blocking_keys_on_nokey",
    ),
    (
        "total_commands_processed",
        Counter,
        "commands_processed_total",
    ),
    (
        "total_connections_received",
        Counter,
        "connections_received_total",
    ),
    ("total_error_replies", Counter, "total_error_replies"),
    (
        "total_eviction_exceeded_time",
        Counter,
        "eviction_exceeded_time_ms_total",
    ),
    ("total_net_input_bytes", Counter, "net_input_bytes_total"),
    ("total_net_output_bytes", Counter, "net_output_bytes_total"),
    (
        "total_net_repl_input_bytes",
        Counter,
        "net_repl_input_bytes_total",
    ),
    (
        "total_net_repl_output_bytes",
        Counter,
        "net_repl_output_bytes_total",
    ),
    ("total_reads_processed", Counter, "total_reads_processed"),
    ("total_system_memory", Gauge, "total_system_memory_bytes"),
    ("total_watched_keys", Gauge, "total_watched_keys"),
    ("total_writes_processed", Counter, "total_writes_processed"),
    ("tracking_clients", Gauge, "tracking_clients"),
    ("tracking_total_items", Gauge, "tracking_total_items"),
    ("tracking_total_keys", Gauge, "tracking_total_keys"),
    ("tracking_total_prefixes", Gauge, "tracking_total_prefixes"),
    (
        "unexpected_error_replies",
        Counter,
        "unexpected_error_replies",
    ),
    ("uptime_in_seconds", Gauge, "uptime_in_seconds"),
    ("used_cpu_sys", Counter, "cpu_sys_seconds_total"),
    (
        "used_cpu_sys_children",
        Counter,
        "cpu_sys_children_seconds_total",
    ),
    (
        "used_cpu_sys_main_thread",
        Counter,
        "cpu_sys_main_thread_seconds_total",
    ),
    ("used_cpu_user", Counter, "cpu_user_seconds_total"),
    (
        "used_cpu_user_children",
        Counter,
        "cpu_user_children_seconds_total",
    ),
    (
        "used_cpu_user_main_thread",
        Counter,
        "cpu_user_main_thread_seconds_total",
    ),
    ("used_memory", Gauge, "memory_used_bytes"),
    ("used_memory_dataset", Gauge, "memory_used_dataset_bytes"),
    (
        "used_memory_functions",
        Gauge,
        "memory_used_functions_bytes",
    ),
    ("used_memory_lua", Gauge, "memory_used_lua_bytes"),
    ("used_memory_overhead", Gauge, "memory_used_overhead_bytes"),
    ("used_memory_peak", Gauge, "memory_used_peak_bytes"),
    ("used_memory_rss", Gauge, "memory_used_rss_bytes"),
    ("used_memory_scripts", Gauge, "memory_used_scripts_bytes"),
    (
        "used_memory_scripts_eval",
        Gauge,
        "memory_used_scripts_eval_bytes",
    ),
    ("used_memory_startup", Gauge, "memory_used_startup_bytes"),
    ("used_memory_vm_eval", Gauge, "memory_used_vm_eval_bytes"),
    (
        "used_memory_vm_functions",
        Gauge,
        "memory_used_vm_functions_bytes",
    ),
    ("used_memory_vm_total", Gauge, "memory_used_vm_total"),
    ("watching_clients", Gauge, "watching_clients"),
];

/// Fields that are not exported are left out.
impl Fields for Exposition {
    fn field(&mut self, name: &str, value: Value<'_>) {
        let Ok(at) = EXPORTED.binary_search_by_key(&name, |(field, ..)| field) else {
            return;
        };
        let Some(value) = value.as_number() else {
            return;
        };
        let (field, kind, name) = EXPORTED[at];
        let name = format!("{PREFIX}{name}");
        self.single(&name, kind, &format!("INFO field {field}."), value);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use almandine_engine::commands::testing::Fixture;

    #[test]
    fn exported_fields_are_sorted_and_exist_in_info() {
        assert!(EXPORTED.is_sorted_by_key(|(field, ..)| field));
        let names: BTreeSet<_> = EXPORTED.iter().map(|(.., name)| name).collect();
        assert_eq!(names.len(), EXPORTED.len(), "metric names are unique");
        let mut fixture = Fixture::new();
        fixture
            .node
            .persistence
            .publish_aof(Some(Default::default()));
        let info = fixture.run("info everything");
        fixture.node.replication.become_replica("h", 1, 0);
        let info = info + &fixture.run("info replication");
        let shown: BTreeSet<_> = info
            .lines()
            .filter_map(|line| line.split(':').next())
            .collect();
        let missing = EXPORTED.iter().filter(|(field, ..)| !shown.contains(field));
        assert_eq!(missing.count(), 0, "fields that INFO does not have");
    }
}
