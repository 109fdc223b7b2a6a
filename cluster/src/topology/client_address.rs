//! Addresses that only clients are given, such as those of a load balancer.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use super::{Address, Topology};
use crate::id::NodeId;

/// The parameters `cluster-announce-client-*`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAddress {
    pub ipv4: Option<Ipv4Addr>,
    pub ipv6: Option<Ipv6Addr>,
    pub port: Option<NonZeroU16>,
    pub tls_port: Option<NonZeroU16>,
}

/// The protocol of a client's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpFamily {
    V4,
    V6,
}

impl ClientAddress {
    pub fn applied_to(self, own: &Address, family: IpFamily) -> Address {
        let ip = match family {
            IpFamily::V4 => self.ipv4.map(IpAddr::V4),
            IpFamily::V6 => self.ipv6.map(IpAddr::V6),
        };
        Address {
            ip: ip.or(own.ip),
            port: self.port.map_or(own.port, u16::from),
            tls_port: self.tls_port.map_or(own.tls_port, u16::from),
            ..own.clone()
        }
    }
}

impl Topology {
    pub(crate) fn client_address(&self, node: NodeId) -> ClientAddress {
        self.managed
            .client_addresses
            .get(&node)
            .copied()
            .unwrap_or_default()
    }

    pub(super) fn set_client_address(&mut self, node: NodeId, address: ClientAddress) {
        let addresses = &mut self.managed.client_addresses;
        addresses.insert(node, address);
        addresses
            .retain(|node, it| self.members.contains_key(node) && *it != ClientAddress::default());
    }

    /// Returns the topology with the addresses that a client should use.
    pub fn for_clients(&self, family: IpFamily) -> Cow<'_, Topology> {
        let mut topology = Cow::Borrowed(self);
        for (node, address) in &self.managed.client_addresses {
            if let Some(member) = topology.to_mut().members.get_mut(node) {
                member.address = address.applied_to(&member.address, family);
            }
        }
        topology
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::Change;

    #[test]
    fn the_entry_of_cluster_version_6_keeps_its_bytes() {
        let address = ClientAddress {
            ipv4: Some(Ipv4Addr::LOCALHOST),
            ipv6: Some(Ipv6Addr::LOCALHOST),
            port: NonZeroU16::new(7),
            tls_port: None,
        };
        let change = Change::SetClientAddress {
            node: NodeId::new([1; 20]),
            address,
        };
        let golden = include_bytes!("../../../tests/data/golden/client-address-6.msgpack");
        assert_eq!(rmp_serde::to_vec(&change).unwrap(), golden);
        assert_eq!(change.version().0, 6);
    }
}
