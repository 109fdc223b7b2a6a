//! Records the packets of a private network.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsRawFd, FromRawFd};
use std::process::Command;

use super::check;

/// The kernel holds the packets until the capture ends.
const BUFFER_BYTES: i32 = 512 << 20;

/// A packet socket in a network namespace that has only a loopback interface.
pub struct Capture(File);

impl Capture {
    /// Moves the calling thread, and the threads and processes that it starts later, into a new network namespace.
    ///
    /// # Errors
    /// Fails without root or `ip`.
    pub fn in_new_network() -> io::Result<Capture> {
        // SAFETY: no memory is passed.
        check(unsafe { libc::unshare(libc::CLONE_NEWNET) })?;
        let status = Command::new("ip")
            .args(["link", "set", "lo", "up"])
            .status()?;
        if !status.success() {
            return Err(io::Error::other(format!("ip link: {status}")));
        }
        let kind = libc::SOCK_RAW | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
        let protocol = i32::from((libc::ETH_P_ALL as u16).to_be());
        // SAFETY: no memory is passed, and the new descriptor has no other owner.
        let socket =
            unsafe { File::from_raw_fd(check(libc::socket(libc::AF_PACKET, kind, protocol))?) };
        let bytes = BUFFER_BYTES;
        // SAFETY: the option is a number that lives until the call returns, and its size is passed.
        check(unsafe {
            libc::setsockopt(
                socket.as_raw_fd(),
                libc::SOL_SOCKET,
                libc::SO_RCVBUFFORCE,
                (&raw const bytes).cast(),
                size_of_val(&bytes) as libc::socklen_t,
            )
        })?;
        Ok(Capture(socket))
    }

    /// Returns the bytes of all packets so far.
    ///
    /// # Errors
    /// Fails if the kernel has dropped a packet.
    pub fn finish(mut self) -> io::Result<Vec<u8>> {
        let (mut all, mut packet) = (Vec::new(), vec![0; 1 << 18]);
        loop {
            match self.0.read(&mut packet) {
                Ok(length) => all.extend(&packet[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        let mut counts = libc::tpacket_stats {
            tp_packets: 0,
            tp_drops: 0,
        };
        let mut size = size_of_val(&counts) as libc::socklen_t;
        // SAFETY: the structure and its size live until the call returns.
        check(unsafe {
            libc::getsockopt(
                self.0.as_raw_fd(),
                libc::SOL_PACKET,
                libc::PACKET_STATISTICS,
                (&raw mut counts).cast(),
                &raw mut size,
            )
        })?;
        match counts.tp_drops {
            0 => Ok(all),
            drops => Err(io::Error::other(format!("{drops} packets were dropped"))),
        }
    }
}
