//! CLUSTER SETTINGS: users, roles, function libraries and parameters that are stored in the Raft log.
//!
//! A handler only proposes. `execution/cluster/settings/` applies the committed entry, in the same way on every node.

pub(crate) mod accounts;
pub(crate) mod acl_file;
mod apply;
mod drafts;
pub(crate) mod password;
pub(super) mod rights;
mod show;

use std::sync::Arc;

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Args, CommandError, Flags, Group, Secrets};
use almandine_cluster::topology::{
    Change, SettingKey, SettingKind, SettingValue, Settings, SettingsUpdate,
};

pub use self::apply::apply_at_startup;
pub(crate) use self::apply::{apply_accounts, apply_parameter};
use super::cluster::DISABLED;
use super::{Command, CommandResult, NodeCall, Run};
use crate::cluster::errors::refusal_error;

const UNSUPPORTED: CommandError =
    CommandError::new("ERR This command cannot be used with CLUSTER SETTINGS. Try CLUSTER HELP.");

/// The commands that can apply to all nodes when they are sent directly, and to one after `CLUSTER SETTINGS LOCAL`.
const PROPAGATED: [&str; 5] = [
    "config|set",
    "acl|setuser",
    "acl|deluser",
    "acl|setrole",
    "acl|delrole",
];

pub(crate) const COMMAND: Command = Command {
    name: "cluster|settings",
    arity: -3,
    flags: Flags::ADMIN
        .union(Flags::NOSCRIPT)
        .union(Flags::LOADING)
        .union(Flags::STALE),
    group: Group::Cluster,
    since: "8.10.0",
    summary: "Changes or shows the users, function libraries and parameters that apply to every node.",
    complexity: "O(N) with N settings",
    args: "subcommand=<CONFIG config=(set=SET data=(parameter value)...)|ACL acl=(action=<SETUSER|DELUSER|SETROLE|DELROLE> arg...)|\
           FUNCTION function=(action=<LOAD|DELETE> arg...)|LIST|DIFF|UNSET unset=(kind=<PARAMETER|USER|ROLE|LIBRARY> name...)|\
           PROPAGATE propagate=<YES|NO>|LOCAL local=(command [arg...])>",
    secrets: Secrets::AfterSubcommand,
    run: Run::Node(settings),
    ..Command::DEFAULTS
};

fn settings(call: &mut NodeCall<'_>) -> CommandResult {
    let (args, stored) = (call.args, stored(call)?);
    match (args.at(2).to_ascii_lowercase().as_slice(), args.len()) {
        (b"list", 3) => show::list(call, &stored),
        (b"diff", 3) => show::diff(call),
        (b"propagate", 4) => set_propagation(call),
        (b"unset", 5..) => {
            let update = drafts::unset(call, &stored)?;
            propose(call, update)
        }
        (b"local", 4..) => run_locally(call),
        (b"list" | b"diff" | b"propagate" | b"unset" | b"local", _) => {
            Err(wrong_subcommand_syntax(args))
        }
        _ => {
            let command = rights::admit(call, args.tail(2))?;
            change(call, command.name, args.tail(2))
        }
    }
}

/// Returns the settings, including the uncommitted changes of the current transaction.
fn stored(call: &NodeCall<'_>) -> Result<Arc<Settings>, CommandError> {
    Ok(call.cluster.topology().ok_or(DISABLED)?.settings().clone())
}

/// Whether the request is CLUSTER SETTINGS FUNCTION, which must wait while writes are paused.
pub(crate) fn changes_library(command: &Command, args: Args<'_>) -> bool {
    command.name == COMMAND.name && args.is(2, "function")
}

fn propagation_key() -> SettingKey {
    SettingKind::Option.key(b"propagate")
}

/// Whether the running command is nested in CLUSTER SETTINGS.
pub(super) fn is_nested(call: &NodeCall<'_>) -> bool {
    call.command.name == COMMAND.name
}

/// Whether the running command must change all nodes. It must not when it is nested in CLUSTER SETTINGS LOCAL.
pub(super) fn changes_all_nodes(call: &NodeCall<'_>) -> bool {
    let is_forwarded = call.session.forwarded.is_some();
    match call.command.name {
        "config|set" => {
            is_forwarded || stored(call).is_ok_and(|it| it.get(&propagation_key()).is_some())
        }
        // A user that one node has deleted must not return at a failover.
        name if PROPAGATED.contains(&name) => call.cluster.topology().is_some(),
        // In a group, replication carries the functions to all nodes.
        _ => is_forwarded && call.cluster.is_cluster(),
    }
}

/// Runs the request `args` for all nodes. `command` is its name in the command table.
pub(super) fn change(call: &mut NodeCall<'_>, command: &str, args: Args<'_>) -> CommandResult {
    let stored = stored(call)?;
    let draft = match command {
        "config|set" => drafts::set_parameters,
        "acl|setuser" => drafts::set_user,
        "acl|deluser" => drafts::delete_users,
        "acl|setrole" => drafts::set_role,
        "acl|delrole" => drafts::delete_roles,
        "function|load" => drafts::load_library,
        "function|delete" => drafts::delete_library,
        _ => return Err(UNSUPPORTED),
    };
    let update = draft(call, args, &stored)?;
    propose(call, update)
}

fn propose(call: &mut NodeCall<'_>, update: SettingsUpdate) -> CommandResult {
    // The command thread receives no results of Raft proposals while it loads the dataset, so fail instead of waiting.
    if call.services.persistence().is_loading() {
        return Err(CommandError::LOADING);
    }
    if !is_nested(call) {
        accounts::check_not_copied(call, &update)?;
    }
    call.cluster
        .propose(Change::Settings(update))
        .map(drop)
        .map_err(refusal_error)
}

fn set_propagation(call: &mut NodeCall<'_>) -> CommandResult {
    rights::require(call, &["config|set"])?;
    let value = match call.args.at(3).to_ascii_lowercase().as_slice() {
        b"yes" => Some(SettingValue::Defined(b"yes".to_vec())),
        b"no" => None,
        _ => return Err(CommandError::SYNTAX),
    };
    call.reply.ok();
    propose(call, drafts::unconditional([(propagation_key(), value)]))
}

fn run_locally(call: &mut NodeCall<'_>) -> CommandResult {
    let outer = call.args;
    let command = rights::admit(call, outer.tail(3))?;
    match command.run {
        Run::Node(run) if PROPAGATED.contains(&command.name) => {
            call.args = outer.tail(3);
            let result = run(call);
            call.args = outer;
            result
        }
        _ => Err(UNSUPPORTED),
    }
}
