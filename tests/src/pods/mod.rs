//! Emulates Kubernetes for the Helm chart. Each pod is a process in a separate network namespace, with the chart's
//! command, environment, DNS names, hooks and probes.
//!
//! ```text
//!   scenario.rs      installs, restarts and scales a release while writer.rs writes
//!   manifest.rs      renders the chart
//!   stateful_set.rs  starts and deletes the server pods, and keeps their volumes
//!   kubelet.rs       runs containers, probes and hook Jobs
//!   services.rs      forwards connections from stable addresses to pods
//!   haproxy.rs       HAProxy in front of the current primary
//!   dns.rs           a caching DNS server
//!   network.rs       a new address for each pod instance
//!   api_server.rs    a real kube-apiserver, which validates objects but runs no pods
//! ```

mod api_server;
mod dns;
mod haproxy;
mod kubelet;
mod manifest;
mod network;
mod scenario;
mod services;
mod stateful_set;
mod writer;

pub use api_server::ApiServer;
pub use manifest::{Chart, Manifest, deploy_dir};
pub use scenario::{Plan, Report, Step, run_plan};
