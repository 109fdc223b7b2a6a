//! The CLIENT command, which inspects and controls connections.

mod entries;
mod filter;
mod kill;
mod list;
mod member;
mod tracking;

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;
use almandine_resources::moment::steady_ms;

pub(super) use self::entries::CLIENT;
pub(super) use self::kill::disconnect;
pub(crate) use self::kill::unregister;
pub(crate) use self::list::describe;
use super::{CommandResult, NodeCall};
use crate::clients::pause::{PauseScope, Purpose};
use crate::clients::session::ReplyMode;
use crate::registries::Waiter;

pub(in crate::commands) fn id(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.integer(call.session.id() as i64);
    Ok(())
}

pub(in crate::commands) fn getname(call: &mut NodeCall<'_>) -> CommandResult {
    match call.session.client.profile().name.as_slice() {
        [] => call.reply.null(),
        name => call.reply.bulk(name),
    }
    Ok(())
}

pub(in crate::commands) fn setname(call: &mut NodeCall<'_>) -> CommandResult {
    rename(call, call.args.at(2))?;
    call.reply.ok();
    Ok(())
}

/// Sets the client name, for CLIENT SETNAME and HELLO SETNAME.
pub(in crate::commands) fn rename(call: &NodeCall<'_>, name: &[u8]) -> Result<(), CommandError> {
    check_name(name)?;
    call.session.client.profile().name = name.to_vec();
    Ok(())
}

/// Validates a client name.
pub(in crate::commands) fn check_name(name: &[u8]) -> Result<(), CommandError> {
    if is_plain(name) {
        return Ok(());
    }
    Err(CommandError::new(
        "ERR Client names cannot contain spaces, newlines or special characters.",
    ))
}

pub(in crate::commands) fn setinfo(call: &mut NodeCall<'_>) -> CommandResult {
    let (option, value) = (call.args.at(2), call.args.at(3));
    let is_name = call.args.is(2, "lib-name");
    if !is_name && !call.args.is(2, "lib-ver") {
        return Err(CommandError::quoting(
            "ERR Unrecognized option '",
            option,
            "'",
        ));
    }
    if !is_plain(value) {
        return Err(CommandError::quoting(
            "ERR ",
            option,
            " cannot contain spaces, newlines or special characters.",
        ));
    }
    let mut profile = call.session.client.profile();
    *if is_name {
        &mut profile.lib_name
    } else {
        &mut profile.lib_ver
    } = value.to_vec();
    call.reply.ok();
    Ok(())
}

pub(in crate::commands) fn pause(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() > 4 {
        return Err(wrong_subcommand_syntax(call.args));
    }
    let scope = match call.args.get(3) {
        None => PauseScope::All,
        Some(_) if call.args.is(3, "write") => PauseScope::Writers,
        Some(_) if call.args.is(3, "all") => PauseScope::All,
        Some(_) => {
            return Err(CommandError::new(
                "ERR CLIENT PAUSE mode must be WRITE or ALL",
            ));
        }
    };
    let invalid = CommandError::new("ERR timeout is not an integer or out of range");
    let millis = call.args.integer(2).map_err(|_| invalid.clone())?;
    if millis < 0 {
        return Err(CommandError::new("ERR timeout is negative"));
    }
    if call.now_ms.checked_add(millis).is_none() {
        return Err(CommandError::new("ERR timeout is out of range"));
    }
    let (pause, now_ms) = (call.services.pause(), steady_ms());
    pause.start(Purpose::Client, now_ms + millis, scope, now_ms);
    call.reply.ok();
    Ok(())
}

pub(in crate::commands) fn unpause(call: &mut NodeCall<'_>) -> CommandResult {
    call.services.pause().end(Purpose::Client);
    call.reply.ok();
    Ok(())
}

pub(in crate::commands) fn reply(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.is(2, "on") {
        call.session.replies = ReplyMode::On;
        call.reply.ok();
    } else if call.args.is(2, "off") {
        call.session.replies = ReplyMode::Off;
    } else if call.args.is(2, "skip") {
        if call.session.replies != ReplyMode::Off {
            call.session.replies = ReplyMode::SkipNext;
        }
    } else {
        return Err(CommandError::SYNTAX);
    }
    Ok(())
}

pub(in crate::commands) fn no_evict(call: &mut NodeCall<'_>) -> CommandResult {
    call.session.no_evict = on_or_off(call.args)?;
    call.session.client.profile().no_evict = call.session.no_evict;
    call.reply.ok();
    Ok(())
}

pub(in crate::commands) fn no_touch(call: &mut NodeCall<'_>) -> CommandResult {
    call.session.no_touch = on_or_off(call.args)?;
    call.session.client.profile().no_touch = call.session.no_touch;
    call.dbs.set_updates_lru_lfu(!call.session.no_touch);
    call.reply.ok();
    Ok(())
}

/// Accepts only OFF. Valkey's import mode, which suspends expiry and eviction during a bulk load, is not implemented.
pub(in crate::commands) fn import_source(call: &mut NodeCall<'_>) -> CommandResult {
    if !call.args.is(2, "off") {
        return Err(CommandError::new("ERR Server is not in import mode"));
    }
    call.reply.ok();
    Ok(())
}

/// Records the capabilities that a client announces. Unknown ones are ignored.
pub(in crate::commands) fn capa(call: &mut NodeCall<'_>) -> CommandResult {
    call.session.follows_redirects |= call
        .args
        .from(2)
        .any(|word| word.eq_ignore_ascii_case(b"redirect"));
    call.session.client.profile().follows_redirects = call.session.follows_redirects;
    call.reply.ok();
    Ok(())
}

pub(in crate::commands) fn unblock(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() > 4 {
        return Err(wrong_subcommand_syntax(call.args));
    }
    let with_error = match call.args.get(3) {
        None => false,
        Some(_) if call.args.is(3, "timeout") => false,
        Some(_) if call.args.is(3, "error") => true,
        Some(_) => {
            return Err(CommandError::new(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
    };
    let id = call.args.integer(2)?;
    let waiter = u64::try_from(id)
        .ok()
        .filter(|id| {
            call.registries
                .blocked
                .get(*id)
                .is_some_and(Waiter::is_cancellable)
        })
        .and_then(|id| call.registries.blocked.remove(id));
    call.reply.integer(i64::from(waiter.is_some()));
    if let Some(waiter) = waiter {
        waiter.stop_waiting(call.dbs);
        let mut reply_bytes = Vec::new();
        let mut reply = Reply::new(&mut reply_bytes, waiter.session.version);
        let failed = if with_error {
            reply.error(b"UNBLOCKED client unblocked via CLIENT UNBLOCK");
            Some("UNBLOCKED")
        } else {
            match waiter.command.wait.acknowledgements() {
                None => reply.null_array(),
                Some(acks) => acks.write_reply(call.services, &mut reply),
            }
            None
        };
        waiter.record_stats(call.stats, reply_bytes.len(), failed, call.now_ms);
        let client = &waiter.session.client;
        // `false`: this reply reveals no data, so it need not wait for writes to become durable.
        call.registries.outgoing.unblock(client, reply_bytes, false);
    }
    Ok(())
}

fn on_or_off(args: Args<'_>) -> Result<bool, CommandError> {
    if args.is(2, "on") {
        Ok(true)
    } else if args.is(2, "off") {
        Ok(false)
    } else {
        Err(CommandError::SYNTAX)
    }
}

/// Returns whether `text` is printable ASCII without spaces.
fn is_plain(text: &[u8]) -> bool {
    text.iter().all(|byte| byte.is_ascii_graphic())
}
