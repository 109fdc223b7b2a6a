//! Selects ports below the ephemeral range, so that outgoing connections cannot take a node's port while it is down.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

/// Linux's default ephemeral port range starts at 32768. The default bus ports, 10000 higher, are below it too.
const RANGE: Range<u16> = 10_000..16_000;

/// Returns a free loopback port that this process has not handed out recently.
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
        .find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok())
        .ok_or_else(|| io::ErrorKind::AddrInUse.into())
}
