//! LPOS: finds the indexes of a value in a list.

use std::ops::ControlFlow;

use almandine_catalog::{Args, CommandError, Flags, KeyFlags, KeySpec};
use almandine_storage::List;
use almandine_storage::types::list::End;

use super::FAMILY;
use crate::{Call, Command, CommandResult, Run};

/// RANK, COUNT and MAXLEN of LPOS.
struct Search {
    /// Matches to skip.
    skip: u64,
    from: End,
    /// COUNT. If `None`, the reply is a single index instead of an array.
    max_count: Option<usize>,
    /// Maximum number of elements to compare; 0 means unlimited.
    max_len: usize,
}

fn lpos(call: &mut Call<'_>) -> CommandResult {
    let (args, needle) = (call.args, call.args.at(2));
    let search = parse_search(args)?;
    let mut found = Vec::new();
    if let Some(list) = call.keys.get_as::<List>(args.at(1))? {
        let length = list.len();
        let index_at = |step| {
            if search.from == End::Left {
                step
            } else {
                length - 1 - step
            }
        };
        let max_len = if search.max_len == 0 {
            usize::MAX
        } else {
            search.max_len
        };
        let (mut skip, max_count) = (search.skip, search.max_count.unwrap_or(1));
        let mut digits = itoa::Buffer::new();
        let mut step = 0;
        list.scan(index_at(0), search.from.opposite(), call.parts, |element| {
            if element.bytes(&mut digits) == needle {
                match skip.checked_sub(1) {
                    Some(fewer) => skip = fewer,
                    None => found.push(index_at(step)),
                }
            }
            step += 1;
            if found.len() == max_count || step == max_len {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
    }
    match search.max_count {
        None => match found.first() {
            Some(index) => call.reply.length(*index),
            None => call.reply.null(),
        },
        Some(_) => {
            call.reply.array(found.len());
            found.into_iter().for_each(|index| call.reply.length(index));
        }
    }
    Ok(())
}

fn parse_search(args: Args<'_>) -> Result<Search, CommandError> {
    let mut search = Search {
        skip: 0,
        from: End::Left,
        max_count: None,
        max_len: 0,
    };
    let mut i = 3;
    while i < args.len() {
        if i + 1 == args.len() {
            return Err(CommandError::SYNTAX);
        }
        if args.is(i, "rank") {
            let rank = args.integer(i + 1)?;
            if rank == i64::MIN {
                return Err(CommandError::new(
                    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
                ));
            }
            if rank == 0 {
                return Err(CommandError::new(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                     or use negative to start from the end of the list",
                ));
            }
            search.from = if rank < 0 { End::Right } else { End::Left };
            search.skip = rank.unsigned_abs() - 1;
        } else if args.is(i, "count") {
            let count = parse_non_negative(args, i + 1, "ERR COUNT can't be negative")?;
            search.max_count = Some(if count == 0 { usize::MAX } else { count });
        } else if args.is(i, "maxlen") {
            search.max_len = parse_non_negative(args, i + 1, "ERR MAXLEN can't be negative")?;
        } else {
            return Err(CommandError::SYNTAX);
        }
        i += 2;
    }
    Ok(search)
}

/// Parses argument `i` as a non-negative integer, or fails with `error`.
fn parse_non_negative(
    args: Args<'_>,
    i: usize,
    error: &'static str,
) -> Result<usize, CommandError> {
    let number = args.integer(i).ok();
    number
        .and_then(|number| usize::try_from(number).ok())
        .ok_or(CommandError::new(error))
}

pub static COMMANDS: &[Command] = &[Command {
    name: "lpos",
    arity: -3,
    flags: Flags::READONLY,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    since: "6.0.6",
    summary: "Returns the indexes at which a value occurs in a list.",
    complexity: "O(N) where N is the length of the list",
    args: "key:key element [RANK rank:integer] [COUNT num-matches:integer] [MAXLEN len:integer]",
    run: Run::Keyspace(lpos),
    ..FAMILY
}];
