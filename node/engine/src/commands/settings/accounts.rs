//! Turns changed users and roles into an update of the cluster-wide settings.

use std::collections::BTreeSet;

use almandine_acl::file::apply_password_file;
use almandine_acl::{AclSnapshot, Defaults};
use almandine_catalog::CommandError;
use almandine_cluster::topology::{
    SettingKey, SettingKind, SettingValue, Settings, SettingsUpdate,
};

use crate::commands::{CommandResult, NodeCall, table};

/// Starts the name of the option that is written when a deleted user is created again. A node that applies both changes in
/// one step would otherwise see a new password, and keep the deleted user's connections open.
const RECREATED: &[u8] = b"recreated-user:";

pub(super) fn recreation_key(user: &[u8]) -> SettingKey {
    SettingKind::Option.key(&[RECREATED, user].concat())
}

/// Returns the user whose new creation `key` marks.
pub(crate) fn recreated_user(key: &SettingKey) -> Option<SettingKey> {
    let name = key.name.strip_prefix(RECREATED)?;
    (key.kind == SettingKind::Option).then(|| SettingKind::User.key(name))
}

/// Returns this node's users and roles, without its local changes to the cluster-wide ones.
pub(super) fn current(call: &NodeCall<'_>, stored: &Settings) -> (AclSnapshot, Defaults) {
    let defaults = Defaults::from_params(call.params, table::index());
    let mut acl = AclSnapshot::clone(&call.services.accounts().acl());
    // Ignore stored users and roles that fail to apply, since this command may be repairing them. They are reported
    // when the committed settings are applied.
    acl.overlay(stored.iter(), defaults);
    apply_password_file(&mut acl, call.params);
    (acl, defaults)
}

/// Stores `keys` as `acl` defines them, and deletes those that it lacks. The roles of a user become cluster-wide with it,
/// because other nodes may not have them.
///
/// # Errors
/// Fails if the nodes would not read back the same rules.
pub(crate) fn define(
    acl: &AclSnapshot,
    keys: impl IntoIterator<Item = SettingKey>,
    stored: &Settings,
    defaults: Defaults,
) -> Result<SettingsUpdate, CommandError> {
    let mut keys = BTreeSet::from_iter(keys);
    let mut update = SettingsUpdate::default();
    let users = keys.iter().filter(|key| key.kind == SettingKind::User);
    let roles = users
        .filter_map(|key| acl.user(&key.name))
        .flat_map(|user| &user.roles);
    for role in Vec::from_iter(roles.map(|name| SettingKind::Role.key(name))) {
        let value = stored.get(&role);
        if value.and_then(SettingValue::definition).is_some() {
            update.expected.insert(role, value.cloned());
        } else {
            keys.insert(role);
        }
    }
    let value_in = |acl: &AclSnapshot, key: &SettingKey| {
        let rules = acl.definition(key);
        rules.map_or(SettingValue::Deleted, SettingValue::Defined)
    };
    let values = Vec::from_iter(keys.iter().map(|key| value_in(acl, key)));
    let mut read_back = acl.clone();
    let failures = read_back.overlay(keys.iter().zip(&values), defaults);
    for (key, value) in keys.into_iter().zip(values) {
        if failures.iter().any(|(failed, _)| *failed == key) || value_in(&read_back, &key) != value
        {
            return Err(CommandError::text(format!(
                "ERR The rules of {key} cannot be stored"
            )));
        }
        update
            .expected
            .insert(key.clone(), stored.get(&key).cloned());
        let was_deleted = stored.get(&key) == Some(&SettingValue::Deleted);
        if key.kind == SettingKind::User && was_deleted && value != SettingValue::Deleted {
            let mark = SettingValue::Defined(Vec::new());
            update.entries.insert(recreation_key(&key.name), Some(mark));
        }
        update.entries.insert(key, Some(value));
    }
    Ok(update)
}

/// Refuses a change that a standby site would undo with its next copy of the active site's users.
pub(super) fn check_not_copied(call: &NodeCall<'_>, update: &SettingsUpdate) -> CommandResult {
    let Some(topology) = call.cluster.topology() else {
        return Ok(());
    };
    let is_copied = |key: &SettingKey| match topology.standby() {
        Some(site) if site.peer.is_foreign() => site.copied_users.contains(key),
        // This node does not know which of its cluster-wide users the other site has.
        Some(_) => key.kind.is_account() && topology.settings().get(key).is_some(),
        None => false,
    };
    let changed = update
        .entries
        .iter()
        .filter(|(key, value)| topology.settings().get(key) != value.as_ref());
    match changed.map(|(key, _)| key).find(|key| is_copied(key)) {
        Some(key) => Err(CommandError::text(format!(
            "ERR This standby copies its users from the active site; change {key} there. If that site does not have it, use CLUSTER SETTINGS ACL"
        ))),
        None => Ok(()),
    }
}
