//! `restore --until`: turns the snapshots and the recorded commands of each source shard into jobs for the target.

use std::collections::BTreeSet;

use almandine_cluster::topology::Homes;
use almandine_protocol::Value;
use almandine_storage::formats::rdb::Item;
use anyhow::{Result, ensure};

use super::command::CommandLookup;
use super::inventory::Inventory;
use super::requests::job_for;
use super::source::{Source, SourceFile};
use super::stream::{Step, Stream};
use crate::backup::Manifest;
use crate::backup::recording::Playback;
use crate::deployment::Mode;
use crate::loader::{Limits, Loader, Replayer};
use crate::output;
use crate::time::Time;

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
        database: None,
    })
}

impl History {
    /// Reads all commands, and brings `inventory` up to date.
    pub(super) fn read(
        playback: Playback,
        source: &Source,
        inventory: &mut Inventory,
        lookup: CommandLookup,
    ) -> Result<History> {
        let shards = playback.shards.iter().zip(&inventory.stream_dbs);
        let mut streams = Vec::from_iter(shards.map(|(shard, &db)| {
            let (slots, homes) = (shard.slots.clone(), playback.homes.clone());
            Stream::new(lookup, slots, homes, source.database, db)
        }));
        let mut advanced = streams.clone();
        let mut commands = BTreeSet::from([b"restore".to_vec()]);
        let mut writes = 0;
        playback.read("Reading writes", |shard, offset, args| {
            match advanced[shard].step(offset, args, None)? {
                Step::Keys(jobs) if !jobs.is_empty() => {
                    writes += 1;
                    commands.insert(args.at(0).to_ascii_lowercase());
                    inventory.databases.entry(jobs[0].db as usize).or_default();
                }
                Step::Code if source.has_code() => inventory.code.apply(shard, args)?,
                Step::Index if source.has_indexes() => inventory.indexes.apply(shard, args)?,
                _ => {}
            }
            // A cluster records its indexes again after a flush.
            if args.is(0, "flushall") || (args.is(0, "flushdb") && advanced[shard].db == 0) {
                *inventory.indexes.of(shard) = Default::default();
            }
            Ok(())
        })?;
        skip_whole_periods(&playback, &mut advanced)?;
        for (stream, end) in streams.iter_mut().zip(advanced) {
            stream.outline = end.outline;
        }
        // The writes may delete any key.
        inventory.permanent = 0;
        Ok(History {
            playback,
            streams,
            writes,
            commands,
        })
    }

    /// Checks that a target can take every command, and returns warnings. `homes` is `None` unless it is a cluster.
    pub(super) fn check(&self, homes: Option<&Homes>, limits: Limits) -> Result<Vec<String>> {
        let (mut streams, mut doubtful) = (self.streams.clone(), BTreeSet::new());
        self.playback
            .read("Checking writes", |shard, offset, args| {
                let stream = &mut streams[shard];
                match stream.step(offset, args, homes)? {
                    _ if stream.is_overtaken() => Ok(()),
                    Step::Unfit(error) => Err(error),
                    Step::Keys(jobs) => {
                        if stream.is_in_doubt() && !jobs.is_empty() {
                            doubtful.insert(stream.db);
                        }
                        jobs.iter().try_for_each(|job| limits.check(job))
                    }
                    Step::Databases(job) => limits.check(&job),
                    Step::Nothing | Step::Code | Step::Index => Ok(()),
                }
            })?;
        let warning = |db| {
            format!(
                "database {db} was written just as it became sharded, so it may keep keys that were deleted then"
            )
        };
        Ok(doubtful.into_iter().map(warning).collect())
    }

    pub(super) fn check_commands(&self, loader: &mut Loader) -> Result<()> {
        for name in &self.commands {
            ensure!(
                has_command(loader, name)?,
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
            Item::Entry(entry) if streams[shard].needs_snapshot_of(entry.db as u32) => {
                streams[shard].remember(entry.db as u32, entry.key);
                replayer.write(&job_for(&entry, loader.limits())?, &homes)
            }
            _ => Ok(()),
        })?;
        replayer.start_commands()?;
        self.playback.read("Replaying", |shard, offset, args| {
            let stream = &mut streams[shard];
            match stream.step(offset, args, target)? {
                _ if stream.is_overtaken() => {}
                Step::Keys(jobs) => jobs
                    .iter()
                    .try_for_each(|job| replayer.write(job, &homes))?,
                Step::Databases(job) => replayer.broadcast(&job)?,
                Step::Unfit(error) => return Err(error),
                Step::Nothing | Step::Code | Step::Index => {}
            }
            Ok(())
        })?;
        replayer.finish()
    }
}

/// Reads the recording once more, but only if a sharded database has commands that it could run only while it was whole.
fn skip_whole_periods(playback: &Playback, streams: &mut [Stream]) -> Result<()> {
    if streams.iter().all(|it| it.crossed_databases().is_empty()) {
        return Ok(());
    }
    let mut changes = playback.changes_to_sharded()?;
    for (shard, stream) in streams.iter_mut().enumerate() {
        for db in stream.crossed_databases() {
            if let Some(change) = changes.remove(&(shard, db as usize)) {
                stream.skip_whole_period(db, change);
            }
        }
    }
    Ok(())
}

fn has_command(loader: &mut Loader, name: &[u8]) -> Result<bool> {
    let is_known = |reply: Value| matches!(reply.elements().as_deref(), Some([Value::Array(_)]));
    let replies = loader.broadcast(&[b"COMMAND", b"INFO", name])?;
    Ok(replies.into_iter().all(is_known))
}
