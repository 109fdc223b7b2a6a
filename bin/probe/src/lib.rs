//! The blocking client of the subcommands and the tests, and a write checker for the failover drill (a self-test that
//! kills nodes under load) and the integration tests.
//!
//! ```text
//!   application.rs clients of the endpoint, which must see no failover
//!   client.rs      blocking connection with pipelines, timeouts and push messages
//!   deployment.rs  queries the roles and Raft state of running nodes
//!   load.rs        runs the writers during a scenario
//!   writer.rs      workload that follows a shard's primary
//!   sequence.rs    checks numbers written to a list, a set or a stream, or by a script
//!   history.rs     write outcomes and the counter check
//!   progress.rs    state shared by the writers and the running scenario
//!   wait.rs        polling for a condition
//!   ports.rs       free port selection
//!   process.rs     launches node processes
//! ```
//! A writer sends 0, 1, 2, ... to a list, a set, a stream and (by script) a pair of keys, and increments a counter. It
//! never retries a write whose outcome is unknown. So a gap means a lost write, a repeat means a duplicate, and a
//! number in only one key of the pair means a partly applied script.

mod application;
mod client;
mod deployment;
mod history;
mod load;
mod ports;
mod process;
mod progress;
mod sequence;
mod wait;
mod writer;

pub use almandine_protocol::Value;

pub use application::{Application, Failure};
pub use client::{Client, ClientError, Layer};
pub use deployment::{Deployment, RaftStatus};
pub use history::Verification;
pub use load::{under_load, wait_for_writes};
pub use ports::{free_port, reserve_port};
pub use process::NodeProcess;
pub use progress::WriteProgress;
pub use wait::{wait_for, wait_until};
pub use writer::Writer;
