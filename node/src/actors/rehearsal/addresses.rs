//! Checks that the addresses which clients are given for this node reach it.

use std::collections::BTreeSet;
use std::io;

use almandine_catalog::params::Params;
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{Address, IpFamily};
use almandine_cluster::view::EndpointType;
use almandine_engine::cluster::announced;
use almandine_engine::node::Node;
use almandine_health::defect::{Defect, DefectKind};
use almandine_protocol::write_request;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::{Instant, timeout_at};

use super::{NO_REPLY, TIMEOUT};
use crate::actors::dial::connect;
use crate::actors::handshake::Handshakes;
use crate::actors::listener::FULL;
use crate::actors::stream::Stream;

/// The longest reply that is read, in bytes.
const REPLY_MAX: u64 = 256;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Endpoint {
    host: String,
    port: u16,
    is_tls: bool,
}

pub(super) async fn check(node: &Node, handshakes: &Handshakes) -> Option<Defect> {
    let view = node.cluster.as_ref()?.cluster_view();
    let params = node.params();
    if !params.cluster_check_client_address || view.own_shard().is_none() {
        return None;
    }
    // Only the operator's commands act on this defect: clients may reach an address that the node cannot.
    let defect = |text| Defect {
        kind: DefectKind::Address,
        peer: Some(view.myself),
        text,
    };
    // The parameters are newer than the Raft log.
    let mut own = announced::address(&params);
    own.ip = own.ip.or(view.topology.member(view.myself)?.address.ip);
    if params.cluster_enabled
        && announced::endpoint_type(&params) == EndpointType::Hostname
        && own.hostname.is_empty()
    {
        return Some(defect(
            "has no cluster-announce-hostname, but clients are sent to host names".to_owned(),
        ));
    }
    let deadline = Instant::now() + TIMEOUT;
    for endpoint in endpoints(&params, &own) {
        let attempt = endpoint.reach(view.myself, &params, handshakes);
        let reason = match timeout_at(deadline, attempt).await {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(_) => NO_REPLY.to_owned(),
        };
        let Endpoint { host, port, .. } = endpoint;
        return Some(defect(format!(
            "is not reachable at its address for clients (port {port} of {host}): {reason}"
        )));
    }
    None
}

/// Returns the endpoints for clients, except those that the node listens on itself or that its peers use.
fn endpoints(params: &Params, own: &Address) -> BTreeSet<Endpoint> {
    let overrides = announced::client_address(params);
    let has_ip = overrides.ipv4.is_some() || overrides.ipv6.is_some();
    let own_host = own.ip.map(|ip| ip.to_string());
    let mut endpoints = BTreeSet::new();
    for (family, is_served) in [
        (IpFamily::V4, overrides.ipv4.is_some() || !has_ip),
        (IpFamily::V6, overrides.ipv6.is_some()),
    ] {
        let address = overrides.applied_to(own, family);
        let host = match announced::endpoint_type(params) {
            // Each client keeps the host that it has connected to.
            EndpointType::Unknown => None,
            EndpointType::Hostname if !own.hostname.is_empty() => Some(own.hostname.clone()),
            EndpointType::Announced => own_host.clone(),
            EndpointType::Hostname | EndpointType::Ip => address.ip.map(|ip| ip.to_string()),
        };
        let Some(host) = host.filter(|_| is_served) else {
            continue;
        };
        for (is_tls, port, listening) in [
            (false, address.port, params.port),
            (true, address.tls_port, params.tls_port),
        ] {
            let is_for_peers = is_tls == params.tls_replication && port == own.port_for(is_tls);
            let is_proven = Some(&host) == own_host.as_ref() && (port == listening || is_for_peers);
            if listening != 0 && !is_proven {
                endpoints.insert(Endpoint {
                    host: host.clone(),
                    port,
                    is_tls,
                });
            }
        }
    }
    endpoints
}

impl Endpoint {
    /// Sends no password, because a wrong address may belong to a stranger.
    async fn reach(
        &self,
        myself: NodeId,
        params: &Params,
        handshakes: &Handshakes,
    ) -> io::Result<()> {
        let socket = connect((&self.host, self.port), "").await?;
        let mut stream = if !self.is_tls {
            Stream::plain(socket)
        } else if params.tls_replication || params.tls_cluster {
            handshakes.dial(socket, &self.host).await?
        } else {
            // The node may lack the certificates of a TLS client.
            return Ok(());
        };
        let mut request = Vec::new();
        let id = myself.to_hex();
        write_request(
            ["CLIENT", "MEMBER", "IS", &id]
                .into_iter()
                .map(str::as_bytes),
            &mut request,
        );
        stream.write_all(&request).await?;
        let mut reply = Vec::new();
        BufReader::new(stream.take(REPLY_MAX))
            .read_until(b'\n', &mut reply)
            .await?;
        // A node cannot identify itself while it is full or runs a long script, or if CLIENT is renamed.
        let accepted = ["+OK\r\n", FULL, "-BUSY ", "-ERR unknown command"];
        if accepted
            .iter()
            .any(|text| reply.starts_with(text.as_bytes()))
        {
            return Ok(());
        }
        Err(io::Error::other(match reply.as_slice() {
            [] => "the connection was closed",
            reply if reply.starts_with(b"-DENIED") => "it is in protected mode",
            _ => "another server has this address",
        }))
    }
}
