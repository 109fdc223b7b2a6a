//! Calls on descriptors of any kind, and the waits for them.

use std::ffi::{c_int, c_void};
use std::slice;
use std::time::Duration;

use libc::{EAGAIN, EINVAL, EPOLLERR, EPOLLHUP, epoll_event, iovec};

use super::{files, sockets};
use crate::os::descriptors::{Fd, Object};
use crate::os::kernel::{self, Kernel, with};
use crate::os::threads::Signal;
use crate::os::{FileAction, Outcome, halt_if_ghost};

fn object(fd: Fd) -> Outcome<Object> {
    with(|kernel| kernel.descriptors.get(fd))
}

fn deadline(timeout_ms: c_int) -> Duration {
    kernel::deadline(u64::try_from(timeout_ms).ok().map(Duration::from_millis))
}

fn write_bytes(fd: Fd, bytes: &[u8]) -> Outcome<usize> {
    if [libc::STDOUT_FILENO, libc::STDERR_FILENO].contains(&fd) {
        with(|kernel| kernel.print(kernel.threads.host(), &String::from_utf8_lossy(bytes)));
        return Ok(bytes.len());
    }
    match object(fd)? {
        Object::Socket(_) => sockets::send_bytes(fd, bytes),
        Object::File(_) => files::change(fd, FileAction::Write, |file, disk| {
            if file.appends {
                file.position = disk.inode(file.inode).live.contents.length();
            }
            let count = disk.write(file.inode, file.position, bytes)?;
            file.position += count;
            Ok(count)
        }),
        waker => {
            with(|kernel| kernel.descriptors.notify(waker, &mut kernel.threads));
            kernel::preempt();
            Ok(bytes.len())
        }
    }
}

fn collect_events(kernel: &mut Kernel, epoll: Object, into: &mut [epoll_event]) -> c_int {
    let mut count = 0;
    for (object, mut event) in kernel.descriptors.take_changed(epoll) {
        let ready = match object {
            Object::Socket(socket) => kernel.network.events(socket),
            _ => libc::EPOLLIN,
        };
        event.events = ready as u32 & (event.events | (EPOLLERR | EPOLLHUP) as u32);
        if event.events != 0 {
            into[count] = event;
            count += 1;
        }
    }
    count as c_int
}

replace! {
    fn write(fd: Fd, bytes: *const c_void, length: usize) -> isize {
        write_bytes(fd, slice::from_raw_parts(bytes.cast(), length)).map(usize::cast_signed)
    }

    fn writev(fd: Fd, parts: *const iovec, count: c_int) -> usize {
        let parts = slice::from_raw_parts(parts, count as usize).iter();
        let parts = Vec::from_iter(parts.map(|part| slice::from_raw_parts(part.iov_base.cast::<u8>(), part.iov_len)));
        write_bytes(fd, &parts.concat())
    }

    fn sendmsg(fd: Fd, message: *const libc::msghdr, _flags: c_int) -> usize {
        Ok(writev(fd, (*message).msg_iov, (*message).msg_iovlen as c_int))
    }

    fn read(fd: Fd, into: *mut c_void, length: usize) -> isize {
        let into = slice::from_raw_parts_mut(into.cast(), length);
        let received = match object(fd)? {
            Object::Socket(_) => sockets::receive(fd, into, 0),
            Object::File(_) => files::read(fd, into),
            _ => Err(EAGAIN),
        };
        received.map(usize::cast_signed)
    }

    fn close(fd: Fd) -> c_int {
        with(|kernel| kernel.close(fd));
        Ok(0)
    }

    fn fcntl(fd: Fd, command: c_int, argument: usize) -> c_int {
        match command {
            libc::F_DUPFD_CLOEXEC => object(fd).map(|object| with(|kernel| kernel.add_descriptor(|_| object))),
            libc::F_GETFL => sockets::with_socket(fd, |socket| c_int::from(socket.is_nonblocking) * libc::O_NONBLOCK),
            libc::F_SETFL => Ok(ioctl(fd, libc::FIONBIO, &mut (argument as c_int & libc::O_NONBLOCK))),
            libc::F_GETFD | libc::F_SETFD => Ok(0),
            _ => Err(EINVAL),
        }
    }

    fn ioctl(fd: Fd, request: u64, argument: *mut c_int) -> c_int {
        match request {
            libc::FIONBIO => sockets::with_socket(fd, |socket| socket.is_nonblocking = *argument != 0)?,
            libc::FIONREAD => *argument = sockets::with_socket(fd, |socket| socket.received.len())? as c_int,
            _ => return Err(libc::ENOTTY),
        }
        Ok(0)
    }

    fn isatty(_fd: Fd) -> c_int { Ok(0) }
    fn eventfd(_initial: c_int, _flags: c_int) -> Fd { Ok(with(|kernel| kernel.add_descriptor(Object::Waker))) }
    fn epoll_create1(_flags: c_int) -> Fd { Ok(with(|kernel| kernel.add_descriptor(Object::Epoll))) }

    fn epoll_ctl(epoll: Fd, operation: c_int, fd: Fd, interest: *const epoll_event) -> c_int {
        halt_if_ghost();
        let interest = (operation != libc::EPOLL_CTL_DEL).then(|| *interest);
        let epoll = object(epoll)?;
        let watched = object(fd)?;
        with(|kernel| {
            kernel.descriptors.watch(epoll, fd, watched, interest);
            if let (Object::Socket(socket), Some(interest)) = (watched, interest)
                && kernel.network.events(socket) as u32 & interest.events != 0
            {
                kernel.network.changed.push(socket);
            }
        });
        Ok(0)
    }

    fn epoll_wait(epoll: Fd, into: *mut epoll_event, capacity: c_int, timeout_ms: c_int) -> c_int {
        halt_if_ghost();
        let into = slice::from_raw_parts_mut(into, capacity as usize);
        let epoll = object(epoll)?;
        let deadline = deadline(timeout_ms);
        loop {
            let count = with(|kernel| collect_events(kernel, epoll, into));
            if count > 0 || !kernel::wait(Signal::Ready(epoll), deadline) {
                return Ok(count);
            }
        }
    }

    fn poll(request: *mut libc::pollfd, count: usize, timeout_ms: c_int) -> c_int {
        assert_eq!(count, 1, "only a poll of one socket is simulated");
        let request = &mut *request;
        let socket = sockets::id(request.fd)?;
        let deadline = deadline(timeout_ms);
        loop {
            let events = with(|kernel| kernel.network.events(socket)) as i16;
            request.revents = events & (request.events | libc::POLLERR | libc::POLLHUP);
            if request.revents != 0 || !kernel::wait(Signal::Ready(Object::Socket(socket)), deadline) {
                return Ok((request.revents != 0).into());
            }
        }
    }
}
