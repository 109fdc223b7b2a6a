//! Calls that take a path, and the listing of directories. Only the hosts' disks exist.

use std::ffi::{CStr, CString, c_char, c_int};
use std::{mem, ptr};

use libc::{AT_FDCWD, EEXIST, EINVAL, ENOENT, ENOSYS, ENOTDIR, EXDEV, O_CREAT};

use super::{Address, files};
use crate::os::descriptors::{Fd, Object};
use crate::os::disk::{Disk, InodeId, Kind};
use crate::os::kernel::{self, OpenFile, with};
use crate::os::{FileAction, HostId, MOUNTS, Outcome, Step};

type Name = *const c_char;

/// A path on the disk of a host.
struct Location {
    host: HostId,
    path: String,
}

impl Location {
    /// # Safety
    /// `name` must be a C string.
    unsafe fn of(dir: Fd, name: Name) -> Outcome<Location> {
        // SAFETY: the caller guarantees it.
        let name = unsafe { CStr::from_ptr(name) }.to_string_lossy();
        // Nodes open it only to reserve descriptors, so any file will do.
        let name = if name == "/dev/null" { "." } else { &name };
        let base = match name.chars().next().ok_or(ENOENT)? {
            '/' => String::new(),
            _ if dir == AT_FDCWD => format!("{MOUNTS}/{}", with(|kernel| kernel.threads.host())),
            _ => files::with_file(dir, |file, disk| {
                format!("{MOUNTS}/{}/{}", file.host, disk.path_of(file.inode))
            })?,
        };
        let mut parts = Vec::new();
        for part in base.split('/').chain(name.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                _ => parts.push(part),
            }
        }
        let [MOUNTS, host, path @ ..] = &parts[..] else {
            return Err(ENOENT);
        };
        Ok(Location {
            host: with(|kernel| kernel.ghost())
                .or(host.parse().ok())
                .ok_or(ENOENT)?,
            path: path.join("/"),
        })
    }

    fn on_disk<T>(&self, work: impl FnOnce(&mut Disk, &str) -> T) -> T {
        with(|kernel| {
            let host = kernel.ghost().unwrap_or(self.host);
            work(&mut kernel.hosts[host].disk, &self.path)
        })
    }

    fn find(&self) -> Outcome<InodeId> {
        self.on_disk(|disk, path| disk.find(path))
    }

    fn change<T>(&self, action: FileAction, work: impl FnOnce(&mut Disk, &str) -> T) -> T {
        kernel::announce(self.host, Step::File(action, &self.path));
        self.on_disk(work)
    }

    fn absolute(&self) -> Outcome<CString> {
        CString::new(format!("/{MOUNTS}/{}/{}", self.host, self.path).trim_end_matches('/'))
            .or(Err(EINVAL))
    }

    fn open(&self, flags: c_int) -> Outcome<Fd> {
        let has = |flag| flags & flag == flag;
        if has(O_CREAT) && self.find().is_err() {
            self.change(FileAction::Create, |_, _| ());
        }
        let inode = match self.find() {
            Ok(_) if has(O_CREAT | libc::O_EXCL) => return Err(EEXIST),
            Ok(inode) if has(libc::O_TRUNC) => {
                self.change(FileAction::Truncate, |disk, _| disk.resize(inode, 0));
                inode
            }
            Err(_) if has(O_CREAT) => self.on_disk(|disk, path| disk.create(path, Kind::File))?,
            found => found?,
        };
        if has(libc::O_DIRECTORY) && self.on_disk(|disk, _| disk.inode(inode).kind) == Kind::File {
            return Err(ENOTDIR);
        }
        Ok(with(|kernel| {
            let index = kernel.files.len();
            kernel.files.push(OpenFile {
                host: kernel.ghost().unwrap_or(self.host),
                inode,
                position: 0,
                appends: has(libc::O_APPEND),
            });
            kernel.add_descriptor(|_| Object::File(index))
        }))
    }

    fn remove(&self) -> Outcome<c_int> {
        self.find()?;
        self.change(FileAction::Remove, Disk::remove).map(|()| 0)
    }

    fn status(&self) -> Outcome<libc::stat64> {
        self.on_disk(|disk, path| Ok(files::status(self.host, disk, disk.find(path)?)))
    }
}

/// What `opendir` returns.
struct Listing {
    fd: Fd,
    entries: Vec<libc::dirent64>,
    returned: usize,
}

fn list(fd: Fd) -> Outcome<*mut Listing> {
    let entries = files::with_file(fd, |dir, disk| {
        let describe = |(name, inode): (&String, &InodeId)| {
            let mut d_name = [0; 256];
            d_name
                .iter_mut()
                .zip(name.bytes())
                .for_each(|(to, byte)| *to = byte as c_char);
            let d_type = match disk.inode(*inode).kind {
                Kind::File => libc::DT_REG,
                Kind::Directory => libc::DT_DIR,
            };
            libc::dirent64 {
                d_ino: *inode as u64,
                d_off: 0,
                d_reclen: size_of::<libc::dirent64>() as u16,
                d_type,
                d_name,
            }
        };
        disk.inode(dir.inode)
            .live
            .entries
            .iter()
            .map(describe)
            .collect()
    })?;
    Ok(Box::into_raw(Box::new(Listing {
        fd,
        entries,
        returned: 0,
    })))
}

replace! {
    fn open64(name: Name, flags: c_int, _mode: c_int) -> Fd { Location::of(AT_FDCWD, name)?.open(flags) }
    fn openat64(dir: Fd, name: Name, flags: c_int, _mode: c_int) -> Fd { Location::of(dir, name)?.open(flags) }
    fn unlink(name: Name) -> c_int { Location::of(AT_FDCWD, name)?.remove() }
    fn rmdir(name: Name) -> c_int { Location::of(AT_FDCWD, name)?.remove() }
    fn unlinkat(dir: Fd, name: Name, _flags: c_int) -> c_int { Location::of(dir, name)?.remove() }
    fn access(name: Name, _mode: c_int) -> c_int { Location::of(AT_FDCWD, name)?.find().and(Ok(0)) }
    fn chmod(name: Name, _mode: c_int) -> c_int { Location::of(AT_FDCWD, name)?.find().and(Ok(0)) }
    fn readlink(name: Name, _into: Address, _size: usize) -> usize { Location::of(AT_FDCWD, name).and(Err(EINVAL)) }
    fn chdir(_name: Name) -> c_int { Err(ENOSYS) }

    fn mkdir(name: Name, _mode: c_int) -> c_int {
        let location = Location::of(AT_FDCWD, name)?;
        if location.find().is_ok() {
            return Err(EEXIST);
        }
        location.change(FileAction::Create, |disk, path| disk.create(path, Kind::Directory)).and(Ok(0))
    }

    fn rename(from: Name, to: Name) -> c_int {
        let from = Location::of(AT_FDCWD, from)?;
        let to = Location::of(AT_FDCWD, to)?;
        if from.host != to.host {
            return Err(EXDEV);
        }
        from.change(FileAction::Rename, |disk, path| disk.rename(path, &to.path)).and(Ok(0))
    }

    fn linkat(from_dir: Fd, from: Name, to_dir: Fd, to: Name, _flags: c_int) -> c_int {
        let from = Location::of(from_dir, from)?;
        let to = Location::of(to_dir, to)?;
        if from.host != to.host {
            return Err(EXDEV);
        }
        from.change(FileAction::Link, |disk, path| disk.link(disk.find(path)?, &to.path)).and(Ok(0))
    }

    fn stat64(name: Name, into: *mut libc::stat64) -> c_int { Ok(fstatat64(AT_FDCWD, name, into, 0)) }
    fn lstat64(name: Name, into: *mut libc::stat64) -> c_int { Ok(fstatat64(AT_FDCWD, name, into, 0)) }

    fn fstatat64(dir: Fd, name: Name, into: *mut libc::stat64, _flags: c_int) -> c_int {
        *into = Location::of(dir, name)?.status()?;
        Ok(0)
    }

    fn statvfs(name: Name, into: *mut libc::statvfs) -> c_int {
        let free = Location::of(AT_FDCWD, name)?.on_disk(|disk, path| disk.find(path).and(Ok(disk.free_space())))?;
        let mut volume: libc::statvfs = mem::zeroed();
        volume.f_frsize = 1;
        volume.f_blocks = 1 << 37;
        volume.f_bavail = free as u64;
        *into = volume;
        Ok(0)
    }

    fn realpath(name: Name, into: *mut c_char) -> *mut c_char {
        assert!(into.is_null(), "only the allocating form is simulated");
        let location = Location::of(AT_FDCWD, name)?;
        location.find()?;
        Ok(libc::strdup(location.absolute()?.as_ptr()))
    }

    fn getcwd(into: *mut c_char, size: usize) -> *mut c_char {
        Ok(libc::strncpy(into, Location::of(AT_FDCWD, c".".as_ptr())?.absolute()?.as_ptr(), size))
    }

    fn opendir(name: Name) -> *mut Listing { list(Location::of(AT_FDCWD, name)?.open(libc::O_DIRECTORY)?) }
    fn fdopendir(fd: Fd) -> *mut Listing { list(fd) }
    fn dirfd(listing: *mut Listing) -> Fd { Ok((*listing).fd) }
    fn closedir(listing: *mut Listing) -> c_int { Ok(libc::close(Box::from_raw(listing).fd)) }

    fn readdir64(listing: *mut Listing) -> *mut libc::dirent64 {
        let listing = &mut *listing;
        listing.returned += 1;
        Ok(listing.entries.get_mut(listing.returned - 1).map_or(ptr::null_mut(), ptr::from_mut))
    }
}

/// Makes the standard library use `stat64`. It remembers that choice, so the answer is the same outside the simulation.
#[unsafe(no_mangle)]
extern "C" fn statx() -> c_int {
    super::to_c(Err(ENOSYS))
}
