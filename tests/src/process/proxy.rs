//! A TCP proxy that can drop or stall connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;

use crate::sys;

/// Bytes buffered per connection while forwarding is paused. The kernel could otherwise buffer tens of megabytes,
/// hiding the stall from the sender.
const RECEIVE_BUFFER: i32 = 256 << 10;

/// Forwards incoming connections to a target address. Stops on drop.
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    target: SocketAddr,
    /// Open connections by ID.
    open: Mutex<BTreeMap<usize, Connection>>,
    connections: AtomicUsize,
    is_closed: AtomicBool,
    is_stopped: AtomicBool,
    faults: Mutex<Faults>,
    resumed: Condvar,
}

/// Both sides of a connection.
struct Connection {
    number: usize,
    source: IpAddr,
    incoming: TcpStream,
    outgoing: TcpStream,
}

/// Decides whether to hold (stop forwarding) a connection, from the bytes just read and the total in that direction.
type HoldCondition = fn(&[u8], usize) -> bool;

/// The active and scheduled faults.
#[derive(Default)]
struct Faults {
    is_paused: bool,
    /// Bytes left before forwarding is paused.
    until_pause: Option<usize>,
    /// Bytes left before the proxy closes.
    until_close: Option<usize>,
    /// The ID of the first connection that may be held individually, and the condition for that.
    hold_condition: Option<(usize, HoldCondition)>,
    is_condition_met: bool,
    /// Sources whose traffic is held.
    stalled: BTreeSet<IpAddr>,
    /// Sources whose connections are refused.
    refused: BTreeSet<IpAddr>,
}

/// How a broken link appears to its endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    /// Connections are closed and new ones refused.
    Closed,
    /// Connections stay open, but data is delayed until the link heals.
    Silent,
}

impl Proxy {
    /// Starts a proxy to `target` on a free port.
    ///
    /// # Panics
    /// If no port is available.
    pub fn to(target: SocketAddr) -> Proxy {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bind a free port");
        let address = listener.local_addr().expect("listener has an address");
        let shared = Arc::new(Shared {
            target,
            open: Mutex::default(),
            connections: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            faults: Mutex::default(),
            resumed: Condvar::new(),
        });
        let acceptor = shared.clone();
        thread::spawn(move || acceptor.accept(&listener));
        Proxy { address, shared }
    }

    /// Returns the listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the total number of connections forwarded.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Acquire)
    }

    /// Closes all current connections.
    pub fn disconnect(&self) {
        self.shared.disconnect(|_| true);
    }

    /// Breaks current and future connections from `sources` until [`Proxy::heal`].
    pub fn break_from(&self, sources: &[IpAddr], fault: LinkFault) {
        let mut faults = self.shared.faults();
        match fault {
            LinkFault::Silent => faults.stalled.extend(sources),
            LinkFault::Closed => faults.refused.extend(sources),
        }
        drop(faults);
        if fault == LinkFault::Closed {
            self.shared.disconnect(|source| sources.contains(&source));
        }
    }

    /// Undoes [`Proxy::break_from`].
    pub fn heal(&self) {
        let mut faults = self.shared.faults();
        faults.stalled.clear();
        faults.refused.clear();
        drop(faults);
        self.shared.resumed.notify_all();
    }

    /// Breaks all connections and lets none through until [`Proxy::open`].
    pub fn close(&self) {
        self.shared.is_closed.store(true, Ordering::Release);
        self.disconnect();
    }

    /// Like [`Proxy::close`], after forwarding exactly `bytes` more bytes.
    pub fn close_after(&self, bytes: usize) {
        self.shared.faults().until_close = Some(bytes);
    }

    /// Returns whether new connections are refused.
    pub fn is_closed(&self) -> bool {
        self.shared.is_closed.load(Ordering::Acquire)
    }

    /// Stops forwarding until [`Proxy::resume`], keeping connections open.
    pub fn pause(&self) {
        self.shared.faults().is_paused = true;
    }

    /// Like [`Proxy::pause`], after `bytes` more bytes.
    pub fn pause_after(&self, bytes: usize) {
        self.shared.faults().until_pause = Some(bytes);
    }

    /// Holds each future connection when it meets `condition`, until [`Proxy::resume`].
    pub fn hold_new_connections(&self, condition: HoldCondition) {
        self.shared.faults().hold_condition = Some((self.connections(), condition));
    }

    /// Returns whether forwarding is paused.
    pub fn has_paused(&self) -> bool {
        let faults = self.shared.faults();
        faults.is_paused || faults.is_condition_met
    }

    /// Resumes forwarding.
    pub fn resume(&self) {
        *self.shared.faults() = Faults::default();
        self.shared.resumed.notify_all();
    }

    /// Lets connections through again.
    pub fn open(&self) {
        self.shared.is_closed.store(false, Ordering::Release);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Release);
        self.close();
        self.resume();
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

impl Shared {
    fn open(&self) -> std::sync::MutexGuard<'_, BTreeMap<usize, Connection>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the connections whose source matches `predicate`.
    fn disconnect(&self, predicate: impl Fn(IpAddr) -> bool) {
        let open = self.open();
        for connection in open
            .values()
            .filter(|connection| predicate(connection.source))
        {
            connection.shutdown();
        }
    }

    fn faults(&self) -> std::sync::MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts `bytes` towards a scheduled pause, and blocks while forwarding for `source` is paused.
    fn wait_while_paused(&self, bytes: usize, source: IpAddr) {
        let mut faults = self.faults();
        if let Some(left) = &mut faults.until_pause {
            *left = left.saturating_sub(bytes);
            faults.is_paused |= faults.until_pause == Some(0);
        }
        // Ignore poisoning: the guard is dropped at once.
        let is_paused = |faults: &mut Faults| faults.is_paused || faults.stalled.contains(&source);
        drop(self.resumed.wait_while(faults, is_paused));
    }

    /// Blocks while connection `number` meets the [`HoldCondition`].
    fn wait_while_condition_met(&self, number: usize, bytes: &[u8], total: usize) {
        drop(self.resumed.wait_while(self.faults(), |faults| {
            let is_met = faults
                .hold_condition
                .is_some_and(|(first, condition)| number >= first && condition(bytes, total));
            faults.is_condition_met |= is_met;
            is_met
        }));
    }

    /// Returns how many of `bytes` may be forwarded. Closes the proxy if that is fewer than all.
    fn allowance(&self, bytes: usize) -> usize {
        let mut faults = self.faults();
        let Some(left) = &mut faults.until_close else {
            return bytes;
        };
        let allowed = bytes.min(*left);
        *left -= allowed;
        if allowed < bytes {
            faults.until_close = None;
            self.is_closed.store(true, Ordering::Release);
        }
        allowed
    }

    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        for stream in listener.incoming() {
            if self.is_stopped.load(Ordering::Acquire) {
                return;
            }
            let Ok(incoming) = stream else { continue };
            let Ok(source) = incoming.peer_addr().map(|source| source.ip()) else {
                continue;
            };
            if self.refuses(source) {
                continue;
            }
            // Many tests deliberately stop the target.
            let _ = self.connect_to_target(incoming, source);
        }
    }

    fn refuses(&self, source: IpAddr) -> bool {
        self.is_closed.load(Ordering::Acquire) || self.faults().refused.contains(&source)
    }

    fn connect_to_target(self: &Arc<Self>, incoming: TcpStream, source: IpAddr) -> io::Result<()> {
        let outgoing = TcpStream::connect(self.target)?;
        for stream in [&incoming, &outgoing] {
            stream.set_nodelay(true)?;
            sys::set_receive_buffer(stream.as_fd(), RECEIVE_BUFFER)?;
        }
        let number = self.connections.fetch_add(1, Ordering::AcqRel);
        let connection = || -> io::Result<Connection> {
            Ok(Connection {
                number,
                source,
                incoming: incoming.try_clone()?,
                outgoing: outgoing.try_clone()?,
            })
        };
        let (upstream, downstream) = (connection()?, connection()?.reversed());
        self.open().insert(number, connection()?);
        if self.refuses(source) {
            // A disconnect between the accept and the insert above would have missed this connection.
            upstream.shutdown();
        }
        for direction in [upstream, downstream] {
            let shared = self.clone();
            thread::spawn(move || shared.forward(direction));
        }
        Ok(())
    }

    /// Copies bytes in one direction of a connection.
    fn forward(&self, mut direction: Connection) {
        let (mut bytes, mut total) = (vec![0; 64 << 10], 0);
        while let Ok(count) = direction.incoming.read(&mut bytes)
            && count > 0
        {
            total += count;
            self.wait_while_condition_met(direction.number, &bytes[..count], total);
            self.wait_while_paused(count, direction.source);
            let allowed = self.allowance(count);
            if direction.outgoing.write_all(&bytes[..allowed]).is_err() || allowed < count {
                break;
            }
        }
        // Close both sides, whichever one failed.
        direction.shutdown();
        self.open().remove(&direction.number);
    }
}

impl Connection {
    fn reversed(self) -> Connection {
        Connection {
            incoming: self.outgoing,
            outgoing: self.incoming,
            ..self
        }
    }

    fn shutdown(&self) {
        for stream in [&self.incoming, &self.outgoing] {
            // The other side may have closed it already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}
