//! A segment: one file of a recording. `docs/formats.md` describes it.

use std::fmt;
use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::timeline::{Point, Timeline, TrackId};
use crate::store::{FileInfo, Location};
use crate::time::Time;

const MAGIC: &[u8] = b"almandine stream 1\n";
const SIZE_MAX: u64 = 256 << 20;

/// Lets a listing show what can be restored, and which segment has a given time.
#[derive(Debug, Clone, Default)]
pub(crate) struct SegmentName {
    pub(crate) number: u64,
    /// The first and the last point of the recording, up to and including this segment.
    pub(crate) recorded: Option<RangeInclusive<Time>>,
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "stream-{:010}", self.number)?;
        self.recorded
            .iter()
            .try_for_each(|it| write!(f, "-{}-{}", it.start().0, it.end().0))
    }
}

impl SegmentName {
    pub(crate) fn parse(name: &str) -> Option<SegmentName> {
        let (number, recorded) = match Vec::from_iter(name.split('-'))[..] {
            ["stream", number] => (number, None),
            ["stream", number, first, last] => (
                number,
                Some(Time(first.parse().ok()?)..=Time(last.parse().ok()?)),
            ),
            _ => return None,
        };
        Some(SegmentName {
            number: number.parse().ok()?,
            recorded,
        })
    }
}

/// Consecutive bytes of a track.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) track: TrackId,
    pub(crate) offset: u64,
    #[serde(skip)]
    pub(crate) bytes: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) timeline: Timeline,
    /// Points that need no later segment.
    pub(crate) points: Vec<Point>,
    /// Ordered by track, so a parent precedes its branches.
    pub(crate) chunks: Vec<Chunk>,
}

impl Segment {
    pub(super) fn encode(self) -> Result<Vec<u8>> {
        let mut out = MAGIC.to_vec();
        serde_json::to_writer(&mut out, &self)?;
        out.push(b'\n');
        for chunk in self.chunks {
            out.extend((chunk.bytes.len() as u64).to_le_bytes());
            out.extend_from_slice(&chunk.bytes);
        }
        out.extend(Sha256::digest(&out));
        ensure!(out.len() as u64 <= SIZE_MAX, "a segment is too large");
        Ok(out)
    }

    pub(crate) fn read(dir: &Location, file: &FileInfo) -> Result<Segment> {
        let path = dir.join(&file.name);
        Segment::decode(&path.read(file.bytes, SIZE_MAX)?)
            .with_context(|| format!("cannot use {path}"))
    }

    fn decode(bytes: &[u8]) -> Result<Segment> {
        const DAMAGED: &str = "it is damaged";
        let (body, _) = bytes
            .split_last_chunk::<32>()
            .filter(|(body, sum)| Sha256::digest(body)[..] == sum[..])
            .context(DAMAGED)?;
        let body = body
            .strip_prefix(MAGIC)
            .context("it is from a later release")?;
        let end = body
            .iter()
            .position(|&byte| byte == b'\n')
            .context(DAMAGED)?;
        let (mut segment, mut rest): (Segment, _) =
            (serde_json::from_slice(&body[..end])?, &body[end + 1..]);
        for chunk in &mut segment.chunks {
            let (length, after) = rest.split_first_chunk().context(DAMAGED)?;
            rest = after;
            chunk.bytes = rest
                .split_off(..usize::try_from(u64::from_le_bytes(*length))?)
                .context(DAMAGED)?
                .to_vec();
        }
        Ok(segment)
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    #[test]
    fn any_damage_is_detected_and_none_panics() {
        for seed in 0..2000 {
            let mut rng = Rng::new(seed);
            let bytes = Vec::from_iter((0..seed % 40).map(|_| rng.bits() as u8));
            let chunks = vec![Chunk {
                track: 1,
                offset: seed,
                bytes: bytes.clone(),
            }];
            let mut file = Segment {
                timeline: Timeline::default(),
                points: Vec::new(),
                chunks,
            }
            .encode()
            .expect("it is small");
            assert_eq!(
                Segment::decode(&file).expect("it is valid").chunks[0].bytes,
                bytes,
                "seed {seed}"
            );
            let at = rng.bits() as usize % file.len();
            assert!(Segment::decode(&file[..at]).is_err(), "seed {seed}");
            file[at] ^= 1 << (rng.bits() % 8);
            assert!(Segment::decode(&file).is_err(), "seed {seed}");
            file.truncate(file.len() - 32);
            file.extend(Sha256::digest(&file));
            let _ = Segment::decode(&file);
        }
    }
}
