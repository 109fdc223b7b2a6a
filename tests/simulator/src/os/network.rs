//! TCP between the hosts. All have the same IP address, and are told apart by their ports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use almandine_storage::Rng;
use libc::{
    EADDRINUSE, EAGAIN, ECONNREFUSED, ECONNRESET, EPIPE, EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT,
    EPOLLRDHUP,
};

use super::{Errno, HostId, Outcome, TEST_HOST};

pub(super) type SocketId = usize;
/// How many bytes a socket may send that its peer has not read.
const WINDOW: usize = 128 << 10;
const FIRST_EPHEMERAL_PORT: usize = 30_000;

/// What a connection between two distant hosts adds to the usual latency, in each direction.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Path {
    pub(crate) delay: Duration,
    pub(crate) jitter: Duration,
    /// A lost segment is sent again after a timeout, and holds up those behind it.
    pub(crate) loss_percent: usize,
}

impl Path {
    fn transit_time(self, rng: &mut Rng) -> Duration {
        const RETRANSMISSION_MIN: Duration = Duration::from_millis(200);
        let mut time = self.delay + up_to(self.jitter, rng);
        let mut timeout = 2 * self.delay + RETRANSMISSION_MIN;
        while self.loss_percent > 0 && rng.below(100) < self.loss_percent {
            time += timeout;
            timeout *= 2;
        }
        time
    }

    /// Real connections do not resume together after a partition, because each waits for its next retransmission.
    fn resumption_time(self, rng: &mut Rng) -> Duration {
        up_to(Duration::from_secs(u64::from(self.loss_percent > 0)), rng)
    }
}

/// Draws no number for a limit of zero, so that the runs without such paths keep their course.
fn up_to(limit: Duration, rng: &mut Rng) -> Duration {
    match limit.as_micros() as usize {
        0 => Duration::ZERO,
        micros => Duration::from_micros(rng.below(micros) as u64),
    }
}

enum Segment {
    Connect,
    Data(Vec<u8>),
    Finish,
    Reset,
}

#[derive(Default)]
pub(super) struct Socket {
    host: HostId,
    pub(super) port: u16,
    pub(super) peer_port: u16,
    pub(super) peer: Option<SocketId>,
    pub(super) error: Option<Errno>,
    pub(super) is_nonblocking: bool,
    pub(super) receive_timeout: Option<Duration>,
    pub(super) send_timeout: Option<Duration>,
    /// The idle time before a keepalive probe.
    pub(super) keepalive: Option<Duration>,
    /// Fewer bytes than this do not make the socket readable.
    pub(super) receive_threshold: usize,
    /// The connections that a listener has yet to accept.
    backlog: VecDeque<SocketId>,
    /// Each with the earliest time of its arrival.
    in_flight: VecDeque<(Duration, Segment)>,
    pub(super) received: VecDeque<u8>,
    /// Whether it has sent the prefix of `Network::congestion`.
    is_congested: bool,
    window_used: usize,
    has_sent_finish: bool,
    has_received_finish: bool,
    is_closed: bool,
}

#[derive(Default)]
pub(super) struct Network {
    pub(super) sockets: Vec<Socket>,
    /// The last listener of each port, which may be closed.
    listeners: BTreeMap<u16, SocketId>,
    /// Pairs of hosts, from the first of which nothing arrives at the second.
    partitions: BTreeSet<(HostId, HostId)>,
    /// The paths between distant hosts, in both orders.
    paths: BTreeMap<(HostId, HostId), Path>,
    /// Decides the jitter and the losses of the paths. `None` until the run has its seed.
    path_rng: Option<Rng>,
    pub(super) congestion: Option<(&'static [u8], Duration)>,
    now: Duration,
    /// The senders whose first segment has no time of arrival yet.
    unscheduled: Vec<SocketId>,
    arrivals: BTreeSet<(Duration, SocketId)>,
    /// The sockets whose peer has lost power since the last step. Only their keepalive probes have an effect.
    half_open: Vec<SocketId>,
    probes: BTreeSet<(Duration, SocketId)>,
    /// The senders that wait for a partition to end.
    stalled: Vec<SocketId>,
    /// The sockets that may have become ready.
    pub(super) changed: Vec<SocketId>,
}

impl Network {
    pub(super) fn open(&mut self, host: HostId) -> SocketId {
        let id = self.sockets.len();
        let port = (FIRST_EPHEMERAL_PORT + id % FIRST_EPHEMERAL_PORT) as u16;
        self.sockets.push(Socket {
            host,
            port,
            ..Socket::default()
        });
        id
    }

    /// Opens the other end of a connection.
    pub(super) fn open_peer(&mut self, id: SocketId, host: HostId) -> SocketId {
        let peer = self.open(host);
        self.sockets[id].peer = Some(peer);
        self.sockets[peer].peer = Some(id);
        self.sockets[peer].port = self.sockets[id].peer_port;
        self.sockets[peer].peer_port = self.sockets[id].port;
        peer
    }

    fn listener(&self, port: u16) -> Option<SocketId> {
        self.listeners
            .get(&port)
            .copied()
            .filter(|id| !self.sockets[*id].is_closed)
    }

    pub(super) fn listen(&mut self, id: SocketId) -> Outcome<()> {
        let port = self.sockets[id].port;
        if self.listener(port).is_some() {
            return Err(EADDRINUSE);
        }
        self.listeners.insert(port, id);
        Ok(())
    }

    pub(super) fn connect(&mut self, id: SocketId, port: u16) {
        self.sockets[id].peer_port = port;
        self.transmit(id, Segment::Connect);
    }

    pub(super) fn accept(&mut self, id: SocketId) -> Outcome<SocketId> {
        self.sockets[id].backlog.pop_front().ok_or(EAGAIN)
    }

    pub(super) fn send(&mut self, id: SocketId, bytes: &[u8]) -> Outcome<usize> {
        let socket = &mut self.sockets[id];
        if socket.error.is_some() || socket.has_sent_finish {
            return Err(EPIPE);
        }
        if socket.peer.is_none() || socket.window_used == WINDOW {
            return Err(EAGAIN);
        }
        let count = bytes.len().min(WINDOW - socket.window_used);
        socket.window_used += count;
        socket.is_congested |= self
            .congestion
            .is_some_and(|(prefix, _)| bytes.starts_with(prefix));
        self.transmit(id, Segment::Data(bytes[..count].to_vec()));
        Ok(count)
    }

    pub(super) fn peek(&mut self, id: SocketId, into: &mut [u8]) -> Outcome<usize> {
        let socket = &mut self.sockets[id];
        if socket.received.is_empty() && !socket.has_received_finish {
            return Err(socket.error.unwrap_or(EAGAIN));
        }
        let count = into.len().min(socket.received.len());
        into[..count].copy_from_slice(&socket.received.make_contiguous()[..count]);
        Ok(count)
    }

    pub(super) fn consume(&mut self, id: SocketId, count: usize) {
        self.sockets[id].received.drain(..count);
        if let Some(peer) = self.sockets[id].peer {
            if self.sockets[peer].window_used == WINDOW {
                self.changed.push(peer);
            }
            self.sockets[peer].window_used -= count;
        }
    }

    pub(super) fn finish(&mut self, id: SocketId) {
        let socket = &mut self.sockets[id];
        if socket.peer.is_some() && !mem::replace(&mut socket.has_sent_finish, true) {
            self.transmit(id, Segment::Finish);
        }
    }

    pub(super) fn close(&mut self, id: SocketId) {
        if mem::replace(&mut self.sockets[id].is_closed, true) {
            return;
        }
        if mem::take(&mut self.sockets[id].received).is_empty() {
            self.finish(id);
        } else {
            self.transmit(id, Segment::Reset);
        }
        for waiting in mem::take(&mut self.sockets[id].backlog) {
            self.close(waiting);
        }
    }

    /// Forgets a host's connections without telling their peers. Those of the test are left to close normally.
    pub(super) fn lose_power(&mut self, host: HostId) {
        for id in 0..self.sockets.len() {
            let socket = &self.sockets[id];
            if socket.host == host && socket.peer_port != 0 && self.peer_host(id) != Some(TEST_HOST)
            {
                self.sockets[id].is_closed = true;
                self.sockets[id].in_flight.clear();
                self.half_open.extend(self.sockets[id].peer);
            }
        }
    }

    /// Returns the epoll events of a socket.
    pub(super) fn events(&self, id: SocketId) -> i32 {
        let socket = &self.sockets[id];
        let when = |applies: bool, events| if applies { events } else { 0 };
        when(
            socket.received.len() >= socket.receive_threshold.max(1) || !socket.backlog.is_empty(),
            EPOLLIN,
        ) | when(socket.has_received_finish, EPOLLIN | EPOLLRDHUP)
            | when(
                socket.peer.is_some() && socket.window_used < WINDOW,
                EPOLLOUT,
            )
            | when(
                socket.error.is_some(),
                EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP | EPOLLERR,
            )
    }

    pub(super) fn partition(&mut self, a: HostId, b: HostId) {
        self.partitions.extend([(a, b), (b, a)]);
    }

    pub(super) fn block(&mut self, from: HostId, to: HostId) {
        self.partitions.insert((from, to));
    }

    pub(super) fn set_path(&mut self, a: HostId, b: HostId, path: Path) {
        self.paths.extend([((a, b), path), ((b, a), path)]);
    }

    pub(super) fn reseed(&mut self, seed: u64) {
        self.path_rng = Some(Rng::new(!seed));
    }

    /// Returns a random time for the path that a socket sends on.
    fn draw(&mut self, id: SocketId, time: fn(Path, &mut Rng) -> Duration) -> Duration {
        let to = self.peer_host(id);
        let path = to.and_then(|to| self.paths.get(&(self.sockets[id].host, to)));
        let path = path.copied().zip(self.path_rng.as_mut());
        path.map_or(Duration::ZERO, |(path, rng)| time(path, rng))
    }

    /// Ends the partitions of one host.
    pub(super) fn reconnect(&mut self, host: HostId) {
        self.partitions.retain(|&(a, b)| a != host && b != host);
        for id in mem::take(&mut self.stalled) {
            let resumes_at = self.now + self.draw(id, Path::resumption_time);
            if let Some((due, _)) = self.sockets[id].in_flight.front_mut() {
                *due = resumes_at.max(*due);
            }
            self.unscheduled.push(id);
        }
    }

    fn transmit(&mut self, id: SocketId, segment: Segment) {
        if self.sockets[id].in_flight.is_empty() {
            self.unscheduled.push(id);
        }
        let delay = self.draw(id, Path::transit_time);
        let congestion = self.congestion.filter(|_| self.sockets[id].is_congested);
        let due = self.now + delay + congestion.unwrap_or_default().1;
        self.sockets[id].in_flight.push_back((due, segment));
    }

    /// Delivers what is due, and returns the time of the next arrival.
    pub(super) fn advance(&mut self, now: Duration, rng: &mut Rng) -> Duration {
        self.now = now;
        while let Some(&(time, id)) = self.arrivals.first()
            && time <= now
        {
            self.arrivals.pop_first();
            self.deliver(id);
        }
        for id in self.half_open.drain(..) {
            self.probes
                .extend(self.sockets[id].keepalive.map(|idle| (now + idle, id)));
        }
        while let Some(&(time, id)) = self.probes.first()
            && time <= now
        {
            self.probes.pop_first();
            self.transmit(id, Segment::Data(Vec::new()));
        }
        for id in self.unscheduled.drain(..) {
            let spread_us = if rng.below(50) == 0 { 5000 } else { 200 };
            let first = self.sockets[id].in_flight.front();
            let due = first.map_or(now, |(due, _)| now.max(*due));
            self.arrivals.insert((
                due + Duration::from_micros(20 + rng.below(spread_us) as u64),
                id,
            ));
        }
        self.arrivals
            .first()
            .into_iter()
            .chain(self.probes.first())
            .min()
            .map_or(Duration::MAX, |(time, _)| *time)
    }

    pub(super) fn peer_host(&self, id: SocketId) -> Option<HostId> {
        let socket = &self.sockets[id];
        let peer = socket
            .peer
            .or_else(|| self.listeners.get(&socket.peer_port).copied())?;
        Some(self.sockets[peer].host)
    }

    fn deliver(&mut self, id: SocketId) {
        if self
            .peer_host(id)
            .is_some_and(|to| self.partitions.contains(&(self.sockets[id].host, to)))
        {
            return self.stalled.push(id);
        }
        let Some((_, segment)) = self.sockets[id].in_flight.pop_front() else {
            return;
        };
        if !self.sockets[id].in_flight.is_empty() {
            self.unscheduled.push(id);
        }
        let Some(peer) = self.sockets[id].peer else {
            return self.establish(id);
        };
        let receiver = &mut self.sockets[peer];
        match segment {
            Segment::Data(_) if receiver.is_closed => self.transmit(peer, Segment::Reset),
            Segment::Data(bytes) => receiver.received.extend(bytes),
            Segment::Finish => receiver.has_received_finish = true,
            Segment::Reset => receiver.error = Some(ECONNRESET),
            Segment::Connect => unreachable!("a connected socket connects again"),
        }
        self.changed.push(peer);
    }

    fn establish(&mut self, id: SocketId) {
        self.changed.push(id);
        match self.listener(self.sockets[id].peer_port) {
            Some(listener) if !self.sockets[id].is_closed => {
                let peer = self.open_peer(id, self.sockets[listener].host);
                self.sockets[listener].backlog.push_back(peer);
                self.changed.push(listener);
            }
            _ => self.sockets[id].error = Some(ECONNREFUSED),
        }
    }
}
