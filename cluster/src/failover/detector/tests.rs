//! Tests the adaptive timeout.

use super::*;

fn adaptive(node_timeout_ms: u64) -> Settings {
    Settings {
        node_timeout_ms,
        ..Settings::default()
    }
}

#[test]
fn restart_gap_does_not_inflate_timeout() {
    // `incarnation` counts the peer's starts: 2 means that it restarted during the gap.
    for (incarnation, limit) in [(2, 400), (1, 1500)] {
        let mut peer = PeerState::default();
        for cycle in 1..=50 {
            peer.record_heartbeat(1, cycle * 100);
        }
        peer.record_heartbeat(incarnation, 8000);
        assert!(!peer.is_timed_out(8000 + limit - 1, &adaptive(2000), 0));
        assert_eq!(
            peer.is_timed_out(8000 + 400, &adaptive(2000), 0),
            incarnation == 2
        );
    }
}

#[test]
fn timeout_adapts_to_jitter() {
    let mut peer = PeerState::default();
    let mut now = 0;
    for _ in 0..50 {
        now += 100;
        peer.record_heartbeat(1, now);
    }
    let is_timed_out = |peer: &PeerState, silence: u64| {
        peer.is_timed_out(peer.last_seen_at + silence, &adaptive(2000), 0)
    };
    assert!(!is_timed_out(&peer, 399) && is_timed_out(&peer, 400));
    for turn in 0..50 {
        now += [100, 300][turn % 2];
        peer.record_heartbeat(1, now);
    }
    assert!(!is_timed_out(&peer, 900) && is_timed_out(&peer, 1100));
    for turn in 0..50 {
        now += [100, 1500][turn % 2];
        peer.record_heartbeat(1, now);
    }
    assert!(
        !is_timed_out(&peer, 1999) && is_timed_out(&peer, 2000),
        "the timeout is capped at cluster-node-timeout"
    );
    assert!(
        peer.is_timed_out(peer.last_seen_at + 300, &adaptive(300), 0)
            && is_timed_out(&PeerState::default(), 2000)
    );
}

#[test]
fn lost_link_shortens_timeout_before_first_heartbeat() {
    let mut peer = PeerState::default();
    assert!(
        !peer.is_timed_out(1999, &adaptive(2000), 0) && peer.is_timed_out(2000, &adaptive(2000), 0)
    );
    peer.lost_at = Some(100);
    assert!(
        !peer.is_timed_out(499, &adaptive(2000), 0) && peer.is_timed_out(500, &adaptive(2000), 0)
    );
}

#[test]
fn a_lost_link_shortens_the_wait_by_a_quarter() {
    let mut peer = PeerState::default();
    for cycle in 1..=50 {
        peer.record_heartbeat(1, cycle * 100);
    }
    peer.lost_at = Some(5050);
    assert!(
        !peer.is_timed_out(5349, &adaptive(2000), 0) && peer.is_timed_out(5350, &adaptive(2000), 0)
    );
    peer.record_heartbeat(1, 5340);
    assert!(
        !peer.is_timed_out(5600, &adaptive(2000), 0),
        "a heartbeat arrived after the link was lost"
    );
}
