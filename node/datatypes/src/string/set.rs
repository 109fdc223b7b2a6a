//! SET and its variants.

use almandine_catalog::events::Class;
use almandine_catalog::{Args, CommandError};
use almandine_storage::{Kind, StrRef, Ttl};

use super::SHARE_THRESHOLD;
use super::condition::Comparison;
use crate::expiry::{self, ExpiryUnit};
use crate::{Call, CommandResult};

/// The condition under which SET writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition<'a> {
    Always,
    IfMissing,
    IfPresent,
    If(Comparison<'a>),
}

impl Condition<'_> {
    /// Returns whether `comparison` is compatible with the condition parsed so far.
    fn admits(self, comparison: Comparison<'_>) -> bool {
        match self {
            Condition::Always => true,
            Condition::If(other) => other.is_same_kind(comparison),
            Condition::IfMissing | Condition::IfPresent => false,
        }
    }
}

/// The options of SET and MSETEX.
#[derive(Debug)]
pub(super) struct Options<'a> {
    pub(super) condition: Condition<'a>,
    pub(super) get: bool,
    pub(super) ttl: Ttl,
}

impl<'a> Options<'a> {
    /// Parses the options starting at argument `i`. `command` is used in errors. Only SET accepts GET and value
    /// comparisons.
    pub(super) fn parse(
        args: Args<'a>,
        mut i: usize,
        now_ms: i64,
        command: &str,
    ) -> Result<Self, CommandError> {
        let is_set = command == "set";
        let (mut condition, mut get, mut keep, mut time) = (Condition::Always, false, false, None);
        while i < args.len() {
            // An option may be repeated; only different options conflict.
            let is_free = |wanted| condition == Condition::Always || condition == wanted;
            if args.is(i, "nx") && is_free(Condition::IfMissing) {
                condition = Condition::IfMissing;
            } else if args.is(i, "xx") && is_free(Condition::IfPresent) {
                condition = Condition::IfPresent;
            } else if args.is(i, "get") && is_set {
                get = true;
            } else if args.is(i, "keepttl") && time.is_none() {
                keep = true;
            } else if let Some(unit) = ExpiryUnit::parse(args, i)
                && !keep
                && time.is_none_or(|(other, _)| other == unit)
                && i + 1 < args.len()
            {
                time = Some((unit, i + 1));
                i += 1;
            } else if is_set
                && let Some(comparison) = Comparison::parse(args, i)
                && condition.admits(comparison)
            {
                condition = Condition::If(comparison);
                i += 1;
            } else {
                return Err(CommandError::SYNTAX);
            }
            i += 1;
        }
        let ttl = match time {
            Some((unit, at)) => Ttl::At(expiry::parse_positive(args, at, unit, now_ms, command)?),
            None if keep => Ttl::Keep,
            None => Ttl::Clear,
        };
        Ok(Options {
            condition,
            get,
            ttl,
        })
    }
}

/// SET key value, the common case, has no options to parse.
pub(super) fn set(call: &mut Call<'_>) -> CommandResult {
    if call.args.len() == 3 {
        store(call, call.args.at(1), call.args.at(2), Ttl::Clear);
        call.reply.ok();
        return Ok(());
    }
    let options = Options::parse(call.args, 3, call.now_ms, "set")?;
    let (key, value) = (call.args.at(1), call.args.at(2));
    let db = &mut *call.keys;
    let is_allowed = match options.condition {
        Condition::Always => true,
        // `touch` updates the key's access time and returns whether it exists.
        Condition::IfMissing => !db.touch(key),
        Condition::IfPresent => db.contains(key),
        Condition::If(comparison) => comparison.holds(db.string(key)?)?,
    };
    if options.get {
        match db.string(key)? {
            None => call.reply.null(),
            Some(StrRef::Int(n)) => call.reply.bulk_integer(n),
            Some(StrRef::Bytes(bytes)) => call.reply.bulk(bytes),
        }
    }
    if is_allowed {
        store(call, key, value, options.ttl);
        // Propagate without the condition, which Redis before 8.4 rejects. With an expiry, `store` has already done so.
        let is_journalled = matches!(options.ttl, Ttl::At(_));
        if matches!(options.condition, Condition::If(_)) && !is_journalled {
            journal(call, key, value, options.ttl);
        }
    }
    match (options.get, is_allowed) {
        (true, _) => {}
        (false, true) => call.reply.ok(),
        (false, false) => call.reply.null(),
    }
    Ok(())
}

/// Stores a string and records the change. An expiry is propagated as an absolute time; if it has passed, the key is
/// deleted instead.
pub(super) fn store(call: &mut Call<'_>, key: &[u8], value: &[u8], ttl: Ttl) {
    if matches!(ttl, Ttl::At(at) if at <= call.now_ms) {
        remove(call, key);
        return;
    }
    call.changes
        .before_overwrite(call.keys, call.db, key, Kind::String);
    let db = &mut *call.keys;
    // Store a large value without copying it, by sharing the buffer that the request was read into.
    match call.large_request {
        Some(request_buffer) if value.len() >= SHARE_THRESHOLD => match request_buffer.share(value)
        {
            Some(value) => db.set_shared(key, value, ttl),
            None => db.set_string(key, value, ttl),
        },
        _ => db.set_string(key, value, ttl),
    }
    call.changes.modified(call.db, key, Class::STRING, "set");
    if matches!(ttl, Ttl::At(_)) {
        call.changes.notify(call.db, key, Class::GENERIC, "expire");
        journal(call, key, value, ttl);
    }
}

/// Deletes a key, recording and propagating the change. Returns whether the key existed.
pub(super) fn remove(call: &mut Call<'_>, key: &[u8]) -> bool {
    let existed = call.keys.delete(key);
    if existed {
        call.changes.modified(call.db, key, Class::GENERIC, "del");
        call.changes.journal(&[b"DEL", key]);
    }
    existed
}

/// Propagates the write as a plain SET, which older servers also understand.
pub(super) fn journal(call: &mut Call<'_>, key: &[u8], value: &[u8], ttl: Ttl) {
    match ttl {
        Ttl::At(at) => call.changes.journal(&[
            b"SET",
            key,
            value,
            b"PXAT",
            itoa::Buffer::new().format(at).as_bytes(),
        ]),
        Ttl::Keep => call.changes.journal(&[b"SET", key, value, b"KEEPTTL"]),
        Ttl::Clear => call.changes.journal(&[b"SET", key, value]),
    }
}

pub(super) fn setnx(call: &mut Call<'_>) -> CommandResult {
    let (key, value) = (call.args.at(1), call.args.at(2));
    let is_missing = !call.keys.touch(key);
    if is_missing {
        store(call, key, value, Ttl::Clear);
    }
    call.reply.integer(i64::from(is_missing));
    Ok(())
}

pub(super) fn setex(call: &mut Call<'_>) -> CommandResult {
    set_with_ttl(call, ExpiryUnit::Seconds)
}

pub(super) fn psetex(call: &mut Call<'_>) -> CommandResult {
    set_with_ttl(call, ExpiryUnit::Millis)
}

fn set_with_ttl(call: &mut Call<'_>, unit: ExpiryUnit) -> CommandResult {
    let at = expiry::parse_positive(call.args, 2, unit, call.now_ms, call.command.name)?;
    store(call, call.args.at(1), call.args.at(3), Ttl::At(at));
    call.reply.ok();
    Ok(())
}

pub(super) fn getset(call: &mut Call<'_>) -> CommandResult {
    let (key, value) = (call.args.at(1), call.args.at(2));
    super::get(call)?;
    store(call, key, value, Ttl::Clear);
    call.changes.journal(&[b"SET", key, value]);
    Ok(())
}

pub(super) fn getdel(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    super::get(call)?;
    remove(call, key);
    Ok(())
}

pub(super) fn getex(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(1));
    let change = TtlChange::parse(args)?;
    super::get(call)?;
    let db = &mut *call.keys;
    let Some(old) = db.expire_at(key) else {
        return Ok(());
    };
    let at = match change {
        TtlChange::Keep => return Ok(()),
        TtlChange::Persist if old.is_none() => return Ok(()),
        TtlChange::Persist => {
            db.set_expire_at(key, None);
            call.changes
                .modified(call.db, key, Class::GENERIC, "persist");
            call.changes.journal(&[b"PERSIST", key]);
            return Ok(());
        }
        TtlChange::Time(unit, i) => expiry::parse_positive(args, i, unit, call.now_ms, "getex")?,
    };
    if at <= call.now_ms {
        remove(call, key);
    } else {
        db.set_expire_at(key, Some(at));
        call.changes
            .modified(call.db, key, Class::GENERIC, "expire");
        call.changes
            .journal(&[b"PEXPIREAT", key, itoa::Buffer::new().format(at).as_bytes()]);
    }
    Ok(())
}

/// How GETEX changes the TTL.
#[derive(Debug, Clone, Copy)]
enum TtlChange {
    Keep,
    Persist,
    /// The expiry's unit and argument index. It is parsed only if the key exists.
    Time(ExpiryUnit, usize),
}

impl TtlChange {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let (mut change, mut i) = (TtlChange::Keep, 2);
        while i < args.len() {
            change = match (change, ExpiryUnit::parse(args, i)) {
                (TtlChange::Keep | TtlChange::Persist, None) if args.is(i, "persist") => {
                    TtlChange::Persist
                }
                (TtlChange::Keep, Some(unit)) if i + 1 < args.len() => TtlChange::Time(unit, i + 1),
                (TtlChange::Time(other, _), Some(unit)) if unit == other && i + 1 < args.len() => {
                    TtlChange::Time(unit, i + 1)
                }
                _ => return Err(CommandError::SYNTAX),
            };
            i += if matches!(change, TtlChange::Time(..)) {
                2
            } else {
                1
            };
        }
        Ok(change)
    }
}

pub(super) fn mset(call: &mut Call<'_>) -> CommandResult {
    check_pairs(call)?;
    set_pairs(call);
    call.reply.ok();
    Ok(())
}

pub(super) fn msetnx(call: &mut Call<'_>) -> CommandResult {
    check_pairs(call)?;
    let (args, db) = (call.args, &mut *call.keys);
    let is_free = args.from(1).step_by(2).all(|key| !db.touch(key));
    if is_free {
        set_pairs(call);
    }
    call.reply.integer(i64::from(is_free));
    Ok(())
}

fn check_pairs(call: &Call<'_>) -> Result<(), CommandError> {
    if call.args.len() % 2 == 1 {
        Ok(())
    } else {
        Err(call.command.wrong_arity())
    }
}

fn set_pairs(call: &mut Call<'_>) {
    // The keys start at argument 1, with a step of 2.
    call.for_keys(1, 2, |call, key, i| {
        call.changes
            .before_overwrite(call.keys, call.db, key, Kind::String);
        call.keys.set_string(key, call.args.at(i + 1), Ttl::Clear);
        call.changes.modified(call.db, key, Class::STRING, "set");
    });
}

/// Redis 8.4: an atomic MSET with SET's NX, XX and TTL options.
pub(super) fn msetex(call: &mut Call<'_>) -> CommandResult {
    let args = call.args;
    let count = args
        .integer(1)
        .ok()
        .filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let count = count.ok_or(CommandError::new("ERR invalid numkeys value"))? as usize;
    let options_at = count
        .checked_mul(2)
        .and_then(|words| words.checked_add(2))
        .filter(|at| *at <= args.len());
    let options_at = options_at.ok_or(CommandError::new("ERR wrong number of key-value pairs"))?;
    let options = Options::parse(args, options_at, call.now_ms, "msetex")?;
    let db = &mut *call.keys;
    let is_allowed = (2..options_at).step_by(2).all(|i| match options.condition {
        Condition::IfMissing => !db.touch(args.at(i)),
        Condition::IfPresent => db.contains(args.at(i)),
        _ => true,
    });
    for i in (2..options_at).step_by(2).filter(|_| is_allowed) {
        let (key, value) = (args.at(i), args.at(i + 1));
        call.changes
            .before_overwrite(call.keys, call.db, key, Kind::String);
        call.keys.set_string(key, value, options.ttl);
        if matches!(options.ttl, Ttl::At(_)) {
            call.changes.notify(call.db, key, Class::GENERIC, "expire");
        }
        call.changes.modified(call.db, key, Class::STRING, "set");
        journal(call, key, value, options.ttl);
    }
    call.reply.integer(i64::from(is_allowed));
    Ok(())
}

/// Whether SET has an option that needs the previous value.
pub(super) fn reads_value(args: Args<'_>) -> bool {
    let options = ["get", "ifeq", "ifne", "ifdeq", "ifdne"];
    (3..args.len()).any(|at| options.iter().any(|option| args.is(at, option)))
}
