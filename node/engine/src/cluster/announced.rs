//! Derives from the parameters how a node presents itself to its peers and clients.

use almandine_catalog::params::{Params, PreferredEndpoint};
use almandine_cluster::topology::{Address, ClientAddress};
use almandine_cluster::view::EndpointType;

/// Returns the address to announce. Unless the IP is configured, it is unknown until a peer reports it.
pub fn address(params: &Params) -> Address {
    let announced_or = |announced: u16, own: u16| match announced {
        0 => own,
        announced => announced,
    };
    Address {
        ip: params.cluster_announce_ip.parse().ok(),
        port: announced_or(params.cluster_announce_port, params.port),
        tls_port: announced_or(params.cluster_announce_tls_port, params.tls_port),
        bus_port: announced_or(params.cluster_announce_bus_port, params.bus_port()),
        hostname: match params.announced_name() {
            Some(name)
                if params.cluster_announce_hostname.is_empty() && Address::is_hostname(name) =>
            {
                name.to_owned()
            }
            _ => params.cluster_announce_hostname.clone(),
        },
    }
}

/// Formats a node address for display. The host part is empty until the node has learned its IP.
pub fn display(address: &Address) -> String {
    let host = match (&address.hostname, address.ip) {
        (name, _) if !name.is_empty() => name.clone(),
        (_, Some(ip)) if ip.is_ipv6() => format!("[{ip}]"),
        (_, Some(ip)) => ip.to_string(),
        (_, None) => String::new(),
    };
    format!("{host}:{}", address.port_for(false))
}

/// Returns what replaces parts of [`address`] for the clients of a cluster.
pub fn client_address(params: &Params) -> ClientAddress {
    if !params.cluster_enabled {
        return ClientAddress::default();
    }
    ClientAddress {
        ipv4: params.cluster_announce_client_ipv4.parse().ok(),
        ipv6: params.cluster_announce_client_ipv6.parse().ok(),
        port: params.cluster_announce_client_port.try_into().ok(),
        tls_port: params.cluster_announce_client_tls_port.try_into().ok(),
    }
}

/// Returns the kind of address that redirects and CLUSTER SLOTS use.
pub fn endpoint_type(params: &Params) -> EndpointType {
    match params.cluster_preferred_endpoint_type {
        PreferredEndpoint::Hostname => EndpointType::Hostname,
        PreferredEndpoint::Unknown => EndpointType::Unknown,
        PreferredEndpoint::Ip
            if params.announced_name().is_some() && params.cluster_announce_hostname.is_empty() =>
        {
            EndpointType::Announced
        }
        PreferredEndpoint::Ip => EndpointType::Ip,
    }
}

/// Whether the node may be promoted automatically.
pub fn is_promotable(params: &Params) -> bool {
    priority(params) > 0
}

/// Returns the promotion priority, which is 0 if the node must not be promoted automatically.
pub fn priority(params: &Params) -> u32 {
    match params.cluster_replica_no_failover || params.replica_priority == 0 {
        true => 0,
        // Heartbeats use the highest bit for the node's fitness.
        false => (params.replica_priority + params.cluster_replica_priority).min(u32::MAX >> 1),
    }
}
