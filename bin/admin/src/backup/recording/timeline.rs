//! Says which recorded bytes lead from a snapshot to a shard's state at some time.
//!
//! A track is a contiguous part of one primary's replication stream. After a failover, the new primary's track
//! branches off at the last offset that both nodes had, so later times never include the abandoned writes.

use std::ops::Range;
use std::sync::Arc;

use almandine_cluster::replication_ids::History;
use almandine_cluster::slot::{SLOTS, SlotSet};
use almandine_cluster::topology::Homes;
use anyhow::{Context, Error, Result};
use serde::{Deserialize, Serialize};

use crate::backup::ShardFile;
use crate::time::Time;

/// An index into [`Timeline::tracks`].
pub(crate) type TrackId = usize;

/// An offset in a replication stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Position {
    pub(crate) history: History,
    pub(crate) offset: u64,
}

impl From<Position> for String {
    fn from(position: Position) -> String {
        position.history.encode(position.offset)
    }
}

impl TryFrom<String> for Position {
    type Error = Error;

    fn try_from(text: String) -> Result<Position> {
        let (history, offset) = History::parse(&text)
            .ok()
            .context("invalid replication ID or offset")?;
        Ok(Position { history, offset })
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Track {
    pub(super) start: Position,
    /// The track that has the bytes before `start`, if they were recorded.
    pub(super) parent: Option<TrackId>,
}

/// A snapshot from which a stream can be replayed. All of its keys count, including the copies of a migration.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Base {
    pub(crate) position: Position,
    pub(crate) file: ShardFile,
}

/// The offsets of all shards, sampled at about one time.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Point {
    /// Every write that was acknowledged by this time is included.
    pub(crate) from: Time,
    /// No write after this time is included.
    pub(crate) to: Time,
    pub(crate) shards: Vec<ShardPoint>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ShardPoint {
    pub(crate) track: TrackId,
    pub(crate) offset: u64,
    pub(crate) slots: Arc<SlotSet>,
    #[serde(default, skip_serializing_if = "Homes::is_empty")]
    pub(crate) homes: Arc<Homes>,
}

impl Point {
    /// Whether each key has exactly one owner.
    pub(crate) fn is_complete(&self) -> bool {
        let mut covered = SlotSet::default();
        self.shards
            .iter()
            .for_each(|it| covered.union_with(&it.slots));
        covered.len() == SLOTS
            && self
                .shards
                .iter()
                .all(|it| it.homes == self.shards[0].homes)
            && self.shards.iter().map(|it| it.slots.len()).sum::<usize>() == SLOTS
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Timeline {
    pub(super) tracks: Vec<Track>,
    pub(super) bases: Vec<Base>,
    /// The last point before each time that a shard lost writes.
    #[serde(default)]
    pub(super) losses: Vec<Time>,
}

/// A snapshot, and the offsets of each track to apply to it.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) base: Base,
    pub(crate) legs: Vec<(TrackId, Range<u64>)>,
}

impl Route {
    pub(super) fn passes(&self, track: TrackId, offset: u64) -> bool {
        let mut legs = self.legs.iter();
        legs.any(|(id, range)| *id == track && (range.start..=range.end).contains(&offset))
    }
}

impl Timeline {
    /// Returns the shortest route to `end` in a track, or `None` if no snapshot precedes it.
    pub(crate) fn route(&self, mut id: TrackId, mut end: u64) -> Option<Route> {
        let mut legs = Vec::new();
        loop {
            let Track { start, parent } = self.tracks.get(id)?;
            let is_on_track = |at: &Position| {
                (start.offset..=end).contains(&at.offset)
                    && start.history.has_prefix(at.history.id(), at.offset)
            };
            let bases = self.bases.iter().filter(|it| is_on_track(&it.position));
            if let Some(base) = bases.max_by_key(|it| it.position.offset) {
                legs.push((id, base.position.offset..end));
                return Some(Route {
                    base: base.clone(),
                    legs,
                });
            }
            legs.push((id, start.offset..end));
            (id, end) = (parent.filter(|&it| it < id)?, start.offset.min(end));
        }
    }
}
