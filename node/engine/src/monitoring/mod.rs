//! HTTP responses for load balancers, Prometheus and browsers, built only from [reports](crate::report).
//!
//! ```text
//!   access.rs   Host header validation and authentication
//!   health.rs   /primary  /replica  /healthz  /readyz      health checks, with a reason
//!   metrics/    /metrics                                   compatible with redis_exporter
//!   status.rs   /status.json                               data for the status page; history.rs holds recent samples
//!   page.rs     /                                          the status page: page.html, page.css, page.js
//! ```
//!
//! The HTTP actor owns the sockets.

pub mod access;
pub mod health;
pub mod history;
pub mod metrics;
pub mod page;
pub mod status;
