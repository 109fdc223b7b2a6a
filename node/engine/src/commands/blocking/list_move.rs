//! LMOVEM and BLMOVEM: move multiple elements between lists.

use almandine_catalog::{Acl, Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_datatypes::list::{parse_end, record_pop, record_push};
use almandine_storage::types::list::End;
use almandine_storage::{Kind, List};

use crate::commands::blocking::{deadline, wait_for};
use crate::commands::{Call, Command, CommandResult, NodeCall, Run, write_bulks};
use crate::registries::wait::NullReply;

/// The options of a move.
#[derive(Debug, Clone, Copy)]
struct Query {
    from: End,
    to: End,
    count: usize,
    /// EXACTLY: move nothing unless `count` elements are available.
    is_exact: bool,
    /// BULK: preserve the order of the elements instead of moving them one by one.
    keeps_order: bool,
}

fn lmovem(call: &mut Call<'_>) -> CommandResult {
    let ends = (parse_end(call.args, 3)?, parse_end(call.args, 4)?);
    let query = Query::parse(call.args, ends, 5)?;
    if !move_elements(call, query)? {
        call.reply.null_array();
    }
    Ok(())
}

fn blmovem(call: &mut NodeCall<'_>) -> CommandResult {
    let args = call.args;
    let ends = (parse_end(args, 3)?, parse_end(args, 4)?);
    let deadline = deadline(args, 5, call.now_ms)?;
    let query = Query::parse(args, ends, 6)?;
    if move_elements(&mut call.keys(), query)? {
        let words = args.from(1).take(4).chain(args.from(6));
        let command: Vec<&[u8]> = std::iter::once(b"LMOVEM".as_slice()).chain(words).collect();
        call.changes.journal(&command);
        return Ok(());
    }
    let source = std::iter::once(args.at(1));
    wait_for(call, Kind::List, source, deadline, NullReply::Array)
}

impl Query {
    /// Parses a trailing `[COUNT|EXACTLY n OBO|BULK]` at argument `at`. The default is one element.
    fn parse(args: Args<'_>, (from, to): (End, End), at: usize) -> Result<Self, CommandError> {
        let mut query = Query {
            from,
            to,
            count: 1,
            is_exact: false,
            keeps_order: false,
        };
        if args.len() == at {
            return Ok(query);
        }
        query.is_exact = args.is(at, "exactly");
        query.keeps_order = args.is(at + 2, "bulk");
        let is_counted = query.is_exact || args.is(at, "count");
        if !is_counted || args.len() != at + 3 {
            return Err(CommandError::SYNTAX);
        }
        let count = args.integer(at + 1).ok().filter(|count| *count > 0);
        let count = count.ok_or(CommandError::new("ERR count should be greater than 0"))?;
        if !query.keeps_order && !args.is(at + 2, "obo") {
            return Err(CommandError::SYNTAX);
        }
        query.count = usize::try_from(count).unwrap_or(usize::MAX);
        Ok(query)
    }

    /// Returns whether the order in the destination is the reverse of the pop order.
    fn reverses(self) -> bool {
        match self.keeps_order {
            true => self.from == End::Right,
            false => self.to == End::Left,
        }
    }
}

/// Moves elements from the list at argument 1 to the list at argument 2 and replies with them in destination order.
/// Returns `false` if the source has too few.
fn move_elements(call: &mut Call<'_>, query: Query) -> Result<bool, CommandError> {
    let (source, target, limits) = (call.args.at(1), call.args.at(2), call.thresholds);
    let db = &mut *call.keys;
    let length = db.get_as::<List>(source)?.map_or(0, |list| list.len());
    if length == 0 || (query.is_exact && length < query.count) {
        return Ok(false);
    }
    // Check the destination's type before changing the source.
    db.get_mut::<List>(target)?;
    let mut elements: Vec<Vec<u8>> = Vec::new();
    if let Some(list) = db.get_mut::<List>(source)? {
        list.load_end(query.from, query.count, call.parts)?;
        for _ in 0..query.count.min(length) {
            list.pop(query.from, limits, |element| {
                elements.push(element.to_vec())
            });
        }
    }
    if query.reverses() {
        elements.reverse();
    }
    let list = db.get_or_create::<List>(target)?;
    match query.to {
        End::Right => elements
            .iter()
            .for_each(|it| list.push(End::Right, it, limits)),
        End::Left => elements
            .iter()
            .rev()
            .for_each(|it| list.push(End::Left, it, limits)),
    }
    // Match Redis's event order: pop first within one list, push first between two.
    if source == target {
        record_pop(call, source, query.from);
        record_push(call, target, query.to);
    } else {
        record_push(call, target, query.to);
        record_pop(call, source, query.from);
    }
    write_bulks(&mut call.reply, &elements);
    Ok(true)
}

const KEYS: &[KeySpec] = &[
    KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
    KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT)),
];

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "blmovem",
        arity: -6,
        flags: Flags::BLOCKING.union(Flags::DENYOOM).union(Flags::WRITE),
        acl: Acl::LIST,
        keys: KEYS,
        group: Group::List,
        since: "8.10.0",
        summary: "Moves elements from one list to another, blocking until they are available.",
        complexity: "O(N) for N elements",
        args: "source:key destination:key wherefrom=<LEFT|RIGHT> whereto=<LEFT|RIGHT> timeout:double \
               [how-many=(selector=<COUNT count:integer|EXACTLY exactly:integer> ordering=<OBO|BULK>)]",
        run: Run::Node(blmovem),
        ..Command::DEFAULTS
    },
    Command {
        name: "lmovem",
        arity: -5,
        flags: Flags::DENYOOM.union(Flags::WRITE),
        acl: Acl::LIST,
        keys: KEYS,
        group: Group::List,
        since: "8.10.0",
        summary: "Moves elements from one list to another.",
        complexity: "O(N) for N elements",
        args: "source:key destination:key wherefrom=<LEFT|RIGHT> whereto=<LEFT|RIGHT> \
               [how-many=(selector=<COUNT count:integer|EXACTLY exactly:integer> ordering=<OBO|BULK>)]",
        run: Run::Keyspace(lmovem),
        ..Command::DEFAULTS
    },
];
