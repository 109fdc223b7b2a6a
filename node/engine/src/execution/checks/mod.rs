//! Decides whether a request, or a write of the node itself, runs now, waits or fails.

pub(super) mod admission;
pub(super) mod authorizer;
pub(super) mod busy_keys;
pub(super) mod consistency;
pub(super) mod cross_protocol;
pub(super) mod memory_checks;
pub(super) mod missing_data;
mod missing_nodes;
pub(super) mod own_writes;
pub(super) mod recent_writes;
pub(super) mod request_flags;
pub(super) mod routing;
