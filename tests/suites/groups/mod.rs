//! Replication groups with real processes, as seen by operators and by clients that are unaware of the group.
//!
//! ```text
//!   bootstrap.rs         forming a group, and refusing incompatible nodes
//!   clients.rs           databases, replica reads, redirects and disconnects
//!   reads.rs             which nodes refuse reads, and which writes a read waits for
//!   switchover.rs        FAILOVER, REPLICAOF NO ONE
//!   external_primary.rs  migrating from and back to a server outside the group
//!   promotion.rs         only a node with the shard's data is promoted, or resumes after a restart
//!   restarts.rs          stops, returns and promotions keep the data; the simulator has the races
//!   restore.rs           new nodes with a backup or an empty disk
//!   resyncs.rs           restarts and failovers without a full resync; replicas that stay in sync
//!   identity.rs          another process at a member's address, or with its node ID
//!   seeded.rs            nodes that are started with cluster-seeds
//!   settings.rs          users, libraries and parameters for all nodes
//!   files.rs             incomplete files and small volumes
//!   fixture.rs           shared setups and waits
//! ```
//! Kills under load are covered by `tests/quick/failovers.rs`.

mod bootstrap;
mod clients;
mod external_primary;
mod files;
mod fixture;
mod identity;
mod promotion;
mod reads;
mod restarts;
mod restore;
mod resyncs;
mod seeded;
mod settings;
mod switchover;
