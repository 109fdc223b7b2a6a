//! Finds the losses of nodes that stop writes although every shard still has a copy.
//!
//! Nodes are identified by their index in the caller's list.

use serde::Serialize;

use super::VOTERS_MIN;

/// The running nodes that have a shard's current data.
#[derive(Debug, Clone, Default)]
pub struct Copies {
    pub primary: usize,
    /// The replicas that an automatic failover may promote.
    pub successors: Vec<usize>,
    pub other_replicas: Vec<usize>,
    /// How many replicas the primary needs to accept writes.
    pub required_replicas: usize,
    pub is_durable: bool,
    /// Whether the durable primary of a pair would continue without its replica.
    pub continues_alone: bool,
}

impl Copies {
    pub(super) fn replicas(&self) -> impl Iterator<Item = usize> {
        self.successors.iter().chain(&self.other_replicas).copied()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = usize> {
        std::iter::once(self.primary).chain(self.replicas())
    }
}

/// Where the votes and the copies are.
#[derive(Debug, Clone, Default)]
pub struct Redundancy {
    /// The number of voters, including those that are down.
    pub voters: usize,
    pub running_voters: Vec<usize>,
    pub shards: Vec<Copies>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopCause {
    NoQuorum,
    TooFewReplicas,
    NoSuccessor,
}

/// Writes stop if at least `any` of the nodes `of` fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FatalLoss {
    pub cause: StopCause,
    pub any: usize,
    pub of: Vec<usize>,
}

impl FatalLoss {
    pub fn is_caused_by(&self, is_lost: impl Fn(usize) -> bool) -> bool {
        self.of.iter().filter(|&&node| is_lost(node)).count() >= self.any
    }
}

impl Redundancy {
    pub(super) fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    pub fn keeps_every_shard(&self, is_lost: impl Fn(usize) -> bool) -> bool {
        (self.shards.iter()).all(|shard| !shard.all().all(&is_lost))
    }

    /// Whether a quorum and enough copies of each shard, one of which may be its primary, would be left.
    pub(super) fn survives(&self, is_lost: impl Fn(usize) -> bool) -> bool {
        let is_left = |node: &usize| !is_lost(*node);
        let voters = self.running_voters.iter().copied();
        voters.filter(is_left).count() >= self.quorum()
            && self.shards.iter().all(|shard| {
                shard.all().filter(is_left).count() > shard.required_replicas
                    && (is_left(&shard.primary) || shard.successors.iter().any(is_left))
            })
    }

    /// Every loss that keeps all shards and is not among these is survived without an operator.
    pub fn fatal_losses(&self) -> Vec<FatalLoss> {
        let mut losses = Vec::from_iter(self.loss_of_quorum());
        for shard in &self.shards {
            let copies = shard.all().count();
            if (1..copies).contains(&shard.required_replicas) {
                losses.push(FatalLoss {
                    cause: StopCause::TooFewReplicas,
                    any: copies - shard.required_replicas,
                    of: shard.all().collect(),
                });
            }
            if !shard.other_replicas.is_empty() {
                let any = 1 + shard.successors.len();
                losses.push(FatalLoss {
                    cause: StopCause::NoSuccessor,
                    any,
                    of: shard.all().take(any).collect(),
                });
            }
        }
        losses
    }

    fn loss_of_quorum(&self) -> Option<FatalLoss> {
        let (any, of) = match self.voters {
            VOTERS_MIN.. => {
                let spare = self.running_voters.len().checked_sub(self.quorum())?;
                (spare + 1, self.running_voters.clone())
            }
            // The primary of a pair needs no lease. It needs a quorum only to remove its replica from the in-sync set.
            _ => {
                let needed = |it: &Copies| {
                    let needs_replica = it.is_durable && !it.continues_alone;
                    Vec::from_iter(it.all().take(1 + usize::from(needs_replica)))
                };
                (1, self.shards.iter().flat_map(needed).collect())
            }
        };
        let must_remain =
            (self.shards.iter()).filter(|shard| shard.all().all(|it| of.contains(&it)));
        (of.len() >= any + must_remain.count()).then_some(FatalLoss {
            cause: StopCause::NoQuorum,
            any,
            of,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(primary: usize, successors: &[usize], other_replicas: &[usize]) -> Copies {
        Copies {
            primary,
            successors: successors.to_vec(),
            other_replicas: other_replicas.to_vec(),
            ..Copies::default()
        }
    }

    fn losses(voters: &[usize], shards: Vec<Copies>) -> Vec<(StopCause, usize, Vec<usize>)> {
        let redundancy = Redundancy {
            voters: voters.len(),
            running_voters: voters.to_vec(),
            shards,
        };
        let losses = redundancy.fatal_losses().into_iter();
        losses.map(|it| (it.cause, it.any, it.of)).collect()
    }

    #[test]
    fn a_loss_that_always_takes_a_whole_shard_is_not_listed() {
        let primaries = (0..3).map(|it| shard(it, &[], &[])).collect();
        assert_eq!(losses(&[0, 1, 2], primaries), []);
    }

    #[test]
    fn a_replica_that_may_not_be_promoted_does_not_keep_its_shard_serving() {
        assert_eq!(
            losses(&[0, 1, 2], vec![shard(0, &[1], &[2, 3])]),
            [
                (StopCause::NoQuorum, 2, vec![0, 1, 2]),
                (StopCause::NoSuccessor, 2, vec![0, 1])
            ]
        );
    }
}
