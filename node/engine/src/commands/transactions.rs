//! Transactions: MULTI, EXEC, DISCARD, WATCH and UNWATCH.

use almandine_catalog::{
    Acl, CommandError, Flags, Group, KeyFlags, KeySpec, Traits, ValueUse, conditions,
};

use super::{Command, CommandResult, NodeCall, Run, SESSION_FLAGS};
use crate::clients::session::Transaction;
use crate::registries::watch::KeyState;
use crate::scripting::Compound;

fn multi(call: &mut NodeCall<'_>) -> CommandResult {
    if call.session.transaction.is_some() {
        return Err(CommandError::new("ERR MULTI calls can not be nested"));
    }
    call.session.transaction = Some(Transaction::default());
    call.reply.ok();
    Ok(())
}

fn discard(call: &mut NodeCall<'_>) -> CommandResult {
    if call.session.transaction.take().is_none() {
        return Err(CommandError::new("ERR DISCARD without MULTI"));
    }
    unwatch_all(call);
    call.reply.ok();
    Ok(())
}

/// Hands the queued commands to the command thread, which runs them atomically and propagates their writes as one
/// transaction.
fn exec(call: &mut NodeCall<'_>) -> CommandResult {
    let is_valid = conditions::are_valid(call.args);
    if is_valid && call.session.transaction.is_none() {
        return Err(CommandError::new("ERR EXEC without MULTI"));
    }
    // Admitting this command may have evicted a watched key.
    call.signal_touched_keys();
    let has_expired = call
        .registries
        .watches
        .has_expired(call.session.id(), call.dbs, call.now_ms);
    let is_dirty = unwatch_all(call) || has_expired;
    let transaction = call.session.transaction.take();
    let transaction = transaction.filter(|_| is_valid).ok_or(CommandError::new(
        "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command",
    ))?;
    if transaction.aborted {
        return Err(CommandError::new(
            "EXECABORT Transaction discarded because of previous errors.",
        ));
    }
    if is_dirty || !conditions_hold(call)? {
        call.reply.null_array();
        return Ok(());
    }
    *call.compound = Some(Compound::Transaction(transaction.queued));
    Ok(())
}

/// Returns whether all of EXEC's conditions hold (Valkey 9.2): `IFEQ key value`, `IFNE key value`, `NX key` and `XX
/// key`.
fn conditions_hold(call: &mut NodeCall<'_>) -> Result<bool, CommandError> {
    const NOT_STRING: CommandError = CommandError::new(
        "EXECABORT Transaction discarded because of: a condition compares a key that is not a string",
    );
    let (args, mut i, mut hold) = (call.args, 1, true);
    while let Some((key, width)) = conditions::parse_at(args, i) {
        let db = &mut call.dbs[call.db];
        // `width` counts the arguments of the condition: 2 for NX and XX, 3 for IFEQ and IFNE.
        hold &= if width == 2 {
            db.contains(key) == args.is(i, "xx")
        } else {
            let value = db.string(key).map_err(|_| NOT_STRING)?;
            let mut digits = itoa::Buffer::new();
            let is_equal = value.is_some_and(|value| value.bytes(&mut digits) == args.at(i + 2));
            is_equal == args.is(i, "ifeq")
        };
        i += width;
    }
    Ok(hold)
}

fn watch(call: &mut NodeCall<'_>) -> CommandResult {
    if call.session.transaction.is_some() {
        return Err(CommandError::new("ERR WATCH inside MULTI is not allowed"));
    }
    // Keys that were evicted or expired while this command was admitted must not invalidate the new watches.
    call.signal_touched_keys();
    for key in call.args.from(1) {
        let state = KeyState::of(&call.dbs[call.db], key, call.now_ms);
        let watches = &mut call.registries.watches;
        let (count, memory) = watches.watch(call.session.id(), call.db, key, state);
        call.session.set_watched(count, memory);
    }
    // Modified keys are recorded only while this flag is set. It is computed once per batch of pipelined requests, so
    // set it now for the rest of the current batch.
    call.changes.watched = true;
    call.reply.ok();
    Ok(())
}

fn unwatch(call: &mut NodeCall<'_>) -> CommandResult {
    unwatch_all(call);
    call.reply.ok();
    Ok(())
}

/// Removes all of the client's watches. Returns whether a watched key was modified.
pub(super) fn unwatch_all(call: &mut NodeCall<'_>) -> bool {
    if call.session.watched == 0 {
        return false;
    }
    call.session.set_watched(0, 0);
    call.registries.watches.unwatch(call.session.id())
}

const FAMILY: Command = Command {
    acl: Acl::TRANSACTION,
    group: Group::Transactions,
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[
    Command {
        name: "discard",
        arity: 1,
        flags: SESSION_FLAGS,
        since: "2.0.0",
        summary: "Cancels a transaction and discards its queued commands.",
        complexity: "O(N) where N is the number of queued commands",
        traits: Traits::NEVER_QUEUED.union(Traits::ENDS_TRANSACTION),
        run: Run::Node(discard),
        ..FAMILY
    },
    Command {
        name: "exec",
        arity: -1,
        flags: Flags::LOADING
            .union(Flags::NOSCRIPT)
            .union(Flags::SKIP_SLOWLOG)
            .union(Flags::STALE),
        since: "1.2.0",
        summary: "Runs the queued commands of a transaction atomically.",
        complexity: "Depends on the commands.",
        args: "[condition=<ifeq=(IFEQ ifeq-key ifeq-value)|ifne=(IFNE ifne-key ifne-value)|NX nx-key|XX xx-key>...]",
        traits: Traits::NEVER_QUEUED
            .union(Traits::ENDS_TRANSACTION)
            .union(Traits::RUNS_TRANSACTION),
        run: Run::Node(exec),
        ..FAMILY
    },
    Command {
        name: "multi",
        arity: 1,
        flags: SESSION_FLAGS,
        since: "1.2.0",
        summary: "Starts a transaction; later commands are queued until EXEC.",
        complexity: "O(1)",
        traits: Traits::NEVER_QUEUED.union(Traits::BEGINS_TRANSACTION),
        run: Run::Node(multi),
        ..FAMILY
    },
    Command {
        name: "unwatch",
        arity: 1,
        flags: SESSION_FLAGS,
        since: "2.2.0",
        summary: "Stops watching all keys.",
        complexity: "O(1)",
        run: Run::Node(unwatch),
        ..FAMILY
    },
    Command {
        name: "watch",
        arity: -2,
        flags: SESSION_FLAGS,
        keys: &[KeySpec::keys(1, -1, KeyFlags::RO)],
        since: "2.2.0",
        summary: "Watches keys so that the next transaction aborts if any of them changes.",
        complexity: "O(1) for each key",
        args: "key:key...",
        traits: Traits::NEVER_QUEUED,
        value_use: ValueUse::Ignores,
        run: Run::Node(watch),
        ..FAMILY
    },
];
