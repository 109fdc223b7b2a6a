//! Tracks what has been fsynced in a directory, and resets the directory to that after a power loss.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// What happens to creations, renames and removals whose directory was not fsynced. File systems allow both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    Lost,
    /// They reach the disk, but unsynced contents do not.
    Kept,
}

type Inode = u64;

#[derive(Debug)]
struct Entry {
    name: OsString,
    inode: Inode,
    is_dir: bool,
}

#[derive(Debug)]
pub(super) struct Disk {
    root: PathBuf,
    contents: HashMap<Inode, Vec<u8>>,
    entries: HashMap<Inode, Vec<Entry>>,
    /// Open files keep their inode numbers from being reused.
    pinned: HashMap<Inode, File>,
}

/// Returns whether a file is outside the model: the harness's log, and files without meaningful contents.
pub(super) fn is_ignored(name: &str) -> bool {
    name == "log" || name.ends_with(".lock") || name.ends_with(".ballast")
}

impl Disk {
    pub(super) fn new(root: PathBuf) -> Disk {
        Disk {
            root,
            contents: HashMap::new(),
            entries: HashMap::new(),
            pinned: HashMap::new(),
        }
    }

    /// Records an fsync of the file or directory at `path`.
    pub(super) fn sync(&mut self, path: &Path) -> io::Result<()> {
        let mut file = File::open(path)?;
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            let entries = self.list(path)?;
            self.entries.insert(metadata.ino(), entries);
        } else {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            self.contents.insert(metadata.ino(), bytes);
        }
        self.pinned.entry(metadata.ino()).or_insert(file);
        Ok(())
    }

    /// Makes everything below `path` durable, or only its names.
    fn sync_tree(&mut self, path: &Path, syncs_contents: bool) -> io::Result<()> {
        self.sync(path)?;
        for entry in self.list(path)? {
            if entry.is_dir {
                self.sync_tree(&path.join(entry.name), syncs_contents)?;
            } else if syncs_contents {
                self.sync(&path.join(entry.name))?;
            }
        }
        Ok(())
    }

    pub(super) fn sync_all(&mut self) -> io::Result<()> {
        self.sync_tree(&self.root.clone(), true)
    }

    fn list(&mut self, dir: &Path) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if is_ignored(&entry.file_name().to_string_lossy()) {
                continue;
            }
            let file = match File::open(entry.path()) {
                // Another thread has just removed or renamed it, so the listing is out of date.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return self.list(dir),
                file => file?,
            };
            let metadata = file.metadata()?;
            self.pinned.entry(metadata.ino()).or_insert(file);
            entries.push(Entry {
                name: entry.file_name(),
                inode: metadata.ino(),
                is_dir: metadata.is_dir(),
            });
        }
        Ok(entries)
    }

    /// Replaces the directory's contents with what was durable. Its process must have exited.
    pub(super) fn lose_power(&mut self, names: Names) -> io::Result<()> {
        let root = self.root.clone();
        if names == Names::Kept {
            self.sync_tree(&root, false)?;
        }
        for entry in self.list(&root)? {
            let path = root.join(entry.name);
            if entry.is_dir {
                fs::remove_dir_all(path)?;
            } else {
                fs::remove_file(path)?;
            }
        }
        self.restore(root.metadata()?.ino(), &root, &mut HashMap::new())?;
        *self = Disk::new(root);
        self.sync_all()
    }

    fn restore(
        &self,
        dir: Inode,
        path: &Path,
        restored: &mut HashMap<Inode, PathBuf>,
    ) -> io::Result<()> {
        for entry in self.entries.get(&dir).into_iter().flatten() {
            let path = path.join(&entry.name);
            if entry.is_dir {
                fs::create_dir(&path)?;
                self.restore(entry.inode, &path, restored)?;
            } else if let Some(first) = restored.get(&entry.inode) {
                fs::hard_link(first, path)?;
            } else {
                fs::write(
                    &path,
                    self.contents
                        .get(&entry.inode)
                        .map_or(&[][..], Vec::as_slice),
                )?;
                restored.insert(entry.inode, path);
            }
        }
        Ok(())
    }
}
