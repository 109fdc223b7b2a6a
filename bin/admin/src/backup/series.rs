//! A series: backups in subdirectories that are named after their start time, and the rule that deletes old ones.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{Manifest, is_backup_file, manifest};
use crate::backup::recording::SegmentName;
use crate::output;
use crate::store::{Listing, Location, StoreError};
use crate::time::Time;

/// An unfinished backup may be running until it has added no file for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Likewise for a recording, which adds a file every few seconds.
const STOPPED_AFTER: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Retention {
    /// Add the backup to a series, and keep this many of the newest
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Add the backup to a series, and keep all that cover this much of the past, such as 14d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keep_for: Option<Duration>,
}

pub(super) fn parse_duration(text: &str) -> Result<Duration> {
    let duration = humantime::parse_duration(text)
        .ok()
        .context("give a number and a unit, such as 12h or 14d")?;
    ensure!(duration.as_secs() > 0, "it must be at least a second");
    Ok(duration)
}

impl Retention {
    pub(super) fn is_set(self) -> bool {
        self.keep.is_some() || self.keep_for.is_some()
    }

    pub(crate) fn prune(self, root: &Location) -> Result<()> {
        if self.is_set() {
            for backup in Series::read(root)?.expired(self) {
                backup.delete()?;
                output::line(format!("Deleted {}.", backup.dir));
            }
        }
        Ok(())
    }
}

enum State {
    /// The manifest is valid, and its files have the right sizes.
    Complete(Manifest),
    Unfinished,
    /// Damaged, or from a later release. It may still be worth something, so it is never pruned.
    Unreadable,
}

/// One backup.
pub(crate) struct Stored {
    pub(crate) dir: Location,
    pub(crate) listing: Listing,
    state: State,
    started: Time,
}

impl Stored {
    fn read(dir: Location, listing: Listing, named: Option<Time>) -> Result<Stored> {
        let has_files = |it: &Manifest| {
            it.files.iter().all(|file| {
                listing
                    .file(&file.name)
                    .is_some_and(|it| it.bytes == file.bytes)
            })
        };
        let state = match listing.file(manifest::NAME).map(|_| Manifest::read(&dir)) {
            None => State::Unfinished,
            Some(Ok(manifest)) if has_files(&manifest) => State::Complete(manifest),
            Some(Err(error)) if error.is::<StoreError>() => return Err(error),
            Some(_) => State::Unreadable,
        };
        let started = named.unwrap_or_else(|| match &state {
            State::Complete(manifest) => Time((manifest.started_at as i64).saturating_mul(1000)),
            _ => listing
                .files
                .iter()
                .map(|it| it.modified.into())
                .min()
                .unwrap_or(Time(0)),
        });
        Ok(Stored {
            dir,
            listing,
            state,
            started,
        })
    }

    /// Returns the first and the last time that its recording can restore.
    pub(crate) fn recorded(&self) -> Option<RangeInclusive<Time>> {
        self.listing
            .files
            .iter()
            .rev()
            .find_map(|it| SegmentName::parse(&it.name))?
            .recorded
    }

    /// An interruption leaves a plain backup or an unfinished one, never a recording without its base.
    fn delete(&self) -> Result<()> {
        let names = self
            .listing
            .files
            .iter()
            .map(|it| it.name.as_str())
            .filter(|it| is_backup_file(it));
        let (segments, rest): (Vec<_>, Vec<_>) =
            names.rev().partition(|it| SegmentName::parse(it).is_some());
        let (manifest, rest): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|&it| it == manifest::NAME);
        [segments, manifest, rest]
            .iter()
            .try_for_each(|names| self.dir.delete(names))
    }
}

/// The backups at a destination, oldest first. A single backup is a series of one.
pub(crate) struct Series(pub(crate) Vec<Stored>);

impl Series {
    pub(crate) fn read(root: &Location) -> Result<Series> {
        let listing = root.list()?;
        if listing.files.iter().any(|it| is_backup_file(&it.name)) {
            return Ok(Series(vec![Stored::read(root.clone(), listing, None)?]));
        }
        let mut backups = Vec::new();
        for name in &listing.directories {
            if let Some(started) = Time::from_name(name) {
                backups.push(Stored::read(
                    root.join(name),
                    root.join(name).list()?,
                    Some(started),
                )?);
            }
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

    /// Returns the newest backup that was finished. If that is damaged, the operator must choose another.
    pub(crate) fn newest(&self) -> Result<&Stored> {
        let finished = self
            .0
            .iter()
            .rfind(|it| !matches!(it.state, State::Unfinished));
        finished.or(self.0.last()).context("there is no backup")
    }

    /// Returns the backups to delete. The newest complete one, the newest with keys and the newest recording always stay.
    pub(super) fn expired(&self, retention: Retention) -> Vec<&Stored> {
        let (now, mut newer, mut has_newer_recording, mut expired) =
            (Time::now(), 0, false, Vec::new());
        let mut has_newer_keys = false;
        for backup in self.0.iter().rev() {
            let files = &backup.listing.files;
            let changed = files
                .iter()
                .map(|it| it.modified.into())
                .fold(backup.started, Time::max);
            let is_kept = match &backup.state {
                State::Unreadable => true,
                State::Unfinished => newer == 0 || now.since(changed) < ABANDONED_AFTER,
                State::Complete(manifest) => {
                    // The deployment may have been flushed, or be the wrong one.
                    let has_last_keys =
                        !has_newer_keys && manifest.files.iter().any(|it| it.keys > 0);
                    has_newer_keys |= has_last_keys;
                    let end = backup.recorded().map(|it| *it.end());
                    let has_segments = files
                        .iter()
                        .any(|it| SegmentName::parse(&it.name).is_some());
                    let may_be_followed = has_segments
                        && (!has_newer_recording || now.since(changed) < STOPPED_AFTER);
                    has_newer_recording |= end.is_some();
                    newer += 1;
                    may_be_followed
                        || has_last_keys
                        || newer <= retention.keep.unwrap_or(1)
                        || retention.keep_for >= Some(now.since(end.unwrap_or(backup.started)))
                }
            };
            if !is_kept {
                expired.insert(0, backup);
            }
        }
        expired
    }

    pub(super) fn print(&self) {
        let rows = self.0.iter().map(|backup| {
            let (state, keys) = match &backup.state {
                State::Complete(it) => (
                    "complete",
                    it.files
                        .iter()
                        .map(|it| u128::from(it.keys))
                        .sum::<u128>()
                        .to_string(),
                ),
                State::Unfinished => ("unfinished", "-".to_owned()),
                State::Unreadable => ("unreadable", "-".to_owned()),
            };
            let bytes = output::bytes(backup.listing.files.iter().map(|it| it.bytes).sum());
            let recorded = backup.recorded().map_or("-".to_owned(), |it| {
                format!("{} to {}", it.start(), it.end())
            });
            let age = indicatif::HumanDuration(Time::now().since(backup.started));
            vec![
                backup.dir.to_string(),
                state.to_owned(),
                format!("{age:#}"),
                keys,
                bytes,
                recorded,
            ]
        });
        output::line(output::table(
            &["BACKUP", "STATE", "AGE", "KEYS", "SIZE", "RECORDED"],
            rows,
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::store::FileInfo;

    /// Takes a backup per day up to yesterday: complete, recorded for 18 hours, unfinished or damaged. Blanks the expired.
    fn kept(days: &str, keep: Option<u32>, hours: Option<u64>) -> String {
        let backup = |(index, kind): (usize, char)| {
            let modified = SystemTime::now() - ABANDONED_AFTER * (days.len() - index) as u32;
            let started = Time::from(modified);
            let name = SegmentName {
                number: 0,
                recorded: Some(started..=Time(started.0 + 18 * 3_600_000)),
            }
            .to_string();
            let files = Vec::from_iter((kind == 'r').then_some(FileInfo {
                name,
                bytes: 0,
                modified,
            }));
            let state = match kind {
                'u' => State::Unfinished,
                'd' => State::Unreadable,
                _ => State::Complete(Manifest::new(0, Vec::new(), None)),
            };
            Stored {
                dir: Location::parse("x".as_ref()).expect("a path"),
                listing: Listing {
                    files,
                    directories: Vec::new(),
                },
                state,
                started,
            }
        };
        let series = Series(days.char_indices().map(backup).collect());
        let expired = series.expired(Retention {
            keep,
            keep_for: hours.map(|it| Duration::from_secs(it * 3600)),
        });
        let show = |(backup, kind): (&Stored, char)| {
            if expired.iter().any(|it| it.started == backup.started) {
                '-'
            } else {
                kind
            }
        };
        series.0.iter().zip(days.chars()).map(show).collect()
    }

    #[test]
    fn pruning_keeps_the_last_good_backup_and_the_base_of_the_last_recording() {
        assert_eq!(kept("cccc", Some(2), None), "--cc");
        assert_eq!(kept("cccc", Some(2), Some(80)), "-ccc");
        assert_eq!(kept("dcucdu", None, Some(1)), "d--cdu");
        assert_eq!(kept("rrcc", Some(1), None), "-r-c");
        assert_eq!(kept("rrr", None, Some(36)), "-rr");
    }
}
