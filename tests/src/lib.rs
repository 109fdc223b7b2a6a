//! Almandine's process harness, transcript tests, differential tests and benchmarks.
//!
//! ```text
//!   resp.rs          a RESP client that exposes the raw bytes
//!   authority.rs     a test certificate authority and a TLS client
//!   process/         child processes: Almandine, Redis, Valkey and their tools
//!   bench/           benchmarks of Almandine against Redis and Valkey
//!   transcript/      requests and expected replies, stored as text files
//!   differential/    sends random commands to Almandine and a reference server, and compares them
//!   kills/           kills a node under load and checks that acknowledged writes survive
//!   resync_faults.rs interrupts full resyncs and checks the replica's data
//!   pods/            emulates Kubernetes for the Helm chart, using network namespaces
//!   pressure/        repeated disk-full and out-of-memory conditions
//!   cluster/         starts, kills, freezes and queries a cluster of real nodes
//!   failovers/       planned and unplanned failovers under load, checked for lost writes
//!   maintenance/     restarts, adds and replaces nodes under load
//!   scaling/         slot migrations, layout changes and upgrades under load
//!   verification/    compares replicas with their primaries under load and faults
//!   tier/            every long operation on more data than memory
//!   clients/         runs client libraries through failovers and slot migrations
//!   crash_images/    the metadata store on a disk that loses unsynced writes
//!   golden/          the archives with the data directories and bus messages of earlier releases
//!   contents/        comparable dumps of servers and RDB files
//!   corpus.rs        seed inputs for the fuzzers
//!   exposition.rs    a strict parser for the Prometheus text format
//!   scrapes.rs       the effect of metrics scrapes on write latency
//!   load.rs          background load for tests
//!   flags.rs         command-line flags of the benchmarks
//!   facts.rs         command metadata as reported by a server
//!   repository.rs    where the sources and the manual are
//!   sys/             system calls that the standard library does not offer
//! ```

pub mod authority;
pub mod bench;
pub mod clients;
pub mod cluster;
pub mod contents;
pub mod corpus;
pub mod crash_images;
pub mod differential;
pub mod exposition;
pub mod facts;
pub mod failovers;
pub mod flags;
pub mod golden;
pub mod kills;
pub mod load;
pub mod maintenance;
pub mod pods;
pub mod pressure;
pub mod process;
pub mod repository;
pub mod resp;
pub mod resync_faults;
pub mod scaling;
pub mod scrapes;
mod seed;
pub mod sys;
pub mod tier;
pub mod transcript;
pub mod verification;

pub use seed::seed;

/// The directory of this package, which contains `data` and `transcripts`.
pub const DIR: &str = env!("CARGO_MANIFEST_DIR");
