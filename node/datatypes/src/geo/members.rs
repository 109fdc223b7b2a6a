//! GEOADD, GEOPOS, GEOHASH and GEODIST.

use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;
use almandine_protocol::number::Itoa;

use super::point::Point;
use super::{parse_point, unit_m};
use crate::sorted_set::add::{self, AddOptions};
use crate::{Call, CommandResult};

/// Adds members with geohash scores. Propagated as ZADD.
pub(super) fn geoadd(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let (options, at) = parse_options(args)?;
    let indexes = (at..args.len()).step_by(3);
    let scores: Result<Vec<u64>, CommandError> = indexes
        .clone()
        .map(|i| Ok(parse_point(args, i)?.score()))
        .collect();
    let scores = scores?;
    let members = indexes.map(|i| args.at(i + 2));
    let pairs = scores
        .iter()
        .map(|score| *score as f64)
        .zip(members.clone());
    add::put(call, options, pairs.map(Ok))?;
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
fn parse_options(args: Args<'_>) -> Result<(AddOptions, usize), CommandError> {
    let (mut options, mut i) = (AddOptions::default(), 2);
    while i < args.len() {
        let flag = match () {
            () if args.is(i, "nx") => &mut options.only_new,
            () if args.is(i, "xx") => &mut options.only_present,
            () if args.is(i, "ch") => &mut options.counts_changes,
            () => break,
        };
        *flag = true;
        i += 1;
    }
    let words = args.len() - i;
    if words == 0 || !words.is_multiple_of(3) || (options.only_new && options.only_present) {
        return Err(CommandError::SYNTAX);
    }
    Ok((options, i))
}

pub(super) fn geopos(call: &mut Call<'_>) -> CommandResult {
    each_member(call, |reply, point| match point {
        Some(point) => point.write(reply),
        None => reply.null_array(),
    })
}

pub(super) fn geohash(call: &mut Call<'_>) -> CommandResult {
    each_member(call, |reply, point| match point {
        Some(point) => reply.bulk(&point.geohash()),
        None => reply.null(),
    })
}

/// Replies with an array, calling `write` with each member's position, or `None` for a missing member.
fn each_member(
    call: &mut Call<'_>,
    write: impl Fn(&mut Reply<'_>, Option<Point>),
) -> CommandResult {
    let zset = call.keys.zset_scores(call.args.at(1))?;
    call.reply.array(call.args.len() - 2);
    for member in call.args.from(2) {
        let score = zset.and_then(|zset| zset.score(member));
        write(&mut call.reply, score.map(Point::from_score));
    }
    Ok(())
}

pub(super) fn geodist(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let unit_m = match args.len() {
        4 => 1.0,
        5 => unit_m(args, 4)?,
        _ => return Err(CommandError::SYNTAX),
    };
    let zset = call.keys.zset_scores(args.at(1))?;
    let point = |i: usize| Some(Point::from_score(zset?.score(args.at(i))?));
    match (point(2), point(3)) {
        (Some(from), Some(to)) => call.reply.bulk_four_decimals(from.distance_to(to) / unit_m),
        _ => call.reply.null(),
    }
    Ok(())
}

impl Point {
    /// Writes longitude and latitude.
    pub(super) fn write(self, reply: &mut Reply<'_>) {
        reply.array(2);
        reply.double(self.longitude);
        reply.double(self.latitude);
    }
}
