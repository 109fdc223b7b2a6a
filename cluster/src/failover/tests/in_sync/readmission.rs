//! Tests how long a failing replica stays out of the in-sync set.

use super::*;
use crate::topology::Change;

impl Fixture {
    /// Ticks and commits until the in-sync set is `wanted`. Returns the whole seconds that this took.
    #[track_caller]
    fn seconds_until(&mut self, wanted: &[usize]) -> u64 {
        let start = self.now;
        while self.in_sync() != wanted {
            assert!(self.now < start + 100_000, "{:?}", self.in_sync());
            self.tick();
            if !self.proposed.is_empty() {
                self.commit();
            }
        }
        (self.now - start) / 1000
    }

    /// Makes a write that node 2 does not confirm, and waits for that node's removal.
    fn fall_behind(&mut self) {
        self.offsets[0] += 100;
        self.offsets[1] = self.offsets[0];
        self.seconds_until(&[1]);
    }

    /// Lets node 2 fall out and catch up at once. Returns the seconds that it stays out.
    fn flap(&mut self) -> u64 {
        self.fall_behind();
        self.offsets[2] = self.offsets[0];
        self.seconds_until(&[1, 2])
    }

    /// Counts the attempts to admit node 2 within `ms`.
    fn attempts_within(&mut self, ms: u64) -> usize {
        self.gate_effects.clear();
        self.run(ms);
        let is_attempt = |it: &&GateEffect| matches!(it, GateEffect::Await(to) if to.contains(&2));
        self.gate_effects.iter().filter(is_attempt).count()
    }
}

#[test]
fn an_impaired_replica_stays_out_until_it_has_recovered() {
    let mut fixture = Fixture::durable();
    fixture.impairments[2] = Some(Impairment::Disk);
    fixture.fall_behind();
    assert_eq!(fixture.attempts_within(10_000), 0);
    fixture.offsets[2] = fixture.offsets[0];
    assert_eq!(fixture.attempts_within(10_000), 0, "although it keeps up");
    fixture.impairments[2] = None;
    assert_eq!(fixture.seconds_until(&[1, 2]), 0);
}

#[test]
fn a_successor_does_not_wait_for_an_impaired_former_primary() {
    let mut fixture = Fixture::durable();
    for candidate in [2, 0] {
        let epoch = fixture.topology.shards()[&shard(0)].epoch;
        let promote = Change::forced(shard(0), epoch, node(candidate), true);
        fixture.topology.apply(&promote).expect("a valid takeover");
        fixture.publish();
    }
    fixture.impairments[2] = Some(Impairment::Disk);
    fixture.seconds_until(&[1]);
    assert_eq!(fixture.attempts_within(10_000), 0);
}

#[test]
fn writes_stop_waiting_for_a_joining_replica_that_reports_an_impairment() {
    let mut fixture = Fixture::durable();
    fixture.fall_behind();
    assert_eq!(fixture.attempts_within(100), 1);
    fixture.impairments[2] = Some(Impairment::Disk);
    fixture.tick();
    let last = fixture.gate_effects.last();
    assert_eq!(last, Some(&GateEffect::Await(vec![1])));
}

#[test]
fn a_replica_that_keeps_falling_out_stays_out_longer_until_it_is_stable() {
    let mut fixture = Fixture::durable();
    let delays = [(); 7].map(|()| fixture.flap());
    assert_eq!(delays, [0, 3, 6, 12, 24, 48, 48]);
    fixture.run(3 * 60_000);
    assert_eq!(fixture.flap(), 12);
    fixture.run(4 * 60_000);
    assert_eq!(fixture.flap(), 0);
}

#[test]
fn a_replica_that_never_catches_up_is_tried_less_often() {
    let mut fixture = Fixture::durable();
    fixture.fall_behind();
    assert_eq!(fixture.attempts_within(60_000), 5);
    assert_eq!(fixture.attempts_within(60_000), 1);
}

#[test]
fn a_failing_replica_does_not_delay_another() {
    for (min_insync, healthy) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let mut fixture = Fixture::durable();
        fixture.offsets[0] += 100;
        fixture.seconds_until(&[]);
        fixture.require_nodes(min_insync);
        fixture.offsets[healthy] = fixture.offsets[0];
        assert!(fixture.seconds_until(&[healthy]) <= 1);
    }
}

#[test]
fn a_replica_that_min_insync_needs_joins_at_once() {
    for impairment in [None, Some(Impairment::Disk)] {
        let mut fixture = Fixture::durable();
        fixture.require_nodes(2);
        for _ in 0..5 {
            fixture.flap();
        }
        fixture.impairments[2] = impairment;
        fixture.fall_behind();
        fixture.offsets[2] = fixture.offsets[0];
        assert_eq!(fixture.attempts_within(2000), 0);
        fixture.is_linked[1] = false;
        assert!(fixture.seconds_until(&[2]) <= 1);
        assert!(!fixture.failover.primary.lacks_min_insync());
    }
}

#[test]
fn a_change_of_mode_is_no_failure() {
    let mut fixture = Fixture::durable();
    for ack_mode in [AckMode::Async, AckMode::Durable].repeat(3) {
        fixture.configure(Settings {
            ack_mode,
            ..fixture.settings
        });
        fixture.settle();
    }
    assert_eq!(fixture.in_sync(), [1, 2]);
}
