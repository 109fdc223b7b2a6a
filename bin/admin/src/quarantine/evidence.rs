//! Reads which keys clients have written on a primary since a quarantined stream forked from its own.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use almandine_catalog::Args;
use almandine_catalog::stream::{Next, RequestSplitter, is_removal};
use almandine_cluster::history::Id;
use almandine_protocol::Value;
use anyhow::{Result, bail, ensure};

use crate::client::Connection;
use crate::restore::CommandLookup;

/// How long the primary's stream may fail to reach the end that it has announced.
const STALL: Duration = Duration::from_secs(10);

/// What has happened to a key since the fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Since {
    Untouched,
    Written,
    /// The last write was a RESTORE, such as that of an earlier run.
    Restored,
    /// The primary no longer has that part of its stream.
    Forgotten,
    /// The primary's stream has never passed the fork, as when the slot has moved.
    Unrelated,
}

pub(super) struct Evidence {
    lookup: CommandLookup,
    fork: Option<(Id, u64)>,
    /// How far the stream has been read.
    offset: u64,
    splitter: RequestSplitter,
    /// By a hash of the name. A collision, like the same name in another database, can only add a conflict.
    keys: HashMap<u64, Since>,
    hasher: RandomState,
    others: Since,
}

impl Evidence {
    pub(super) fn new(fork: Option<(Id, u64)>, lookup: CommandLookup) -> Evidence {
        Evidence {
            lookup,
            fork,
            offset: fork.map_or(0, |(_, offset)| offset),
            splitter: RequestSplitter::default(),
            keys: HashMap::new(),
            hasher: RandomState::new(),
            others: fork.map_or(Since::Unrelated, |_| Since::Untouched),
        }
    }

    pub(super) fn of(&self, name: &[u8]) -> Since {
        let found = self.keys.get(&self.hasher.hash_one(name));
        found.copied().unwrap_or(self.others)
    }

    /// Reads all writes that the primary has executed before this call.
    pub(super) fn catch_up(&mut self, primary: &mut Connection) -> Result<()> {
        let (mut goal, mut progress) = (None, Instant::now());
        while let Some((id, from)) = self.fork
            && goal.is_none_or(|goal| self.offset < goal)
        {
            let words = [id.to_string(), from.to_string(), self.offset.to_string()];
            let reply = primary.call(&[
                "CLUSTER",
                "QUARANTINE",
                "STREAM",
                &words[0],
                &words[1],
                &words[2],
            ])?;
            match reply.elements().as_deref() {
                Some([Value::Integer(end), Value::Bulk(bytes)]) => {
                    goal.get_or_insert(end.unsigned_abs());
                    if !bytes.is_empty() {
                        progress = Instant::now();
                    }
                    ensure!(
                        progress.elapsed() < STALL,
                        "the stream of {} does not advance",
                        primary.address()
                    );
                    self.read(bytes)?;
                }
                Some([_, _]) => self.give_up(Since::Forgotten),
                Some(_) => bail!("the stream of {} is not understood", primary.address()),
                None => self.give_up(Since::Unrelated),
            }
        }
        Ok(())
    }

    fn give_up(&mut self, reason: Since) {
        self.fork = None;
        if self.others == Since::Untouched {
            self.others = reason;
        }
    }

    fn read(&mut self, bytes: &[u8]) -> Result<()> {
        self.offset += bytes.len() as u64;
        let mut splitter = std::mem::take(&mut self.splitter);
        splitter.add(bytes, |args, _| {
            self.note(args);
            Ok(Next::Continue)
        })?;
        self.splitter = splitter;
        Ok(())
    }

    fn note(&mut self, args: Args<'_>) {
        let is_any = |names: &[&str]| names.iter().any(|name| args.is(0, name));
        let command = (self.lookup)(args);
        // An unknown command has been renamed, or belongs to a later release.
        if command.is_none() || is_any(&["flushall", "flushdb", "swapdb"]) {
            self.keys.clear();
            self.others = Since::Written;
        }
        // An expiry or an eviction is no client's write, but the keys of a slot that has left may have been written elsewhere.
        if is_removal(args) && !args.is(0, "unlink") {
            return;
        }
        for at in command.into_iter().flat_map(|it| it.written) {
            let since = self
                .keys
                .entry(self.hasher.hash_one(args.at(at)))
                .or_insert(Since::Written);
            if !args.is(0, "bless") {
                *since = if args.is(0, "restore") {
                    Since::Restored
                } else {
                    Since::Written
                };
            }
        }
    }
}
