//! The parts of which a hold consists.

use almandine_cluster::topology::Claim;

use crate::slot_migrations::Moves;

/// One part of a hold. Most concern the mirror's `subject`.
pub(super) enum Stage {
    Switchover,
    /// Waits until the Raft log has this claim.
    Recorded(Claim),
    /// Claims the slots of a marker, once the stream before it is stored.
    Claim,
    /// Makes the counterpart's slots the subject, from a poll that starts now.
    Sample,
    /// Waits until no slot is at risk, or until a source that is still alive shows that this might never happen. The
    /// wait cannot form a cycle if the awaited claim precedes it at the source.
    NewOwners {
        is_causal: bool,
    },
    /// Gives up the slots at risk. The standby then refuses a promotion until it has them again.
    Release {
        is_reported: bool,
    },
    /// Notes the counterpart's counters before PSYNC.
    Baseline,
    /// Decides how to check the stream between the held request and the sample.
    Lookahead,
    /// Waits for the stream up to the sample.
    Arrival {
        received: u64,
    },
    /// Searches the buffer for slots that have left and returned.
    Scan {
        next_piece: usize,
        moves: Box<Moves>,
    },
    /// Checks that a snapshot lacks no slot of which this shard has the only copy.
    Snapshot,
}

pub(super) const RELEASE: Stage = Stage::Release { is_reported: false };
