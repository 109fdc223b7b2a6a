//! Files on Linux and macOS.

use std::ffi::CString;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use super::{FileId, VolumeSpace, sync_all, sync_data};
use crate::{System, check};

pub const NULL_DEVICE: &str = "/dev/null";
/// The characters that make a file name a path.
pub const SEPARATORS: &[char] = &['/'];
/// Whether a directory can be renamed while a file in it is open.
pub const RENAMES_BUSY_DIRS: bool = true;

/// Opens a directory for [`sync_dir`].
pub fn open_dir(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Makes the creations, renames and removals in a directory durable.
pub fn sync_dir(dir: &File) -> io::Result<()> {
    sync_all(dir)
}

/// Handles a failed sync. On macOS std uses `F_FULLFSYNC`, which file systems such as SMB lack, so a plain fsync is the
/// most that they offer. Any other error stands: after an I/O error, a second fsync can succeed without the data.
pub(super) fn retry_sync(file: &File, error: io::Error, system: System) -> io::Result<()> {
    const UNSUPPORTED: [i32; 4] = [libc::ENOTSUP, libc::EOPNOTSUPP, libc::ENOTTY, libc::EINVAL];
    let is_unsupported = error
        .raw_os_error()
        .is_some_and(|code| UNSUPPORTED.contains(&code));
    if system != System::MacOs || !is_unsupported {
        return Err(error);
    }
    loop {
        // SAFETY: the call takes no pointers.
        match check(unsafe { libc::fsync(file.as_raw_fd()) } == 0) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Opens a file with the least access that allows an fsync.
pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Fsyncs a file that need not be writable.
pub fn sync_file(path: &Path) -> io::Result<()> {
    sync_data(&open_to_sync(path)?)
}

/// Renames a file or directory, atomically replacing a file at `to`.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Reads a file on which another handle may hold a lock.
pub fn read_despite_lock(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path)
}

/// Reads at an offset. The position of the handle is unspecified afterwards.
pub fn read_exact_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    file.read_exact_at(bytes, offset)
}

/// Writes at an offset. The position of the handle is unspecified afterwards.
pub fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

/// Duplicates the inherited descriptor that a path such as `/dev/stdout` names. Returns `None` for any other path.
///
/// Linux would open the descriptor's file again, which fails for a socket and for a pipe of another user.
pub fn inherited_output(path: &Path) -> Option<io::Result<File>> {
    const LINKS_MAX: usize = 8;
    let follow = |link: &std::path::PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let links = std::iter::successors(Some(path.to_owned()), follow);
    let descriptor = links.take(LINKS_MAX).find_map(|it| descriptor_at(&it))?;
    Some(duplicate_output(descriptor))
}

fn descriptor_at(path: &Path) -> Option<RawFd> {
    match (path.parent()?.to_str()?, path.file_name()?.to_str()?) {
        ("/dev", "stdout") => Some(libc::STDOUT_FILENO),
        ("/dev", "stderr") => Some(libc::STDERR_FILENO),
        ("/dev/fd" | "/proc/self/fd", number) => number.parse().ok(),
        _ => None,
    }
}

fn duplicate_output(descriptor: RawFd) -> io::Result<File> {
    // SAFETY: the call takes no pointers, and fails if the descriptor is not open.
    let control = |command| unsafe { libc::fcntl(descriptor, command, 0) };
    let flags = control(libc::F_GETFD);
    // The process opens all its files and sockets with this flag, and a log must not be written into one of those.
    if flags == -1 || flags & libc::FD_CLOEXEC != 0 {
        return Err(io::Error::other("the descriptor was not inherited"));
    }
    let status = control(libc::F_GETFL);
    if status & libc::O_ACCMODE == libc::O_RDONLY {
        return Err(io::Error::other("the descriptor is not open for writing"));
    }
    let duplicate = control(libc::F_DUPFD_CLOEXEC);
    check(duplicate != -1)?;
    // SAFETY: the descriptor is new, so no other value owns it.
    let file = unsafe { File::from_raw_fd(duplicate) };
    if file.metadata()?.is_file() {
        // systemd opens a file at its start, where new records would replace those of the previous run.
        // SAFETY: the call takes no pointers.
        check(unsafe { libc::fcntl(duplicate, libc::F_SETFL, status | libc::O_APPEND) } != -1)?;
    }
    Ok(file)
}

pub fn id_of(file: &File) -> io::Result<FileId> {
    file.metadata().map(id)
}

pub fn id_at(path: &Path) -> io::Result<FileId> {
    path.metadata().map(id)
}

fn id(metadata: Metadata) -> FileId {
    FileId {
        volume: metadata.dev(),
        index: metadata.ino(),
    }
}

/// Returns the number of hard links to a file.
pub fn link_count(path: &Path) -> io::Result<u64> {
    Ok(path.metadata()?.nlink())
}

/// Succeeds if this user may write to an existing file or directory.
pub fn may_write(path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: `path` is NUL-terminated and outlives the call.
    check(unsafe { libc::access(path.as_ptr(), libc::W_OK) } == 0)
}

/// Returns the space of the file system of `dir`, if it reports a size.
pub fn volume_space(dir: &Path) -> Option<VolumeSpace> {
    let dir = CString::new(dir.as_os_str().as_bytes()).ok()?;
    // SAFETY: `statvfs` holds only integers, so all zeros is a valid value.
    let mut found: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the string is NUL-terminated, and `found` is writable for the call.
    let failed = unsafe { libc::statvfs(dir.as_ptr(), &raw mut found) } != 0;
    let bytes =
        |blocks| u64::try_from(u128::from(blocks) * u128::from(found.f_frsize)).unwrap_or(u64::MAX);
    (!failed && found.f_blocks > 0).then(|| VolumeSpace {
        free: bytes(found.f_bavail),
        total: bytes(found.f_blocks),
    })
}

/// The error of a write to a full volume.
pub fn no_space() -> io::Error {
    io::Error::from_raw_os_error(libc::ENOSPC)
}

/// Returns whether the error means that file descriptors are exhausted, which is not a disk failure.
pub fn is_out_of_files(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// Opens a file for reading and writing that bypass the page cache. Buffers, offsets and lengths must be multiples of
/// 4 KiB. Fails with `InvalidInput` if the file system cannot do that.
pub fn open_direct(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(target_os = "linux")]
    options.custom_flags(libc::O_DIRECT);
    let file = options.read(true).write(true).open(path)?;
    #[cfg(target_os = "macos")]
    // SAFETY: the call takes no pointers.
    check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_NOCACHE, 1) } == 0)?;
    Ok(file)
}

/// Returns the space of a range to the file system, if it supports holes. The range's contents are lost.
/// Returns whether the space was freed.
pub fn punch_hole(file: &File, offset: u64, length: u64) -> bool {
    let (fd, offset, length) = (file.as_raw_fd(), offset.cast_signed(), length.cast_signed());
    #[cfg(target_os = "linux")]
    // SAFETY: the call takes no pointers.
    let status = unsafe {
        libc::fallocate(
            fd,
            libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE,
            offset,
            length,
        )
    };
    #[cfg(target_os = "macos")]
    // SAFETY: the range outlives the call.
    let status = unsafe {
        libc::fcntl(
            fd,
            libc::F_PUNCHHOLE,
            &libc::fpunchhole_t {
                fp_flags: 0,
                reserved: 0,
                fp_offset: offset,
                fp_length: length,
            },
        )
    };
    status == 0
}

/// Whether two existing paths are on the same volume.
pub fn share_volume(first: &Path, second: &Path) -> bool {
    let device = |path: &Path| {
        path.metadata()
            .ok()
            .map(|metadata| std::os::unix::fs::MetadataExt::dev(&metadata))
    };
    device(first).is_some() && device(first) == device(second)
}
