//! Atomic slot migration and CLUSTER LAYOUT. Issue numbers refer to the trackers of the named servers.
//!
//! ```text
//!   code.rs           function libraries and scripts on nodes that take over
//!   commands.rs       the commands of Redis, Valkey and Garnet, and their errors
//!   crashes.rs        saved keys stay on disk while slots move and nodes are replaced
//!   data.rs           what arrives on the target, and what stays hidden
//!   fixture.rs        two shards, and migrations that are held partway
//!   interruptions.rs  cancellation, failover, FLUSHALL and a full target
//!   layout.rs         CLUSTER LAYOUT
//!   streams.rs        consumer groups in a migration and in an AOF without a preamble
//!   tools.rs          redis-cli, valkey-cli, and short runs of `reshape` and `migration-faults`
//!   traffic.rs        what clients see during a migration
//! ```
//!
//! A proxy holds a migration in its snapshot or its final pause while the test acts. redis-cli 8.8 reshards key by key;
//! set `ALMANDINE_PEER_REDIS810` to test atomic resharding with the redis-cli in that server's directory.

mod code;
mod commands;
mod crashes;
mod data;
mod fixture;
mod interruptions;
mod layout;
mod streams;
mod tools;
mod traffic;
