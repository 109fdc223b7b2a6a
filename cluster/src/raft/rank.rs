//! Staggered election timeouts.
//!
//! Random timeouts sometimes collide, and each split vote costs an election. Here the voters' timeouts are three ticks
//! apart, so the first candidate's request arrives before the second one campaigns.

use crate::topology::RaftId;

/// Election timeout, heartbeat interval and the range of staggered timeouts (upper bound exclusive), in ticks of 25 ms.
pub(super) const ELECTION_TICKS: usize = 10;
pub(super) const HEARTBEAT_TICKS: usize = 4;
pub(super) const MIN_TICKS: usize = ELECTION_TICKS + 1;
pub(super) const MAX_TICKS: usize = 30;
const STEP: usize = 3;

/// Returns the election timeout of `id` in ticks. The order rotates with the term, so that a voter that cannot win is
/// not always first.
pub(super) fn timeout(voters: &[RaftId], id: RaftId, leader: RaftId, term: u64) -> usize {
    let mut voters: Vec<RaftId> = voters.to_vec();
    voters.retain(|&voter| voter != leader);
    voters.sort_unstable();
    let Some(position) = voters.iter().position(|&voter| voter == id) else {
        return MAX_TICKS - 1;
    };
    let count = voters.len();
    let rank = (position + (term % count as u64) as usize) % count;
    (MIN_TICKS + STEP * rank).min(MAX_TICKS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_staggered_and_rotate() {
        for term in 0..10 {
            let mut all: Vec<usize> = [9, 2, 5, 7]
                .map(|id| timeout(&[7, 2, 9, 5, 1], id, 1, term))
                .to_vec();

            all.sort_unstable();
            assert_eq!(all, [11, 14, 17, 20]);
        }
        assert_ne!(timeout(&[1, 2], 1, 0, 1), timeout(&[1, 2], 1, 0, 2));
        assert_eq!(timeout(&[1, 2], 3, 0, 1), 29);
    }
}
