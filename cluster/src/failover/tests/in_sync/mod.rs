//! Tests which replicas a primary waits for and which in-sync sets it proposes.

mod defaults;
mod delays;
mod lost_data;
mod mode_changes;
mod predecessor;
mod readmission;
mod step_down;

use super::super::*;
use super::plan::{ClusterShape, build_topology, node, shard};
use crate::refusal::Refusal;
use crate::topology::{AckMode, Applied, Change, InSync};

/// A primary (node 0) with two replicas. Proposals are committed only when the test calls `commit`.
struct Fixture {
    now: u64,
    failover: Failover,
    topology: Topology,
    settings: Settings,
    /// The replication offset of each node.
    offsets: [u64; 3],
    is_linked: [bool; 3],
    differing: BTreeSet<NodeId>,
    has_unconfirmed_writes: bool,
    is_isr_timeout_extended: bool,
    /// By how many ping cycles the pongs of each node are late.
    cycles_away: [u64; 3],
    /// What the heartbeats of each node report.
    impairments: [Option<Impairment>; 3],
    priorities: [Priority; 3],
    /// The effects so far on the reply gate, which holds replies until writes are durable.
    gate_effects: Vec<GateEffect>,
    proposed: Vec<Change>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum GateEffect {
    Abandon,
    Await(Vec<usize>),
}

fn seq(number: u64) -> SeqNo {
    SeqNo {
        incarnation: 1,
        number,
    }
}

fn data_state(is_complete: bool) -> DataState {
    DataState {
        position: Position::default(),
        is_linked: false,
        is_complete,
        priority: Priority::Fit(100),
    }
}

/// Builds a pong that extends no lease.
fn pong(ping_seq: SeqNo, report: Report) -> Message {
    Message::Pong(Pong {
        ping_seq,
        granted_ms: None,
        report,
    })
}

impl Fixture {
    fn new(settings: Settings) -> Fixture {
        Fixture::shaped(3, 0, settings)
    }

    /// Has two or three members, which are all voters.
    fn shaped(data_nodes: usize, witnesses: usize, settings: Settings) -> Fixture {
        let plan = ClusterShape {
            shards: vec![data_nodes],
            witnesses,
            policy: TwoNodePolicy::PrimarySurvives,
        };
        let (topology, _) = build_topology(&plan);
        let now = Now {
            ms: 1000,
            unix_ms: 0,
        };
        let mut fixture = Fixture {
            now: now.ms,
            failover: Failover::new(node(0), 1, settings, now),
            topology,
            settings,
            offsets: [100; 3],
            is_linked: [true; 3],
            differing: BTreeSet::new(),
            has_unconfirmed_writes: false,
            is_isr_timeout_extended: false,
            cycles_away: [0; 3],
            impairments: [None; 3],
            priorities: [Priority::Fit(100); 3],
            gate_effects: Vec::new(),
            proposed: Vec::new(),
        };
        fixture.finish_loading(true);
        fixture.publish();
        fixture
    }

    /// Reports that the node has loaded its files; `is_complete` is false if they lack data that it had.
    fn finish_loading(&mut self, is_complete: bool) {
        self.handle(Event::DataChanged(data_state(is_complete)));
    }

    fn durable() -> Fixture {
        let mut fixture = Fixture::new(Settings {
            ack_mode: AckMode::Durable,
            ..Settings::default()
        });
        fixture.settle();
        assert_eq!(fixture.in_sync(), [1, 2]);
        fixture.gate_effects.clear();
        fixture
    }

    fn clock(&self) -> Now {
        Now {
            ms: self.now,
            unix_ms: 0,
        }
    }

    /// Restarts the node, losing its in-memory state.
    fn restart(&mut self, settings: Settings) {
        self.failover = Failover::new(node(0), 2, settings, self.clock());
    }

    fn handle(&mut self, event: Event) {
        for effect in self.failover.handle(self.clock(), event) {
            match effect {
                Effect::AbandonPendingWrites => self.gate_effects.push(GateEffect::Abandon),
                Effect::AwaitReplicas(nodes) => {
                    let number = |node: &NodeId| self.number_of(*node);
                    let numbers = nodes.iter().map(number).collect();
                    self.gate_effects.push(GateEffect::Await(numbers));
                }
                Effect::Propose(change) => self.proposed.push(change),
                _ => {}
            }
        }
    }

    fn number_of(&self, wanted: NodeId) -> usize {
        let number = (0..3).find(|&number| node(number) == wanted);
        number.expect("the node is in the fixture")
    }

    fn publish(&mut self) {
        self.publish_as(true);
    }

    /// Publishes the topology; `is_current` is whether the node knows that it is up to date.
    fn publish_as(&mut self, is_current: bool) {
        self.handle(Event::LogChanged(LogView {
            topology: Arc::new(self.topology.clone()),
            voter_sets: VoterSets::settled(self.topology.members().keys().copied()),
            leader: Some(node(0)),
            is_current,
            pending_lease_limit_ms: None,
            pending_demotions: BTreeSet::new(),
        }));
    }

    fn configure(&mut self, settings: Settings) {
        self.settings = settings;
        self.handle(Event::Configure(settings));
    }

    fn require_nodes(&mut self, min_insync: usize) {
        self.configure(Settings {
            min_insync: MinInSync::Fixed(min_insync),
            ..self.settings
        });
    }

    /// Advances one tick, in which the linked replicas send pongs.
    fn tick(&mut self) {
        self.now += 25;
        for number in 1..3 {
            let report = Report {
                seq: seq(self.now),
                data: Some(DataState {
                    priority: self.priorities[number],
                    ..data_state(true)
                }),
                suspects: Vec::new(),
            };
            let mut ping_seq = self.failover.local.seq();
            ping_seq.number -= self.cycles_away[number];
            let message = pong(ping_seq, report);
            if self.is_linked[number] {
                let from = node(number);
                if let impairment @ Some(_) = self.impairments[number] {
                    let message = Message::Status(Status {
                        impairment,
                        ..Status::default()
                    });
                    self.handle(Event::Received { from, message });
                }
                self.handle(Event::Received { from, message });
            }
        }
        self.handle(Event::Tick);
        let replicas = (1..3).filter(|&number| self.is_linked[number]);
        let replicas = replicas.map(|number| (node(number), self.offsets[number]));
        self.handle(Event::ReplicationProgress(ReplicationProgress {
            offset: self.offsets[0],
            replicas: replicas.collect(),
            differing: self.differing.clone(),
            has_unconfirmed_writes: self.has_unconfirmed_writes,
            is_isr_timeout_extended: self.is_isr_timeout_extended,
            ..ReplicationProgress::default()
        }));
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 25 {
            self.tick();
        }
    }

    /// Commits the pending proposals.
    fn commit(&mut self) -> Vec<Result<Applied, Refusal>> {
        let proposed = std::mem::take(&mut self.proposed);
        let outcomes = proposed.iter().map(|change| self.topology.apply(change));
        let outcomes = outcomes.collect();
        assert_eq!(self.topology.check(), Ok(()));
        self.publish();
        outcomes
    }

    /// Ticks and commits until no proposals remain.
    fn settle(&mut self) {
        for _ in 0..20 {
            self.tick();
            self.commit();
        }
        assert_eq!(self.proposed, []);
    }

    fn in_sync(&self) -> Vec<usize> {
        let shard = &self.topology.shards()[&shard(0)];
        shard
            .in_sync
            .iter()
            .map(|&node| self.number_of(node))
            .collect()
    }

    fn mode(&self) -> AckMode {
        self.topology.shards()[&shard(0)].ack_mode
    }
}

#[test]
fn async_mode_awaits_no_replicas() {
    let mut fixture = Fixture::new(Settings::default());
    fixture.settle();
    assert_eq!(fixture.mode(), AckMode::Async);
    assert_eq!(
        fixture.gate_effects,
        [GateEffect::Abandon, GateEffect::Await(vec![])]
    );
}

#[test]
fn a_replica_that_differs_leaves_at_once_and_cannot_join() {
    let mut fixture = Fixture::durable();
    fixture.differing.insert(node(2));
    fixture.tick();
    fixture.commit();
    assert_eq!(fixture.in_sync(), [1]);
    fixture.settle();
    assert_eq!(fixture.in_sync(), [1]);
    fixture.differing.clear();
    fixture.settle();
    assert_eq!(fixture.in_sync(), [1, 2]);
}

#[test]
fn replicas_stay_in_sync_when_the_stream_becomes_shorter() {
    let mut fixture = Fixture::durable();
    fixture.offsets = [40; 3];
    fixture.run(5000);
    assert_eq!(fixture.proposed, []);
    assert!(!fixture.failover.primary.lacks_min_insync());
}

#[test]
fn awaits_replica_before_adding_it() {
    let mut fixture = Fixture::new(Settings {
        ack_mode: AckMode::Durable,
        ..Settings::default()
    });
    fixture.is_linked[2] = false;
    fixture.tick();
    fixture.commit();
    assert_eq!(
        (fixture.mode(), fixture.in_sync()),
        (AckMode::Durable, vec![])
    );
    fixture.offsets = [200, 150, 0];
    fixture.gate_effects.clear();
    fixture.tick();
    assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![1])]);
    // Writes up to offset 300 may have been acknowledged without the replica.
    fixture.offsets[0] = 300;
    fixture.tick();
    (fixture.offsets[0], fixture.offsets[1]) = (400, 299);
    fixture.tick();
    assert_eq!(fixture.proposed, []);
    fixture.offsets[1] = 300;
    fixture.tick();
    assert_eq!(fixture.proposed.len(), 1);
    fixture.commit();
    assert_eq!(fixture.in_sync(), [1]);
    assert_eq!(
        fixture.gate_effects.len(),
        1,
        "the replica was awaited throughout"
    );
}

#[test]
fn backs_off_if_replica_does_not_catch_up() {
    let mut fixture = Fixture::durable();
    fixture.is_linked[2] = false;
    fixture.run(2500);
    fixture.settle();
    assert_eq!(fixture.in_sync(), [1]);
    fixture.gate_effects.clear();
    fixture.is_linked[2] = true;
    (fixture.offsets[0], fixture.offsets[1]) = (1000, 1000);
    fixture.tick();
    assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![1, 2])]);
    fixture.run(1100);
    assert_eq!(fixture.gate_effects[1], GateEffect::Await(vec![1]));
    assert_eq!(fixture.proposed, []);
    // The next attempt comes after a backoff.
    fixture.run(2000);
    assert_eq!(fixture.gate_effects.len(), 2);
    fixture.run(1500);
    assert_eq!(fixture.gate_effects[2], GateEffect::Await(vec![1, 2]));
}

#[test]
fn awaits_lagging_replica_until_removal_commits() {
    let mut fixture = Fixture::durable();
    fixture.offsets = [200, 200, 150];
    fixture.run(900);
    assert_eq!(fixture.proposed, []);
    fixture.run(300);
    assert_eq!(fixture.proposed.len(), 1);
    fixture.run(3000);
    assert_eq!(fixture.gate_effects, [], "it may still be promoted");
    fixture.commit();
    assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![1])]);
    assert_eq!(fixture.in_sync(), [1]);
}

#[test]
fn steady_progress_is_not_lag() {
    let mut fixture = Fixture::durable();
    for _ in 0..200 {
        // Always behind, but never by much.
        fixture.offsets[1] = fixture.offsets[0];
        fixture.offsets[2] = fixture.offsets[0];
        fixture.offsets[0] += 500;
        fixture.tick();
    }
    assert_eq!(fixture.proposed, []);
    assert_eq!(fixture.gate_effects, []);
}

#[test]
fn removes_unreachable_replica_while_idle() {
    let mut fixture = Fixture::durable();
    fixture.is_linked[1] = false;
    fixture.run(1200);
    fixture.settle();
    assert_eq!(fixture.in_sync(), [2]);
}

#[test]
fn primary_stall_is_not_replica_lag() {
    let mut fixture = Fixture::durable();
    fixture.offsets = [200, 150, 150];
    fixture.tick();
    fixture.now += 60_000;
    fixture.tick();
    assert_eq!(fixture.proposed, []);
}

#[test]
fn awaits_proposed_replica_until_proposal_is_stale() {
    let mut fixture = Fixture::durable();
    fixture.is_linked[2] = false;
    fixture.run(1500);
    fixture.settle();
    fixture.is_linked[2] = true;
    fixture.run(100);
    assert_eq!(fixture.proposed.len(), 1, "adding the replica is proposed");
    let lost = std::mem::take(&mut fixture.proposed);
    fixture.is_linked[2] = false;
    fixture.gate_effects.clear();
    fixture.run(20_000);
    assert_eq!(
        fixture.gate_effects,
        [],
        "the proposal may still be committed"
    );
    let again = std::mem::take(&mut fixture.proposed);
    assert!(again.iter().all(|change| *change == lost[0]), "{again:?}");
    // Any other change to the shard invalidates the proposal.
    let bump = Change::BumpEpoch { node: node(0) };
    let before = fixture.topology.shards()[&shard(0)].epoch;
    fixture
        .topology
        .apply(&bump)
        .expect("the epoch bump is valid");
    assert_ne!(fixture.topology.shards()[&shard(0)].epoch, before);
    fixture.publish();
    fixture.run(1200);
    assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![1])]);
    assert!(fixture.topology.apply(&lost[0]).is_err());
}

#[test]
fn role_change_abandons_pending_writes() {
    let mut fixture = Fixture::durable();
    let epoch = fixture.topology.shards()[&shard(0)].epoch;
    let promote = |expected_epoch, number| Change::Promote {
        shard: shard(0),
        expected_epoch,
        candidate: node(number),
    };
    let promoted = fixture.topology.apply(&promote(epoch, 1));
    promoted.expect("the candidate is in sync");
    assert_eq!(fixture.in_sync(), [2]);
    fixture.publish();
    assert_eq!(
        fixture.gate_effects,
        [GateEffect::Abandon, GateEffect::Await(vec![])]
    );
    let epoch = fixture.topology.shards()[&shard(0)].epoch;
    let back = fixture.topology.apply(&promote(epoch, 0));
    assert_eq!(back, Err(Refusal::CandidateNotInSync(node(0), shard(0))));
    let by_force = Change::forced(shard(0), epoch, node(0), true);
    fixture
        .topology
        .apply(&by_force)
        .expect("TAKEOVER ignores the in-sync set");
    assert_eq!(
        fixture.in_sync(),
        [0; 0],
        "the other replica may have diverged"
    );
    fixture.gate_effects.clear();
    fixture.publish();
    assert_eq!(
        fixture.gate_effects,
        [GateEffect::Abandon, GateEffect::Await(vec![])]
    );
}

#[test]
fn abandons_pending_writes_below_min_insync() {
    let mut fixture = Fixture::durable();
    fixture.configure(Settings {
        min_insync: MinInSync::Fixed(3),
        ..fixture.settings
    });
    fixture.is_linked[2] = false;
    fixture.run(1200);
    assert_eq!(
        fixture.gate_effects,
        [GateEffect::Abandon, GateEffect::Await(vec![1, 2])]
    );
    fixture.settle();
    assert_eq!(
        fixture.in_sync(),
        [1, 2],
        "both have every acknowledged write"
    );
    fixture.configure(Settings {
        min_insync: MinInSync::Fixed(2),
        ..fixture.settings
    });
    fixture.settle();
    assert_eq!(fixture.in_sync(), [1]);
}

#[test]
fn rejects_stale_or_invalid_in_sync_set() {
    let fixture = Fixture::durable();
    let state = &fixture.topology.shards()[&shard(0)];
    let update = InSync {
        shard: shard(0),
        expected_epoch: state.epoch,
        expected_revision: state.revision,
        ack_mode: AckMode::Durable,
        replicas: [node(1)].into(),
    };
    let try_apply = |update: InSync| fixture.topology.clone().apply(&Change::SetInSync(update));
    assert_eq!(try_apply(update.clone()), Ok(Applied::Done));
    let epoch = update.expected_epoch + 1;
    let revision = update.expected_revision - 1;
    for invalid in [
        InSync {
            expected_epoch: epoch,
            ..update.clone()
        },
        InSync {
            expected_revision: revision,
            ..update.clone()
        },
        InSync {
            replicas: [node(0)].into(),
            ..update.clone()
        },
        InSync {
            ack_mode: AckMode::Async,
            ..update.clone()
        },
        InSync {
            shard: shard(7),
            replicas: [].into(),
            ..update.clone()
        },
    ] {
        assert!(try_apply(invalid.clone()).is_err(), "{invalid:?}");
    }
}
