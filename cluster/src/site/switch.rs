//! Decides when a shard confirms a stage of a switch, and when the switch is aborted.
//!
//! A confirmation of `Draining` says that the other end has stored every write that this shard will ever acknowledge. S1
//! to S6 are the steps of the safety argument in `docs/site-safety.md`.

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

const IS_BEHIND: &str = "the standby or one of its replicas has not caught up";

/// Identifies one stage of one attempt to switch.
#[derive(Debug, Default, PartialEq)]
struct StageId {
    site_epoch: u64,
    number: u64,
    stage: SwitchStage,
}

/// A position in the active site's stream that the standby must reach.
#[derive(Debug)]
struct Target {
    position: Sample,
    taken_ms: u64,
}

/// What this node has seen of the current stage. Everything is forgotten when another stage begins.
#[derive(Debug, Default)]
pub(super) struct SwitchProgress {
    stage: StageId,
    since_ms: u64,
    /// A stream that keeps growing is never reached at its end, so the standby chases a fixed position instead.
    ///
    /// **Invariant.** It was taken in this stage. During `Draining`, no acknowledged write follows it.
    target: Option<Target>,
    /// Why the last step did not confirm.
    pub(super) obstacle: Option<String>,
}

/// Whether this site's shards confirm the stages. Redis and Valkey cannot, so their standby does it for them.
fn runs_here(site: &Site) -> bool {
    !site.is_standby() || site.peer.is_foreign()
}

/// Returns how long the stage may take, or `None` if no switch is running.
fn time_limit_ms(site: &Site) -> Option<u64> {
    match site.switch.stage {
        SwitchStage::Preparing if runs_here(site) => Some(PREPARING_MS),
        // A standby stays in this stage while the active site goes through both.
        SwitchStage::Preparing => Some(PREPARING_MS + 2 * DRAINING_MS),
        SwitchStage::Draining => Some(DRAINING_MS),
        SwitchStage::Idle | SwitchStage::Aborted(_) => None,
    }
}

impl SwitchProgress {
    fn follow_stage(&mut self, site: &Site, now_ms: u64) {
        let stage = StageId {
            site_epoch: site.epoch,
            number: site.switch.number,
            stage: site.switch.stage.clone(),
        };
        if self.stage != stage {
            // S3: writes may have followed the target of any earlier stage.
            *self = SwitchProgress {
                stage,
                since_ms: now_ms,
                ..SwitchProgress::default()
            };
        }
    }

    /// Returns an abort if the stage is overdue. S5: it is only a proposal, and writes resume once the log has it.
    pub(super) fn tick(&mut self, site: &Site, now_ms: u64) -> Option<SiteChange> {
        self.follow_stage(site, now_ms);
        let deadline_ms = self.since_ms + time_limit_ms(site)?;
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

    /// Returns this shard's confirmation, if it is due. `poll_result` is an error if the poll has failed.
    pub(super) fn step(
        &mut self,
        local: &Local<'_>,
        site: &Site,
        poll_result: Result<&PollResult, &str>,
    ) -> Option<SiteChange> {
        self.obstacle = None;
        self.follow_stage(site, local.now.ms);
        let shard = local.shard()?;
        let is_awaited = site.switch.is_running()
            && runs_here(site)
            && local.topology.holds_data(shard)
            && !site.switch.confirmed.contains(&shard);
        // S3: only a primary with a lease and a dataset knows where the shard's stream ends.
        if !is_awaited || !local.is_acting_primary {
            return None;
        }
        if let Err(obstacle) = poll_result.and_then(|it| self.check(local, site, it)) {
            let node = local.topology.label(local.myself);
            self.obstacle = Some(match local.topology.shards().len() {
                1 => obstacle.to_owned(),
                _ => format!("in the shard of {node}: {obstacle}"),
            });
            return None;
        }
        if site.switch.stage == SwitchStage::Draining {
            self.assert_drained(local, site);
        }
        // S5: the number and the stage keep a late confirmation from counting for another attempt.
        Some(SiteChange::ConfirmSwitch {
            node: local.myself,
            number: site.switch.number,
            stage: site.switch.stage.clone(),
        })
    }

    /// Fails with the reason why this shard must not confirm yet.
    fn check<'a>(
        &mut self,
        local: &Local<'_>,
        site: &Site,
        poll_result: &'a PollResult,
    ) -> Result<(), &'a str> {
        let Some(sample) = &poll_result.sample else {
            return Err("the shard has no primary at the other site");
        };
        // S1: equal offsets mean equal keys only if both shards have the same slots, and have them whole.
        if has_moving_slots(local.topology) || sample.slots != local.complete_slots() {
            return Err("slots are moving or the standby has no complete copy of them");
        }
        if site.switch.stage == SwitchStage::Preparing {
            // A standby that takes longer to reach a target would also make the pause time out.
            self.target
                .take_if(|target| local.now.ms > target.taken_ms + CATCH_UP_MS);
        }
        if site.peer.is_foreign() {
            self.check_foreign_source(local, site, poll_result, sample)
        } else {
            self.check_standby(local, site, poll_result, sample)
        }
    }

    /// Runs at the active site. `stored` is what the counterpart and its possible successors have stored.
    fn check_standby(
        &mut self,
        local: &Local<'_>,
        site: &Site,
        poll_result: &PollResult,
        stored: &Sample,
    ) -> Result<(), &'static str> {
        let standby = poll_result.report.as_ref().and_then(|it| it.site.as_ref());
        let copied_revision = standby.and_then(|it| it.copied_revision);
        // S3: users and other settings are in the Raft log, not in the stream.
        if copied_revision != Some(local.topology.settings().revision) {
            return Err("the standby has not copied the cluster-wide settings");
        }
        // S2: the pause holds new requests, but work that began before it could still write.
        if !local.is_quiet {
            return Err("a script or the end of a migration is still running");
        }
        // S3: the stream has stopped, so its present end is the target. An earlier one could lack the last writes.
        if site.switch.stage == SwitchStage::Draining {
            self.target = None;
        }
        let target = self.target.get_or_insert_with(|| Target {
            position: Sample {
                history: local.history.clone(),
                offset: local.offset,
                slots: stored.slots.clone(),
                imports: None,
            },
            taken_ms: local.now.ms,
        });
        // S3: the histories are compared too, because after a failover the same offset can stand for other writes.
        if !stored.contains(&target.position.history, target.position.offset) {
            return Err(IS_BEHIND);
        }
        Ok(())
    }

    /// Runs at the standby of Redis or Valkey. `source` is the position of the counterpart's primary.
    fn check_foreign_source<'a>(
        &mut self,
        local: &Local<'_>,
        site: &Site,
        poll_result: &'a PollResult,
        source: &Sample,
    ) -> Result<(), &'a str> {
        let fence = match &poll_result.fence {
            Some(Ok(fence)) => Some(*fence),
            Some(Err(reason)) => return Err(reason),
            None => None,
        };
        let fenced_nodes = local.shard().map(|shard| site.counterpart(shard));
        let mut shards = poll_result.shards.iter().flatten();
        let has_no_other_node = shards.any(|shard| Some(&shard.nodes[..]) == fenced_nodes);
        // S2: the sample must follow this stage's fence, and the source must have no node that the fence has missed.
        if fence != Fence::needed(site) || !has_no_other_node {
            self.target = None;
            return Err("the nodes of the source are changing");
        }
        // S3: only heartbeats and expiries follow the fence, so the first sample after it stays the target. That does not
        // hold across a failover or a move of slots.
        self.target.take_if(|target| {
            target.position.slots != source.slots || target.position.history != source.history
        });
        let target = self.target.get_or_insert_with(|| Target {
            position: source.clone(),
            taken_ms: local.now.ms,
        });
        if !target
            .position
            .is_within(local.history, local.stored_offset)
        {
            return Err(IS_BEHIND);
        }
        Ok(())
    }

    /// Stops the node rather than let it confirm a drain that could lose a write.
    fn assert_drained(&self, local: &Local<'_>, site: &Site) {
        let target = self.target.as_ref().expect("a confirmation has a target");
        if site.peer.is_foreign() {
            assert!(
                target.position.offset <= local.stored_offset,
                "the standby has stored the source's stream up to its fence"
            );
        } else {
            assert!(
                local.is_quiet && target.position.offset == local.offset,
                "the standby has stored the end of a stream that has stopped"
            );
        }
    }
}
