//! Execution of GEOSEARCH, GEORADIUS and their variants.

use std::cmp::Ordering;

use almandine_catalog::CommandError;
use almandine_protocol::Reply;
use almandine_storage::types::zset::{LiveZset, ZsetBuilder};
use almandine_storage::{Rng, StrRef, Thresholds, Zset};

use super::area::Area;
use super::point::Point;
use super::query::{Query, SortOrder, StoreOption, Syntax};
use crate::element::bulk;
use crate::sorted_set::range::store;
use crate::{Call, CommandResult};

/// A search with COUNT prunes its candidates whenever there are `2 * count + PRUNE_SLACK` of them.
const PRUNE_SLACK: usize = 1_000;

const TOO_COMPLEX: CommandError =
    CommandError::new("ERR the polygon has too many edges for the number of members around it");

/// A member in the area.
#[derive(Debug)]
struct Match<'z> {
    member: StrRef<'z>,
    score: f64,
    /// Distance from the centre, in metres.
    distance: f64,
    /// Discovery order, which breaks ties in distance.
    nth: usize,
}

pub(super) fn geosearch(call: &mut Call<'_>) -> CommandResult {
    run(call, Syntax::Search)
}

pub(super) fn geosearchstore(call: &mut Call<'_>) -> CommandResult {
    run(call, Syntax::SearchStore)
}

pub(super) fn georadius(call: &mut Call<'_>) -> CommandResult {
    run(call, Syntax::Coordinates(StoreOption::Allowed))
}

pub(super) fn georadius_ro(call: &mut Call<'_>) -> CommandResult {
    run(call, Syntax::Coordinates(StoreOption::Refused))
}

pub(super) fn georadiusbymember(call: &mut Call<'_>) -> CommandResult {
    run(call, Syntax::Member(StoreOption::Allowed))
}

pub(super) fn georadiusbymember_ro(call: &mut Call<'_>) -> CommandResult {
    run(call, Syntax::Member(StoreOption::Refused))
}

fn run(call: &mut Call<'_>, syntax: Syntax) -> CommandResult {
    let zset = call.keys.zset(call.args.at(syntax.source()))?;
    let mut query = Query::parse(call.args, syntax, zset)?;
    let area = query.area.take();
    let unit_m = area.as_ref().map_or(1.0, |area| area.unit_m);
    let found = match (zset, area) {
        (Some(zset), Some(area)) => search(zset, area, &query)?,
        _ => Vec::new(),
    };
    let Some(target) = query.target else {
        call.reply.array(found.len());
        for found in &found {
            write_match(&mut call.reply, found, &query, unit_m);
        }
        return Ok(());
    };
    let unit_m = query.stores_distances.then_some(unit_m);
    let (count, stored) = (
        found.len(),
        build_zset(&found, unit_m, call.thresholds, call.rng),
    );
    let event = match syntax {
        Syntax::SearchStore => "geosearchstore",
        _ => "georadiusstore",
    };
    store(call, target, stored, event, count);
    Ok(())
}

/// Returns the members in the area, in the requested order.
fn search<'z>(
    zset: LiveZset<'z>,
    mut area: Area,
    query: &Query<'_>,
) -> Result<Vec<Match<'z>>, CommandError> {
    let (limit, mut nth) = (query.count.unwrap_or(usize::MAX), 0);
    // COUNT without ANY implies ascending order.
    let order = match query.order {
        None if query.count.is_some() && !query.takes_any => Some(SortOrder::NearestFirst),
        order => order,
    };
    let prune_at = limit.saturating_mul(2).saturating_add(PRUNE_SLACK);
    let mut found = Vec::new();
    'cells: for cell in area.cells() {
        let members = zset.filter_scores(cell.scores(), |score| {
            let distance = area.distance_within(score)?;
            Some((score, distance))
        });
        for (member, (score, distance)) in members {
            found.push(Match {
                member,
                score,
                distance,
                nth,
            });
            nth += 1;
            if query.takes_any && found.len() == limit {
                break 'cells;
            }
            if found.len() == prune_at {
                sort_and_truncate(&mut found, order, limit);
            }
        }
    }
    if area.is_aborted() {
        return Err(TOO_COMPLEX);
    }
    sort_and_truncate(&mut found, order, limit);
    Ok(found)
}

/// Sorts the matches and keeps the first `limit`. Does nothing if `order` is `None`.
fn sort_and_truncate(found: &mut Vec<Match<'_>>, order: Option<SortOrder>, limit: usize) {
    let Some(order) = order else { return };
    let compare = |a: &Match<'_>, b: &Match<'_>| -> Ordering {
        let by_distance = a.distance.total_cmp(&b.distance);
        let by_distance = match order {
            SortOrder::NearestFirst => by_distance,
            SortOrder::FarthestFirst => by_distance.reverse(),
        };
        by_distance.then(a.nth.cmp(&b.nth))
    };
    if limit < found.len() {
        found.select_nth_unstable_by(limit, compare);
        found.truncate(limit);
    }
    found.sort_unstable_by(compare);
}

fn write_match(reply: &mut Reply<'_>, found: &Match<'_>, query: &Query<'_>, unit_m: f64) {
    let details = [
        query.with_distance,
        query.with_score,
        query.with_coordinates,
    ];
    let details = details.into_iter().filter(|detail| *detail).count();
    if details > 0 {
        reply.array(1 + details);
    }
    bulk(reply, found.member);
    if query.with_distance {
        reply.bulk_four_decimals(found.distance / unit_m);
    }
    if query.with_score {
        reply.integer(found.score as i64);
    }
    if query.with_coordinates {
        Point::from_score(found.score).write(reply);
    }
}

/// Builds a sorted set of the matches. If `unit_m` is set, the scores are distances in that unit.
fn build_zset(
    found: &[Match<'_>],
    unit_m: Option<f64>,
    limits: &Thresholds,
    rng: &mut Rng,
) -> Zset {
    let (mut builder, mut digits) = (ZsetBuilder::new(rng), itoa::Buffer::new());
    for found in found {
        let score = unit_m.map_or(found.score, |unit_m| found.distance / unit_m);
        builder.add(found.member.bytes(&mut digits), score);
    }
    builder.finish(limits)
}
