//! Validation of the endpoint's parameters.

use super::{ParamError, Params};

impl Params {
    /// Whether the node serves the endpoint, and accepts the requests that other nodes forward.
    pub fn has_endpoint(&self) -> bool {
        self.endpoint_port != 0 || self.endpoint_tls_port != 0
    }

    pub(super) fn check_endpoint(&self) -> Result<(), ParamError> {
        if self.has_endpoint() && !self.is_in_group() && !self.cluster_enabled {
            return Err(ParamError::new(
                "the endpoint needs replication-group or cluster-enabled; a group may consist of a single node",
            ));
        }
        if self.endpoint_tls_port != 0 && !self.tls_cluster {
            return Err(ParamError::new(
                "endpoint-tls-port needs tls-cluster yes, because requests are forwarded over the cluster bus",
            ));
        }
        Ok(())
    }
}
