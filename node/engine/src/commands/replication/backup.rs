//! The REPLCONF options that `almandine backup` sends.

use std::io;
use std::path::Path;
use std::sync::LazyLock;

use almandine_catalog::{Cause, CommandError};
use almandine_cluster::slot::SlotSet;
use almandine_platform::fs::lasting_id;
use almandine_platform::process::host_name;

use super::handshake::check_may_serve_replicas;
use crate::commands::{CommandResult, NodeCall};

const UNKNOWN_HOME: CommandError =
    CommandError::new("ERR Cannot identify the data directory or the host");

/// Replies with the replication history and offset, and the slots whose acknowledged writes all precede that offset.
pub(super) fn reply_position(call: &mut NodeCall<'_>) -> CommandResult {
    if call.services.lacks_dataset() {
        return Err(CommandError::LOADING);
    }
    if call.role.is_replica() || call.role.is_fenced() || call.role.rejects_writes() {
        return Err(Cause::MasterDown.error("This node is not acting as a primary"));
    }
    check_may_serve_replicas(call)?;
    let slots = call
        .cluster
        .cluster_mode_view()
        .map_or_else(SlotSet::full, |view| {
            let owned = view.routing.owned_slots().iter();
            owned
                .filter(|&slot| !view.routing.is_migrating_or_importing(slot))
                .collect()
        });
    let journal = call.services.journal();
    journal.enable();
    let history = journal.history().encode(journal.offset());
    let homes = call.cluster.topology().map(|it| it.databases().homes());
    let homes = homes.filter(|it| !it.is_empty()).map(|it| format!(" {it}"));
    let text = format!("{history} {slots}{}", homes.unwrap_or_default());
    call.reply.bulk(text.as_bytes());
    Ok(())
}

/// Replies with the ID of the group or cluster, which outlasts all of its nodes.
pub(super) fn reply_cluster_id(call: &mut NodeCall<'_>) -> CommandResult {
    let view = call.cluster.cluster_view().ok_or(CommandError::SYNTAX)?;
    call.reply.bulk(view.topology.cluster.to_hex().as_bytes());
    Ok(())
}

/// Replies with the ID of `dir` and the name of the host, which distinguish a restarted node from a clone.
pub(super) fn reply_home(call: &mut NodeCall<'_>) -> CommandResult {
    // `dir` is the working directory. It is read once, because the command thread must not wait for a disk.
    static HOME: LazyLock<io::Result<String>> =
        LazyLock::new(|| Ok(format!("{} {}", lasting_id(Path::new("."))?, host_name()?)));
    let home = HOME.as_ref().map_err(|_| UNKNOWN_HOME)?;
    call.reply.bulk(home.as_bytes());
    Ok(())
}

/// Records that a backup has succeeded, for the metrics.
pub(super) fn record_success(call: &mut NodeCall<'_>) -> CommandResult {
    let mut state = call.services.persistence().lock();
    if call.args.is(2, "snapshot") {
        state.backed_up_ms = Some(call.now_ms);
    } else if call.args.is(2, "stream") {
        state.recorded_ms = Some(call.now_ms);
    } else {
        return Err(CommandError::SYNTAX);
    }
    call.reply.ok();
    Ok(())
}
