//! The snapshots to restore.

use std::path::PathBuf;

use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Homes;
use almandine_storage::formats::rdb::{self, Entry, Item};
use anyhow::{Context, Result, ensure};

use crate::backup::Settings;
use crate::backup::{Manifest, ONLY_DATABASE, Series, ShardFile, scan};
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
    pub(super) database: Option<OneDatabase>,
}

/// The only database to restore.
#[derive(Debug, Clone, Copy)]
pub(super) struct OneDatabase {
    /// Its number in the files.
    pub(super) from: u32,
    /// Its number in the target.
    pub(super) to: u32,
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
                database: None,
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
            database: None,
        })
    }

    pub(super) fn settings(&self) -> Option<&Settings> {
        self.manifest.as_ref()?.settings.as_ref()
    }

    /// Limits the restore to `db`, or to the only database of the backup.
    pub(super) fn choose_database(&mut self, db: Option<u32>, into: Option<u32>) -> Result<()> {
        let only = self.manifest.as_ref().and_then(|it| it.database);
        if let Some(only) = only {
            ensure!(
                db.is_none_or(|db| db == only),
                "the backup has only database {only}; to restore it into another, pass --into-db NUMBER"
            );
        }
        ensure!(
            into.is_none() || db.or(only).is_some(),
            "the backup has all databases, so --into-db needs --db"
        );
        self.database = db.or(only).map(|from| OneDatabase {
            from,
            to: into.unwrap_or(from),
        });
        Ok(())
    }

    /// Returns the only database of the target that changes, or `None` for all.
    pub(super) fn target_db(&self) -> Option<u32> {
        self.database.map(|it| it.to)
    }

    /// Libraries and scripts belong to all databases.
    pub(super) fn has_code(&self) -> bool {
        self.database.is_none()
    }

    /// Search indexes cover database 0.
    pub(super) fn has_indexes(&self) -> bool {
        self.database.is_none_or(|it| it.from == 0 && it.to == 0)
    }

    /// Returns the item as the target gets it, or `None` if it does not belong to the chosen database.
    pub(super) fn narrow<'a>(&self, item: Item<'a>) -> Result<Option<Item<'a>>> {
        Ok(match (item, self.database) {
            (Item::Aux { name, value }, one) if name == ONLY_DATABASE.as_bytes() => {
                let only = output::word(value);
                ensure!(
                    one.is_some_and(|it| it.from.to_string() == only),
                    "a file has only database {only}; pass --db {only}"
                );
                None
            }
            (Item::Entry(entry), Some(one)) => (entry.db == u64::from(one.from)).then(|| {
                let db = one.to.into();
                Item::Entry(Entry { db, ..entry })
            }),
            (Item::Function(_) | Item::Aux { name: b"lua", .. }, _) if !self.has_code() => None,
            (Item::Aux { name, .. }, _) if name == rdb::search::AUX_NAME && !self.has_indexes() => {
                None
            }
            (item, _) => Some(item),
        })
    }

    /// `cluster` has the whole databases of the target, if it is a cluster. The slots are then the target's, where a
    /// database can have another home, or another kind, than in the backup.
    pub(super) fn restrict_to(&mut self, slots: &SlotSet, cluster: Option<Homes>) {
        let may_have_homes =
            (self.manifest.as_ref()).is_none_or(Manifest::may_have_whole_databases);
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

    /// Visits the items to restore, each with the index of its file, and checks the files against the manifest. A key
    /// has the number of its database in the target.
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
                self.narrow(item)?.map_or(Ok(()), |item| visit(index, item))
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
