//! Resolves the host names in `cluster-announce-ip` and CLUSTER MEET, without blocking heartbeats.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};

use almandine_engine::cluster::change::ClusterChange;
use almandine_engine::node::effects::ClusterRequest;
use tracing::warn;

use super::ConfigActor;
use super::messages::ChangeCluster;

/// Interval between lookups of the announced name, whose address can change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Resolves a host name, preferring non-loopback addresses and then IPv4.
async fn resolve(name: String) -> io::Result<IpAddr> {
    let found = tokio::net::lookup_host((name, 0))
        .await?
        .map(|address| address.ip());
    found
        .min_by_key(|ip| (ip.is_loopback(), ip.is_ipv6(), *ip))
        .ok_or_else(|| io::ErrorKind::NotFound.into())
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
