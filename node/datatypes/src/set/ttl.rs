//! Commands for the TTLs of set members.

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_storage::Set;

use crate::field_ttl::entries::member_ttl_commands;
use crate::field_ttl::options::{Options, TtlUpdate};
use crate::field_ttl::{ElementKind::Members, expire};
use crate::{Call, Command, CommandResult, Run};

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

pub static COMMANDS: &[Command] = member_ttl_commands!("s", "set", Members, WRITE, EXPIRE);

pub static SADDEX: &[Command] = &[Command {
    name: "saddex",
    arity: -5,
    flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
    summary: "Adds members to a set, optionally with a TTL.",
    args: "key:key [condition=<MNX|MXX>] [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|KEEPTTL>] MEMBERS members=(nummembers:integer member...)",
    run: Run::Keyspace(saddex),
    ..WRITE
}];

/// Replies 1 if a member was added or removed or its TTL changed, and 0 otherwise.
fn saddex(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let options = Options::parse_set(call, Members)?;
    let arg_range = options.arg_range.clone();
    let members = || args.from(arg_range.start).take(arg_range.len());
    let db = &mut *call.keys;
    let found = db.elements(key, members()).get_mut::<Set>()?;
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
    let set = call
        .keys
        .elements(key, members.clone())
        .get_or_create::<Set>()?;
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
