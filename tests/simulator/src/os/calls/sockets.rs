//! Calls on TCP sockets.

use std::ffi::c_int;
use std::net::Ipv4Addr;
use std::slice;
use std::time::Duration;

use libc::{EAGAIN, SOL_SOCKET, sockaddr_in};

use super::Address;
use crate::os::descriptors::{Fd, Object};
use crate::os::kernel::{self, Kernel, with};
use crate::os::network::{Network, Socket, SocketId};
use crate::os::threads::Signal;
use crate::os::{Outcome, Step, TEST_HOST, halt_if_ghost};

pub(super) fn id(fd: Fd) -> Outcome<SocketId> {
    halt_if_ghost();
    match with(|kernel| kernel.descriptors.get(fd))? {
        Object::Socket(id) => Ok(id),
        _ => Err(libc::ENOTSOCK),
    }
}

pub(super) fn with_socket<T>(fd: Fd, work: impl FnOnce(&mut Socket) -> T) -> Outcome<T> {
    id(fd).map(|id| with(|kernel| work(&mut kernel.network.sockets[id])))
}

fn add_descriptor(kernel: &mut Kernel, id: SocketId, flags: c_int) -> Fd {
    kernel.network.sockets[id].is_nonblocking = flags & libc::SOCK_NONBLOCK != 0;
    kernel.add_descriptor(|_| Object::Socket(id))
}

/// On a blocking socket, repeats `attempt` for as long as it fails with EAGAIN.
fn retry<T>(
    fd: Fd,
    timeout: Option<Duration>,
    mut attempt: impl FnMut(&mut Network, SocketId) -> Outcome<T>,
) -> Outcome<T> {
    let id = id(fd)?;
    let deadline = kernel::deadline(timeout);
    let blocks = !with_socket(fd, |socket| socket.is_nonblocking)?;
    loop {
        match with(|kernel| attempt(&mut kernel.network, id)) {
            Err(EAGAIN) if blocks && kernel::wait(Signal::Ready(Object::Socket(id)), deadline) => {}
            outcome => return outcome,
        }
    }
}

pub(super) fn send_bytes(fd: Fd, bytes: &[u8]) -> Outcome<usize> {
    let id = id(fd)?;
    let host = with(|kernel| kernel.threads.host());
    let peer = with(|kernel| kernel.network.peer_host(id));
    if host != TEST_HOST && peer != Some(TEST_HOST) {
        kernel::announce(host, Step::Send(peer, bytes));
    }
    retry(
        fd,
        with_socket(fd, |socket| socket.send_timeout)?,
        |network, id| network.send(id, bytes),
    )
}

pub(super) fn receive(fd: Fd, into: &mut [u8], flags: c_int) -> Outcome<usize> {
    retry(
        fd,
        with_socket(fd, |socket| socket.receive_timeout)?,
        |network, id| {
            let count = network.peek(id, into)?;
            if flags & libc::MSG_PEEK == 0 {
                network.consume(id, count);
            }
            Ok(count)
        },
    )
}

fn address(port: u16) -> (sockaddr_in, u32) {
    let sin_addr = libc::in_addr {
        s_addr: Ipv4Addr::LOCALHOST.to_bits().to_be(),
    };
    (
        sockaddr_in {
            sin_family: libc::AF_INET as u16,
            sin_port: port.to_be(),
            sin_addr,
            sin_zero: [0; 8],
        },
        size_of::<sockaddr_in>() as u32,
    )
}

replace! {
    fn socket(family: c_int, flags: c_int, _protocol: c_int) -> Fd {
        halt_if_ghost();
        if family != libc::AF_INET {
            return Err(libc::EAFNOSUPPORT);
        }
        Ok(with(|kernel| {
            let id = kernel.network.open(kernel.threads.host());
            add_descriptor(kernel, id, flags)
        }))
    }

    fn socketpair(_family: c_int, flags: c_int, _protocol: c_int, into: *mut [Fd; 2]) -> c_int {
        *into = with(|kernel| {
            let first = kernel.network.open(kernel.threads.host());
            let second = kernel.network.open_peer(first, kernel.threads.host());
            [first, second].map(|id| add_descriptor(kernel, id, flags))
        });
        Ok(0)
    }

    fn getaddrinfo(_name: Address, _service: Address, _hints: Address, _into: Address) -> c_int { Ok(libc::EAI_NONAME) }

    fn bind(fd: Fd, address: *const sockaddr_in, _length: u32) -> c_int {
        if let port @ 1.. = u16::from_be((*address).sin_port) {
            with_socket(fd, |socket| socket.port = port)?;
        }
        Ok(0)
    }

    fn listen(fd: Fd, _backlog: c_int) -> c_int { retry(fd, None, Network::listen).and(Ok(0)) }

    fn accept4(fd: Fd, peer: *mut sockaddr_in, length: *mut u32, flags: c_int) -> Fd {
        let id = retry(fd, None, Network::accept)?;
        let accepted = with(|kernel| add_descriptor(kernel, id, flags));
        if !peer.is_null() {
            getpeername(accepted, peer, length);
        }
        Ok(accepted)
    }

    fn connect(fd: Fd, address: *const sockaddr_in, _length: u32) -> c_int {
        let id = id(fd)?;
        with(|kernel| kernel.network.connect(id, u16::from_be((*address).sin_port)));
        let peer = retry(fd, None, |network, id| network.sockets[id].peer.ok_or(network.sockets[id].error.unwrap_or(EAGAIN)));
        match peer {
            Err(EAGAIN) => Err(libc::EINPROGRESS),
            peer => peer.and(Ok(0)),
        }
    }

    fn send(fd: Fd, bytes: *const u8, length: usize, _flags: c_int) -> usize { send_bytes(fd, slice::from_raw_parts(bytes, length)) }
    fn recv(fd: Fd, into: *mut u8, length: usize, flags: c_int) -> usize { receive(fd, slice::from_raw_parts_mut(into, length), flags) }

    fn shutdown(fd: Fd, direction: c_int) -> c_int {
        let id = id(fd)?;
        if direction != libc::SHUT_RD {
            with(|kernel| kernel.network.finish(id));
        }
        Ok(0)
    }

    fn getsockname(fd: Fd, into: *mut sockaddr_in, length: *mut u32) -> c_int {
        (*into, *length) = address(with_socket(fd, |socket| socket.port)?);
        Ok(0)
    }

    fn getpeername(fd: Fd, into: *mut sockaddr_in, length: *mut u32) -> c_int {
        (*into, *length) = address(with_socket(fd, |socket| socket.peer.and(Some(socket.peer_port)))?.ok_or(libc::ENOTCONN)?);
        Ok(0)
    }

    // The other options are tuning.
    fn setsockopt(fd: Fd, level: c_int, option: c_int, value: *const libc::timeval, _length: u32) -> c_int {
        let timeout = || Some(Duration::new((*value).tv_sec as u64, (*value).tv_usec as u32 * 1000)).filter(|time| !time.is_zero());
        with_socket(fd, |socket| match (level, option) {
            (SOL_SOCKET, libc::SO_RCVTIMEO) => socket.receive_timeout = timeout(),
            (libc::IPPROTO_TCP, libc::TCP_KEEPIDLE) => socket.keepalive = Some(Duration::from_secs(*value.cast::<c_int>() as u64)),
            (SOL_SOCKET, libc::SO_SNDTIMEO) => socket.send_timeout = timeout(),
            (SOL_SOCKET, libc::SO_RCVLOWAT) => socket.receive_threshold = *value.cast::<c_int>() as usize,
            _ => {}
        })?;
        if (level, option) == (SOL_SOCKET, libc::SO_RCVLOWAT) {
            let id = id(fd)?;
            with(|kernel| kernel.network.changed.push(id));
        }
        Ok(0)
    }

    fn getsockopt(fd: Fd, level: c_int, option: c_int, into: *mut c_int, _length: Address) -> c_int {
        if (level, option) != (SOL_SOCKET, libc::SO_ERROR) {
            return Err(libc::ENOPROTOOPT);
        }
        *into = with_socket(fd, |socket| socket.error.unwrap_or(0))?;
        Ok(0)
    }
}
