//! A disk model that derives the possible post-crash states from recorded operations.
//!
//! Each 512-byte sector of a file keeps a random prefix of its unsynced writes. Each directory keeps a random prefix of
//! its unsynced changes, as with a journaling file system.
//!
//! The operations come from an strace log of a process that makes numbered commits to a database. Line numbers of that
//! log serve as timestamps. A "node" in this file is an inode.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use almandine_storage::Rng;

use super::DiskKind;
use super::trace::{Arg, Call};

const SECTOR: usize = 512;
const STANDARD_OUTPUT: u64 = 1;

/// A process's operations, grouped by file or directory.
#[derive(Debug)]
pub(super) struct Recording {
    /// The first is the root.
    nodes: Vec<Inode>,
    marks: Vec<CommitMarker>,
    /// The index one past the last trace line.
    end: usize,
}

/// A file or a directory.
#[derive(Debug, Default)]
struct Inode {
    is_dir: bool,
    operations: Vec<Operation>,
    syncs: Vec<Sync>,
    /// The current directory entries, used while reading the trace.
    entries: BTreeMap<OsString, usize>,
}

#[derive(Debug)]
struct Operation {
    start_line: usize,
    end_line: usize,
    change: Change,
}

#[derive(Debug)]
enum Change {
    Write(usize, Vec<u8>),
    Length(usize),
    Link(OsString, usize),
    Unlink(OsString),
    Rename(OsString, OsString, usize),
}

#[derive(Debug)]
struct Sync {
    start_line: usize,
    end_line: usize,
    is_data_only: bool,
}

/// A `begin N` or `done N` line printed by the writer.
#[derive(Debug)]
struct CommitMarker {
    line: usize,
    kind: MarkerKind,
    number: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum MarkerKind {
    Begin,
    Done,
}

/// The range of commits that recovery may end at.
#[derive(Debug)]
pub(super) struct CommitBounds {
    /// The last commit that was acknowledged.
    pub(super) acknowledged: u64,
    /// The last commit that was started.
    pub(super) started: u64,
}

impl Recording {
    /// Extracts the operations under `root` from `calls`.
    pub(super) fn of(calls: &[Call], root: &Path) -> Result<Recording, String> {
        let mut reader = Reader {
            root: root.to_owned(),
            nodes: vec![Inode {
                is_dir: true,
                ..Inode::default()
            }],
            marks: Vec::new(),
            offsets: BTreeMap::new(),
        };
        for call in calls {
            reader.read(call)?;
        }
        let done = reader
            .marks
            .iter()
            .filter(|mark| mark.kind == MarkerKind::Done);
        if done.count() == 0 {
            return Err("the recording holds no commit".to_owned());
        }
        Ok(Recording {
            nodes: reader.nodes,
            marks: reader.marks,
            end: calls.last().map_or(0, |call| call.end_line + 1),
        })
    }

    /// Returns a random trace line. The crash happens before the call on that line completes.
    pub(super) fn random_crash_point(&self, rng: &mut Rng) -> usize {
        rng.below(self.end + 1)
    }

    /// Returns the last commits acknowledged and started before `crash_point`.
    pub(super) fn commit_bounds(&self, crash_point: usize) -> CommitBounds {
        let last = |kind: MarkerKind| {
            let marks = self.marks.iter().take_while(|mark| mark.line < crash_point);
            marks
                .filter(|mark| mark.kind == kind)
                .map(|mark| mark.number)
                .last()
                .unwrap_or(0)
        };
        CommitBounds {
            acknowledged: last(MarkerKind::Done),
            started: last(MarkerKind::Begin),
        }
    }

    /// Writes a possible post-crash state to the empty directory `into`. Returns the number of dropped writes.
    pub(super) fn image(
        &self,
        crash_point: usize,
        disk: DiskKind,
        rng: &mut Rng,
        into: &Path,
    ) -> io::Result<u64> {
        // How much unsynced data survives, from 0 (none) to 4 (all). A disk that was idle has written nearly
        // everything, a busy one nearly nothing.
        let writeback = rng.below(5);
        let mut dropped = 0;
        self.write_node(0, crash_point, disk, writeback, rng, into, &mut dropped)?;
        Ok(dropped)
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "recursive, and only two arguments vary"
    )]
    fn write_node(
        &self,
        node: usize,
        crash_point: usize,
        disk: DiskKind,
        writeback: usize,
        rng: &mut Rng,
        path: &Path,
        dropped: &mut u64,
    ) -> io::Result<()> {
        let node = &self.nodes[node];
        let (durable, volatile) = node.split(crash_point, disk);
        if !node.is_dir {
            return fs::write(path, content(&durable, &volatile, writeback, rng, dropped));
        }
        let surviving = surviving(volatile.len(), writeback, rng);
        *dropped += (volatile.len() - surviving) as u64;
        let mut entries = BTreeMap::new();
        for operation in durable.iter().chain(&volatile[..surviving]) {
            match &operation.change {
                Change::Link(name, node) => drop(entries.insert(name, *node)),
                Change::Unlink(name) => drop(entries.remove(name)),
                Change::Rename(from, to, node) => {
                    entries.remove(from);
                    entries.insert(to, *node);
                }
                Change::Write(..) | Change::Length(_) => {}
            }
        }
        for (name, node) in entries {
            let path = path.join(name);
            if self.nodes[node].is_dir {
                fs::create_dir(&path)?;
            }
            self.write_node(node, crash_point, disk, writeback, rng, &path, dropped)?;
        }
        Ok(())
    }
}

impl Inode {
    /// Splits the operations before `crash_point` into durable and volatile ones.
    fn split(&self, crash_point: usize, disk: DiskKind) -> (Vec<&Operation>, Vec<&Operation>) {
        let counts = |sync: &&Sync| disk == DiskKind::Reliable || !sync.is_data_only;
        let syncs = self.syncs.iter().filter(|sync| sync.end_line < crash_point);
        let synced = syncs.filter(counts).map(|sync| sync.start_line).max();
        let started = self
            .operations
            .iter()
            .filter(|it| it.start_line < crash_point);
        started.partition(|it| synced.is_some_and(|synced| it.end_line < synced))
    }
}

/// Chooses how many of `count` unsynced operations reached the disk.
fn surviving(count: usize, writeback: usize, rng: &mut Rng) -> usize {
    match writeback {
        0 => 0,
        4 => count,
        _ => rng.below(count + 1),
    }
}

/// Returns a file's possible contents. Length changes persist in order; sectors persist independently.
fn content(
    durable: &[&Operation],
    volatile: &[&Operation],
    writeback: usize,
    rng: &mut Rng,
    dropped: &mut u64,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    for operation in durable {
        write(&mut bytes, &operation.change);
    }
    // Contents of the sectors after each write to them.
    let mut live = bytes.clone();
    let mut versions: BTreeMap<usize, Vec<Vec<u8>>> = BTreeMap::new();
    let mut lengths = vec![bytes.len()];
    for operation in volatile {
        write(&mut live, &operation.change);
        lengths.push(live.len());
        if let Change::Write(at, written) = &operation.change
            && !written.is_empty()
        {
            for sector in at / SECTOR..=(at + written.len() - 1) / SECTOR {
                let start = sector * SECTOR;
                let end = (start + SECTOR).min(live.len());
                versions
                    .entry(sector)
                    .or_default()
                    .push(live[start..end].to_vec());
            }
        }
    }
    let mut length = lengths[surviving(volatile.len(), writeback, rng)];
    let is_truncated = volatile
        .iter()
        .any(|it| matches!(it.change, Change::Length(_)));
    for (sector, versions) in versions {
        let surviving = surviving(versions.len(), writeback, rng);
        *dropped += (versions.len() - surviving) as u64;
        let Some(version) = surviving.checked_sub(1).map(|last| &versions[last]) else {
            continue;
        };
        let (start, end) = (sector * SECTOR, sector * SECTOR + version.len());
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        bytes[start..end].copy_from_slice(version);
        if !is_truncated {
            length = length.max(end);
        }
    }
    bytes.resize(length, 0);
    bytes
}

fn write(bytes: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Write(at, written) => {
            let end = at + written.len();
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            bytes[*at..end].copy_from_slice(written);
        }
        Change::Length(length) => bytes.resize(*length, 0),
        Change::Link(..) | Change::Unlink(_) | Change::Rename(..) => {}
    }
}

/// Replays the trace, tracking which inode each path refers to.
struct Reader {
    root: PathBuf,
    nodes: Vec<Inode>,
    marks: Vec<CommitMarker>,
    /// The write offset of each file descriptor.
    offsets: BTreeMap<u64, usize>,
}

impl Reader {
    fn read(&mut self, call: &Call) -> Result<(), String> {
        match (call.name.as_str(), call.args.as_slice()) {
            ("openat", [dir, Arg::Bytes(name), Arg::Flags(flags), ..]) => {
                let path = resolve(dir, name);
                self.offsets.insert(call.result, 0);
                self.open(call, &path, flags)
            }
            ("write", [Arg::File(STANDARD_OUTPUT, _), Arg::Bytes(output), ..]) => {
                self.mark(call, &String::from_utf8_lossy(output))
            }
            ("write", [Arg::File(fd, path), Arg::Bytes(bytes), ..]) => {
                let offset = self.offsets.entry(*fd).or_default();
                let at = *offset;
                *offset += call.result as usize;
                self.write(call, path, at, bytes)
            }
            ("pwrite64", [Arg::File(_, path), Arg::Bytes(bytes), _, Arg::Number(at)]) => {
                self.write(call, path, *at as usize, bytes)
            }
            ("ftruncate", [Arg::File(_, path), Arg::Number(length)]) => {
                self.change(call, path, Change::Length(*length as usize))
            }
            ("lseek", [Arg::File(fd, _), ..]) => {
                self.offsets.insert(*fd, call.result as usize);
                Ok(())
            }
            ("fsync" | "fdatasync", [Arg::File(_, path)]) => {
                let Some(node) = self.find(path) else {
                    return self.missing(path);
                };
                self.nodes[node].syncs.push(Sync {
                    start_line: call.start_line,
                    end_line: call.end_line,
                    is_data_only: call.name == "fdatasync",
                });
                Ok(())
            }
            ("mkdir", [Arg::Bytes(name), ..]) => {
                let path = resolve(&Arg::WorkingDirectory, name);
                self.link(call, &path, true)
            }
            ("unlink" | "rmdir", [Arg::Bytes(name)]) => {
                self.unlink(call, &resolve(&Arg::WorkingDirectory, name))
            }
            ("unlinkat", [dir, Arg::Bytes(name), ..]) => self.unlink(call, &resolve(dir, name)),
            ("rename", [Arg::Bytes(from), Arg::Bytes(to)]) => {
                let here = &Arg::WorkingDirectory;
                self.rename(call, &resolve(here, from), &resolve(here, to))
            }
            _ => Err(format!("unsupported system call: {call:?}")),
        }
    }

    fn mark(&mut self, call: &Call, marker: &str) -> Result<(), String> {
        let (word, number) = marker.trim_end().split_once(' ').ok_or(marker)?;
        let marker = match word {
            "begin" => MarkerKind::Begin,
            "done" => MarkerKind::Done,
            _ => return Ok(()),
        };
        self.marks.push(CommitMarker {
            line: call.start_line,
            kind: marker,
            number: number.parse().map_err(|_| number)?,
        });
        Ok(())
    }

    fn open(&mut self, call: &Call, path: &Path, flags: &str) -> Result<(), String> {
        match self.find(path) {
            Some(_) if flags.contains("O_TRUNC") => self.change(call, path, Change::Length(0)),
            None if flags.contains("O_CREAT") => self.link(call, path, false),
            _ => Ok(()),
        }
    }

    fn write(&mut self, call: &Call, path: &Path, at: usize, bytes: &[u8]) -> Result<(), String> {
        let written = bytes.get(..call.result as usize);
        let written = written.ok_or("strace truncated the written data")?;
        self.change(call, path, Change::Write(at, written.to_vec()))
    }

    fn link(&mut self, call: &Call, path: &Path, is_dir: bool) -> Result<(), String> {
        let Some((dir, name)) = self.parent_and_name(path) else {
            return self.missing(path);
        };
        let node = self.nodes.len();
        self.nodes.push(Inode {
            is_dir,
            ..Inode::default()
        });
        self.nodes[dir].entries.insert(name.clone(), node);
        self.record(call, dir, Change::Link(name, node));
        Ok(())
    }

    fn unlink(&mut self, call: &Call, path: &Path) -> Result<(), String> {
        let Some((dir, name)) = self.parent_and_name(path) else {
            return self.missing(path);
        };
        self.nodes[dir].entries.remove(&name);
        self.record(call, dir, Change::Unlink(name));
        Ok(())
    }

    fn rename(&mut self, call: &Call, from: &Path, to: &Path) -> Result<(), String> {
        let (Some((dir, from)), Some((other, to))) =
            (self.parent_and_name(from), self.parent_and_name(to))
        else {
            return self.missing(from);
        };
        let node = self.nodes[dir].entries.remove(&from);
        let node = node.ok_or("rename source does not exist")?;
        if dir != other {
            return Err("renames between directories are not supported".to_owned());
        }
        self.nodes[dir].entries.insert(to.clone(), node);
        self.record(call, dir, Change::Rename(from, to, node));
        Ok(())
    }

    fn change(&mut self, call: &Call, path: &Path, change: Change) -> Result<(), String> {
        let Some(node) = self.find(path) else {
            return self.missing(path);
        };
        self.record(call, node, change);
        Ok(())
    }

    fn record(&mut self, call: &Call, node: usize, change: Change) {
        self.nodes[node].operations.push(Operation {
            start_line: call.start_line,
            end_line: call.end_line,
            change,
        });
    }

    /// Handles an unknown path, which is an error only under the root.
    fn missing(&self, path: &Path) -> Result<(), String> {
        match path.starts_with(&self.root) {
            true => Err(format!("{} is not known", path.display())),
            false => Ok(()),
        }
    }

    fn find(&self, path: &Path) -> Option<usize> {
        let below = path.strip_prefix(&self.root).ok()?;
        below
            .iter()
            .try_fold(0, |node, name| self.nodes[node].entries.get(name).copied())
    }

    fn parent_and_name(&self, path: &Path) -> Option<(usize, OsString)> {
        let dir = self.find(path.parent()?)?;
        Some((dir, path.file_name()?.to_owned()))
    }
}

fn resolve(dir: &Arg, name: &[u8]) -> PathBuf {
    let name = PathBuf::from(String::from_utf8_lossy(name).into_owned());
    match dir {
        Arg::File(_, dir) => dir.join(name),
        _ => name,
    }
}
