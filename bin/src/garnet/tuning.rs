//! Garnet's flags that have no meaning here, and whose absence endangers neither data nor security.

/// Returns each flag with the reason that it is ignored.
pub(super) fn ignored() -> impl Iterator<Item = (&'static str, &'static str)> {
    GROUPS
        .iter()
        .flat_map(|(reason, flags)| flags.split(' ').map(|flag| (flag, *reason)))
}

const GROUPS: &[(&str, &str)] = &[
    (
        "storage needs no tuning; see --maxmemory, --tier-dir and --tier-size",
        "page pagecount segment object-log-segment index index-max-size index-resize-freq index-resize-threshold \
         mutable-percent max-inline-key-size max-inline-value-size initial-io-record-size no-obj sg-get readcache \
         readcache-memory readcache-page readcache-pagecount use-native-allocator use-legacy-buffer-pool \
         buffer-pool-memory-budget reviv reviv-bin-record-sizes reviv-bin-record-counts reviv-fraction \
         reviv-search-next-higher-bins reviv-bin-best-fit-scan-limit reviv-in-chain-only copy-reads-to-tail \
         device-type device-io-backend device-completion-threads device-throttle-limit device-io-contexts \
         device-queue-depth device-uring-sqpoll device-uring-sqpoll-idle-ms device-aio-max-devices \
         use-native-device-linux storage-string storage-service-uri storage-managed-identity compaction-freq \
         compaction-type compaction-force-delete compaction-max-segments index-overflow-threshold \
         obj-heap-memory obj-log-memory obj-total-memory obj-memory obj-page obj-segment obj-index obj-index-max-size \
         obj-mutable-percent obj-copy-reads-to-tail obj-compaction-max-segments obj-readcache obj-readcache-page \
         obj-readcache-log-memory obj-readcache-heap-memory reviv-obj-bin-record-count",
    ),
    (
        "persistence uses Redis AOF and RDB files; see --appendonly and --save, --appendfsync and --auto-aof-rewrite-min-size",
        "checkpoint-throttle-delay aof-memory aof-page-size aof-segment-size aof-commit-freq aof-size-limit \
         aof-size-limit-enforce-frequency incsnap fast-commit fast-aof-truncate main-memory-replication \
         fast-commit-throttle aof-physical-sublog-count aof-replay-task-count aof-tail-witness-freq \
         aof-replay-drift-threshold aof-replay-drift-check-freq aof-replay-barrier-spin-us",
    ),
    (
        "the cluster uses Raft instead of gossip; see --cluster-node-timeout and --cluster-secret",
        "gossip-delay gossip-sp cluster-config-flush-frequency cluster-tls-client-target-host pmt fast-migrate \
         cluster-address parallel-migrate-task-count use-scan-ahead-migration migrate-key-send-batch-size \
         migrate-send-buffer-size migrate-pipeline-depth migrate-delete-batch-size gossip-client-swap-grace \
         failover-reset-primary-timeout",
    ),
    (
        "replication is configured as in Redis; see --repl-timeout and --repl-backlog-size",
        "on-demand-checkpoint repl-diskless-sync-full-sync-aof-threshold repl-attach-timeout repl-sync-timeout \
         replica-sync-delay aof-replay-max-lag-bytes aof-sync-max-lag-bytes \
         cluster-replication-reestablishment-timeout cluster-replica-resume-with-data \
         repl-disk-based-sync-chunk-size repl-disk-based-sync-pipeline-depth repl-disk-based-sync-write-buffers \
         repl-disk-based-sync-write-buffers-concurrently repl-enable-benchmark-timing",
    ),
    (
        "TLS is set up as in Redis: --tls-port, --tls-cert-file, --tls-key-file, --tls-ca-cert-file",
        "cert-file-name cert-password cert-subject-name cert-refresh-freq client-certificate-required \
         server-certificate-required certificate-revocation-check-mode issuer-certificate-path \
         tls-handshake-timeout",
    ),
    ("there are no custom commands", "acl-strict-custom-commands"),
    (
        "Lua scripting is always enabled; see --busy-reply-threshold",
        "lua-transaction-mode lua-memory-management-mode lua-script-memory-limit lua-script-timeout \
         lua-logging-mode",
    ),
    (
        "extensions cannot be loaded, and vector sets are always enabled",
        "extension-bin-paths extension-allow-unsigned loadmodulecs vector-set-replay-task-count \
         vector-set-quantization-task-count enable-range-index-preview",
    ),
    (
        "the number of threads is set by --threads",
        "minthreads maxthreads miniothreads maxiothreads",
    ),
    (
        "replies are bounded by --client-output-buffer-limit",
        "network-send-throttle network-send-timeout network-buffer-memory-budget",
    ),
    ("pub/sub is always enabled", "no-pubsub pubsub-pagesize"),
    (
        "active expiration is always enabled and paces itself",
        "expired-key-deletion-scan-freq expired-object-collection-freq",
    ),
    ("use the COUNT option of SCAN", "object-scan-count-limit"),
    (
        "statistics are always collected; see --latency-tracking",
        "metrics-sampling-freq latency-monitor-precision",
    ),
    (
        "the log goes to standard output or to --logfile",
        "logger-freq disable-console-logger",
    ),
    (
        "use CONFIG REWRITE to save the configuration",
        "config-export-path config-export-format use-azure-storage-for-config-export",
    ),
];
