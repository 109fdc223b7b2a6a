//! Reads the commands that lead to a point of a recording.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;

use almandine_catalog::Args;
use almandine_cluster::slot::SlotSet;
use almandine_cluster::topology::Homes;
use almandine_protocol::{Batch, Limits, Parser};
use anyhow::{Context, Result, anyhow, bail, ensure};

use super::PRECISION;
use super::segment::{Chunk, Segment, SegmentName};
use super::timeline::Route;
use crate::backup::{Series, Stored};
use crate::client::in_parallel;
use crate::output::{self, Unit};
use crate::store::{FileInfo, Location};
use crate::time::Time;

/// Segments are fetched in groups up to these limits, because a day has tens of thousands.
const GROUP_FILES: usize = 32;
const GROUP_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Until {
    Time(Time),
    Latest,
}

impl FromStr for Until {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Until, Self::Err> {
        if text == "latest" {
            Ok(Until::Latest)
        } else {
            text.parse().map(Until::Time)
        }
    }
}

pub(crate) struct Shard {
    pub(crate) route: Route,
    /// The slots that it owned at the point.
    pub(crate) slots: SlotSet,
}

pub(crate) struct Playback {
    pub(crate) dir: Location,
    pub(crate) time: Time,
    pub(crate) shards: Vec<Shard>,
    pub(crate) homes: Homes,
    segments: Vec<FileInfo>,
}

impl Playback {
    /// Chooses the first point that has every write up to `until`, in the newest recording that has one.
    pub(crate) fn find(root: &Location, until: Until) -> Result<Playback> {
        let series = Series::read(root)?;
        series.check_restorable()?;
        let recordings =
            Vec::from_iter(series.0.iter().filter_map(|it| Some((it, it.recorded()?))));
        let (last, latest) = series
            .latest_recording()
            .and_then(|backup| Some((backup, *backup.recorded()?.end())))
            .with_context(|| format!("{root} has no recording; `backup --follow` makes one"))?;
        let time = match until {
            Until::Time(time) => time,
            Until::Latest => {
                series.check_later_than(last)?;
                latest
            }
        };
        let mut nearby = Vec::new();
        for (backup, recorded) in recordings.iter().rev() {
            nearby.extend([*recorded.start(), *recorded.end()]);
            if recorded.contains(&time)
                && let Some(found) = Playback::find_in(backup, time, &mut nearby)?
            {
                return Ok(found);
            }
        }
        match (
            nearby.iter().filter(|&&it| it < time).max(),
            nearby.iter().filter(|&&it| it > time).min(),
        ) {
            (Some(before), Some(after)) => bail!(
                "{time} is in a gap of the recording; the nearest times are {before} and {after}"
            ),
            (None, Some(first)) => bail!("{time} is before the recording, which starts at {first}"),
            _ => bail!("{time} is after the recording, which ends at {latest}"),
        }
    }

    /// Adds the times around a gap to `nearby`.
    fn find_in(backup: &Stored, time: Time, nearby: &mut Vec<Time>) -> Result<Option<Playback>> {
        let (dir, mut segments) = (&backup.dir, Vec::new());
        for file in &dir.list()?.files {
            let Some(name) = SegmentName::parse(&file.name) else {
                continue;
            };
            ensure!(
                name.number == segments.len() as u64,
                "{dir} lacks segment {}, so only earlier times can be restored",
                segments.len()
            );
            segments.push(file.clone());
            let end = name.recorded.map(|it| *it.end());
            nearby.extend(end);
            if end < Some(time) {
                continue;
            }
            let Segment {
                timeline, points, ..
            } = Segment::read(dir, file)?;
            nearby.extend(points.iter().map(|it| it.from));
            let Some(point) = points
                .iter()
                .find(|it| it.from >= time && it.to.since(time) < PRECISION)
            else {
                break;
            };
            timeline
                .losses
                .iter()
                .filter(|&&it| it < point.from)
                .for_each(|&it| super::warn_of_loss(it));
            let shards = point.shards.iter().map(|it| {
                Some(Shard {
                    route: timeline.route(it.track, it.offset)?,
                    slots: (*it.slots).clone(),
                })
            });
            let shards = shards
                .collect::<Option<_>>()
                .filter(|_| point.is_complete())
                .with_context(|| format!("{} is inconsistent", dir.join(&file.name)))?;
            return Ok(Some(Playback {
                dir: dir.clone(),
                time: point.from,
                shards,
                homes: Homes::clone(&point.shards[0].homes),
                segments,
            }));
        }
        Ok(None)
    }

    /// Visits the commands after the snapshots, each with the index of its shard and the offset after it.
    pub(crate) fn read(
        &self,
        label: &str,
        mut visit: impl FnMut(usize, u64, Args<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut cursors = Vec::from_iter(self.shards.iter().map(|it| Cursor::new(&it.route)));
        self.read_segments(label, |segment| {
            for chunk in &segment.chunks {
                for (shard, cursor) in cursors.iter_mut().enumerate() {
                    cursor.feed(chunk, |offset, args| visit(shard, offset, args))?;
                }
            }
            Ok(())
        })?;
        ensure!(
            cursors.iter().all(Cursor::is_done),
            "the recording in {} lacks some writes",
            self.dir
        );
        Ok(())
    }

    /// Returns when each database last became sharded, by the index of a shard and the database: the offsets of that
    /// shard at the points before and after the change.
    pub(crate) fn changes_to_sharded(&self) -> Result<BTreeMap<(usize, usize), Range<u64>>> {
        let (mut last_whole, mut changes) = (BTreeMap::new(), BTreeMap::new());
        self.read_segments("Reading kinds", |segment| {
            let points = segment.points.iter().filter(|it| it.from <= self.time);
            for at in points.flat_map(|point| &point.shards) {
                let passes = |&shard: &usize| self.shards[shard].route.passes(at.track, at.offset);
                for shard in (0..self.shards.len()).filter(passes) {
                    let ended = last_whole.extract_if((shard, 0)..(shard + 1, 0), |&(_, db), _| {
                        at.homes.get(db).is_none()
                    });
                    changes.extend(ended.map(|(key, before)| (key, before..at.offset)));
                    last_whole.extend(at.homes.iter().map(|(db, _)| ((shard, db), at.offset)));
                }
            }
            Ok(())
        })?;
        Ok(changes)
    }

    fn read_segments(
        &self,
        label: &str,
        mut visit: impl FnMut(&Segment) -> Result<()>,
    ) -> Result<()> {
        let bar = output::progress(
            label,
            self.segments.iter().map(|it| it.bytes).sum(),
            Unit::Bytes,
        );
        let mut unread = &self.segments[..];
        while !unread.is_empty() {
            let (mut group, mut bytes) = (Vec::new(), 0);
            while group.len() < GROUP_FILES
                && bytes < GROUP_BYTES
                && let Some(file) = unread.split_off_first()
            {
                group.push(file);
                bytes += file.bytes;
            }
            for segment in in_parallel(group, |file| Segment::read(&self.dir, file)) {
                visit(&segment?)?;
            }
            bar.inc(bytes);
        }
        Ok(())
    }
}

/// Splits the bytes of one route into commands.
struct Cursor<'a> {
    route: &'a Route,
    offset: u64,
    unparsed: Vec<u8>,
    parser: Parser,
}

impl<'a> Cursor<'a> {
    fn new(route: &'a Route) -> Self {
        Cursor {
            route,
            offset: route.base.position.offset,
            unparsed: Vec::new(),
            parser: Parser::default(),
        }
    }

    fn is_done(&self) -> bool {
        self.unparsed.is_empty() && self.route.legs.iter().all(|it| it.1.end <= self.offset)
    }

    fn feed(
        &mut self,
        chunk: &Chunk,
        mut visit: impl FnMut(u64, Args<'_>) -> Result<()>,
    ) -> Result<()> {
        let leg = self
            .route
            .legs
            .iter()
            .find(|(track, range)| *track == chunk.track && range.contains(&self.offset));
        let rest = self
            .offset
            .checked_sub(chunk.offset)
            .and_then(|skipped| chunk.bytes.get(skipped as usize..));
        let (Some((_, range)), Some(rest)) = (leg, rest) else {
            return Ok(());
        };
        let length = (range.end - self.offset).min(rest.len() as u64);
        self.unparsed.extend_from_slice(&rest[..length as usize]);
        self.offset += length;
        let (mut batch, mut used) = (Batch::default(), 0);
        loop {
            batch.clear();
            let bytes = &self.unparsed[used..];
            let start = self.offset - bytes.len() as u64;
            let skipped = self
                .parser
                .parse(bytes, &Limits::STREAM, &mut batch)
                .map_err(|_| anyhow!("the recorded stream is not RESP"))?;
            for (index, request) in batch.requests.iter().enumerate() {
                let (buffer, spans) = batch.slices(bytes, index);
                visit(start + u64::from(request.end), Args::new(buffer, spans))?;
            }
            match batch.requests.last().map_or(skipped, |it| it.end as usize) {
                0 => break,
                count => used += count,
            }
        }
        if used > 0 {
            self.unparsed = self.unparsed.split_off(used);
        }
        Ok(())
    }
}
