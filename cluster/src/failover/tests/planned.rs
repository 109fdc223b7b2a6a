//! Tests the switchover (CLUSTER FAILOVER without FORCE): the primary pauses writes until the replica has caught up.

use super::super::*;
use super::healthy_cluster;
use super::plan::node;
use super::world::World;
use crate::refusal::Refusal;
use crate::topology::Change;

fn refusal(world: &World, number: usize) -> Option<Refusal> {
    world.hosts[number].outcome.clone()?.err()
}

/// Runs CLUSTER FAILOVER on the host and waits for the reply.
fn run_failover(world: &mut World, number: usize, timeout_ms: u64) -> u64 {
    world.request_failover(number);
    world.run_until(timeout_ms, |world| world.hosts[number].outcome.is_some())
}

#[test]
fn repeated_switchovers_succeed() {
    for (shards, witnesses) in [([2], 0), ([2], 1), ([3], 0)] {
        let mut world = healthy_cluster(&shards, witnesses);
        for turn in 1..=10 {
            let (next, last) = (turn % 2, (turn + 1) % 2);
            run_failover(&mut world, next, 500);
            assert_eq!(world.hosts[next].outcome, Some(Ok(())));
            assert_eq!(world.primary(0), next);
            world.run_until(500, |world| world.serves(next).is_some());
            world.run_until(500, |world| world.hosts[last].paused.is_none());
            world.run(world.now + 200);
            assert_eq!(world.serves(last), None);
        }
        assert_eq!((world.stats.planned, world.stats.promotions), (10, 0));
    }
}

#[test]
fn requires_replica_with_live_primary() {
    let mut world = healthy_cluster(&[2], 0);
    run_failover(&mut world, 0, 10);
    assert_eq!(refusal(&world, 0), Some(Refusal::NotReplica));
    world.kill(0);
    world.run(world.now + 600);
    run_failover(&mut world, 1, 10);
    assert_eq!(refusal(&world, 1), Some(Refusal::PrimaryDown));
}

#[test]
fn primary_resumes_after_catch_up_timeout() {
    let mut world = healthy_cluster(&[2], 1);
    world.hosts[1].is_stuck = true;
    world.run(world.now + 1000);
    let took = run_failover(&mut world, 1, 6000);
    assert!((4800..5200).contains(&took), "{took}");
    assert_eq!(refusal(&world, 1), Some(Refusal::CatchUpTimedOut));
    world.run_until(100, |world| world.hosts[0].paused.is_none());
    assert!(world.primary(0) == 0 && world.serves(0).is_some());
}

#[test]
fn manual_failover_timeout_shortens_the_pause_but_cannot_extend_it() {
    for (timeout_ms, expected) in [(800, 700..900), (60_000, 4800..5200)] {
        let mut world = healthy_cluster(&[2], 1);
        let settings = Settings {
            manual_failover_timeout_ms: timeout_ms,
            ..world.settings()
        };
        world.deliver(1, Event::Configure(settings));
        world.hosts[1].is_stuck = true;
        world.run(world.now + 1000);
        let took = run_failover(&mut world, 1, 6000);
        assert!(expected.contains(&took), "{took}");
        assert_eq!(refusal(&world, 1), Some(Refusal::CatchUpTimedOut));
        world.run_until(100, |world| world.hosts[0].paused.is_none());
    }
}

#[test]
fn times_out_if_primary_does_not_pause() {
    let mut world = healthy_cluster(&[2], 1);
    world.hosts[0].is_stuck = true;
    run_failover(&mut world, 1, 6000);
    assert_eq!(refusal(&world, 1), Some(Refusal::PauseTimedOut));
    world.hosts[0].is_stuck = false;
    run_failover(&mut world, 1, 500);
    assert_eq!(world.hosts[1].outcome, Some(Ok(())));
}

/// A replica that has requested a switchover.
struct Candidate {
    failover: Failover,
    now: Now,
    attempt: SeqNo,
    data: DataState,
}

impl Candidate {
    fn new() -> Candidate {
        let mut world = healthy_cluster(&[2], 1);
        let now = world.hosts[1].now(world.now);
        let host = world.hosts.swap_remove(1);
        let mut failover = host.failover;
        let effects = failover.handle(now, Event::RequestSwitchover { client: 1 });
        let attempt = effects.iter().find_map(|effect| match effect {
            Effect::Send {
                message: Message::Switchover(SwitchoverMessage::Requested { attempt, .. }),
                ..
            } => Some(*attempt),
            _ => None,
        });
        Candidate {
            failover,
            now,
            attempt: attempt.expect("the replica requests a pause"),
            data: host.data,
        }
    }

    /// Handles the event and returns whether the replica proposes its promotion.
    fn proposes(&mut self, event: Event) -> bool {
        let effects = self.failover.handle(self.now, event);
        let is_promotion =
            |effect: &Effect| matches!(effect, Effect::Propose(Change::Promote { .. }));
        effects.iter().any(is_promotion)
    }

    fn set_data(&mut self, offset: u64, is_linked: bool, is_complete: bool) -> bool {
        let epoch = self.data.position.epoch;
        self.proposes(Event::DataChanged(DataState {
            position: Position { epoch, offset },
            is_linked,
            is_complete,
            ..self.data
        }))
    }

    fn receive_pause(&mut self, offset: u64) -> bool {
        let epoch = self.data.position.epoch;
        let message = Message::Switchover(SwitchoverMessage::Paused {
            attempt: self.attempt,
            position: Position { epoch, offset },
        });
        let from = node(0);
        self.proposes(Event::Received { from, message })
    }
}

#[test]
fn catch_up_requires_link_and_complete_data() {
    for (is_linked, is_complete) in [(false, true), (true, false), (true, true)] {
        let mut candidate = Candidate::new();
        // Without a live link, the same offset may refer to different data.
        assert!(!candidate.set_data(1000, is_linked, is_complete));
        assert_eq!(candidate.receive_pause(1000), is_linked && is_complete);
    }
    let mut candidate = Candidate::new();
    assert!(!candidate.set_data(999, true, true) && !candidate.receive_pause(1000));
    assert!(candidate.set_data(1000, true, true));
}

#[test]
fn lost_link_invalidates_pause_position() {
    for is_noticed_by_link in [true, false] {
        let mut candidate = Candidate::new();
        assert!(!candidate.set_data(900, true, true) && !candidate.receive_pause(1000));
        match is_noticed_by_link {
            true => assert!(!candidate.proposes(Event::LinkLost { node: node(0) })),
            false => assert!(!candidate.set_data(900, false, true)),
        }
        assert!(!candidate.set_data(1000, true, true));
        assert!(
            !candidate.receive_pause(1001),
            "the primary has accepted more writes"
        );
        assert!(candidate.set_data(1001, true, true));
    }
}

#[test]
fn voter_change_delays_pause() {
    let mut world = healthy_cluster(&[3], 0);
    let mut now = world.hosts[1].now(world.now);
    let mut failover = world.hosts.swap_remove(1).failover;
    let mut log_view = failover
        .local
        .log()
        .cloned()
        .expect("the log has been published");
    log_view.voter_sets = VoterSets::settled((0..4).map(node));
    failover.handle(now, Event::LogChanged(log_view));
    let mut requests_pause = |now, event| {
        let effects = failover.handle(now, event);
        effects.iter().any(|effect| {
            let Effect::Send { message, .. } = effect else {
                return false;
            };
            matches!(
                message,
                Message::Switchover(SwitchoverMessage::Requested { .. })
            )
        })
    };
    assert!(!requests_pause(now, Event::RequestSwitchover { client: 1 }));
    now.ms += VOTER_LEASE_MS - 1;
    assert!(!requests_pause(now, Event::Tick));
    now.ms += 1;
    assert!(requests_pause(now, Event::Tick));
}

#[test]
fn primary_resumes_if_replica_dies() {
    let mut world = healthy_cluster(&[2], 1);
    world.hosts[1].is_stuck = true;
    world.run(world.now + 1000);
    world.request_failover(1);
    world.run_until(100, |world| world.hosts[0].paused.is_some());
    world.kill(1);
    let took = world.run_until(7000, |world| world.hosts[0].paused.is_none());
    assert!(took > 5000, "{took}");
    assert!(world.serves(0).is_some());
}

#[test]
fn falls_back_to_force_if_primary_dies() {
    for is_down_before in [false, true] {
        let mut world = healthy_cluster(&[2], 0);
        world.hosts[1].is_stuck = true;
        world.run(world.now + 1000);
        if is_down_before {
            world.kill(0);
            world.run(world.now + 600);
        }
        world.deliver(1, Event::RequestSwitchoverOrForce { client: 1 });
        if !is_down_before {
            world.run_until(100, |world| world.hosts[0].paused.is_some());
            assert!(!world.hosts[1].is_forcing);
            world.kill(0);
        }
        world.run_until(600, |world| world.hosts[1].is_forcing);
        assert_eq!(world.hosts[1].outcome, None);
        assert_eq!(
            world.hosts[1].failover.switchover_state().name(),
            "no-failover"
        );
    }
}

#[test]
fn concurrent_requests_promote_one_replica() {
    let mut world = healthy_cluster(&[3], 0);
    world.request_failover(1);
    world.request_failover(2);
    let is_done = |world: &World| [1, 2].iter().all(|&n| world.hosts[n].outcome.is_some());
    world.run_until(1000, is_done);
    let done: Vec<usize> = [1, 2]
        .into_iter()
        .filter(|&number| world.hosts[number].outcome == Some(Ok(())))
        .collect();
    assert_eq!(done, [world.primary(0)]);
}

fn aborted(world: &World, number: usize) -> Option<Result<(), Refusal>> {
    world.hosts[number].aborted.clone()
}

#[test]
fn either_side_can_abort() {
    for side in [1, 0] {
        let mut world = healthy_cluster(&[2], 1);
        for number in 0..3 {
            world.abort(number);
            assert_eq!(aborted(&world, number), Some(Err(Refusal::NothingToAbort)));
        }
        world.hosts[1].is_stuck = true;
        world.run(world.now + 1000);
        world.request_failover(1);
        world.run_until(100, |world| world.hosts[0].paused.is_some());
        world.run(world.now + 100);
        world.abort(side);
        world.run_until(300, |world| aborted(world, side) == Some(Ok(())));
        world.run_until(300, |world| world.hosts[1].outcome.is_some());
        let refusals = [Refusal::PrimaryAborted, Refusal::Aborted];
        assert_eq!(refusal(&world, 1), Some(refusals[side].clone()));
        world.run_until(300, |world| world.hosts[0].paused.is_none());
        world.hosts[1].is_stuck = false;
        world.run(world.now + 3000);
        assert!(world.primary(0) == 0 && world.serves(0).is_some());
        run_failover(&mut world, 1, 500);
        assert_eq!(world.hosts[1].outcome, Some(Ok(())));
    }
}

/// The replica cannot have proposed its promotion before it has the pause position.
#[test]
fn abort_before_pause_is_immediate() {
    let mut world = healthy_cluster(&[2], 1);
    world.hosts[0].is_stuck = true;
    world.request_failover(1);
    world.run_until(100, |world| world.hosts[0].paused.is_some());
    world.abort(0);
    assert_eq!(aborted(&world, 0), Some(Ok(())));
    assert_eq!(world.hosts[0].paused, None);
    world.run_until(100, |world| world.hosts[1].outcome.is_some());
    assert_eq!(refusal(&world, 1), Some(Refusal::PrimaryDeclined));
}

#[test]
fn abort_fails_after_proposal() {
    let mut world = healthy_cluster(&[2], 1);
    world.request_failover(1);
    world.run_until(500, |world| {
        world.hosts[1].failover.replica.proposed().is_some()
    });
    world.abort(1);
    assert_eq!(aborted(&world, 1), Some(Err(Refusal::AlreadyProposed)));
    world.abort(0);
    world.run_until(1000, |world| aborted(world, 0).is_some());
    assert_eq!(aborted(&world, 0), Some(Err(Refusal::AlreadyPromoted)));
    assert_eq!(world.primary(0), 1);
}
