//! Reads which keys clients have written on a primary since a quarantined stream forked from its own.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use almandine_catalog::Args;
use almandine_catalog::databases::destination;
use almandine_catalog::stream::{Next, RequestSplitter, is_removal};
use almandine_cluster::replication_ids::Id;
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
    /// The database that the stream has selected, which is unknown before its first SELECT.
    db: Option<usize>,
    /// By the database, if that is known, and a hash of the name. A collision can only add a conflict.
    keys: HashMap<(Option<usize>, u64), Since>,
    flushed: BTreeSet<usize>,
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
            db: None,
            keys: HashMap::new(),
            flushed: BTreeSet::new(),
            hasher: RandomState::new(),
            others: fork.map_or(Since::Unrelated, |_| Since::Untouched),
        }
    }

    pub(super) fn of(&self, db: usize, name: &[u8]) -> Since {
        let hash = self.hasher.hash_one(name);
        let found = (self.keys.get(&(Some(db), hash))).or_else(|| self.keys.get(&(None, hash)));
        let flushed = self.flushed.contains(&db).then_some(Since::Written);
        found.copied().or(flushed).unwrap_or(self.others)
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
        if args.is(0, "select") {
            self.db = args.integer(1).ok().and_then(|it| it.try_into().ok());
        } else if let Some(db) = self.db.filter(|_| args.is(0, "flushdb")) {
            self.keys.retain(|key, _| key.0 != Some(db));
            (self.keys.iter_mut().filter(|it| it.0.0.is_none()))
                .for_each(|it| *it.1 = Since::Written);
            self.flushed.insert(db);
        } else if command.is_none() || is_any(&["flushall", "flushdb", "swapdb"]) {
            // An unknown command has been renamed, or belongs to a later release.
            self.keys.clear();
            self.others = Since::Written;
        }
        // An expiry or an eviction is no client's write, but the keys of a slot that has left may have been written elsewhere.
        if is_removal(args) && !args.is(0, "unlink") {
            return;
        }
        if let Some((db, at)) = destination(args) {
            let key = (Some(db), self.hasher.hash_one(args.at(at)));
            self.keys.insert(key, Since::Written);
        }
        for at in command.into_iter().flat_map(|it| it.written) {
            let key = (self.db, self.hasher.hash_one(args.at(at)));
            let since = self.keys.entry(key).or_insert(Since::Written);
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

#[cfg(test)]
mod tests {
    use almandine_catalog::OwnedRequest;

    use super::Since::{Forgotten, Restored, Untouched, Written};
    use super::*;
    use crate::restore::RecordedCommand;

    fn evidence(lines: &str) -> Evidence {
        let lookup: CommandLookup = |args| {
            let has_key = args.len() > 1 && !args.is(0, "select") && !args.is(0, "swapdb");
            let keys = Vec::from_iter(has_key.then_some(1));
            (!args.is(0, "renamed")).then(|| RecordedCommand::with_keys(keys))
        };
        let mut evidence = Evidence::new(Some((Id::new(0), 0)), lookup);
        for line in lines.split(';') {
            let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
            evidence.note(OwnedRequest::new(words.into_iter()).args());
        }
        evidence
    }

    #[test]
    fn every_request_that_may_be_a_clients_write_counts() {
        for (lines, expected) in [
            ("SELECT 0;SET other 1", Untouched),
            ("SELECT 1;SET k 1", Untouched),
            ("SELECT 1;FLUSHDB", Untouched),
            ("SELECT 0;dEL k", Untouched),
            ("SELECT 0;hDEL k field", Untouched),
            ("SELECT 0;SET k 1", Written),
            ("SELECT 0;SET k 1;dEL k", Written),
            ("SELECT 0;DEL k", Written),
            ("SELECT 0;FLUSHDB", Written),
            ("SELECT 1;FLUSHALL", Written),
            ("SELECT 1;SWAPDB 0 1", Written),
            ("SELECT 1;MOVE k 0", Written),
            ("SELECT 1;COPY other k DB 0", Written),
            // The slot has left, so the key may have been written on another shard.
            ("SELECT 0;uNLINK k", Written),
            // The database, or the keys of the command, are unknown.
            ("SET k 1", Written),
            ("FLUSHDB", Written),
            ("SELECT 0;RENAMED other", Written),
            ("SELECT 0;RESTORE k 0 payload", Restored),
            ("SELECT 0;RESTORE k 0 payload;INCR k", Written),
        ] {
            assert_eq!(evidence(lines).of(0, b"k"), expected, "{lines}");
        }
    }

    #[test]
    fn a_stream_that_breaks_off_proves_only_the_writes_that_were_read() {
        for (lines, expected) in [
            ("SELECT 0;SET other 1", Forgotten),
            ("SELECT 0;SET k 1", Written),
            ("SELECT 0;FLUSHALL", Written),
        ] {
            let mut evidence = evidence(lines);
            evidence.give_up(Forgotten);
            assert_eq!(evidence.of(0, b"k"), expected, "{lines}");
        }
    }
}
