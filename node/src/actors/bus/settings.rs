//! The identity, timeouts and limits of the bus.

use std::net::IpAddr;
use std::time::Duration;

use almandine_cluster::duplicates::ProcessId;
use almandine_cluster::version::ClusterVersion;

use super::access::Access;
use super::admission;
use super::codec::{ClusterId, NodeId};
use crate::actors::handshake::Handshakes;

/// The configuration of a `BusActor`.
#[derive(Debug, Clone)]
pub struct BusSettings {
    /// The initial node ID.
    pub node: NodeId,
    /// Distinguishes this process from others with the same node ID.
    pub process: ProcessId,
    /// The cluster version that this node announces.
    pub version: ClusterVersion,
    /// The initial cluster ID.
    pub cluster: ClusterId,
    /// The initial rules for authenticating peers.
    pub access: Access,
    /// Performs TLS handshakes; `None` disables TLS.
    pub handshakes: Option<Handshakes>,
    /// The source address for outbound connections. If `None`, a suitable one of `listen_ips` is used.
    pub source: Option<IpAddr>,
    /// The listening addresses, excluding wildcards. Peers take a connection's source address as this node's address.
    pub listen_ips: Vec<IpAddr>,
    /// The time limit for a peer to identify itself.
    pub handshake_timeout: Duration,
    /// A link that receives nothing for this long is closed. Keepalives are sent after a quarter of it.
    pub idle_timeout: Duration,
    /// The maximum number of frames queued on a link.
    pub queue_capacity: usize,
}

impl BusSettings {
    /// Creates settings with the default timeouts and limits.
    pub fn new(node: NodeId, cluster: ClusterId, secret: Vec<u8>) -> Self {
        BusSettings {
            node,
            process: admission::new_process_id(),
            version: ClusterVersion::SUPPORTED,
            cluster,
            access: Access {
                secret,
                ..Access::default()
            },
            handshakes: None,
            source: None,
            listen_ips: Vec::new(),
            handshake_timeout: Duration::from_secs(2),
            idle_timeout: Duration::from_secs(4),
            queue_capacity: 1024,
        }
    }

    /// Returns the source address for dialling `to`, or `None` to let the OS choose.
    pub(super) fn source_for(&self, to: IpAddr) -> Option<IpAddr> {
        let reaches = |from: &&IpAddr| {
            (from.is_ipv4(), from.is_loopback()) == (to.is_ipv4(), to.is_loopback())
        };
        self.source
            .or(self.listen_ips.iter().find(reaches).copied())
    }
}
