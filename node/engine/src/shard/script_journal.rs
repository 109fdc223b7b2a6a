//! Journals changes to the kept scripts. SCRIPT LOAD also works on a node that may not write, so they wait until it may.

use super::Shard;
use crate::scripting::kept::ScriptChange;

impl Shard {
    #[inline]
    pub(super) fn journal_scripts(&mut self) {
        if !self.scripting.scripts.kept.has_unjournalled() || !self.may_journal_scripts() {
            return;
        }
        for change in self.scripting.scripts.kept.take_unjournalled() {
            match change {
                ScriptChange::Load(source) => self
                    .changes
                    .journal_unawaited(&[b"SCRIPT", b"LOAD", &source]),
                ScriptChange::Flush => self.changes.journal_unawaited(&[b"SCRIPT", b"FLUSH"]),
            }
        }
    }

    #[cold]
    fn may_journal_scripts(&self) -> bool {
        let view = self.cluster.cluster_view();
        !self.role.is_replica()
            && self.is_serving()
            && view.is_none_or(|view| view.serves_keys() && !self.cluster.lacks_lease())
            && !self.role.lacks_replicas()
            && !self.has_suspended_script()
            && !self.node.pause.suspends_expiry(self.now_ms)
            && self.node.write_error().is_none()
    }
}
