//! `REPLCONF process-id`, by which a primary tells its replica from a process that runs on a copy of the replica's
//! directory. Both have the same node ID, cluster ID and secrets, but the bus admits only one of them.

use almandine_catalog::CommandError;

use crate::commands::{CommandResult, NodeCall};

/// Not an error that needs an operator: a restarted replica may ask before its bus link is up.
const NOT_ADMITTED: CommandError = CommandError::new(
    "NOMASTERLINK The cluster bus of this node has not admitted your process; if it runs on a copy of a member's \
     directory, it belongs to another deployment",
);

/// Succeeds if the argument, a decimal number, is the process that the bus has admitted under the connection's
/// `REPLCONF node-id`.
pub(super) fn confirm_replica(call: &mut NodeCall<'_>) -> CommandResult {
    let text = std::str::from_utf8(call.args.at(2)).ok();
    let claimed = text.and_then(|text| text.parse::<u64>().ok());
    let node = call.session.replconf.as_ref().and_then(|it| it.node);
    let (Some(claimed), Some(node), Some(cluster)) = (claimed, node, call.services.cluster())
    else {
        return Err(CommandError::SYNTAX);
    };
    let admitted = cluster.config.get().peer_processes.get(&node).copied();
    if admitted.is_none_or(|process| process.0 != claimed.to_be_bytes()) {
        return Err(NOT_ADMITTED);
    }
    call.reply.ok();
    Ok(())
}
