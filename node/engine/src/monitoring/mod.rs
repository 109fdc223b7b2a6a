//! What load balancers, Prometheus and browsers are told: texts made of [reports](crate::report), and of nothing else.
//!
//! ```text
//!   access.rs   who may ask for what: the name by which the node was called, the password
//!   health.rs   /primary  /replica  /healthz  /readyz      may this node be used, and if not, why
//!   metrics/    /metrics                                   in the names of redis_exporter
//!   status.rs   /status.json                               what the page shows; history.rs  the last minutes
//!   page.rs     /                                          the page itself: page.html, page.css, page.js
//! ```
//!
//! The sockets are an actor's.

pub mod access;
pub mod health;
pub mod history;
pub mod metrics;
pub mod page;
pub mod status;
