//! Refuses reads on a node that has no copy of the dataset. It would report every key as missing.

use almandine_catalog::{Cause, CommandError, Flags};

use super::admission::{Request, Verdict};
use super::consistency::request_accesses_data;
use crate::execution::Core;

const WITNESS: CommandError = CommandError::new(
    "MASTERDOWN This node is a witness and holds no data. Connect to the primary.",
)
.because(Cause::MasterDown);
const NO_COPY: CommandError =
    CommandError::new("MASTERDOWN This replica has no copy of its primary's data yet.")
        .because(Cause::MasterDown);
const WRONG_NODE: CommandError = CommandError::new(
    "CLUSTERDOWN This node has the address of a primary, but not its data. Start it with that primary's directory, or run \
     `almandine failover` on a replica.",
);

/// Why a node has no dataset to read from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::execution) enum MissingData {
    Witness,
    /// A replica has not synced and has no keys of its shard, or has dropped its keys for a full resync that did not complete.
    NoCopy,
    /// A node without slots has the address of a primary, so clients that scan the cluster take it for that one.
    WrongNode,
}

impl MissingData {
    #[inline]
    pub(super) fn of(core: &Core) -> Option<MissingData> {
        if core.params.witness {
            return Some(MissingData::Witness);
        }
        let view = core.cluster.cluster_mode_view();
        if view.is_some_and(|it| it.routing.stands_in_for_primary()) {
            return Some(MissingData::WrongNode);
        }
        (core.role.is_link_down() && lacks_copy(core)).then_some(MissingData::NoCopy)
    }

    pub(super) fn error(self) -> CommandError {
        match self {
            MissingData::Witness => WITNESS,
            MissingData::NoCopy => NO_COPY,
            MissingData::WrongNode => WRONG_NODE,
        }
    }
}

fn lacks_copy(core: &Core) -> bool {
    let view = core.cluster.cluster_mode_view();
    let shard = view.and_then(|view| view.own_shard());
    if shard.is_some_and(|shard| shard.slots.is_empty()) {
        return false;
    }
    let replication = &core.node.replication;
    if replication.is_flushed_for_resync() {
        return true;
    }
    // A standalone node cannot know where its keys come from, so they are stale data, as in Redis.
    let has_foreign_data = || {
        let cluster = core.node.cluster.as_ref();
        cluster.is_some_and(|it| it.detector.get().has_foreign_data)
    };
    !replication.has_synced() && (core.keyspace.key_count() == 0 || has_foreign_data())
}

pub(super) fn check_missing_data(it: &mut Request<'_>) -> Verdict {
    match it.engine.core.consistency.missing_data {
        Some(missing) if request_accesses_data(it.command, it.args, it.session) => {
            Err(missing.error().into())
        }
        _ => Ok(()),
    }
}

pub(super) fn check_first_copy(it: &mut Request<'_>) -> Verdict {
    if it.has_any_flag(Flags::READONLY | Flags::SCRIPT_RUNNER) {
        return Err(Cause::Loading
            .error("This standby has no copy of the active site yet")
            .into());
    }
    Ok(())
}
