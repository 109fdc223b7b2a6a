//! Decides what each recorded command of one source shard means for the target.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use almandine_catalog::databases::destination;
use almandine_catalog::{Args, Module};
use almandine_cluster::slot::{SLOTS, Slot, SlotSet};
use almandine_cluster::topology::Homes;
use anyhow::{Context, Error, Result, anyhow, ensure};

use super::command::{CommandLookup, RecordedCommand};
use super::source::OneDatabase;
use crate::loader::Job;
use crate::output;

/// What a recorded command means for the target.
pub(super) enum Step {
    Nothing,
    Keys(Vec<Job>),
    /// A command for entire databases of a source that had a single shard.
    Databases(Job),
    Code,
    Index,
    /// A command that the target cannot run. That does not matter if its database is emptied later.
    Unfit(Error),
}

/// What a replay must know about the later commands of a stream. The first reading finds it.
#[derive(Clone, Default)]
pub(super) struct Outline {
    /// The offset after the last FLUSHALL. The target cannot flush one source shard, so what precedes it is skipped.
    start: Option<u64>,
    /// Likewise for each database that was emptied by itself.
    database_starts: BTreeMap<u32, u64>,
    /// The databases that were flushed after MOVE or COPY had connected them with another. That one needs their
    /// earlier keys, so these are replayed, and then deleted by name.
    flushed_by_name: BTreeSet<u32>,
    /// The offset after the last command that combined several slots, in each database that is sharded at the end.
    crossings: BTreeMap<u32, u64>,
    /// The commands of a database that may have preceded its change of kind, and are replayed without earlier keys.
    doubts: BTreeMap<u32, Range<u64>>,
}

/// The state of one source shard's stream.
#[derive(Clone)]
pub(super) struct Stream {
    lookup: CommandLookup,
    /// The slots and the whole databases at the chosen time.
    slots: SlotSet,
    homes: Homes,
    database: Option<OneDatabase>,
    pub(super) outline: Outline,
    /// The selected database.
    pub(super) db: u32,
    /// The offset after the current command.
    offset: u64,
    /// The offset at which MOVE or COPY first connected each database with another, since the last FLUSHALL.
    connected: BTreeMap<u32, u64>,
    /// The keys that the databases of [`Outline::flushed_by_name`] may have.
    names: BTreeMap<u32, BTreeSet<Vec<u8>>>,
}

impl Stream {
    pub(super) fn new(
        lookup: CommandLookup,
        slots: SlotSet,
        homes: Homes,
        database: Option<OneDatabase>,
        db: u32,
    ) -> Stream {
        Stream {
            lookup,
            slots,
            homes,
            database,
            outline: Outline::default(),
            db,
            offset: 0,
            connected: BTreeMap::new(),
            names: BTreeMap::new(),
        }
    }

    /// Returns the offset up to which the commands in `db` are skipped. With `--db`, only that database matters.
    fn start_of(&self, db: u32) -> Option<u64> {
        let db = self.database.map_or(db, |it| it.from);
        let own = self.outline.database_starts.get(&db).copied();
        own.max(self.outline.start)
    }

    /// Whether the database of the current command is emptied later.
    pub(super) fn is_overtaken(&self) -> bool {
        self.start_of(self.db) >= Some(self.offset)
    }

    /// Whether the current command may have preceded a change of kind, and so may need keys that are skipped.
    pub(super) fn is_in_doubt(&self) -> bool {
        let doubt = self.outline.doubts.get(&self.db);
        doubt.is_some_and(|it| it.contains(&self.offset))
    }

    pub(super) fn needs_snapshot_of(&self, db: u32) -> bool {
        self.start_of(db).is_none()
    }

    /// Notes a key that a later FLUSHDB may have to delete.
    pub(super) fn remember(&mut self, db: u32, key: &[u8]) {
        if self.outline.flushed_by_name.contains(&db) {
            self.names.entry(db).or_default().insert(key.to_vec());
        }
    }

    /// Returns the sharded databases in which a command has combined several slots.
    pub(super) fn crossed_databases(&self) -> Vec<u32> {
        let crossings = self.outline.crossings.iter();
        let pending = crossings.filter(|&(&db, &offset)| self.start_of(db) < Some(offset));
        pending.map(|(&db, _)| db).collect()
    }

    /// Skips the commands from when `db` was whole, which cannot be divided by slots. It became sharded somewhere in
    /// `change`, and was empty then, so none of them matters. Call this at the end of the stream.
    pub(super) fn skip_whole_period(&mut self, db: u32, change: Range<u64>) {
        let crossings = self.outline.crossings.get(&db);
        let Some(&crossing) = crossings.filter(|&&it| it <= change.end) else {
            return;
        };
        let start = crossing.max(change.start);
        if self.connected.get(&db).is_none_or(|&it| it > start) {
            self.skip_up_to(db, start);
            self.outline.doubts.insert(db, start + 1..change.end + 1);
        }
    }

    fn skip_up_to(&mut self, db: u32, offset: u64) {
        let start = self.outline.database_starts.entry(db).or_default();
        *start = offset.max(*start);
    }

    /// `offset` is that after the command. `target` has the whole databases of the target, if that is a cluster.
    pub(super) fn step(
        &mut self,
        offset: u64,
        args: Args<'_>,
        target: Option<&Homes>,
    ) -> Result<Step> {
        self.offset = offset;
        let unknown = || {
            format!(
                "this release cannot replay the recorded command {}",
                output::word(args.at(0))
            )
        };
        let RecordedCommand {
            name, module, keys, ..
        } = (self.lookup)(args).with_context(unknown)?;
        let number = |at| args.integer(at).ok().and_then(|it| u32::try_from(it).ok());
        Ok(match (name, self.database) {
            // A point is never inside a transaction.
            ("multi" | "exec" | "ping" | "replconf" | "publish" | "spublish", _) => Step::Nothing,
            ("select", _) => {
                self.db = number(1).with_context(unknown)?;
                Step::Nothing
            }
            ("swapdb", Some(one)) if [number(1), number(2)].contains(&Some(one.from)) => {
                Step::Unfit(needs_other_database(name, one))
            }
            ("swapdb", Some(_)) => Step::Nothing,
            ("swapdb", None) if target.is_some() => {
                Step::Unfit(needs_one_shard(name, "several databases"))
            }
            ("flushdb" | "swapdb", None) if self.slots.len() == SLOTS => {
                Step::Databases(self.job(b"", &Vec::from_iter(args.from(0))))
            }
            ("flushall", _) => {
                self.connected.clear();
                self.outline.start = self.outline.start.max(Some(offset));
                Step::Nothing
            }
            ("flushdb", _) => self.flush(),
            _ if args.is(0, "function") || args.is(0, "script") => Step::Code,
            // Suggestion dictionaries belong to the same module, but are keys.
            _ if module == Some(Module::Search) && keys.is_empty() => Step::Index,
            _ => {
                ensure!(!keys.is_empty(), unknown());
                let jobs = self.jobs(name, args, &keys, target);
                jobs.map_or_else(Step::Unfit, Step::Keys)
            }
        })
    }

    fn flush(&mut self) -> Step {
        if !self.connected.contains_key(&self.db) {
            self.skip_up_to(self.db, self.offset);
            return Step::Nothing;
        }
        self.outline.flushed_by_name.insert(self.db);
        let names = self.names.remove(&self.db).unwrap_or_default();
        Step::Keys(names.iter().map(|key| self.unlink(key)).collect())
    }

    fn owns(&self, db: u32, key: &[u8]) -> bool {
        self.slots.contains(self.homes.slot(db as usize, key))
    }

    /// Returns the jobs for the keys of a command that belong to this shard, and to a restored database.
    fn jobs(
        &mut self,
        name: &str,
        args: Args<'_>,
        keys: &[usize],
        target: Option<&Homes>,
    ) -> Result<Vec<Job>> {
        let mut words = Vec::from_iter(args.from(0));
        let destination = destination(args).map(|(db, at)| (db as u32, args.at(at)));
        match (destination, self.database) {
            (Some((other, key)), Some(one)) if other != self.db => {
                ensure!(
                    other != one.from || !self.owns(other, key),
                    needs_other_database(name, one)
                );
                let has_left = name == "move" && self.db == one.from && self.owns(self.db, key);
                return Ok(Vec::from_iter(has_left.then(|| self.unlink(key))));
            }
            (_, Some(one)) if self.db != one.from => return Ok(Vec::new()),
            // Its DB option has the number in the source. Only a COPY that has succeeded is recorded.
            (Some(_), Some(_)) if name == "copy" => {
                words.truncate(3);
                words.push(b"REPLACE");
            }
            (Some((other, key)), None) if other != self.db => {
                self.connect(name, words[1], (other, key), target)?;
            }
            _ => {}
        }
        self.split(name, args, &words, keys, target)
    }

    /// Notes that a key went from the selected database to `other`.
    fn connect(
        &mut self,
        name: &str,
        source_key: &[u8],
        (other, key): (u32, &[u8]),
        target: Option<&Homes>,
    ) -> Result<()> {
        if !self.owns(other, key) && !self.owns(self.db, source_key) {
            return Ok(());
        }
        let both = [self.db, other];
        for db in both {
            self.connected.entry(db).or_insert(self.offset);
        }
        ensure!(
            self.owns(other, key) == self.owns(self.db, source_key),
            "a recorded {} connects databases {} and {other}, of which one became whole later, and cannot be replayed; choose an earlier time or a later backup, or restore other databases with --db",
            name.to_uppercase(),
            self.db
        );
        let has_whole = |homes: &Homes| both.iter().any(|&db| homes.get(db as usize).is_some());
        ensure!(
            !target.is_some_and(has_whole),
            needs_one_shard(name, "a whole database and another")
        );
        self.remember(other, key);
        Ok(())
    }

    /// Divides a command, if this shard lacks some of its keys or the target has them in several slots.
    fn split(
        &mut self,
        name: &str,
        args: Args<'_>,
        words: &[&[u8]],
        keys: &[usize],
        target: Option<&Homes>,
    ) -> Result<Vec<Job>> {
        let mut owned = keys.to_vec();
        owned.retain(|&at| self.owns(self.db, words[at]));
        if owned.is_empty() {
            return Ok(Vec::new());
        }
        for &at in &owned {
            self.remember(self.db, words[at]);
        }
        let (first, slot) = (words[keys[0]], Slot::of(words[keys[0]]));
        let has_one_slot = keys.iter().all(|&at| Slot::of(words[at]) == slot)
            && (name != "sort" || sorts_within(args, slot));
        // The number of arguments that go with each key.
        let width = match name {
            "del" | "unlink" => Some(1),
            "mset" | "msetnx" => Some(2),
            "json.mset" | "ts.madd" => Some(3),
            _ => None,
        };
        let is_divided = self.slots.len() < SLOTS && self.homes.get(self.db as usize).is_none();
        if is_divided && !has_one_slot && width.is_none() {
            let crossing = self.outline.crossings.entry(self.db).or_default();
            *crossing = self.offset.max(*crossing);
        }
        let is_together = target.is_none_or(|it| it.get(self.target_db() as usize).is_some());
        if (has_one_slot || is_together) && owned.len() == keys.len() {
            return Ok(vec![self.job(first, words)]);
        }
        let part = |&at: &usize| {
            let own = width.and_then(|width| words.get(at..at + width));
            let own = own.ok_or_else(|| needs_one_shard(name, "keys of several slots"))?;
            Ok(self.job(words[at], &[&words[..1], own].concat()))
        };
        owned.iter().map(part).collect()
    }

    fn target_db(&self) -> u32 {
        self.database.map_or(self.db, |it| it.to)
    }

    fn unlink(&self, key: &[u8]) -> Job {
        self.job(key, &[b"UNLINK", key])
    }

    fn job(&self, key: &[u8], request: &[&[u8]]) -> Job {
        let mut job = Job::new(self.target_db(), key);
        job.push(request);
        job
    }
}

/// Whether the patterns of a SORT can match only keys of `slot`.
fn sorts_within(args: Args<'_>, slot: Slot) -> bool {
    let patterns = (3..args.len())
        .filter(|at| args.is(at - 1, "by") || args.is(at - 1, "get"))
        .map(|at| args.at(at));
    patterns
        .filter_map(|it| Some(&it[..it.iter().position(|&byte| byte == b'*')?]))
        .all(|prefix| Slot::of_prefix(prefix) == Some(slot))
}

fn needs_one_shard(name: &str, what: &str) -> Error {
    anyhow!(
        "a recorded {} uses {what}, which a cluster cannot replay; restore other databases with --db, or restore into a standalone node, and copy that with `backup` and `restore`",
        name.to_uppercase()
    )
}

fn needs_other_database(name: &str, OneDatabase { from, .. }: OneDatabase) -> Error {
    anyhow!(
        "a recorded {} brings keys of another database into database {from}; restore all databases into a standalone node, and copy this one with `backup --db {from}` and `restore`",
        name.to_uppercase()
    )
}
