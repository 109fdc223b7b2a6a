//! The rest of the section "Cluster": mainly announced addresses and slot migrations.

use crate::params::entry::topic;

topic! {
    "Cluster" {
        /// IP address or host name advertised to clients and other nodes. Empty detects the address automatically.
        cluster_announce_ip: String {
            default: "",
            kind: Text::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Client port advertised to clients and other nodes. 0 uses `port`.
        cluster_announce_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Cluster bus port advertised to other nodes. 0 uses the port that the bus listens on.
        cluster_announce_bus_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// TLS port advertised to clients and other nodes. 0 uses `tls-port`.
        cluster_announce_tls_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Host name advertised to clients; see `cluster-preferred-endpoint-type`. If empty, a host name in
        /// `cluster-announce-ip` is used.
        cluster_announce_hostname: String {
            default: "",
            kind: Text::HOSTNAME,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Human-readable node name for logs.
        cluster_announce_human_nodename: String {
            default: "",
            kind: Text::NODE_NAME,
            change: Live,
            support: CLUSTER,
            successor: Free,
        }

        /// IPv4 address advertised to clients only.
        cluster_announce_client_ipv4: String {
            default: "",
            kind: Text::IPV4,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// IPv6 address advertised to clients only.
        cluster_announce_client_ipv6: String {
            default: "",
            kind: Text::IPV6,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Port advertised to clients only. 0 means no override.
        cluster_announce_client_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// TLS port advertised to clients only. 0 means no override.
        cluster_announce_client_tls_port: u16 {
            default: "0",
            kind: Int::new(0, 65535),
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Report a defect if this node cannot reach itself at an address that clients are given.
        cluster_check_client_address: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Kind of node address used in redirects and CLUSTER SLOTS. `unknown-endpoint` makes clients reuse the host
        /// that they connected to.
        cluster_preferred_endpoint_type: PreferredEndpoint {
            default: "ip",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Percentage of commands checked for compatibility with cluster mode. 0 disables the check.
        cluster_compatibility_sample_ratio: u32 {
            default: "0",
            kind: Int::new(0, 100),
            change: Live,
            support: CLUSTER,
            successor: Free,
        }

        /// Report the execution time and the request and reply bytes of each slot in CLUSTER SLOT-STATS, excluding
        /// replication traffic. Every command is then timed individually, which lowers throughput. Any list of metrics
        /// means `yes`.
        cluster_slot_stats_enabled: bool {
            default: "no",
            kind: YesNoOr(&["cpu", "net", "mem"]),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Seconds for which a node removed with CLUSTER FORGET cannot rejoin.
        cluster_blacklist_ttl: u64 {
            default: "60",
            kind: Int::unsigned(0, I64),
            change: Live,
            support: CLUSTER,
            successor: Free,
        }

        /// Whether the cluster config file must be saved synchronously or on a best-effort basis.
        cluster_config_save_behavior: &'static str {
            default: "sync",
            kind: Choice(&["sync", "best-effort"]),
            change: Live,
            support: CLUSTER,
            successor: Free,
        }

        /// Milliseconds for which this replica tries to catch up for CLUSTER FAILOVER, while its primary pauses writes.
        /// Values above 5000 count as 5000.
        cluster_manual_failover_timeout: u64 {
            default: "5000",
            kind: Int::new(1, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum number of finished atomic slot migrations to remember.
        cluster_slot_migration_log_max_len: u64 {
            default: "1000",
            kind: Int::new(0, I64),
            change: Live,
            support: Inert("the last 128 slot migrations are remembered"),
            successor: Free,
        }

        /// Maximum replication lag in bytes at which an atomic slot migration may transfer ownership. -1 means no
        /// limit.
        slot_migration_max_failover_repl_bytes: i64 {
            default: "0",
            kind: Int::new(-1, I64),
            change: Live,
            support: CATCH_UP,
            successor: Free,
        }

        /// Maximum replication lag in bytes at which an atomic slot migration pauses writes for the handover.
        cluster_slot_migration_handoff_max_lag_bytes: u64 {
            default: "1048576",
            kind: Int::memory(),
            change: Live,
            support: CATCH_UP,
            successor: Free,
        }

        /// Maximum milliseconds for which an atomic slot migration may pause writes.
        cluster_slot_migration_write_pause_timeout: u64 {
            default: "10000",
            kind: Int::new(0, I64),
            change: Live,
            support: Inert("paused writes resume when the outcome of the slot migration is committed, never on a timer"),
            successor: Free,
        }

        /// Rank of this replica among equally up-to-date ones in a failover; lower is preferred. It is added to
        /// `replica-priority`, unless that is 0.
        cluster_replica_priority: u32 {
            default: "0",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Refuse to run the cluster bus without TLS.
        cluster_bus_port_protected_mode: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Inert("bus access is controlled by protected-mode and cluster-secret"),
            successor: Free,
        }
    }
}
