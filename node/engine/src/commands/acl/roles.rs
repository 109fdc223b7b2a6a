//! ACL subcommands for roles, which are sets of rules shared by several users.

use almandine_acl::{AclSnapshot, Defaults};
use almandine_catalog::{Args, CommandError};

use super::users::{write_fields, write_selectors};
use super::{change_error, disconnect_unauthorized};
use crate::commands::{CommandResult, NodeCall, settings, table};

pub(super) fn setrole(call: &mut NodeCall<'_>) -> CommandResult {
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
        .change(|acl| acl.set_role(args.at(2), args.from(3), defaults));
    let (_, after) = changed.map_err(|error| change_error("SETROLE", error))?;
    disconnect_unauthorized(call, &after);
    call.reply.ok();
    Ok(())
}

/// Deletes the roles atomically: on error, none is deleted.
pub(super) fn delrole(call: &mut NodeCall<'_>) -> CommandResult {
    if settings::changes_all_nodes(call) {
        return settings::change(call, call.command.name, call.args);
    }
    let (args, mut removed) = (call.args, 0);
    call.services
        .accounts()
        .change(|acl| remove_roles(acl, args).map(|count| removed = count))?;
    call.reply.length(removed);
    Ok(())
}

/// Applies an ACL DELROLE request to `acl`, and returns the number of roles removed.
pub(in crate::commands) fn remove_roles(
    acl: &mut AclSnapshot,
    args: Args<'_>,
) -> Result<usize, CommandError> {
    let mut removed = 0;
    for name in args.from(2) {
        if acl.users_of(name).next().is_some() {
            return Err(CommandError::quoting(
                "ERR Role '",
                name,
                "' is assigned to one or more users. Remove it from them first.",
            ));
        }
        removed += usize::from(acl.remove_role(name));
    }
    Ok(removed)
}

pub(super) fn getrole(call: &mut NodeCall<'_>) -> CommandResult {
    let acl = call.services.accounts().acl();
    let role = acl.role(call.args.at(2));
    let Some((role, (root, additional))) =
        role.and_then(|role| Some((role, role.selectors.split_first()?)))
    else {
        call.reply.null();
        return Ok(());
    };
    let reply = &mut call.reply;
    reply.map(6);
    write_fields(reply, root);
    if root.databases().is_none() {
        reply.bulk(b"databases");
        reply.bulk(b"alldbs");
    }
    write_selectors(reply, additional);
    reply.bulk(b"users");
    reply.array(acl.users_of(&role.name).count());
    acl.users_of(&role.name).for_each(|user| reply.bulk(user));
    Ok(())
}

pub(super) fn roles(call: &mut NodeCall<'_>) -> CommandResult {
    let acl = call.services.accounts().acl();
    call.reply.array(acl.roles().count());
    acl.roles().for_each(|role| call.reply.bulk(&role.name));
    Ok(())
}

pub(super) fn digest(call: &mut NodeCall<'_>) -> CommandResult {
    let digest = call.services.accounts().acl().digest();
    call.reply.bulk(digest.as_bytes());
    Ok(())
}
