//! Files and directories.

#[cfg_attr(unix, path = "access_unix.rs")]
#[cfg_attr(windows, path = "access_windows.rs")]
mod access;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

pub use access::*;
pub use system::*;

use crate::SYSTEM;

/// Distinguishes a file from another that has taken its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileId {
    volume: u64,
    index: u64,
}

impl FileAccess {
    /// Returns the permissions of the regular file at `path`, if there is one.
    pub fn at(path: &Path) -> io::Result<Option<FileAccess>> {
        match path.metadata() {
            Ok(metadata) => Ok(FileAccess::of(&metadata)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The size of a file system, and how much of it this user may still write, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct VolumeSpace {
    pub free: u64,
    pub total: u64,
}

/// Returns the bytes that may still be written to the file system of `dir`, if it reports a size.
pub fn free_space(dir: &Path) -> Option<u64> {
    volume_space(dir).map(|it| it.free)
}

/// Returns whether the error means that the volume is full. ZFS, btrfs and CephFS report their size limits as quotas.
pub fn is_volume_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// How long [`write_out`] waits for writeback.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    Started,
    Done,
}

/// Makes a path absolute and resolves links. Unlike std's function, it returns an ordinary path on Windows.
pub fn canonicalize(path: &Path) -> io::Result<PathBuf> {
    dunce::canonicalize(path)
}

/// Returns a name for a file or directory that lasts through renames and reboots, and that a copy does not share.
pub fn lasting_id(path: &Path) -> io::Result<String> {
    // Device numbers can change at a reboot. Some file systems record no time of creation.
    let created = path.metadata()?.created().ok();
    let created = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let nanos = created.unwrap_or_default().as_nanos();
    Ok(format!("{}-{nanos}", id_at(path)?.index))
}

/// Makes a file's data and metadata durable.
pub fn sync_all(file: &File) -> io::Result<()> {
    sync(file, true)
}

/// Makes a file's data durable, with the metadata that is needed to read it.
pub fn sync_data(file: &File) -> io::Result<()> {
    sync(file, false)
}

/// Every fsync of the product passes through here.
#[expect(clippy::disallowed_methods, reason = "the one place that calls them")]
fn sync(file: &File, includes_metadata: bool) -> io::Result<()> {
    let result = match includes_metadata {
        true => file.sync_all(),
        false => file.sync_data(),
    };
    result.or_else(|error| retry_sync(file, error, SYSTEM))
}

/// Writes a range of a file back to the disk, without making it durable.
#[cfg(target_os = "linux")]
pub fn write_out(file: &File, from: u64, to: u64, until: Until) -> io::Result<()> {
    use std::os::fd::AsRawFd;
    // A length of 0 would mean the rest of the file.
    if from == to {
        return Ok(());
    }
    let range = i64::try_from(from).and_then(|from| Ok((from, i64::try_from(to)? - from)));
    let (from, length) = range.map_err(io::Error::other)?;
    let flags = match until {
        Until::Started => libc::SYNC_FILE_RANGE_WRITE,
        Until::Done => {
            libc::SYNC_FILE_RANGE_WAIT_BEFORE
                | libc::SYNC_FILE_RANGE_WRITE
                | libc::SYNC_FILE_RANGE_WAIT_AFTER
        }
    };
    // SAFETY: the call takes no pointers.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), from, length, flags) } {
        0 => Ok(()),
        _ => match io::Error::last_os_error() {
            error if error.kind() == io::ErrorKind::Unsupported => sync_data(file),
            error => Err(error),
        },
    }
}

/// Only Linux can write back a range. Elsewhere an fsync every few megabytes bounds the dirty data.
#[cfg(not(target_os = "linux"))]
pub fn write_out(file: &File, from: u64, to: u64, until: Until) -> io::Result<()> {
    const STEP: u64 = 8 << 20;
    match until == Until::Started && from / STEP != to / STEP {
        true => sync_data(file),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn in_new_dir(name: &str, test: impl FnOnce(&Path)) {
        let dir = std::env::temp_dir().join(format!("almandine {name} {}", std::process::id()));
        fs::create_dir(&dir).unwrap();
        test(&dir);
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_file_is_replaced_durably_and_keeps_its_identity() {
        in_new_dir("rename", |dir| {
            let (old, new) = (dir.join("old"), dir.join("new"));
            fs::write(&old, "1").unwrap();
            fs::write(&new, "2").unwrap();
            let id = id_of(&File::open(&new).unwrap()).unwrap();
            assert_ne!(id_at(&old).unwrap(), id);
            sync_file(&new).unwrap();
            rename(&new, &old).unwrap();
            sync_dir(&open_dir(dir).unwrap()).unwrap();
            assert_eq!(id_at(&old).unwrap(), id);
            fs::hard_link(&old, &new).unwrap();
            assert_eq!(link_count(&old).unwrap(), 2);
            may_write(dir).unwrap();
            assert!(free_space(dir) > Some(0));
            assert!(is_volume_full(&no_space()));
        });
    }

    #[cfg(unix)]
    #[test]
    fn an_exceeded_quota_is_a_full_volume() {
        let is_full = |code| is_volume_full(&io::Error::from_raw_os_error(code));
        assert!(is_full(libc::EDQUOT) && is_full(libc::ENOSPC));
        assert!(!is_full(libc::EIO) && !is_full(libc::EROFS));
    }

    #[cfg(unix)]
    #[test]
    fn only_an_unsupported_full_fsync_falls_back_to_a_plain_one() {
        use crate::System::{Linux, MacOs};
        in_new_dir("fsync", |dir| {
            let file = File::create_new(dir.join("file")).unwrap();
            let retry = |code, system| {
                retry_sync(&file, io::Error::from_raw_os_error(code), system)
                    .map_err(|error| error.raw_os_error())
            };
            assert_eq!(retry(libc::ENOTSUP, MacOs), Ok(()));
            assert_eq!(retry(libc::EIO, MacOs), Err(Some(libc::EIO)));
            assert_eq!(retry(libc::ENOTSUP, Linux), Err(Some(libc::ENOTSUP)));
        });
    }

    #[test]
    fn locked_and_deleted_files_stay_readable() {
        in_new_dir("read", |dir| {
            let path = dir.join("file");
            let file = File::create_new(&path).unwrap();
            file.try_lock().unwrap();
            assert!(File::open(&path).unwrap().try_lock().is_err());
            assert_eq!(read_despite_lock(&path).unwrap(), b"");
            write_all_at(&file, b"cd", 2).unwrap();
            write_all_at(&file, b"ab", 0).unwrap();
            assert_eq!(read_despite_lock(&path).unwrap(), b"abcd");
            fs::remove_file(path).unwrap();
            let mut bytes = [0; 2];
            read_exact_at(&file, &mut bytes, 1).unwrap();
            assert_eq!(&bytes, b"bc");
            assert_eq!(
                read_exact_at(&file, &mut bytes, 3).unwrap_err().kind(),
                io::ErrorKind::UnexpectedEof
            );
        });
    }
}
