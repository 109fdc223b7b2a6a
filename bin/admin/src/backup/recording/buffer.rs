//! What a recording has received and not yet stored. No I/O happens here.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use super::segment::{Chunk, Segment};
use super::timeline::{Base, Point, Position, Timeline, Track, TrackId};
use crate::client::Address;
use crate::time::Time;

/// Beyond this many bytes the streams are not read, and wait on the primaries.
const BYTES_MAX: usize = 16 << 20;
/// About three hours of points can wait for a snapshot or a lagging stream.
const WAITING_MAX: usize = 100_000;
const POINTS_PER_SEGMENT: usize = 1000;

struct Progress {
    end: u64,
    /// The node that is still sending the track.
    source: Option<Address>,
}

#[derive(Default)]
pub(super) struct Buffer {
    timeline: Timeline,
    /// By track.
    progress: Vec<Progress>,
    chunks: BTreeMap<TrackId, Chunk>,
    bytes: usize,
    waiting: VecDeque<Point>,
    /// The last point, and how many tracks there were then.
    last: Option<(Point, usize)>,
}

impl Buffer {
    /// Returns a track that continues the recorded ones without a gap, for a primary at `position`.
    pub(super) fn continuation(&self, position: &Position) -> Option<Track> {
        let tracks = self.timeline.tracks.iter().zip(&self.progress).enumerate();
        let branches = tracks.filter_map(|(id, (track, &Progress { end, .. }))| {
            let common = track
                .start
                .history
                .common_offset(end, &position.history, position.offset)?
                .min(end);
            (common >= track.start.offset).then_some((common, id))
        });
        let (offset, parent) = branches.max()?;
        Some(Track {
            start: Position {
                offset,
                ..position.clone()
            },
            parent: Some(parent),
        })
    }

    pub(super) fn open(&mut self, track: Track, source: Address) -> TrackId {
        let (end, source) = (track.start.offset, Some(source));
        // A mere reconnection adds nothing to the timeline, which every segment repeats.
        if let Some(id) = track.parent
            && self.timeline.tracks[id].start.history == track.start.history
            && self.progress[id].source.is_none()
            && self.progress[id].end == end
        {
            self.progress[id].source = source;
            return id;
        }
        self.timeline.tracks.push(track);
        self.progress.push(Progress { end, source });
        self.progress.len() - 1
    }

    pub(super) fn append(&mut self, track: TrackId, bytes: &[u8]) {
        let offset = self.progress[track].end;
        let chunk = self.chunks.entry(track).or_insert(Chunk {
            track,
            offset,
            bytes: Vec::new(),
        });
        chunk.bytes.extend_from_slice(bytes);
        self.progress[track].end += bytes.len() as u64;
        self.bytes += bytes.len();
    }

    pub(super) fn close(&mut self, track: TrackId) {
        self.progress[track].source = None;
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    pub(super) fn has_writes(&self) -> bool {
        self.bytes > 0
    }

    pub(super) fn add_base(&mut self, base: Base) {
        self.timeline.bases.push(base);
    }

    /// Returns the time of the previous point if a shard has lost writes since.
    pub(super) fn add_point(&mut self, point: Point) -> Option<Time> {
        let last = self.last.replace((point.clone(), self.progress.len()));
        let loss = last
            .filter(|(last, tracks)| {
                let reconnected = || point.shards.iter().filter(|it| it.track >= *tracks);
                last.shards.iter().any(|old| {
                    let history = |track: TrackId| &self.timeline.tracks[track].start.history;
                    reconnected().any(|new| {
                        new.slots == old.slots
                            && !history(new.track).has_prefix(history(old.track).id(), old.offset)
                    })
                })
            })
            .map(|it| it.0.from);
        self.timeline.losses.extend(loss);
        if self.waiting.len() == WAITING_MAX {
            self.waiting.pop_front();
        }
        self.waiting.push_back(point);
        loss
    }

    fn has_base(&self, track: TrackId) -> bool {
        self.timeline.route(track, u64::MAX).is_some()
    }

    /// Returns the nodes whose streams are useless without a new snapshot.
    pub(super) fn sources_without_base(&self) -> Vec<Address> {
        let tracks = self.progress.iter().enumerate();
        tracks
            .filter_map(|(id, it)| it.source.clone().filter(|_| !self.has_base(id)))
            .collect()
    }

    /// Takes all bytes, and the points that they complete. Drops the points that can never be restored.
    pub(super) fn take_segment(&mut self) -> Segment {
        let mut points = Vec::new();
        while points.len() < POINTS_PER_SEGMENT
            && let Some(point) = self.waiting.front()
        {
            let (mut is_usable, mut is_lost) = (true, false);
            for shard in &point.shards {
                let Progress { end, source } = &self.progress[shard.track];
                let has_route = self.timeline.route(shard.track, shard.offset).is_some();
                if !has_route || *end < shard.offset {
                    is_usable = false;
                    is_lost |= source.is_none() || (!has_route && self.has_base(shard.track));
                }
            }
            if !is_usable && !is_lost {
                break;
            }
            points.extend(self.waiting.pop_front().filter(|_| is_usable));
        }
        self.bytes = 0;
        Segment {
            timeline: self.timeline.clone(),
            points,
            chunks: mem::take(&mut self.chunks).into_values().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_cluster::replication_ids::{History, Id};
    use almandine_cluster::slot::SlotSet;

    use super::*;
    use crate::backup::ShardFile;
    use crate::backup::recording::timeline::ShardPoint;

    fn position(offset: u64) -> Position {
        Position {
            history: History::new(Id::new(1)),
            offset,
        }
    }

    fn address() -> Address {
        Address {
            host: "node".into(),
            port: 1,
        }
    }

    /// Has offsets 100 to 200, and a snapshot at 120.
    fn buffer() -> Buffer {
        let mut buffer = Buffer::default();
        buffer.open(
            Track {
                start: position(100),
                parent: None,
            },
            address(),
        );
        buffer.append(0, &[0; 100]);
        assert_eq!(buffer.sources_without_base(), [address()]);
        let file = ShardFile {
            has_whole_databases: false,
            position: None,
            name: String::new(),
            source: String::new(),
            bytes: 0,
            sha256: String::new(),
            keys: 0,
            slots: SlotSet::full(),
        };
        buffer.add_base(Base {
            position: position(120),
            file,
        });
        buffer
    }

    #[test]
    fn a_failover_abandons_writes_and_snapshots_after_the_common_offset() {
        for (common, legs) in [
            (150, Some(vec![(1, 150..300), (0, 120..150)])),
            (250, Some(vec![(1, 200..300), (0, 120..200)])),
            (110, None),
        ] {
            let (mut buffer, mut promoted) = (buffer(), position(300));
            promoted.history.switch_id(Id::new(2), common);
            let track = buffer.open(
                buffer.continuation(&promoted).expect("a common offset"),
                address(),
            );
            assert_eq!(buffer.sources_without_base().is_empty(), legs.is_some());
            assert_eq!(buffer.timeline.route(track, 300).map(|it| it.legs), legs);
        }
    }

    #[test]
    fn a_point_is_stored_only_with_its_snapshot_and_all_its_bytes() {
        let mut buffer = buffer();
        for offset in [110, 200, 210, 220] {
            let shards = vec![ShardPoint {
                homes: std::sync::Arc::default(),
                track: 0,
                offset,
                slots: SlotSet::full().into(),
            }];
            buffer.add_point(Point {
                from: Time(0),
                to: Time(0),
                shards,
            });
        }
        let stored = |buffer: &mut Buffer| {
            Vec::from_iter(
                buffer
                    .take_segment()
                    .points
                    .iter()
                    .map(|it| it.shards[0].offset),
            )
        };
        assert_eq!(stored(&mut buffer), [200]);
        buffer.append(0, &[0; 15]);
        buffer.close(0);
        assert_eq!(stored(&mut buffer), [210]);
        assert!(buffer.waiting.is_empty());
    }
}
