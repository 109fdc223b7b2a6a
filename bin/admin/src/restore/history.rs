//! `restore --until`: turns the snapshots and the recorded commands of each source shard into jobs for the target.

use std::collections::BTreeSet;

use almandine_catalog::{Args, Module};
use almandine_cluster::slot::{SLOTS, Slot, SlotSet};
use almandine_protocol::Value;
use almandine_storage::rdb::Item;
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
    /// The shard has deleted all of its keys.
    Flush,
    Code,
    Index,
}

/// The state of one source shard's stream.
#[derive(Clone)]
struct Stream {
    lookup: CommandLookup,
    slots: SlotSet,
    db: u32,
    /// The flushes that are still to come. The target cannot flush one source shard, so what precedes them is skipped.
    flushes: u64,
}

/// A recording that the target can accept.
pub(super) struct History {
    playback: Playback,
    streams: Vec<Stream>,
    mode: Mode,
    limits: Limits,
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
    })
}

impl History {
    /// Reads all commands, and brings the libraries in `inventory` up to date.
    pub(super) fn check(
        playback: Playback,
        inventory: &mut Inventory,
        mode: Mode,
        limits: Limits,
        lookup: CommandLookup,
    ) -> Result<History> {
        let shards = playback.shards.iter().zip(&inventory.stream_dbs);
        let mut streams = Vec::from_iter(shards.map(|(shard, &db)| Stream {
            lookup,
            slots: shard.slots.clone(),
            db,
            flushes: 0,
        }));
        let (mut advanced, mut writes) = (streams.clone(), 0);
        let mut commands = BTreeSet::from([b"restore".to_vec()]);
        playback.read("Checking writes", |shard, args| {
            match advanced[shard].step(args, mode)? {
                Step::Keys(jobs) => {
                    writes += u64::from(!jobs.is_empty());
                    commands.extend(jobs.first().map(|_| args.at(0).to_ascii_lowercase()));
                    jobs.iter().try_for_each(|job| limits.check(job))?;
                }
                Step::Databases(job) => limits.check(&job)?,
                Step::Flush => streams[shard].flushes += 1,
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
            mode,
            limits,
            writes,
            commands,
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

    pub(super) fn replay(&self, snapshots: &Source, mut replayer: Replayer) -> Result<()> {
        let mut streams = self.streams.clone();
        snapshots.read("Restoring", |shard, item| match item {
            Item::Entry(entry) if streams[shard].flushes == 0 => {
                replayer.write(&job_for(&entry, self.limits)?)
            }
            _ => Ok(()),
        })?;
        replayer.start_commands()?;
        self.playback.read("Replaying", |shard, args| {
            let stream = &mut streams[shard];
            match stream.step(args, self.mode)? {
                Step::Flush => stream.flushes = stream.flushes.saturating_sub(1),
                _ if stream.flushes > 0 => {}
                Step::Keys(jobs) => jobs.iter().try_for_each(|job| replayer.write(job))?,
                Step::Databases(job) => replayer.broadcast(&job)?,
                Step::Code | Step::Index => {}
            }
            Ok(())
        })?;
        replayer.finish()
    }
}

impl Stream {
    fn step(&mut self, args: Args<'_>, target: Mode) -> Result<Step> {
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
            _ if target == Mode::Cluster && crosses_databases(name, args) => {
                bail!(needs_one_shard(name, "several databases"))
            }
            "flushdb" | "swapdb" if self.slots.len() == SLOTS => {
                return Ok(Step::Databases(self.job(b"", &words)));
            }
            "flushdb" | "flushall" => return Ok(Step::Flush),
            _ if args.is(0, "function") || args.is(0, "script") => return Ok(Step::Code),
            // Suggestion dictionaries belong to the same module, but are keys.
            _ if module == Some(Module::Search) && keys.is_empty() => return Ok(Step::Index),
            _ => {}
        }
        let positions = Vec::from_iter(keys.into_iter().map(|at| (at, Slot::of(args.at(at)))));
        let &(first, slot) = positions.first().with_context(unknown)?;
        let is_owned = |it: &(usize, Slot)| self.slots.contains(it.1);
        if !positions.iter().any(is_owned) {
            return Ok(Step::Keys(Vec::new()));
        }
        let has_one_slot =
            positions.iter().all(|it| it.1 == slot) && (name != "sort" || sorts_within(args, slot));
        if has_one_slot || (target != Mode::Cluster && positions.iter().all(is_owned)) {
            return Ok(Step::Keys(vec![self.job(words[first], &words)]));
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
        split.collect::<Result<_>>().map(Step::Keys)
    }

    fn job(&self, key: &[u8], request: &[&[u8]]) -> Job {
        let mut job = Job::new(self.db, key);
        job.push(request);
        job
    }
}

fn crosses_databases(name: &str, args: Args<'_>) -> bool {
    matches!(name, "swapdb" | "move")
        || (name == "copy" && (3..args.len()).any(|at| args.is(at, "db") && !args.is(at + 1, "0")))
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
