//! Validation of the Sentinel port parameters.
//!
//! A group's nodes serve the Sentinel protocol themselves, on `sentinel-port`.

use crate::params::{ParamError, Params};

impl Params {
    /// Checks that `sentinel-port` is used only in a replication group, and `sentinel-tls-only` only with TLS.
    pub(super) fn check_sentinel_port(&self) -> Result<(), ParamError> {
        if self.sentinel_tls_only && self.tls_port == 0 {
            return Err(ParamError::new("sentinel-tls-only needs tls-port"));
        }
        if self.sentinel_port == 0 || self.is_in_group() {
            return Ok(());
        }
        Err(ParamError::new(match self.cluster_enabled {
            true => {
                "sentinel-port is not supported in cluster mode; cluster clients discover primaries with CLUSTER SLOTS"
            }
            false => "sentinel-port needs replication-group; a group may consist of a single node",
        }))
    }
}
