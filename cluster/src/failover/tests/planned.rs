//! CLUSTER FAILOVER.

use super::super::*;
use super::plan::node;
use super::quiet;
use super::world::World;

fn refusal(world: &World, number: usize) -> Option<Refusal> {
    world.hosts[number].outcome.clone()?.err()
}

/// Runs CLUSTER FAILOVER on the host and waits for the reply.
fn answered(world: &mut World, number: usize, at_most: u64) -> u64 {
    world.ask(number);
    world.until(at_most, |world| world.hosts[number].outcome.is_some())
}

#[test]
fn shards_change_hands_again_and_again() {
    for (shards, witnesses) in [([2], 0), ([2], 1), ([3], 0)] {
        let mut world = quiet(&shards, witnesses);
        for turn in 1..=10 {
            let (next, last) = (turn % 2, (turn + 1) % 2);
            answered(&mut world, next, 500);
            assert_eq!(world.hosts[next].outcome, Some(Ok(())));
            assert_eq!(world.primary(0), next);
            world.until(500, |world| world.acts(next).is_some());
            world.until(500, |world| world.hosts[last].paused.is_none());
            world.run(world.now + 200);
            assert_eq!(world.acts(last), None);
        }
        assert_eq!((world.seen.planned, world.seen.promotions), (10, 0));
    }
}

#[test]
fn only_a_replica_with_a_primary_can_ask() {
    let mut world = quiet(&[2], 0);
    answered(&mut world, 0, 10);
    assert_eq!(refusal(&world, 0), Some(Refusal::NotReplica));
    world.kill(0);
    world.run(world.now + 600);
    answered(&mut world, 1, 10);
    assert_eq!(refusal(&world, 1), Some(Refusal::PrimaryDown));
}

#[test]
fn a_primary_goes_on_when_its_replica_does_not_catch_up() {
    let mut world = quiet(&[2], 1);
    world.hosts[1].is_stuck = true;
    world.run(world.now + 1000);
    let took = answered(&mut world, 1, 6000);
    assert!((4800..5200).contains(&took), "{took}");
    assert_eq!(refusal(&world, 1), Some(Refusal::CatchUpTimedOut));
    world.until(100, |world| world.hosts[0].paused.is_none());
    assert!(world.primary(0) == 0 && world.acts(0).is_some());
}

#[test]
fn a_primary_that_does_not_pause_keeps_its_place() {
    let mut world = quiet(&[2], 1);
    world.hosts[0].is_stuck = true;
    answered(&mut world, 1, 6000);
    assert_eq!(refusal(&world, 1), Some(Refusal::PauseTimedOut));
    world.hosts[0].is_stuck = false;
    answered(&mut world, 1, 500);
    assert_eq!(world.hosts[1].outcome, Some(Ok(())));
}

/// A replica that has requested a handover.
struct Heir {
    failover: Failover,
    now: Now,
    round: Beat,
    own: Own,
}

impl Heir {
    fn new() -> Heir {
        let mut world = quiet(&[2], 1);
        let now = world.hosts[1].now(world.now);
        let host = world.hosts.swap_remove(1);
        let mut failover = host.failover;
        let asked = failover.handle(now, Event::RequestHandOver { client: 1 });
        let round = asked.iter().find_map(|effect| match effect {
            Effect::Send {
                message: Message::HandOver(HandOver::Asked { round, .. }),
                ..
            } => Some(*round),
            _ => None,
        });
        Heir {
            failover,
            now,
            round: round.expect("it asks"),
            own: host.own,
        }
    }

    /// Handles the event and returns whether the replica proposes its promotion.
    fn proposes(&mut self, event: Event) -> bool {
        let effects = self.failover.handle(self.now, event);
        let is_it = |effect: &Effect| matches!(effect, Effect::Propose(Change::Promote { .. }));
        effects.iter().any(is_it)
    }

    fn has(&mut self, offset: u64, is_linked: bool, is_whole: bool) -> bool {
        let term = self.own.position.term;
        self.proposes(Event::Own(Own {
            position: Position { term, offset },
            is_linked,
            is_whole,
            ..self.own
        }))
    }

    fn hears(&mut self, offset: u64) -> bool {
        let term = self.own.position.term;
        let message = Message::HandOver(HandOver::Paused {
            round: self.round,
            position: Position { term, offset },
        });
        let from = node(0);
        self.proposes(Event::Received { from, message })
    }
}

#[test]
fn a_replica_has_caught_up_when_it_has_all_of_the_primary_s_own_stream() {
    for (is_linked, is_whole) in [(false, true), (true, false), (true, true)] {
        let mut successor = Heir::new();
        // Without a live link, the same offset may refer to different data.
        assert!(!successor.has(1000, is_linked, is_whole));
        assert_eq!(successor.hears(1000), is_linked && is_whole);
    }
    let mut successor = Heir::new();
    assert!(!successor.has(999, true, true) && !successor.hears(1000));
    assert!(successor.has(1000, true, true));
}

#[test]
fn a_pause_of_a_primary_that_may_have_started_again_does_not_count() {
    for is_noticed_by_link in [true, false] {
        let mut successor = Heir::new();
        assert!(!successor.has(900, true, true) && !successor.hears(1000));
        match is_noticed_by_link {
            true => assert!(!successor.proposes(Event::LinkLost { node: node(0) })),
            false => assert!(!successor.has(900, false, true)),
        }
        assert!(!successor.has(1000, true, true));
        assert!(!successor.hears(1001), "it has gone on until now");
        assert!(successor.has(1001, true, true));
    }
}

#[test]
fn nobody_pauses_before_the_replica_may_lead() {
    let mut world = quiet(&[3], 0);
    let mut now = world.hosts[1].now(world.now);
    let mut failover = world.hosts.swap_remove(1).failover;
    let mut log_view = failover.log_view.clone().expect("it knows the log");
    log_view.voter_sets = VoterSets::settled((0..4).map(node));
    failover.handle(now, Event::Changed(log_view));
    let mut asks = |now, event| {
        let effects = failover.handle(now, event);
        effects.iter().any(|effect| {
            let Effect::Send { message, .. } = effect else {
                return false;
            };
            matches!(message, Message::HandOver(HandOver::Asked { .. }))
        })
    };
    assert!(!asks(now, Event::RequestHandOver { client: 1 }));
    now.ms += GRANT_MS - 1;
    assert!(!asks(now, Event::Tick));
    now.ms += 1;
    assert!(asks(now, Event::Tick));
}

#[test]
fn a_primary_whose_replica_is_gone_goes_on() {
    let mut world = quiet(&[2], 1);
    world.hosts[1].is_stuck = true;
    world.run(world.now + 1000);
    world.ask(1);
    world.until(100, |world| world.hosts[0].paused.is_some());
    world.kill(1);
    let took = world.until(7000, |world| world.hosts[0].paused.is_none());
    assert!(took > 5000, "{took}");
    assert!(world.acts(0).is_some());
}

#[test]
fn a_client_who_wants_the_place_in_any_case_is_not_kept_waiting_by_a_primary_that_goes_down() {
    for is_down_before in [false, true] {
        let mut world = quiet(&[2], 0);
        world.hosts[1].is_stuck = true;
        world.run(world.now + 1000);
        if is_down_before {
            world.kill(0);
            world.run(world.now + 600);
        }
        world.tell(1, Event::TakeOver { client: 1 });
        if !is_down_before {
            world.until(100, |world| world.hosts[0].paused.is_some());
            assert!(!world.hosts[1].is_asked_to_force);
            world.kill(0);
        }
        world.until(600, |world| world.hosts[1].is_asked_to_force);
        assert_eq!(world.hosts[1].outcome, None);
        assert_eq!(world.hosts[1].failover.hand_over_state(), "no-failover");
    }
}

#[test]
fn one_of_two_that_ask_is_promoted() {
    let mut world = quiet(&[3], 0);
    world.ask(1);
    world.ask(2);
    let is_done = |world: &World| [1, 2].iter().all(|&n| world.hosts[n].outcome.is_some());
    world.until(1000, is_done);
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
fn a_hand_over_is_given_up_at_either_end() {
    for end in [1, 0] {
        let mut world = quiet(&[2], 1);
        for number in 0..3 {
            world.abort(number);
            assert_eq!(aborted(&world, number), Some(Err(Refusal::NothingToAbort)));
        }
        world.hosts[1].is_stuck = true;
        world.run(world.now + 1000);
        world.ask(1);
        world.until(100, |world| world.hosts[0].paused.is_some());
        world.run(world.now + 100);
        world.abort(end);
        world.until(300, |world| aborted(world, end) == Some(Ok(())));
        world.until(300, |world| world.hosts[1].outcome.is_some());
        let refusals = [Refusal::PrimaryAborted, Refusal::Aborted];
        assert_eq!(refusal(&world, 1), Some(refusals[end].clone()));
        world.until(300, |world| world.hosts[0].paused.is_none());
        world.hosts[1].is_stuck = false;
        world.run(world.now + 3000);
        assert!(world.primary(0) == 0 && world.acts(0).is_some());
        answered(&mut world, 1, 500);
        assert_eq!(world.hosts[1].outcome, Some(Ok(())));
    }
}

/// The replica cannot have proposed its promotion before it has the pause position.
#[test]
fn a_primary_that_has_not_paused_yet_goes_on_at_once() {
    let mut world = quiet(&[2], 1);
    world.hosts[0].is_stuck = true;
    world.ask(1);
    world.until(100, |world| world.hosts[0].paused.is_some());
    world.abort(0);
    assert_eq!(aborted(&world, 0), Some(Ok(())));
    assert_eq!(world.hosts[0].paused, None);
    world.until(100, |world| world.hosts[1].outcome.is_some());
    assert_eq!(refusal(&world, 1), Some(Refusal::PrimaryDeclined));
}

#[test]
fn what_is_proposed_cannot_be_given_up() {
    let mut world = quiet(&[2], 1);
    world.ask(1);
    world.until(500, |world| {
        world.hosts[1].failover.handovers.proposed().is_some()
    });
    world.abort(1);
    assert_eq!(aborted(&world, 1), Some(Err(Refusal::AlreadyProposed)));
    world.abort(0);
    world.until(1000, |world| aborted(world, 0).is_some());
    assert_eq!(aborted(&world, 0), Some(Err(Refusal::AlreadyPromoted)));
    assert_eq!(world.primary(0), 1);
}
