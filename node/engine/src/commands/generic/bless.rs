//! BLESS: protects keys from eviction, as in Redis 8.12.

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, CommandError, Flags, Group, KeyFlags, KeySpec, ValueUse};
use almandine_datatypes::scan::{self, Options};

use crate::commands::{Call, Command, CommandResult, Run};

/// Default COUNT of BLESS SCAN.
const DEFAULT_COUNT: usize = 1024;
/// The only supported flag.
const FLAG: &str = "no-evict";

fn set(call: &mut Call<'_>) -> CommandResult {
    set_no_evict(call, true, "bless")
}

fn clear(call: &mut Call<'_>) -> CommandResult {
    set_no_evict(call, false, "unbless")
}

fn set_no_evict(call: &mut Call<'_>, no_evict: bool, event: &'static str) -> CommandResult {
    if !call.args.is(3, FLAG) {
        return Err(CommandError::SYNTAX);
    }
    let (key, db) = (call.args.at(2), &mut *call.keys);
    if !db.contains(key) {
        return Err(CommandError::NO_SUCH_KEY);
    }
    let has_changed = db.set_no_evict(key, no_evict);
    if has_changed {
        call.changes.modified(call.db, key, Class::GENERIC, event);
    }
    call.reply.integer(i64::from(has_changed));
    Ok(())
}

fn get(call: &mut Call<'_>) -> CommandResult {
    let no_evict = call.keys.is_no_evict(call.args.at(2));
    if no_evict.ok_or(CommandError::NO_SUCH_KEY)? {
        call.reply.array(1);
        call.reply.bulk(FLAG.as_bytes());
    } else {
        call.reply.array(0);
    }
    Ok(())
}

fn scan(call: &mut Call<'_>) -> CommandResult {
    let cursor = scan::cursor(call.args.at(2))?;
    if !call.args.is(3, FLAG) {
        return Err(CommandError::SYNTAX);
    }
    let count = match call.args.len() {
        4 => DEFAULT_COUNT,
        6 if call.args.is(4, "count") => {
            let count = usize::try_from(call.args.integer(5)?).ok();
            count
                .filter(|count| *count > 0)
                .ok_or(CommandError::SYNTAX)?
        }
        _ => return Err(CommandError::SYNTAX),
    };
    let db = &call.keys;
    if db.no_evict_count() == 0 {
        scan::empty_page(&mut call.reply);
        return Ok(());
    }
    Options::with_count(count).page(&mut call.reply, call.cursors, cursor, |cursor, page| {
        db.visible()
            .scan_no_evict(cursor, &mut |key| page.member(key))
    })
}

const DEFAULTS: Command = Command {
    group: Group::Generic,
    since: "8.12.0",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

pub(super) const BLESS: Command = Command {
    name: "bless",
    arity: -2,
    summary: "Groups the subcommands that protect keys from eviction.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "bless|clear",
            arity: 4,
            flags: Flags::FAST.union(Flags::WRITE),
            acl: Acl::DANGEROUS,
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::UPDATE))],
            value_use: ValueUse::Ignores,
            summary: "Removes a key's protection from eviction.",
            args: "key:key NO-EVICT",
            run: Run::Keyspace(clear),
            ..DEFAULTS
        },
        Command {
            name: "bless|get",
            arity: 3,
            flags: Flags::FAST,
            acl: Acl::KEYSPACE,
            keys: &[KeySpec::key(2, KeyFlags::RO)],
            value_use: ValueUse::Ignores,
            summary: "Returns whether a key is protected from eviction.",
            args: "key:key",
            run: Run::Keyspace(get),
            ..DEFAULTS
        },
        Command {
            name: "bless|scan",
            arity: -4,
            acl: Acl::KEYSPACE,
            summary: "Iterates over the keys that are protected from eviction.",
            complexity: "O(1) for every call",
            args: "cursor:integer NO-EVICT [COUNT count:integer]",
            tips: &["request_policy:special", "response_policy:special"],
            run: Run::Keyspace(scan),
            ..DEFAULTS
        },
        Command {
            name: "bless|set",
            arity: 4,
            flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
            acl: Acl::DANGEROUS,
            keys: &[KeySpec::key(2, KeyFlags::RW.union(KeyFlags::UPDATE))],
            value_use: ValueUse::Ignores,
            summary: "Protects a key from eviction.",
            args: "key:key NO-EVICT",
            run: Run::Keyspace(set),
            ..DEFAULTS
        },
    ]),
    ..DEFAULTS
};
