//! `almandine backup`: copies a snapshot of every shard into a directory or a bucket.

mod download;
mod extract;
mod manifest;
mod migrations;
mod origin;
pub(crate) mod recording;
mod sample;
mod scan;
mod series;
mod settings;
mod snapshots;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};

pub(crate) use self::download::Download;
pub(crate) use self::extract::ONLY_DATABASE;
pub(crate) use self::manifest::{Manifest, ShardFile};
pub(crate) use self::origin::Origin;
use self::recording::Base;
use self::sample::Sample;
pub(crate) use self::scan::scan;
pub(crate) use self::series::{Retention, Series, Stored};
pub(crate) use self::settings::Settings;
use self::snapshots::Preference;
use crate::client::{Connector, Target, in_parallel};
use crate::deployment::{Deployment, Mode, Node, Ownership, Retry, optional};
use crate::store::{CLAIM, Location};
use crate::{interrupt, output};

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A directory, or an s3://, gs:// or az:// URL. It must be empty, unless it holds a series (--keep, --keep-for, --follow)
    #[arg(value_name = "DIR|URL")]
    destination: PathBuf,
    /// Back up only this database, without function libraries, users and settings
    #[arg(long, value_name = "NUMBER", conflicts_with = "action")]
    db: Option<u32>,
    #[command(flatten)]
    retention: Retention,
    /// Keep recording all writes, for `restore --until`
    #[arg(long, group = "action")]
    follow: bool,
    /// How often --follow starts a new backup
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = series::parse_duration, requires = "follow")]
    every: Duration,
    /// Show the backups at the destination, and take none
    #[arg(long, group = "action", conflicts_with = "retention")]
    list: bool,
    /// Delete what --keep and --keep-for do not keep, and take no backup
    #[arg(long, group = "action", requires = "retention")]
    prune: bool,
    /// Read each snapshot from a replica that has caught up, if there is one
    #[arg(long)]
    prefer_replica: bool,
    /// Check the permissions, show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    ensure!(
        flags.destination != Path::new("-"),
        "a backup has several files, so it cannot go to standard output"
    );
    let root = Location::parse(&flags.destination)?;
    if flags.list {
        Series::read(&root)?.print();
        return Ok(());
    }
    if flags.prune && flags.dry_run {
        return flags.retention.dry_run(&root);
    }
    if flags.prune {
        return flags.retention.prune(&root, None);
    }
    let is_series = flags.follow || flags.retention.is_set();
    let dir = if is_series {
        Series::check_uniform(&root, flags.db).and_then(|()| Series::next(&root))
    } else {
        check_unused(&root).map(|()| root.clone())
    };
    let dir = dir.with_context(|| format!("cannot back up to {root}"))?;
    let connector = flags.target.connector()?;
    let deployment = Deployment::discover(&connector, &connector.seed)?;
    ensure!(
        !(flags.follow && deployment.follows_external_primary()),
        "the deployment replicates from another server, so only a backup without --follow is possible"
    );
    let is_linked = |node: &Node| {
        node.get("master_link_status") == Some("up")
            && node.site_link().is_none_or(|link| link == "up")
    };
    if deployment.follows_external_primary() && !deployment.primaries().all(is_linked) {
        output::notice("warning: a link to the source is down, so the data may be stale");
    }
    if let Some(db) = flags.db {
        check_database(&connector, &deployment, db)?;
    }
    if flags.dry_run {
        return dry_run(&connector, &deployment, &dir, flags.db);
    }
    let preference = if flags.prefer_replica {
        Preference::Replica
    } else {
        Preference::Primary
    };
    let source = Source {
        connector,
        preference,
        database: flags.db,
    };
    if flags.follow {
        return recording::follow(&source, deployment, &root, flags.every, flags.retention);
    }
    interrupt::explain(format!(
        "{dir} is not a usable backup unless it has a {}; if not, delete it.",
        manifest::NAME
    ));
    dir.claim()
        .with_context(|| format!("cannot back up to {root}"))?;
    source.back_up(&deployment, &dir)?;
    flags
        .retention
        .prune(&root, Some(&dir))
        .context("the backup is complete, but older ones remain")
}

/// Fails if the deployment has no such database. A user that may not read `databases` gets an empty backup instead.
fn check_database(connector: &Connector, deployment: &Deployment, db: u32) -> Result<()> {
    let count = match deployment.primaries().next() {
        Some(primary) if deployment.mode != Mode::Cluster => {
            let value = optional(connector.connect(&primary.address)?.parameter("databases"))?;
            value.and_then(|it| it.parse().ok()).unwrap_or(usize::MAX)
        }
        _ => deployment.database_count(),
    };
    ensure!((db as usize) < count, "the deployment has no database {db}");
    Ok(())
}

fn dry_run(
    connector: &Connector,
    deployment: &Deployment,
    dir: &Location,
    db: Option<u32>,
) -> Result<()> {
    deployment.check_all_slots_readable()?;
    for primary in deployment.primaries() {
        Ownership::read(connector, &primary.address, deployment.mode)?;
        Download::check_permitted(connector, &primary.address)?;
    }
    let (keys, place) = if let Some(db) = db {
        (deployment.keys_in(db as usize), format!("database {db}"))
    } else {
        Settings::read(connector, deployment)?;
        let shards = output::count(deployment.primaries().count(), "shard");
        (deployment.keys(), shards)
    };
    output::line(format!(
        "Would back up {} of {place} to {dir}.",
        output::count(keys, "key")
    ));
    warn_of_stray_keys(deployment);
    Ok(())
}

fn warn_of_stray_keys(deployment: &Deployment) {
    for node in &deployment.nodes {
        if let Some(keys) = node.health.vitals.stray_keys {
            output::notice(format!(
                "warning: {node} has {} in slots of other shards. They are in its file, but a restore of the backup skips them; run `almandine repair`, and back up again",
                output::count(keys.get(), "key")
            ));
        }
    }
}

/// How a deployment is read.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) connector: Connector,
    preference: Preference,
    /// The only database to copy.
    database: Option<u32>,
}

impl Source {
    /// Writes a complete backup into a directory that this process has claimed.
    pub(crate) fn back_up(&self, deployment: &Deployment, dir: &Location) -> Result<Vec<Base>> {
        let incomplete = || format!("the backup in {dir} is incomplete");
        let started_at = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
        let settings = match self.database {
            Some(_) => None,
            None => Settings::read(&self.connector, deployment).with_context(incomplete)?,
        };
        let origin = self.read_origin(deployment).with_context(incomplete)?;
        let mut sample = Sample::default();
        let bases = snapshots::copy(dir, self, deployment, &mut sample).with_context(incomplete)?;
        let manifest = Manifest::new(
            started_at,
            self.database,
            bases.iter().map(|it| it.file.clone()).collect(),
            settings,
            origin,
            sample,
        );
        manifest.write(dir).with_context(incomplete)?;
        // The backup of one database must not silence the alert about the deployment's backups.
        if self.database.is_none() {
            self.announce(deployment, "snapshot");
        }
        report(dir, &manifest);
        warn_of_stray_keys(deployment);
        Ok(bases)
    }

    fn read_origin(&self, deployment: &Deployment) -> Result<Origin> {
        let mut retry = Retry::default();
        loop {
            let current = deployment.refresh(&self.connector);
            match current.and_then(|current| Origin::read(&self.connector, &current)) {
                Ok(origin) => return Ok(origin),
                Err(error) => retry.after(error)?,
            }
        }
    }

    /// Updates the nodes' metrics. The alerts take the latest time of any node, so failures are ignored.
    pub(crate) fn announce(&self, deployment: &Deployment, what: &str) {
        in_parallel(
            deployment.nodes.iter().filter(|it| it.info.is_ok()),
            |node| {
                self.connector
                    .connect(&node.address)?
                    .call(&["REPLCONF", "backed-up", what])
            },
        );
    }
}

/// Whether `name` is that of a file that a backup writes.
fn is_backup_file(name: &str) -> bool {
    // A temporary file ends in `.PID.tmp`.
    let name = name
        .strip_suffix(".tmp")
        .and_then(|it| it.rsplit_once('.'))
        .map_or(name, |it| it.0);
    [manifest::NAME, CLAIM].contains(&name)
        || (name.starts_with("shard-") && name.ends_with(".rdb"))
        || recording::SegmentName::parse(name).is_some()
        || recording::Tally::parse(name).is_some()
}

/// Whether `dir` has the files of a backup, complete or not.
pub fn is_backup(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_str().is_some_and(is_backup_file))
}

fn check_unused(dir: &Location) -> Result<()> {
    let found = dir.list()?;
    ensure!(
        found.file(manifest::NAME).is_some()
            || !found.files.iter().any(|it| is_backup_file(&it.name)),
        "it holds an unfinished backup; if that is not running, delete the directory"
    );
    ensure!(found.files.is_empty(), "the directory is not empty");
    ensure!(
        found.directories.iter().all(|it| it == "lost+found"),
        "the directory is not empty; to add to a series, pass --keep or --keep-for"
    );
    Ok(())
}

fn report(dir: &Location, manifest: &Manifest) {
    let (files, only) = (
        &manifest.files,
        manifest.database.map(|db| format!(" of database {db}")),
    );
    let rows = files.iter().map(|file| {
        vec![
            file.name.clone(),
            file.source.clone(),
            file.slots.len().to_string(),
            file.keys.to_string(),
            output::bytes(file.bytes),
        ]
    });
    output::line(output::table(
        &["FILE", "SOURCE", "SLOTS", "KEYS", "SIZE"],
        rows,
    ));
    output::line(format!(
        "Backed up {} ({}) to {}.",
        output::count(manifest.keys(), "key") + &only.unwrap_or_default(),
        output::bytes(files.iter().map(|file| file.bytes).sum()),
        dir
    ));
}
