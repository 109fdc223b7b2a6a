//! The files of BACKUP SEAL on a node that waits to form a new cluster.

use std::fs;
use std::path::Path;

use almandine_cluster::bootstrap::BackupSlots;

use crate::execution::Core;

/// Returns the slots in the AOF manifest, if it comes from a backup and this node waits to form a new cluster. Opening the
/// AOF rewrites its manifest without them, so they are used only once.
pub(super) fn read_slots(core: &Core) -> Option<BackupSlots> {
    let (topology, params) = (&core.cluster.cluster_mode_view()?.topology, &core.params);
    if topology.layout().is_none() || topology.members().len() > 1 {
        return None;
    }
    let name = format!("{}.manifest", params.appendfilename);
    let manifest = fs::read_to_string(Path::new(&params.appenddirname).join(name));
    BackupSlots::parse(&manifest.ok()?)
}

impl Core {
    /// Gives the databases the kinds of a backup until the next cluster view, because the Raft log has yet to record them.
    pub(super) fn assume_kinds(&mut self, backup: &BackupSlots) {
        if let Some(homes) = &backup.homes {
            self.keyspace
                .dbs
                .set_homes(|db| homes.get(db).map(u16::from));
        }
    }

    /// Deletes the copies that migrations have left in a backup, and journals the deletions.
    pub fn delete_restored_copies(&mut self, backup: &BackupSlots) {
        // The names of a whole database's keys say nothing about their slot.
        self.assume_kinds(backup);
        for slot in backup.copies.iter() {
            self.delete_slot_keys(slot);
        }
    }
}
