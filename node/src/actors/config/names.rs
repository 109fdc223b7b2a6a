//! Resolves the host names in `cluster-announce-ip` and CLUSTER MEET, without blocking heartbeats, and those in the
//! `nodes.conf` of Redis.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};

use almandine_cluster::nodes_conf::NodesConf;
use almandine_engine::cluster::change::ClusterChange;
use almandine_engine::node::effects::ClusterRequest;
use tracing::{info, warn};

use super::ConfigActor;
use super::messages::ChangeCluster;

/// Interval between lookups of the announced name, whose address can change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The name of a container resolves only once that has started.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(120);
const ADOPTION_RETRY: Duration = Duration::from_secs(1);

/// Prefers non-loopback addresses and then IPv4.
fn choose(found: impl Iterator<Item = SocketAddr>) -> io::Result<IpAddr> {
    let ips = found.map(|address| address.ip());
    ips.min_by_key(|ip| (ip.is_loopback(), ip.is_ipv6(), *ip))
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}

async fn resolve(name: String) -> io::Result<IpAddr> {
    choose(tokio::net::lookup_host((name, 0)).await?)
}

/// Gives an address to each node that has announced a name. This blocks, so it runs before the node serves.
pub(super) fn resolve_entries(conf: &mut NodesConf) -> Result<(), String> {
    let began = Instant::now();
    for (id, entry) in &mut conf.nodes {
        let Some(name) = entry.host.take() else {
            continue;
        };
        let is_needed = *id != conf.myself && !entry.is_failed;
        entry.address.ip = loop {
            match (name.as_str(), 0).to_socket_addrs().and_then(choose) {
                Ok(ip) if !is_needed && ip.is_loopback() && name != "localhost" => break None,
                Ok(ip) => break Some(ip),
                Err(_) if !is_needed => break None,
                Err(error) if began.elapsed() > ADOPTION_TIMEOUT => {
                    return Err(format!(
                        "cannot resolve {name}, the address of node {id}: {error}"
                    ));
                }
                Err(error) => {
                    info!(name, %error, "Waiting for the name of a node in nodes.conf to resolve")
                }
            }
            std::thread::sleep(ADOPTION_RETRY);
        };
    }
    Ok(())
}

impl ConfigActor {
    /// Resolves the announced name now and periodically. `has_failed` is the result of the previous lookup.
    pub(super) fn resolve_announced_name(&mut self, has_failed: bool, ctx: &mut Context<Self>) {
        let reschedule = |has_failed, ctx: &mut Context<Self>| {
            ctx.run_later(REFRESH_INTERVAL, move |me, ctx| {
                me.resolve_announced_name(has_failed, ctx)
            });
        };
        let Some(name) = self.node.params().announced_name().map(str::to_owned) else {
            return reschedule(false, ctx);
        };
        ctx.spawn(resolve(name.clone()).into_actor(self).map(move |found, me, ctx| {
            reschedule(found.is_err(), ctx);
            match found {
                // Debian maps a host's own name to 127.0.1.1.
                Ok(ip) if ip.is_loopback() && name != "localhost" => {}
                Ok(ip) => me.with_driver(|driver| driver.record_announced_ip(name, ip)),
                Err(_) if has_failed => {}
                Err(error) => warn!(name, %error, "Cannot resolve cluster-announce-ip; peers use the last known address until it resolves"),
            }
        }));
    }

    /// Turns CLUSTER MEET with a name into one with an address. The request fails if the name does not resolve.
    pub(super) fn meet_host(
        &self,
        host: String,
        bus_port: u16,
        request: ClusterRequest,
        ctx: &mut Context<Self>,
    ) {
        ctx.spawn(
            resolve(host)
                .into_actor(self)
                .map(move |found, me, ctx| match found {
                    Ok(ip) => {
                        let change = ClusterChange::Meet { ip, bus_port };
                        ctx.notify(ChangeCluster(ClusterRequest { change, ..request }));
                    }
                    Err(_) => me.with_driver(|driver| driver.request(request)),
                }),
        );
    }
}
