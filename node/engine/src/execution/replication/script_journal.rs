//! Journals changes to the kept scripts. SCRIPT LOAD also works on a node that may not write, so they wait until it may.

use crate::execution::Core;
use crate::execution::checks::own_writes::Writer;
use crate::scripting::kept::ScriptChange;

#[inline]
pub(in crate::execution) fn journal_scripts(core: &mut Core) {
    if !core.scripting.scripts.kept.has_unjournalled() || !Writer::Scripts.may_write(core) {
        return;
    }
    let changes = &mut core.keyspace.changes;
    for change in core.scripting.scripts.kept.take_unjournalled() {
        match change {
            ScriptChange::Load(source) => changes.journal_unawaited(&[b"SCRIPT", b"LOAD", &source]),
            ScriptChange::Flush => changes.journal_unawaited(&[b"SCRIPT", b"FLUSH"]),
        }
    }
}
