//! An operator's permission to replace this node's data with that of one server, once.
//!
//! It is deliberately neither persisted nor replicated: after a restart or a failover, the server at that address may
//! no longer have the data that the operator meant.

use std::sync::Mutex;

use super::{Upstream, lock};

/// The address that REPLICAOF or FAILOVER has named, until the node has synced or takes another role.
#[derive(Debug, Default)]
pub struct Consent(Mutex<Option<(String, u16)>>);

impl Consent {
    pub(crate) fn give(&self, host: &str, port: u16) {
        *lock(&self.0) = Some((host.to_owned(), port));
    }

    pub fn covers(&self, upstream: &Upstream) -> bool {
        lock(&self.0)
            .as_ref()
            .is_some_and(|(host, port)| upstream.is_at(host, *port))
    }

    pub fn clear(&self) {
        *lock(&self.0) = None;
    }
}
