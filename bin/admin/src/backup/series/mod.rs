//! A series: backups in subdirectories that are named after their start time.

mod comparison;
mod lineage;
mod retention;
mod stored;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use self::comparison::Loss;
use self::lineage::{Hold, Lineage};
pub(crate) use self::retention::Retention;
pub(super) use self::retention::parse_duration;
pub(crate) use self::stored::Stored;
use self::stored::{Marker, State};
use super::{Manifest, Origin, is_backup_file, manifest};
use crate::client::in_parallel;
use crate::output;
use crate::store::Location;
use crate::time::Time;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The number of backups that are read at once.
const PARALLEL_MAX: usize = 16;

/// The backups at a destination, oldest first. A single backup is a series of one.
pub(crate) struct Series(pub(crate) Vec<Stored>);

fn warn_of_hold((backup, hold): (&Stored, Hold)) {
    output::notice(format!("warning: {} is held: {hold}", backup.dir));
}

impl Series {
    /// Warns of the backups that it cannot read.
    pub(crate) fn read(root: &Location) -> Result<Series> {
        let series = Series::read_quietly(root)?;
        for backup in series.0.iter().filter(|backup| backup.dir != *root) {
            if let State::Unreadable(error) = &backup.state {
                output::notice(format!("warning: {} is unreadable: {error:#}", backup.dir));
            }
        }
        Ok(series)
    }

    fn read_quietly(root: &Location) -> Result<Series> {
        let listing = root.list()?;
        if listing.files.iter().any(|it| is_backup_file(&it.name)) {
            return Ok(Series(vec![Stored::read(root.clone(), None)]));
        }
        let mut backups = Vec::new();
        for names in listing.directories.chunks(PARALLEL_MAX) {
            let named = names
                .iter()
                .filter_map(|name| Some((name, Time::from_name(name)?)));
            backups.extend(in_parallel(named, |(name, time)| {
                Stored::read(root.join(name), Some(time))
            }));
        }
        ensure!(
            !backups.is_empty(),
            "{root} has no {}: it does not exist, or is not from `almandine backup`",
            manifest::NAME
        );
        Ok(Series(backups))
    }

    /// Returns the directory for a new backup.
    pub(crate) fn next(root: &Location) -> Result<Location> {
        let (listing, now) = (root.list()?, Time::now());
        ensure!(
            !listing.files.iter().any(|it| is_backup_file(&it.name)),
            "it holds a single backup, not a series"
        );
        // After a clock error, the new backup must still sort last, or it would be the first to be pruned.
        let newest = listing
            .directories
            .iter()
            .filter_map(|it| Time::from_name(it))
            .max();
        Ok(root.join(&newest.map_or(now, |it| now.max(Time(it.0 + 1))).to_name()))
    }

    /// Fails if the series at `root` has backups of other data than `database`, which is `None` for all databases. A
    /// restore takes the newest backup, and pruning counts them, so each must be able to replace the others.
    pub(super) fn check_uniform(root: &Location, database: Option<u32>) -> Result<()> {
        let names = root.list()?.directories;
        let backups = names
            .iter()
            .rev()
            .filter(|it| Time::from_name(it).is_some());
        let mut manifests = backups.filter_map(|name| Manifest::read(&root.join(name)).ok());
        match manifests.next().map(|newest| newest.database) {
            Some(found) if found != database => bail!(
                "it is a series of {}; choose another destination",
                found.map_or("complete backups".to_owned(), |db| format!(
                    "backups of database {db}"
                ))
            ),
            _ => Ok(()),
        }
    }

    /// Fails if the operator must choose a deployment, and warns of backups with data that later ones lack.
    pub(crate) fn check_restorable(&self) -> Result<()> {
        let lineages = Lineage::all(&self.0);
        ensure!(
            lineages.len() <= 1,
            "the series has backups of several deployments, or of one that was rebuilt, so name one backup \
             (see `backup --list`); the newest of each are {}",
            output::list(lineages.iter().rev().map(|lineage| &lineage.newest().dir))
        );
        if self.0.len() > 1 {
            lineages
                .iter()
                .flat_map(Lineage::holds)
                .for_each(warn_of_hold);
        }
        Ok(())
    }

    /// Returns the newest backup that was finished. If that is damaged, the operator must choose another.
    pub(crate) fn newest(&self) -> Result<&Stored> {
        let finished = self
            .0
            .iter()
            .rfind(|backup| !matches!(backup.state, State::Unfinished));
        let newest = finished.or(self.0.last()).context("there is no backup")?;
        self.check_later_than(newest)?;
        Ok(newest)
    }

    /// Returns the recording that ends last.
    pub(crate) fn latest_recording(&self) -> Option<&Stored> {
        let recordings = self.0.iter().filter(|backup| backup.recorded().is_some());
        let newest = recordings.clone().next_back()?;
        // An earlier recording with a later start had another clock.
        recordings
            .filter(|backup| backup.started <= newest.started)
            .max_by_key(|backup| backup.recorded().map(|times| *times.end()))
    }

    /// Reports the backups that a restore of the latest data passes over for `chosen`.
    pub(crate) fn check_later_than(&self, chosen: &Stored) -> Result<()> {
        let end = chosen.recorded().map(|times| *times.end());
        for Stored {
            dir,
            state,
            started,
            ..
        } in self
            .0
            .iter()
            .rev()
            .take_while(|backup| backup.dir != chosen.dir)
        {
            match state {
                State::Unreadable(_) => bail!(
                    "{dir} is unreadable; to restore older data, name {}",
                    chosen.dir
                ),
                State::Unfinished => {
                    output::line(format!("warning: the later backup {dir} is unfinished"))
                }
                State::Complete(_) if Some(*started) < end => {}
                State::Complete(_) => {
                    output::line(format!("warning: {dir} is later than the recording"))
                }
            }
        }
        Ok(())
    }

    /// Returns the series that `dir` is a backup of, if any.
    pub(crate) fn around(dir: &Location) -> Result<Option<Series>> {
        let split = dir
            .split()
            .filter(|(_, name)| Time::from_name(name).is_some());
        split
            .map(|(root, _)| Series::read_quietly(&root))
            .transpose()
    }

    /// Holds the newest backup of `target`, unless a restore of `dir` as of `time` has all of its data.
    pub(crate) fn hold_before_restore(
        &self,
        target: &Origin,
        dir: &Location,
        time: Option<Time>,
    ) -> Result<()> {
        for newest in Lineage::all(&self.0).iter().map(Lineage::newest) {
            let end = newest.recorded().map(|times| *times.end());
            if (newest.dir != *dir || time < end)
                && newest
                    .manifest()
                    .is_some_and(|manifest| manifest.may_be_from(target))
                && !newest.has_marker(Marker::Hold)
            {
                newest.write_marker(Marker::Hold, Loss::Rollback)?;
                output::line(format!("Holding {}, which has later data.", newest.dir));
            }
        }
        Ok(())
    }

    pub(super) fn print(&self) {
        let lineages = Lineage::all(&self.0);
        let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let rows = self.0.iter().map(|backup| {
            let state = match &backup.state {
                State::Complete(manifest) => {
                    (manifest.database).map_or("complete".to_owned(), |db| format!("database {db}"))
                }
                State::Unfinished => "unfinished".to_owned(),
                State::Unreadable(_) => "unreadable".to_owned(),
            };
            let age = indicatif::HumanDuration(Time::now().since(backup.started));
            let found = lineages
                .iter()
                .zip(1_usize..)
                .find_map(|(lineage, number)| {
                    Some((number, lineage.hold(lineage.index_of(&backup.dir)?)))
                });
            vec![
                backup.dir.to_string(),
                state,
                format!("{age:#}"),
                cell(
                    backup
                        .manifest()
                        .map(|manifest| manifest.keys().to_string()),
                ),
                output::bytes(backup.bytes),
                cell(
                    backup
                        .recorded()
                        .map(|times| format!("{} to {}", times.start(), times.end())),
                ),
                cell(found.map(|(number, _)| number.to_string())),
                cell(found.and_then(|(_, hold)| Some(hold?.to_string()))),
            ]
        });
        output::line(output::table(
            &[
                "BACKUP",
                "STATE",
                "AGE",
                "KEYS",
                "SIZE",
                "RECORDED",
                "DEPLOYMENT",
                "HELD",
            ],
            rows,
        ));
    }
}
