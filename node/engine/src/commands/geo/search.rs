//! Execution of GEOSEARCH, GEORADIUS and their variants.

use std::cmp::Ordering;

use almandine_catalog::Fault;
use almandine_protocol::Reply;
use almandine_storage::zset::Gathered;
use almandine_storage::{Rng, StrRef, Thresholds, Zset};

use super::area::Area;
use super::place::Point;
use super::query::{Order, Query, Spelling, Storing};
use crate::commands::element::bulk;
use crate::commands::sorted_set::range::store;
use crate::commands::{Call, Outcome};

/// A search with COUNT prunes its candidates whenever there are `2 * count + PRUNE_SLACK` of them.
const KEPT_MORE: usize = 1_000;

const GIVEN_UP: Fault =
    Fault::new("ERR the polygon has too many edges for the number of members around it");

/// A member in the area.
#[derive(Debug)]
struct Found<'z> {
    member: StrRef<'z>,
    score: f64,
    /// Distance from the centre, in metres.
    distance: f64,
    /// Discovery order, which breaks ties in distance.
    nth: usize,
}

pub(super) fn geosearch(call: &mut Call<'_>) -> Outcome {
    run(call, Spelling::Options)
}

pub(super) fn geosearchstore(call: &mut Call<'_>) -> Outcome {
    run(call, Spelling::OptionsBehindTarget)
}

pub(super) fn georadius(call: &mut Call<'_>) -> Outcome {
    run(call, Spelling::Coordinates(Storing::Allowed))
}

pub(super) fn georadius_ro(call: &mut Call<'_>) -> Outcome {
    run(call, Spelling::Coordinates(Storing::Refused))
}

pub(super) fn georadiusbymember(call: &mut Call<'_>) -> Outcome {
    run(call, Spelling::Member(Storing::Allowed))
}

pub(super) fn georadiusbymember_ro(call: &mut Call<'_>) -> Outcome {
    run(call, Spelling::Member(Storing::Refused))
}

fn run(call: &mut Call<'_>, spelling: Spelling) -> Outcome {
    let zset = call.dbs[call.db].zset(call.args.at(spelling.source()))?;
    let mut query = Query::parse(call.args, spelling, zset)?;
    let area = query.area.take();
    let unit_m = area.as_ref().map_or(1.0, |area| area.unit_m);
    let found = match (zset, area) {
        (Some(zset), Some(area)) => search(zset, area, &query)?,
        _ => Vec::new(),
    };
    let Some(target) = query.target else {
        call.reply.array(found.len());
        for found in &found {
            tell(&mut call.reply, found, &query, unit_m);
        }
        return Ok(());
    };
    let unit_m = query.stores_distances.then_some(unit_m);
    let (count, stored) = (
        found.len(),
        gather(&found, unit_m, call.thresholds, call.rng),
    );
    let event = match spelling {
        Spelling::OptionsBehindTarget => "geosearchstore",
        _ => "georadiusstore",
    };
    store(call, target, stored, event, count);
    Ok(())
}

/// Returns the members in the area, in the requested order.
fn search<'z>(zset: &'z Zset, mut area: Area, query: &Query<'_>) -> Result<Vec<Found<'z>>, Fault> {
    let (most, mut nth) = (query.count.unwrap_or(usize::MAX), 0);
    // COUNT without ANY implies ascending order.
    let order = match query.order {
        None if query.count.is_some() && !query.takes_any => Some(Order::NearestFirst),
        order => order,
    };
    let kept = most.saturating_mul(2).saturating_add(KEPT_MORE);
    let mut found = Vec::new();
    'cells: for cell in area.cells() {
        let members = zset.choose(cell.scores(), |score| {
            let distance = area.distance_within(score)?;
            Some((score, distance))
        });
        for (member, (score, distance)) in members {
            found.push(Found {
                member,
                score,
                distance,
                nth,
            });
            nth += 1;
            if query.takes_any && found.len() == most {
                break 'cells;
            }
            if found.len() == kept {
                arrange(&mut found, order, most);
            }
        }
    }
    if area.is_given_up() {
        return Err(GIVEN_UP);
    }
    arrange(&mut found, order, most);
    Ok(found)
}

/// Sorts the matches and keeps the first `limit`. Does nothing if `order` is `None`.
fn arrange(found: &mut Vec<Found<'_>>, order: Option<Order>, most: usize) {
    let Some(order) = order else { return };
    let compare = |a: &Found<'_>, b: &Found<'_>| -> Ordering {
        let by_distance = a.distance.total_cmp(&b.distance);
        let by_distance = match order {
            Order::NearestFirst => by_distance,
            Order::FarthestFirst => by_distance.reverse(),
        };
        by_distance.then(a.nth.cmp(&b.nth))
    };
    if most < found.len() {
        found.select_nth_unstable_by(most, compare);
        found.truncate(most);
    }
    found.sort_unstable_by(compare);
}

fn tell(reply: &mut Reply<'_>, found: &Found<'_>, query: &Query<'_>, unit_m: f64) {
    let details = [query.with_distance, query.with_score, query.with_place];
    let details = details.into_iter().filter(|detail| *detail).count();
    if details > 0 {
        reply.array(1 + details);
    }
    bulk(reply, found.member);
    if query.with_distance {
        reply.bulk_fixed(found.distance / unit_m);
    }
    if query.with_score {
        reply.integer(found.score as i64);
    }
    if query.with_place {
        Point::of_score(found.score).tell(reply);
    }
}

/// Builds a sorted set of the matches. If `unit_m` is set, the scores are distances in that unit.
fn gather(found: &[Found<'_>], unit_m: Option<f64>, limits: &Thresholds, rng: &mut Rng) -> Zset {
    let (mut gathered, mut digits) = (Gathered::new(rng), itoa::Buffer::new());
    for found in found {
        let score = unit_m.map_or(found.score, |unit_m| found.distance / unit_m);
        gathered.add(found.member.bytes(&mut digits), score);
    }
    gathered.finish(limits)
}
