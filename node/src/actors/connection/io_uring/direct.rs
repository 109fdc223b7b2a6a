//! Direct `recv(2)` into uninitialized memory, bypassing the ring.
#![expect(unsafe_code, reason = "std reads into initialized memory only")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// Appends at most `max_len` bytes to the spare capacity of `into`. Returns 0 at EOF.
///
/// # Errors
/// `WouldBlock` if no data is available.
pub(super) fn receive_into(
    socket: BorrowedFd<'_>,
    into: &mut Vec<u8>,
    max_len: usize,
) -> io::Result<usize> {
    let spare = into.spare_capacity_mut();
    let length = spare.len().min(max_len);
    // SAFETY: `spare` is writable for `length` bytes.
    let received = unsafe {
        libc::recv(
            socket.as_raw_fd(),
            spare.as_mut_ptr().cast(),
            length,
            libc::MSG_DONTWAIT,
        )
    };
    let count = usize::try_from(received).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has initialized the first `count` bytes of the spare capacity.
    unsafe { into.set_len(into.len() + count) };
    Ok(count)
}
