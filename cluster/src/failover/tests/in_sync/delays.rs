//! Tests when a replica leaves the in-sync set for repeated delays that are shorter than `isr-timeout`.

use super::*;
use crate::location::Location;

/// Two windows. The paces repeat and older waits are forgotten, so a replica that has stayed this long stays for good.
const STEADY_MS: u64 = 10_000;
/// More than a window and the time to recover, so a replica that flaps would leave and return within it.
const CYCLE_MS: u64 = 20_000;

/// How a replica confirms writes.
#[derive(Debug, Clone, Copy)]
enum Pace {
    /// Each write after this many milliseconds.
    Behind(u64),
    /// Nothing for `ms` in `every` period, whose start is shifted by `shift`.
    Pausing { ms: u64, every: u64, shift: u64 },
}

const PROMPT: Pace = Pace::Behind(0);
const PAUSING: Pace = pausing(300, 400, 0);
const STOPPED: Pace = pausing(1, 1, 0);

const fn pausing(ms: u64, every: u64, shift: u64) -> Pace {
    Pace::Pausing { ms, every, shift }
}

impl Fixture {
    /// Writes `bytes` in each tick for `ms`, and commits all proposals. Returns the in-sync sets that this led to.
    #[track_caller]
    fn write_each_tick(&mut self, bytes: u64, paces: [Pace; 2], ms: u64) -> Vec<Vec<usize>> {
        let mut sets = Vec::new();
        for _ in 0..ms / 25 {
            self.offsets[0] += bytes;
            for (number, pace) in (1..).zip(paces) {
                let acked = match pace {
                    Pace::Behind(ms) => self.offsets[0].saturating_sub(ms / 25 * bytes),
                    Pace::Pausing { ms, every, shift } if (self.now + shift) % every < ms => 0,
                    Pace::Pausing { .. } => self.offsets[0],
                };
                self.offsets[number] = self.offsets[number].max(acked);
            }
            self.tick();
            assert!(!self.failover.primary.lacks_min_insync());
            if !self.proposed.is_empty() {
                let before = self.in_sync();
                self.commit();
                sets.extend(Some(self.in_sync()).filter(|it| *it != before));
            }
        }
        sets
    }

    #[track_caller]
    fn write(&mut self, paces: [Pace; 2], ms: u64) -> Vec<Vec<usize>> {
        self.write_each_tick(100, paces, ms)
    }

    #[track_caller]
    fn assert_stable(&mut self, paces: [Pace; 2], ms: u64) {
        let sets = self.write(paces, ms);
        assert!(sets.is_empty(), "{paces:?}: {sets:?}");
    }

    fn in_regions(regions: [&str; 3], cycles_away: [u64; 3]) -> Fixture {
        let mut fixture = Fixture::durable();
        fixture.cycles_away = cycles_away;
        for (number, region) in regions.into_iter().enumerate() {
            let location = Location {
                region: region.to_owned(),
                zone: String::new(),
            };
            fixture.handle(Event::Location(node(number), location));
        }
        fixture.run(2000);
        fixture
    }
}

#[test]
fn a_replica_that_keeps_delaying_replies_leaves() {
    for pace in [PAUSING, pausing(700, 725, 0), Pace::Behind(500)] {
        let mut fixture = Fixture::durable();
        fixture.require_nodes(2);
        assert_eq!(fixture.write([PROMPT, pace], 5000), [[1]], "{pace:?}");
        assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![1])]);
    }
}

#[test]
fn rare_or_short_delays_remove_no_replica() {
    for pace in [pausing(900, 3000, 0), pausing(150, 200, 0)] {
        Fixture::durable().assert_stable([PROMPT, pace], STEADY_MS);
    }
}

#[test]
fn a_longer_isr_timeout_tolerates_longer_delays() {
    let mut fixture = Fixture::durable();
    fixture.configure(Settings {
        isr_timeout_ms: 5000,
        ..fixture.settings
    });
    fixture.assert_stable([PROMPT, pausing(700, 725, 0)], 3 * STEADY_MS);
}

#[test]
fn replicas_that_are_about_equally_slow_stay() {
    for paces in [
        [PAUSING, PAUSING],
        [PAUSING, pausing(300, 400, 200)],
        [pausing(400, 1000, 0), pausing(600, 1000, 600)],
        [Pace::Behind(175), Pace::Behind(250)],
        [Pace::Behind(500), Pace::Behind(800)],
    ] {
        Fixture::durable().assert_stable(paces, STEADY_MS);
    }
}

#[test]
fn a_replica_that_has_just_joined_does_not_count_as_quicker() {
    let mut fixture = Fixture::durable();
    fixture.differing.insert(node(1));
    fixture.is_linked[1] = false;
    assert_eq!(fixture.write([PAUSING; 2], 10_000), [[2]]);
    fixture.differing.clear();
    fixture.is_linked[1] = true;
    assert_eq!(fixture.write([PAUSING; 2], CYCLE_MS), [[1, 2]]);
}

#[test]
fn delays_do_not_count_while_the_primary_stalls() {
    let mut fixture = Fixture::durable();
    for _ in 0..5 {
        fixture.assert_stable([PROMPT, PAUSING], 2000);
        fixture.now += 225;
    }
}

#[test]
fn delays_do_not_count_in_a_grace_period() {
    let mut fixture = Fixture::durable();
    fixture.is_isr_timeout_extended = true;
    fixture.assert_stable([PROMPT, PAUSING], STEADY_MS);
    fixture.is_isr_timeout_extended = false;
    fixture.assert_stable([PROMPT, PAUSING], 2000);
}

#[test]
fn large_writes_may_take_longer() {
    let mut fixture = Fixture::durable();
    let sets = fixture.write_each_tick(2 << 20, [PROMPT, PAUSING], STEADY_MS);
    assert!(sets.is_empty(), "{sets:?}");
}

#[test]
fn a_distant_replica_may_be_a_round_trip_behind() {
    let mut fixture = Fixture::in_regions(["a", "b", "c"], [0, 0, 3]);
    fixture.assert_stable([PROMPT, Pace::Behind(325)], STEADY_MS);
}

#[test]
fn the_last_copy_in_another_region_stays() {
    let paces = [PROMPT, pausing(700, 725, 0)];
    Fixture::in_regions(["a", "a", "b"], [0; 3]).assert_stable(paces, STEADY_MS);
    for regions in [["a", "b", "b"], ["a", "b", "c"], ["a", "b", "a"]] {
        let mut fixture = Fixture::in_regions(regions, [0; 3]);
        assert_eq!(fixture.write(paces, 5000), [[1]], "{regions:?}");
    }
}

#[test]
fn the_last_promotable_replica_stays() {
    for regions in [["a", "a", "a"], ["a", "b", "b"]] {
        let mut fixture = Fixture::in_regions(regions, [0; 3]);
        let paces = [PROMPT, pausing(700, 725, 0)];
        fixture.priorities[1] = Priority::Never;
        fixture.assert_stable(paces, STEADY_MS);
        fixture.priorities[2] = Priority::Never;
        assert_eq!(fixture.write(paces, 5000), [[1]], "{regions:?}");
    }
}

#[test]
fn a_slow_replica_returns_when_no_other_one_is_promotable() {
    let mut fixture = Fixture::durable();
    fixture.priorities[1] = Priority::Unfit(100);
    assert_eq!(fixture.write([PROMPT, PAUSING], 5000), [[1]]);
    fixture.priorities[1] = Priority::Never;
    assert_eq!(fixture.write([PROMPT, PAUSING], STEADY_MS), [[1, 2]]);
}

#[test]
fn a_slow_replica_stays_if_min_insync_needs_it() {
    let mut fixture = Fixture::durable();
    fixture.require_nodes(3);
    fixture.assert_stable([PROMPT, PAUSING], STEADY_MS);
    assert_eq!(fixture.gate_effects, []);
}

#[test]
fn the_last_replica_stays_however_slow_it_is() {
    let mut fixture = Fixture::durable();
    fixture.is_linked[1] = false;
    assert_eq!(fixture.write([STOPPED, PAUSING], CYCLE_MS), [[2]]);
}

#[test]
fn a_slow_replica_returns_before_the_other_one_is_removed() {
    for min_insync in [1, 2] {
        let mut fixture = Fixture::durable();
        fixture.require_nodes(min_insync);
        // The repetitions build up a backoff.
        for _ in 0..3 {
            assert_eq!(fixture.write([PROMPT, PAUSING], 5000), [[1]]);
            assert_eq!(fixture.write([PROMPT; 2], 20_000), [[1, 2]]);
        }
        assert_eq!(fixture.write([PROMPT, PAUSING], 5000), [[1]]);
        fixture.is_linked[1] = false;
        let sets = fixture.write([STOPPED, PAUSING], CYCLE_MS);
        assert_eq!(sets, [vec![1, 2], vec![2]]);
    }
}

#[test]
fn a_slow_replica_stays_out_until_it_has_recovered() {
    let mut fixture = Fixture::durable();
    assert_eq!(fixture.write([PROMPT, PAUSING], CYCLE_MS), [[1]]);
    // These delays would not have removed it.
    fixture.assert_stable([PROMPT, pausing(300, 1000, 0)], CYCLE_MS);
    fixture.assert_stable([PROMPT; 2], 10_000);
    assert_eq!(fixture.gate_effects, [GateEffect::Await(vec![1])]);
    assert_eq!(fixture.write([PROMPT; 2], 6000), [[1, 2]]);
}
