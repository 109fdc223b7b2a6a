//! Comparing replicas with their primaries.
//!
//! Verification must find a change in every type, and report none during expiry, eviction, failovers and migrations.
//! The tools `verify-churn` and `verify-scale` make longer runs.

mod healing;
mod verify;
