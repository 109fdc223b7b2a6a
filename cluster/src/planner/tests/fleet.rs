//! Carries out plans on a topology, and checks each of them. A plan has the next steps toward the *goal*: the numbers
//! of shards and replicas set with CLUSTER LAYOUT. A *draining* node is marked for removal.

use std::collections::{BTreeMap, BTreeSet};

use super::super::{Health, NodeFacts, Plan, plan};
use crate::failover::tests::plan::{node, shard};
use crate::id::{ClusterId, NodeId, ShardId};
use crate::location::Location;
use crate::refusal::Refusal;
use crate::slot::SLOTS;
use crate::topology::tests::random::Rng;
use crate::topology::*;

pub(super) const DEAD: Health = Health::Down { for_ms: u64::MAX };

pub(super) struct Fleet {
    pub(super) topology: Topology,
    pub(super) facts: BTreeMap<NodeId, NodeFacts<'static>>,
    pub(super) rng: Rng,
    pub(super) moved_slots: usize,
    now: u64,
}

fn admission(number: usize, host: u8) -> Admission {
    let address = Address {
        ip: Some([10, 0, 0, host].into()),
        port: number as u16,
        bus_port: number as u16,
        hostname: String::new(),
        tls_port: 0,
    };
    Admission {
        node: node(number),
        join_seq: 1,
        kind: Kind::Data,
        address,
    }
}

impl Fleet {
    /// Returns a converged cluster on one host.
    pub(super) fn new(nodes: usize, primaries: u16, replicas: u16) -> Fleet {
        let topology = Topology::single_node(ClusterId::new([9; 20]), shard(0), admission(0, 0));
        let mut fleet = Fleet {
            topology,
            facts: BTreeMap::new(),
            rng: Rng(1),
            moved_slots: 0,
            now: 0,
        };
        for _ in 0..nodes {
            fleet.add("a", 0);
        }
        fleet
            .facts
            .values_mut()
            .for_each(|it| it.health = Health::Ready);
        fleet.declare(primaries, replicas);
        fleet.converge();
        fleet
    }

    pub(super) fn add(&mut self, zone: &str, host: u8) -> NodeId {
        self.add_at(Location::in_zone(zone), host)
    }

    /// The region `home` is the home region.
    pub(super) fn add_at(&mut self, location: Location, host: u8) -> NodeId {
        let number = self.facts.len();
        self.topology.admit(shard(number), admission(number, host));
        self.facts.insert(
            node(number),
            NodeFacts {
                has_unowned_keys: false,
                is_saving: false,
                health: Health::Starting,
                is_in_lost_region: false,
                is_at_home: location.region == "home",
                location: Box::leak(Box::new(location)),
                is_voter: false,
                is_promotable: true,
                write_quorum: 1,
                starting_ms: 0,
            },
        );
        node(number)
    }

    pub(super) fn set_health(&mut self, node: NodeId, health: Health) {
        self.facts.entry(node).and_modify(|it| it.health = health);
    }

    pub(super) fn change(&mut self, change: GoalChange) -> Result<Applied, Refusal> {
        self.topology.apply(&Change::Goal {
            change,
            at_ms: self.now,
        })
    }

    pub(super) fn declare(&mut self, primaries: u16, replicas: u16) {
        self.change(GoalChange::Declare {
            layout: Layout {
                primaries,
                replicas,
            },
            grace_ms: 1000,
            is_paused: false,
        })
        .expect("a layout can be declared");
    }

    pub(super) fn drain(&mut self, node: NodeId) {
        self.change(GoalChange::Drain(vec![node]))
            .expect("the node is a member");
    }

    pub(super) fn goal(&self) -> &Goal {
        self.topology.goal().expect("a layout is declared")
    }

    pub(super) fn plan(&self) -> Plan {
        plan(&self.topology, self.goal(), self.now, |node| {
            self.facts[&node]
        })
    }

    pub(super) fn advance(&mut self, plan: &Plan) -> Result<Applied, Refusal> {
        self.change(GoalChange::Advance {
            basis: self.topology.plan_basis(),
            steps: plan.steps.clone(),
            report: plan.report.clone(),
        })
    }

    pub(super) fn stays(&self, node: NodeId) -> bool {
        self.facts[&node].health != DEAD && !self.topology.is_draining(node)
    }

    pub(super) fn shard_of(&self, node: NodeId) -> ShardId {
        self.topology.members()[&node].shard
    }

    pub(super) fn members_of(&self, id: ShardId) -> Vec<NodeId> {
        self.topology
            .members()
            .keys()
            .copied()
            .filter(|&node| self.shard_of(node) == id)
            .collect()
    }

    pub(super) fn promote(&mut self, node: NodeId) {
        let id = self.shard_of(node);
        assert_eq!(self.facts[&node].health, Health::Ready);
        self.topology
            .apply(&Change::forced(
                id,
                self.topology.shards()[&id].epoch,
                node,
                false,
            ))
            .expect("the node may be promoted");
    }

    /// Carries out one plan, and lets some syncs and migrations finish.
    pub(super) fn step(&mut self) -> Report {
        self.now += 200;
        let plan = self.plan();
        if plan.report.state == PlanState::Converged {
            self.assert_layout();
        }
        let mut leaving: BTreeSet<ShardId> = plan
            .removals
            .iter()
            .map(|&node| self.shard_of(node))
            .collect();
        for facts in self.facts.values_mut() {
            if facts.health == Health::Starting && self.rng.below(3) == 0 && plan.steps.is_empty() {
                facts.health = Health::Ready;
            }
        }
        for step in &plan.steps {
            if let &(PlanStep::Attach { node, .. } | PlanStep::Detach { node, .. }) = step {
                leaving.insert(self.shard_of(node));
                self.set_health(node, Health::Starting);
            }
        }
        self.advance(&plan).expect("a current plan applies");
        for node in plan.removals {
            assert_eq!(self.facts[&node].health, DEAD);
            self.topology
                .remove_member(node)
                .expect("the node owns no slots");
        }
        for id in leaving
            .into_iter()
            .filter(|&id| self.topology.may_have_keys(id))
        {
            let copies = self
                .members_of(id)
                .into_iter()
                .filter(|&node| self.stays(node) && self.facts[&node].health == Health::Ready);
            assert!(
                copies.count() > self.goal().layout.replicas.into(),
                "a node left before its replacement had synced"
            );
        }
        plan.promotions
            .into_iter()
            .for_each(|node| self.promote(node));
        self.advance_migrations();
        assert_eq!(self.topology.check(), Ok(()));
        plan.report
    }

    fn advance_migrations(&mut self) {
        for migration in self.topology.migrations().active().to_vec() {
            let change = match migration.running_attempt() {
                _ if self.rng.below(3) == 0 => continue,
                Some(attempt) => {
                    self.moved_slots += migration.slots.len();
                    MigrationChange::Finish {
                        attempt,
                        confirmed: Confirmed::AllReplicas,
                        pause_ms: 0,
                    }
                }
                None => MigrationChange::Start {
                    attempt: Attempt {
                        id: migration.id,
                        number: migration.attempts + 1,
                    },
                    source: migration.source.primary,
                    incarnation: 1,
                },
            };
            self.topology
                .apply(&Change::Migration {
                    change,
                    at_ms: self.now,
                })
                .expect("the attempt is current");
        }
    }

    /// Runs until no step is left, and returns the blockers.
    pub(super) fn settle(&mut self) -> Vec<String> {
        for _ in 0..1000 {
            let is_starting = self.facts.values().any(|it| it.health == Health::Starting);
            let report = self.step();
            if report.state != PlanState::Working && !is_starting {
                return report.blockers;
            }
        }
        panic!("the planner does not finish: {:?}", self.goal());
    }

    #[track_caller]
    pub(super) fn converge(&mut self) {
        assert_eq!(self.settle(), [""; 0]);
    }

    pub(super) fn assert_layout(&self) {
        let Layout {
            primaries,
            replicas,
        } = self.goal().layout;
        let share = SLOTS / usize::from(primaries);
        assert!(self.topology.migrations().active().is_empty());
        for (&id, shard) in self.topology.shards() {
            let members = self.members_of(id);
            if shard.slots.is_empty() {
                assert_eq!(members.len(), 1);
                continue;
            }
            assert!((share..=share + 1).contains(&shard.slots.len()));
            assert_eq!(members.len(), 1 + usize::from(replicas));
            assert!(
                members
                    .iter()
                    .all(|&node| self.stays(node) && self.facts[&node].health == Health::Ready)
            );
        }
    }
}
