//! Commands that set, read and remove key TTLs.

use almandine_catalog::events::Class;
use almandine_catalog::{Args, CommandError};
use almandine_datatypes::expiry::ExpiryUnit;

use crate::commands::{Call, CommandResult};

/// NX, XX, GT, LT.
#[derive(Debug, Clone, Copy, Default)]
struct Conditions {
    if_no_ttl: bool,
    if_has_ttl: bool,
    if_later: bool,
    if_earlier: bool,
}

pub(super) fn expire(call: &mut Call<'_>) -> CommandResult {
    set(call, ExpiryUnit::Seconds)
}

pub(super) fn pexpire(call: &mut Call<'_>) -> CommandResult {
    set(call, ExpiryUnit::Millis)
}

pub(super) fn expireat(call: &mut Call<'_>) -> CommandResult {
    set(call, ExpiryUnit::UnixSeconds)
}

pub(super) fn pexpireat(call: &mut Call<'_>) -> CommandResult {
    set(call, ExpiryUnit::UnixMillis)
}

fn set(call: &mut Call<'_>, unit: ExpiryUnit) -> CommandResult {
    let key = call.args.at(1);
    let conditions = Conditions::parse(call.args)?;
    let time = call.args.integer(2)?;
    let at = unit
        .unix_ms(time, call.now_ms)
        .ok_or_else(|| CommandError::invalid_expire(call.command.name))?;
    let db = &mut *call.keys;
    let applies = db
        .expire_at_for_write(key)
        .is_some_and(|old| conditions.allow(old, at));
    call.reply.integer(i64::from(applies));
    if !applies {
        return Ok(());
    }
    if at <= call.now_ms {
        db.delete(key);
        call.changes.modified(call.db, key, Class::GENERIC, "del");
        call.changes.journal(&[b"DEL", key]);
    } else {
        db.set_expire_at(key, Some(at));
        call.changes
            .modified(call.db, key, Class::GENERIC, "expire");
        call.changes
            .journal(&[b"PEXPIREAT", key, itoa::Buffer::new().format(at).as_bytes()]);
    }
    Ok(())
}

impl Conditions {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let mut conditions = Conditions::default();
        for i in 3..args.len() {
            let flag = if args.is(i, "nx") {
                &mut conditions.if_no_ttl
            } else if args.is(i, "xx") {
                &mut conditions.if_has_ttl
            } else if args.is(i, "gt") {
                &mut conditions.if_later
            } else if args.is(i, "lt") {
                &mut conditions.if_earlier
            } else {
                return Err(CommandError::quoting(
                    "ERR Unsupported option ",
                    args.at(i),
                    "",
                ));
            };
            *flag = true;
        }
        if conditions.if_no_ttl
            && (conditions.if_has_ttl || conditions.if_later || conditions.if_earlier)
        {
            return Err(CommandError::new(
                "ERR NX and XX, GT or LT options at the same time are not compatible",
            ));
        }
        if conditions.if_later && conditions.if_earlier {
            return Err(CommandError::new(
                "ERR GT and LT options at the same time are not compatible",
            ));
        }
        Ok(conditions)
    }

    /// Returns whether the expiry may change from `old` to `new`. A missing TTL counts as infinite.
    fn allow(self, old: Option<i64>, new: i64) -> bool {
        let forbidden = [
            self.if_no_ttl && old.is_some(),
            self.if_has_ttl && old.is_none(),
            self.if_later && old.is_none_or(|old| new <= old),
            self.if_earlier && old.is_some_and(|old| new >= old),
        ];
        !forbidden.contains(&true)
    }
}

pub(super) fn persist(call: &mut Call<'_>) -> CommandResult {
    let key = call.args.at(1);
    let db = &mut *call.keys;
    let had_expiry = db.expire_at_for_write(key).flatten().is_some();
    if had_expiry {
        db.set_expire_at(key, None);
        call.changes
            .modified(call.db, key, Class::GENERIC, "persist");
    }
    call.reply.integer(i64::from(had_expiry));
    Ok(())
}

pub(super) fn ttl(call: &mut Call<'_>) -> CommandResult {
    let now_ms = call.now_ms;
    reply_expiry(call, |at| (at - now_ms + 500) / 1000)
}

pub(super) fn pttl(call: &mut Call<'_>) -> CommandResult {
    let now_ms = call.now_ms;
    reply_expiry(call, |at| at - now_ms)
}

pub(super) fn expiretime(call: &mut Call<'_>) -> CommandResult {
    reply_expiry(call, |at| (at.saturating_add(500)) / 1000)
}

pub(super) fn pexpiretime(call: &mut Call<'_>) -> CommandResult {
    reply_expiry(call, |at| at)
}

/// Replies with the converted expiry time, -2 if the key is missing, or -1 if it has no TTL.
fn reply_expiry(call: &mut Call<'_>, convert: impl Fn(i64) -> i64) -> CommandResult {
    let time = match call.keys.expire_at(call.args.at(1)) {
        None => -2,
        Some(None) => -1,
        Some(Some(at)) => convert(at),
    };
    call.reply.integer(time);
    Ok(())
}
