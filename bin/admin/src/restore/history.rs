//! `restore --until`: turns the snapshots and the recorded commands of each source shard into jobs for the target.

use std::collections::{BTreeMap, BTreeSet};

use almandine_catalog::databases::destination;
use almandine_catalog::{Args, Module};
use almandine_cluster::slot::{SLOTS, Slot, SlotSet};
use almandine_cluster::topology::Homes;
use almandine_protocol::Value;
use almandine_storage::formats::rdb::Item;
use anyhow::{Context, Result, bail, ensure};

use super::command::{CommandLookup, RecordedCommand};
use super::inventory::Inventory;
use super::requests::job_for;
use super::source::{Source, SourceFile};
use crate::backup::Manifest;
use crate::backup::recording::Playback;
use crate::deployment::Mode;
use crate::loader::{Job, Limits, Loader, Replayer};
use crate::output;
use crate::time::Time;

/// What a recorded command means for the target.
enum Step {
    Keys(Vec<Job>),
    /// A command for entire databases of a source that had a single shard.
    Databases(Job),
    /// The shard has deleted the keys of this database, or of all.
    Flush(Option<u32>),
    Code,
    Index,
    /// A command that the target cannot run. That does not matter if its database is flushed later.
    Unfit(anyhow::Error),
}

/// The state of one source shard's stream.
#[derive(Clone)]
struct Stream {
    lookup: CommandLookup,
    slots: SlotSet,
    homes: Homes,
    db: u32,
    /// The flushes that are still to come. The target cannot flush one source shard, so what precedes them is skipped.
    flushes: BTreeMap<Option<u32>, u64>,
    /// The databases that MOVE or COPY has connected since the last FLUSHALL.
    connected: BTreeSet<u32>,
}

/// A recording, and what it needs from the target.
pub(super) struct History {
    playback: Playback,
    streams: Vec<Stream>,
    pub(super) writes: u64,
    commands: BTreeSet<Vec<u8>>,
}

/// Returns the snapshot of each shard, in order.
pub(super) fn snapshots(playback: &Playback) -> Result<Source> {
    let mut files = Vec::new();
    for shard in &playback.shards {
        let mut file = SourceFile::listed(&playback.dir, &shard.route.base.file)?;
        file.slots.clone_from(&shard.slots);
        files.push(file);
    }
    Ok(Source {
        files,
        manifest: Some(Manifest::read(&playback.dir)?),
        dir: Some(playback.dir.clone()),
        homes: Some(playback.homes.clone()),
        selection: None,
    })
}

impl History {
    /// Reads all commands, and brings `inventory` up to date.
    pub(super) fn read(
        playback: Playback,
        inventory: &mut Inventory,
        lookup: CommandLookup,
    ) -> Result<History> {
        let shards = playback.shards.iter().zip(&inventory.stream_dbs);
        let mut streams = Vec::from_iter(shards.map(|(shard, &db)| Stream {
            lookup,
            slots: shard.slots.clone(),
            homes: playback.homes.clone(),
            db,
            flushes: BTreeMap::new(),
            connected: BTreeSet::new(),
        }));
        let mut advanced = streams.clone();
        let mut commands = BTreeSet::from([b"restore".to_vec()]);
        let mut writes = 0;
        playback.read("Reading writes", |shard, args| {
            match advanced[shard].step(args, None)? {
                Step::Keys(jobs) if !jobs.is_empty() => {
                    writes += 1;
                    commands.insert(args.at(0).to_ascii_lowercase());
                    inventory.databases.entry(jobs[0].db as usize).or_default();
                }
                Step::Keys(_) | Step::Databases(_) | Step::Unfit(_) => {}
                Step::Flush(db) => *streams[shard].flushes.entry(db).or_default() += 1,
                Step::Code => inventory.code.apply(shard, args)?,
                Step::Index => inventory.indexes.apply(shard, args)?,
            }
            // A cluster records its indexes again after a flush.
            if args.is(0, "flushall") || (args.is(0, "flushdb") && advanced[shard].db == 0) {
                *inventory.indexes.of(shard) = Default::default();
            }
            Ok(())
        })?;
        // The writes may delete any key.
        inventory.permanent = 0;
        Ok(History {
            playback,
            streams,
            writes,
            commands,
        })
    }

    /// Checks that a target can take every command. `homes` is `None` unless it is a cluster.
    pub(super) fn check(&self, homes: Option<&Homes>, limits: Limits) -> Result<()> {
        let mut streams = self.streams.clone();
        self.playback.read("Checking writes", |shard, args| {
            let stream = &mut streams[shard];
            match stream.step(args, homes)? {
                Step::Unfit(error) if !stream.will_flush(stream.db) => Err(error),
                Step::Keys(jobs) => jobs.iter().try_for_each(|job| limits.check(job)),
                Step::Databases(job) => limits.check(&job),
                Step::Flush(_) | Step::Code | Step::Index | Step::Unfit(_) => Ok(()),
            }
        })
    }

    pub(super) fn check_commands(&self, loader: &mut Loader) -> Result<()> {
        for name in &self.commands {
            let is_known =
                |reply: Value| matches!(reply.elements().as_deref(), Some([Value::Array(_)]));
            ensure!(
                loader
                    .broadcast(&[b"COMMAND", b"INFO", name])?
                    .into_iter()
                    .all(is_known),
                "the target lacks the recorded command {}; check rename-command",
                output::word(name)
            );
        }
        Ok(())
    }

    pub(super) fn time(&self) -> Time {
        self.playback.time
    }

    pub(super) fn replay(
        &self,
        snapshots: &Source,
        mut replayer: Replayer,
        loader: &Loader,
    ) -> Result<()> {
        let (mut streams, homes) = (self.streams.clone(), loader.deployment().homes());
        let target = (loader.deployment().mode == Mode::Cluster).then_some(&homes);
        snapshots.read("Restoring", |shard, item| match item {
            Item::Entry(entry) if !streams[shard].will_flush(entry.db as u32) => {
                replayer.write(&job_for(&entry, loader.limits())?, &homes)
            }
            _ => Ok(()),
        })?;
        replayer.start_commands()?;
        self.playback.read("Replaying", |shard, args| {
            let stream = &mut streams[shard];
            match stream.step(args, target)? {
                _ if stream.will_flush(stream.db) => {}
                Step::Keys(jobs) => jobs
                    .iter()
                    .try_for_each(|job| replayer.write(job, &homes))?,
                Step::Databases(job) => replayer.broadcast(&job)?,
                Step::Unfit(error) => return Err(error),
                Step::Flush(_) | Step::Code | Step::Index => {}
            }
            Ok(())
        })?;
        replayer.finish()
    }
}

impl Stream {
    fn will_flush(&self, db: u32) -> bool {
        [None, Some(db)]
            .iter()
            .any(|it| self.flushes.get(it).is_some_and(|&count| count > 0))
    }

    fn flush(&mut self, db: Option<u32>) -> Step {
        self.flushes
            .entry(db)
            .and_modify(|it| *it = it.saturating_sub(1));
        Step::Flush(db)
    }

    /// `target` has the whole databases of the target, if that is a cluster.
    fn step(&mut self, args: Args<'_>, target: Option<&Homes>) -> Result<Step> {
        let unknown = || {
            format!(
                "this release cannot replay the recorded command {}",
                output::word(args.at(0))
            )
        };
        let RecordedCommand {
            name, module, keys, ..
        } = (self.lookup)(args).with_context(unknown)?;
        let words = Vec::from_iter(args.from(0));
        match name {
            // A point is never inside a transaction.
            "multi" | "exec" | "ping" | "replconf" | "publish" | "spublish" => {
                return Ok(Step::Keys(Vec::new()));
            }
            "select" => {
                self.db = args
                    .integer(1)
                    .ok()
                    .and_then(|it| it.try_into().ok())
                    .with_context(unknown)?;
                return Ok(Step::Keys(Vec::new()));
            }
            "swapdb" if target.is_some() => bail!(needs_one_shard(name, "several databases")),
            "flushdb" | "swapdb" if self.slots.len() == SLOTS => {
                return Ok(Step::Databases(self.job(b"", &words)));
            }
            "flushall" => {
                self.connected.clear();
                return Ok(self.flush(None));
            }
            "flushdb" if self.connected.contains(&self.db) => bail!(
                "database {} was flushed after a MOVE or COPY had connected it with another, which cannot be replayed; choose an earlier time, or a later backup",
                self.db
            ),
            "flushdb" => return Ok(self.flush(Some(self.db))),
            _ if args.is(0, "function") || args.is(0, "script") => return Ok(Step::Code),
            // Suggestion dictionaries belong to the same module, but are keys.
            _ if module == Some(Module::Search) && keys.is_empty() => return Ok(Step::Index),
            _ => {}
        }
        ensure!(!keys.is_empty(), unknown());
        let jobs = self.split(name, args, &keys, target);
        Ok(jobs.map_or_else(Step::Unfit, Step::Keys))
    }

    /// Returns the jobs for the keys of a command that belong to this shard.
    fn split(
        &mut self,
        name: &str,
        args: Args<'_>,
        keys: &[usize],
        target: Option<&Homes>,
    ) -> Result<Vec<Job>> {
        let (db, words, first) = (self.db as usize, Vec::from_iter(args.from(0)), keys[0]);
        let positions = Vec::from_iter(
            keys.iter()
                .map(|&at| (at, self.homes.slot(db, args.at(at)))),
        );
        let is_owned = |it: &(usize, Slot)| self.slots.contains(it.1);
        if !positions.iter().any(is_owned) {
            return Ok(Vec::new());
        }
        if let Some((other, _)) = destination(args).filter(|it| it.0 != db) {
            let is_whole = |it: &Homes| it.get(db).or(it.get(other)).is_some();
            ensure!(
                !target.is_some_and(is_whole),
                needs_one_shard(name, "a whole database and another")
            );
            self.connected.extend([self.db, other as u32]);
        }
        let slot = Slot::of(words[first]);
        let has_one_slot = target.is_none_or(|it| it.get(db).is_some())
            || (keys.iter().all(|&at| Slot::of(words[at]) == slot)
                && (name != "sort" || sorts_within(args, slot)));
        if has_one_slot && positions.iter().all(is_owned) {
            return Ok(vec![self.job(words[first], &words)]);
        }
        let split = positions.iter().filter(|it| is_owned(it)).map(|&(at, _)| {
            let request = match name {
                "del" | "unlink" => Some(vec![words[0], words[at]]),
                "mset" | "msetnx" => words
                    .get(at..at + 2)
                    .map(|pair| [&words[..1], pair].concat()),
                "json.mset" | "ts.madd" => words
                    .get(at..at + 3)
                    .map(|triple| [&words[..1], triple].concat()),
                _ => None,
            };
            Ok(self.job(
                words[at],
                &request.with_context(|| needs_one_shard(name, "keys of several slots"))?,
            ))
        });
        split.collect()
    }

    fn job(&self, key: &[u8], request: &[&[u8]]) -> Job {
        let mut job = Job::new(self.db, key);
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

fn needs_one_shard(name: &str, what: &str) -> String {
    format!(
        "a recorded {} uses {what}, which a cluster cannot replay; restore into a standalone node, and copy that with `backup` and `restore`",
        name.to_uppercase()
    )
}
