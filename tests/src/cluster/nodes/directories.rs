//! Simulates the effects of operator actions and power loss on node directories.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use almandine_storage::formats::aof::unpadded_length;
use almandine_storage::formats::disk::RealDisk;

use super::Cluster;
use crate::process::{Directory, StartError};

/// The files of a node's directory that belong to the harness.
const HARNESS_FILES: [&str; 2] = ["log", "server.conf"];

impl Cluster {
    /// Removes everything that a killed node has stored, including its identity.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn erase(&self, number: usize) -> io::Result<()> {
        for entry in fs::read_dir(self.dir(number).path(""))? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if !HARNESS_FILES.iter().any(|name| entry.file_name() == *name) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Truncates the newest incremental AOF of a stopped node by `bytes`, but by at most half. Returns the bytes
    /// removed.
    ///
    /// # Errors
    /// Fails if the node has no AOF or it cannot be truncated.
    pub fn truncate_aof(&self, number: usize, bytes: u64) -> io::Result<u64> {
        let dir = self.dir(number).path("appendonlydir");
        let mut increments = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let sequence = name.strip_suffix(".incr.aof").and_then(|stem| {
                let (_, sequence) = stem.rsplit_once('.')?;
                sequence.parse::<u64>().ok()
            });
            increments.extend(sequence.map(|sequence| (sequence, entry.path())));
        }
        let (_, newest) = increments.iter().max().ok_or(io::ErrorKind::NotFound)?;
        let file = File::options().write(true).open(newest)?;
        let length = unpadded_length(&RealDisk, newest)?;
        let cut = bytes.min(length / 2);
        file.set_len(length - cut)?;
        Ok(cut)
    }

    /// Starts a new node, on other ports, from a crash-consistent copy of a running node's directory. Returns its number.
    ///
    /// # Errors
    /// The directory cannot be copied, or the copy does not start.
    pub fn add_copy(&mut self, number: usize, args: &[&str]) -> Result<usize, StartError> {
        let dir = Directory::new();
        self.freeze(number);
        let copied = copy_tree(&self.dir(number).path(""), &dir.path(""));
        self.thaw(number);
        copied?;
        fs::remove_file(dir.path("log"))?;
        let node = self.start_in(dir, args)?;
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    /// Returns a second deployment whose nodes have other ports and copies of these nodes' directories. They are not
    /// started.
    ///
    /// # Errors
    /// A directory cannot be copied.
    pub fn copy(&mut self) -> io::Result<Cluster> {
        let mut copy = self.plan.clone().start(self.count());
        for number in 0..self.count() {
            copy.kill(number);
            copy.erase(number)?;
            self.freeze(number);
            let copied = copy_tree(&self.dir(number).path(""), &copy.dir(number).path(""));
            self.thaw(number);
            copied?;
            fs::remove_file(copy.dir(number).path("log"))?;
        }
        Ok(copy)
    }

    /// Kills the node that was added last and deletes its directory. Returns its log.
    pub fn remove_last(&mut self) -> String {
        let Some(mut node) = self.nodes.pop() else {
            return String::new();
        };
        node.process = None;
        let log = fs::read(node.dir.path("log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Kills all nodes and copies their directories, logs included, to `target/node-N`.
    ///
    /// # Errors
    /// A file cannot be copied.
    pub fn preserve(&mut self, target: &Path) -> io::Result<()> {
        (0..self.count()).for_each(|number| self.kill(number));
        (0..self.count()).try_for_each(|number| {
            let copy = target.join(format!("node-{number}"));
            copy_tree(&self.dir(number).path(""), &copy)
        })
    }
}

fn copy_tree(source: &Path, target: &Path) -> io::Result<()> {
    fs::create_dir_all(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let copy = target.join(entry.file_name());
        let copied = match entry.file_type()?.is_dir() {
            true => copy_tree(&entry.path(), &copy),
            false => fs::copy(entry.path(), copy).map(drop),
        };
        match copied {
            // The file was listed, but a rename that the node started before it was frozen has since completed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}
