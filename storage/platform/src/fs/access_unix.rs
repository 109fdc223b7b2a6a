//! File permissions on Linux and macOS. A new file is private, and a file that replaces another takes its permissions.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::sync::OnceLock;

use crate::check;
use crate::confinement::is_confined_service;

const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
const OTHERS_READ: u32 = 0o004;
const OTHERS_SEARCH: u32 = 0o001;

/// The umask that the process was started with, if it has been replaced.
static INHERITED_UMASK: OnceLock<libc::mode_t> = OnceLock::new();

/// Gives all files and directories that this process and its children create the modes 0600 and 0700.
pub fn make_new_files_private() {
    let inherited = set_umask(0o077);
    INHERITED_UMASK.get_or_init(|| inherited);
}

/// Undoes [`make_new_files_private`], for a process that writes no data.
pub fn restore_umask() {
    if let Some(inherited) = INHERITED_UMASK.get() {
        set_umask(*inherited);
    }
}

/// Gives a new file the mode that it would have without [`make_new_files_private`].
pub fn make_public(file: &File) -> io::Result<()> {
    let Some(inherited) = INHERITED_UMASK.get() else {
        return Ok(());
    };
    // SAFETY: the call takes no pointers.
    check(unsafe { libc::fchmod(file.as_raw_fd(), 0o666 & !inherited) } == 0)
}

fn set_umask(mask: libc::mode_t) -> libc::mode_t {
    // SAFETY: the call takes no pointers, and cannot fail.
    unsafe { libc::umask(mask) }
}

/// Returns whether the permissions of `path` and of the directories above it let every user read it.
pub fn is_exposed(path: &Path) -> bool {
    let allows = |path: &Path, bit| path.metadata().is_ok_and(|it| it.mode() & bit != 0);
    path.canonicalize().is_ok_and(|path| {
        let mut above = path.ancestors().skip(1);
        allows(&path, OTHERS_READ) && above.all(|dir| allows(dir, OTHERS_SEARCH))
    })
}

/// The mode and the group of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileAccess {
    mode: u32,
    group: u32,
}

impl FileAccess {
    /// Returns `None` unless `metadata` describes a regular file. The mode of `/dev/null` is no model for data.
    pub fn of(metadata: &Metadata) -> Option<FileAccess> {
        metadata.is_file().then(|| FileAccess {
            mode: metadata.mode() & 0o777,
            group: metadata.gid(),
        })
    }

    /// Lets the owner read and write.
    pub fn writable(self) -> FileAccess {
        let mode = self.mode | 0o600;
        FileAccess { mode, ..self }
    }

    /// Restricts a file that every user can read to its owner. Its group was not singled out, so it loses access too.
    pub fn for_secrets(self) -> FileAccess {
        if self.mode & OTHERS_READ == 0 {
            return self;
        }
        let mode = self.mode & !(GROUP | OTHERS);
        FileAccess { mode, ..self }
    }

    /// Gives the file at `path` this mode and group. If the process may not assign the group, the file's own group gets
    /// only the permissions of other users.
    pub fn apply(self, path: &Path) -> io::Result<()> {
        // Some file systems have fixed permissions and refuse these calls, so only a difference causes one.
        let current = path.metadata()?;
        let mode_in_any_group = self.mode & (!GROUP | ((self.mode & OTHERS) << 3));
        let needs_chown = current.gid() != self.group && self.mode != mode_in_any_group;
        let mut mode = self.mode;
        if needs_chown {
            let changed = (!is_confined_service()).then(|| chown(path, None, Some(self.group)));
            if !matches!(changed, Some(Ok(()))) {
                mode = mode_in_any_group;
            }
        }
        if current.mode() & 0o777 == mode {
            return Ok(());
        }
        fs::set_permissions(path, Permissions::from_mode(mode))
    }
}
