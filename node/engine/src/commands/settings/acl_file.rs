//! The users in a node's files. In a cluster or group, ACL LOAD applies the edits of the ACL file to all nodes.
//!
//! Its unchanged lines do not, because a command may have changed those users since.

use std::collections::BTreeMap;

use almandine_acl::file::{self, apply_password_file};
use almandine_acl::rewrite::with_current_passwords;
use almandine_acl::{AclSnapshot, Defaults, Definitions};
use almandine_catalog::CommandError;
use almandine_catalog::params::Params;
use almandine_cluster::topology::{SettingKey, SettingValue};

use super::accounts::define;
use crate::cluster::change::{LoadedUsers, LocalStep};
use crate::commands::acl::disconnect_unauthorized;
use crate::commands::{CommandResult, NodeCall, table};
use crate::node::configured_users;

/// Proposes the edits of the file, and installs its users once those are committed.
pub(in crate::commands) fn load(call: &mut NodeCall<'_>, mut loaded: LoadedUsers) -> CommandResult {
    let Ok(stored) = super::stored(call) else {
        return install(call, loaded);
    };
    let before = configured_users::read(call.params).map_err(|error| {
        CommandError::text(format!("ERR Cannot tell which users were edited: {error}"))
    })?;
    let mut definitions = loaded.acl.definitions();
    let before = before.map_or_else(|| definitions.clone(), |it| it.latest);
    if !file::defines_default_user(call.params) {
        // This node's `requirepass` may be older than the cluster-wide password.
        definitions.keep_default_user_of(&before);
    }
    let mut edits = BTreeMap::new();
    for key in definitions.edited_since(&before) {
        let Some(current) = stored.get(&key) else {
            edits.insert(key.clone(), definitions.get(&key).clone());
            continue;
        };
        let value = definitions.load(&before, &key, current).ok_or_else(|| {
            CommandError::text(format!(
                "ERR The ACL file has an edit of {key}, which was deleted on all nodes; remove its line, or create it again with a command"
            ))
        })?;
        // An operator may load the same file on each node.
        if !Definitions::are_equivalent(&value, current) {
            edits.insert(key, value);
        }
    }
    loaded.definitions = Some(definitions);
    if edits.is_empty() {
        return install(call, loaded);
    }
    let mut acl = loaded.acl.clone();
    let unedited = stored.iter().filter(|(key, _)| !edits.contains_key(key));
    overlay(call, &mut acl, unedited.chain(&edits))?;
    let defaults = Defaults::from_params(call.params, table::index());
    super::propose(call, define(&acl, edits.into_keys(), &stored, defaults)?)?;
    call.cluster
        .after_commit(LocalStep::LoadUsers(Box::new(loaded)));
    Ok(())
}

/// Replaces this node's users with those of the file and the cluster-wide ones.
pub(crate) fn install(call: &mut NodeCall<'_>, loaded: LoadedUsers) -> CommandResult {
    let mut acl = loaded.acl;
    if let Some(cluster) = call.services.cluster() {
        overlay(
            call,
            &mut acl,
            cluster.cluster_view().topology.settings().iter(),
        )?;
    }
    let (_, after) = call.services.accounts().change(|current| {
        current.replace_with(acl);
        Ok::<(), CommandError>(())
    })?;
    call.services.rehearsals().set_acl_file(loaded.fingerprint);
    if let Some(definitions) = loaded.definitions {
        call.services
            .update_configured_users(|it| *it = definitions);
    }
    disconnect_unauthorized(call, &after);
    Ok(())
}

/// Records what CONFIG REWRITE has written, so that the next start does not take it for an edit.
pub(in crate::commands) fn record_rewrite(call: &NodeCall<'_>, params: &Params, acl: &AclSnapshot) {
    call.services.update_configured_users(|latest| {
        if params.aclfile.is_empty() {
            *latest = acl.definitions();
        } else if !file::defines_default_user(params) {
            let written = AclSnapshot::new(&with_current_passwords(params, acl), table::index());
            latest.keep_default_user_of(&written.definitions());
        }
    });
}

fn overlay<'a>(
    call: &NodeCall<'_>,
    acl: &mut AclSnapshot,
    settings: impl Iterator<Item = (&'a SettingKey, &'a SettingValue)>,
) -> CommandResult {
    let failures = acl.overlay(settings, Defaults::from_params(call.params, table::index()));
    apply_password_file(acl, call.params);
    match failures.first() {
        Some((key, reason)) => Err(CommandError::text(format!(
            "ERR The ACL file conflicts with the cluster-wide {key}: {reason}"
        ))),
        None => Ok(()),
    }
}
