//! Decides when a shard confirms a stage of a switch, and when the switch is aborted.

use super::foreign::Fence;
use super::{Local, PollResult, Sample};
use crate::topology::{Site, SiteChange, SwitchStage, has_moving_slots};

/// Slot migrations must finish within this time.
const PREPARING_MS: u64 = 30_000;
/// The longest that writes stop for a switch that fails.
const DRAINING_MS: u64 = 5000;
/// Other nodes abort this much later than a primary that knows the reason.
const BYSTANDER_DELAY_MS: u64 = 500;
/// Writes are stopped only if the standby has stored an offset within this time.
const CATCH_UP_MS: u64 = 2500;

#[derive(Debug, Default)]
pub(super) struct SwitchProgress {
    /// The site epoch, the number and the stage that the other fields refer to.
    stage: (u64, u64, SwitchStage),
    since_ms: u64,
    /// The position of the active site that the standby must reach, and when it was taken.
    target: Option<(u64, Sample)>,
    pub(super) obstacle: Option<String>,
}

fn runs_here(site: &Site) -> bool {
    !site.is_standby() || site.peer.is_foreign()
}

impl SwitchProgress {
    /// Returns when the stage times out, if a switch is running.
    fn deadline_ms(&mut self, site: &Site, now_ms: u64) -> Option<u64> {
        let stage = (site.epoch, site.switch.number, site.switch.stage.clone());
        if self.stage != stage {
            *self = SwitchProgress {
                stage,
                since_ms: now_ms,
                ..SwitchProgress::default()
            };
        }
        let limit_ms = match site.switch.stage {
            SwitchStage::Preparing if runs_here(site) => PREPARING_MS,
            SwitchStage::Preparing => PREPARING_MS + 2 * DRAINING_MS,
            SwitchStage::Draining => DRAINING_MS,
            SwitchStage::Idle | SwitchStage::Aborted(_) => return None,
        };
        Some(self.since_ms + limit_ms)
    }

    pub(super) fn tick(&mut self, site: &Site, now_ms: u64) -> Option<SiteChange> {
        let deadline_ms = self.deadline_ms(site, now_ms)?;
        let (delay_ms, reason) = match &self.obstacle {
            Some(obstacle) => (0, obstacle.as_str()),
            None if runs_here(site) => {
                (BYSTANDER_DELAY_MS, "the primary of a shard did not confirm")
            }
            None => (0, "the active site did not yield"),
        };
        (now_ms > deadline_ms + delay_ms).then(|| SiteChange::AbortSwitch {
            number: site.switch.number,
            reason: reason.to_owned(),
        })
    }

    /// `poll_result` is an error if the poll has failed.
    pub(super) fn step(
        &mut self,
        local: &Local<'_>,
        site: &Site,
        poll_result: Result<&PollResult, &str>,
    ) -> Option<SiteChange> {
        self.obstacle = None;
        self.deadline_ms(site, local.now.ms)?;
        let (number, stage) = (site.switch.number, site.switch.stage.clone());
        let shard = local
            .shard()
            .filter(|&shard| local.topology.holds_data(shard))?;
        if !runs_here(site) || !local.is_acting_primary || site.switch.confirmed.contains(&shard) {
            return None;
        }
        match poll_result.and_then(|poll_result| self.check(local, site, poll_result)) {
            Ok(()) => Some(SiteChange::ConfirmSwitch {
                node: local.myself,
                number,
                stage,
            }),
            Err(obstacle) => {
                let node = local.topology.label(local.myself);
                self.obstacle = Some(match local.topology.shards().len() {
                    1 => obstacle.to_owned(),
                    _ => format!("in the shard of {node}: {obstacle}"),
                });
                None
            }
        }
    }

    fn check<'a>(
        &mut self,
        local: &Local<'_>,
        site: &Site,
        poll_result: &'a PollResult,
    ) -> Result<(), &'a str> {
        let sample = poll_result
            .sample
            .as_ref()
            .ok_or("the shard has no primary at the other site")?;
        if has_moving_slots(local.topology) || sample.slots != local.complete_slots() {
            return Err("slots are moving or the standby has no complete copy of them");
        }
        let is_draining = site.switch.stage == SwitchStage::Draining;
        self.target
            .take_if(|(at_ms, _)| !is_draining && local.now.ms > *at_ms + CATCH_UP_MS);
        let has_caught_up = if site.peer.is_foreign() {
            let fence = poll_result.fence.as_ref().map(Result::as_ref).transpose();
            let nodes = local.shard().map(|shard| site.counterpart(shard));
            let mut shards = poll_result.shards.iter().flatten();
            if fence.map_err(String::as_str)?.copied() != Fence::needed(site)
                || !shards.any(|shard| Some(&shard.nodes[..]) == nodes)
            {
                self.target = None;
                return Err("the nodes of the source are changing");
            }
            // Only heartbeats and expiries follow the fence, unless slots move.
            self.target.take_if(|(_, target)| {
                target.slots != sample.slots || target.history != sample.history
            });
            let (_, target) = self
                .target
                .get_or_insert_with(|| (local.now.ms, sample.clone()));
            target.is_within(local.history, local.stored_offset)
        } else {
            let standby = poll_result
                .report
                .as_ref()
                .and_then(|report| report.site.as_ref());
            if standby.and_then(|standby| standby.copied_revision)
                != Some(local.topology.settings().revision)
            {
                return Err("the standby has not copied the cluster-wide settings");
            } else if !local.is_quiet {
                return Err("a script or the end of a migration is still running");
            }
            self.target.take_if(|_| is_draining);
            let own = || Sample {
                history: local.history.clone(),
                offset: local.offset,
                slots: sample.slots.clone(),
                imports: None,
            };
            let (_, target) = self.target.get_or_insert_with(|| (local.now.ms, own()));
            sample.contains(&target.history, target.offset)
        };
        has_caught_up
            .then_some(())
            .ok_or("the standby or one of its replicas has not caught up")
    }
}
