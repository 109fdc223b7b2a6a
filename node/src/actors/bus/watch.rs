//! Detects that a peer's process has exited, as opposed to its link being lost.
//!
//! ```text
//!   both ends of a link see the same addresses ──▶ no proxy or NAT: open a second, idle "watch" connection
//!   the watch connection ends with FIN, not RST     ┐
//!   and a new connection to the bus port is refused ┴──▶ the process has exited
//! ```
//!
//! When a process exits, the kernel closes its connections with FIN unless they have unread data, so nothing is sent on
//! the watch connection. A firewall, or another host that has taken over the address, also refuses connections but can
//! only reset existing ones. A proxy sends FIN when it exits, but then the two ends see different addresses. The bus
//! port stays open for the life of the process, even if the bus stops. All other failures are left to the heartbeat
//! timeout.
//!
//! Windows resets all connections of a killed process. That looks like a firewall, so it is left to the timeout too.
//!
//! Each end reports its view of the addresses in a keepalive with a reserved cluster ID.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use actix::{ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::codec::{ClusterId, Frame, Kind, LinkError, NodeId};
use super::link::{Close, Origin};
use super::messages::BusReport;
use super::{BusActor, Link};
use crate::actors::dial::probe_port;

/// The reserved cluster ID of frames that carry [`Endpoints`]. Zero is taken by nodes that have no cluster yet.
pub(super) const ENDPOINTS_CLUSTER_ID: ClusterId = [0xff; 20];
/// How long the port of an exiting process may stay open after its connections have closed. A distant peer also
/// gets the time that its watch connection took to open, which is a few round trips.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// Delay before a broken watch connection is replaced.
const REWATCH_DELAY: Duration = Duration::from_secs(1);
/// Interval between probes of the peer's port.
const PROBE_INTERVAL: Duration = Duration::from_millis(1);

/// The addresses of a connection as seen from one end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Endpoints {
    pub(super) local: SocketAddr,
    remote: SocketAddr,
    /// The bus port that the process keeps open on its local address, or 0 if there is none.
    port: u16,
}

/// A process that can be watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Watched {
    /// Its listening address.
    pub(super) addr: SocketAddr,
}

/// Returns whether the peer closed the connection with FIN. A reset proves nothing, because a firewall can send one.
fn is_clean_close(reason: &LinkError) -> bool {
    matches!(reason, LinkError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof)
}

impl Endpoints {
    /// Returns the endpoints of `stream` for a process that listens on `listen_addrs`.
    pub(super) fn from_stream(
        stream: &TcpStream,
        listen_addrs: &[SocketAddr],
    ) -> io::Result<Endpoints> {
        let local = canonical(stream.local_addr()?);
        let covers_local = |at: &&SocketAddr| {
            let is_wildcard = at.ip().is_unspecified() && at.is_ipv4() == local.is_ipv4();
            is_wildcard || canonical(**at).ip() == local.ip()
        };
        Ok(Endpoints {
            local,
            remote: canonical(stream.peer_addr()?),
            port: listen_addrs
                .iter()
                .find(covers_local)
                .map_or(0, SocketAddr::port),
        })
    }

    /// Encodes the endpoints as a frame.
    pub(super) fn frame(self) -> Frame {
        let Endpoints {
            local,
            remote,
            port,
        } = self;
        Frame {
            kind: Kind::Keepalive,
            cluster: ENDPOINTS_CLUSTER_ID,
            body: format!("{local} {remote} {port}").into(),
        }
    }

    /// Parses a frame body. Returns `None` for an unknown format. Further words are ignored.
    pub(super) fn from_text(text: &[u8]) -> Option<Endpoints> {
        let mut words = std::str::from_utf8(text).ok()?.split(' ');
        Some(Endpoints {
            local: words.next()?.parse().ok()?,
            remote: words.next()?.parse().ok()?,
            port: words.next()?.parse().ok()?,
        })
    }

    /// Returns the peer's process if its view of the connection, `theirs`, shows no proxy or NAT in between.
    pub(super) fn direct_peer(self, theirs: Endpoints) -> Option<Watched> {
        let is_direct = (theirs.local, theirs.remote) == (self.remote, self.local);
        let addr = SocketAddr::new(self.remote.ip(), theirs.port);
        (is_direct && theirs.port != 0).then_some(Watched { addr })
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// An idle connection that detects a process exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Watch {
    pub(super) peer: NodeId,
    /// `None` if the peer is watching this node.
    pub(super) process: Option<Watched>,
    /// How long an outbound connection took to open, once it has.
    pub(super) setup: Duration,
}

/// An outbound watch connection has opened. Sent by its link.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct WatchOpened {
    pub(super) link: u64,
    pub(super) setup: Duration,
}

/// The peer is directly reachable. Sent by its link.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct DirectPeer {
    pub(super) peer: NodeId,
    pub(super) process: Watched,
}

/// An inbound connection is a watch connection. Sent by its link.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct InboundWatch {
    pub(super) link: u64,
    pub(super) peer: NodeId,
}

impl BusActor {
    fn watches(&self, peer: NodeId, is_outbound: bool) -> impl Iterator<Item = (u64, Watch)> {
        let watches = self.links.iter();
        let watches = watches.filter_map(|(&link_id, link)| Some((link_id, link.watch?)));
        watches
            .filter(move |(_, watch)| (watch.peer, watch.process.is_some()) == (peer, is_outbound))
    }

    /// Closes the outbound watch connection from before the peer reconnected. If the peer's host crashed, no FIN was
    /// sent, so this idle connection would stay open forever.
    pub(super) fn drop_watch(&mut self, peer: NodeId) {
        for link in self.links.values_mut() {
            if link
                .watch
                .take_if(|watch| watch.peer == peer && watch.process.is_some())
                .is_some()
            {
                link.actor.do_send(Close);
            }
        }
    }

    /// Handles a closed watch connection: schedules a replacement and, after a clean close, probes the peer's port.
    pub(super) fn on_watch_closed(
        &self,
        watch: Watch,
        reason: &LinkError,
        ctx: &mut Context<BusActor>,
    ) {
        let Watch {
            peer,
            process,
            setup,
        } = watch;
        if let Some(process) = process {
            let closed_at = Instant::now();
            // A firewall may reset an idle connection while the link stays up.
            ctx.run_later(REWATCH_DELAY, move |me, ctx| {
                if me
                    .links_to(peer)
                    .any(|link| link.up.is_some_and(|(_, since)| since < closed_at))
                {
                    ctx.notify(DirectPeer { peer, process });
                }
            });
        }
        let Some(Watched { addr }) = process.filter(|_| is_clean_close(reason)) else {
            return;
        };
        let since = Instant::now();
        let probe = is_port_closed(addr, self.shared.settings.source_for(addr.ip()), setup);
        let probe = probe.into_actor(self).map(move |is_port_closed, me, _| {
            if is_port_closed {
                me.on_process_exit(peer, since);
            }
        });
        ctx.spawn(probe);
    }

    /// Reports a process exit. Links that are still open are closed first, so that no frame is delivered after the
    /// report.
    fn on_process_exit(&mut self, peer: NodeId, since: Instant) {
        let is_later = |link: &Link| link.up.is_some_and(|(_, up)| up > since);
        if self.links_to(peer).any(is_later) {
            // The node has already restarted and reconnected.
            return;
        }
        if self.links_to(peer).next().is_none() {
            self.owner.do_send(BusReport::ProcessExited { peer });
            return;
        }
        self.exited.insert(peer);
        for link in self.links_to(peer) {
            link.actor.do_send(Close);
        }
    }
}

impl Handler<DirectPeer> for BusActor {
    type Result = ();

    fn handle(&mut self, DirectPeer { peer, process }: DirectPeer, ctx: &mut Context<Self>) {
        if self.watches(peer, true).next().is_none() {
            self.open(Origin::Watch { peer, process }, ctx);
        }
    }
}

impl Handler<WatchOpened> for BusActor {
    type Result = ();

    fn handle(&mut self, WatchOpened { link, setup }: WatchOpened, _: &mut Context<Self>) {
        if let Some(watch) = self.links.get_mut(&link).and_then(|it| it.watch.as_mut()) {
            watch.setup = setup;
        }
    }
}

impl Handler<InboundWatch> for BusActor {
    type Result = ();

    /// Keeps only the latest inbound watch connection from each peer.
    fn handle(&mut self, InboundWatch { link, peer }: InboundWatch, _: &mut Context<Self>) {
        for (earlier, _) in self.watches(peer, false) {
            if let Some(earlier) = self.links.get(&earlier) {
                earlier.actor.do_send(Close);
            }
        }
        if let Some(link) = self.links.get_mut(&link) {
            link.watch = Some(Watch {
                peer,
                process: None,
                setup: Duration::ZERO,
            });
        }
    }
}

/// Returns whether connections to `at` are refused.
pub(super) async fn is_port_closed(at: SocketAddr, from: Option<IpAddr>, setup: Duration) -> bool {
    let probe = async {
        loop {
            match probe_port(at, from).await {
                // Connections succeed until the kernel closes the exiting process's listener, which resets them.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
                Err(error) => return error.kind() == io::ErrorKind::ConnectionRefused,
                // A live process sends a greeting.
                Ok(mut stream) => {
                    if stream.read(&mut [0]).await.is_ok_and(|count| count > 0) {
                        return false;
                    }
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    };
    timeout(PROBE_TIMEOUT + setup, probe).await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(local: &str, remote: &str, port: u16) -> Endpoints {
        Endpoints {
            local: local.parse().unwrap(),
            remote: remote.parse().unwrap(),
            port,
        }
    }

    #[test]
    fn a_reset_is_no_sign_of_an_exit() {
        let counts = |kind: io::ErrorKind| is_clean_close(&LinkError::Io(kind.into()));
        assert!(counts(io::ErrorKind::UnexpectedEof));
        assert!(!counts(io::ErrorKind::ConnectionReset) && !counts(io::ErrorKind::TimedOut));
    }

    #[test]
    fn an_older_windows_peer_is_watched_like_any_other() {
        assert_eq!(
            Endpoints::from_text(b"10.0.0.2:2 10.0.0.1:1 2 reset"),
            Some(endpoints("10.0.0.2:2", "10.0.0.1:1", 2))
        );
    }

    #[test]
    fn finds_peer_address_only_without_proxy() {
        let here = endpoints("10.0.0.1:40000", "10.0.0.2:17001", 17000);
        let there = endpoints("10.0.0.2:17001", "10.0.0.1:40000", 17001);
        let addr = |theirs| here.direct_peer(theirs).map(|it| it.addr.to_string());
        assert_eq!(addr(there).as_deref(), Some("10.0.0.2:17001"));
        assert_eq!(addr(Endpoints { port: 0, ..there }), None);
        for proxied in [
            endpoints("172.17.0.2:17001", "10.0.0.1:40000", 17001),
            endpoints("10.0.0.2:17001", "10.0.0.9:40000", 17001),
            endpoints("10.0.0.2:17001", "10.0.0.1:40001", 17001),
        ] {
            assert_eq!(addr(proxied), None);
        }
    }

    #[test]
    fn endpoints_round_trip() {
        for seen in [
            endpoints("10.0.0.1:1", "10.0.0.2:65535", 0),
            endpoints("[::1]:40000", "[fe80::1]:17001", 17001),
        ] {
            assert_eq!(Endpoints::from_text(&seen.frame().body), Some(seen));
        }
        for invalid in [
            &b""[..],
            b"\xff",
            b"a b c",
            b"10.0.0.1:1 10.0.0.2:2",
            b"1 2 3",
        ] {
            assert_eq!(Endpoints::from_text(invalid), None);
        }
    }
}
