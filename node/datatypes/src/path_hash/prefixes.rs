//! PHPREFIXES: finds the paths that are prefixes of a string, longest first.

use std::ops::Range;

use almandine_catalog::{Args, CommandError};
use almandine_storage::PathHash;
use almandine_storage::primitives::work::ELEMENT;

use super::read::{write_all, write_values};
use super::{Call, CommandResult, number, parse_fields};
use crate::random::check_length;
use crate::work::{self, Repeats};

/// The data returned with each path.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Payload {
    /// All fields and values.
    All,
    /// The values of the fields at these arguments.
    Fields(Range<usize>),
}

/// The options of PHPREFIXES. Each may appear once.
#[derive(Debug, Default)]
struct Options {
    /// LENGTHS: reply with each path's length instead of the path.
    lengths: Option<()>,
    payload: Option<Payload>,
    count: Option<usize>,
    max_len: Option<usize>,
    /// EXCLUDESELF: omit a path that equals the entire string.
    exclude_self: Option<()>,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let (mut options, mut i) = (Options::default(), 3);
        while i < args.len() {
            let (is_repeated, next) = if args.is(i, "lengths") {
                (options.lengths.replace(()).is_some(), i + 1)
            } else if args.is(i, "excludeself") {
                (options.exclude_self.replace(()).is_some(), i + 1)
            } else if args.is(i, "withvalues") {
                let before = options.payload.replace(Payload::All);
                (before.is_some(), i + 1)
            } else if args.is(i, "fields") {
                let arg_range = parse_fields(args, i, 1)?;
                let end = arg_range.end;
                let before = options.payload.replace(Payload::Fields(arg_range));
                (before.is_some(), end)
            } else if args.is(i, "count") {
                let before = options.count.replace(number(args, i + 1, 1)?);
                (before.is_some(), i + 2)
            } else if args.is(i, "maxpathlen") {
                let before = options.max_len.replace(number(args, i + 1, 0)?);
                (before.is_some(), i + 2)
            } else {
                (true, i)
            };
            if is_repeated {
                return Err(CommandError::SYNTAX);
            }
            i = next;
        }
        Ok(options)
    }

    /// Truncates `text` to the longest permitted match. Returns `None` if even the empty path is excluded.
    fn truncate<'a>(&self, text: &'a [u8]) -> Option<&'a [u8]> {
        let max_len = match self.exclude_self {
            Some(()) => text.len().checked_sub(1)?,
            None => text.len(),
        };
        Some(&text[..max_len.min(self.max_len.unwrap_or(max_len))])
    }
}

pub(super) fn phprefixes(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let options = Options::parse(args)?;
    let mut repeats = Repeats::new(call.reply.position());
    let mut budget = work::budget(call);
    let hash = call.keys.get_as::<PathHash>(args.at(1))?;
    let (reply, mut count) = (&mut call.reply, 0);
    let (start, header) = (reply.position(), reply.reserve());
    let found = hash.zip(options.truncate(args.at(2)));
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
            Some(Payload::All) => write_all(reply, fields),
            Some(Payload::Fields(arg_range)) => {
                reply.array(arg_range.len());
                budget.earn(ELEMENT * fields.len());
                budget.spend(ELEMENT * arg_range.len())?;
                write_values(
                    reply,
                    &mut repeats,
                    (path, Some(fields)),
                    arg_range.clone().map(|i| args.at(i)),
                )?;
            }
        }
        count += 1;
        // A short request can produce a huge reply, so enforce the size limit.
        check_length(reply, start)?;
    }
    reply.fill_array(header, count);
    Ok(())
}
