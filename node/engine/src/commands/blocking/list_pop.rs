//! Blocking list commands and LMPOP. They pop from the first key that has, or receives, an element.

use almandine_catalog::{Acl, Args, CommandError, Deprecated, Flags, Group, KeyFlags, KeySpec};
use almandine_datatypes::element::bulk;
use almandine_datatypes::list::ends::{move_element, pop_many};
use almandine_datatypes::list::{parse_end, record_pop};
use almandine_storage::types::list::End;
use almandine_storage::{Db, Kind, List, WrongType};

use super::pop::{PopEnd, bmpop, bpop, mpop};
use crate::commands::blocking::{deadline, wait_for};
use crate::commands::{Call, Command, CommandResult, NodeCall, Run};
use crate::registries::wait::NullReply;

impl PopEnd for End {
    const KIND: Kind = Kind::List;

    fn parse(args: Args<'_>, i: usize) -> Result<Self, CommandError> {
        parse_end(args, i)
    }

    fn exists(keys: &mut Db, key: &[u8]) -> Result<bool, WrongType> {
        Ok(keys.get_as::<List>(key)?.is_some())
    }

    fn command(self) -> &'static [u8] {
        if self == End::Left { b"LPOP" } else { b"RPOP" }
    }

    fn pop_one(self, call: &mut Call<'_>, key: &[u8]) -> CommandResult {
        call.reply.array(2);
        call.reply.bulk(key);
        if let Some(list) = call.keys.get_mut::<List>(key)? {
            list.load_end(self, 1, call.parts)?;
            let reply = &mut call.reply;
            list.pop(self, call.thresholds, |element| bulk(reply, element));
        }
        record_pop(call, key, self);
        Ok(())
    }

    fn pop_many(
        self,
        call: &mut Call<'_>,
        key: &[u8],
        count: usize,
    ) -> Result<usize, CommandError> {
        pop_many(call, key, self, count)
    }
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

const FAMILY: Command = Command {
    acl: Acl::LIST,
    group: Group::List,
    ..Command::DEFAULTS
};

const BLOCKING_POP: Command = Command {
    arity: -3,
    flags: Flags::BLOCKING.union(Flags::WRITE),
    keys: &[KeySpec::keys(1, -2, KeyFlags::RW_ACCESS_DELETE)],
    since: "2.0.0",
    complexity: "O(N) for N keys",
    args: "key:key... timeout:double",
    ..FAMILY
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "blmove",
        arity: 6,
        flags: Flags::BLOCKING.union(Flags::DENYOOM).union(Flags::WRITE),
        keys: &[
            KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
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
        keys: &[KeySpec::counted(2, KeyFlags::RW_ACCESS_DELETE)],
        since: "7.0.0",
        summary: "Pops elements from the first non-empty list, blocking while all are empty.",
        complexity: "O(N+M) for N keys and M elements",
        args: "timeout:double numkeys:integer key:key... where=<LEFT|RIGHT> [COUNT count:integer]",
        run: Run::Node(bmpop::<End>),
        ..FAMILY
    },
    Command {
        name: "blpop",
        summary: "Pops the head of the first non-empty list, blocking while all are empty.",
        run: Run::Node(|call| bpop(call, End::Left)),
        ..BLOCKING_POP
    },
    Command {
        name: "brpop",
        summary: "Pops the tail of the first non-empty list, blocking while all are empty.",
        run: Run::Node(|call| bpop(call, End::Right)),
        ..BLOCKING_POP
    },
    Command {
        name: "brpoplpush",
        arity: 4,
        flags: Flags::BLOCKING.union(Flags::DENYOOM).union(Flags::WRITE),
        keys: &[
            KeySpec::key(1, KeyFlags::RW_ACCESS_DELETE),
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
        keys: &[KeySpec::counted(1, KeyFlags::RW_ACCESS_DELETE)],
        since: "7.0.0",
        summary: "Pops elements from the first non-empty list.",
        complexity: "O(N+M) for N keys and M elements",
        args: "numkeys:integer key:key... where=<LEFT|RIGHT> [COUNT count:integer]",
        run: Run::Keyspace(mpop::<End>),
        ..FAMILY
    },
];
