//! Tests the adaptive timeout.

use super::*;

fn adaptive(node_timeout_ms: u64) -> Settings {
    Settings {
        node_timeout_ms,
        ..Settings::default()
    }
}

#[test]
fn the_time_in_which_a_process_was_not_there_is_not_usual() {
    for (start, limit) in [(2, 400), (1, 1500)] {
        let mut track = Track::default();
        for round in 1..=50 {
            track.hear(1, round * 100);
        }
        track.hear(start, 8000);
        assert!(!track.is_silent(8000 + limit - 1, &adaptive(2000)));
        assert_eq!(track.is_silent(8000 + 400, &adaptive(2000)), start == 2);
    }
}

#[test]
fn silence_is_too_long_when_it_is_unusual() {
    let mut track = Track::default();
    let mut now = 0;
    for _ in 0..50 {
        now += 100;
        track.hear(1, now);
    }
    let is_silent =
        |track: &Track, silence: u64| track.is_silent(track.heard_at + silence, &adaptive(2000));
    assert!(!is_silent(&track, 399) && is_silent(&track, 400));
    for turn in 0..50 {
        now += [100, 300][turn % 2];
        track.hear(1, now);
    }
    assert!(!is_silent(&track, 900) && is_silent(&track, 1100));
    for turn in 0..50 {
        now += [100, 1500][turn % 2];
        track.hear(1, now);
    }
    assert!(
        !is_silent(&track, 1999) && is_silent(&track, 2000),
        "the cap"
    );
    assert!(
        track.is_silent(track.heard_at + 300, &adaptive(300)) && is_silent(&Track::default(), 2000)
    );
}

#[test]
fn who_was_linked_and_is_gone_is_missed_though_it_never_answered() {
    let mut track = Track::default();
    assert!(!track.is_silent(1999, &adaptive(2000)) && track.is_silent(2000, &adaptive(2000)));
    track.lost_at = Some(100);
    assert!(!track.is_silent(499, &adaptive(2000)) && track.is_silent(500, &adaptive(2000)));
}

#[test]
fn a_lost_link_shortens_the_wait_by_a_quarter() {
    let mut track = Track::default();
    for round in 1..=50 {
        track.hear(1, round * 100);
    }
    track.lost_at = Some(5050);
    assert!(!track.is_silent(5349, &adaptive(2000)) && track.is_silent(5350, &adaptive(2000)));
    track.hear(1, 5340);
    assert!(
        !track.is_silent(5600, &adaptive(2000)),
        "it was heard after that"
    );
}
