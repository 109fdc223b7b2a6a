//! The metrics that are specific to Almandine. `/metrics` and the tables in `docs/reference/monitoring.md` are both
//! generated from these entries, whose fields are those of [`Metric`]. `labels` and `details` are optional.
//!
//! A number that is also an INFO field of the same name is a [`Figure`](almandine_engine::report::fields::Figure)
//! instead, and is defined with its report.

use super::entry::{Metric, metrics};
use super::exposition::Kind::{Counter, Gauge};

metrics! {
    BUILD_INFO {
        name: "almandine_build_info",
        kind: Gauge,
        labels: ["version"],
        help: "Version of the running server.",
    }

    GROUP_INFO {
        name: "almandine_group_info",
        kind: Gauge,
        labels: ["group"],
        help: "The replication group of the node.",
    }

    REPORT_AGE_SECONDS {
        name: "almandine_report_age_seconds",
        kind: Gauge,
        help: "Age of the metrics collected on the command thread.",
    }

    JOURNAL_OFFSET_BYTES {
        name: "almandine_journal_offset_bytes",
        kind: Gauge,
        labels: ["reached"],
        help: "Journal offset reached by each stage.",
        details: "The stages are `appended` in memory, `written` to the AOF, `synced` by fsync, `confirmed` by \
            the required replicas, and `safe` to acknowledge.",
    }

    WRITES_REFUSED {
        name: "almandine_writes_refused",
        kind: Gauge,
        help: "Whether writes are refused because files cannot be written.",
    }

    ACK_DURABLE {
        name: "almandine_ack_durable",
        kind: Gauge,
        help: "Whether writes are acknowledged only after all in-sync replicas have them.",
    }

    INSYNC_REPLICAS {
        name: "almandine_insync_replicas",
        kind: Gauge,
        help: "Number of replicas that have every acknowledged write.",
    }

    DEFECTS {
        name: "almandine_defects",
        kind: Gauge,
        labels: ["kind"],
        help: "[Defects](../guides/runbooks/defects.md) that would spoil the next failover, by kind.",
    }

    CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS {
        name: "almandine_certificate_expiry_timestamp_seconds",
        kind: Gauge,
        help: "When the first of the node's TLS certificates expires; 0 without TLS.",
    }

    ACTING_PRIMARY {
        name: "almandine_acting_primary",
        kind: Gauge,
        labels: ["shard"],
        help: "Whether this node serves its shard as the primary.",
    }

    HAS_LEASE {
        name: "almandine_has_lease",
        kind: Gauge,
        help: "Whether the node may act as primary if it has that role.",
    }

    MAY_LEAD {
        name: "almandine_may_lead",
        kind: Gauge,
        help: "Another name for almandine_has_lease.",
    }

    FAILOVERS_TOTAL {
        name: "almandine_failovers_total",
        kind: Counter,
        labels: ["cause"],
        help: "Failovers observed by this node, by cause.",
        details: "The causes are `automatic`, `planned`, `shutdown`, `forced` and `takeover`.",
    }

    LAST_FAILOVER_TIMESTAMP_SECONDS {
        name: "almandine_last_failover_timestamp_seconds",
        kind: Gauge,
        help: "Time of the last failover in this node's shard, in Unix seconds.",
    }

    LAST_FAILOVER_DURATION_SECONDS {
        name: "almandine_last_failover_duration_seconds",
        kind: Gauge,
        help: "Duration of the last failover in this node's shard.",
    }

    REPLICA_LAG_BYTES {
        name: "almandine_replica_lag_bytes",
        kind: Gauge,
        labels: ["node", "address"],
        help: "Replication lag of each replica in this node's shard.",
    }

    REPLICA_LAG_SECONDS {
        name: "almandine_replica_lag_seconds",
        kind: Gauge,
        help: "Age of the oldest write that this replica, or a replica of this standalone primary, lacks.",
    }

    REPLICA_MISMATCH {
        name: "almandine_replica_mismatch",
        kind: Gauge,
        help: "Whether this replica is known to [differ from its \
            primary](../explanations/replication.md#verification), or has \
            [healed](persistence.md#healing) and is not dismissed.",
    }

    LAST_BACKUP_TIMESTAMP_SECONDS {
        name: "almandine_last_backup_timestamp_seconds",
        kind: Gauge,
        help: "When a [backup](../guides/backup.md#schedule-backups) was last completed; 0 if not since startup.",
    }

    LAST_RECORDING_TIMESTAMP_SECONDS {
        name: "almandine_last_recording_timestamp_seconds",
        kind: Gauge,
        help: "When a continuous backup was last up to date; 0 if not since startup.",
    }

    DISK_TOTAL_BYTES {
        name: "almandine_disk_total_bytes",
        kind: Gauge,
        help: "Size of the volume of dir.",
    }

    DISK_FREE_BYTES {
        name: "almandine_disk_free_bytes",
        kind: Gauge,
        help: "Free space on the volume of dir.",
    }

    DISK_NEEDED_BYTES {
        name: "almandine_disk_needed_bytes",
        kind: Gauge,
        help: "Free space that the next AOF rewrite, snapshot or full resync needs.",
    }

    DISK_SHORTFALL_BYTES {
        name: "almandine_disk_shortfall_bytes",
        kind: Gauge,
        help: "Space to add so that the needed bytes fit [with a reserve](../guides/runbooks/disk-full.md); \
            0 if there is enough.",
    }

    CGROUP_MEMORY_LIMIT_BYTES {
        name: "almandine_cgroup_memory_limit_bytes",
        kind: Gauge,
        help: "Memory limit of the container; 0 if there is none.",
        details: "It is the lowest limit of the node's cgroup and its parents, including `memory.high`, and \
            follows a change within a second.",
    }

    MEMORY_SHORT {
        name: "almandine_memory_short",
        kind: Gauge,
        help: "Whether the node has used 90 % of maxmemory, and can neither evict nor spill.",
    }

    SETTINGS_DIFFERING_NODES {
        name: "almandine_settings_differing_nodes",
        kind: Gauge,
        help: "Nodes whose [users or function libraries differ](configuration.md#find-nodes-that-differ) \
            from this node's.",
    }

    SETTINGS_UNAPPLIED {
        name: "almandine_settings_unapplied",
        kind: Gauge,
        help: "Cluster-wide settings that this node has failed to apply.",
    }

    MEMBER_REACHABLE {
        name: "almandine_member_reachable",
        kind: Gauge,
        labels: ["node", "address"],
        help: "Whether a cluster member is reachable from this node.",
    }

    MEMBERS_MISSING {
        name: "almandine_members_missing",
        kind: Gauge,
        help: "Members that the group has removed because they stayed down, and that no node has replaced.",
    }

    QUORUM_REACHABLE {
        name: "almandine_quorum_reachable",
        kind: Gauge,
        help: "Whether this node reaches a majority of the voters.",
    }

    SHARD_SERVING {
        name: "almandine_shard_serving",
        kind: Gauge,
        help: "Whether this node's shard has a primary that accepts writes.",
        details: "A replica knows only whether there is a primary. Absent on witnesses, standalone replicas \
            and in shards without slots.",
    }

    DB_MEMORY_USED_BYTES {
        name: "almandine_db_memory_used_bytes",
        kind: Gauge,
        labels: ["db"],
        help: "Estimated size of the keys and values of a database.",
        details: "A scrape starts a scan that takes at most 0.5 % of a core, so the size of a large database \
            without a limit lags behind.",
    }

    DB_MEMORY_MAX_BYTES {
        name: "almandine_db_memory_max_bytes",
        kind: Gauge,
        labels: ["db"],
        help: "This node's share of the [limit of a \
            database](../guides/databases.md#give-a-database-a-policy-and-a-limit), or 0.",
    }

    DB_EVICTED_KEYS_TOTAL {
        name: "almandine_db_evicted_keys_total",
        kind: Counter,
        labels: ["db"],
        help: "Keys evicted from a database.",
    }

    DB_KEYSPACE_HITS_TOTAL {
        name: "almandine_db_keyspace_hits_total",
        kind: Counter,
        labels: ["db"],
        help: "Lookups in a database that found their key.",
    }

    DB_KEYSPACE_MISSES_TOTAL {
        name: "almandine_db_keyspace_misses_total",
        kind: Counter,
        labels: ["db"],
        help: "Lookups in a database that found no key.",
    }

    DB_REQUESTS_TOTAL {
        name: "almandine_db_requests_total",
        kind: Counter,
        labels: ["db"],
        help: "Requests by the selected database of a cluster.",
        details: "Only with [several databases or a whole one](../guides/databases.md).",
    }

    DB_HOME_SLOT {
        name: "almandine_db_home_slot",
        kind: Gauge,
        labels: ["db"],
        help: "The slot of a whole database, or -1 for a sharded one.",
    }

    SLOT_MIGRATIONS {
        name: "almandine_slot_migrations",
        kind: Gauge,
        help: "Slot migrations that are queued or running in the cluster.",
    }

    BUS_DROPPED_TOTAL {
        name: "almandine_bus_dropped_total",
        kind: Counter,
        labels: ["reason"],
        help: "Cluster bus frames and connections dropped, by reason.",
    }

    SITE_ACTIVE {
        name: "almandine_site_active",
        kind: Gauge,
        help: "1 at the active site, 0 at the standby.",
    }

    SITE_EPOCH {
        name: "almandine_site_epoch",
        kind: Gauge,
        help: "Rises with every switch and promotion.",
    }

    SITE_SWITCHING {
        name: "almandine_site_switching",
        kind: Gauge,
        help: "Whether the sites are switching roles.",
    }

    SITE_PEER_REACHABLE {
        name: "almandine_site_peer_reachable",
        kind: Gauge,
        help: "Whether this node's last poll of the other site succeeded.",
    }

    SITE_UNPAIRED_SHARDS {
        name: "almandine_site_unpaired_shards",
        kind: Gauge,
        help: "Shards of the active site that have no counterpart at the standby.",
    }

    SITE_SYNCED_SLOTS {
        name: "almandine_site_synced_slots",
        kind: Gauge,
        help: "Slots of which this standby has a complete copy.",
    }

    SITE_LAG_SECONDS {
        name: "almandine_site_lag_seconds",
        kind: Gauge,
        help: "Upper bound on the standby's lag in this primary's shard.",
    }

    SITE_LINK {
        name: "almandine_site_link",
        kind: Gauge,
        labels: ["state"],
        help: "The state of this primary's link to the other site.",
        details: "The current state has the value 1.",
    }
}
