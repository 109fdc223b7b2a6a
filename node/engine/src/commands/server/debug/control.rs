//! DEBUG subcommands that act on the node: sleep, crash, toggle debug flags and create test keys.

use std::alloc::Layout;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use almandine_acl::rewrite::rewrite_configuration;
use almandine_catalog::CommandError;
use almandine_catalog::params::kind::memory;
use almandine_catalog::params::rewrite::RewriteScope;
use almandine_protocol::number;
use almandine_storage::Ttl;
use tracing::{error, info, warn};

use crate::commands::{CommandResult, NodeCall, table};
use crate::node::replication_id;

/// Puts the command thread to sleep. As in Redis, a non-numeric duration counts as zero.
pub(super) fn sleep(call: &mut NodeCall<'_>) -> CommandResult {
    let seconds = number::parse_double(call.args.at(2)).unwrap_or(0.0);
    if let Ok(time) = Duration::try_from_secs_f64(seconds) {
        std::thread::sleep(time);
    }
    call.reply.ok();
    Ok(())
}

pub(super) fn set_active_expire(call: &mut NodeCall<'_>) -> CommandResult {
    set_flag(
        call,
        |call| &call.services.debug_flags().expiry_is_off,
        |on| !on,
    )
}

pub(super) fn pause_cron(call: &mut NodeCall<'_>) -> CommandResult {
    set_flag(
        call,
        |call| &call.services.debug_flags().cron_is_off,
        |on| on,
    )
}

/// Sets a debug flag from argument 2. As in Redis, a non-numeric value counts as 0. Each flag disables a feature;
/// `is_off` maps "the argument is nonzero" to the value of the flag.
fn set_flag<'a>(
    call: &mut NodeCall<'a>,
    flag: impl Fn(&NodeCall<'a>) -> &'a AtomicBool,
    is_off: impl Fn(bool) -> bool,
) -> CommandResult {
    let is_set = call.args.integer(2).is_ok_and(|n| n != 0);
    flag(call).store(is_off(is_set), Ordering::Relaxed);
    call.reply.ok();
    Ok(())
}

pub(super) fn delay_io_uring(call: &mut NodeCall<'_>) -> CommandResult {
    let delay = u64::try_from(call.args.integer(2)?).map_err(|_| CommandError::NOT_INTEGER)?;
    let flag = &call.services.debug_flags().io_uring_delay_ms;
    flag.store(delay, Ordering::Relaxed);
    call.reply.ok();
    Ok(())
}

pub(super) fn skip_tls_records(call: &mut NodeCall<'_>) -> CommandResult {
    let count = u64::try_from(call.args.integer(2)?).map_err(|_| CommandError::NOT_INTEGER)?;
    let flag = &call.services.debug_flags().tls_skipped_records;
    flag.store(count, Ordering::Relaxed);
    call.reply.ok();
    Ok(())
}

pub(super) fn dict_resizing(call: &mut NodeCall<'_>) -> CommandResult {
    no_op(call, "tables grow a bucket at a time")
}

pub(super) fn packed_threshold(call: &mut NodeCall<'_>) -> CommandResult {
    const LARGEST: u64 = (u32::MAX - (1 << 20)) as u64;
    let size = memory(call.args.at(2)).filter(|size| *size <= LARGEST);
    size.ok_or(CommandError::new(
        "ERR argument must be a memory value bigger than 1 and smaller than 4gb",
    ))?;
    no_op(call, "every node of a list is packed")
}

pub(super) fn reply_buffer(call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.is(2, "peak-reset-time") {
        if !call.args.is(3, "never") && !call.args.is(3, "reset") {
            call.args.integer(3)?;
        }
    } else if !call.args.is(2, "resizing") {
        return Err(CommandError::new(
            "ERR unknown subcommand or wrong number of arguments for 'REPLYBUFFER'. Try DEBUG HELP.",
        ));
    }
    no_op(call, "a connection keeps no buffer for replies")
}

fn no_op(call: &mut NodeCall<'_>, reason: &str) -> CommandResult {
    let name = String::from_utf8_lossy(call.args.at(1)).to_ascii_uppercase();
    info!("DEBUG {name} has no effect: {reason}");
    call.reply.ok();
    Ok(())
}

pub(super) fn rewrite_all(call: &mut NodeCall<'_>) -> CommandResult {
    let failed = |reason: &dyn std::fmt::Display| {
        CommandError::text(format!("ERR CONFIG-REWRITE-FORCE-ALL failed: {reason}"))
    };
    let path = call.services.process().config_file.as_ref();
    let path = path.ok_or_else(|| failed(&"The server is running without a config file"))?;
    let (params, acl) = (
        call.services.latest_params(),
        call.services.accounts().acl(),
    );
    rewrite_configuration(path, &params, table::index(), &acl, RewriteScope::All)
        .map_err(|error| failed(&error))?;
    call.reply.ok();
    Ok(())
}

pub(super) fn client_eviction(_: &mut NodeCall<'_>) -> CommandResult {
    Err(CommandError::new("ERR maxmemory-clients is disabled."))
}

pub(super) fn cluster_link(_: &mut NodeCall<'_>) -> CommandResult {
    Err(CommandError::new(
        "ERR Debug option only available for cluster mode enabled setup!",
    ))
}

pub(super) fn error(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.error(call.args.at(2));
    Ok(())
}

/// Logs at warning level, so that tests can find the marker regardless of verbosity.
pub(super) fn log(call: &mut NodeCall<'_>) -> CommandResult {
    warn!("DEBUG LOG: {}", String::from_utf8_lossy(call.args.at(2)));
    call.reply.ok();
    Ok(())
}

/// Propagates a command to the AOF and replicas without executing it.
pub(super) fn replicate(call: &mut NodeCall<'_>) -> CommandResult {
    let command: Vec<&[u8]> = call.args.from(2).collect();
    call.changes.journal(&command);
    call.reply.ok();
    Ok(())
}

pub(super) fn change_replication_id(call: &mut NodeCall<'_>) -> CommandResult {
    call.services
        .journal()
        .reset_id(replication_id(call.params, call.rng.bits()));
    call.reply.ok();
    Ok(())
}

/// Creates test keys, skipping those that exist. Nothing is propagated.
pub(super) fn populate(call: &mut NodeCall<'_>) -> CommandResult {
    let positive = |i: usize| {
        let count = call.args.integer(i).ok();
        count
            .and_then(|count| usize::try_from(count).ok())
            .ok_or(CommandError::NOT_POSITIVE)
    };
    let count = positive(2)?;
    let prefix = call.args.get(3).unwrap_or(b"key");
    let size = match call.args.len() {
        5 => Some(positive(4)?),
        _ => None,
    };
    for n in 0..count {
        let key = [prefix, format!(":{n}").as_bytes()].concat();
        if call.dbs[call.db].contains(&key) {
            continue;
        }
        let mut value = format!("value:{n}").into_bytes();
        if let Some(size) = size.filter(|size| *size > 0) {
            value.resize(size, 0);
        }
        call.dbs[call.db].set_string(&key, &value, Ttl::Clear);
        call.services.spill_blocking(call.dbs);
        call.changes.touch(call.db, &key);
    }
    call.reply.ok();
    Ok(())
}

pub(super) fn assert(_: &mut NodeCall<'_>) -> CommandResult {
    panic!("ASSERTION FAILED: triggered by DEBUG ASSERT");
}

pub(super) fn panic(_: &mut NodeCall<'_>) -> CommandResult {
    panic!("Software Failure: triggered by DEBUG PANIC");
}

pub(super) fn out_of_memory(_: &mut NodeCall<'_>) -> CommandResult {
    error!("Out Of Memory: triggered by DEBUG OOM");
    std::alloc::handle_alloc_error(Layout::new::<u64>())
}

pub(super) fn segfault(_: &mut NodeCall<'_>) -> CommandResult {
    error!(
        "Almandine {} crashed by signal: 11: triggered by DEBUG SEGFAULT",
        almandine_catalog::VERSION
    );
    almandine_platform::process::segfault()
}
