//! GEOADD, GEOPOS, GEOHASH and GEODIST.

use almandine_catalog::{Args, Fault};
use almandine_protocol::Reply;
use almandine_protocol::number::Itoa;

use super::place::Point;
use super::{place, unit_m};
use crate::commands::sorted_set::add::{self, Flavour};
use crate::commands::{Call, Outcome};

/// Adds members with geohash scores. Propagated as ZADD.
pub(super) fn geoadd(call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let (flavour, at) = parse_flavour(args)?;
    let places = (at..args.len()).step_by(3);
    let scores: Result<Vec<u64>, Fault> = places
        .clone()
        .map(|i| Ok(place(args, i)?.score()))
        .collect();
    let scores = scores?;
    let members = places.map(|i| args.at(i + 2));
    let pairs = scores
        .iter()
        .map(|score| *score as f64)
        .zip(members.clone());
    add::put(call, flavour, pairs.map(Ok))?;
    if call.changes.dirty > 0 {
        let texts: Vec<String> = scores
            .iter()
            .map(|score| Itoa::new().format(*score).to_owned())
            .collect();
        let pairs = texts.iter().zip(members);
        let pairs = pairs.flat_map(|(score, member)| [score.as_bytes(), member]);
        let words = args.from(1).take(at - 1).chain(pairs);
        let command: Vec<&[u8]> = std::iter::once(b"ZADD".as_slice()).chain(words).collect();
        call.changes.journal(&command);
    }
    Ok(())
}

/// Parses NX, XX and CH. Also returns the index of the first coordinate argument.
fn parse_flavour(args: Args<'_>) -> Result<(Flavour, usize), Fault> {
    let (mut flavour, mut i) = (Flavour::default(), 2);
    while i < args.len() {
        let flag = match () {
            () if args.is(i, "nx") => &mut flavour.only_new,
            () if args.is(i, "xx") => &mut flavour.only_present,
            () if args.is(i, "ch") => &mut flavour.counts_changes,
            () => break,
        };
        *flag = true;
        i += 1;
    }
    let words = args.len() - i;
    if words == 0 || !words.is_multiple_of(3) || (flavour.only_new && flavour.only_present) {
        return Err(Fault::SYNTAX);
    }
    Ok((flavour, i))
}

pub(super) fn geopos(call: &mut Call<'_>) -> Outcome {
    each_member(call, |reply, place| match place {
        Some(place) => place.tell(reply),
        None => reply.null_array(),
    })
}

pub(super) fn geohash(call: &mut Call<'_>) -> Outcome {
    each_member(call, |reply, place| match place {
        Some(place) => reply.bulk(&place.geohash()),
        None => reply.null(),
    })
}

/// Replies with an array, calling `write` with each member's position, or `None` for a missing member.
fn each_member(call: &mut Call<'_>, tell: impl Fn(&mut Reply<'_>, Option<Point>)) -> Outcome {
    let zset = call.dbs[call.db].zset(call.args.at(1))?;
    call.reply.array(call.args.len() - 2);
    for member in call.args.from(2) {
        let score = zset.and_then(|zset| zset.score(member));
        tell(&mut call.reply, score.map(Point::of_score));
    }
    Ok(())
}

pub(super) fn geodist(call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let unit_m = match args.len() {
        4 => 1.0,
        5 => unit_m(args, 4)?,
        _ => return Err(Fault::SYNTAX),
    };
    let zset = call.dbs[call.db].zset(args.at(1))?;
    let place = |i: usize| Some(Point::of_score(zset?.score(args.at(i))?));
    match (place(2), place(3)) {
        (Some(from), Some(to)) => call.reply.bulk_fixed(from.distance_to(to) / unit_m),
        _ => call.reply.null(),
    }
    Ok(())
}

impl Point {
    /// Writes longitude and latitude.
    pub(super) fn tell(self, reply: &mut Reply<'_>) {
        reply.array(2);
        reply.double(self.longitude);
        reply.double(self.latitude);
    }
}
