//! READONLY, READWRITE and ASKING, which affect how a connection's commands are routed.

use super::require_cluster_mode;
use crate::commands::{CommandResult, NodeCall};

pub(super) fn readonly(call: &mut NodeCall<'_>) -> CommandResult {
    allow_replica(call, true)
}

pub(super) fn readwrite(call: &mut NodeCall<'_>) -> CommandResult {
    allow_replica(call, false)
}

fn allow_replica(call: &mut NodeCall<'_>, is_readonly: bool) -> CommandResult {
    // As in Valkey, clients with the `redirect` capability may use this outside cluster mode.
    if !call.session.follows_redirects {
        require_cluster_mode(call)?;
    }
    call.session.is_readonly = is_readonly;
    call.session.client.profile().is_readonly = is_readonly;
    call.reply.ok();
    Ok(())
}

pub(super) fn asking(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    call.session.is_asking = true;
    call.reply.ok();
    Ok(())
}
