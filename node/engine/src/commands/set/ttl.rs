//! Commands for the TTLs of set members.

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, CommandError, Flags, Group, KeyFlags, KeySpec};

use super::super::expiry::ExpiryUnit;
use super::super::field_ttl::options::{Options, TtlUpdate};
use super::super::field_ttl::{ElementKind::Members, expire, query};
use super::super::{Call, Command, CommandResult, Run};

const WRITE: Command = Command {
    flags: Flags::FAST.union(Flags::WRITE),
    acl: Acl::SET,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
    group: Group::Set,
    since: "8.12.0",
    complexity: "O(N) where N is the number of members given",
    ..Command::DEFAULTS
};

const EXPIRE: Command = Command { arity: -6, ..WRITE };

const READ: Command = Command {
    arity: -5,
    flags: Flags::FAST.union(Flags::READONLY),
    keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
    args: "key:key MEMBERS members=(nummembers:integer member...)",
    ..WRITE
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "saddex",
        arity: -5,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        summary: "Adds members to a set, optionally with a TTL.",
        args: "key:key [condition=<MNX|MXX>] [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|KEEPTTL>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(saddex),
        ..WRITE
    },
    Command {
        name: "sexpire",
        summary: "Sets the TTL of set members in seconds.",
        args: "key:key seconds:integer [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::expire(call, Members, ExpiryUnit::Seconds)),
        ..EXPIRE
    },
    Command {
        name: "sexpireat",
        summary: "Makes set members expire at a Unix time in seconds.",
        args: "key:key unix-time-seconds:unix-time [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::expire(call, Members, ExpiryUnit::UnixSeconds)),
        ..EXPIRE
    },
    Command {
        name: "sexpiretime",
        summary: "Returns the Unix time, in seconds, at which set members expire.",
        run: Run::Keyspace(|call| query::expiretime(call, Members)),
        ..READ
    },
    Command {
        name: "spersist",
        arity: -5,
        summary: "Removes the TTL of set members.",
        args: "key:key MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::persist(call, Members)),
        ..WRITE
    },
    Command {
        name: "spexpire",
        summary: "Sets the TTL of set members in milliseconds.",
        args: "key:key milliseconds:integer [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::expire(call, Members, ExpiryUnit::Millis)),
        ..EXPIRE
    },
    Command {
        name: "spexpireat",
        summary: "Makes set members expire at a Unix time in milliseconds.",
        args: "key:key unix-time-milliseconds:unix-time [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Keyspace(|call| expire::expire(call, Members, ExpiryUnit::UnixMillis)),
        ..EXPIRE
    },
    Command {
        name: "spexpiretime",
        summary: "Returns the Unix time, in milliseconds, at which set members expire.",
        run: Run::Keyspace(|call| query::pexpiretime(call, Members)),
        ..READ
    },
    Command {
        name: "spttl",
        summary: "Returns the remaining TTL of set members in milliseconds.",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(|call| query::pttl(call, Members)),
        ..READ
    },
    Command {
        name: "sttl",
        summary: "Returns the remaining TTL of set members in seconds.",
        tips: &["nondeterministic_output"],
        run: Run::Keyspace(|call| query::ttl(call, Members)),
        ..READ
    },
];

/// Replies 1 if a member was added or removed or its TTL changed, and 0 otherwise.
fn saddex(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let options = Options::parse_set(call, Members)?;
    let arg_range = options.arg_range.clone();
    let members = || args.from(arg_range.start).take(arg_range.len());
    let db = &mut *call.keys;
    let found = db.elements(key, members()).set_mut()?;
    let has = |member: &[u8]| found.as_ref().is_some_and(|set| set.contains(member));
    if !options.allow(found.is_some(), has, members()) {
        call.reply.integer(0);
        return Ok(());
    }
    if matches!(options.ttl, Some(TtlUpdate::ExpireAt(at)) if at <= call.now_ms) {
        let removed: Vec<&[u8]> = match found {
            None => Vec::new(),
            Some(set) => members().filter(|member| set.remove(member)).collect(),
        };
        call.reply.integer(i64::from(!removed.is_empty()));
        expire::record_delete(call, Members, &removed);
        return Ok(());
    }
    let changed = add(call, options.ttl, members())?;
    call.reply.integer(i64::from(changed > 0));
    Ok(())
}

/// Adds members and returns how many are new or have a changed TTL.
fn add<'a>(
    call: &mut Call<'a>,
    ttl: Option<TtlUpdate>,
    members: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
) -> Result<usize, CommandError> {
    let (key, limits) = (call.args.at(1), call.thresholds);
    let set = call.keys.elements(key, members.clone()).set_or_create()?;
    let first = members.clone().next().unwrap_or_default();
    set.prepare_insert(first, members.len(), limits, call.rng);
    let had_ttls = set.min_expiry().is_some();
    let mut changed = 0;
    for member in members.clone() {
        let is_new = set.add(member, limits, call.rng);
        let old = set.expiry(member).flatten();
        let new = match ttl {
            Some(TtlUpdate::Keep) => old,
            Some(TtlUpdate::ExpireAt(at)) => Some(at),
            Some(TtlUpdate::Persist) | None => None,
        };
        if old != new {
            set.set_expiry(member, new, limits, call.rng);
        }
        changed += usize::from(is_new || old != new);
    }
    if changed == 0 {
        return Ok(0);
    }
    call.keys.update_field_expiry(key);
    call.changes
        .modified_by(changed, call.db, key, Class::SET, "sadd");
    let (mut time, mut number) = (itoa::Buffer::new(), itoa::Buffer::new());
    let number = number.format(members.len()).as_bytes();
    // Omit the conditions, which were already checked. Prefer SADD, which servers without member TTLs also understand.
    let mut command: Vec<&[u8]> = match ttl {
        Some(TtlUpdate::ExpireAt(at)) => {
            call.changes.notify(call.db, key, Class::SET, "sexpire");
            let time = time.format(at).as_bytes();
            vec![b"SADDEX", key, b"PXAT", time, b"MEMBERS", number]
        }
        None if had_ttls => vec![b"SADDEX", key, b"MEMBERS", number],
        _ => vec![b"SADD", key],
    };
    for member in members {
        command.push(member);
    }
    call.changes.journal(&command);
    Ok(changed)
}
