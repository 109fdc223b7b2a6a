//! Applies the log entries about the other site.

use std::collections::BTreeMap;

use super::{
    Claim, Claims, MirrorState, Pair, PeerKind, Site, SiteCause, SiteChange, SiteRefusal, SiteRole,
    Switch,
};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::slot::SlotSet;
use crate::topology::{AckMode, EmptyShardPolicy, ExternalPrimary, Homes, Topology};

/// A copy of the topology, which replaces it only if the whole entry succeeds.
pub(super) struct Draft(pub(super) Topology);

impl SiteChange {
    pub(in crate::topology) fn apply_to(
        &self,
        topology: &mut Topology,
        epoch: Option<u64>,
        at_ms: u64,
    ) -> Result<(), Refusal> {
        if topology.site().map(|site| site.epoch) != epoch {
            return Err(SiteRefusal::Stale.into());
        }
        let mut draft = Draft(topology.clone());
        draft.apply(self, at_ms)?;
        draft.reconcile_mirrors();
        *topology = draft.0;
        Ok(())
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

/// The pairs of a formerly active site. They count as synced, so that a site that was promoted without its data does not
/// replace this one unasked.
fn synced_pairs(peers: &BTreeMap<ShardId, ShardId>) -> BTreeMap<ShardId, Pair> {
    let state = MirrorState::Synced;
    peers
        .iter()
        .map(|(&id, &peer)| (id, Pair { peer, state }))
        .collect()
}

impl Draft {
    pub(super) fn site_mut(&mut self) -> Result<&mut Site, SiteRefusal> {
        let site = self.0.managed.site.as_deref_mut();
        site.filter(|site| site.role != SiteRole::Detached)
            .ok_or(SiteRefusal::Unpaired)
    }

    fn standby_mut(&mut self) -> Result<&mut Site, SiteRefusal> {
        let site = self.site_mut()?;
        site.is_standby()
            .then_some(site)
            .ok_or(SiteRefusal::NotStandby)
    }

    fn apply(&mut self, change: &SiteChange, at_ms: u64) -> Result<(), Refusal> {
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
                paired_ms,
                role,
                cause,
                peer,
                pairs,
            } => {
                let site = self.site_mut()?;
                site.peer = peer.clone();
                site.paired_ms = *paired_ms;
                if !site.is_standby() {
                    site.pairs = synced_pairs(pairs);
                }
                self.take_role(*epoch, *role, *cause, at_ms)?;
            }
            SiteChange::Locate(shards) => {
                let addresses = shards.values().flatten().map(|node| &node.address);
                check_addresses(addresses, Site::PEER_NODES_MAX)?;
                self.site_mut()?.peer_shards.clone_from(shards);
            }
            SiteChange::SetSeeds(seeds) => {
                check_addresses(seeds, Site::SEEDS_MAX)?;
                self.site_mut()?.seeds.clone_from(seeds);
            }
            &SiteChange::Pair { shard, peer } => self.pair_shard(shard, peer)?,
            SiteChange::Unpair(shard) => drop(self.site_mut()?.pairs.remove(shard)),
            SiteChange::Claim { node, claim } => self.claim_slots(*node, claim)?,
            SiteChange::Release { node, slots } => self.release_slots(*node, slots)?,
            SiteChange::Refuse { node } => self.set_mirror_state(*node, MirrorState::Refusing)?,
            SiteChange::CopySettings { revision, update } => {
                self.0.update_settings(update)?;
                self.standby_mut()?.copied_revision = Some(*revision);
            }
            SiteChange::CopyUsers { users, update } => {
                self.0.update_settings(update)?;
                self.standby_mut()?.copied_users.clone_from(users);
            }
            SiteChange::StartSwitch { number } => self.site_mut()?.switch.start(*number),
            SiteChange::ConfirmSwitch {
                node,
                number,
                stage,
            } => {
                let shard = self.0.require_primary(*node, "STANDBY")?;
                self.confirm_switch(shard, (*number, stage), at_ms)?;
            }
            SiteChange::AbortSwitch { number, reason } => {
                self.site_mut()?.switch.abort(*number, reason)
            }
            SiteChange::Promote { is_forced } => self.promote(*is_forced, at_ms)?,
            SiteChange::Detach => self.detach(at_ms)?,
        }
        Ok(())
    }

    fn release_slots(&mut self, node: NodeId, slots: &SlotSet) -> Result<(), Refusal> {
        let shard = self.0.require_primary(node, "STANDBY")?;
        let own = self.0.shards[&shard].slots.intersection(slots);
        let site = self.standby_mut()?;
        site.claims.release(&own);
        site.switch.confirmed.clear();
        Ok(())
    }

    fn detach(&mut self, at_ms: u64) -> Result<(), Refusal> {
        let site = self.site_mut()?;
        if site.switch.is_running() {
            return Err(SiteRefusal::Switching.into());
        }
        let epoch = site.epoch;
        self.take_role(epoch, SiteRole::Detached, SiteCause::Detach, at_ms)?;
        Ok(())
    }

    fn start_pairing(&mut self, mut new: Site) -> Result<(), SiteRefusal> {
        check_addresses(&new.seeds, Site::SEEDS_MAX)?;
        match self.site_mut() {
            Ok(site) if !(site.is_standby() && new.is_standby()) => {
                return Err(SiteRefusal::Paired);
            }
            Ok(site) if site.is_paired() => {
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
            .0
            .shards
            .values()
            .any(|shard| shard.external_primary.is_some())
        {
            return Err(SiteRefusal::Replicating);
        }
        // The streams may still have the markers of an earlier pairing.
        new.slot_revision = self
            .0
            .last_site()
            .map_or(new.slot_revision, |last| last.slot_revision);
        if new.is_standby() {
            self.stop_moving_slots(new.changed_ms);
            self.0.managed.databases.end_change();
            self.0.managed.databases.layout.homes = Homes::default();
            self.0.managed.databases.layout.journals_messages = false;
        }
        self.0.managed.site = Some(Box::new(new));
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
        let shard = self.0.require_primary(node, "STANDBY")?;
        let pair = self.standby_mut()?.pairs.get_mut(&shard);
        pair.ok_or(SiteRefusal::Stale)?.state = state;
        Ok(())
    }

    fn claim_slots(&mut self, node: NodeId, claim: &Claim) -> Result<(), Refusal> {
        self.set_mirror_state(node, MirrorState::Synced)?;
        let id = self.0.require_primary(node, "STANDBY")?;
        let before = self.0.complete_slots(id);
        let site = self.standby_mut()?;
        let won = site.claims.won_by(claim);
        site.claims.record(claim.version, &won);
        if !won.is_empty() {
            site.switch.confirmed.clear();
        }
        self.0
            .assign_slots(node, &won, node, EmptyShardPolicy::Keep)?;
        let epoch = self.0.next_epoch()?;
        if !won.without(&before).is_empty()
            && let Some(shard) = self
                .0
                .shards
                .get_mut(&id)
                .filter(|shard| shard.ack_mode == AckMode::Async)
        {
            // As after a migration, an unreachable replica lacks the keys, and must sync before it may be promoted.
            shard.revision += 1;
            self.0.set_epoch(id, epoch);
        }
        Ok(())
    }

    fn promote(&mut self, is_forced: bool, at_ms: u64) -> Result<(), SiteRefusal> {
        // P1 in `docs/site-safety.md`: a slot without a claim may lack keys of any age.
        if !is_forced {
            self.standby_mut()?.require_synced_slots()?;
        }
        let site = self.standby_mut()?;
        let role = match site.peer {
            PeerKind::Almandine(_) => SiteRole::Active,
            _ => SiteRole::Detached,
        };
        let epoch = site.epoch.saturating_add(1);
        self.take_role(epoch, role, SiteCause::Promote, at_ms)
    }

    pub(super) fn take_role(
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
        self.0.managed.databases.end_change();
        let shards = self
            .0
            .shards
            .values()
            .filter(|shard| !shard.slots.is_empty())
            .count();
        if role == SiteRole::Standby {
            self.stop_moving_slots(at_ms);
        } else if before == SiteRole::Standby
            && shards > 0
            && let Some(goal) = &mut self.0.managed.goal
        {
            // The planner would otherwise undo the resharding that this site has followed.
            goal.layout.primaries = u16::try_from(shards).unwrap_or(u16::MAX);
            self.0.managed.goal_revision += 1;
        }
        Ok(())
    }

    fn stop_moving_slots(&mut self, at_ms: u64) {
        self.0.managed.migrations.cancel(at_ms, |_| true);
        for shard in self.0.shards.values_mut() {
            shard.migrating.clear();
            shard.importing.clear();
        }
    }

    /// Points each shard of a standby at its counterpart, and hides the keys of the slots that it does not own.
    fn reconcile_mirrors(&mut self) {
        let Some(site) = self.0.managed.site.as_deref_mut() else {
            return;
        };
        site.pairs.retain(|id, _| self.0.shards.contains_key(id));
        for (&id, shard) in self.0.shards.iter_mut() {
            let source = site.counterpart(id).first().filter(|_| site.is_standby());
            shard.external_primary = source.map(|node| node.address.clone());
            if site.is_standby() && site.pairs.contains_key(&id) {
                let unowned = SlotSet::full().without(&shard.slots);
                self.0.managed.migrations.mark_copied(id, &unowned);
            }
        }
    }
}
