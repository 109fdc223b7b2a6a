//! Copies snapshots until they cover all slots.
//!
//! A snapshot counts for the slots that its shard owned both just before and just after it started. Slots that no
//! snapshot covers, because of a migration or a failover, are fetched from their new owner in another round.

use std::thread;
use std::time::{Duration, Instant};

use almandine_cluster::slot::SlotSet;
use anyhow::{Context, Result, ensure};
use indicatif::ProgressBar;

use super::Source;
use super::download::{Download, Saved};
use super::sample::Sample;
use crate::backup::recording::Base;
use crate::client::{Address, Connector, in_parallel};
use crate::deployment::Ownership;
use crate::deployment::{Deployment, POLL_INTERVAL, Retry};
use crate::output::{self, Unit};
use crate::store::{Location, StoreError};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// The node of each shard that should take the snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Preference {
    Primary,
    Replica,
}

/// Returns the verified files, and adds their keys to `sample`.
pub(super) fn copy(
    dir: &Location,
    source: &Source,
    deployment: &Deployment,
    sample: &mut Sample,
) -> Result<Vec<Base>> {
    let home_in = |it: &Deployment| it.homes().get(source.database? as usize);
    let home = home_in(deployment);
    let backup = Backup {
        dir,
        connector: &source.connector,
        deployment: deployment.clone(),
        preference: source.preference,
        database: source.database,
        missing: home.map_or_else(SlotSet::full, |slot| SlotSet::from_iter([slot])),
        snapshots: Vec::new(),
        started: 0,
        bar: output::spinner("Copying"),
    };
    let mut snapshots = backup.fetch_all()?;
    if home.is_some() {
        ensure!(
            home_in(&deployment.refresh(&source.connector)?) == home,
            "the database has changed its kind"
        );
        // One file has all keys of a whole database.
        for snapshot in &mut snapshots {
            snapshot.slots = SlotSet::full();
        }
    }
    let bytes = snapshots.iter().map(|it| it.file.bytes).sum();
    let bar = output::progress("Verifying", bytes, Unit::Bytes);
    snapshots
        .into_iter()
        .map(|it| it.file.verify(dir, it.slots, sample, &bar))
        .collect()
}

struct Snapshot {
    file: Saved,
    slots: SlotSet,
}

struct Backup<'a> {
    dir: &'a Location,
    connector: &'a Connector,
    preference: Preference,
    /// The only database to keep.
    database: Option<u32>,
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
                Err(error) if error.is::<StoreError>() => return Err(error),
                Err(error) => error,
            };
            if self.missing.len() < missing {
                retry = Retry::default();
            }
            if let Some(notice) = retry.notice(&error) {
                self.bar.suspend(|| output::notice(notice));
            }
            retry.after(error)?;
        }
    }

    /// Downloads from all owners of missing slots at once. Succeeds if none is missing afterwards.
    fn round(&mut self) -> Result<()> {
        self.deployment = self.deployment.refresh(self.connector)?;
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
        self.deployment.check_all_slots_readable()?;
        let (mut owners, mut claimed) = (Vec::new(), SlotSet::default());
        for node in self.deployment.possible_owners() {
            let own = Ownership::read(self.connector, &node.address, self.deployment.mode)?;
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
        let download = self.start(address)?;
        let after = Ownership::read(self.connector, address, self.deployment.mode)?;
        let slots: SlotSet = self
            .missing
            .iter()
            .filter(|&slot| before.slots.contains(slot) && after.slots.contains(slot))
            .collect();
        ensure!(
            before.incarnation == after.incarnation && !slots.is_empty(),
            "the slots of {address} keep changing"
        );
        let file = download.save(self.dir, name, self.database, &self.bar)?;
        Ok(Snapshot { file, slots })
    }

    fn start(&self, primary: &Address) -> Result<Download> {
        if self.preference == Preference::Replica {
            match self.start_on_replica(primary) {
                Ok(download) => return Ok(download),
                Err(error) => self.bar.suspend(|| {
                    output::notice(format!("Reading from the primary {primary}: {error:#}"))
                }),
            }
        }
        Download::start(self.connector, primary)
    }

    /// Starts a snapshot that has every write that the primary has now.
    fn start_on_replica(&self, primary: &Address) -> Result<Download> {
        let position = |address| -> Result<(String, u64)> {
            let info = self
                .connector
                .connect(address)?
                .fields(&["INFO", "replication"])?;
            let id = info.get("master_replid").map(str::to_owned);
            id.zip(info.number("master_repl_offset"))
                .context("INFO has no replication offset")
        };
        let replica = self
            .deployment
            .nodes
            .iter()
            .filter(|it| it.address == *primary)
            .flat_map(|it| self.deployment.replicas_of(it))
            .filter(|it| {
                it.get("master_link_status") == Some("up")
                    && it.number("slave_read_only") == Some(1)
            })
            .filter(|it| matches!(it.get("replica_mismatch"), None | Some("healed")))
            .max_by_key(|it| it.number("master_repl_offset"))
            .context("it has no read-only replica that is in sync")?;
        let ((id, offset), started) = (position(primary)?, Instant::now());
        while position(&replica.address)?.1 < offset {
            ensure!(started.elapsed() < CATCH_UP_TIMEOUT, "{replica} is lagging");
            thread::sleep(POLL_INTERVAL);
        }
        let download = Download::start(self.connector, &replica.address)?;
        let reached = &download.position;
        ensure!(
            reached.history.id().to_string() == id && reached.offset >= offset,
            "{replica} follows another stream"
        );
        Ok(download)
    }
}
