//! Calls on open files.

use std::ffi::c_int;
use std::time::Duration;
use std::{mem, slice};

use libc::{EINVAL, ENOSYS};

use super::Address;
use crate::os::descriptors::{Fd, Object};
use crate::os::disk::{Condition, Disk, InodeId, Kind};
use crate::os::kernel::{self, OpenFile, with};
use crate::os::{FileAction, HostId, Outcome, Step};

pub(super) fn with_file<T>(fd: Fd, work: impl FnOnce(&mut OpenFile, &mut Disk) -> T) -> Outcome<T> {
    with(|kernel| {
        let Object::File(index) = kernel.descriptors.get(fd)? else {
            return Err(EINVAL);
        };
        let file = &mut kernel.files[index];
        let disk = &mut kernel.hosts[file.host].disk;
        Ok(work(file, disk))
    })
}

/// The step belongs to the file's host, because all hosts share sled's threads.
pub(super) fn change<T>(
    fd: Fd,
    action: FileAction,
    work: impl FnOnce(&mut OpenFile, &mut Disk) -> Outcome<T>,
) -> Outcome<T> {
    let (host, path) = with_file(fd, |file, disk| (file.host, disk.path_of(file.inode)))?;
    kernel::announce(host, Step::File(action, &path));
    with_file(fd, work)?
}

pub(super) fn status(host: HostId, disk: &Disk, id: InodeId) -> libc::stat64 {
    // SAFETY: all fields are integers.
    let mut status: libc::stat64 = unsafe { mem::zeroed() };
    let inode = disk.inode(id);
    status.st_dev = host as u64;
    status.st_ino = (host << 32 | id) as u64;
    status.st_nlink = disk.link_count(id) as u64;
    status.st_size = inode.live.contents.length() as i64;
    status.st_mode = match inode.kind {
        Kind::File => libc::S_IFREG | 0o600,
        Kind::Directory => libc::S_IFDIR | 0o700,
    };
    status
}

pub(super) fn read(fd: Fd, into: &mut [u8]) -> Outcome<usize> {
    let delay = with_file(fd, |file, disk| {
        let Condition::SlowToLoad(delay) = disk.condition else {
            return None;
        };
        let path = disk.path_of(file.inode);
        (path.ends_with(".rdb") || path.ends_with(".aof")).then(|| {
            disk.condition = Condition::Healthy;
            delay
        })
    })?;
    if let Some(delay) = delay {
        kernel::take_time(delay);
    }
    with_file(fd, |file, disk| {
        let contents = &disk.inode(file.inode).live.contents;
        let count = contents.read(file.position, into);
        file.position += count;
        count
    })
}

fn sync(fd: Fd) -> Outcome<c_int> {
    let (version, condition) = with_file(fd, |file, disk| {
        (disk.start_sync(file.inode), disk.condition)
    })?;
    let spread_us = if condition == Condition::Slow {
        600_000
    } else {
        2000
    };
    kernel::take_time(Duration::from_micros(
        100 + with(|kernel| kernel.rng.below(spread_us)) as u64,
    ));
    change(fd, FileAction::Fsync, |file, disk| {
        disk.finish_sync(file.inode, version)
    })
    .and(Ok(0))
}

replace! {
    fn fsync(fd: Fd) -> c_int { sync(fd) }
    fn fdatasync(fd: Fd) -> c_int { sync(fd) }
    // It promises nothing about durability.
    fn sync_file_range(_fd: Fd, _start: i64, _length: i64, _flags: c_int) -> c_int { Ok(0) }
    // A host has no second process.
    fn flock(_fd: Fd, _operation: c_int) -> c_int { Ok(0) }
    fn fchmod(_fd: Fd, _mode: c_int) -> c_int { Ok(0) }

    // Callers fall back on reads and writes.
    fn fallocate(_fd: Fd, _mode: c_int, _start: i64, _length: i64) -> c_int { Err(libc::EOPNOTSUPP) }
    fn sendfile64(_to: Fd, _from: Fd, _at: Address, _length: usize) -> usize { Err(ENOSYS) }
    fn copy_file_range(_from: Fd, _from_at: Address, _to: Fd, _to_at: Address, _length: usize, _flags: c_int) -> usize { Err(ENOSYS) }

    fn pread64(fd: Fd, into: *mut u8, length: usize, at: usize) -> usize {
        let into = slice::from_raw_parts_mut(into, length);
        with_file(fd, |file, disk| disk.inode(file.inode).live.contents.read(at, into))
    }

    fn pwrite64(fd: Fd, bytes: *const u8, length: usize, at: usize) -> usize {
        change(fd, FileAction::Write, |file, disk| disk.write(file.inode, at, slice::from_raw_parts(bytes, length)))
    }

    fn ftruncate64(fd: Fd, length: usize) -> c_int {
        change(fd, FileAction::Truncate, |file, disk| {
            disk.resize(file.inode, length);
            Ok(0)
        })
    }

    fn lseek64(fd: Fd, offset: isize, origin: c_int) -> usize {
        with_file(fd, |file, disk| {
            let base = match origin {
                libc::SEEK_SET => 0,
                libc::SEEK_CUR => file.position,
                libc::SEEK_END => disk.inode(file.inode).live.contents.length(),
                _ => return Err(EINVAL),
            };
            file.position = base.checked_add_signed(offset).ok_or(EINVAL)?;
            Ok(file.position)
        })?
    }

    fn fstat64(fd: Fd, into: *mut libc::stat64) -> c_int {
        *into = with_file(fd, |file, disk| status(file.host, disk, file.inode))?;
        Ok(0)
    }
}
