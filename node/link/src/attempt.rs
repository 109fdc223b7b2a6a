//! Leads from the comparison of two histories to a partial or full resync, or to a refusal.
//!
//! **States.** An attempt first preserves the writes that the source lacks, then prepares healing or a rewind, and sends PSYNC.
//! If the source has reported no divergence, preserving follows its reply instead.
//!
//! **Invariant.** Neither a rewind nor a full resync starts without a [`Preserved`] for the end of this node's stream.
//!
//! **Calls.** The first call of [`Attempt::step`] passes [`Event::Compared`]. Each later one passes the result of the last effect.

use almandine_cluster::dataset::{Divergence, Source};
use almandine_cluster::replication_ids::{History, Id};
use almandine_cluster::topology::MirrorState::{Refusing, Syncing};

/// This node's stream at the time of a handshake, and what the source has reported about it.
#[derive(Debug, Clone)]
pub struct Comparison {
    pub source: Source,
    pub history: History,
    /// The offset at which the stream ends.
    pub end: u64,
    /// `None` if the source does not compare histories. Redis reveals only its ID and offset, in the reply to PSYNC.
    pub reported: Option<Divergence>,
    pub source_history: Option<History>,
    /// Whether this is the first sync after an operator has named the source.
    pub is_requested: bool,
    /// A standby follows a source that has lost writes after this offset, as a failover does, but no earlier ones.
    pub settled: u64,
    /// The ID of an earlier [`Effect::RefuseId`].
    pub reused_id: Option<Id>,
}

/// Proves that the data up to `offset` is at the source or in quarantine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Preserved {
    pub offset: u64,
}

/// The source's reply to PSYNC.
#[derive(Debug, PartialEq, Eq)]
pub enum PsyncReply {
    /// A partial resync, possibly with a new replication ID.
    Continue(Option<Id>),
    /// A full resync, after which the stream with this ID continues at this offset.
    FullResync(Id, u64),
}

/// The result of the previous [`Effect`].
#[derive(Debug)]
pub enum Event {
    Compared,
    /// Whether the divergence has any data.
    Inspected(Divergence, bool),
    Preserved(Preserved),
    /// Whether differing data was quarantined.
    HealingPrepared(bool),
    NotRewound,
    Replied(PsyncReply),
    NoMismatch,
}

/// An effect that has no [`Event`] for its result ends the attempt.
#[derive(Debug, PartialEq)]
pub enum Effect {
    Inspect(Divergence),
    /// Keeps the data, and does not sync.
    Refuse(Divergence),
    /// The source has resumed an older state under this ID, as from the snapshot of a virtual machine. Its offsets no
    /// longer identify its writes, so any resync could splice two streams, here or on a replica.
    RefuseId(Id),
    Quarantine(Divergence),
    /// With whether the streams have diverged.
    PrepareHealing(bool),
    Rewind(Preserved, u64),
    Psync,
    CheckMismatch,
    PartialResync(Option<Id>),
    FullResync(Preserved, History, u64),
}

#[derive(Debug, Default)]
pub struct Attempt {
    preserved: Option<Preserved>,
    is_quarantined: bool,
    /// The position of the snapshot that the source has announced.
    snapshot: Option<(Id, u64)>,
}

impl Attempt {
    pub fn step(&mut self, event: Event, facts: &Comparison) -> Effect {
        // A standalone node never rewinds, so it waits for the reply to PSYNC.
        let is_standalone = facts.source == Source::Standalone;
        let divergence = facts.reported.filter(|_| !is_standalone);
        match event {
            Event::Compared | Event::NoMismatch => {}
            Event::Inspected(divergence, true) => return Effect::Refuse(divergence),
            Event::Inspected(divergence, false) => return Effect::Quarantine(divergence),
            Event::Preserved(preserved) => {
                assert_eq!(preserved.offset, facts.end, "writes are not preserved");
                self.preserved = Some(preserved);
            }
            Event::HealingPrepared(is_quarantined) => {
                self.is_quarantined = is_quarantined;
                return match divergence {
                    Some(Divergence::Suffix { from }) if !is_quarantined => {
                        assert!(from < facts.end, "nothing follows offset {from}");
                        Effect::Rewind(self.preserved.expect("the suffix is preserved"), from)
                    }
                    _ => Effect::Psync,
                };
            }
            Event::NotRewound => return Effect::Psync,
            Event::Replied(PsyncReply::Continue(id)) => return Effect::PartialResync(id),
            Event::Replied(PsyncReply::FullResync(id, offset)) => {
                self.snapshot = Some((id, offset));
                if !self.is_quarantined {
                    return Effect::CheckMismatch;
                }
            }
        }
        match (self.snapshot, self.preserved, divergence) {
            (None, None, Some(divergence)) => facts.protect(divergence),
            (None, ..) => {
                Effect::PrepareHealing(!matches!(divergence, None | Some(Divergence::None)))
            }
            (Some((id, offset)), None, _) => facts.protect(facts.at_full_resync(id, offset)),
            (Some((id, offset)), Some(preserved), _) => {
                let history = facts.history_after(id, offset);
                assert_eq!(history.id(), id, "the history is not the snapshot's");
                Effect::FullResync(preserved, history, offset)
            }
        }
    }
}

impl Comparison {
    /// Decides about the data that the source lacks.
    fn protect(&self, divergence: Divergence) -> Effect {
        let theirs = self.source_history.as_ref();
        let source_id = theirs.map(History::id);
        let own_id = self.history.id_of_last_write(self.end);
        let shrunk = source_id.filter(|&id| id == own_id && divergence != Divergence::None);
        let reused = theirs.and_then(|it| self.reused_id.filter(|&id| it.has(id)));
        let follows = match self.source {
            Source::Standalone if self.is_requested => return Effect::Quarantine(Divergence::None),
            // A member's primary was chosen for its data. Sentinel expects a standalone replica to follow any primary.
            Source::Member | Source::Standalone => true,
            Source::External => self.is_requested,
            _ if let Some(id) = reused.or(shrunk) => return Effect::RefuseId(id),
            // It may have passed this node's offset again while this node restarted.
            Source::Site(Refusing) | Source::Foreign(Refusing)
                if source_id == Some(self.history.id()) =>
            {
                return Effect::Inspect(Divergence::Dataset);
            }
            Source::Site(state) | Source::Foreign(state) => {
                state == Syncing
                    || matches!(divergence, Divergence::Suffix { from } if from >= self.settled)
            }
        };
        match follows || divergence == Divergence::None {
            true => Effect::Quarantine(divergence),
            false => Effect::Inspect(divergence),
        }
    }

    /// Returns the divergence from a source that has replied `+FULLRESYNC id offset`.
    fn at_full_resync(&self, id: Id, offset: u64) -> Divergence {
        let theirs = History::new(id);
        let common = self.history.common_offset(self.end, &theirs, offset);
        self.reported.unwrap_or(Divergence::of(self.end, common))
    }

    /// Unless the source has sent its history, the part that both streams share stays, so that this node's replicas
    /// quarantine only what the source lacks.
    fn history_after(&self, id: Id, offset: u64) -> History {
        if let Some(history) = self.source_history.as_ref().filter(|sent| sent.id() == id) {
            return history.clone();
        }
        let common = match self.at_full_resync(id, offset) {
            Divergence::None => self.end,
            Divergence::Suffix { from } => from,
            Divergence::Dataset => return History::new(id),
        };
        if self.source == Source::Member || self.history.has(id) {
            return History::new(id);
        }
        let mut history = self.history.clone();
        history.switch_id(id, common);
        history
    }
}
