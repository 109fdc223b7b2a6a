//! HTTP responses for load balancers, Prometheus and browsers, built only from [reports](almandine_engine::report).
//!
//! ```text
//!   access.rs   Host header validation and authentication
//!   health.rs   /primary  /replica  /active  /readyz ...   health checks, with a reason
//!   metrics/    /metrics                                   compatible with redis_exporter
//!   console/                                               health, events and the metrics of all nodes
//!     status.rs   /status.json                             data for the console
//!     shards.rs, usage.rs                                  its parts: the nodes by shard; load, memory and keys
//!     site.rs                                              its part about the other site
//!     diagnosis/  /diagnosis.json                          the causes of slowness, filtered for each viewer
//!   chart_samples.rs                                       the samples for the console's charts
//!   page.rs     /                                          the console: page.html, page.css and the scripts
//! ```
//!
//! Architecture invariant: this crate has no socket or thread. The HTTP actor owns those.

pub mod access;
pub mod chart_samples;
pub mod console;
pub mod health;
pub mod metrics;
pub mod page;
