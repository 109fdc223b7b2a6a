//! Three regions, and the network between them.

use std::time::Duration;

use almandine_storage::Rng;

use super::super::schedule::choose;
use crate::os::{self, HostId, Path};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Region {
    Home,
    /// The other region with data.
    Away,
    /// It has only a witness.
    Third,
}

impl Region {
    pub(super) const PAIRS: [[Region; 2]; 3] = [
        [Region::Home, Region::Away],
        [Region::Home, Region::Third],
        [Region::Away, Region::Third],
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Region::Home => "home",
            Region::Away => "away",
            Region::Third => "third",
        }
    }
}

/// Which bytes a cut between two regions stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Both,
    /// Those from the first region to the second.
    Outward,
    Inward,
}

impl Direction {
    pub(super) const ALL: [Direction; 3] = [Direction::Both, Direction::Outward, Direction::Inward];
}

/// The region of each node, by its index in the stage.
pub(super) struct Wan {
    hosts: Vec<(HostId, Region)>,
}

impl Wan {
    /// Gives each pair of regions its own round trip, of up to 250 ms. Half of the networks have jitter and lose 1% of
    /// their packets.
    pub(super) fn connect(hosts: Vec<(HostId, Region)>, rng: &mut Rng) -> Wan {
        let wan = Wan { hosts };
        let (is_lossy, is_worst) = (rng.below(2) == 0, rng.below(3) == 0);
        for pair in Region::PAIRS {
            let round_trip_ms = if is_worst {
                250
            } else {
                choose(rng, &[12, 40, 80, 150, 250])
            };
            let delay = Duration::from_millis(round_trip_ms) / 2;
            let path = Path {
                delay,
                jitter: if is_lossy { delay / 4 } else { Duration::ZERO },
                loss_percent: usize::from(is_lossy),
            };
            os::note(wan.hosts[0].0, &format!("{pair:?}: {path:?}"));
            for (one, other) in wan.links(pair) {
                os::set_path(one, other, path);
            }
        }
        wan
    }

    pub(super) fn region(&self, node: usize) -> Region {
        self.hosts[node].1
    }

    pub(super) fn nodes_in(&self, region: Region) -> Vec<usize> {
        Vec::from_iter((0..self.hosts.len()).filter(|&node| self.region(node) == region))
    }

    fn links(&self, pair: [Region; 2]) -> Vec<(HostId, HostId)> {
        let hosts = |region| {
            self.hosts
                .iter()
                .filter(move |it| it.1 == region)
                .map(|it| it.0)
        };
        let links = hosts(pair[0]).flat_map(|one| hosts(pair[1]).map(move |other| (one, other)));
        links.collect()
    }

    pub(super) fn cut(&self, pair: [Region; 2], direction: Direction) {
        os::note(self.hosts[0].0, &format!("cut {pair:?}: {direction:?}"));
        for (one, other) in self.links(pair) {
            match direction {
                Direction::Both => os::partition(one, other),
                Direction::Outward => os::block(one, other),
                Direction::Inward => os::block(other, one),
            }
        }
    }

    pub(super) fn cut_off_home(&self, direction: Direction) {
        self.cut([Region::Home, Region::Away], direction);
        self.cut([Region::Home, Region::Third], direction);
    }

    pub(super) fn heal(&self) {
        os::note(self.hosts[0].0, "all cuts end");
        self.hosts.iter().for_each(|&(host, _)| os::reconnect(host));
    }
}
