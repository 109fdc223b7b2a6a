//! The layout (numbers of shards and replicas) that the operator has declared with CLUSTER LAYOUT, and the steps that
//! [`crate::planner`] (the *planner*, which runs on the Raft leader) takes toward it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Layout, MigrationRequest, Role, Shard, Topology};
use crate::id::{NodeId, ShardId};
use crate::refusal::Refusal;
use crate::slot::SlotSet;

/// The declared layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goal {
    pub layout: Layout,
    /// How long a node must have been failed before a spare replaces it.
    pub grace_ms: u64,
    /// A paused planner reports its next steps, but does not take them.
    pub is_paused: bool,
    /// Nodes that give up their roles, and are forgotten once they have stopped.
    pub draining: BTreeSet<NodeId>,
    /// The planner's last report.
    pub report: Report,
}

impl Goal {
    /// The default of `grace_ms`, which is longer than a restart with several gigabytes of data.
    pub const DEFAULT_GRACE_MS: u64 = 60_000;
}

/// What the planner is doing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub state: PlanState,
    /// Steps that are next or under way.
    pub steps: Vec<String>,
    /// What is missing for the remaining steps.
    pub blockers: Vec<String>,
    /// The number of slots that have yet to move.
    pub slots_to_move: u32,
}

/// The summary of a [`Report`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlanState {
    /// The planner has not seen the latest declaration yet.
    #[default]
    Planning,
    Working,
    /// No step can be taken.
    Blocked,
    Converged,
}

impl PlanState {
    pub fn name(self) -> &'static str {
        match self {
            PlanState::Planning => "planning",
            PlanState::Working => "working",
            PlanState::Blocked => "blocked",
            PlanState::Converged => "converged",
        }
    }
}

/// A change of the topology that the planner has decided on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlanStep {
    /// Makes a spare node a replica.
    Attach {
        node: NodeId,
        primary: NodeId,
    },
    /// Makes a replica a spare node: the primary of the new, empty shard `shard`.
    Detach {
        node: NodeId,
        shard: ShardId,
    },
    /// Assigns slots in a cluster that has none yet.
    Assign {
        primary: NodeId,
        slots: SlotSet,
    },
    Migrate(MigrationRequest),
}

/// A log entry about the declared layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GoalChange {
    Declare {
        layout: Layout,
        grace_ms: u64,
        is_paused: bool,
    },
    Pause,
    Resume,
    /// Removes the declaration and cancels all migrations.
    Cancel,
    Drain(Vec<NodeId>),
    Undrain(Vec<NodeId>),
    /// Takes all of these steps or none, provided that the topology is still at `basis`.
    Advance {
        basis: PlanBasis,
        steps: Vec<PlanStep>,
        report: Report,
    },
}

/// Identifies what a plan was computed from. It changes with the declaration, with each plan and with each failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanBasis {
    revision: u64,
    epoch: u64,
}

impl Topology {
    /// Returns the declared layout, if there is one.
    pub fn goal(&self) -> Option<&Goal> {
        self.managed.goal.as_ref()
    }

    pub fn plan_basis(&self) -> PlanBasis {
        PlanBasis {
            revision: self.managed.goal_revision,
            epoch: self.current_epoch,
        }
    }

    /// Whether the declared layout has no use for `node`, so that an operator may stop it at any time.
    pub fn is_dispensable(&self, node: NodeId) -> bool {
        self.goal().is_some_and(|goal| {
            goal.draining.contains(&node)
                || self
                    .role(node)
                    .and_then(Role::shard)
                    .is_some_and(|shard| !self.may_have_keys(shard))
        })
    }

    /// Whether `node` is a primary that the planner or a standby site wants to use, and whose keys all belong to the slots of other shards.
    /// Pausing the planner, as a takeover does, keeps such keys in place.
    pub fn must_be_empty(&self, node: NodeId) -> bool {
        let is_wanted = |goal: &Goal| !goal.is_paused && !goal.draining.contains(&node);
        (self.standby().is_some() || self.goal().is_some_and(is_wanted))
            && matches!(self.role(node), Some(Role::Primary(shard)) if !self.may_have_keys(shard))
            && self.has_all_slots()
    }

    /// Whether an operator has asked `node` to give up its role.
    pub(crate) fn is_draining(&self, node: NodeId) -> bool {
        self.goal()
            .is_some_and(|goal| goal.draining.contains(&node))
    }

    pub(super) fn change_goal(&mut self, change: &GoalChange, at_ms: u64) -> Result<(), Refusal> {
        match change {
            &GoalChange::Declare {
                layout,
                grace_ms,
                is_paused,
            } => {
                let draining = self
                    .managed
                    .goal
                    .take()
                    .map(|goal| goal.draining)
                    .unwrap_or_default();
                self.managed.goal = Some(Goal {
                    layout,
                    grace_ms,
                    is_paused,
                    draining,
                    report: Report::default(),
                });
                self.layout = None;
            }
            GoalChange::Pause => self.edit_goal()?.is_paused = true,
            GoalChange::Resume => self.edit_goal()?.is_paused = false,
            GoalChange::Cancel => {
                self.managed.goal.take().ok_or(Refusal::NoLayout)?;
                self.managed.migrations.cancel(at_ms, |_| true);
            }
            GoalChange::Drain(nodes) | GoalChange::Undrain(nodes) => {
                if let Some(&unknown) = nodes
                    .iter()
                    .find(|&&node| self.role(node).and_then(Role::shard).is_none())
                {
                    return Err(Refusal::UnknownNode(unknown));
                }
                let draining = &mut self.edit_goal()?.draining;
                match change {
                    GoalChange::Drain(_) => draining.extend(nodes),
                    _ => draining.retain(|node| !nodes.contains(node)),
                }
            }
            GoalChange::Advance {
                basis,
                steps,
                report,
            } => {
                if *basis != self.plan_basis() {
                    return Err(Refusal::StalePlan);
                }
                let mut draft = self.clone();
                for step in steps {
                    draft.take_step(step, at_ms)?;
                }
                draft.edit_goal()?.report = report.clone();
                *self = draft;
            }
        }
        self.managed.goal_revision += 1;
        Ok(())
    }

    /// Returns the goal for modification, and clears its report, which no longer applies.
    fn edit_goal(&mut self) -> Result<&mut Goal, Refusal> {
        let goal = self.managed.goal.as_mut().ok_or(Refusal::NoLayout)?;
        goal.report = Report::default();
        Ok(goal)
    }

    fn take_step(&mut self, step: &PlanStep, at_ms: u64) -> Result<(), Refusal> {
        match step {
            PlanStep::Attach { node, primary } => {
                let own = self.require_primary(*node, "REPLICATE")?;
                // An operator may have given the node a role since the plan was made.
                if self.may_have_keys(own) || self.replicas(own).next().is_some() {
                    return Err(Refusal::StalePlan);
                }
                self.replicate(*node, *primary)
            }
            PlanStep::Detach { node, shard } => self.detach(*node, *shard),
            PlanStep::Assign { primary, slots } => self.add_slots(*primary, slots),
            PlanStep::Migrate(request) => self.create_migration(request, at_ms),
        }
    }

    fn detach(&mut self, node: NodeId, new: ShardId) -> Result<(), Refusal> {
        let Some(Role::Replica(old)) = self.role(node).filter(|_| !self.shards.contains_key(&new))
        else {
            return Err(Refusal::StalePlan);
        };
        let (in_sync, wanted) = (
            &self.shards[&old].in_sync,
            self.goal().map_or(0, |goal| goal.layout.replicas),
        );
        // Keep enough in-sync replicas (those with every acknowledged write): the one that replaces `node` may have
        // fallen behind since the plan was made.
        if self.holds_data(old) && in_sync.contains(&node) && in_sync.len() <= wanted.into() {
            return Err(Refusal::StalePlan);
        }
        self.shards
            .entry(old)
            .and_modify(|shard| shard.remove_from_in_sync(node));
        self.members
            .entry(node)
            .and_modify(|member| member.shard = new);
        self.shards.insert(new, Shard::new(node));
        // The node's keys are now only copies of its old shard's, so it will delete them.
        self.managed.migrations.mark_copied(new, &SlotSet::full());
        Ok(())
    }
}
