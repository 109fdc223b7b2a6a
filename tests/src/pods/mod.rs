//! Emulates Kubernetes for the manifests in `deploy/kubernetes`. Each pod is a node in a separate network namespace,
//! with the manifest's command, environment, DNS names and probes.
//!
//! ```text
//!   manifest.rs ──▶ stateful_set.rs   starts, stops and probes pods
//!                     ├── network.rs  a new address for each pod instance
//!                     └── dns.rs      resolves pod names
//!   haproxy.rs      HAProxy in front of the current primary
//!   scenario.rs     replaces pods one by one, then all at once, while writer.rs writes
//! ```

mod dns;
mod haproxy;
mod manifest;
mod network;
mod scenario;
mod stateful_set;
mod writer;

pub use manifest::{Manifest, deploy_dir};
pub use scenario::{Plan, Report, run_plan};
