//! The order of one sync, as pure state machines. [`Attempt`] leads from the comparison of the histories to a partial or
//! full resync. [`Replacement`] continues a full resync, and is separate because it can outlive the link.

use almandine_cluster::dataset::Divergence;
use almandine_engine::journal::{History, Id};

use super::LinkError;
use super::comparison::Comparison;
use super::handshake::PsyncReply;
use crate::actors::shard::messages::{DiscardMode, Preserved};

/// The result of the previous [`Effect`].
pub(super) enum Event {
    Compared,
    Preserved(Preserved),
    /// Whether differing data was quarantined.
    HealingPrepared(bool),
    Rewound(bool),
    Replied(PsyncReply),
    /// Whether the data differs from the primary's.
    MismatchChecked(bool),
}

#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    /// Quarantines the data that the primary lacks.
    Preserve(Divergence),
    PrepareHealing {
        is_divergent: bool,
    },
    Rewind(Preserved, u64),
    Psync,
    CheckMismatch,
    PartialResync(Option<Id>),
    FullResync(Preserved, History, u64),
}

#[derive(Default)]
pub(super) struct Attempt {
    preserved: Option<Preserved>,
    is_quarantined: bool,
    /// The position of the snapshot that the primary has announced.
    snapshot: Option<(Id, u64)>,
}

impl Attempt {
    /// Returns the next effect; a resync is the last. An error, here or in an effect, ends the attempt.
    pub(super) fn step(&mut self, event: Event, facts: &Comparison) -> Result<Effect, LinkError> {
        let divergence = facts.before_psync();
        match event {
            Event::Compared | Event::MismatchChecked(false) => {}
            Event::MismatchChecked(true) => return Err(LinkError::Differs),
            Event::Preserved(preserved) => {
                assert_eq!(preserved.offset, facts.end, "writes are not preserved");
                self.preserved = Some(preserved);
            }
            Event::HealingPrepared(is_quarantined) => {
                self.is_quarantined = is_quarantined;
                return Ok(match divergence {
                    Some(Divergence::Suffix { from }) if !is_quarantined => {
                        assert!(from < facts.end, "nothing follows offset {from}");
                        Effect::Rewind(self.preserved.expect("the suffix is preserved"), from)
                    }
                    _ => Effect::Psync,
                });
            }
            Event::Rewound(true) => return Err(LinkError::Rewinding),
            Event::Rewound(false) => return Ok(Effect::Psync),
            Event::Replied(PsyncReply::Continue(id)) => return Ok(Effect::PartialResync(id)),
            Event::Replied(PsyncReply::FullResync(id, offset)) => {
                self.snapshot = Some((id, offset));
                if !self.is_quarantined {
                    return Ok(Effect::CheckMismatch);
                }
            }
        }
        Ok(match (self.snapshot, self.preserved, divergence) {
            (None, None, Some(divergence)) => Effect::Preserve(divergence),
            (None, ..) => Effect::PrepareHealing {
                is_divergent: !matches!(divergence, None | Some(Divergence::None)),
            },
            (Some((id, offset)), None, _) => Effect::Preserve(facts.at_full_resync(id, offset)),
            (Some((id, offset)), Some(preserved), _) => {
                let history = facts.history_after(id, offset);
                assert_eq!(history.id(), id, "the history is not the snapshot's");
                Effect::FullResync(preserved, history, offset)
            }
        })
    }
}

/// An effect of [`Replacement`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Discards the dataset before the transfer.
    DiscardEarly(DiscardMode),
    LoadFromSocket,
    /// Receives the snapshot into a file, and checks it.
    Validate,
    Local(LocalStep),
}

/// A step after the transfer. These run to the end even if the link stops: suspended persistence must be resumed, the
/// files must match the dataset, and a discarded dataset must be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LocalStep {
    Discard,
    LoadFile,
    Suspend,
    Install,
    ReplaceFiles,
    Resume,
    Cancel,
}

impl Step {
    /// Returns the first step for `mode`, the value of `repl-diskless-load`.
    pub(super) fn first(mode: &str, is_empty: bool, uses_tier: bool, is_healing: bool) -> Step {
        match mode {
            // Without data to protect, the snapshot need not be checked before it is loaded.
            "disabled" if is_empty => Step::LoadFromSocket,
            // The tier is sized for one dataset.
            "swapdb" if !uses_tier => Step::LoadFromSocket,
            // All replicas may be healing at once, and must not be left empty if the primary dies.
            "flush-before-load" if !is_healing => Step::DiscardEarly(DiscardMode::Always),
            "on-empty-db" => Step::DiscardEarly(DiscardMode::IfEmpty),
            _ => Step::Validate,
        }
    }
}

#[derive(Default)]
pub(super) struct Replacement {
    is_discarded: bool,
    /// The error to return after the steps that clean up.
    error: Option<LinkError>,
}

impl Replacement {
    /// Returns the next step, or `None` after a success. `result` is `Ok(false)` if an early discard has kept the keys.
    pub(super) fn after(
        &mut self,
        step: Step,
        result: Result<bool, LinkError>,
    ) -> Result<Option<Step>, LinkError> {
        use LocalStep::{Cancel, Discard, Install, LoadFile, ReplaceFiles, Resume, Suspend};
        use Step::{DiscardEarly, LoadFromSocket, Local, Validate};
        let is_done = matches!(result, Ok(true));
        if let Some(error) = result.err().or(self.error.take()) {
            let cleanup = match step {
                Local(Install) if !matches!(error, LinkError::ShuttingDown) => Resume,
                _ if self.is_discarded && step != Local(Cancel) => Cancel,
                _ => return Err(error),
            };
            self.error = Some(error);
            return Ok(Some(Local(cleanup)));
        }
        self.is_discarded |= is_done && matches!(step, DiscardEarly(_) | Local(Discard));
        Ok(Some(match step {
            DiscardEarly(_) if is_done => LoadFromSocket,
            DiscardEarly(_) => Validate,
            Validate => Local(Discard),
            Local(Discard) => Local(LoadFile),
            LoadFromSocket | Local(LoadFile) => Local(Suspend),
            Local(Suspend) => Local(Install),
            Local(Install) => Local(ReplaceFiles),
            Local(ReplaceFiles) => return Ok(None),
            Local(Resume | Cancel) => unreachable!("{step:?} follows only an error"),
        }))
    }
}

#[cfg(test)]
mod tests {
    use almandine_cluster::dataset::SyncingNode;

    use super::LocalStep::{Cancel, Discard, Install, LoadFile, ReplaceFiles, Resume, Suspend};
    use super::Step::{DiscardEarly, LoadFromSocket, Local, Validate};
    use super::*;

    const SUFFIX: Divergence = Divergence::Suffix { from: 4 };
    const PRESERVED: Preserved = Preserved { offset: 9 };

    fn attempt(node: SyncingNode) -> impl FnMut(Event) -> Effect {
        let facts = Comparison {
            node,
            history: History::new(Id::new(1)),
            end: 9,
            id_changes: 0,
            primary_history: None,
            reported: Some(SUFFIX),
        };
        let mut attempt = Attempt::default();
        move |event| attempt.step(event, &facts).unwrap()
    }

    #[test]
    fn a_member_quarantines_and_tries_to_rewind_before_psync() {
        let mut step = attempt(SyncingNode::Member);
        assert_eq!(step(Event::Compared), Effect::Preserve(SUFFIX));
        assert_eq!(
            step(Event::Preserved(PRESERVED)),
            Effect::PrepareHealing { is_divergent: true }
        );
        assert_eq!(
            step(Event::HealingPrepared(false)),
            Effect::Rewind(PRESERVED, 4)
        );
        assert_eq!(step(Event::Rewound(false)), Effect::Psync);
    }

    #[test]
    fn a_standalone_node_quarantines_once_a_full_resync_is_certain() {
        let mut step = attempt(SyncingNode::Standalone);
        assert_eq!(
            step(Event::Compared),
            Effect::PrepareHealing {
                is_divergent: false
            }
        );
        assert_eq!(step(Event::HealingPrepared(false)), Effect::Psync);
        assert_eq!(
            step(Event::Replied(PsyncReply::FullResync(Id::new(2), 20))),
            Effect::CheckMismatch
        );
        assert_eq!(
            step(Event::MismatchChecked(false)),
            Effect::Preserve(SUFFIX)
        );
        assert!(matches!(
            step(Event::Preserved(PRESERVED)),
            Effect::FullResync(PRESERVED, _, 20)
        ));
    }

    fn steps_after(mut step: Step, failing: Option<Step>) -> Vec<Step> {
        let mut machine = Replacement::default();
        let mut steps = Vec::new();
        loop {
            let result = (Some(step) != failing)
                .then_some(true)
                .ok_or(LinkError::RoleChanged);
            match machine.after(step, result) {
                Ok(Some(next)) => step = next,
                end => {
                    assert_eq!(end.is_err(), failing.is_some());
                    return steps;
                }
            }
            steps.push(step);
        }
    }

    #[test]
    fn the_dataset_stays_until_the_snapshot_is_valid() {
        assert_eq!(
            steps_after(Validate, None),
            [Discard, LoadFile, Suspend, Install, ReplaceFiles].map(Local)
        );
        assert_eq!(steps_after(Validate, Some(Validate)), []);
        assert_eq!(
            Step::first("flush-before-load", false, false, true),
            Validate
        );
        assert_eq!(Step::first("swapdb", false, true, false), Validate);
        let kept = Replacement::default().after(DiscardEarly(DiscardMode::IfEmpty), Ok(false));
        assert_eq!(kept.unwrap(), Some(Validate));
    }

    #[test]
    fn a_failure_ends_the_suspension_and_cancels_a_discard() {
        let install = Some(Local(Install));
        assert_eq!(
            steps_after(LoadFromSocket, install),
            [Suspend, Install, Resume].map(Local)
        );
        assert!(steps_after(Validate, install).ends_with(&[Install, Resume, Cancel].map(Local)));
        assert_eq!(
            steps_after(DiscardEarly(DiscardMode::Always), Some(LoadFromSocket)),
            [LoadFromSocket, Local(Cancel)]
        );
    }
}
