//! The log entries about the other site.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Claim, PeerKind, PeerNode, Site, SiteCause, SiteRole, SwitchStage};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::{
    Change, DatabaseChange, ExternalPrimary, GoalChange, MigrationChange, PlanStep, SettingKey,
    SettingsUpdate, Topology,
};

/// Where a variant has a `node`, that must be the primary of the shard that it speaks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteChange {
    /// Makes this deployment a standby. On a standby it replaces the seeds, and lets refusing shards sync.
    Follow {
        seeds: Vec<ExternalPrimary>,
        sentinel_name: Option<String>,
    },
    /// Makes this deployment the source of a standby.
    Accept {
        cluster: ClusterId,
        seeds: Vec<ExternalPrimary>,
    },
    /// Moves to the peer's higher epoch. `pairs` maps this site's shards to their counterparts.
    Adopt {
        epoch: u64,
        paired_ms: u64,
        role: SiteRole,
        cause: SiteCause,
        peer: PeerKind,
        pairs: BTreeMap<ShardId, ShardId>,
    },
    Locate(BTreeMap<ShardId, Vec<PeerNode>>),
    SetSeeds(Vec<ExternalPrimary>),
    Pair {
        shard: ShardId,
        peer: ShardId,
    },
    Unpair(ShardId),
    Claim {
        node: NodeId,
        claim: Claim,
    },
    /// The shard is about to delete its copy of these slots, although no other shard has one.
    Release {
        node: NodeId,
        slots: SlotSet,
    },
    Refuse {
        node: NodeId,
    },
    CopySettings {
        revision: u64,
        update: SettingsUpdate,
    },
    CopyUsers {
        users: BTreeSet<SettingKey>,
        update: SettingsUpdate,
    },
    StartSwitch {
        number: u64,
    },
    ConfirmSwitch {
        node: NodeId,
        number: u64,
        stage: SwitchStage,
    },
    AbortSwitch {
        number: u64,
        reason: String,
    },
    Promote {
        is_forced: bool,
    },
    Detach,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SiteRefusal {
    #[error("This deployment is not paired with another site")]
    Unpaired,
    #[error("This deployment is paired with another site; `almandine standby detach` ends that")]
    Paired,
    #[error("This site is already the active one")]
    NotStandby,
    #[error("A standby takes its slots from the active site")]
    IsStandby,
    #[error("The sites are switching roles")]
    Switching,
    /// The group replicates through REPLICAOF.
    #[error("This group replicates from another server; run REPLICAOF NO ONE first")]
    Replicating,
    /// So many slots have no complete copy.
    #[error("The standby has no complete copy of {0} slot(s)")]
    Unsynced(usize),
    #[error("The other site has too many addresses, or one that is too long")]
    TooLarge,
    #[error("The state of the site has changed")]
    Stale,
}

impl From<SiteRefusal> for Refusal {
    fn from(refusal: SiteRefusal) -> Refusal {
        Refusal::Site(refusal)
    }
}

impl Site {
    /// Refuses an ordinary change that would make the sites differ.
    pub(in crate::topology) fn check_allows(&self, change: &Change) -> Result<(), SiteRefusal> {
        let is_refused = match change {
            Change::SetExternalPrimary {
                external_primary, ..
            } if external_primary.is_some() || self.is_standby() => {
                return Err(SiteRefusal::Paired);
            }
            Change::AddSlots { .. }
            | Change::DelSlots { .. }
            | Change::FlushSlots { .. }
            | Change::MarkMigrating { .. }
            | Change::MarkImporting { .. }
            | Change::Database(DatabaseChange::Begin { .. })
            | Change::Migration {
                change: MigrationChange::Create(_),
                ..
            } => self.has_fixed_slots(),
            Change::Goal {
                change: GoalChange::Advance { steps, .. },
                ..
            } => {
                let moves_slots =
                    |step| matches!(step, &PlanStep::Assign { .. } | &PlanStep::Migrate(_));
                self.has_fixed_slots() && steps.iter().any(moves_slots)
            }
            Change::AssignSlots { .. } => self.stops_writes(),
            Change::Settings(_) => self.stops_writes() && !self.is_standby(),
            _ => false,
        };
        match (is_refused, self.is_standby()) {
            (false, _) => Ok(()),
            (true, true) => Err(SiteRefusal::IsStandby),
            (true, false) => Err(SiteRefusal::Switching),
        }
    }
}

impl Site {
    /// Returns the change to another epoch that keeps the pairs.
    fn enter(&self, epoch: u64, role: SiteRole) -> SiteChange {
        SiteChange::Adopt {
            epoch,
            paired_ms: self.paired_ms,
            role,
            cause: SiteCause::Promote,
            peer: self.peer.clone(),
            pairs: self.pairs.iter().map(|(&id, it)| (id, it.peer)).collect(),
        }
    }

    /// Returns the reaction to a peer that has told only that it is active in this epoch.
    pub fn yield_to(&self, epoch: u64) -> Option<SiteChange> {
        (epoch > self.epoch).then(|| self.enter(epoch, SiteRole::Standby))
    }

    /// Returns the change that raises the epoch of a promoted site to the Unix time, so that it supersedes the earlier
    /// promotions of the other site, including those that this one has not learned of. One site takes the odd numbers.
    pub fn date_promotion(&self, own: ClusterId, now_ms: u64) -> Option<SiteChange> {
        let PeerKind::Almandine(peer) = self.peer else {
            return None;
        };
        let epoch = now_ms.max(self.epoch.saturating_add(1));
        let epoch = epoch.saturating_add((epoch ^ u64::from(own > peer)) & 1);
        Some(self.enter(epoch, SiteRole::Active))
    }
}

impl Topology {
    /// Returns an entry that takes effect only in the current site epoch.
    pub fn site_entry(&self, change: SiteChange, at_ms: u64) -> Change {
        Change::Site {
            epoch: self.site().map(|site| site.epoch),
            change: Box::new(change),
            at_ms,
        }
    }
}
