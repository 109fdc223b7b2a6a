//! A TCP proxy that can drop or stall connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;

use crate::sys;

/// Bytes buffered per connection while it is held. The kernel could otherwise buffer tens of megabytes, hiding the
/// stall from the sender.
const RECEIVE_BUFFER: i32 = 256 << 10;

/// Forwards incoming connections to a target address. Stops on drop.
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    target: SocketAddr,
    /// Open connections by ID.
    open: Mutex<BTreeMap<usize, Joined>>,
    connections: AtomicUsize,
    is_closed: AtomicBool,
    has_ended: AtomicBool,
    held: Mutex<Held>,
    is_released: Condvar,
}

/// Both sides of a connection.
struct Joined {
    number: usize,
    source: IpAddr,
    near: TcpStream,
    far: TcpStream,
}

/// The active and scheduled faults.
#[derive(Default)]
struct Held {
    is_held: bool,
    /// Bytes left before traffic is held.
    after: Option<usize>,
    /// Bytes left before the proxy closes.
    until_cut: Option<usize>,
    /// Sources whose traffic is held.
    sources: BTreeSet<IpAddr>,
    /// Sources whose connections are refused.
    refused: BTreeSet<IpAddr>,
}

/// How a broken link appears to its endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Break {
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
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("a bound address");
        let shared = Arc::new(Shared {
            target,
            open: Mutex::default(),
            connections: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            held: Mutex::default(),
            is_released: Condvar::new(),
        });
        let mine = shared.clone();
        thread::spawn(move || mine.accept(&listener));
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
    pub fn cut(&self) {
        self.shared.cut(|_| true);
    }

    /// Breaks current and future connections from `sources` until [`Proxy::heal`].
    pub fn break_from(&self, sources: &[IpAddr], how: Break) {
        let mut held = self.shared.held();
        match how {
            Break::Silent => held.sources.extend(sources),
            Break::Closed => held.refused.extend(sources),
        }
        drop(held);
        if how == Break::Closed {
            self.shared.cut(|source| sources.contains(&source));
        }
    }

    /// Undoes [`Proxy::break_from`].
    pub fn mend(&self) {
        let mut held = self.shared.held();
        held.sources.clear();
        held.refused.clear();
        drop(held);
        self.shared.is_released.notify_all();
    }

    /// Breaks all connections and lets none through until [`Proxy::open`].
    pub fn close(&self) {
        self.shared.is_closed.store(true, Ordering::Release);
        self.cut();
    }

    /// Like [`Proxy::close`], after forwarding exactly `bytes` more bytes.
    pub fn close_after(&self, bytes: usize) {
        self.shared.held().until_cut = Some(bytes);
    }

    /// Returns whether new connections are refused.
    pub fn is_closed(&self) -> bool {
        self.shared.is_closed.load(Ordering::Acquire)
    }

    /// Stops forwarding until [`Proxy::release`], keeping connections open.
    pub fn hold(&self) {
        self.shared.held().is_held = true;
    }

    /// Like [`Proxy::hold`], after `bytes` more bytes.
    pub fn hold_after(&self, bytes: usize) {
        self.shared.held().after = Some(bytes);
    }

    /// Returns whether forwarding is paused.
    pub fn is_holding(&self) -> bool {
        self.shared.held().is_held
    }

    /// Resumes forwarding.
    pub fn release(&self) {
        *self.shared.held() = Held::default();
        self.shared.is_released.notify_all();
    }

    /// Lets connections through again.
    pub fn open(&self) {
        self.shared.is_closed.store(false, Ordering::Release);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::Release);
        self.close();
        self.release();
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

impl Shared {
    fn open(&self) -> std::sync::MutexGuard<'_, BTreeMap<usize, Joined>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the connections whose source matches `predicate`.
    fn cut(&self, is_cut: impl Fn(IpAddr) -> bool) {
        let open = self.open();
        for joined in open.values().filter(|joined| is_cut(joined.source)) {
            joined.end();
        }
    }

    fn held(&self) -> std::sync::MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts `bytes` towards a scheduled hold, and blocks while traffic for `source` is held.
    fn wait_while_held(&self, bytes: usize, source: IpAddr) {
        let mut held = self.held();
        if let Some(left) = &mut held.after {
            *left = left.saturating_sub(bytes);
            held.is_held |= held.after == Some(0);
        }
        // Ignore poisoning: the guard is dropped at once.
        let is_held = |held: &mut Held| held.is_held || held.sources.contains(&source);
        drop(self.is_released.wait_while(held, is_held));
    }

    /// Returns how many of `bytes` may be forwarded. Closes the proxy if that is fewer than all.
    fn allowance(&self, bytes: usize) -> usize {
        let mut held = self.held();
        let Some(left) = &mut held.until_cut else {
            return bytes;
        };
        let allowed = bytes.min(*left);
        *left -= allowed;
        if allowed < bytes {
            held.until_cut = None;
            self.is_closed.store(true, Ordering::Release);
        }
        allowed
    }

    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        for stream in listener.incoming() {
            if self.has_ended.load(Ordering::Acquire) {
                return;
            }
            let Ok(near) = stream else { continue };
            let Ok(source) = near.peer_addr().map(|source| source.ip()) else {
                continue;
            };
            if self.refuses(source) {
                continue;
            }
            // Many tests deliberately stop the target.
            let _ = self.join(near, source);
        }
    }

    fn refuses(&self, source: IpAddr) -> bool {
        self.is_closed.load(Ordering::Acquire) || self.held().refused.contains(&source)
    }

    fn join(self: &Arc<Self>, near: TcpStream, source: IpAddr) -> io::Result<()> {
        let far = TcpStream::connect(self.target)?;
        for stream in [&near, &far] {
            stream.set_nodelay(true)?;
            sys::set_receive_buffer(stream.as_fd(), RECEIVE_BUFFER)?;
        }
        let number = self.connections.fetch_add(1, Ordering::AcqRel);
        let joined = || -> io::Result<Joined> {
            Ok(Joined {
                number,
                source,
                near: near.try_clone()?,
                far: far.try_clone()?,
            })
        };
        let (there, back) = (joined()?, joined()?.turned());
        self.open().insert(number, joined()?);
        if self.refuses(source) {
            // A disconnect between the accept and the insert above would have missed this connection.
            there.end();
        }
        for way in [there, back] {
            let shared = self.clone();
            thread::spawn(move || shared.carry(way));
        }
        Ok(())
    }

    /// Copies bytes from the near side to the far side.
    fn carry(&self, mut way: Joined) {
        let mut bytes = vec![0; 64 << 10];
        while let Ok(count) = way.near.read(&mut bytes)
            && count > 0
        {
            self.wait_while_held(count, way.source);
            let allowed = self.allowance(count);
            if way.far.write_all(&bytes[..allowed]).is_err() || allowed < count {
                break;
            }
        }
        // Close both sides, whichever one failed.
        way.end();
        self.open().remove(&way.number);
    }
}

impl Joined {
    fn turned(self) -> Joined {
        Joined {
            near: self.far,
            far: self.near,
            ..self
        }
    }

    fn end(&self) {
        for stream in [&self.near, &self.far] {
            // The other side may have closed it already.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}
