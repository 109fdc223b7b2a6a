//! One host's file system. Contents are durable once their file is fsynced, and names once their directory is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use almandine_storage::Rng;
use libc::{EEXIST, EIO, ENOENT, ENOSPC, ENOTDIR, ENOTEMPTY};

use super::Outcome;
use super::contents::{Contents, PAGE};

pub(super) type InodeId = usize;
const ROOT: InodeId = 0;
const CAPACITY: usize = 100 << 30;

/// What survives a power loss without having been fsynced. File systems allow each of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Survivors {
    Nothing,
    /// Creations, renames and removals.
    Names,
    /// Those, and a random prefix of what was appended to each file, and random pages that the AOF has overwritten.
    TornAppends,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Healthy,
    /// Only this many more bytes fit.
    Full(usize),
    /// Every fsync fails.
    Failing,
    /// Every fsync fails, and marks its pages clean as Linux does. They stay in the cache, but reach the disk only if
    /// they are written again.
    DroppingPages,
    /// An fsync takes hundreds of milliseconds.
    Slow,
    /// The next read of a snapshot or an AOF takes this long, as the load of a large file would.
    SlowToLoad(Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    Directory,
}

#[derive(Clone, Default)]
pub(super) struct Version {
    /// Orders fsyncs that overlap.
    number: u64,
    pub(super) contents: Contents,
    pub(super) entries: BTreeMap<String, InodeId>,
}

#[derive(Clone)]
pub(super) struct Inode {
    pub(super) kind: Kind,
    pub(super) live: Version,
    durable: Version,
    /// The directory and the name that it last received.
    place: (InodeId, String),
    /// The pages that a failed fsync has marked clean.
    dropped: BTreeSet<usize>,
}

impl Inode {
    /// Returns what the disk would hold if all dirty pages were written back.
    fn flushed(&self) -> Version {
        let mut version = self.live.clone();
        for &page in &self.dropped {
            version.contents.copy_page(page, &self.durable.contents);
        }
        version
    }
}

/// Paths are relative to the root, without `.` or `..`.
#[derive(Clone)]
pub(super) struct Disk {
    inodes: Vec<Inode>,
    pub(super) condition: Condition,
}

impl Disk {
    pub(super) fn new() -> Disk {
        let mut disk = Disk {
            inodes: Vec::new(),
            condition: Condition::Healthy,
        };
        disk.allocate(Kind::Directory);
        disk
    }

    fn allocate(&mut self, kind: Kind) -> InodeId {
        self.inodes.push(Inode {
            kind,
            live: Version::default(),
            durable: Version::default(),
            place: Default::default(),
            dropped: BTreeSet::new(),
        });
        self.inodes.len() - 1
    }

    pub(super) fn inode(&self, id: InodeId) -> &Inode {
        &self.inodes[id]
    }

    pub(super) fn path_of(&self, id: InodeId) -> String {
        match &self.inodes[id].place {
            (ROOT, name) => name.clone(),
            (parent, name) => format!("{}/{name}", self.path_of(*parent)),
        }
    }

    pub(super) fn link_count(&self, id: InodeId) -> usize {
        self.inodes
            .iter()
            .flat_map(|inode| inode.live.entries.values())
            .filter(|entry| **entry == id)
            .count()
    }

    pub(super) fn free_space(&self) -> usize {
        match self.condition {
            Condition::Full(free) => free,
            _ => CAPACITY,
        }
    }

    pub(super) fn find(&self, path: &str) -> Outcome<InodeId> {
        path.split_terminator('/').try_fold(ROOT, |dir, name| {
            self.inodes[dir]
                .live
                .entries
                .get(name)
                .copied()
                .ok_or(ENOENT)
        })
    }

    fn split<'a>(&self, path: &'a str) -> Outcome<(InodeId, &'a str)> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let parent = self.find(parent)?;
        if self.inodes[parent].kind == Kind::File {
            return Err(ENOTDIR);
        }
        Ok((parent, name))
    }

    pub(super) fn create(&mut self, path: &str, kind: Kind) -> Outcome<InodeId> {
        let id = self.allocate(kind);
        self.link(id, path).map(|()| id)
    }

    pub(super) fn link(&mut self, id: InodeId, path: &str) -> Outcome<()> {
        if self.find(path).is_ok() {
            return Err(EEXIST);
        }
        let (parent, name) = self.split(path)?;
        self.inodes[parent].live.entries.insert(name.to_owned(), id);
        self.inodes[id].place = (parent, name.to_owned());
        Ok(())
    }

    fn unlink(&mut self, path: &str) -> Outcome<InodeId> {
        let (parent, name) = self.split(path)?;
        self.inodes[parent].live.entries.remove(name).ok_or(ENOENT)
    }

    pub(super) fn remove(&mut self, path: &str) -> Outcome<()> {
        let removed = &self.inodes[self.find(path)?].live;
        if !removed.entries.is_empty() {
            return Err(ENOTEMPTY);
        }
        if let Condition::Full(free) = &mut self.condition {
            *free += removed.contents.length();
        }
        self.unlink(path).map(drop)
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> Outcome<()> {
        let id = self.find(from)?;
        self.split(to)?;
        match self.find(to) {
            // POSIX leaves two names of one file as they are.
            Ok(replaced) if replaced == id => return Ok(()),
            Ok(_) => self.remove(to)?,
            Err(_) => {}
        }
        self.unlink(from)?;
        self.link(id, to)
    }

    pub(super) fn write(&mut self, id: InodeId, at: usize, mut bytes: &[u8]) -> Outcome<usize> {
        let Inode { live, dropped, .. } = &mut self.inodes[id];
        let contents = &mut live.contents;
        if let Condition::Full(free) = &mut self.condition
            && !bytes.is_empty()
        {
            let overwritten = contents.length().saturating_sub(at);
            bytes = &bytes[..bytes.len().min(overwritten + *free)];
            if bytes.is_empty() {
                return Err(ENOSPC);
            }
            *free -= bytes.len().saturating_sub(overwritten);
        }
        contents.write(at, bytes);
        if !bytes.is_empty() {
            let dirty = at / PAGE..(at + bytes.len()).div_ceil(PAGE);
            dropped.retain(|page| !dirty.contains(page));
        }
        Ok(bytes.len())
    }

    pub(super) fn resize(&mut self, id: InodeId, length: usize) {
        let inode = &mut self.inodes[id];
        inode.live.contents.resize(length);
        inode.dropped.retain(|&page| page < length / PAGE);
    }

    pub(super) fn start_sync(&mut self, id: InodeId) -> Version {
        let inode = &mut self.inodes[id];
        inode.live.number += 1;
        inode.flushed()
    }

    /// Makes durable what a file held when its fsync started.
    pub(super) fn finish_sync(&mut self, id: InodeId, version: Version) -> Outcome<()> {
        let Inode {
            live,
            durable,
            dropped,
            ..
        } = &mut self.inodes[id];
        if self.condition == Condition::DroppingPages {
            dropped.extend(live.contents.pages_unlike(&durable.contents));
        }
        if matches!(
            self.condition,
            Condition::Failing | Condition::DroppingPages
        ) {
            return Err(EIO);
        }
        if version.number > durable.number {
            *durable = version;
        }
        Ok(())
    }

    /// Writes back the files and directories whose names end with `suffix`, as the kernel may at any time.
    pub(super) fn write_back(&mut self, suffix: &str) {
        for inode in self
            .inodes
            .iter_mut()
            .filter(|inode| inode.place.1.ends_with(suffix))
        {
            inode.durable = inode.flushed();
        }
    }

    pub(super) fn lose_power(&mut self, survivors: Survivors, rng: &mut Rng) {
        for inode in &mut self.inodes {
            inode.live = inode.flushed();
            inode.dropped.clear();
            let is_aof = inode.place.1.ends_with(".incr.aof");
            let Inode { live, durable, .. } = inode;
            if survivors != Survivors::Nothing {
                durable.entries = live.entries.clone();
            }
            let end = durable.contents.length();
            if survivors == Survivors::TornAppends && is_aof {
                let dirty = live.contents.pages_unlike(&durable.contents);
                let whole = end.min(live.contents.length()) / PAGE;
                let written = dirty.filter(|&page| page < whole && rng.below(2) == 0);
                for page in Vec::from_iter(written) {
                    durable.contents.copy_page(page, &live.contents);
                }
            }
            if survivors == Survivors::TornAppends && live.contents.length() > end {
                let mut prefix = vec![0; rng.below(live.contents.length() - end + 1)];
                live.contents.read(end, &mut prefix);
                durable.contents.write(end, &prefix);
            }
            *live = durable.clone();
        }
    }
}
