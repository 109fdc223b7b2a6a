//! Parameters of replicas and standby sites.

use crate::params::entry::topic;

topic! {
    "Replication" {
        /// Host and port of the primary to replicate from. Empty or `no one` starts as a primary. Not allowed in a
        /// cluster or replication group.
        replicaof: Option<(String, u16)> {
            aliases: ["slaveof"],
            default: "",
            kind: HostPort,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Password with which a replica authenticates to its primary. Empty sends no password.
        masterauth: Bytes {
            aliases: ["primaryauth"],
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// File that overrides `masterauth`. Changes apply without a restart.
        masterauth_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// ACL user that a replica authenticates as, with `masterauth`. Empty means the default user.
        masteruser: Bytes {
            aliases: ["primaryuser"],
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Let a replica serve possibly stale data while its link to the primary is down.
        replica_serve_stale_data: bool {
            aliases: ["slave-serve-stale-data"],
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Reject client writes on a replica.
        replica_read_only: bool {
            aliases: ["slave-read-only"],
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Promotion priority of this replica; lower is preferred. In a failover it only breaks ties between equally
        /// up-to-date replicas. 0 prevents automatic promotion.
        replica_priority: u32 {
            aliases: ["slave-priority"],
            default: "100",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Include this replica in the lists that Sentinel clients see.
        replica_announced: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Address that this replica reports to its primary. Empty uses the connection's source address.
        replica_announce_ip: String {
            aliases: ["slave-announce-ip"],
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Port that this replica reports to its primary. 0 uses the listening port.
        replica_announce_port: u16 {
            aliases: ["slave-announce-port"],
            default: "0",
            kind: Int::new(0, 65535),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Do not evict keys on a replica; it applies the primary's evictions instead.
        replica_ignore_maxmemory: bool {
            aliases: ["slave-ignore-maxmemory"],
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Keep applying replicated writes when a replica cannot write to disk.
        replica_ignore_disk_write_errors: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("a replica with a full disk waits for free space"),
            successor: Free,
        }

        /// Free a replica's old dataset in the background during a full resync.
        replica_lazy_flush: bool {
            aliases: ["slave-lazy-flush"],
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Inert("the old dataset is always freed in the background"),
            successor: Free,
        }

        /// Maximum bytes of the replication stream that a replica buffers during a full resync. 0 uses the replica
        /// output buffer limit.
        replica_full_sync_buffer_limit: u64 {
            default: "0",
            kind: Int::memory(),
            change: Live,
            support: Inert("the primary buffers the replication stream during a full resync"),
            successor: Free,
        }

        /// Size in bytes of the replication backlog, which lets reconnecting replicas do a partial resync.
        repl_backlog_size: u64 {
            default: "10485760",
            kind: Int::memory_from(1),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Seconds without any replica after which the replication backlog is freed. 0 keeps it indefinitely.
        repl_backlog_ttl: u64 {
            default: "3600",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum disk space in bytes for buffering one replica's full resync, or one backup that delays no other
        /// work. Applies separately to the unsent snapshot and, without an AOF, to the writes that follow it. 0
        /// disables spilling to disk.
        repl_spill_limit: u64 {
            default: "17179869184",
            kind: Int::memory_from(0),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Quarantine and resync the data of a member whose key counts differ from its primary's. With no, the replica
        /// waits for an operator and cannot be promoted meanwhile.
        replica_auto_heal: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Seconds without traffic after which a replication link is closed.
        repl_timeout: u32 {
            default: "60",
            kind: Int::new(1, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Interval in seconds at which a primary pings its replicas.
        repl_ping_replica_period: u32 {
            aliases: ["repl-ping-slave-period"],
            default: "10",
            kind: Int::new(1, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Disable `TCP_NODELAY` on replication links, trading latency for fewer packets.
        repl_disable_tcp_nodelay: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("the replication stream is already sent in batches"),
            successor: Free,
        }

        /// Stream the snapshot for a full resync without writing an RDB file first.
        repl_diskless_sync: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Inert("snapshots are always streamed to replicas"),
            successor: Free,
        }

        /// Seconds to wait for more replicas before starting a diskless full resync.
        repl_diskless_sync_delay: u32 {
            default: "5",
            kind: Int::new(0, I32),
            change: Live,
            support: Inert("a full resync never waits for more replicas"),
            successor: Free,
        }

        /// Number of waiting replicas that starts a diskless full resync early. 0 always waits for the full delay.
        repl_diskless_sync_max_replicas: u32 {
            default: "0",
            kind: Int::new(0, I32),
            change: Live,
            support: Inert("a full resync never waits for more replicas"),
            successor: Free,
        }

        /// How a replica loads a full resync. `disabled` and `on-empty-db` save and verify the snapshot before
        /// replacing existing data, and load directly if there is none. `swapdb` loads directly while keeping the old
        /// data in memory. `flush-before-load` and `flushdb` discard the old data, then load directly. They act like
        /// `disabled` on a standby's primary, and on a replica that has a complete copy of a durable shard.
        repl_diskless_load: DisklessLoad {
            default: "disabled",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Use Multipath TCP for replication links.
        repl_mptcp: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Inert("Multipath TCP is not supported"),
            successor: Free,
        }

        /// Send the snapshot for a full resync over a separate connection.
        dual_channel_replication_enabled: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("the snapshot and the replication stream share one connection"),
            successor: Free,
        }

        /// Reject writes unless at least this many replicas are within `min-replicas-max-lag`. 0 disables the check.
        min_replicas_to_write: u32 {
            aliases: ["min-slaves-to-write"],
            default: "0",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Maximum lag in seconds for a replica to count towards `min-replicas-to-write`. 0 disables the check.
        min_replicas_max_lag: u32 {
            aliases: ["min-slaves-max-lag"],
            default: "10",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Action to take when a command from the primary or the AOF fails.
        propagation_error_behavior: &'static str {
            default: "ignore",
            kind: Choice(&["ignore", "panic", "panic-on-replicas"]),
            change: Live,
            support: Inert("a replicated command that fails always closes the replication link"),
            successor: Free,
        }

        /// Compression algorithm for the replication stream.
        repl_compression: &'static str {
            default: "no",
            kind: Choice(&["no", "yes", "lz4", "zstd"]),
            change: Live,
            support: Inert("only the link to a standby site is compressed"),
            successor: Free,
        }

        /// Throttle writes while replicas lag.
        repl_throttling_enabled: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Inert("write throttling for lagging replicas is not configurable"),
            successor: Free,
        }

        /// ACL user that this node authenticates as at the other site. Empty means the default user.
        standby_user: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Password with which this node authenticates at the other site. Empty sends no password.
        standby_password: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// File that overrides `standby-password`. Changes apply without a restart.
        standby_password_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// ACL user that a standby authenticates as at the Sentinels of its source.
        standby_sentinel_user: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Password of the Sentinels through which a standby finds its source.
        standby_sentinel_password: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Connect to the TLS ports of the other site. The default is `yes` with `port 0` and a `tls-port`.
        standby_tls: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// CAs that sign the certificates of the other site. Empty trusts those of the operating system, and checks the
        /// host name.
        standby_tls_ca_cert_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Client certificate that this node presents to the other site. Empty presents none.
        standby_tls_cert_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Private key of `standby-tls-cert-file`.
        standby_tls_key_file: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }
    }
}
