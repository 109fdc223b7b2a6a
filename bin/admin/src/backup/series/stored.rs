//! One backup of a series.

use std::fmt::Display;
use std::ops::RangeInclusive;

use anyhow::{Error, Result, ensure};

use crate::backup::recording::{SegmentName, Tally};
use crate::backup::{Manifest, is_backup_file, manifest};
use crate::store::{FileInfo, Location};
use crate::time::Time;

/// A file that records a finding about a backup. The evidence for it fades as other backups are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Marker {
    /// Keeps the backup for good. An operator may write it too.
    Hold,
    /// Keeps the backup unless flushes turn out to be routine.
    Flush,
    /// Another deployment uses the series, so only the same nodes may replace this backup.
    Shared,
}

impl Marker {
    const ALL: [Marker; 3] = [Marker::Hold, Marker::Flush, Marker::Shared];

    pub(super) fn name(self) -> &'static str {
        match self {
            Marker::Hold => "hold",
            Marker::Flush => "flush",
            Marker::Shared => "shared",
        }
    }
}

pub(super) enum State {
    /// The manifest is valid, and its files have the right sizes.
    Complete(Box<Manifest>),
    Unfinished,
    /// Damaged, archived, or from a later release. It may still be worth something, so it is never pruned.
    Unreadable(Error),
}

pub(crate) struct Stored {
    pub(crate) dir: Location,
    /// In the order of their names, without the segments that a tally covers.
    pub(super) files: Vec<FileInfo>,
    /// The size of all files.
    pub(super) bytes: u64,
    pub(super) state: State,
    pub(super) started: Time,
}

impl State {
    fn read(dir: &Location, files: &[FileInfo]) -> Result<State> {
        let size = |name: &str| {
            files
                .iter()
                .find(|file| file.name == name)
                .map(|file| file.bytes)
        };
        if size(manifest::NAME).is_none() {
            return Ok(State::Unfinished);
        }
        let manifest = Manifest::read(dir)?;
        for file in &manifest.files {
            ensure!(
                size(&file.name) == Some(file.bytes),
                "{} is missing or has the wrong size",
                file.name
            );
        }
        Ok(State::Complete(Box::new(manifest)))
    }
}

impl Stored {
    /// `named` is the time in the name of the directory.
    pub(super) fn read(dir: Location, named: Option<Time>) -> Stored {
        let (state, (files, bytes)) = match Tally::list(&dir) {
            Ok(found) => (State::read(&dir, &found.0), found),
            Err(error) => (Err(error), Default::default()),
        };
        let state = state.unwrap_or_else(State::Unreadable);
        // The names only keep the order: once a clock has been ahead, all later ones are too.
        let started = if let State::Complete(manifest) = &state {
            manifest.started()
        } else {
            let created = files.iter().map(|file| file.modified.into()).min();
            created.or(named).unwrap_or(Time(0))
        };
        Stored {
            dir,
            files,
            bytes,
            state,
            started,
        }
    }

    /// Returns the manifest of a complete backup.
    pub(super) fn manifest(&self) -> Option<&Manifest> {
        match &self.state {
            State::Complete(manifest) => Some(manifest),
            State::Unfinished | State::Unreadable(_) => None,
        }
    }

    pub(super) fn last_segment(&self) -> Option<SegmentName> {
        self.files
            .iter()
            .rev()
            .find_map(|file| SegmentName::parse(&file.name))
    }

    /// Returns the first and the last time that its recording can restore.
    pub(crate) fn recorded(&self) -> Option<RangeInclusive<Time>> {
        self.last_segment()?.recorded
    }

    /// Returns when a file was last added, by the clock of the storage.
    pub(super) fn changed(&self) -> Time {
        let times = self.files.iter().map(|file| file.modified.into());
        times.max().unwrap_or(self.started)
    }

    pub(super) fn has_marker(&self, marker: Marker) -> bool {
        self.files.iter().any(|file| file.name == marker.name())
    }

    /// Does nothing if the marker exists.
    pub(super) fn write_marker(&self, marker: Marker, reason: impl Display) -> Result<()> {
        if self.has_marker(marker) {
            return Ok(());
        }
        let text = format!("{reason}\n");
        self.dir.join(marker.name()).put(text.as_bytes())
    }

    /// An interruption leaves a plain backup or an unfinished one, never a recording without its base.
    pub(super) fn delete(&self) -> Result<()> {
        let files = self.dir.list()?.files;
        let names = files.iter().rev().map(|file| file.name.as_str());
        let (segments, rest): (Vec<_>, Vec<_>) = names
            .filter(|name| is_backup_file(name) || Marker::ALL.map(Marker::name).contains(name))
            .partition(|name| SegmentName::parse(name).is_some());
        let (manifest, rest): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|&name| name == manifest::NAME);
        [segments, manifest, rest]
            .iter()
            .try_for_each(|names| self.dir.delete(names))
    }
}
