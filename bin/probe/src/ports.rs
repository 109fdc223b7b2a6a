//! Selects ports below the ephemeral range, so that outgoing connections cannot take a node's port while it is down.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

/// Linux's default ephemeral port range starts at 32768. The default bus ports, 10000 higher, are below it too.
const RANGE: Range<u16> = 10_000..16_000;

/// Returns a free loopback port that neither this process nor another has handed out recently.
///
/// # Errors
/// Fails if no port in the range is free.
pub fn free_port() -> io::Result<u16> {
    static NEXT: OnceLock<AtomicU16> = OnceLock::new();
    let count = RANGE.len() as u16;
    // Derive the start from the PID so that concurrent processes rarely collide.
    let next = NEXT.get_or_init(|| {
        let start = std::process::id().wrapping_mul(7919) % u32::from(count);
        AtomicU16::new(start as u16)
    });
    let mut candidates =
        (0..count).map(|_| RANGE.start + next.fetch_add(1, Ordering::Relaxed) % count);
    candidates
        .find(|port| reserve_port(*port) && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok())
        .ok_or_else(|| io::ErrorKind::AddrInUse.into())
}

/// Keeps other processes from choosing `port` while no server listens on it, by binding its UDP namesake.
pub fn reserve_port(port: u16) -> bool {
    /// Well below the usual limit on open files.
    const HELD_MAX: usize = 200;
    static HELD: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) else {
        return false;
    };
    let mut held = HELD.lock().unwrap_or_else(PoisonError::into_inner);
    held.push_front(socket);
    held.truncate(HELD_MAX);
    true
}
