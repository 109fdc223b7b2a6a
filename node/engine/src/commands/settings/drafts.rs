//! Turns the commands nested in CLUSTER SETTINGS into updates of the cluster-wide settings, which are stored through
//! Raft. Each runs on a copy of the node's state, writes its reply, and returns a draft: an update yet to be proposed.

use almandine_acl::file::apply_password_file;
use almandine_catalog::params::Params;
use almandine_catalog::{Args, CommandError};
use almandine_cluster::topology::{
    SettingKey, SettingKind, SettingValue, Settings, SettingsUpdate,
};

use super::{accounts, password, rights};
use crate::commands::acl::{change_error, remove_roles, remove_users};
use crate::commands::scripting::function::parse_load;
use crate::commands::{NodeCall, config};
use crate::node::database_settings;
use crate::scripting::functions::Functions;

type Draft = Result<SettingsUpdate, CommandError>;

/// Builds an update that does not depend on the stored values.
pub(super) fn unconditional(
    entries: impl IntoIterator<Item = (SettingKey, Option<SettingValue>)>,
) -> SettingsUpdate {
    SettingsUpdate {
        entries: entries.into_iter().collect(),
        ..SettingsUpdate::default()
    }
}

/// Marks the named users, roles or libraries as deleted on all nodes, whether or not this node has them.
fn tombstones(kind: SettingKind, args: Args<'_>) -> SettingsUpdate {
    unconditional(
        args.from(2)
            .map(|name| (kind.key(name), Some(SettingValue::Deleted))),
    )
}

pub(super) fn set_parameters(call: &mut NodeCall<'_>, args: Args<'_>, stored: &Settings) -> Draft {
    let chosen = config::parse_assignments(call, args)?;
    for (param, name, _) in &chosen {
        if let Some(reason) = param.reason_not_cluster_wide() {
            let remedy = match call.session.forwarded {
                Some(_) => "on the own port of each node",
                None => "with a separate CONFIG SET",
            };
            return Err(CommandError::text(format!(
                "ERR '{name}' cannot be cluster-wide because {reason}; set it {remedy}"
            )));
        }
    }
    let after = config::with_assignments(&call.services.latest_params(), &chosen)?;
    call.reply.ok();
    let mut update = unconditional(chosen.iter().map(|(param, ..)| {
        (
            SettingKind::Parameter.key(param.name.as_bytes()),
            Some(SettingValue::Defined(param.source(&after))),
        )
    }));
    // These values may derive from the stored ones, which another client can change before this update is committed.
    for name in database_settings::PARAMETERS {
        let key = SettingKind::Parameter.key(name.as_bytes());
        if update.entries.contains_key(&key) {
            update
                .expected
                .insert(key.clone(), stored.get(&key).cloned());
        }
    }
    Ok(update)
}

pub(super) fn set_user(call: &mut NodeCall<'_>, args: Args<'_>, stored: &Settings) -> Draft {
    let (name, (mut acl, defaults)) = (args.at(2), accounts::current(call, stored));
    acl.set_user(name, args.from(3), defaults)
        .map_err(|error| change_error("SETUSER", error))?;
    let key = SettingKind::User.key(name);
    let requested = acl.definition(&key);
    apply_password_file(&mut acl, call.params);
    if acl.definition(&key) != requested {
        return Err(password::FROM_FILE);
    }
    call.reply.ok();
    accounts::define(&acl, [key], stored, defaults)
}

pub(super) fn set_role(call: &mut NodeCall<'_>, args: Args<'_>, stored: &Settings) -> Draft {
    let (name, (mut acl, defaults)) = (args.at(2), accounts::current(call, stored));
    acl.set_role(name, args.from(3), defaults)
        .map_err(|error| change_error("SETROLE", error))?;
    call.reply.ok();
    accounts::define(&acl, [SettingKind::Role.key(name)], stored, defaults)
}

pub(super) fn delete_users(call: &mut NodeCall<'_>, args: Args<'_>, stored: &Settings) -> Draft {
    let removed = remove_users(&mut accounts::current(call, stored).0, args)?;
    call.reply.length(removed);
    Ok(tombstones(SettingKind::User, args))
}

pub(super) fn delete_roles(call: &mut NodeCall<'_>, args: Args<'_>, stored: &Settings) -> Draft {
    let removed = remove_roles(&mut accounts::current(call, stored).0, args)?;
    call.reply.length(removed);
    Ok(tombstones(SettingKind::Role, args))
}

/// Allows library changes only on an active primary that serves keys. Any other node would reply before the change had
/// taken effect locally; a replica, for example, receives libraries through replication.
fn check_primary(call: &NodeCall<'_>) -> Result<(), CommandError> {
    if call.role.lacks_lease() {
        return Err(CommandError::READ_ONLY);
    }
    if call
        .cluster
        .cluster_mode_view()
        .is_some_and(|view| !view.serves_keys())
    {
        return Err(CommandError::new(
            "ERR Send this command to a primary that has slots",
        ));
    }
    Ok(())
}

/// Loads the cluster-wide libraries and the other libraries of this node into a separate Lua VM.
fn libraries(call: &NodeCall<'_>, stored: &Settings) -> Functions {
    let shared = stored
        .iter()
        .filter(|(key, _)| key.kind == SettingKind::Library);
    let shared = shared.filter_map(|(_, value)| value.definition());
    let local = call.scripting.functions.libraries().iter();
    let local = local.filter(|(name, _)| stored.get(&SettingKind::Library.key(name)).is_none());
    let mut functions = Functions::new(call.params.redis_version);
    for code in shared.chain(local.map(|(_, library)| library.code.as_slice())) {
        // Skip a library that conflicts with another, since this command may be resolving the conflict. It is reported
        // when the committed settings are applied.
        let _ = functions.load(code, false);
    }
    functions
}

pub(super) fn load_library(call: &mut NodeCall<'_>, args: Args<'_>, stored: &Settings) -> Draft {
    check_primary(call)?;
    let (code, replaces) = parse_load(args)?;
    let key = SettingKind::Library.key(&libraries(call, stored).load(code, replaces)?);
    call.reply.bulk(&key.name);
    let mut update = unconditional([(key.clone(), Some(SettingValue::Defined(code.to_vec())))]);
    if !replaces {
        update
            .expected
            .insert(key.clone(), stored.get(&key).cloned());
    }
    Ok(update)
}

pub(super) fn delete_library(call: &mut NodeCall<'_>, args: Args<'_>, stored: &Settings) -> Draft {
    check_primary(call)?;
    let name = args.at(2);
    let is_stored = stored.get(&SettingKind::Library.key(name)).is_some();
    if !is_stored && !call.scripting.functions.libraries().contains_key(name) {
        return Err(CommandError::new("ERR Library not found"));
    }
    call.reply.ok();
    Ok(tombstones(SettingKind::Library, args))
}

/// CLUSTER SETTINGS UNSET, which stops managing the named settings cluster-wide. Each node keeps its current values.
pub(super) fn unset(call: &mut NodeCall<'_>, stored: &Settings) -> Draft {
    let (kind, commands): (_, &[&str]) = match call.args.at(3).to_ascii_lowercase().as_slice() {
        b"parameter" => (SettingKind::Parameter, &["config|set"]),
        b"user" => (SettingKind::User, &["acl|setuser", "acl|deluser"]),
        b"role" => (SettingKind::Role, &["acl|setrole", "acl|delrole"]),
        b"library" => (SettingKind::Library, &["function|load", "function|delete"]),
        _ => return Err(CommandError::SYNTAX),
    };
    rights::require(call, commands)?;
    let keys = call.args.from(4).map(|name| match Params::find(name) {
        Some((param, _)) if kind == SettingKind::Parameter => kind.key(param.name.as_bytes()),
        _ => kind.key(name),
    });
    let mut update = unconditional(keys.map(|key| (key, None)));
    if kind == SettingKind::Role {
        let (acl, _) = accounts::current(call, stored);
        let is_shared = |user| stored.get(&SettingKind::User.key(user)).is_some();
        if let Some(role) = update
            .entries
            .keys()
            .find(|role| acl.users_of(&role.name).any(is_shared))
        {
            return Err(CommandError::text(format!(
                "ERR The {role} is assigned to a cluster-wide user"
            )));
        }
    }
    call.reply.length(
        update
            .entries
            .keys()
            .filter_map(|key| stored.get(key))
            .count(),
    );
    if kind == SettingKind::User {
        let marks = call.args.from(4).map(accounts::recreation_key);
        let marks = marks.filter(|key| stored.get(key).is_some());
        update.entries.extend(marks.map(|key| (key, None)));
    }
    Ok(update)
}
