//! The record that a member's AOF has every write that the member has ever acknowledged or confirmed.
//!
//! The file `APPENDFILENAME.synced` in the AOF directory holds the node ID and the number of the start that may rely on it.
//! Every start is counted, so the record expires if a run in between has left it alone, and means nothing in a copy of
//! the directory. While it may exist, the journal holds replies for an fsync whatever the parameters say.

use std::{fs, io};

use almandine_catalog::params::AofDurability;
use almandine_cluster::topology::AckMode;
use almandine_engine::execution::loader::synced_record_path as path;
use almandine_engine::node::Node;
use almandine_storage::formats::aof::{Coverage, LogError};
use almandine_storage::formats::disk::replace_file;

use super::{Persistence, fatal};
use crate::actors::state_files;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncedRecord {
    /// The files may lack writes of an earlier process, until the node has compared them with its shard's.
    Unproven,
    Absent,
    /// The file may exist, because the previous process or a failed attempt has left it.
    Doubtful,
    Written,
}

/// Returns the record for the start that comes `later` starts after the current one.
fn line(node: &Node, later: u64) -> Option<String> {
    let view = node.cluster.as_ref()?.cluster_view();
    Some(format!("{} {}\n", view.myself, view.incarnation + later))
}

fn write(node: &Node) -> io::Result<()> {
    let line = line(node, 1).unwrap_or_default();
    replace_file(&path(&node.params()), &[line.as_bytes()])
}

fn remove(node: &Node) -> Result<(), LogError> {
    let path = path(&node.params());
    state_files::remove(&path).map_err(|error| LogError::Io("remove", path, error))
}

/// Returns whether the record is meant for this start, and passes it on in case this start ends while it loads.
pub(in crate::actors) fn adopt(node: &Node) -> bool {
    let params = node.params();
    let is_valid = params.appendonly
        && line(node, 0)
            .is_some_and(|line| fs::read(path(&params)).is_ok_and(|it| it == line.as_bytes()));
    if is_valid {
        // Without it, the next start only waits for a second copy.
        let _ = write(node);
    }
    is_valid
}

impl SyncedRecord {
    /// Returns the state after loading. Call it before the files change or the node takes a write.
    pub(super) fn after_loading(node: &Node, owns_aof: bool) -> Result<SyncedRecord, LogError> {
        let Some(cluster) = node.cluster.as_ref().filter(|_| owns_aof) else {
            return Ok(SyncedRecord::Unproven);
        };
        if node.persistence.lock().has_synced_aof && node.params().appendonly {
            node.journal.require_fsync(true);
            return Ok(SyncedRecord::Doubtful);
        }
        remove(node)?;
        Ok(match cluster.is_new {
            true => SyncedRecord::Absent,
            false => SyncedRecord::Unproven,
        })
    }
}

impl Persistence {
    /// Writes or removes the record, as the parameters and the state of the AOF demand.
    pub(super) fn update_synced_record(&mut self) {
        let node = self.node.clone();
        let Some(cluster) = &node.cluster else {
            return;
        };
        let view = cluster.cluster_view();
        let is_in_service = node.is_acting_primary(&view) || node.replication.is_linked();
        if self.synced_record == SyncedRecord::Unproven {
            if !is_in_service || cluster.has_complete_dataset() != Some(true) {
                return;
            }
            self.synced_record = SyncedRecord::Absent;
        }
        // In async mode, a replica acknowledges what it has applied.
        let is_durable = view
            .own_shard()
            .is_some_and(|it| it.ack_mode == AckMode::Durable);
        let aof = self
            .machine
            .files()
            .filter(|_| self.machine.aof().is_open());
        let is_current = aof.is_some_and(|it| it.manifest().coverage == Coverage::Current);
        if !is_durable || !is_current || node.params().durability() != AofDurability::Synced {
            self.remove_synced_record();
        } else if self.synced_record != SyncedRecord::Written {
            self.write_synced_record();
        }
    }

    fn write_synced_record(&mut self) {
        // From here on no reply precedes its fsync, and the next steps cover the earlier ones.
        self.node.journal.require_fsync(true);
        self.synced_record = SyncedRecord::Doubtful;
        self.write_pending();
        if self.machine.is_suspended() || self.disk_full_since.is_some() {
            return;
        }
        self.sync_written();
        // After a failure, the next tick tries again.
        if write(&self.node).is_ok() {
            self.synced_record = SyncedRecord::Written;
        }
    }

    /// Must precede any reply or acknowledgement that the AOF does not cover.
    pub(super) fn remove_synced_record(&mut self) {
        if matches!(
            self.synced_record,
            SyncedRecord::Doubtful | SyncedRecord::Written
        ) {
            remove(&self.node).unwrap_or_else(|error| fatal(&error));
            self.synced_record = SyncedRecord::Absent;
            self.node.journal.require_fsync(false);
            self.gates.notify();
        }
    }
}
