//! Topology changes, as stored in Raft log entries.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::ClientAddress;
use super::{
    Address, CopiesUpdate, DatabaseChange, EmptyShardPolicy, ExternalPrimary, GoalChange, InSync,
    MemberKey, MigrationChange, Role, SettingsUpdate, Shard, SiteChange, Topology,
};
use crate::id::{NodeId, ShardId};
use crate::planted::Bug;
use crate::refusal::Refusal;
use crate::slot::{Slot, SlotSet};

/// A change to the topology. It is validated when it is applied, because the proposer's view may be stale. Applying the
/// same change twice is harmless. `migrations` has the stored form and the cluster version of each change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// CLUSTER ADDSLOTS: assigns unowned slots.
    AddSlots { node: NodeId, slots: SlotSet },
    /// CLUSTER DELSLOTS: unassigns slots. Any node may propose it, which is how tools reclaim the slots of a dead
    /// primary.
    DelSlots { slots: SlotSet },
    /// CLUSTER FLUSHSLOTS: unassigns all of the node's slots.
    FlushSlots { node: NodeId },
    /// CLUSTER SETSLOT MIGRATING.
    MarkMigrating {
        node: NodeId,
        slot: Slot,
        to: NodeId,
    },
    /// CLUSTER SETSLOT IMPORTING.
    MarkImporting {
        node: NodeId,
        slot: Slot,
        from: NodeId,
    },
    /// CLUSTER SETSLOT STABLE.
    MarkStable { node: NodeId, slot: Slot },
    /// CLUSTER SETSLOT NODE, run on the node `by`.
    AssignSlots {
        by: NodeId,
        slots: SlotSet,
        to: NodeId,
        emptied: EmptyShardPolicy,
    },
    /// CLUSTER REPLICATE.
    Replicate { node: NodeId, primary: NodeId },
    /// CLUSTER SET-CONFIG-EPOCH.
    SetConfigEpoch { node: NodeId, epoch: u64 },
    /// CLUSTER BUMPEPOCH.
    BumpEpoch { node: NodeId },
    /// Carries over a joining node's slots and epoch, as far as they are not taken in this cluster.
    AdoptSlots {
        node: NodeId,
        slots: SlotSet,
        epoch: u64,
    },
    /// Makes `candidate` the shard's primary, if the shard is still at `expected_epoch`.
    Promote {
        shard: ShardId,
        expected_epoch: u64,
        candidate: NodeId,
    },
    /// CLUSTER FAILOVER TAKEOVER: like `Promote`, but ignores the in-sync set.
    TakeOver {
        shard: ShardId,
        expected_epoch: u64,
        candidate: NodeId,
    },
    /// Sets the shard's acknowledgement mode and in-sync set.
    SetInSync(InSync),
    /// Updates the records about the copies of a shard's data.
    Copies {
        shard: ShardId,
        update: CopiesUpdate,
    },
    /// Updates a node's address.
    SetAddress { node: NodeId, address: Address },
    /// REPLICAOF on the primary of a replication group: starts or stops replication from an external server.
    SetExternalPrimary {
        node: NodeId,
        external_primary: Option<ExternalPrimary>,
    },
    /// Creates or advances atomic slot migrations. `at_ms` is the proposer's Unix time.
    Migration { change: MigrationChange, at_ms: u64 },
    /// Changes the numbers of shards and replicas set with CLUSTER LAYOUT, or takes steps toward them.
    Goal { change: GoalChange, at_ms: u64 },
    /// Changes the cluster-wide settings.
    Settings(SettingsUpdate),
    SetClientAddress {
        node: NodeId,
        address: ClientAddress,
    },
    /// Changes the pairing with another site, if its epoch is still `epoch`.
    Site {
        epoch: Option<u64>,
        change: Box<SiteChange>,
        at_ms: u64,
    },
    /// Changes the number of databases, or the kind of one.
    Database(DatabaseChange),
    /// Lets voters grant leases of up to this length, unless the limit is already higher.
    RaiseLeaseLimit { limit_ms: u64 },
    /// Registers or withdraws a member's public key.
    SetMemberKey {
        node: NodeId,
        key: Option<MemberKey>,
    },
}

impl Change {
    /// CLUSTER FAILOVER FORCE or TAKEOVER.
    pub fn forced(
        shard: ShardId,
        expected_epoch: u64,
        candidate: NodeId,
        is_takeover: bool,
    ) -> Change {
        match is_takeover {
            true => Change::TakeOver {
                shard,
                expected_epoch,
                candidate,
            },
            false => Change::Promote {
                shard,
                expected_epoch,
                candidate,
            },
        }
    }
}

/// The reply to a successful change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    Done,
    /// The shard's epoch is new.
    Bumped(u64),
    /// The shard's epoch was already the highest.
    Still(u64),
}

impl fmt::Display for Applied {
    /// Formats the status reply.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Applied::Done => f.write_str("OK"),
            Applied::Bumped(epoch) => write!(f, "BUMPED {epoch}"),
            Applied::Still(epoch) => write!(f, "STILL {epoch}"),
        }
    }
}

impl Topology {
    /// Returns whether the change would succeed without changing anything.
    pub(crate) fn is_no_op(&self, change: &Change) -> bool {
        let mut after = self.clone();
        after.apply(change) == Ok(Applied::Done) && after == *self
    }

    /// Applies a change atomically.
    pub fn apply(&mut self, change: &Change) -> Result<Applied, Refusal> {
        self.require_no_migration(change)?;
        self.site()
            .map_or(Ok(()), |site| site.check_allows(change))?;
        match change {
            Change::Site {
                epoch,
                change,
                at_ms,
            } => change.apply_to(self, *epoch, *at_ms),
            Change::Migration { change, at_ms } => self.change_migration(change, *at_ms),
            Change::Goal { change, at_ms } => self.change_goal(change, *at_ms),
            Change::Settings(update) => self.update_settings(update),
            Change::Database(change) => change.apply_to(self),
            Change::RaiseLeaseLimit { limit_ms } => {
                self.raise_lease_limit(*limit_ms);
                Ok(())
            }
            Change::SetMemberKey { node, key } => {
                self.set_member_key(*node, *key);
                Ok(())
            }
            Change::AddSlots { node, slots } => self.add_slots(*node, slots),
            Change::DelSlots { slots } => self.shards.del_slots(slots),
            Change::FlushSlots { node } => self.flush_slots(*node),
            Change::MarkMigrating { node, slot, to } => self.mark_migrating(*node, *slot, *to),
            Change::MarkImporting { node, slot, from } => self.mark_importing(*node, *slot, *from),
            Change::MarkStable { node, slot } => self.mark_stable(*node, *slot),
            Change::AssignSlots {
                by,
                slots,
                to,
                emptied,
            } => self.assign_slots(*by, slots, *to, *emptied),
            Change::Replicate { node, primary } => self.replicate(*node, *primary),
            Change::SetConfigEpoch { node, epoch } => self.set_config_epoch(*node, *epoch),
            Change::BumpEpoch { node } => return self.bump_epoch(*node),
            Change::AdoptSlots { node, slots, epoch } => self.carry_over(*node, slots, *epoch),
            Change::Promote {
                shard,
                expected_epoch,
                candidate,
            } => self.promote(*shard, *expected_epoch, *candidate, Shard::may_promote),
            Change::TakeOver {
                shard,
                expected_epoch,
                candidate,
            } => self.promote(*shard, *expected_epoch, *candidate, |_, _| true),
            Change::SetInSync(update) => self.set_in_sync(update),
            // The records are only advice, so the rest of the topology must not change with them.
            Change::Copies { shard, update } => return self.update_copies(*shard, update),
            Change::SetClientAddress { node, address } => {
                self.set_client_address(*node, *address);
                Ok(())
            }
            Change::SetAddress { node, address } => self.set_address(*node, address),
            Change::SetExternalPrimary {
                node,
                external_primary,
            } => self.set_external_primary(*node, external_primary.as_ref()),
        }?;
        // The initial layout is obsolete once any slot has an owner.
        let is_owned = self.shards.values().any(|shard| !shard.slots.is_empty());
        self.layout = self.layout.filter(|_| !is_owned);
        self.managed.migrations.reconcile(&self.shards);
        Ok(Applied::Done)
    }

    /// Refuses CLUSTER SETSLOT for a slot in an atomic migration, and for one that must move atomically.
    fn require_no_migration(&self, change: &Change) -> Result<(), Refusal> {
        match change {
            &Change::MarkMigrating { slot, .. } | &Change::MarkImporting { slot, .. } => {
                match self.databases().database_in(slot) {
                    Some(db) => Err(Refusal::WholeDatabase(slot, db)),
                    None => self
                        .migrations()
                        .require_stable(&SlotSet::from_iter([slot])),
                }
            }
            Change::AssignSlots { slots, .. } => self.migrations().require_stable(slots),
            _ => Ok(()),
        }
    }

    /// Returns the shard whose primary is `node`, or the error for the primary-only `command`.
    pub(super) fn require_primary(
        &self,
        node: NodeId,
        command: &'static str,
    ) -> Result<ShardId, Refusal> {
        match self.role(node) {
            Some(Role::Primary(shard)) => Ok(shard),
            Some(Role::Replica(_) | Role::Witness) => Err(Refusal::OnlyPrimaries(command)),
            None => Err(Refusal::UnknownNode(node)),
        }
    }

    pub(super) fn replicate(&mut self, node: NodeId, primary: NodeId) -> Result<(), Refusal> {
        let target = match self.role(primary) {
            Some(_) if node == primary => {
                return Err(Refusal::ReplicatesItself);
            }
            Some(Role::Primary(target)) => target,
            Some(Role::Replica(_)) => {
                return Err(Refusal::ReplicatesReplica);
            }
            // Clients do not see a witness.
            Some(Role::Witness) | None => return Err(Refusal::UnknownNode(primary)),
        };
        match self.role(node) {
            Some(Role::Primary(own)) if self.shards[&own].slots.is_empty() => {
                self.merge_shard(own, target);
            }
            Some(Role::Primary(_)) => {
                return Err(Refusal::NotEmpty);
            }
            Some(Role::Replica(_)) => {
                if let Some(member) = self.members.get_mut(&node)
                    && member.shard != target
                {
                    let old_shard = std::mem::replace(&mut member.shard, target);
                    if let Some(old_shard) = self.shards.get_mut(&old_shard) {
                        old_shard.remove_from_in_sync(node);
                    }
                }
            }
            Some(Role::Witness) => {
                return Err(Refusal::Witness);
            }
            None => return Err(Refusal::UnknownNode(node)),
        }
        Ok(())
    }

    /// Moves all members of a shard without slots into another as replicas, since replication is never chained.
    pub(super) fn merge_shard(&mut self, shard: ShardId, into: ShardId) {
        for member in self.members.values_mut() {
            if member.shard == shard {
                member.shard = into;
            }
        }
        self.remove_shard(shard);
    }

    fn promote(
        &mut self,
        shard: ShardId,
        expected: u64,
        candidate: NodeId,
        is_eligible: impl Fn(&Shard, NodeId) -> bool,
    ) -> Result<(), Refusal> {
        let is_member = match self.role(candidate) {
            Some(Role::Primary(own) | Role::Replica(own)) => own == shard,
            Some(Role::Witness) | None => false,
        };
        if !is_member {
            return Err(Refusal::NotInShard(candidate, shard));
        }
        let state = &self.shards[&shard];
        let &Shard { epoch, primary, .. } = state;
        if epoch != expected && !Bug::UncheckedEpoch.is_planted() {
            return Err(Refusal::StaleEpoch {
                shard,
                epoch,
                expected,
            });
        }
        if primary == candidate {
            return Ok(());
        }
        if !is_eligible(state, candidate) && !Bug::LaggingSuccessor.is_planted() {
            return Err(Refusal::CandidateNotInSync(candidate, shard));
        }
        let next = self.next_epoch()?;
        if let Some(shard) = self.shards.get_mut(&shard) {
            shard.promote(candidate);
        }
        if !Bug::UnraisedEpoch.is_planted() {
            self.set_epoch(shard, next);
        }
        let promoted = &self.shards[&shard];
        assert!(
            promoted.epoch > epoch || Bug::UnraisedEpoch.is_planted(),
            "a promotion raises the epoch, which voids all other proposals for the old primary"
        );
        assert!(
            !promoted.in_sync.contains(&primary) && !promoted.in_sync.contains(&candidate),
            "neither the new nor the old primary is an in-sync replica"
        );
        Ok(())
    }

    fn set_external_primary(
        &mut self,
        node: NodeId,
        external_primary: Option<&ExternalPrimary>,
    ) -> Result<(), Refusal> {
        let own = self.require_primary(node, "REPLICAOF")?;
        if external_primary
            .is_some_and(|external_primary| external_primary.host.len() > ExternalPrimary::HOST_MAX)
        {
            return Err(Refusal::HostTooLong);
        }
        if let Some(shard) = self.shards.get_mut(&own) {
            shard.external_primary = external_primary.cloned();
        }
        Ok(())
    }

    /// Returns the topology as it will be once `node` has this address. An unknown IP address keeps the stored one.
    pub fn with_address(&self, node: NodeId, mut address: Address) -> Cow<'_, Topology> {
        let mut topology = Cow::Borrowed(self);
        if let Some(member) = self.member(node) {
            address.ip = address.ip.or(member.address.ip);
            if address != member.address {
                // An address that is refused here will not be committed either.
                let _ = topology.to_mut().set_address(node, &address);
            }
        }
        topology
    }

    fn set_address(&mut self, node: NodeId, address: &Address) -> Result<(), Refusal> {
        if !Address::is_hostname(&address.hostname) {
            return Err(Refusal::BadHostname);
        }
        let member = self
            .members
            .get_mut(&node)
            .ok_or(Refusal::UnknownNode(node))?;
        member.address = address.clone();
        Ok(())
    }
}
