//! An interface for the file operations that durability depends on, with a real and a simulated implementation.
//!
//! A directory entry is durable once its directory is fsynced, and data once its file is. Code built on this module is
//! tested against [`CrashDisk`], which may lose anything else.

mod crash;
mod real;
pub mod spare;

use std::fmt::Debug;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::Path;

use almandine_platform::fs::{FileAccess, rename, sync_all};

pub use crash::CrashDisk;
pub use real::RealDisk;

use crate::Rng;

/// Writes `bytes` random bytes. A file system that compresses or deduplicates must store all of them, unlike zeros.
///
/// # Errors
/// Returns the first I/O error.
pub fn write_incompressible(out: &mut impl io::Write, bytes: u64) -> io::Result<()> {
    // Each call has another seed, because the files of several nodes may share a deduplicating pool.
    let mut rng = Rng::new(RandomState::new().hash_one(bytes));
    let mut block = vec![[0; 8]; 8 << 10];
    let mut left = bytes;
    while left > 0 {
        block.fill_with(|| rng.bits().to_le_bytes());
        let block = block.as_flattened();
        let part = left.min(block.len() as u64);
        out.write_all(&block[..part as usize])?;
        left -= part;
    }
    Ok(())
}

/// Fsyncs the parent directory of `path`, making its creation, rename or removal durable.
///
/// # Errors
/// On an I/O error, or if the directory no longer exists.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    RealDisk.open_dir(parent(path))?.sync_entries()
}

/// Atomically and durably replaces the contents of a file with `parts`. The file keeps its permissions.
///
/// # Errors
/// Returns the first I/O error. The old file is intact unless the rename succeeded.
pub fn replace_file(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    replace(path, parts, FileAccess::at(path)?)
}

/// Like [`replace_file`], for contents that add a secret: a file that every user can read becomes private.
///
/// # Errors
/// See [`replace_file`].
pub fn replace_file_with_secret(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let access = FileAccess::at(path)?.map(FileAccess::for_secrets);
    replace(path, parts, access)
}

fn replace(path: &Path, parts: &[&[u8]], access: Option<FileAccess>) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    // Several nodes may share one configuration or ACL file.
    temporary.push(format!(".{}.tmp", std::process::id()));
    let write = || {
        let file = fs::File::create(&temporary)?;
        if let Some(access) = access {
            access.apply(temporary.as_ref())?;
        }
        parts.iter().try_for_each(|part| file.write_all(part))?;
        sync_all(&file)?;
        drop(file);
        rename(temporary.as_ref(), path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    sync_parent(path)
}

/// Returns the directory that contains `path`.
pub fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// A file system.
pub trait Disk: Debug + Clone {
    /// A file open for appending.
    type File: DiskFile;
    /// A file open for reading.
    type Reader: io::Read + io::Seek;
    type Dir: DiskDir;

    /// Creates an empty file, replacing any existing one.
    fn create(&self, path: &Path) -> io::Result<Self::File>;
    /// Opens a file for appending.
    fn append(&self, path: &Path) -> io::Result<Self::File>;
    /// Opens a file for reading.
    fn read(&self, path: &Path) -> io::Result<Self::Reader>;
    /// Returns a file's size in bytes.
    fn length(&self, path: &Path) -> io::Result<u64>;
    /// Truncates a file to `length` bytes and fsyncs it.
    fn truncate(&self, path: &Path, length: u64) -> io::Result<()>;
    /// Fsyncs a file that need not be writable.
    fn sync_file(&self, path: &Path) -> io::Result<()>;
    /// Writes the bytes of a file from `position` on again, without an fsync. After a failed fsync, Linux keeps the
    /// unwritten pages in its cache, but no later fsync writes them.
    fn write_again(&self, path: &Path, position: u64) -> io::Result<()>;
    /// Renames a file. If it replaces the destination, it takes over its permissions.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives other users the access to `path` that they have to `model`, if that exists.
    fn copy_access(&self, model: &Path, path: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    fn exists(&self, path: &Path) -> bool;
    /// Creates a directory unless it exists.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Opens a directory for fsync. Call before changing it: opening can fail for lack of file descriptors, which would
    /// leave a change that cannot be made durable.
    fn open_dir(&self, path: &Path) -> io::Result<Self::Dir>;
}

/// An open directory.
pub trait DiskDir: Debug {
    /// Fsyncs the directory.
    fn sync_entries(&self) -> io::Result<()>;
}

/// A file that is being written. One thread may write while another syncs.
pub trait DiskFile: Debug + Send + Sync {
    /// Appends all of `bytes`. After an error some of them may have been appended.
    fn write_all(&self, bytes: &[u8]) -> io::Result<()>;
    /// Writes `bytes` where the next appends will overwrite them. After an error, call [`DiskFile::set_len`].
    fn write_ahead(&self, bytes: &[u8]) -> io::Result<()>;
    /// Makes everything written so far durable.
    fn sync(&self) -> io::Result<()>;
    /// Truncates the file to `length` bytes, to undo a partial write.
    fn set_len(&self, length: u64) -> io::Result<()>;
}
