//! Pops from the first non-empty key, for lists and sorted sets.

use almandine_catalog::{Args, CommandError};
use almandine_storage::{Db, Kind, WrongType};

use super::{counted_keys, deadline, pop_count, wait_for};
use crate::commands::{Call, CommandResult, NodeCall};
use crate::registries::wait::NullReply;

/// An end of a collection.
pub(super) trait PopEnd: Copy {
    const KIND: Kind;

    fn parse(args: Args<'_>, i: usize) -> Result<Self, CommandError>;
    fn exists(keys: &mut Db, key: &[u8]) -> Result<bool, WrongType>;
    /// The single-key command that is journalled in place of the request.
    fn command(self) -> &'static [u8];
    /// Pops one element, and replies with the key and the element.
    fn pop_one(self, call: &mut Call<'_>, key: &[u8]) -> CommandResult;
    /// Pops up to `count` elements, writes them as an array, and returns their number.
    fn pop_many(self, call: &mut Call<'_>, key: &[u8], count: usize)
    -> Result<usize, CommandError>;
}

/// Runs `key [key ...] timeout`.
pub(super) fn bpop<End: PopEnd>(call: &mut NodeCall<'_>, end: End) -> CommandResult {
    let last = call.args.len() - 1;
    let deadline = deadline(call.args, last, call.now_ms)?;
    let keys = call.args.from(1).take(last - 1);
    for key in keys.clone() {
        if End::exists(&mut call.dbs[call.db], key)? {
            end.pop_one(&mut call.keys(), key)?;
            call.changes.journal(&[end.command(), key]);
            return Ok(());
        }
    }
    wait_for(call, End::KIND, keys, deadline, NullReply::Array)
}

pub(super) fn mpop<End: PopEnd>(call: &mut Call<'_>) -> CommandResult {
    if !Query::<End>::parse(call.args, 1)?.pop(call)? {
        call.reply.null_array();
    }
    Ok(())
}

pub(super) fn bmpop<End: PopEnd>(call: &mut NodeCall<'_>) -> CommandResult {
    let query = Query::<End>::parse(call.args, 2)?;
    let deadline = deadline(call.args, 1, call.now_ms)?;
    if query.pop(&mut call.keys())? {
        return Ok(());
    }
    let keys = call.args.from(query.first).take(query.keys);
    wait_for(call, End::KIND, keys, deadline, NullReply::Array)
}

/// The parsed `numkeys key [key ...] END [COUNT count]`.
struct Query<End> {
    /// Argument index of the first key.
    first: usize,
    keys: usize,
    end: End,
    max_count: usize,
}

impl<End: PopEnd> Query<End> {
    fn parse(args: Args<'_>, at: usize) -> Result<Self, CommandError> {
        let (keys, side) = counted_keys(args, at)?;
        Ok(Query {
            first: at + 1,
            keys,
            end: End::parse(args, side)?,
            max_count: pop_count(args, side + 1, 1)?,
        })
    }

    /// Pops from the first non-empty key. Returns `false` if there is none.
    fn pop(&self, call: &mut Call<'_>) -> Result<bool, CommandError> {
        for key in call.args.from(self.first).take(self.keys) {
            if End::exists(call.keys, key)? {
                call.reply.array(2);
                call.reply.bulk(key);
                let popped = self.end.pop_many(call, key, self.max_count)?;
                let mut digits = itoa::Buffer::new();
                let count = digits.format(popped).as_bytes();
                call.changes.journal(&[self.end.command(), key, count]);
                return Ok(true);
            }
        }
        Ok(false)
    }
}
