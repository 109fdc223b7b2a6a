//! Sorts the backups of a series by deployment, and finds those that no later one replaces.

use std::fmt;

use super::comparison::{Comparison, Loss};
use super::stored::{HOLD, Stored};
use crate::store::Location;

/// Why a backup is kept beyond its retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hold {
    Loss(Loss),
    File,
    /// Lasts until a later backup is large enough, so that a queue that fills and drains needs no operator.
    Larger,
    Ahead,
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hold::Loss(loss) => loss.fmt(f),
            Hold::File => write!(f, "it has a file named {HOLD}, which gives the reason"),
            Hold::Larger => f.write_str("every later backup has much less data"),
            Hold::Ahead => {
                f.write_str("it has later writes than the backup that ran at the same time")
            }
        }
    }
}

/// The complete backups of one deployment, oldest first. There is at least one.
pub(super) struct Lineage<'a>(pub(super) Vec<&'a Stored>);

impl<'a> Lineage<'a> {
    pub(super) fn all(backups: &'a [Stored]) -> Vec<Self> {
        let mut lineages: Vec<Self> = Vec::new();
        for backup in backups.iter().filter(|backup| backup.manifest().is_some()) {
            let candidates = lineages.iter_mut().filter_map(|lineage| {
                Some((
                    Comparison::new(lineage.newest(), backup)?.evidence()?,
                    lineage,
                ))
            });
            match candidates.max_by_key(|&(evidence, _)| evidence) {
                Some((_, lineage)) => lineage.0.push(backup),
                None => lineages.push(Lineage(vec![backup])),
            }
        }
        lineages
    }

    pub(super) fn newest(&self) -> &'a Stored {
        self.0.last().expect("a lineage has a backup")
    }

    pub(super) fn index_of(&self, dir: &Location) -> Option<usize> {
        self.0.iter().position(|backup| backup.dir == *dir)
    }

    pub(super) fn hold(&self, index: usize) -> Option<Hold> {
        let backup = self.0[index];
        if backup.has_hold_file() {
            return Some(Hold::File);
        }
        let later = || {
            self.0[index + 1..]
                .iter()
                .filter_map(|later| Comparison::new(backup, later))
        };
        let next = later().next()?;
        if let Some(loss) = next.loss() {
            Some(Hold::Loss(loss))
        } else if later().any(|pair| !pair.is_behind() && !pair.has_shrunk()) {
            None
        } else if next.is_behind() {
            Some(Hold::Ahead)
        } else {
            Some(Hold::Larger)
        }
    }

    pub(super) fn holds(&self) -> impl Iterator<Item = (&'a Stored, Hold)> {
        (0..self.0.len()).filter_map(|index| Some((self.0[index], self.hold(index)?)))
    }
}
