//! Parameters of clusters and replication groups. The section continues in `routing.rs`.

use crate::params::entry::topic;

topic! {
    "Cluster" {
        /// Name of the replication group to join: one primary and its replicas with automatic failover, which clients
        /// use like a standalone server. Given without a value, the name is `mymaster`. Empty means no group.
        replication_group: String {
            default: "",
            kind: GroupName,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Run in cluster mode, with keys partitioned across nodes by hash slot.
        cluster_enabled: bool {
            flags: ["cluster"],
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Path of the human-readable copy of the cluster state, absolute or relative to `dir`. The authoritative state
        /// is in a `.db` directory next to it. If that directory is missing, an existing Redis or Valkey file with this
        /// name is imported. If the server is called `redis-server` or `valkey-server`, removing the file resets the
        /// node.
        cluster_config_file: String {
            default: "nodes.conf",
            kind: Text::FILE_PATH,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Port of the cluster bus, used between nodes. 0 uses the client port + 10000.
        cluster_port: u16 {
            aliases: ["bus-port"],
            default: "0",
            kind: Int::new(0, 65535),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Shared secret that authenticates nodes on the cluster bus. Without it, nodes authenticate with the password.
        /// Without either, protected mode rejects nodes on other hosts, unless this is explicitly set to empty.
        cluster_secret: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Additional secret accepted from other nodes while `cluster-secret` is rotated. `*` accepts nodes without a
        /// secret; empty accepts only `cluster-secret`.
        cluster_secret_accepted: Bytes {
            default: "",
            kind: AnyBytes,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// File that overrides `cluster-secret`. Changes apply without a restart.
        cluster_secret_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// File that overrides `cluster-secret-accepted`. It may be missing, or list the old and the new value. Changes
        /// apply without a restart.
        cluster_secret_accepted_file: String {
            default: "",
            kind: Text::ANY,
            change: Startup,
            support: Works,
            successor: Rehearsed,
        }

        /// Addresses (`host:port` or `host:port@bus-port`) that a new node contacts to join, and that members use to
        /// find unreachable peers. Names are resolved on every attempt. A new replication group has no primary until
        /// all of the seeds have joined.
        cluster_seeds: Vec<String> {
            default: "",
            kind: Seeds,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Number of primaries in an automatically bootstrapped cluster. Slots are assigned once they and their
        /// replicas have joined through `cluster-seeds`. 0 leaves setup to CLUSTER commands. Has no effect on slots
        /// once any has been assigned.
        cluster_primaries: u16 {
            default: "0",
            kind: Int::new(0, 1000),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Number of replicas per primary in a cluster bootstrapped with `cluster-primaries`.
        cluster_replicas: u16 {
            default: "1",
            kind: Int::new(0, 100),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// At startup, move the existing cluster state to a backup location and start with a new node ID.
        clean_cluster_config: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Run as a witness: a Raft voter that stores no keys and is hidden from clients.
        witness: bool {
            default: "no",
            kind: YesNo,
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Number of databases in cluster mode. The highest value that a primary has had applies to the whole cluster.
        cluster_databases: usize {
            default: "1",
            kind: Int::new(1, I32).clamped(1, 4096),
            change: Startup,
            support: Works,
            successor: Free,
        }

        /// Milliseconds without heartbeats after which a node is suspected of failure. `auto` adapts between 400 and
        /// 2000, and CONFIG GET reports it as 2000.
        cluster_node_timeout: NodeTimeout {
            default: "auto",
            kind: MillisOrAuto,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Milliseconds after which a primary that is running but cannot serve requests is failed over. Never shorter
        /// than `cluster-node-timeout`. 0 disables stall detection.
        cluster_stall_timeout: u64 {
            default: "7000",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Milliseconds after which an unreachable member is removed, provided that its shard has enough nodes without
        /// it. 0 disables the timeout.
        cluster_dead_member_timeout: u64 {
            default: "300000",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Disconnect normal clients from a replica when it is promoted, so that they refresh cached roles. In cluster
        /// mode, only StackExchange.Redis clients are disconnected.
        failover_disconnect_clients: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Interval in milliseconds between cluster bus pings.
        cluster_ping_interval: u64 {
            default: "1000",
            kind: Int::new(0, I64),
            change: Live,
            support: CLUSTER,
            successor: Free,
        }

        /// Size limit for `quarantine/`, which preserves data that a resync would discard. Without one, only an operator
        /// removes files. A limit applies separately to command files and snapshots. The oldest files are removed first,
        /// but the newest of each kind is kept. 0 disables quarantine snapshots.
        quarantine_max_bytes: Option<u64> {
            default: "unlimited",
            kind: BytesOrUnlimited,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Behavior of a primary that restarts while the only other Raft voter is unreachable: `primary-survives`
        /// resumes serving its data; `consistent` waits for the other node. The default of a cache is `primary-survives`.
        two_node_policy: TwoNodePolicy {
            default: "consistent",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// When a primary acknowledges a write: `async` after applying it locally, `durable` once every in-sync replica
        /// also has it. The default of a cache is `async`. Switching from `durable` to `async` requires CONFIG SET, which
        /// applies to the whole deployment. A standalone node never waits for replicas.
        ack_mode: AckMode {
            default: "durable",
            kind: OneOf::ANY,
            change: Live,
            support: Works,
            successor: Ranked(&["async", "durable"]),
        }

        /// With `ack-mode durable`, the minimum number of in-sync nodes, including the primary, required to accept
        /// writes. `auto` is 2 in a shard that was built with three or more data nodes, and otherwise 1.
        min_insync: MinInsync {
            default: "auto",
            kind: NodesOrAuto,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// With `ack-mode durable`, the milliseconds that a replica may lag before it is removed from the in-sync set.
        /// Between regions, four round trips are added.
        isr_timeout: u64 {
            default: "1000",
            kind: Int::new(50, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// With `ack-mode durable`, the milliseconds to wait for replicas to confirm a write before replying with an
        /// UNCERTAIN error.
        ack_timeout: u64 {
            default: "5000",
            kind: Int::new(1, I64),
            change: Live,
            support: Works,
            successor: AtLeast,
        }

        /// Reject requests for all keys while any hash slot is not served.
        cluster_require_full_coverage: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Minimum number of healthy replicas that a shard must retain when one migrates to a primary without replicas.
        cluster_migration_barrier: u32 {
            default: "1",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Let replicas migrate to primaries that have lost theirs (the Raft leader's setting applies), and make a
        /// shard that loses its last slot replicate from that slot's new owner.
        cluster_allow_replica_migration: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Multiple of `cluster-node-timeout` by which a replica may be behind its primary and still be promoted
        /// automatically in async mode. 0 disables the check. The primary and the Raft leader both apply their value,
        /// so set it on every node, including witnesses.
        cluster_replica_validity_factor: u32 {
            aliases: ["cluster-slave-validity-factor"],
            default: "10",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Milliseconds for which a shard waits for a member that may have more data than those present, before it
        /// serves without that data. The time does not run while that member loads its files. 0 waits forever. Set it
        /// on every node, including witnesses. The default of a cache is 60000.
        cluster_return_timeout: u64 {
            default: "0",
            kind: Int::new(0, I64),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Region of this node. Raft voters and the copies of each shard are distributed across regions first, and
        /// timeouts follow the round trips between them. Empty means unspecified.
        region: String {
            default: "",
            kind: Text::REGION,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Region in which the primaries belong. Changing it moves them there by switchover, and CONFIG SET changes it
        /// on all nodes. Empty leaves each primary where it is.
        cluster_home_region: String {
            default: "",
            kind: Text::REGION,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Milliseconds for which a shard must be down before a replica in another region than its primary's is
        /// promoted. 0 promotes it at once. Set it on every node, including witnesses.
        cluster_region_failover_delay: u64 {
            default: "10000",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Milliseconds for which a replica in `cluster-home-region` must be healthy and in sync before the primary's
        /// role returns to it. Each further failure of that region doubles the wait. 0 turns the return off.
        cluster_region_return_delay: u64 {
            default: "60000",
            kind: Int::new(0, I32),
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Never promote this replica automatically.
        cluster_replica_no_failover: bool {
            aliases: ["cluster-slave-no-failover"],
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Rehearsed,
        }

        /// Serve reads while the cluster is down.
        cluster_allow_reads_when_down: bool {
            default: "no",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Serve sharded pub/sub while the cluster is down.
        cluster_allow_pubsubshard_when_down: bool {
            default: "yes",
            kind: YesNo,
            change: Live,
            support: Works,
            successor: Free,
        }

        /// Maximum size in bytes of a cluster bus link's send buffer. 0 means no limit.
        cluster_link_sendbuf_limit: u64 {
            default: "0",
            kind: Int::memory(),
            change: Live,
            support: CLUSTER,
            successor: Free,
        }
    }
}
