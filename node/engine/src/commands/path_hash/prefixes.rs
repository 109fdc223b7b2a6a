//! PHPREFIXES: finds the paths that are prefixes of a string, longest first.

use std::ops::Range;

use almandine_catalog::{Args, Fault};

use super::read::{all, values};
use super::{Call, Outcome, listed, number};
use crate::commands::random::check_length;

/// The data returned with each path.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Payload {
    /// All fields and values.
    Everything,
    /// The values of the fields at these arguments.
    Fields(Range<usize>),
}

/// The options of PHPREFIXES. Each may appear once.
#[derive(Debug, Default)]
struct Options {
    lengths: Option<()>,
    payload: Option<Payload>,
    count: Option<usize>,
    longest: Option<usize>,
    without_self: Option<()>,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, Fault> {
        let (mut options, mut i) = (Options::default(), 3);
        while i < args.len() {
            let (is_repeated, next) = if args.is(i, "lengths") {
                (options.lengths.replace(()).is_some(), i + 1)
            } else if args.is(i, "excludeself") {
                (options.without_self.replace(()).is_some(), i + 1)
            } else if args.is(i, "withvalues") {
                let before = options.payload.replace(Payload::Everything);
                (before.is_some(), i + 1)
            } else if args.is(i, "fields") {
                let places = listed(args, i, 1)?;
                let end = places.end;
                let before = options.payload.replace(Payload::Fields(places));
                (before.is_some(), end)
            } else if args.is(i, "count") {
                let before = options.count.replace(number(args, i + 1, 1)?);
                (before.is_some(), i + 2)
            } else if args.is(i, "maxpathlen") {
                let before = options.longest.replace(number(args, i + 1, 0)?);
                (before.is_some(), i + 2)
            } else {
                (true, i)
            };
            if is_repeated {
                return Err(Fault::SYNTAX);
            }
            i = next;
        }
        Ok(options)
    }

    /// Truncates `text` to the longest permitted match. Returns `None` if even the empty path is excluded.
    fn within<'a>(&self, text: &'a [u8]) -> Option<&'a [u8]> {
        let longest = match self.without_self {
            Some(()) => text.len().checked_sub(1)?,
            None => text.len(),
        };
        Some(&text[..longest.min(self.longest.unwrap_or(longest))])
    }
}

pub(super) fn phprefixes(call: &mut Call<'_>) -> Outcome {
    let args = call.args;
    let options = Options::parse(args)?;
    let hash = call.dbs[call.db].path_hash(args.at(1))?;
    let (reply, mut count) = (&mut call.reply, 0);
    let (start, header) = (reply.position(), reply.reserve());
    let found = hash.zip(options.within(args.at(2)));
    let found = found
        .into_iter()
        .flat_map(|(hash, text)| hash.prefixes(text));
    for (path, fields) in found.take(options.count.unwrap_or(usize::MAX)) {
        if options.payload.is_some() {
            reply.array(2);
        }
        match options.lengths {
            Some(()) => reply.length(path.len()),
            None => reply.bulk(path),
        }
        match &options.payload {
            None => {}
            Some(Payload::Everything) => all(reply, fields),
            Some(Payload::Fields(places)) => {
                reply.array(places.len());
                values(reply, Some(fields), places.clone().map(|i| args.at(i)));
            }
        }
        count += 1;
        // A short request can produce a huge reply, so enforce the size limit.
        check_length(reply, start)?;
    }
    reply.fill_array(header, count);
    Ok(())
}
