//! Benchmarks that compare Almandine with other servers on the same host, in the same run.
//!
//! ```text
//!   load.rs         load generator: one thread, many connections, pre-encoded requests
//!   waves.rs        load generator that decodes and checks every reply
//!   case.rs         request generation and dataset loading
//!   cases.rs        the benchmarked commands and their datasets
//!   servers.rs      starts the servers and pins them to CPUs
//!   throughput.rs   requests/s and CPU time per request
//!   long_tail/      CPU time per request for every command family
//!   mixed/          a cache and a job queue
//!   unpipelined.rs  wall-clock throughput and latency without pipelining
//!   latency.rs      percentiles at a fixed rate: idle, during expiry, during table growth
//!   memory.rs       bytes per key
//!   compression.rs  bytes per key and read cost with compressed values
//!   slow.rs         slow commands and their effect on other clients
//!   files.rs        snapshots under load, startup from RDB and AOF, full resyncs
//!   report/         the manual's results: defaults, caches, latency, recovery and clusters
//!   deployment.rs   one node, or a primary with two replicas, for the manual's results
//!   endpoint.rs     the endpoint, beside a direct connection and two proxies
//!   vectors.rs      latency and recall of vector set searches
//!   tier.rs         more data than memory, beside fio
//!   zipf.rs         keys of unequal popularity
//!   noise.rs        detects interference from other processes
//!   table.rs        result tables
//! ```
//!
//! Server CPU time per request is the main metric, because it depends neither on the speed of the load generator nor on
//! other load on the host. Each round measures every server, and the tables show medians over the rounds.

mod case;
mod cases;
pub mod compression;
mod deployment;
pub mod endpoint;
pub mod files;
pub mod latency;
mod load;
pub mod long_tail;
pub mod memory;
pub mod mixed;
mod noise;
pub mod report;
mod servers;
pub mod slow;
mod table;
pub mod throughput;
pub mod tier;
pub mod unpipelined;
pub mod vectors;
mod waves;
mod zipf;

pub use case::Case;
pub use load::Transport;
pub use servers::{Pinning, ServerSet, ServerSpec};

/// An error that aborts a benchmark.
pub type Failure = Box<dyn std::error::Error>;
