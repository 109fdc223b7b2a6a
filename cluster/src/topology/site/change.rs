//! The log entries about the other site.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    Claim, Claims, MirrorState, Pair, PeerKind, PeerNode, Site, SiteCause, SiteRole, Switch,
    SwitchStage,
};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::{
    Change, EmptyShardPolicy, ExternalPrimary, GoalChange, MigrationChange, PlanStep, SettingKey,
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

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SiteRefusal {
    Unpaired,
    Paired,
    NotStandby,
    IsStandby,
    Switching,
    /// The group replicates through REPLICAOF.
    Replicating,
    /// So many slots have no complete copy.
    Unsynced(usize),
    TooLarge,
    Stale,
}

impl fmt::Display for SiteRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SiteRefusal::Unpaired => "This deployment is not paired with another site",
            SiteRefusal::Paired => {
                "This deployment is paired with another site; `almandine standby detach` ends that"
            }
            SiteRefusal::NotStandby => "This site is already the active one",
            SiteRefusal::IsStandby => "A standby takes its slots from the active site",
            SiteRefusal::Switching => "The sites are switching roles",
            SiteRefusal::Replicating => {
                "This group replicates from another server; run REPLICAOF NO ONE first"
            }
            SiteRefusal::Unsynced(slots) => {
                return write!(f, "The standby has no complete copy of {slots} slot(s)");
            }
            SiteRefusal::TooLarge => {
                "The other site has too many addresses, or one that is too long"
            }
            SiteRefusal::Stale => "The state of the site has changed",
        })
    }
}

impl From<SiteRefusal> for Refusal {
    fn from(refusal: SiteRefusal) -> Refusal {
        Refusal::Site(refusal)
    }
}

fn check_addresses<'a>(
    addresses: impl IntoIterator<Item = &'a ExternalPrimary>,
    max: usize,
) -> Result<(), SiteRefusal> {
    let mut numbered = addresses.into_iter().enumerate();
    let fits =
        numbered.all(|(at, address)| at < max && address.host.len() <= ExternalPrimary::HOST_MAX);
    fits.then_some(()).ok_or(SiteRefusal::TooLarge)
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

    pub(super) fn site_mut(&mut self) -> Result<&mut Site, SiteRefusal> {
        let site = self.managed.site.as_deref_mut();
        site.filter(|site| site.role != SiteRole::Detached)
            .ok_or(SiteRefusal::Unpaired)
    }

    fn standby_mut(&mut self) -> Result<&mut Site, SiteRefusal> {
        let site = self.site_mut()?;
        site.is_standby()
            .then_some(site)
            .ok_or(SiteRefusal::NotStandby)
    }

    /// Refuses an ordinary change that would make the sites differ.
    pub(in crate::topology) fn check_site_allows(
        &self,
        change: &Change,
    ) -> Result<(), SiteRefusal> {
        let Some(site) = self.site() else {
            return Ok(());
        };
        let is_refused = match change {
            Change::SetExternalPrimary {
                external_primary, ..
            } if external_primary.is_some() || site.is_standby() => {
                return Err(SiteRefusal::Paired);
            }
            Change::AddSlots { .. }
            | Change::DelSlots { .. }
            | Change::FlushSlots { .. }
            | Change::MarkMigrating { .. }
            | Change::MarkImporting { .. }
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
            Change::AssignSlots { .. } => site.stops_writes(),
            Change::Settings(_) => site.stops_writes() && !site.is_standby(),
            _ => false,
        };
        match (is_refused, site.is_standby()) {
            (false, _) => Ok(()),
            (true, true) => Err(SiteRefusal::IsStandby),
            (true, false) => Err(SiteRefusal::Switching),
        }
    }

    pub(in crate::topology) fn change_site(
        &mut self,
        epoch: Option<u64>,
        change: &SiteChange,
        at_ms: u64,
    ) -> Result<(), Refusal> {
        if self.site().map(|site| site.epoch) != epoch {
            return Err(SiteRefusal::Stale.into());
        }
        let mut draft = self.clone();
        draft.apply_site_change(change, at_ms)?;
        draft.reconcile_mirrors();
        *self = draft;
        Ok(())
    }

    fn apply_site_change(&mut self, change: &SiteChange, at_ms: u64) -> Result<(), Refusal> {
        match change {
            SiteChange::Follow {
                seeds,
                sentinel_name,
            } => {
                let peer = sentinel_name
                    .clone()
                    .map_or(PeerKind::Unknown, PeerKind::Sentinel);
                self.start_pairing(Site::new(SiteRole::Standby, peer, seeds, at_ms))?;
            }
            SiteChange::Accept { cluster, seeds } => {
                let peer = PeerKind::Almandine(*cluster);
                self.start_pairing(Site::new(SiteRole::Active, peer, seeds, at_ms))?;
            }
            SiteChange::Adopt {
                epoch,
                role,
                cause,
                peer,
                pairs,
            } => {
                let site = self.site_mut()?;
                site.peer = peer.clone();
                if !site.is_standby() {
                    let state = MirrorState::Syncing;
                    site.pairs = pairs
                        .iter()
                        .map(|(&id, &peer)| (id, Pair { peer, state }))
                        .collect();
                }
                self.take_site_role(*epoch, *role, *cause, at_ms)?;
            }
            SiteChange::Locate(shards) => {
                check_addresses(
                    shards.values().flatten().map(|node| &node.address),
                    Site::PEER_NODES_MAX,
                )?;
                self.site_mut()?.peer_shards.clone_from(shards);
            }
            SiteChange::SetSeeds(seeds) => {
                check_addresses(seeds, Site::SEEDS_MAX)?;
                self.site_mut()?.seeds.clone_from(seeds);
            }
            &SiteChange::Pair { shard, peer } => self.pair_shard(shard, peer)?,
            SiteChange::Unpair(shard) => drop(self.site_mut()?.pairs.remove(shard)),
            SiteChange::Claim { node, claim } => self.claim_slots(*node, claim)?,
            SiteChange::Release { node, slots } => {
                let shard = self.require_primary(*node, "STANDBY")?;
                let own = self.shards[&shard].slots.intersection(slots);
                let site = self.standby_mut()?;
                site.claims.release(&own);
                site.switch.confirmed.clear();
            }
            SiteChange::Refuse { node } => self.set_mirror_state(*node, MirrorState::Refusing)?,
            SiteChange::CopySettings { revision, update } => {
                self.update_settings(update)?;
                self.standby_mut()?.copied_revision = Some(*revision);
            }
            SiteChange::CopyUsers { users, update } => {
                self.update_settings(update)?;
                self.standby_mut()?.copied_users.clone_from(users);
            }
            SiteChange::StartSwitch { number } => self.site_mut()?.switch.start(*number),
            SiteChange::ConfirmSwitch {
                node,
                number,
                stage,
            } => {
                let shard = self.require_primary(*node, "STANDBY")?;
                self.confirm_switch(shard, (*number, stage), at_ms)?;
            }
            SiteChange::AbortSwitch { number, reason } => {
                self.site_mut()?.switch.abort(*number, reason)
            }
            SiteChange::Promote { is_forced } => self.promote_site(*is_forced, at_ms)?,
            SiteChange::Detach => {
                let site = self.site_mut()?;
                if site.switch.is_running() {
                    return Err(SiteRefusal::Switching.into());
                }
                let epoch = site.epoch;
                self.take_site_role(epoch, SiteRole::Detached, SiteCause::Detach, at_ms)?;
            }
        }
        Ok(())
    }

    fn start_pairing(&mut self, new: Site) -> Result<(), SiteRefusal> {
        check_addresses(&new.seeds, Site::SEEDS_MAX)?;
        match self.site_mut() {
            Ok(site) if !(site.is_standby() && new.is_standby()) => {
                return Err(SiteRefusal::Paired);
            }
            Ok(site) if site.epoch > 0 => {
                site.seeds = new.seeds;
                let pairs = site.pairs.values_mut();
                for pair in pairs.filter(|pair| pair.state == MirrorState::Refusing) {
                    pair.state = MirrorState::Syncing;
                }
                return Ok(());
            }
            Ok(_) | Err(_) => {}
        }
        if self
            .shards
            .values()
            .any(|shard| shard.external_primary.is_some())
        {
            return Err(SiteRefusal::Replicating);
        }
        if new.is_standby() {
            self.stop_moving_slots(new.changed_ms);
        }
        self.managed.site = Some(Box::new(new));
        Ok(())
    }

    fn pair_shard(&mut self, shard: ShardId, peer: ShardId) -> Result<(), SiteRefusal> {
        let site = self.site_mut()?;
        if site.pairs.contains_key(&shard) || site.shard_for(peer).is_some() {
            return Err(SiteRefusal::Stale);
        }
        let state = MirrorState::Syncing;
        site.pairs.insert(shard, Pair { peer, state });
        Ok(())
    }

    fn set_mirror_state(&mut self, node: NodeId, state: MirrorState) -> Result<(), Refusal> {
        let shard = self.require_primary(node, "STANDBY")?;
        let pair = self.standby_mut()?.pairs.get_mut(&shard);
        pair.ok_or(SiteRefusal::Stale)?.state = state;
        Ok(())
    }

    fn claim_slots(&mut self, node: NodeId, claim: &Claim) -> Result<(), Refusal> {
        self.set_mirror_state(node, MirrorState::Synced)?;
        let site = self.standby_mut()?;
        let won = site.claims.won_by(claim);
        site.claims.record(claim.version, &won);
        if !won.is_empty() {
            site.switch.confirmed.clear();
        }
        self.assign_slots(node, &won, node, EmptyShardPolicy::Keep)
    }

    /// Fails if this is a standby that lacks a complete copy of the active site's data.
    pub fn require_synced_slots(&self) -> Result<(), SiteRefusal> {
        let synced = self
            .standby()
            .map_or_else(SlotSet::full, Site::synced_slots);
        match SlotSet::full().without(&synced).len() {
            0 => Ok(()),
            missing => Err(SiteRefusal::Unsynced(missing)),
        }
    }

    fn promote_site(&mut self, is_forced: bool, at_ms: u64) -> Result<(), SiteRefusal> {
        if !is_forced {
            self.require_synced_slots()?;
        }
        let site = self.standby_mut()?;
        let role = match site.peer {
            PeerKind::Almandine(_) => SiteRole::Active,
            _ => SiteRole::Detached,
        };
        let epoch = site.epoch.saturating_add(1);
        self.take_site_role(epoch, role, SiteCause::Promote, at_ms)
    }

    pub(super) fn take_site_role(
        &mut self,
        epoch: u64,
        role: SiteRole,
        cause: SiteCause,
        at_ms: u64,
    ) -> Result<(), SiteRefusal> {
        let site = self.site_mut()?;
        site.epoch = epoch;
        site.switch = Switch::default();
        let before = std::mem::replace(&mut site.role, role);
        if before == role {
            return Ok(());
        }
        site.cause = cause;
        site.changed_ms = at_ms;
        site.claims = Claims::default();
        site.copied_revision = None;
        let shards = self
            .shards
            .values()
            .filter(|shard| !shard.slots.is_empty())
            .count();
        if role == SiteRole::Standby {
            self.stop_moving_slots(at_ms);
        } else if before == SiteRole::Standby
            && shards > 0
            && let Some(goal) = &mut self.managed.goal
        {
            // The planner would otherwise undo the resharding that this site has followed.
            goal.layout.primaries = u16::try_from(shards).unwrap_or(u16::MAX);
            self.managed.goal_revision += 1;
        }
        Ok(())
    }

    fn stop_moving_slots(&mut self, at_ms: u64) {
        self.managed.migrations.cancel(at_ms, |_| true);
        for shard in self.shards.values_mut() {
            shard.migrating.clear();
            shard.importing.clear();
        }
    }
}
