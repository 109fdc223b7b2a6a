//! Measures the round trip to each peer, from a ping to its pong.
//!
//! In a deployment with regions, every timeout that waits for a distant peer is extended by an *allowance* of a few round
//! trips. Without regions all allowances are zero.

use std::collections::VecDeque;

use super::Detector;
use crate::failover::{Effect, LocalView};
use crate::id::NodeId;

/// Shorter round trips, as within one region, fit the usual timeouts.
const DISTANT_MS: u64 = 10;
/// TCP needs up to two round trips to repair a lost packet, and the repair can be lost too.
const ROUND_TRIPS_ALLOWED: u64 = 4;
pub(in crate::failover) const ALLOWANCE_MAX_MS: u64 = 1500;
/// The estimate is the minimum of the current and the previous window of this many samples.
const WINDOW_SAMPLES: u32 = 50;
/// The first pongs of a link can have waited in a queue.
const SETTLED_SAMPLES: u32 = 10;
/// The number of ping cycles whose pongs are still measured.
const CYCLES_MAX: usize = 64;

/// The shortest recent round trip to one peer. A mean would also rise when a host stalls, and delay the next failover.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RoundTrip {
    previous_ms: Option<u64>,
    current_ms: Option<u64>,
    samples: u32,
}

impl RoundTrip {
    pub(super) fn add(&mut self, sample_ms: u64) {
        if self.samples == WINDOW_SAMPLES {
            *self = RoundTrip {
                previous_ms: self.current_ms,
                ..RoundTrip::default()
            };
        }
        self.samples += 1;
        self.current_ms = Some(self.current_ms.map_or(sample_ms, |it| it.min(sample_ms)));
    }

    pub(super) fn estimate_ms(self) -> Option<u64> {
        self.previous_ms.into_iter().chain(self.current_ms).min()
    }

    fn is_settled(self) -> bool {
        self.previous_ms.is_some() || self.samples >= SETTLED_SAMPLES
    }
}

/// The send times of this node's recent pings, and the longest round trip that they have shown.
#[derive(Debug, Default)]
pub(super) struct Distances {
    /// Number and send time of each cycle. Empty without regions.
    cycles: VecDeque<(u64, u64)>,
    longest_ms: u64,
    /// The same, among the peers that have replied often enough.
    longest_settled_ms: u64,
    /// The value of the last [`Effect::Allowance`].
    announced_ms: u64,
}

impl Distances {
    pub(super) fn sent_at(&self, cycle: u64) -> Option<u64> {
        let mut newest_first = self.cycles.iter().rev();
        newest_first.find(|it| it.0 == cycle).map(|it| it.1)
    }
}

fn allowance_for(round_trip_ms: u64) -> u64 {
    if round_trip_ms < DISTANT_MS {
        return 0;
    }
    (ROUND_TRIPS_ALLOWED * round_trip_ms).min(ALLOWANCE_MAX_MS)
}

impl Detector {
    /// Records that a ping cycle starts now. Only a deployment with regions measures its round trips.
    pub(in crate::failover) fn time_cycle(&mut self, cycle: u64, now: u64, local: &mut LocalView) {
        if !local.has_regions() {
            return;
        }
        let distances = &mut self.distances;
        if distances.cycles.len() == CYCLES_MAX {
            distances.cycles.pop_front();
        }
        distances.cycles.push_back((cycle, now));
        (distances.longest_ms, distances.longest_settled_ms) = (0, 0);
        for peer in self.peers.values() {
            let estimate_ms = peer.round_trip.estimate_ms().unwrap_or(0);
            distances.longest_ms = distances.longest_ms.max(estimate_ms);
            if peer.round_trip.is_settled() {
                distances.longest_settled_ms = distances.longest_settled_ms.max(estimate_ms);
            }
        }
        let allowance_ms = allowance_for(distances.longest_ms);
        if allowance_ms != distances.announced_ms {
            distances.announced_ms = allowance_ms;
            local.emit(Effect::Allowance(allowance_ms));
        }
    }

    /// Returns the allowance for one peer. One that this node has not measured may be as distant as any.
    pub(in crate::failover) fn allowance_ms(&self, node: NodeId) -> u64 {
        if self.distances.longest_ms < DISTANT_MS {
            return 0;
        }
        let peer = self.peers.get(&node);
        let measured = peer.and_then(|it| it.round_trip.estimate_ms());
        allowance_for(measured.unwrap_or(self.distances.longest_ms))
    }

    /// Returns the time that a distant replica needs to open its link, which takes about ten round trips.
    pub(in crate::failover) fn handshake_allowance_ms(&self, replica: NodeId) -> u64 {
        3 * self.allowance_ms(replica)
    }

    /// Returns the allowance for the most distant peer.
    pub(in crate::failover) fn longest_allowance_ms(&self) -> u64 {
        allowance_for(self.distances.longest_ms)
    }

    /// Like [`Detector::longest_allowance_ms`], without the estimates that may still be far too high.
    pub(in crate::failover) fn settled_allowance_ms(&self) -> u64 {
        allowance_for(self.distances.longest_settled_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_does_not_raise_the_estimate_but_a_longer_route_does() {
        let mut round_trip = RoundTrip::default();
        let mut after = |count, sample_ms| {
            (0..count).for_each(|_| round_trip.add(sample_ms));
            round_trip.estimate_ms()
        };
        assert_eq!(after(0, 0), None);
        assert_eq!(after(WINDOW_SAMPLES, 80), Some(80));
        assert_eq!(after(40, 3000), Some(80));
        assert_eq!(after(2 * WINDOW_SAMPLES, 150), Some(150));
        assert_eq!(after(1, 70), Some(70));
    }

    #[test]
    fn only_distant_peers_get_an_allowance_and_it_is_bounded() {
        let allowances = [0, 9, 10, 80, 250, 5000].map(allowance_for);
        assert_eq!(allowances, [0, 0, 40, 320, 1000, ALLOWANCE_MAX_MS]);
    }
}
