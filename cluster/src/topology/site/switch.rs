//! A planned switch. It runs at the active site, or at the standby of a foreign source.
//!
//! ```text
//!   Idle ──▶ Preparing ──every shard confirms──▶ Draining ──every shard confirms──▶ the next epoch
//!                └────────────▶ Aborted ◀───────────┘
//! ```
//!
//! Writes resume only through an entry, so the order of the log decides between an abort and the last confirmation. S1
//! to S6 are the steps of the safety argument in `docs/site-safety.md`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::draft::Draft;
use super::{MirrorState, SiteCause, SiteRefusal, SiteRole};
use crate::id::ShardId;
use crate::topology::Topology;

/// A longer reason is truncated to this many characters.
const REASON_MAX: usize = 400;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    /// Counts the attempts in this site epoch, at both sites.
    pub number: u64,
    pub stage: SwitchStage,
    /// The shards that have completed the stage.
    pub confirmed: BTreeSet<ShardId>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchStage {
    #[default]
    Idle,
    /// Slot migrations finish, and the standby catches up. Writes continue.
    Preparing,
    /// Writes have stopped, and the standby receives the last ones.
    Draining,
    Aborted(String),
}

impl SwitchStage {
    pub fn name(&self) -> &'static str {
        match self {
            SwitchStage::Idle => "idle",
            SwitchStage::Preparing => "preparing",
            SwitchStage::Draining => "draining",
            SwitchStage::Aborted(_) => "aborted",
        }
    }
}

impl Switch {
    pub fn is_running(&self) -> bool {
        matches!(self.stage, SwitchStage::Preparing | SwitchStage::Draining)
    }

    pub(super) fn start(&mut self, number: u64) {
        if number > self.number {
            self.enter(number, SwitchStage::Preparing);
        }
    }

    pub(super) fn abort(&mut self, number: u64, reason: &str) {
        if number > self.number || (number == self.number && self.is_running()) {
            let reason = reason.chars().take(REASON_MAX).collect();
            self.enter(number, SwitchStage::Aborted(reason));
        }
    }

    fn enter(&mut self, number: u64, stage: SwitchStage) {
        *self = Switch {
            number,
            stage,
            confirmed: BTreeSet::new(),
        };
    }
}

/// Whether any slot is being migrated, atomically or key by key.
pub(crate) fn has_moving_slots(topology: &Topology) -> bool {
    let mut shards = topology.shards.values();
    !topology.migrations().active().is_empty()
        || shards.any(|shard| !shard.migrating.is_empty() || !shard.importing.is_empty())
}

impl Draft {
    pub(super) fn confirm_switch(
        &mut self,
        shard: ShardId,
        (number, stage): (u64, &SwitchStage),
        at_ms: u64,
    ) -> Result<(), SiteRefusal> {
        let ids = self.0.shards.keys().copied();
        let needed: BTreeSet<ShardId> = ids.filter(|&id| self.0.holds_data(id)).collect();
        let is_stable = !has_moving_slots(&self.0);
        let owned = self.0.shards().owned();
        let site = self.site_mut()?;
        site.require_synced_slots()?;
        let switch = &mut site.switch;
        // S5: after an abort, writes have resumed, so a confirmation that was on its way no longer holds.
        let is_current = switch.is_running() && switch.number == number && switch.stage == *stage;
        // S1: keys that move between two shards could arrive in a stream after its confirmation.
        if !is_current || !is_stable {
            return Err(SiteRefusal::Stale);
        }
        switch.confirmed.insert(shard);
        if !switch.confirmed.is_superset(&needed) {
            return Ok(());
        }
        if *stage == SwitchStage::Preparing {
            switch.enter(number, SwitchStage::Draining);
            return Ok(());
        }
        // S6: the old site's writes cannot resume after this entry, and only its epoch lets the new site begin.
        let epoch = site.epoch.saturating_add(1);
        if site.peer.is_foreign() {
            return self.take_role(epoch, SiteRole::Detached, SiteCause::Switch, at_ms);
        }
        self.take_role(epoch, SiteRole::Standby, SiteCause::Switch, at_ms)?;
        // Both sites have the same data now.
        let site = self.site_mut()?;
        site.claims.record(0, &owned);
        site.pairs.retain(|id, pair| {
            pair.state = MirrorState::Synced;
            needed.contains(id)
        });
        Ok(())
    }
}
