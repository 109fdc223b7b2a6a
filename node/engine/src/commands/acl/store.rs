//! ACL LOAD, ACL SAVE and ACL LOG.

use almandine_acl::file;
use almandine_catalog::CommandError;
use almandine_catalog::index::wrong_subcommand_syntax;

use crate::cluster::change::LoadedUsers;
use crate::commands::{CommandResult, NodeCall, settings, table};

/// Default number of entries that ACL LOG returns.
const DEFAULT_COUNT: usize = 10;

const NO_FILE: CommandError = CommandError::new(
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER command \
     and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store users in the Redis \
     configuration.",
);

/// Replaces all users with those in the ACL file plus those replicated through Raft (CLUSTER SETTINGS). Changes nothing
/// on an error.
pub(super) fn load(call: &mut NodeCall<'_>) -> CommandResult {
    if call.params.aclfile.is_empty() {
        return Err(NO_FILE);
    }
    // Read the file outside `change`, so that concurrent user lookups do not wait for the disk.
    let fingerprint = file::fingerprint(call.params);
    let loaded = file::read(&call.services.latest_params(), table::index());
    let acl = loaded.map_err(|errors| CommandError::text(format!("ERR {errors}")))?;
    let loaded = LoadedUsers {
        acl,
        fingerprint,
        definitions: None,
    };
    settings::acl_file::load(call, loaded)?;
    call.reply.ok();
    Ok(())
}

/// Writes the ACL file. Blocks on disk I/O, like CONFIG REWRITE.
pub(super) fn save(call: &mut NodeCall<'_>) -> CommandResult {
    if call.params.aclfile.is_empty() {
        return Err(NO_FILE);
    }
    let acl = call.services.accounts().acl();
    let saved = file::save(call.params, &acl);
    saved.map_err(|error| {
        tracing::warn!(%error, "ACL SAVE failed");
        CommandError::new("ERR There was an error trying to save the ACLs. Please check the server logs for more information")
    })?;
    let fingerprint = file::fingerprint(call.params);
    call.services.rehearsals().set_acl_file(fingerprint);
    call.services
        .update_configured_users(|it| *it = acl.definitions());
    call.reply.ok();
    Ok(())
}

pub(super) fn log(call: &mut NodeCall<'_>) -> CommandResult {
    let count = match call.args.len() {
        2 => DEFAULT_COUNT,
        3 if call.args.is(2, "reset") => {
            call.services.accounts().log.clear();
            call.reply.ok();
            return Ok(());
        }
        3 => usize::try_from(call.args.integer(2)?).unwrap_or(0),
        _ => return Err(wrong_subcommand_syntax(call.args)),
    };
    let max_len = usize::try_from(call.params.acllog_max_len).unwrap_or(usize::MAX);
    let entries = call.services.accounts().log.newest(count.min(max_len));
    let now_ms = call.now_ms;
    let reply = &mut call.reply;
    reply.array(entries.len());
    for entry in entries {
        reply.map(10);
        reply.bulk(b"count");
        reply.integer(i64::try_from(entry.count).unwrap_or(i64::MAX));
        let last = &entry.last;
        for (name, text) in [
            ("reason", last.reason_name().as_bytes()),
            ("context", last.context.name().as_bytes()),
            ("object", &last.object),
            ("username", &last.user),
        ] {
            reply.bulk(name.as_bytes());
            reply.bulk(text);
        }
        reply.bulk(b"age-seconds");
        reply.double((now_ms - last.at_ms).max(0) as f64 / 1000.0);
        reply.bulk(b"client-info");
        reply.bulk(last.client.as_bytes());
        for (name, number) in [
            ("entry-id", i64::try_from(entry.id).unwrap_or(i64::MAX)),
            ("timestamp-created", entry.created_ms),
            ("timestamp-last-updated", last.at_ms),
        ] {
            reply.bulk(name.as_bytes());
            reply.integer(number);
        }
    }
    Ok(())
}
