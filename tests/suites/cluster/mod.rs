//! Cluster mode with real processes, as seen by operators and clients.
//!
//! ```text
//!   addresses.rs           nodes that restart with new addresses
//!   bad_bus.rs             invalid traffic on the cluster bus
//!   bootstrap.rs           automatic cluster formation
//!   clients.rs             redis-cli -c, redis-py, ioredis, redis-benchmark; pipelines and transactions
//!   copies.rs              a second cluster or group on copies of the directories of a running one
//!   durable.rs             ack-mode durable
//!   fixture.rs             shared setups and assertions
//!   kills.rs               nodes killed during topology changes
//!   lost_slots.rs          keys of slots that change owner without a migration
//!   manual_setup.rs        building a cluster with CLUSTER commands
//!   node_states.rs         what clients are told about the health and zone of each node
//!   operators.rs           SHUTDOWN, all forms of CLUSTER FAILOVER, and how they are reported
//!   parameters.rs          parameters and options of cluster mode, compared with Redis
//!   quarantine.rs          unreplicated writes of a demoted primary
//!   redis_cli.rs           redis-cli --cluster ...
//!   redis_migration.rs     in-place migration from a Redis cluster
//!   redis_rs.rs            the redis crate
//!   scaling/               atomic slot migration and CLUSTER LAYOUT
//!   scan.rs                CLUSTERSCAN
//!   settings.rs            cluster-wide users, libraries and parameters
//!   shards.rs              commands on nodes with several command threads
//!   shards_replication.rs  replication and restarts of nodes with several command threads
//!   slot_stats.rs          CPU and network metrics of CLUSTER SLOT-STATS
//!   client_addresses.rs    `cluster-announce-client-*`
//!   takeover.rs            concurrent takeovers after the quorum is lost
//! ```
//!
//! `CLUSTER_SERVER` runs tests against another server. A test that also fails there expects too much.
//!
//! ```sh
//! CLUSTER_SERVER=$(command -v redis-server) cargo test --test suites -- --ignored cluster::redis_cli::
//! ```

mod addresses;
mod bad_bus;
mod bootstrap;
mod client_addresses;
mod clients;
mod copies;
mod durable;
mod fixture;
mod kills;
mod lost_slots;
mod manual_setup;
mod node_states;
mod operators;
mod parameters;
mod quarantine;
mod redis_cli;
mod redis_migration;
mod redis_rs;
mod scaling;
mod scan;
mod settings;
mod shards;
mod shards_replication;
mod slot_stats;
mod takeover;
