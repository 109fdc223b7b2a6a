//! Sorts the backups of a series by deployment, and finds those that no later one replaces.

use std::fmt;
use std::time::Duration;

use super::DAY;
use super::comparison::{Comparison, Evidence, Loss};
use super::stored::{Marker, Stored};
use crate::store::Location;

/// After this many later flushes of as much data, a flush counts as routine.
const ROUTINE_FLUSHES: usize = 2;

/// Why a backup is kept beyond its retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hold {
    Loss(Loss),
    File,
    /// Lasts until a later backup is large enough, so that a queue that fills and drains needs no operator.
    Larger,
    Ahead,
    /// A replacement looks like a clone until the original has missed its next backups.
    Replacement,
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hold::Loss(loss) => loss.fmt(f),
            Hold::File => {
                let name = Marker::Hold.name();
                write!(f, "it has a file named {name}, which gives the reason")
            }
            Hold::Larger => f.write_str("every later backup has much less data"),
            Hold::Ahead => {
                f.write_str("it has later writes than the backup that ran at the same time")
            }
            Hold::Replacement => f.write_str(
                "the latest backups come from other nodes, which may be clones; this ends after two missed backups, and two days at least",
            ),
        }
    }
}

/// The complete backups of one deployment, oldest first. There is at least one.
pub(super) struct Lineage<'a>(pub(super) Vec<&'a Stored>);

fn evidence(earlier: &Stored, later: &Stored) -> Option<Evidence> {
    let evidence = Comparison::new(earlier, later)?.evidence()?;
    (evidence == Evidence::Identity || !earlier.has_marker(Marker::Shared)).then_some(evidence)
}

fn is_from_same_nodes(earlier: &Stored, later: &Stored) -> bool {
    evidence(earlier, later) == Some(Evidence::Identity)
}

fn sorted_pauses(backups: &[&Stored]) -> Vec<Duration> {
    let pairs = backups.windows(2);
    let mut pauses = Vec::from_iter(pairs.map(|pair| pair[1].started.since(pair[0].started)));
    pauses.sort();
    pauses
}

/// Returns twice the median, and two days at least.
fn two_intervals(sorted_pauses: &[Duration]) -> Duration {
    let median = sorted_pauses.get(sorted_pauses.len() / 2);
    median
        .map_or(DAY, |&usual| usual.max(DAY))
        .saturating_mul(2)
}

impl<'a> Lineage<'a> {
    pub(super) fn all(backups: &'a [Stored]) -> Vec<Self> {
        let mut lineages: Vec<Self> = Vec::new();
        for backup in backups.iter().filter(|backup| backup.manifest().is_some()) {
            let candidates = lineages
                .iter()
                .enumerate()
                .filter_map(|(index, lineage)| Some((evidence(lineage.newest(), backup)?, index)));
            let best = candidates.max();
            if best.is_none_or(|(evidence, _)| evidence == Evidence::Likeness)
                && let Some(mut own) = lineages.iter_mut().find_map(|it| it.split_off(backup))
            {
                own.0.push(backup);
                lineages.push(own);
            } else if let Some((_, index)) = best {
                lineages[index].0.push(backup);
            } else {
                lineages.push(Lineage(vec![backup]));
            }
        }
        lineages
    }

    /// Removes the earlier backups of the nodes of `backup`, if any. Those nodes have outlived their supposed
    /// replacement, which has the newest backup, so one side is a clone.
    fn split_off(&mut self, backup: &Stored) -> Option<Self> {
        let is_own = |earlier: &&Stored| is_from_same_nodes(earlier, backup);
        let first = self.0.iter().position(is_own)?;
        let (mut own, others): (Vec<_>, Vec<_>) = self.0.drain(first..).partition(is_own);
        let is_clone = self.0.last().is_some_and(|predecessor| {
            let mut others = others.iter();
            others.any(|other| is_from_same_nodes(predecessor, other))
        });
        if !is_clone {
            own.splice(..0, self.0.drain(..));
        }
        self.0.extend(others);
        Some(Lineage(own))
    }

    pub(super) fn newest(&self) -> &'a Stored {
        self.0.last().expect("a lineage has a backup")
    }

    pub(super) fn index_of(&self, dir: &Location) -> Option<usize> {
        self.0.iter().position(|backup| backup.dir == *dir)
    }

    /// Returns the longest plausible time between two backups.
    pub(super) fn pause_max(&self) -> Duration {
        let mut pauses = sorted_pauses(&self.0);
        // The longest is the one in doubt.
        pauses.pop();
        two_intervals(&pauses)
    }

    pub(super) fn hold(&self, index: usize) -> Option<Hold> {
        let backup = self.0[index];
        if backup.has_marker(Marker::Hold) {
            return Some(Hold::File);
        }
        let later = || {
            (index + 1..self.0.len())
                .filter_map(|at| Some((at, Comparison::new(backup, self.0[at])?)))
        };
        let is_routine = || {
            let mut repeats = later().filter(|(at, pair)| {
                pair.is_as_large() && self.loss_after(*at) == Some(Loss::Flush)
            });
            repeats.nth(ROUTINE_FLUSHES - 1).is_some()
        };
        if let Some(loss) = self.loss_after(index)
            && !(loss == Loss::Flush && is_routine())
        {
            return Some(Hold::Loss(loss));
        }
        let (_, next) = later().next()?;
        if later().any(|(_, pair)| !pair.is_behind() && !pair.has_shrunk()) {
            self.awaits_replacement(index).then_some(Hold::Replacement)
        } else if next.is_behind() {
            Some(Hold::Ahead)
        } else {
            Some(Hold::Larger)
        }
    }

    fn loss_after(&self, index: usize) -> Option<Loss> {
        if self.0[index].has_marker(Marker::Flush) {
            return Some(Loss::Flush);
        }
        Comparison::new(self.0[index], self.0.get(index + 1)?)?.loss()
    }

    /// Whether the nodes of this backup may still be running next to their successors. The first backup of the
    /// successors waits too, because later ones may no longer show where they came from.
    fn awaits_replacement(&self, index: usize) -> bool {
        let is_last_of_its_nodes = |&at: &usize| !is_from_same_nodes(self.0[at], self.0[at + 1]);
        // Only their own schedule says when they have missed a backup.
        let may_be_running = |at: usize| {
            let silence = self.newest().started.since(self.0[at].started);
            silence < two_intervals(&sorted_pauses(&self.0[..=at]))
        };
        let predecessor = index.checked_sub(1).filter(is_last_of_its_nodes);
        let own = (index..self.0.len() - 1).find(is_last_of_its_nodes);
        predecessor.into_iter().chain(own).any(may_be_running)
    }

    pub(super) fn holds(&self) -> impl Iterator<Item = (&'a Stored, Hold)> {
        (0..self.0.len()).filter_map(|index| Some((self.0[index], self.hold(index)?)))
    }
}
