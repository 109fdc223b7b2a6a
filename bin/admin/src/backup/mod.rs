//! `almandine backup`: copies a snapshot of every primary into one directory.
//!
//! A snapshot counts for the slots that its node owned both just before and just after it started. Slots that no
//! snapshot covers, because of a migration or a failover, are fetched from their new owner in another round.

mod download;
mod manifest;
mod ownership;
mod scan;

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use almandine_cluster::slot::SlotSet;
use anyhow::{Context, Result, ensure};
use indicatif::ProgressBar;

use self::download::{CannotWrite, Download};
pub(crate) use self::manifest::{Manifest, ShardFile};
use self::ownership::Ownership;
pub(crate) use self::scan::scan;
use crate::client::{Address, Connector, Target, in_parallel};
use crate::deployment::{Deployment, Retry, Role};
use crate::output::{self, Unit};

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// A new or empty directory on this host
    dir: PathBuf,
    /// Show what would be copied, and write nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let (dir, connector) = (&flags.dir, flags.target.connector()?);
    ensure!(
        dir != Path::new("-") && !dir.to_string_lossy().contains("://"),
        "the destination must be a directory on this host"
    );
    let unusable = || format!("cannot back up to {}", dir.display());
    check_unused(dir).with_context(unusable)?;
    let started_at = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let deployment = Deployment::discover(&connector, &connector.seed)?;
    if flags.dry_run {
        deployment.check_all_slots_served()?;
        output::line(format!(
            "Would back up {} of {} to {}.",
            output::count(deployment.keys(), "key"),
            output::count(deployment.primaries().count(), "shard"),
            dir.display()
        ));
        return Ok(());
    }
    create_directory(dir).with_context(unusable)?;
    let backup = Backup {
        dir,
        connector,
        deployment,
        missing: SlotSet::full(),
        snapshots: Vec::new(),
        started: 0,
        bar: output::spinner("Copying"),
    };
    let incomplete = || format!("the backup in {} is incomplete", dir.display());
    let files = backup
        .fetch_all()
        .and_then(|snapshots| verify(dir, snapshots))
        .with_context(incomplete)?;
    let manifest = Manifest::new(started_at, files);
    manifest.write(dir).with_context(incomplete)?;
    report(dir, &manifest.files);
    Ok(())
}

/// Whether `dir` has the files of a backup, complete or not.
pub fn is_backup(dir: &Path) -> bool {
    let is_snapshot = |name: &str| name.starts_with("shard-") && name.ends_with(".rdb");
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.any(|entry| {
        entry
            .file_name()
            .to_str()
            .is_some_and(|name| name == manifest::NAME || is_snapshot(name))
    })
}

fn check_unused(dir: &Path) -> Result<()> {
    ensure!(
        !is_backup(dir) || dir.join(manifest::NAME).exists(),
        "it holds an unfinished backup; if that is not running, delete the directory"
    );
    if dir.try_exists()? {
        for entry in fs::read_dir(dir)? {
            ensure!(
                entry?.file_name() == "lost+found",
                "the directory is not empty"
            );
        }
    }
    Ok(())
}

/// Creates `dir` and its missing parents, so that they survive a power loss.
fn create_directory(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let missing = dir.ancestors().take_while(|path| !path.exists()).count();
    fs::create_dir_all(&dir)?;
    dir.ancestors()
        .skip(1)
        .take(missing)
        .try_for_each(|parent| File::open(parent)?.sync_all())
}

fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

/// A file that has been downloaded.
struct Snapshot {
    name: String,
    source: Address,
    slots: SlotSet,
}

struct Backup<'a> {
    dir: &'a Path,
    connector: Connector,
    deployment: Deployment,
    /// The slots that no snapshot covers yet.
    missing: SlotSet,
    snapshots: Vec<Snapshot>,
    /// The number of downloads started, which names the files.
    started: usize,
    bar: ProgressBar,
}

impl Backup<'_> {
    fn fetch_all(mut self) -> Result<Vec<Snapshot>> {
        let mut retry = Retry::default();
        loop {
            let missing = self.missing.len();
            let error = match self.round() {
                Ok(()) => return Ok(self.snapshots),
                Err(error) if error.is::<CannotWrite>() => return Err(error),
                Err(error) => error,
            };
            if self.missing.len() < missing {
                retry = Retry::default();
            }
            self.bar
                .set_message(output::printable(&format!("retrying: {error:#}")));
            retry.after(error)?;
        }
    }

    /// Downloads from all owners of missing slots at once. Succeeds if none is missing afterwards.
    fn round(&mut self) -> Result<()> {
        self.deployment = self.deployment.refresh(&self.connector)?;
        let owners = self.owners()?;
        let results = in_parallel(
            owners.iter().zip(self.started + 1..),
            |((address, before), number)| {
                self.fetch(address, before, format!("shard-{number}.rdb"))
            },
        );
        self.started += results.len();
        let mut outcome = Ok(());
        for result in results {
            outcome = outcome.and(result.map(|snapshot| {
                self.missing.subtract(&snapshot.slots);
                self.snapshots.push(snapshot);
            }));
        }
        outcome?;
        ensure!(
            self.missing.is_empty(),
            "the migration of slots {} has not finished",
            self.missing
        );
        Ok(())
    }

    /// Returns the primaries that have missing slots.
    fn owners(&self) -> Result<Vec<(Address, Ownership)>> {
        self.deployment.check_all_slots_served()?;
        let (mut owners, mut claimed) = (Vec::new(), SlotSet::default());
        // A node that is listed as a spare may just have received its first slots.
        for node in self.deployment.nodes.iter().filter(|node| {
            matches!(node.role, Role::Primary | Role::Spare) && node.get("role") == Some("master")
        }) {
            let own = Ownership::read(&self.connector, &node.address, self.deployment.mode)?;
            ensure!(
                claimed.is_disjoint(&own.slots),
                "{} and another primary claim the same slots",
                node.address
            );
            claimed.union_with(&own.slots);
            if !own.slots.is_disjoint(&self.missing) {
                owners.push((node.address.clone(), own));
            }
        }
        Ok(owners)
    }

    fn fetch(&self, address: &Address, before: &Ownership, name: String) -> Result<Snapshot> {
        let download = Download::start(&self.connector, address)?;
        let after = Ownership::read(&self.connector, address, self.deployment.mode)?;
        let slots: SlotSet = self
            .missing
            .iter()
            .filter(|&slot| before.slots.contains(slot) && after.slots.contains(slot))
            .collect();
        ensure!(
            before.tenure == after.tenure && !slots.is_empty(),
            "the slots of {address} keep changing"
        );
        let path = self.dir.join(&name);
        download.save(&path, &self.bar).inspect_err(|error| {
            // A file that already existed belongs to another backup. A leftover is harmless: no manifest lists it.
            if error
                .downcast_ref::<io::Error>()
                .is_none_or(|error| error.kind() != io::ErrorKind::AlreadyExists)
            {
                let _ = fs::remove_file(&path);
            }
        })?;
        Ok(Snapshot {
            name,
            source: address.clone(),
            slots,
        })
    }
}

/// Decodes every file, so that a backup with a manifest is known to be readable.
fn verify(dir: &Path, snapshots: Vec<Snapshot>) -> Result<Vec<ShardFile>> {
    let sizes = snapshots
        .iter()
        .map(|snapshot| Ok(fs::metadata(dir.join(&snapshot.name))?.len()));
    let bar = output::progress("Verifying", sizes.sum::<Result<u64>>()?, Unit::Bytes);
    let describe = |Snapshot {
                        name,
                        source,
                        slots,
                    }| {
        let scanned = scan(&dir.join(&name), &slots, &bar, |_| Ok(()))?;
        Ok(ShardFile {
            name,
            source: source.to_string(),
            bytes: scanned.bytes,
            sha256: scanned.sha256,
            keys: scanned.keys,
            slots,
        })
    };
    snapshots.into_iter().map(describe).collect()
}

fn report(dir: &Path, files: &[ShardFile]) {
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
        output::count(files.iter().map(|file| file.keys).sum::<u64>(), "key"),
        output::bytes(files.iter().map(|file| file.bytes).sum()),
        dir.display()
    ));
}
