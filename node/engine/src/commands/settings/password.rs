//! CONFIG SET of the default user's password in a cluster or group. It stores that user, with hashes only, for all nodes.

use almandine_acl::{AclSnapshot, DEFAULT_USER};
use almandine_catalog::params::{Params, PasswordHash};
use almandine_catalog::{Args, CommandError};
use almandine_cluster::topology::{SettingKind, Topology};

use super::accounts;
use crate::cluster::change::{Assigned, LocalStep};
use crate::commands::config::{self, Assignment, Occasion};
use crate::commands::connection::record_auth_failure;
use crate::commands::{CommandResult, NodeCall};

const ACCEPTED: &str = "requirepass-accepted";
const PARAMETERS: [&str; 3] = ["requirepass", "requirepass-sha256", ACCEPTED];

/// Each node's file would override the cluster-wide password.
pub(super) const FROM_FILE: CommandError = CommandError::new(
    "ERR The password of the default user comes from requirepass-file; change that file on every node",
);

pub(in crate::commands) fn is_among(chosen: &[Assignment<'_>]) -> bool {
    chosen
        .iter()
        .any(|(param, ..)| PARAMETERS.contains(&param.name))
}

/// Proposes the password, and assigns the parameters on this node once it is committed.
pub(in crate::commands) fn set(
    call: &mut NodeCall<'_>,
    chosen: &[Assignment<'_>],
) -> CommandResult {
    if !call.params.requirepass_file.is_empty() {
        return Err(FROM_FILE);
    }
    // The password is committed first, so no other part of the request may fail afterwards.
    if let Some((_, name, _)) = chosen
        .iter()
        .find(|(param, ..)| config::may_fail_to_apply(param))
    {
        return Err(CommandError::text(format!(
            "ERR The password changes on all nodes; set '{name}' with a separate CONFIG SET"
        )));
    }
    let stored = super::stored(call)?;
    let (mut acl, defaults) = accounts::current(call, &stored);
    let mut before = Params::clone(&call.services.latest_params());
    // A command on another node may have ended the rotation that this node's value belongs to.
    if !has_password(&acl, before.requirepass_accepted.as_bytes()) {
        before.requirepass_accepted = Params::default().requirepass_accepted;
    }
    let after = config::with_assignments(&before, chosen)?;
    let is_replaced =
        |(param, ..): &Assignment<'_>| param.name != ACCEPTED && PARAMETERS.contains(&param.name);
    if chosen.iter().any(is_replaced) {
        acl.set_default_password(&after);
    } else {
        acl.set_accepted_password(&after);
    }
    let key = SettingKind::User.key(DEFAULT_USER);
    super::propose(call, accounts::define(&acl, [key], &stored, defaults)?)?;
    let assigned = chosen.iter().map(|(param, _, value)| Assigned {
        name: param.name,
        value: value.to_vec(),
    });
    call.cluster
        .after_commit(LocalStep::Assign(assigned.collect()));
    call.reply.ok();
    Ok(())
}

/// Assigns the parameters of a request whose password is committed.
pub(crate) fn assign(call: &NodeCall<'_>, assigned: &[Assigned]) -> CommandResult {
    let chosen = assigned.iter().filter_map(|it| {
        let (param, name) = Params::find(it.name.as_bytes())?;
        Some((param, name, it.value.as_slice()))
    });
    let (passwords, others): (Vec<_>, Vec<_>) = chosen.partition(|it| is_among(&[*it]));
    // The log decides the passwords. These values are for CONFIG GET and CONFIG REWRITE.
    let params = config::with_assignments(&call.services.latest_params(), &passwords)?;
    call.services.publish_params_without_effect(params);
    config::assign(call, &others, Occasion::Request)
}

/// Returns the password in a CONFIG SET that a client may send without a login. Tools set a password on each node in turn,
/// and find that the first node has passed it on.
pub(crate) fn repeated<'a>(
    command: &str,
    args: Args<'a>,
    topology: Option<&Topology>,
) -> Option<&'a [u8]> {
    if command != "config|set" {
        return None;
    }
    topology?
        .settings()
        .get(&SettingKind::User.key(DEFAULT_USER))?;
    let mut names = (2..args.len()).step_by(2);
    args.get(names.find(|&at| args.is(at, "requirepass"))? + 1)
}

/// Takes the password in such a request as a login of the default user, for that request alone.
pub(in crate::commands) fn check_repeated(call: &NodeCall<'_>) -> CommandResult {
    let acl = call.services.accounts().acl();
    let password = repeated(call.command.name, call.args, call.cluster.topology());
    let user = password.and_then(|it| acl.authenticate(DEFAULT_USER, it));
    if !user.is_some_and(|it| it.may_call(&Vec::from_iter(call.args.from(0)))) {
        record_auth_failure(call, DEFAULT_USER);
        return Err(CommandError::new("NOAUTH Authentication required."));
    }
    Ok(())
}

fn has_password(acl: &AclSnapshot, password: &[u8]) -> bool {
    let user = acl.user(DEFAULT_USER);
    user.is_some_and(|it| it.passwords().contains(&PasswordHash::of(password)))
}
