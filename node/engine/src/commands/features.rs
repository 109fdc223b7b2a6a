//! Refuses commands while a member runs a release without their feature.

use almandine_catalog::CommandError;
use almandine_cluster::version::Feature;
use almandine_datatypes::Origin;

use super::{CommandResult, NodeCall};

/// Describes a member of the cluster or group whose release lacks `feature`.
pub(super) fn older_member(call: &NodeCall<'_>, feature: Feature) -> Option<String> {
    let topology = call.cluster.topology()?;
    call.services.cluster()?.upgrade_obstacle(topology, feature)
}

/// Refuses a write that would stop an older replica during a rolling upgrade. Libraries send those on their own.
pub(super) fn require_feature(call: &NodeCall<'_>, feature: Feature) -> CommandResult {
    let Some(reason) = older_member(call, feature) else {
        return Ok(());
    };
    let is_from_outside = match call.origin {
        Origin::Local | Origin::Backup => true,
        Origin::Primary => call
            .cluster
            .cluster_view()
            .is_some_and(|view| view.replicates_external()),
        Origin::Aof | Origin::Migration => false,
    };
    match is_from_outside {
        true => Err(CommandError::text(format!("ERR {reason}"))),
        false => Ok(()),
    }
}
