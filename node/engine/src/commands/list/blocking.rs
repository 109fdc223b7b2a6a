//! Blocking list commands and LMPOP. They pop from the first key that has, or receives, an element.

use almandine_catalog::{Acl, CommandError, Deprecated, Flags, Group, KeyFlags, KeySpec};
use almandine_storage::Kind;
use almandine_storage::list::End;

use super::ends::{move_element, pop_many};
use super::{parse_end, pop_name, record_pop};
use crate::commands::element::bulk;
use crate::commands::wait::{PopQuery, deadline, wait_for};
use crate::commands::{Call, Command, CommandResult, NodeCall, Run};
use crate::registries::wait::NullReply;

fn blpop(call: &mut NodeCall<'_>) -> CommandResult {
    pop_first(call, End::Left)
}

fn brpop(call: &mut NodeCall<'_>) -> CommandResult {
    pop_first(call, End::Right)
}

fn pop_first(call: &mut NodeCall<'_>, end: End) -> CommandResult {
    let (args, last) = (call.args, call.args.len() - 1);
    let deadline = deadline(args, last, call.now_ms)?;
    for key in args.from(1).take(last - 1) {
        if call.dbs[call.db].list(key)?.is_none() {
            continue;
        }
        call.reply.array(2);
        call.reply.bulk(key);
        let (reply, limits) = (&mut call.reply, call.thresholds);
        if let Some(list) = call.dbs[call.db].list_mut(key)? {
            list.load_end(end, 1, &mut call.session.parts)?;
            list.pop(end, limits, |element| bulk(reply, element));
        }
        record_pop(&mut call.keys(), key, end);
        call.changes.journal(&[pop_name(end), key]);
        return Ok(());
    }
    wait_for(
        call,
        Kind::List,
        args.from(1).take(last - 1),
        deadline,
        NullReply::Array,
    )
}

fn blmove(call: &mut NodeCall<'_>) -> CommandResult {
    let (from, to) = (parse_end(call.args, 3)?, parse_end(call.args, 4)?);
    let deadline = deadline(call.args, 5, call.now_ms)?;
    if move_element(&mut call.keys(), from, to)? {
        let side = |end| {
            if end == End::Left {
                b"LEFT".as_slice()
            } else {
                b"RIGHT"
            }
        };
        call.changes.journal(&[
            b"LMOVE",
            call.args.at(1),
            call.args.at(2),
            side(from),
            side(to),
        ]);
        return Ok(());
    }
    wait_for(
        call,
        Kind::List,
        std::iter::once(call.args.at(1)),
        deadline,
        NullReply::Bulk,
    )
}

fn brpoplpush(call: &mut NodeCall<'_>) -> CommandResult {
    let deadline = deadline(call.args, 3, call.now_ms)?;
    if move_element(&mut call.keys(), End::Right, End::Left)? {
        call.changes
            .journal(&[b"RPOPLPUSH", call.args.at(1), call.args.at(2)]);
        return Ok(());
    }
    wait_for(
        call,
        Kind::List,
        std::iter::once(call.args.at(1)),
        deadline,
        NullReply::Bulk,
    )
}

fn lmpop(call: &mut Call<'_>) -> CommandResult {
    let query = PopQuery::parse(call.args, 1, parse_end)?;
    if !pop_from_first(call, query)? {
        call.reply.null_array();
    }
    Ok(())
}

fn blmpop(call: &mut NodeCall<'_>) -> CommandResult {
    let query = PopQuery::parse(call.args, 2, parse_end)?;
    let deadline = deadline(call.args, 1, call.now_ms)?;
    if pop_from_first(&mut call.keys(), query)? {
        return Ok(());
    }
    let keys = query.keys(call.args);
    wait_for(call, Kind::List, keys, deadline, NullReply::Array)
}

/// Pops from the first non-empty list. Returns `false` if there is none.
fn pop_from_first(call: &mut Call<'_>, query: PopQuery<End>) -> Result<bool, CommandError> {
    let end = query.end;
    for key in query.keys(call.args) {
        if call.keys.list(key)?.is_none() {
            continue;
        }
        call.reply.array(2);
        call.reply.bulk(key);
        let popped = pop_many(call, key, end, query.max_count)?;
        let popped = itoa::Buffer::new().format(popped).to_owned();
        call.changes
            .journal(&[pop_name(end), key, popped.as_bytes()]);
        return Ok(true);
    }
    Ok(false)
}

const FAMILY: Command = Command {
    acl: Acl::LIST,
    group: Group::List,
    ..Command::DEFAULTS
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "blmove",
        arity: 6,
        flags: Flags::BLOCKING.union(Flags::DENYOOM).union(Flags::WRITE),
        keys: &[
            KeySpec::key(
                1,
                KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
            ),
            KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT)),
        ],
        since: "6.2.0",
        summary: "Moves an element from one list to another, blocking while the source is empty.",
        complexity: "O(1)",
        args: "source:key destination:key wherefrom=<LEFT|RIGHT> whereto=<LEFT|RIGHT> timeout:double",
        run: Run::Node(blmove),
        ..FAMILY
    },
    Command {
        name: "blmpop",
        arity: -5,
        flags: Flags::BLOCKING
            .union(Flags::MOVABLEKEYS)
            .union(Flags::WRITE),
        keys: &[KeySpec::counted(
            2,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "7.0.0",
        summary: "Pops elements from the first non-empty list, blocking while all are empty.",
        complexity: "O(N+M) for N keys and M elements",
        args: "timeout:double numkeys:integer key:key... where=<LEFT|RIGHT> [COUNT count:integer]",
        run: Run::Node(blmpop),
        ..FAMILY
    },
    Command {
        name: "blpop",
        arity: -3,
        flags: Flags::BLOCKING.union(Flags::WRITE),
        keys: &[KeySpec::keys(
            1,
            -2,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "2.0.0",
        summary: "Pops the head of the first non-empty list, blocking while all are empty.",
        complexity: "O(N) for N keys",
        args: "key:key... timeout:double",
        run: Run::Node(blpop),
        ..FAMILY
    },
    Command {
        name: "brpop",
        arity: -3,
        flags: Flags::BLOCKING.union(Flags::WRITE),
        keys: &[KeySpec::keys(
            1,
            -2,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "2.0.0",
        summary: "Pops the tail of the first non-empty list, blocking while all are empty.",
        complexity: "O(N) for N keys",
        args: "key:key... timeout:double",
        run: Run::Node(brpop),
        ..FAMILY
    },
    Command {
        name: "brpoplpush",
        arity: 4,
        flags: Flags::BLOCKING.union(Flags::DENYOOM).union(Flags::WRITE),
        keys: &[
            KeySpec::key(
                1,
                KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
            ),
            KeySpec::key(2, KeyFlags::RW.union(KeyFlags::INSERT)),
        ],
        since: "2.2.0",
        summary: "Moves the tail of a list to the head of another, blocking while the source is empty.",
        complexity: "O(1)",
        args: "source:key destination:key timeout:double",
        deprecated: Deprecated::since("6.2.0", "`BLMOVE` with the `RIGHT` and `LEFT` arguments"),
        run: Run::Node(brpoplpush),
        ..FAMILY
    },
    Command {
        name: "lmpop",
        arity: -4,
        flags: Flags::MOVABLEKEYS.union(Flags::WRITE),
        keys: &[KeySpec::counted(
            1,
            KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE),
        )],
        since: "7.0.0",
        summary: "Pops elements from the first non-empty list.",
        complexity: "O(N+M) for N keys and M elements",
        args: "numkeys:integer key:key... where=<LEFT|RIGHT> [COUNT count:integer]",
        run: Run::Keyspace(lmpop),
        ..FAMILY
    },
];
