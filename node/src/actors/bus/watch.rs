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
//! Each end reports its view of the addresses in a keepalive with a reserved cluster ID. Older releases ignore that
//! frame and are not watched.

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
use crate::actors::dial::connect_to;

/// The reserved cluster ID of frames that carry [`Endpoints`]. Zero is taken by nodes that have no cluster yet.
pub(super) const NOBODY: ClusterId = [0xff; 20];
/// How long the port of an exiting process may stay open after its connections have closed.
pub(super) const PATIENCE: Duration = Duration::from_millis(200);
/// Delay before a broken watch connection is replaced.
const REWATCH: Duration = Duration::from_secs(1);
/// Interval between probes of the peer's port.
const PAUSE: Duration = Duration::from_millis(1);

/// The addresses of a connection as seen from one end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Endpoints {
    pub(super) own: SocketAddr,
    other: SocketAddr,
    /// The bus port that the process keeps open on its local address, or 0 if there is none.
    port: u16,
}

impl Endpoints {
    /// Returns the endpoints of `stream` for a process that listens on `listen_addrs`.
    pub(super) fn of(stream: &TcpStream, listens: &[SocketAddr]) -> io::Result<Endpoints> {
        let own = canonical(stream.local_addr()?);
        let is_there = |at: &&SocketAddr| {
            let everywhere = at.ip().is_unspecified() && at.is_ipv4() == own.is_ipv4();
            everywhere || canonical(**at).ip() == own.ip()
        };
        Ok(Endpoints {
            own,
            other: canonical(stream.peer_addr()?),
            port: listens.iter().find(is_there).map_or(0, SocketAddr::port),
        })
    }

    /// Encodes the endpoints as a frame.
    pub(super) fn frame(self) -> Frame {
        let Endpoints { own, other, port } = self;
        Frame {
            kind: Kind::Idle,
            cluster: NOBODY,
            body: format!("{own} {other} {port}").into(),
        }
    }

    /// Parses a frame body. Returns `None` for an unknown format.
    pub(super) fn from_text(text: &[u8]) -> Option<Endpoints> {
        let mut words = std::str::from_utf8(text).ok()?.split(' ');
        Some(Endpoints {
            own: words.next()?.parse().ok()?,
            other: words.next()?.parse().ok()?,
            port: words.next()?.parse().ok()?,
        })
    }

    /// Returns the peer's listening address if its view of the connection, `theirs`, shows no proxy or NAT in between.
    pub(super) fn place_of(self, theirs: Endpoints) -> Option<SocketAddr> {
        let is_direct = (theirs.own, theirs.other) == (self.other, self.own);
        let place = SocketAddr::new(self.other.ip(), theirs.port);
        (is_direct && theirs.port != 0).then_some(place)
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
    /// The listening address of the watched process, or `None` if the peer is watching this node.
    pub(super) place: Option<SocketAddr>,
}

/// The peer is directly reachable and listens on `addr`. Sent by its link.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Found {
    pub(super) peer: NodeId,
    pub(super) place: SocketAddr,
}

/// An inbound connection is a watch connection. Sent by its link.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct Watched {
    pub(super) link: u64,
    pub(super) peer: NodeId,
}

impl BusActor {
    fn watches(&self, peer: NodeId, is_ours: bool) -> impl Iterator<Item = (u64, Watch)> {
        let watches = self.links.iter();
        let watches = watches.filter_map(|(&number, link)| Some((number, link.watch?)));
        watches.filter(move |(_, watch)| (watch.peer, watch.place.is_some()) == (peer, is_ours))
    }

    /// Closes the watch from before the peer reconnected. If its host vanished, that connection never notices.
    pub(super) fn drop_watch(&mut self, peer: NodeId) {
        for link in self.links.values_mut() {
            if link
                .watch
                .take_if(|watch| watch.peer == peer && watch.place.is_some())
                .is_some()
            {
                link.actor.do_send(Close);
            }
        }
    }

    /// Handles a closed watch connection: schedules a replacement and, after a clean close, probes the peer's port.
    pub(super) fn watch_is_over(&self, watch: Watch, why: &LinkError, ctx: &mut Context<BusActor>) {
        let Watch { peer, place } = watch;
        if let Some(place) = place {
            let ended = Instant::now();
            // A firewall may reset an idle connection while the link stays up.
            ctx.run_later(REWATCH, move |me, ctx| {
                if me
                    .links_to(peer)
                    .any(|link| link.up.is_some_and(|(_, since)| since < ended))
                {
                    ctx.notify(Found { peer, place });
                }
            });
        }
        let is_orderly =
            matches!(why, LinkError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof);
        let Some(place) = place.filter(|_| is_orderly) else {
            return;
        };
        let since = Instant::now();
        let asking = is_free(place, self.shared.settings.source_to(place.ip()));
        let asking = asking.into_actor(self).map(move |is_free, me, _| {
            if is_free {
                me.process_has_ended(peer, since);
            }
        });
        ctx.spawn(asking);
    }

    /// Reports a process exit. Links that are still open are closed first, so that no frame is delivered after the
    /// report.
    fn process_has_ended(&mut self, peer: NodeId, since: Instant) {
        let is_later = |link: &Link| link.up.is_some_and(|(_, up)| up > since);
        if self.links_to(peer).any(is_later) {
            // The node has already restarted and reconnected.
            return;
        }
        if self.links_to(peer).next().is_none() {
            self.owner.do_send(BusReport::ProcessEnded { peer });
            return;
        }
        self.ended.insert(peer);
        for link in self.links_to(peer) {
            link.actor.do_send(Close);
        }
    }
}

impl Handler<Found> for BusActor {
    type Result = ();

    fn handle(&mut self, Found { peer, place }: Found, ctx: &mut Context<Self>) {
        if self.watches(peer, true).next().is_none() {
            self.open(Origin::Watch { peer, place }, ctx);
        }
    }
}

impl Handler<Watched> for BusActor {
    type Result = ();

    /// Keeps only the latest inbound watch connection from each peer.
    fn handle(&mut self, Watched { link, peer }: Watched, _: &mut Context<Self>) {
        for (earlier, _) in self.watches(peer, false) {
            if let Some(earlier) = self.links.get(&earlier) {
                earlier.actor.do_send(Close);
            }
        }
        if let Some(link) = self.links.get_mut(&link) {
            link.watch = Some(Watch { peer, place: None });
        }
    }
}

/// Returns whether connections to `at` are refused.
pub(super) async fn is_free(at: SocketAddr, from: Option<IpAddr>) -> bool {
    let asking = async {
        loop {
            match connect_to(at, from).await {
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
            sleep(PAUSE).await;
        }
    };
    timeout(PATIENCE, asking).await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(own: &str, other: &str, port: u16) -> Endpoints {
        Endpoints {
            own: own.parse().unwrap(),
            other: other.parse().unwrap(),
            port,
        }
    }

    #[test]
    fn a_process_is_found_where_it_listens_unless_something_is_between() {
        let here = ends("10.0.0.1:40000", "10.0.0.2:17001", 17000);
        let there = ends("10.0.0.2:17001", "10.0.0.1:40000", 17001);
        let place = |theirs| here.place_of(theirs).map(|place| place.to_string());
        assert_eq!(place(there).as_deref(), Some("10.0.0.2:17001"));
        assert_eq!(place(Endpoints { port: 0, ..there }), None);
        for between in [
            ends("172.17.0.2:17001", "10.0.0.1:40000", 17001),
            ends("10.0.0.2:17001", "10.0.0.9:40000", 17001),
            ends("10.0.0.2:17001", "10.0.0.1:40001", 17001),
        ] {
            assert_eq!(place(between), None);
        }
    }

    #[test]
    fn what_an_end_sees_is_read_as_it_is_written() {
        for seen in [
            ends("10.0.0.1:1", "10.0.0.2:65535", 0),
            ends("[::1]:40000", "[fe80::1]:17001", 17001),
        ] {
            assert_eq!(Endpoints::from_text(&seen.frame().body), Some(seen));
        }
        for other in [
            &b""[..],
            b"\xff",
            b"a b c",
            b"10.0.0.1:1 10.0.0.2:2",
            b"1 2 3",
        ] {
            assert_eq!(Endpoints::from_text(other), None);
        }
    }
}
