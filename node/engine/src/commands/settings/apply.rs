//! Puts the cluster-wide parameters, ACL users and ACL roles that CLUSTER SETTINGS committed through Raft into effect
//! on this node.

use std::convert::Infallible;

use almandine_acl::file::apply_password_file;
use almandine_acl::{AclSnapshot, Defaults};
use almandine_catalog::CommandError;
use almandine_catalog::params::Params;
use almandine_cluster::topology::{SettingKey, SettingKind, SettingValue, Settings};

use crate::commands::acl::disconnect_unauthorized;
use crate::commands::config::{self, Assignment};
use crate::commands::{CommandResult, NodeCall, table};

/// Overrides the configured parameters and users before any background task reads them. Failures are ignored here: the
/// command thread applies all settings again and reports them.
pub fn apply_at_startup(settings: &Settings, params: &mut Params, acl: &mut AclSnapshot) {
    for (key, value) in settings.iter() {
        if key.kind == SettingKind::Parameter
            && let Ok(assignment) = assignment(key, value)
            && let Ok(after) = config::with_assignments(params, &[assignment])
        {
            *params = after;
        }
    }
    acl.overlay(
        settings.iter(),
        Defaults::from_params(params, table::index()),
    );
    apply_password_file(acl, params);
}

fn assignment<'a>(
    key: &SettingKey,
    value: &'a SettingValue,
) -> Result<Assignment<'a>, CommandError> {
    match (Params::find(&key.name), value.definition()) {
        (Some((param, name)), Some(value)) if param.reason_not_cluster_wide().is_none() => {
            Ok((param, name, value))
        }
        _ => Err(CommandError::new(
            "ERR This release has no such cluster-wide parameter",
        )),
    }
}

pub(crate) fn apply_parameter(
    call: &NodeCall<'_>,
    key: &SettingKey,
    value: &SettingValue,
    occasion: config::Occasion,
) -> CommandResult {
    config::assign(call, &[assignment(key, value)?], occasion)
}

/// Applies users and roles in one step. Returns those that failed, with the reasons.
pub(crate) fn apply_accounts(
    call: &mut NodeCall<'_>,
    settings: &[(&SettingKey, &SettingValue)],
) -> Vec<(SettingKey, String)> {
    let defaults = Defaults::from_params(call.params, table::index());
    let mut failures = Vec::new();
    let Ok((_, after)) = call.services.accounts().change(|acl| {
        failures = acl.overlay(settings.iter().copied(), defaults);
        apply_password_file(acl, call.params);
        Ok::<(), Infallible>(())
    });
    if failures.len() < settings.len() {
        disconnect_unauthorized(call, &after);
    }
    failures
}
