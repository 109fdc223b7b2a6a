//! The stored form of a [`Change`].
//!
//! Release 0.10.0 added [`Change::Copies`] without ruling out a rollback. It is therefore stored as a `SetInSync` with a
//! revision that no shard ever has, which earlier releases refuse as outdated.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::id::{NodeId, ShardId};
use crate::slot::{Slot, SlotSet};
use crate::topology::{
    AckMode, Address, Change, ClientAddress, CopiesUpdate, DatabaseChange, EmptyShardPolicy,
    ExternalPrimary, GoalChange, GroupSize, InSync, MemberKey, MigrationChange, SettingsUpdate,
    SiteChange,
};

/// The values of [`InSync::expected_revision`] that select a [`CopiesUpdate`].
const STALE: u64 = u64::MAX;
const DISKLESS: u64 = u64::MAX - 1;
const SAVES_FILES: u64 = u64::MAX - 2;
const SIZE: u64 = u64::MAX - 3;
const SHORT_OF_SIZE: u64 = u64::MAX - 4;

/// A variant is stored by its name, and its fields in this order. The compiler checks the rows against [`Change`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "Change")]
#[rustfmt::skip]
enum StoredChange {
    AddSlots { node: NodeId, slots: SlotSet },
    DelSlots { slots: SlotSet },
    FlushSlots { node: NodeId },
    MarkMigrating { node: NodeId, slot: Slot, to: NodeId },
    MarkImporting { node: NodeId, slot: Slot, from: NodeId },
    #[serde(rename = "CloseSlot")]
    MarkStable { node: NodeId, slot: Slot },
    #[serde(rename = "GiveSlots")]
    AssignSlots { by: NodeId, slots: SlotSet, to: NodeId, #[serde(with = "StoredPolicy")] emptied: EmptyShardPolicy },
    Replicate { node: NodeId, primary: NodeId },
    SetConfigEpoch { node: NodeId, epoch: u64 },
    BumpEpoch { node: NodeId },
    #[serde(rename = "Bring")]
    AdoptSlots { node: NodeId, slots: SlotSet, epoch: u64 },
    Promote { shard: ShardId, expected_epoch: u64, candidate: NodeId },
    TakeOver { shard: ShardId, expected_epoch: u64, candidate: NodeId },
    SetInSync(InSync),
    #[serde(rename = "Move")]
    SetAddress { node: NodeId, address: Address },
    #[serde(rename = "FollowOutside")]
    SetExternalPrimary { node: NodeId, external_primary: Option<ExternalPrimary> },
    Migration { change: MigrationChange, at_ms: u64 },
    Goal { change: GoalChange, at_ms: u64 },
    Settings(SettingsUpdate),
    SetClientAddress { node: NodeId, address: ClientAddress },
    Site { epoch: Option<u64>, change: Box<SiteChange>, at_ms: u64 },
    Database(DatabaseChange),
    RaiseLeaseLimit { limit_ms: u64 },
    SetMemberKey { node: NodeId, key: Option<MemberKey> },
    #[serde(skip)]
    Copies { shard: ShardId, update: CopiesUpdate },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "EmptyShardPolicy")]
enum StoredPolicy {
    #[serde(rename = "Stays")]
    Keep,
    #[serde(rename = "Follows")]
    Replicate,
}

impl Serialize for Change {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            Change::Copies { shard, update } => {
                StoredChange::serialize(&Change::SetInSync(pack_copies(*shard, update)), out)
            }
            _ => StoredChange::serialize(self, out),
        }
    }
}

impl<'de> Deserialize<'de> for Change {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Change, D::Error> {
        let change = StoredChange::deserialize(input)?;
        match &change {
            Change::SetInSync(stored) if let Some(update) = unpack_copies(stored) => {
                Ok(update.into_change(stored.shard))
            }
            _ => Ok(change),
        }
    }
}

fn pack_copies(shard: ShardId, update: &CopiesUpdate) -> InSync {
    let (expected_revision, expected_epoch, replicas) = match update {
        CopiesUpdate::Stale(epoch, replicas) => (STALE, *epoch, replicas.clone()),
        CopiesUpdate::Diskless(node) => (DISKLESS, 0, BTreeSet::from([*node])),
        CopiesUpdate::SavesFiles(node) => (SAVES_FILES, 0, BTreeSet::from([*node])),
        CopiesUpdate::Size(size) if size.is_short => (SHORT_OF_SIZE, size.members, BTreeSet::new()),
        CopiesUpdate::Size(size) => (SIZE, size.members, BTreeSet::new()),
    };
    InSync {
        shard,
        expected_epoch,
        expected_revision,
        ack_mode: AckMode::Async,
        replicas,
    }
}

fn unpack_copies(stored: &InSync) -> Option<CopiesUpdate> {
    Some(match stored.expected_revision {
        STALE => CopiesUpdate::Stale(stored.expected_epoch, stored.replicas.clone()),
        DISKLESS => CopiesUpdate::Diskless(*stored.replicas.first()?),
        SAVES_FILES => CopiesUpdate::SavesFiles(*stored.replicas.first()?),
        SIZE | SHORT_OF_SIZE => CopiesUpdate::Size(GroupSize {
            members: stored.expected_epoch,
            is_short: stored.expected_revision == SHORT_OF_SIZE,
        }),
        _ => return None,
    })
}
