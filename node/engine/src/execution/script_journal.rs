//! Journals changes to the kept scripts. SCRIPT LOAD also works on a node that may not write, so they wait until it may.

use super::Core;
use crate::scripting::kept::ScriptChange;

#[inline]
pub(super) fn journal_scripts(core: &mut Core) {
    if !core.scripting.scripts.kept.has_unjournalled() || !may_journal_scripts(core) {
        return;
    }
    for change in core.scripting.scripts.kept.take_unjournalled() {
        match change {
            ScriptChange::Load(source) => core
                .keyspace
                .changes
                .journal_unawaited(&[b"SCRIPT", b"LOAD", &source]),
            ScriptChange::Flush => core
                .keyspace
                .changes
                .journal_unawaited(&[b"SCRIPT", b"FLUSH"]),
        }
    }
}

#[cold]
fn may_journal_scripts(core: &Core) -> bool {
    let view = core.cluster.cluster_view();
    !core.role.is_replica()
        && core.is_serving()
        && view.is_none_or(|view| view.serves_keys() && !core.role.lacks_lease())
        && !core.role.lacks_replicas()
        && !core.has_suspended_script()
        && !core.node.pause.suspends_expiry(core.keyspace.now_ms)
        && core.node.write_error().is_none()
}
