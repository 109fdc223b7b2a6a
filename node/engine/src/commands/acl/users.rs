//! ACL subcommands that create, modify, list and delete users.

use almandine_acl::{AclSnapshot, DEFAULT_USER, Defaults, RuleFormat, Selector};
use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;

use super::{change_error, disconnect_unauthorized};
use crate::commands::{CommandResult, NodeCall, settings, table, write_bulks};

pub(super) fn setuser(call: &mut NodeCall<'_>) -> CommandResult {
    if settings::changes_all_nodes(call) {
        return settings::change(call, call.command.name, call.args);
    }
    let (args, defaults) = (
        call.args,
        Defaults::from_params(call.params, table::index()),
    );
    let changed = call
        .services
        .accounts()
        .change(|acl| acl.set_user(args.at(2), args.from(3), defaults));
    let (_, after) = changed.map_err(|error| change_error("SETUSER", error))?;
    disconnect_unauthorized(call, &after);
    call.reply.ok();
    Ok(())
}

pub(super) fn deluser(call: &mut NodeCall<'_>) -> CommandResult {
    if settings::changes_all_nodes(call) {
        return settings::change(call, call.command.name, call.args);
    }
    let (args, mut removed) = (call.args, 0);
    let (_, after) = call
        .services
        .accounts()
        .change(|acl| remove_users(acl, args).map(|count| removed = count))?;
    disconnect_unauthorized(call, &after);
    call.reply.length(removed);
    Ok(())
}

/// Applies an ACL DELUSER request to `acl`, and returns the number of users removed.
pub(in crate::commands) fn remove_users(
    acl: &mut AclSnapshot,
    args: Args<'_>,
) -> Result<usize, CommandError> {
    if args.from(2).any(|name| name == DEFAULT_USER) {
        return Err(CommandError::new(
            "ERR The 'default' user cannot be removed",
        ));
    }
    Ok(args.from(2).filter(|name| acl.remove_user(name)).count())
}

pub(super) fn getuser(call: &mut NodeCall<'_>) -> CommandResult {
    let acl = call.services.accounts().acl();
    let Some(user) = acl.user(call.args.at(2)) else {
        call.reply.null();
        return Ok(());
    };
    let reply = &mut call.reply;
    let Some((root, additional)) = user.selectors.split_first() else {
        reply.null();
        return Ok(());
    };
    let (fields, tokens) = (3 + field_count(root), user.token_rules());
    reply.map(fields + usize::from(!user.roles.is_empty()) + usize::from(!tokens.is_empty()));
    reply.bulk(b"flags");
    let flags = user.flags();
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"passwords");
    reply.array(user.passwords().len());
    for hash in user.passwords().iter() {
        reply.bulk(hash.to_string().as_bytes());
    }
    write_fields(reply, root);
    write_selectors(reply, additional);
    if !user.roles.is_empty() {
        reply.bulk(b"roles");
        reply.array(user.roles.len());
        user.roles.iter().for_each(|role| reply.bulk(role));
    }
    if !tokens.is_empty() {
        reply.bulk(b"tokens");
        reply.array(tokens.len());
        tokens
            .iter()
            .for_each(|it| reply.bulk(it.text().as_bytes()));
    }
    Ok(())
}

/// Returns the number of fields that [`write_fields`] writes.
fn field_count(selector: &Selector) -> usize {
    3 + usize::from(selector.databases().is_some())
}

/// Writes a selector's rules, grouped by kind. The Valkey-only `databases` field appears only if databases are
/// restricted.
pub(super) fn write_fields(reply: &mut Reply<'_>, selector: &Selector) {
    for (name, rules) in [
        ("commands", selector.commands().into_bytes()),
        ("keys", selector.keys()),
        ("channels", selector.channels()),
    ] {
        reply.bulk(name.as_bytes());
        reply.bulk(&rules);
    }
    if let Some(databases) = selector.databases() {
        reply.bulk(b"databases");
        reply.bulk(databases.as_bytes());
    }
}

/// Writes the `selectors` field, which lists the parenthesized selectors.
pub(super) fn write_selectors(reply: &mut Reply<'_>, selectors: &[std::sync::Arc<Selector>]) {
    reply.bulk(b"selectors");
    reply.array(selectors.len());
    for selector in selectors {
        reply.map(field_count(selector));
        write_fields(reply, selector);
    }
}

pub(super) fn list(call: &mut NodeCall<'_>) -> CommandResult {
    let acl = call.services.accounts().acl();
    let lines: Vec<Vec<u8>> = acl.lines(RuleFormat::Display).collect();
    write_bulks(&mut call.reply, &lines);
    Ok(())
}

pub(super) fn users(call: &mut NodeCall<'_>) -> CommandResult {
    let acl = call.services.accounts().acl();
    call.reply.array(acl.users().count());
    acl.users().for_each(|user| call.reply.bulk(&user.name));
    Ok(())
}

pub(super) fn whoami(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.bulk(&call.session.login.user().name);
    Ok(())
}
