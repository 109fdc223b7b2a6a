//! Garnet's commands for optimistic concurrency on strings. A string without an ETag counts as 0.

use almandine_catalog::events::Class;
use almandine_catalog::{Acl, Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_storage::{Kind, Tagged, Ttl, Value, ValueRef, WrongType};

use super::set::remove;
use crate::expiry::{self, ExpiryUnit};
use crate::{Call, Command, CommandResult, Run};

const INVALID: CommandError =
    CommandError::new("ERR ETAG must be a numerical value greater than or equal to 0");
const OVERFLOW: CommandError = CommandError::new("ERR ETAG would overflow");

const READ: Command = Command {
    flags: Flags::FAST.union(Flags::READONLY),
    acl: Acl::STRING,
    keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
    group: Group::String,
    since: "1.0.0",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

const WRITE: Command = Command {
    arity: -4,
    flags: Flags::DENYOOM.union(Flags::WRITE),
    keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
    args: "key:key value etag:integer [expiration=<EX seconds:integer|PX milliseconds:integer>] [NOGET]",
    ..READ
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "delifgreater",
        arity: 3,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        summary: "Deletes a string if the given ETag is greater than the string's.",
        args: "key:key etag:integer",
        run: Run::Keyspace(delifgreater),
        ..READ
    },
    Command {
        name: "getifnotmatch",
        arity: 3,
        summary: "Returns a string's ETag, and its value unless the ETag is the given one.",
        args: "key:key etag:integer",
        run: Run::Keyspace(|call| get(call, Some(call.args.integer(2).map_err(|_| INVALID)?))),
        ..READ
    },
    Command {
        name: "getwithetag",
        arity: 2,
        summary: "Returns a string's ETag and value.",
        args: "key:key",
        run: Run::Keyspace(|call| get(call, None)),
        ..READ
    },
    Command {
        name: "setifgreater",
        summary: "Sets a string and its ETag if the given ETag is greater than the string's.",
        run: Run::Keyspace(|call| set_if(call, i64::gt, Ok)),
        ..WRITE
    },
    Command {
        name: "setifmatch",
        summary: "Sets a string and advances its ETag if that is the given one.",
        run: Run::Keyspace(|call| set_if(call, i64::eq, successor)),
        ..WRITE
    },
    Command {
        name: "setwithetag",
        arity: -3,
        summary: "Sets a string and advances its ETag.",
        args: "key:key value [expiration=<EX seconds:integer|PX milliseconds:integer|PXAT unix-time-milliseconds:unix-time>] [MINETAG etag:integer]",
        run: Run::Keyspace(setwithetag),
        ..WRITE
    },
];

fn parse_etag(args: Args<'_>, i: usize) -> Result<i64, CommandError> {
    args.integer(i)
        .ok()
        .filter(|etag| *etag >= 0)
        .ok_or(INVALID)
}

fn successor(etag: i64) -> Result<i64, CommandError> {
    etag.checked_add(1).ok_or(OVERFLOW)
}

/// Returns `None` for a missing key.
fn etag_of(value: Option<ValueRef<'_>>) -> Result<Option<i64>, WrongType> {
    match value {
        None => Ok(None),
        Some(ValueRef::String(_)) => Ok(Some(0)),
        Some(ValueRef::Tagged(it)) => Ok(Some(it.etag())),
        Some(_) => Err(WrongType),
    }
}

/// Returns the ETag that a write is compared with. A value of another type counts as missing.
fn current_etag(call: &mut Call<'_>) -> Option<i64> {
    etag_of(call.keys.peek(call.args.at(1))).unwrap_or(None)
}

#[derive(Default)]
struct Options {
    ttl: Option<Ttl>,
    omits_value: bool,
    min_etag: Option<i64>,
}

impl Options {
    fn parse(call: &Call<'_>, mut i: usize) -> Result<Options, CommandError> {
        let (args, name, mut options) = (call.args, call.command.name, Options::default());
        let is_conditional = name != "setwithetag";
        while i < args.len() {
            if args.is(i, "noget") && is_conditional && !options.omits_value {
                options.omits_value = true;
                i += 1;
                continue;
            }
            match ExpiryUnit::parse(args, i) {
                _ if i + 1 == args.len() => return Err(CommandError::SYNTAX),
                Some(unit) if options.ttl.is_none() => {
                    options.ttl = Some(Ttl::At(expiry::parse_positive(
                        args,
                        i + 1,
                        unit,
                        call.now_ms,
                        name,
                    )?));
                }
                None if args.is(i, "minetag") && !is_conditional && options.min_etag.is_none() => {
                    options.min_etag = Some(parse_etag(args, i + 1)?);
                }
                _ => return Err(CommandError::SYNTAX),
            }
            i += 2;
        }
        Ok(options)
    }
}

/// Replies with the ETag, and with the value unless the client has that version.
fn get(call: &mut Call<'_>, known: Option<i64>) -> CommandResult {
    match etag_of(call.keys.elements(call.args.at(1), []).get())? {
        None => call.reply.null(),
        Some(etag) => reply_pair(call, etag, known != Some(etag)),
    }
    Ok(())
}

fn reply_pair(call: &mut Call<'_>, etag: i64, has_value: bool) {
    call.reply.array(2);
    call.reply.integer(etag);
    let value = has_value.then(|| call.keys.view(call.args.at(1))?.as_string());
    match value.flatten() {
        None => call.reply.null(),
        Some(text) if text.len() >= super::SHARE_THRESHOLD => super::get_long(call),
        Some(text) => call.reply.bulk(text.bytes(&mut itoa::Buffer::new())),
    }
}

fn setwithetag(call: &mut Call<'_>) -> CommandResult {
    let options = Options::parse(call, 3)?;
    let next = current_etag(call).map(successor).transpose()?;
    let etag = next.max(options.min_etag).unwrap_or(1);
    store(call, etag, options.ttl.unwrap_or(Ttl::Clear));
    call.reply.integer(etag);
    Ok(())
}

/// Writes if the key is missing or `allows(given, current)`. `new_etag` takes the given ETag.
fn set_if(
    call: &mut Call<'_>,
    allows: fn(&i64, &i64) -> bool,
    new_etag: fn(i64) -> Result<i64, CommandError>,
) -> CommandResult {
    let (given, options) = (parse_etag(call.args, 3)?, Options::parse(call, 4)?);
    match current_etag(call) {
        Some(current) if !allows(&given, &current) => {
            reply_pair(call, current, !options.omits_value)
        }
        _ => {
            let etag = new_etag(given)?;
            store(call, etag, options.ttl.unwrap_or(Ttl::Keep));
            reply_pair(call, etag, false);
        }
    }
    Ok(())
}

/// Propagates an unconditional write, so that a restore into other data does not skip it.
fn store(call: &mut Call<'_>, etag: i64, ttl: Ttl) {
    let (key, value) = (call.args.at(1), call.args.at(2));
    let has_other_type = etag_of(call.keys.peek(key)).is_err();
    let expire_at = match ttl {
        Ttl::At(at) if at <= call.now_ms => {
            remove(call, key);
            return;
        }
        Ttl::At(at) => Some(at),
        Ttl::Keep if !has_other_type => call.keys.expire_at(key).flatten(),
        Ttl::Keep | Ttl::Clear => None,
    };
    call.changes
        .before_overwrite(call.keys, call.db, key, Kind::String);
    if has_other_type {
        // The key is removed here and in the journal, so that all copies lose its BLESS mark.
        call.keys.delete(key);
        call.changes.journal(&[b"UNLINK", key]);
    }
    call.keys.insert(
        key,
        Value::Tagged(Tagged::new(etag, value.to_vec())),
        expire_at,
    );
    call.changes.modified(call.db, key, Class::STRING, "set");
    if matches!(ttl, Ttl::At(_)) {
        call.changes.notify(call.db, key, Class::GENERIC, "expire");
    }
    let [etag_digits, time_digits] = &mut [itoa::Buffer::new(); 2];
    let etag = etag_digits.format(etag).as_bytes();
    match expire_at.map(|at| time_digits.format(at).as_bytes()) {
        Some(at) => {
            call.changes
                .journal(&[b"SETWITHETAG", key, value, b"MINETAG", etag, b"PXAT", at])
        }
        None => call
            .changes
            .journal(&[b"SETWITHETAG", key, value, b"MINETAG", etag]),
    }
}

fn delifgreater(call: &mut Call<'_>) -> CommandResult {
    let (key, given) = (call.args.at(1), parse_etag(call.args, 2)?);
    let is_deleted = current_etag(call).is_some_and(|etag| given > etag) && remove(call, key);
    call.reply.integer(is_deleted.into());
    Ok(())
}
