//! What the Raft log records about the copies of a shard's data: which replicas are stale, which members save no
//! files, and how many members a group should have.
//!
//! A deployment needs these records at the defaults, so writing one must not rule out a rollback. They therefore travel
//! in a form that earlier releases can decode and that changes nothing there:
//!
//! - A log entry is a `SetInSync` with a revision that no shard ever has. Earlier releases refuse it as outdated.
//! - A snapshot is followed by an annex. Earlier releases stop reading before it.
//!
//! Members can thus disagree on the records while releases are mixed, so no other change may depend on them. They only
//! advise the node that chooses a successor, and the operator.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{AckMode, Change, InSync, Role, Topology};
use crate::encoding::{decode, encode};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;

/// The values of [`InSync::expected_revision`] that select a [`CopiesUpdate`].
const STALE: u64 = u64::MAX;
const DISKLESS: u64 = u64::MAX - 1;
const SAVES_FILES: u64 = u64::MAX - 2;
const SIZE: u64 = u64::MAX - 3;
const SHORT_OF_SIZE: u64 = u64::MAX - 4;
/// Ends a snapshot that has an annex. The length of the annex precedes it.
const ANNEX_MARK: &[u8; 8] = b"ALMcopy1";

/// The records of one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copies {
    /// The replicas that lack writes older than the validity limit. In async mode they are not promoted automatically.
    pub stale: BTreeSet<NodeId>,
    /// The members that have neither an AOF nor save points, and so are empty after a restart.
    pub diskless: BTreeSet<NodeId>,
    pub size: GroupSize,
}

/// The size that a replication group was built with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSize {
    /// The number of members when all of them were last running, or 0 if it is not recorded.
    pub members: u64,
    /// Whether the group has removed a dead member that no other has replaced. `members` then stays as it is until the
    /// group has that many again, or an operator accepts fewer.
    pub is_short: bool,
}

/// A change of a shard's [`Copies`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopiesUpdate {
    /// The primary replaces the set of stale replicas, if the shard is still at this epoch.
    Stale(u64, BTreeSet<NodeId>),
    Diskless(NodeId),
    SavesFiles(NodeId),
    Size(GroupSize),
}

impl CopiesUpdate {
    /// Returns the change that carries this update.
    pub fn into_change(self, shard: ShardId) -> Change {
        let (expected_revision, expected_epoch, replicas) = match self {
            CopiesUpdate::Stale(epoch, replicas) => (STALE, epoch, replicas),
            CopiesUpdate::Diskless(node) => (DISKLESS, 0, BTreeSet::from([node])),
            CopiesUpdate::SavesFiles(node) => (SAVES_FILES, 0, BTreeSet::from([node])),
            CopiesUpdate::Size(size) => {
                let revision = if size.is_short { SHORT_OF_SIZE } else { SIZE };
                (revision, size.members, BTreeSet::new())
            }
        };
        Change::SetInSync(InSync {
            shard,
            expected_epoch,
            expected_revision,
            ack_mode: AckMode::Async,
            replicas,
        })
    }

    /// Returns the update that a change carries, if any.
    pub fn of(change: &Change) -> Option<(ShardId, CopiesUpdate)> {
        let Change::SetInSync(carrier) = change else {
            return None;
        };
        let update = match carrier.expected_revision {
            STALE => CopiesUpdate::Stale(carrier.expected_epoch, carrier.replicas.clone()),
            DISKLESS => CopiesUpdate::Diskless(*carrier.replicas.first()?),
            SAVES_FILES => CopiesUpdate::SavesFiles(*carrier.replicas.first()?),
            SIZE | SHORT_OF_SIZE => CopiesUpdate::Size(GroupSize {
                members: carrier.expected_epoch,
                is_short: carrier.expected_revision == SHORT_OF_SIZE,
            }),
            _ => return None,
        };
        Some((carrier.shard, update))
    }
}

impl Topology {
    pub(super) fn update_copies(
        &mut self,
        id: ShardId,
        update: CopiesUpdate,
    ) -> Result<(), Refusal> {
        let replicas = BTreeSet::from_iter(self.replicas(id).map(|(node, _)| node));
        let shard = self.shards.get_mut(&id).ok_or(Refusal::UnknownShard(id))?;
        let (primary, epoch, copies) = (shard.primary, shard.epoch, &mut shard.copies);
        match update {
            CopiesUpdate::Stale(expected, _) if expected != epoch => {
                return Err(Refusal::StaleEpoch {
                    shard: id,
                    epoch,
                    expected,
                });
            }
            CopiesUpdate::Stale(_, stale) => copies.stale = stale,
            CopiesUpdate::Diskless(node) => drop(copies.diskless.insert(node)),
            CopiesUpdate::SavesFiles(node) => drop(copies.diskless.remove(&node)),
            CopiesUpdate::Size(size) => copies.size = size,
        }
        // Nodes that have left the shard are dropped here, which bounds the sets.
        copies.stale.retain(|node| replicas.contains(node));
        copies
            .diskless
            .retain(|node| replicas.contains(node) || *node == primary);
        Ok(())
    }

    /// Returns the only shard of a replication group, and the size that is recorded there.
    pub fn group_size(&self) -> Option<(ShardId, GroupSize)> {
        let mut shards = self.shards.iter();
        let (id, shard) = shards.find(|(_, it)| !it.slots.is_empty())?;
        Some((*id, shard.copies.size))
    }

    /// Returns the change that lowers the size of a group when an operator removes `node`. The Raft leader records a size
    /// only while all members run, so it would count that node as missing.
    ///
    /// A group with a member too many keeps its size. So does one that is short, or replacing a node would hide that.
    pub fn resizing_for_removal(&self, node: NodeId) -> Option<Change> {
        let (shard, size) = self.group_size()?;
        let has_surplus = self.members().len() as u64 > size.members;
        if self.member(node).is_none() || has_surplus || size.is_short {
            return None;
        }
        let smaller = GroupSize {
            members: size.members - 1,
            ..size
        };
        Some(CopiesUpdate::Size(smaller).into_change(shard))
    }

    /// Marks a replica as stale until its primary finds that it has caught up.
    pub(crate) fn mark_stale(&mut self, node: NodeId) {
        if let Some(Role::Replica(id)) = self.role(node)
            && let Some(shard) = self.shards.get_mut(&id)
        {
            shard.copies.stale.insert(node);
        }
    }

    /// Appends the records of all shards to an encoded snapshot, unless there are none.
    pub(crate) fn append_annex(&self, snapshot: &mut Vec<u8>) {
        let records = self.shards.iter().map(|(id, shard)| (*id, &shard.copies));
        let records = BTreeMap::from_iter(records.filter(|(_, it)| **it != Copies::default()));
        if !records.is_empty() {
            let annex = encode(&records);
            snapshot.extend_from_slice(&annex);
            snapshot.extend_from_slice(&(annex.len() as u64).to_be_bytes());
            snapshot.extend_from_slice(ANNEX_MARK);
        }
    }

    /// Restores the records from the snapshot that this topology was decoded from.
    pub(crate) fn read_annex(&mut self, snapshot: &[u8]) -> Result<(), String> {
        let Some(rest) = snapshot.strip_suffix(ANNEX_MARK) else {
            return Ok(());
        };
        let annex = rest.split_last_chunk().and_then(|(rest, length)| {
            let length = usize::try_from(u64::from_be_bytes(*length)).ok()?;
            rest.get(rest.len().checked_sub(length)?..)
        });
        let annex = annex.ok_or("the annex of the snapshot has an invalid length")?;
        let records: BTreeMap<ShardId, Copies> = decode(annex).map_err(|error| error.0)?;
        for (id, copies) in records {
            let shard = self.shards.get_mut(&id);
            shard.ok_or("the annex names an unknown shard")?.copies = copies;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::TwoNodePolicy;
    use crate::failover::tests::plan::{ClusterShape, build_topology, node, shard};
    use crate::raft::state::State;

    const SHORT: GroupSize = GroupSize {
        members: 4,
        is_short: true,
    };

    /// Node 0 is the primary, node 1 is stale, and node 2 saves no files.
    fn topology() -> Topology {
        let plan = ClusterShape {
            shards: vec![3],
            witnesses: 0,
            policy: TwoNodePolicy::Consistent,
        };
        let mut topology = build_topology(&plan).0;
        for change in changes(topology.shards()[&shard(0)].epoch) {
            topology.apply(&change).expect("the update is valid");
        }
        topology
    }

    fn changes(epoch: u64) -> [Change; 4] {
        let updates = [
            CopiesUpdate::Stale(epoch, [node(1), node(7)].into()),
            CopiesUpdate::Diskless(node(2)),
            CopiesUpdate::SavesFiles(node(0)),
            CopiesUpdate::Size(SHORT),
        ];
        updates.map(|update| update.into_change(shard(0)))
    }

    #[test]
    fn the_records_survive_a_snapshot_that_earlier_releases_can_read() {
        let state = State::new(topology());
        let copies = Copies {
            stale: [node(1)].into(),
            diskless: [node(2)].into(),
            size: SHORT,
        };
        assert_eq!(state.topology.shards()[&shard(0)].copies, copies);
        let bytes = state.to_bytes();
        assert_eq!(State::from_bytes(&bytes), Ok(state.clone()));
        let earlier: State = decode(&bytes).expect("the annex is ignored");
        assert!(bytes.starts_with(&earlier.to_bytes()) && earlier != state);
    }

    #[test]
    fn an_earlier_release_refuses_each_update_and_changes_nothing() {
        let before = topology();
        for change in changes(before.shards()[&shard(0)].epoch) {
            let (Change::SetInSync(carrier), mut after) = (&change, before.clone()) else {
                panic!("{change:?} is unknown to earlier releases");
            };
            assert!(after.set_in_sync(carrier).is_err() && after == before);
        }
    }

    #[test]
    fn a_former_primary_cannot_change_the_stale_replicas() {
        let mut topology = topology();
        let epoch = topology.shards()[&shard(0)].epoch;
        let promotion = Change::forced(shard(0), epoch, node(2), false);
        topology.apply(&promotion).expect("the promotion is valid");
        let late = CopiesUpdate::Stale(epoch, BTreeSet::new()).into_change(shard(0));
        assert!(topology.apply(&late).is_err());
        assert_eq!(topology.shards()[&shard(0)].copies.stale, [node(1)].into());
    }

    #[test]
    fn an_operators_removal_lowers_the_size_of_a_group_that_is_neither_short_nor_too_large() {
        let sized = |members| {
            let size = GroupSize {
                members,
                is_short: false,
            };
            CopiesUpdate::Size(size).into_change(shard(0))
        };
        let mut topology = topology();
        assert_eq!(topology.resizing_for_removal(node(2)), None);

        topology.apply(&sized(3)).expect("the update is valid");
        assert_eq!(topology.resizing_for_removal(node(2)), Some(sized(2)));
        assert_eq!(topology.resizing_for_removal(node(7)), None);

        topology.apply(&sized(2)).expect("the update is valid");
        assert_eq!(topology.resizing_for_removal(node(2)), None);
    }

    #[test]
    fn a_damaged_annex_is_an_error_and_no_panic() {
        let mut annex = Vec::new();
        topology().append_annex(&mut annex);
        for at in 0..annex.len() {
            for byte in [0, 0x7f, 0xdd, 0xff] {
                let mut damaged = annex.clone();
                damaged[at] = byte;
                let _ = topology().read_annex(&damaged);
            }
        }
        assert!(topology().read_annex(&annex[1..]).is_err());
    }

    #[test]
    fn the_entries_and_the_annex_keep_their_bytes() {
        let mut bytes = encode(&changes(7));
        topology().append_annex(&mut bytes);
        let golden = include_bytes!("../../../tests/data/golden/copies-17.msgpack");
        assert_eq!(bytes, golden);
    }
}
