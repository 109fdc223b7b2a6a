//! The rule that deletes old backups.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::comparison::Loss;
use super::lineage::{Hold, Lineage};
use super::stored::{Marker, State, Stored};
use super::{DAY, Series, warn_of_hold};
use crate::output;
use crate::store::Location;
use crate::time::Time;

/// An unfinished backup may be running until it has added no file for this long.
const ABANDONED_AFTER: Duration = DAY;
/// Likewise for a recording, which adds a file every few seconds.
const STOPPED_AFTER: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, clap::Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("retention").multiple(true))]
pub(crate) struct Retention {
    /// Add the backup to a series, and keep this many of the newest
    #[arg(long, value_name = "COUNT", group = "retention", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Add the backup to a series, and keep all that cover this much of the past, such as 14d
    #[arg(long, value_name = "DURATION", group = "retention", value_parser = parse_duration)]
    keep_for: Option<Duration>,
    /// Also prune the backups of other deployments, and those from before a flush, a rollback or a loss of data
    #[arg(long, requires = "retention")]
    include_held: bool,
}

pub(in crate::backup) fn parse_duration(text: &str) -> Result<Duration> {
    let duration = humantime::parse_duration(text)
        .ok()
        .context("give a number and a unit, such as 12h or 14d")?;
    ensure!(duration.as_secs() > 0, "it must be at least a second");
    Ok(duration)
}

#[derive(Default)]
struct Plan<'a> {
    expired: Vec<&'a Stored>,
    held: Vec<(&'a Stored, Hold)>,
    /// The other deployments.
    foreign: Vec<Lineage<'a>>,
}

impl Retention {
    pub(in crate::backup) fn is_set(self) -> bool {
        self.keep.is_some() || self.keep_for.is_some()
    }

    /// Prunes the backups of the deployment that `own` is a backup of, or else of the only one.
    pub(crate) fn prune(self, root: &Location, own: Option<&Location>) -> Result<()> {
        if !self.is_set() {
            return Ok(());
        }
        let series = Series::read(root)?;
        let plan = self.plan(&series, own, Time::now())?;
        plan.warn();
        for (backup, hold) in plan.held {
            match hold {
                Hold::Loss(Loss::Flush) => backup.write_marker(Marker::Flush, hold)?,
                Hold::Loss(_) => backup.write_marker(Marker::Hold, hold)?,
                Hold::File | Hold::Larger | Hold::Ahead | Hold::Replacement => {}
            }
        }
        for lineage in plan.foreign {
            let reason = "another deployment has written to this series";
            lineage.newest().write_marker(Marker::Shared, reason)?;
        }
        // A backup that the storage has locked must not keep the rest from being deleted.
        let mut outcome = Ok(());
        for backup in plan.expired {
            let deleted = backup.delete();
            outcome =
                outcome.and(deleted.map(|()| output::line(format!("Deleted {}.", backup.dir))));
        }
        outcome
    }

    pub(in crate::backup) fn dry_run(self, root: &Location) -> Result<()> {
        let series = Series::read(root)?;
        let plan = self.plan(&series, None, Time::now())?;
        plan.warn();
        for backup in plan.expired {
            output::line(format!("Would delete {}.", backup.dir));
        }
        Ok(())
    }

    fn plan<'a>(self, series: &'a Series, own: Option<&Location>, now: Time) -> Result<Plan<'a>> {
        let is_complete = |backup: &Stored| backup.manifest().is_some();
        let mut plan = Plan::default();
        let Some(newest) = series.0.iter().rposition(is_complete) else {
            return Ok(plan);
        };
        // This host's clock may be ahead of that of the storage.
        let storage_now = now.min(series.0[newest].changed());
        let idle_time = |backup: &Stored| storage_now.since(backup.changed());
        if self.include_held {
            let complete = Vec::from_iter(series.0.iter().filter(|backup| is_complete(backup)));
            plan.expired = self.beyond(&complete, now, Duration::MAX);
        } else {
            plan.foreign = Lineage::all(&series.0);
            ensure!(
                own.is_some() || plan.foreign.len() == 1,
                "the series has backups of several deployments; see --list, and pass --include-held to prune them as one"
            );
            let own = own.unwrap_or(&series.0[newest].dir);
            let index = plan
                .foreign
                .iter()
                .position(|lineage| lineage.index_of(own).is_some());
            let lineage = plan
                .foreign
                .remove(index.with_context(|| format!("{own} is no longer complete"))?);
            let recording = lineage.0.iter().rfind(|backup| backup.recorded().is_some());
            plan.held = lineage.holds().collect();
            plan.expired = self.beyond(&lineage.0, now, lineage.pause_max());
            for kept in plan.held.iter().map(|(backup, _)| backup).chain(recording) {
                plan.expired.retain(|backup| backup.dir != kept.dir);
            }
        }
        plan.expired
            .retain(|backup| backup.last_segment().is_none() || idle_time(backup) >= STOPPED_AFTER);
        plan.expired
            .extend(series.0[..newest].iter().filter(|backup| {
                matches!(backup.state, State::Unfinished) && idle_time(backup) >= ABANDONED_AFTER
            }));
        Ok(plan)
    }

    /// Returns the backups that neither flag keeps. The time between two backups counts as `pause_max` at most, so that an
    /// outage or a jump of the clock does not expire all earlier backups at once.
    fn beyond<'a>(self, backups: &[&'a Stored], now: Time, pause_max: Duration) -> Vec<&'a Stored> {
        let mut beyond = Vec::new();
        let mut age = Duration::ZERO;
        let mut next = now;
        for (&backup, newer) in backups.iter().rev().zip(0..) {
            age = age.saturating_add(next.since(backup.started).min(pause_max));
            next = backup.started;
            let end = backup
                .recorded()
                .map_or(backup.started, |times| *times.end());
            let age_of_end = age.saturating_sub(end.since(backup.started));
            if newer >= self.keep.unwrap_or(1) && self.keep_for < Some(age_of_end) {
                beyond.push(backup);
            }
        }
        beyond.reverse();
        beyond
    }
}

impl Plan<'_> {
    fn warn(&self) {
        for lineage in &self.foreign {
            output::notice(format!(
                "warning: holding {} of another deployment, or of this one before it was rebuilt; the newest is {}",
                output::count(lineage.0.len(), "backup"),
                lineage.newest().dir
            ));
        }
        self.held.iter().copied().for_each(warn_of_hold);
        if !self.foreign.is_empty() || !self.held.is_empty() {
            output::notice("Held backups are pruned only with --include-held.");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::backup::recording::SegmentName;
    use crate::store::FileInfo;

    const MANIFEST: &str = r#"{"format_version":1,"started_at":0,"files":[],
        "origin":{"cluster_id":"a","time":0,"processes":[{"address":"","run_id":"a","uptime_seconds":0,
        "drops_history":false,"flushes":0,"restores":0,"replicated_bytes":0}]}}"#;

    /// Takes a backup per day up to yesterday: complete, recorded for 18 hours, unfinished or damaged. Blanks the expired.
    fn kept(days: &str, keep: Option<u32>, hours: Option<u64>) -> String {
        let now = SystemTime::now();
        let backup = |(index, kind): (usize, char)| {
            let modified = now - DAY * (days.len() - index) as u32;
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
                'd' => State::Unreadable(anyhow::anyhow!("damaged")),
                _ => State::Complete(serde_json::from_str(MANIFEST).expect("a manifest")),
            };
            Stored {
                dir: Location::parse(index.to_string().as_ref()).expect("a path"),
                files,
                bytes: 0,
                state,
                started,
            }
        };
        let series = Series(days.char_indices().map(backup).collect());
        let retention = Retention {
            keep,
            keep_for: hours.map(|hours| Duration::from_secs(hours * 3600)),
            include_held: false,
        };
        let plan = retention
            .plan(&series, None, now.into())
            .expect("one deployment");
        let show = |(backup, kind): (&Stored, char)| {
            if plan.expired.iter().any(|expired| expired.dir == backup.dir) {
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
