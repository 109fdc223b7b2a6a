//! Commands for the TTLs of set members.

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, Fault, Flags, Group, KeyFlags, KeySpec};

use super::super::expiry::Form;
use super::super::lifetimes::options::{Life, Options};
use super::super::lifetimes::{Parts::Members, ask, expire};
use super::super::{Call, Command, Outcome, Run};

const CHANGE: Command = Command {
    flags: Flags::FAST.union(Flags::WRITE),
    acl: Acl::SET,
    keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
    group: Group::Set,
    since: "8.12.0",
    complexity: "O(N) where N is the number of members named",
    ..Command::PLAIN
};

const EXPIRE: Command = Command {
    arity: -6,
    ..CHANGE
};

const ASK: Command = Command {
    arity: -5,
    flags: Flags::FAST.union(Flags::READONLY),
    keys: &[KeySpec::key(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
    args: "key:key MEMBERS members=(nummembers:integer member...)",
    ..CHANGE
};

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "saddex",
        arity: -5,
        flags: Flags::DENYOOM.union(Flags::FAST).union(Flags::WRITE),
        summary: "Adds members to a set, and says how long they live.",
        args: "key:key [condition=<MNX|MXX>] [expiration=<EX seconds:integer|PX milliseconds:integer|EXAT unix-time-seconds:unix-time|PXAT unix-time-milliseconds:unix-time|KEEPTTL>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Shard(saddex),
        ..CHANGE
    },
    Command {
        name: "sexpire",
        summary: "Lets members of a set live for so many seconds.",
        args: "key:key seconds:integer [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Shard(|call| expire::expire(call, Members, Form::Seconds)),
        ..EXPIRE
    },
    Command {
        name: "sexpireat",
        summary: "Lets members of a set live until a time, Unix time in seconds.",
        args: "key:key unix-time-seconds:unix-time [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Shard(|call| expire::expire(call, Members, Form::UnixSeconds)),
        ..EXPIRE
    },
    Command {
        name: "sexpiretime",
        summary: "Says when the time of members of a set is up, Unix time in seconds.",
        run: Run::Shard(|call| ask::until_second(call, Members)),
        ..ASK
    },
    Command {
        name: "spersist",
        arity: -5,
        summary: "Lets members of a set live as long as the set.",
        args: "key:key MEMBERS members=(nummembers:integer member...)",
        run: Run::Shard(|call| expire::persist(call, Members)),
        ..CHANGE
    },
    Command {
        name: "spexpire",
        summary: "Lets members of a set live for so many milliseconds.",
        args: "key:key milliseconds:integer [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Shard(|call| expire::expire(call, Members, Form::Millis)),
        ..EXPIRE
    },
    Command {
        name: "spexpireat",
        summary: "Lets members of a set live until a time, Unix time in milliseconds.",
        args: "key:key unix-time-milliseconds:unix-time [condition=<NX|XX|GT|LT>] MEMBERS members=(nummembers:integer member...)",
        run: Run::Shard(|call| expire::expire(call, Members, Form::UnixMillis)),
        ..EXPIRE
    },
    Command {
        name: "spexpiretime",
        summary: "Says when the time of members of a set is up, Unix time in milliseconds.",
        run: Run::Shard(|call| ask::until_milli(call, Members)),
        ..ASK
    },
    Command {
        name: "spttl",
        summary: "Says for how many milliseconds members of a set will live.",
        tips: &["nondeterministic_output"],
        run: Run::Shard(|call| ask::millis_left(call, Members)),
        ..ASK
    },
    Command {
        name: "sttl",
        summary: "Says for how many seconds members of a set will live.",
        tips: &["nondeterministic_output"],
        run: Run::Shard(|call| ask::seconds_left(call, Members)),
        ..ASK
    },
];

/// Replies 1 if a member was added or removed or its TTL changed, and 0 otherwise.
fn saddex(call: &mut Call<'_>) -> Outcome {
    let (args, key) = (call.args, call.args.at(1));
    let options = Options::to_set(call, Members)?;
    let places = options.places.clone();
    let members = || args.from(places.start).take(places.len());
    let db = &mut call.dbs[call.db];
    db.settle_fields(key, members());
    let found = db.set_mut(key)?;
    let has = |member: &[u8]| found.as_ref().is_some_and(|set| set.contains(member));
    if !options.allow(found.is_some(), has, members()) {
        call.reply.integer(0);
        return Ok(());
    }
    if matches!(options.life, Some(Life::Until(at)) if at <= call.now_ms) {
        let gone: Vec<&[u8]> = match found {
            None => Vec::new(),
            Some(set) => members().filter(|member| set.remove(member)).collect(),
        };
        call.reply.integer(i64::from(!gone.is_empty()));
        expire::deleted(call, Members, &gone);
        return Ok(());
    }
    let changed = add(call, options.life, members())?;
    call.reply.integer(i64::from(changed > 0));
    Ok(())
}

/// Adds members and returns how many are new or have a changed TTL.
fn add<'a>(
    call: &mut Call<'a>,
    life: Option<Life>,
    members: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
) -> Result<usize, Fault> {
    let (key, limits) = (call.args.at(1), call.thresholds);
    let set = call.dbs[call.db].set_or_create(key)?;
    let first = members.clone().next().unwrap_or_default();
    set.expect(first, members.len(), limits, call.rng);
    let had_times = set.nearest_time().is_some();
    let mut changed = 0;
    for member in members.clone() {
        let is_new = set.add(member, limits, call.rng);
        let old = set.time(member).flatten();
        let new = match life {
            Some(Life::Keep) => old,
            Some(Life::Until(at)) => Some(at),
            Some(Life::Persist) | None => None,
        };
        if old != new {
            set.set_time(member, new, limits, call.rng);
        }
        changed += usize::from(is_new || old != new);
    }
    if changed == 0 {
        return Ok(0);
    }
    call.dbs[call.db].note_times(key);
    call.changes
        .modified_by(changed, call.db, key, Class::SET, "sadd");
    let (mut time, mut number) = (itoa::Buffer::new(), itoa::Buffer::new());
    let number = number.format(members.len()).as_bytes();
    // Omit the conditions, which were already checked. Prefer SADD, which servers without member TTLs also understand.
    let mut command: Vec<&[u8]> = match life {
        Some(Life::Until(at)) => {
            call.changes.notify(call.db, key, Class::SET, "sexpire");
            let time = time.format(at).as_bytes();
            vec![b"SADDEX", key, b"PXAT", time, b"MEMBERS", number]
        }
        None if had_times => vec![b"SADDEX", key, b"MEMBERS", number],
        _ => vec![b"SADD", key],
    };
    for member in members {
        command.push(member);
    }
    call.changes.journal(&command);
    Ok(changed)
}
