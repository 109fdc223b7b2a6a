//! Files on Windows, where a flush needs write access, locks are mandatory, and an open handle can block a rename.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::windows::ffi::OsStrExt;
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};
use std::path::Path;
use std::ptr::{null, null_mut};
use std::time::{Duration, Instant};

use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_DISK_FULL, ERROR_INVALID_FUNCTION, ERROR_SHARING_VIOLATION,
    ERROR_TOO_MANY_OPEN_FILES,
};
use windows_sys::Win32::Networking::WinSock::WSAEMFILE;
use windows_sys::Win32::Storage::FileSystem::{
    BY_HANDLE_FILE_INFORMATION, FILE_APPEND_DATA, FILE_FLAG_BACKUP_SEMANTICS,
    FILE_FLAG_NO_BUFFERING, FILE_WRITE_DATA, GetDiskFreeSpaceExW, GetFileInformationByHandle,
    MOVEFILE_REPLACE_EXISTING, MOVEFILE_WRITE_THROUGH, MoveFileExW,
};
use windows_sys::Win32::System::Memory::{
    CreateFileMappingW, FILE_MAP_READ, MapViewOfFile, PAGE_READONLY, UnmapViewOfFile,
};

use super::{FileId, VolumeSpace, sync_all, sync_data};
use crate::{System, check};

pub const NULL_DEVICE: &str = "NUL";
/// A colon selects a drive or an alternate data stream.
pub const SEPARATORS: &[char] = &['/', '\\', ':'];
pub const RENAMES_BUSY_DIRS: bool = false;

/// How long a rename waits for a virus scanner or an indexer to close a file.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
const BUSY_RETRY: Duration = Duration::from_millis(5);

fn has_code(error: &io::Error, code: u32) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

fn wide(path: &Path) -> io::Result<Vec<u16>> {
    // This also rejects a NUL.
    Ok(std::path::absolute(path)?
        .as_os_str()
        .encode_wide()
        .chain([0])
        .collect())
}

/// Opens a file or a directory.
fn open_with(access: u32, path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .access_mode(access)
        .custom_flags(FILE_FLAG_BACKUP_SEMANTICS)
        .open(path)
}

/// A flush needs the right to add either files or subdirectories. In the root of a drive, users have only the second.
pub fn open_dir(path: &Path) -> io::Result<File> {
    open_with(FILE_WRITE_DATA, path).or_else(|_| open_with(FILE_APPEND_DATA, path))
}

pub fn sync_dir(dir: &File) -> io::Result<()> {
    match sync_all(dir) {
        // File shares have no such operation, and rely on the write-through of `rename`.
        Err(error) if has_code(&error, ERROR_INVALID_FUNCTION) => Ok(()),
        result => result,
    }
}

/// There is only one kind of flush.
pub(super) fn retry_sync(_: &File, error: io::Error, _: System) -> io::Result<()> {
    Err(error)
}

pub fn open_to_sync(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).open(path)
}

/// Skips a file with the read-only attribute, which cannot be flushed and which no node has written.
pub fn sync_file(path: &Path) -> io::Result<()> {
    match path.metadata()?.permissions().readonly() {
        true => Ok(()),
        false => sync_data(&open_to_sync(path)?),
    }
}

pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let (wide_from, wide_to, started) = (wide(from)?, wide(to)?, Instant::now());
    let is_busy = |error: &io::Error| {
        has_code(error, ERROR_ACCESS_DENIED) || has_code(error, ERROR_SHARING_VIOLATION)
    };
    loop {
        let flags = MOVEFILE_REPLACE_EXISTING | MOVEFILE_WRITE_THROUGH;
        // SAFETY: both strings are NUL-terminated and outlive the call.
        if unsafe { MoveFileExW(wide_from.as_ptr(), wide_to.as_ptr(), flags) } != 0 {
            return Ok(());
        }
        // std can also replace an open file and use long paths. The caller's `sync_dir` makes that durable.
        match fs::rename(from, to) {
            Err(error) if is_busy(&error) && started.elapsed() < BUSY_TIMEOUT => {
                std::thread::sleep(BUSY_RETRY)
            }
            result => return result,
        }
    }
}

/// Locks do not apply to a mapped view.
pub fn read_despite_lock(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
    let mut bytes = vec![0; length];
    if length == 0 {
        return Ok(bytes);
    }
    // SAFETY: the handles are checked before use. The view has `length` bytes, and a mapped file cannot shrink. No
    // reference to the view is made, because another process may write to the file.
    unsafe {
        let mapping = CreateFileMappingW(file.as_raw_handle(), null(), PAGE_READONLY, 0, 0, null());
        check(!mapping.is_null())?;
        let mapping = OwnedHandle::from_raw_handle(mapping);
        let view = MapViewOfFile(mapping.as_raw_handle(), FILE_MAP_READ, 0, 0, length);
        check(!view.Value.is_null())?;
        view.Value
            .cast::<u8>()
            .copy_to_nonoverlapping(bytes.as_mut_ptr(), length);
        UnmapViewOfFile(view);
    }
    Ok(bytes)
}

pub fn read_exact_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < bytes.len() {
        match file.seek_read(&mut bytes[done..], offset + done as u64)? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count => done += count,
        }
    }
    Ok(())
}

pub fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while done < bytes.len() {
        match file.seek_write(&bytes[done..], offset + done as u64)? {
            0 => return Err(ErrorKind::WriteZero.into()),
            count => done += count,
        }
    }
    Ok(())
}

fn information(file: &File) -> io::Result<BY_HANDLE_FILE_INFORMATION> {
    let mut found = BY_HANDLE_FILE_INFORMATION::default();
    // SAFETY: the handle is open, and `found` is writable for the call.
    check(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &raw mut found) } != 0)?;
    Ok(found)
}

/// No path names a descriptor.
pub fn inherited_output(_: &Path) -> Option<io::Result<File>> {
    None
}

pub fn id_of(file: &File) -> io::Result<FileId> {
    let found = information(file)?;
    Ok(FileId {
        volume: found.dwVolumeSerialNumber.into(),
        index: u64::from(found.nFileIndexHigh) << 32 | u64::from(found.nFileIndexLow),
    })
}

pub fn id_at(path: &Path) -> io::Result<FileId> {
    id_of(&open_with(0, path)?)
}

pub fn link_count(path: &Path) -> io::Result<u64> {
    Ok(information(&open_with(0, path)?)?.nNumberOfLinks.into())
}

pub fn may_write(path: &Path) -> io::Result<()> {
    open_with(FILE_WRITE_DATA, path).map(drop)
}

pub fn volume_space(dir: &Path) -> Option<VolumeSpace> {
    // The trailing separator is required for a file share.
    let (dir, mut free, mut total) = (wide(&dir.join("")).ok()?, 0, 0);
    // SAFETY: the string is NUL-terminated, `free` and `total` are writable for the call, and the last result is optional.
    let result =
        unsafe { GetDiskFreeSpaceExW(dir.as_ptr(), &raw mut free, &raw mut total, null_mut()) };
    (result != 0).then_some(VolumeSpace { free, total })
}

pub fn no_space() -> io::Error {
    io::Error::from_raw_os_error(ERROR_DISK_FULL.cast_signed())
}

pub fn is_out_of_files(error: &io::Error) -> bool {
    has_code(error, ERROR_TOO_MANY_OPEN_FILES) || error.raw_os_error() == Some(WSAEMFILE)
}

pub fn open_direct(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(FILE_FLAG_NO_BUFFERING)
        .open(path)
}

/// Keeps the space: NTFS limits how fragmented a sparse file can become.
pub fn punch_hole(_: &File, _: u64, _: u64) -> bool {
    false
}

/// Whether two existing paths are on the same drive or share.
pub fn share_volume(first: &Path, second: &Path) -> bool {
    let root = |path: &Path| Some(path.canonicalize().ok()?.ancestors().last()?.to_owned());
    root(first).is_some() && root(first) == root(second)
}
