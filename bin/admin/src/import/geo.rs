//! Converts Garnet's geo indexes. Its scores divide the latitudes from pole to pole, and ours only those of Web Mercator.

use almandine_storage::primitives::glob;

use super::content::{Content, Members, Table, parse_score, score_text};
use super::reader::Outcome;
use crate::loader::Job;
use crate::output;

/// Bits per coordinate. The latitude has the even bits of a score.
const BITS: u32 = 26;
const LONGITUDE_BITS: u64 = 0xaaaa_aaaa_aaaa_aaaa;
const LATITUDE_MAX: f64 = 85.051_128_78;
/// Lower scores, which include Unix times in milliseconds, would all lie in one corner of Antarctica.
const LIKELY_CELL_MIN: u64 = 1 << 44;
const NAMED_POINTS_MAX: usize = 20;

#[derive(Debug, clap::Args)]
pub(super) struct Geo {
    /// Convert the sorted sets that match this glob pattern from Garnet's geo encoding; may be repeated
    #[arg(long = "geo", value_name = "PATTERN")]
    pub(super) patterns: Vec<String>,
}

impl Geo {
    pub(super) fn matches(&self, key: &[u8]) -> bool {
        self.patterns
            .iter()
            .any(|pattern| glob::matches(pattern.as_bytes(), key))
    }

    /// Converts the value if it is a matching sorted set. After a failure it holds as much as can be copied.
    pub(super) fn convert(&self, key: &[u8], content: &mut Content) -> Outcome<()> {
        match content {
            Content::Table(Table::Zset, members) if self.matches(key) => convert_members(members),
            _ => Ok(()),
        }
    }

    /// Returns a warning if the value may be a geo index that is not converted.
    pub(super) fn warning(&self, db: u32, key: &[u8], content: &Content) -> Option<String> {
        let Content::Table(Table::Zset, members) = content else {
            return None;
        };
        let is_likely = !self.matches(key) && cells(members)?.into_iter().max()? >= LIKELY_CELL_MIN;
        is_likely.then(|| format!("warning: {} looks like a geo index; if it is one, its places are wrong without --geo", Job::new(db, key).label()))
    }
}

/// Returns the scores, if GEOADD can have produced all of them.
fn cells(members: &Members) -> Option<Vec<u64>> {
    let cell = |score: f64| {
        Some(score as u64).filter(|&cell| cell as f64 == score && cell < 1 << (2 * BITS))
    };
    members
        .values()
        .map(|member| cell(parse_score(&member.value)?))
        .collect()
}

/// Returns our cell for the centre of Garnet's, unless that is too close to a pole.
fn convert_cell(cell: u64) -> Option<u64> {
    let rows = f64::from(1 << BITS);
    let row: u64 = (0..BITS).map(|bit| (cell >> (2 * bit) & 1) << bit).sum();
    let latitude = (row as f64 + 0.5) / rows * 180.0 - 90.0;
    if latitude.abs() - 90.0 / rows > LATITUDE_MAX {
        return None;
    }
    let row = ((latitude / LATITUDE_MAX + 1.0) / 2.0 * rows).clamp(0.0, rows - 1.0) as u64;
    let spread: u64 = (0..BITS).map(|bit| (row >> bit & 1) << (2 * bit)).sum();
    Some(cell & LONGITUDE_BITS | spread)
}

fn convert_members(members: &mut Members) -> Outcome<()> {
    let cells = cells(members).filter(|cells| cells.iter().any(|&cell| cell >= LIKELY_CELL_MIN));
    let mut cells = cells
        .ok_or("it matches --geo, but its scores are not places, so they stay unchanged")?
        .into_iter();
    let mut polar = Vec::new();
    members.retain(|name, member| {
        let converted = cells.next().and_then(convert_cell);
        match converted {
            Some(cell) => member.value = score_text(cell as f64),
            None => polar.push(output::word(name).to_string()),
        }
        converted.is_some()
    });
    if polar.is_empty() {
        return Ok(());
    }
    let count = output::count(polar.len(), "point");
    if polar.len() > NAMED_POINTS_MAX {
        polar.splice(NAMED_POINTS_MAX.., ["...".to_owned()]);
    }
    Err(format!(
        "the copy lacks {count} with a latitude beyond {LATITUDE_MAX} degrees: {}",
        polar.join(", ")
    ))
}
