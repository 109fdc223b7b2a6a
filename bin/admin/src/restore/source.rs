//! The snapshots to restore.

use std::path::PathBuf;

use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Homes;
use almandine_storage::formats::rdb::{Entry, Item};
use anyhow::{Context, Result, ensure};

use crate::backup::Settings;
use crate::backup::{Manifest, Series, ShardFile, scan};
use crate::output::{self, Unit};
use crate::store::Location;

/// A backup, or a list of RDB files.
pub(super) struct Source {
    pub(super) files: Vec<SourceFile>,
    pub(super) manifest: Option<Manifest>,
    /// The directory of the manifest.
    pub(super) dir: Option<Location>,
    /// For a recording, the whole databases at the chosen time. They replace those of the files.
    pub(super) homes: Option<Homes>,
    pub(super) selection: Option<Selection>,
}

/// The keys that a cluster with these whole databases keeps in these slots.
pub(super) struct Selection {
    slots: SlotSet,
    homes: Homes,
}

impl Selection {
    fn contains(&self, entry: &Entry<'_>) -> bool {
        let slot = self.homes.slot(entry.db as usize, entry.key);
        self.slots.contains(slot)
    }
}

pub(super) struct SourceFile {
    pub(super) path: Location,
    bytes: u64,
    /// The file's entry in the manifest, if there is one.
    listed: Option<ShardFile>,
    /// The keys of other slots are skipped.
    pub(super) slots: SlotSet,
}

impl SourceFile {
    fn unlisted(path: Location) -> Result<SourceFile> {
        let bytes = path.size()?.with_context(|| format!("cannot read {path}: it is not a regular file; give one backup directory, or RDB files"))?;
        Ok(SourceFile {
            path,
            bytes,
            listed: None,
            slots: SlotSet::full(),
        })
    }

    pub(super) fn listed(dir: &Location, listed: &ShardFile) -> Result<SourceFile> {
        listed.check_name()?;
        let path = dir.join(&listed.name);
        let bytes = path
            .size()?
            .with_context(|| format!("cannot read {path}: it is missing"))?;
        ensure!(
            bytes == listed.bytes,
            "{path} is damaged: it has {bytes} bytes instead of {}",
            listed.bytes
        );
        Ok(SourceFile {
            path,
            bytes,
            slots: listed.slots.clone(),
            listed: Some(listed.clone()),
        })
    }
}

impl Source {
    pub(super) fn open(paths: &[PathBuf]) -> Result<Source> {
        let paths = paths
            .iter()
            .map(|it| Location::parse(it))
            .collect::<Result<Vec<_>>>()?;
        if let [root] = &paths[..]
            && !root.size().is_ok_and(|it| it.is_some())
        {
            let series = Series::read(root)?;
            series.check_restorable()?;
            let backup = series.newest()?;
            if backup.dir != *root {
                output::line(format!("The newest backup is {}.", backup.dir));
            }
            if let Some(recorded) = backup.recorded() {
                output::line(format!(
                    "Leaving out its recorded writes up to {}; --until includes them.",
                    recorded.end()
                ));
            }
            let manifest = Manifest::read(&backup.dir)?;
            let files = manifest
                .files
                .iter()
                .map(|it| SourceFile::listed(&backup.dir, it));
            return Ok(Source {
                files: files.collect::<Result<_>>()?,
                manifest: Some(manifest),
                dir: Some(backup.dir.clone()),
                homes: None,
                selection: None,
            });
        }
        Ok(Source {
            files: paths
                .into_iter()
                .map(SourceFile::unlisted)
                .collect::<Result<_>>()?,
            manifest: None,
            dir: None,
            homes: None,
            selection: None,
        })
    }

    pub(super) fn settings(&self) -> Option<&Settings> {
        self.manifest.as_ref()?.settings.as_ref()
    }

    /// `cluster` has the whole databases of the target, if it is a cluster. The slots are then the target's, where a
    /// database can have another home, or another kind, than in the backup.
    pub(super) fn restrict_to(&mut self, slots: &SlotSet, cluster: Option<Homes>) {
        let may_have_homes = (self.manifest.as_ref()).is_none_or(Manifest::has_whole_databases);
        if let Some(homes) = cluster.filter(|it| may_have_homes || !it.is_empty()) {
            let slots = slots.clone();
            self.selection = Some(Selection { slots, homes });
            return;
        }
        for file in &mut self.files {
            file.slots = file.slots.iter().filter(|&it| slots.contains(it)).collect();
        }
        self.files.retain(|it| !it.slots.is_empty());
    }

    /// Visits the items to restore, each with the index of its file, and checks the files against the manifest.
    pub(super) fn read(
        &self,
        label: &str,
        mut visit: impl FnMut(usize, Item<'_>) -> Result<()>,
    ) -> Result<()> {
        let bar = output::progress(
            label,
            self.files.iter().map(|file| file.bytes).sum(),
            Unit::Bytes,
        );
        for (
            index,
            SourceFile {
                path,
                bytes,
                listed,
                slots,
            },
        ) in self.files.iter().enumerate()
        {
            let (mut keys, counted) = (0, listed.as_ref().map_or(slots, |it| &it.slots));
            let found = scan(path, *bytes, &SlotSet::full(), &bar, |item, homes| {
                if let Item::Entry(entry) = &item {
                    let slot = |homes: &Homes| homes.slot(entry.db as usize, entry.key);
                    keys += u64::from(counted.contains(slot(homes)));
                    let is_selected = self.selection.as_ref().is_none_or(|it| it.contains(entry));
                    if !is_selected || !slots.contains(slot(self.homes.as_ref().unwrap_or(homes))) {
                        return Ok(());
                    }
                }
                visit(index, item)
            })?;
            if let Some(listed) = listed {
                ensure!(
                    found.sha256 == listed.sha256,
                    "{path} does not match its checksum in the manifest"
                );
                ensure!(
                    keys == listed.keys,
                    "{path} has {keys} keys, but the manifest lists {}",
                    listed.keys
                );
            }
        }
        Ok(())
    }
}
