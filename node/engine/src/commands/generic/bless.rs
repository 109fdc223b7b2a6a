//! BLESS: protects keys from eviction, as in Redis 8.12.

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, Fault, Flags, Group, KeyFlags, KeySpec};

use crate::commands::scan::{self, Options};
use crate::commands::{Call, Command, Outcome, Run};

/// Default COUNT of BLESS SCAN.
const COUNT: usize = 1024;
/// The only supported flag.
const FLAG: &str = "no-evict";

fn set(call: &mut Call<'_>) -> Outcome {
    keep(call, true, "bless")
}

fn clear(call: &mut Call<'_>) -> Outcome {
    keep(call, false, "unbless")
}

fn keep(call: &mut Call<'_>, is_kept: bool, event: &'static str) -> Outcome {
    if !call.args.is(3, FLAG) {
        return Err(Fault::SYNTAX);
    }
    let (key, db) = (call.args.at(2), &mut call.dbs[call.db]);
    if !db.contains(key) {
        return Err(Fault::NO_SUCH_KEY);
    }
    let has_changed = db.set_kept(key, is_kept);
    if has_changed {
        call.changes.modified(call.db, key, Class::GENERIC, event);
    }
    call.reply.integer(i64::from(has_changed));
    Ok(())
}

fn get(call: &mut Call<'_>) -> Outcome {
    let is_kept = call.dbs[call.db].is_kept(call.args.at(2));
    if is_kept.ok_or(Fault::NO_SUCH_KEY)? {
        call.reply.array(1);
        call.reply.bulk(FLAG.as_bytes());
    } else {
        call.reply.array(0);
    }
    Ok(())
}

fn scan(call: &mut Call<'_>) -> Outcome {
    let cursor = scan::cursor(call.args.at(2))?;
    if !call.args.is(3, FLAG) {
        return Err(Fault::SYNTAX);
    }
    let count = match call.args.len() {
        4 => COUNT,
        6 if call.args.is(4, "count") => {
            let count = usize::try_from(call.args.integer(5)?).ok();
            count.filter(|count| *count > 0).ok_or(Fault::SYNTAX)?
        }
        _ => return Err(Fault::SYNTAX),
    };
    let db = &call.dbs[call.db];
    if db.kept() == 0 {
        scan::no_page(&mut call.reply);
        return Ok(());
    }
    Options::by(count).page(&mut call.reply, cursor, |cursor, page| {
        db.scan_kept(cursor, &mut |key| page.member(key))
    });
    Ok(())
}

const PART: Command = Command {
    group: Group::Generic,
    since: "8.12.0",
    complexity: "O(1)",
    ..Command::PLAIN
};

pub(super) const BLESS: Command = Command {
    name: "bless",
    arity: -2,
    summary: "Keeps keys from being evicted.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "bless|clear",
            arity: 4,
            flags: Flags::FAST.union(Flags::WRITE),
            acl: Acl::DANGEROUS,
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::UPDATE))],
            summary: "Lets a key be evicted again.",
            args: "key:key NO-EVICT",
            run: Run::Shard(clear),
            ..PART
        },
        Command {
            name: "bless|get",
            arity: 3,
            flags: Flags::FAST,
            acl: Acl::KEYSPACE,
            keys: &[KeySpec::key(2, KeyFlags::RO)],
            summary: "Says whether a key is kept from being evicted.",
            args: "key:key",
            run: Run::Shard(get),
            ..PART
        },
        Command {
            name: "bless|scan",
            arity: -4,
            acl: Acl::KEYSPACE,
            summary: "Walks over the keys that are kept from being evicted.",
            complexity: "O(1) for every call",
            args: "cursor:integer NO-EVICT [COUNT count:integer]",
            tips: &["request_policy:special", "response_policy:special"],
            run: Run::Shard(scan),
            ..PART
        },
        Command {
            name: "bless|set",
            arity: 4,
            flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
            acl: Acl::DANGEROUS,
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::UPDATE))],
            summary: "Keeps a key from being evicted.",
            args: "key:key NO-EVICT",
            run: Run::Shard(set),
            ..PART
        },
    ]),
    ..PART
};
