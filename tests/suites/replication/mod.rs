//! Replication between real processes, with Almandine, Redis and Valkey in either role.
//!
//! ```text
//!   peers.rs             with Redis and Valkey, under load and repeated disconnects
//!   databases.rs         the selected database in a replica's AOF
//!   chain.rs             chained replication
//!   interrupted_sync.rs  full resyncs that do not complete
//!   foreign.rs           scripts, functions, newer and unsupported types
//!   restarts.rs          partial resync after a restart
//!   slow.rs              lagging replicas: catch-up from the AOF, or a full resync
//!   downloads.rs         tools that read a snapshot slowly
//!   failover.rs          FAILOVER
//!   hostile.rs           a primary that sends garbage
//!   semantics.rs         WAIT, refused commands and status reporting
//!   newer_types.rs       path hashes and JSON, which the reference servers lack
//!   garnet.rs            ETags, and the TTLs of sorted set members
//!   probabilistic.rs     filters, sketches and suggestion dictionaries
//!   fixture.rs           shared waits and comparisons
//! ```

mod chain;
mod databases;
mod downloads;
mod failover;
mod fixture;
mod foreign;
mod garnet;
mod hostile;
mod interrupted_sync;
mod newer_types;
mod peers;
mod probabilistic;
mod restarts;
mod semantics;
mod slow;
