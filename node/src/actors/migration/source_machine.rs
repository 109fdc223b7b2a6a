//! The source's protocol for one attempt, as a pure state machine. `wire.rs` shows the exchange.
//!
//! **States.** `Beginning`, `Copying`, passes of `CatchingUp`, `ComparingSaves`, `Paused` and `Committing`, in that order. A
//! snapshot on this node can lead from `ComparingSaves` back to the passes.
//!
//! **Invariant.** Ownership is transferred only after the target has confirmed every write up to the pause.
//!
//! **Calls.** The first call of [`Source::step`] passes [`Event::Done`]. Each later one passes the result of the last effect.

use std::io;
use std::time::{Duration, Instant};

use almandine_cluster::planted::Bug;
use almandine_cluster::topology::{Attempt, Confirmed, MigrationChange};
use almandine_engine::execution::cluster::slot_transfer::{
    Checkpoint, Chunk, ExportStage, TransferError,
};

use super::wire::{Message, unexpected};

/// The most bytes in one message, which the target applies without serving clients in between.
const MESSAGE_MAX: usize = 256 << 10;
/// The attempt is interrupted if the target takes no data, or sends no reply, for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Replaces `STALL_TIMEOUT` while writes are paused. It does not bound the pause: on timeout the node proposes to end
/// the attempt, and writes resume only once Raft has committed that.
const PAUSED_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the target may take to replicate and save the keys, which can take two snapshots of its dataset.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3600);
/// How often the target saves again because the source has. The limit keeps frequent snapshots from stalling a migration.
const SAVE_REPEATS_MAX: u32 = 2;
/// Writes are paused after a pass of catching up that took at most this long, or after this many slower ones.
const QUICK_PASS: Duration = Duration::from_millis(3);
const PASSES_MAX: u32 = 8;

/// The result of the last effect of the previous step.
pub(super) enum Event {
    /// There was no effect, or it has no result.
    Done,
    Received(Message),
    Exported(Chunk),
    /// When this node's latest snapshot started.
    SnapshotTime(Option<Instant>),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Send(Message),
    Receive,
    /// Enters the stage, and takes the pending changes and the next keys.
    Export(ExportStage),
    ReadSnapshotTime,
    Sleep,
    /// Proposes the transfer of ownership. No step follows.
    Finish(MigrationChange),
}

type Step = Result<Vec<Effect>, TransferError>;

/// An `Instant` is the start of the pass or of the pause.
#[derive(Debug, Clone, Copy)]
enum State {
    Beginning,
    Copying,
    BetweenPasses,
    /// Sending changes until the target has saved the keys, and so few remain that the pause will be short.
    CatchingUp(Instant),
    /// Ensuring that the target's files are at least as recent as this node's last snapshot.
    ComparingSaves,
    Paused(Instant),
    Committing(Instant, Confirmed),
}

/// The progress of one save on the target.
#[derive(Default)]
struct Save {
    requested: Option<Instant>,
    slow_passes: u32,
    is_confirmed: bool,
}

pub(super) struct Source {
    attempt: Attempt,
    state: State,
    save: Save,
    save_repeats_left: u32,
}

pub(super) fn link_error(error: io::Error) -> TransferError {
    TransferError::Temporary(format!("the connection to the target failed: {error}"))
}

fn confirm(chunk: Chunk, checkpoint: Checkpoint) -> Vec<Effect> {
    let request = Effect::Send(Message::Confirm(checkpoint));
    send(chunk, vec![request, Effect::Receive])
}

/// Sends `chunk` before the effects of `then`.
fn send(chunk: Chunk, then: Vec<Effect>) -> Vec<Effect> {
    let parts = match chunk.bytes.len() {
        1..=MESSAGE_MAX => vec![chunk.bytes],
        _ => chunk.bytes.chunks(MESSAGE_MAX).map(Vec::from).collect(),
    };
    let messages = parts.into_iter().map(Message::Commands);
    messages.map(Effect::Send).chain(then).collect()
}

impl Source {
    pub(super) fn new(attempt: Attempt) -> Source {
        Source {
            attempt,
            state: State::Beginning,
            save: Save::default(),
            save_repeats_left: SAVE_REPEATS_MAX,
        }
    }

    /// How long each `Send` and `Receive` of the last step may take.
    pub(super) fn time_limit(&self) -> Duration {
        match self.state {
            State::Paused(_) => PAUSED_TIMEOUT,
            _ => STALL_TIMEOUT,
        }
    }

    /// Returns the effects to carry out, in order. An error, here or in an effect, ends the attempt.
    pub(super) fn step(&mut self, now: Instant, event: Event) -> Step {
        use Event::*;
        use State::*;
        Ok(match (self.state, event) {
            (Beginning, Done) => vec![Effect::Send(Message::Begin(self.attempt)), Effect::Receive],
            (Beginning, Received(Message::NotYet)) => vec![Effect::Receive],
            (Beginning, Received(Message::Ready)) | (Copying, Done) => {
                self.export(Copying, ExportStage::Copying)
            }
            (Copying, Exported(chunk)) => {
                if chunk.is_complete {
                    self.state = BetweenPasses;
                }
                send(chunk, Vec::new())
            }
            (BetweenPasses, Done) if Bug::EarlyDeletion.is_planted() => self.pause(now),
            (BetweenPasses, Done) => {
                self.save.requested.get_or_insert(now);
                let stage = ExportStage::CatchingUp(self.save.slow_passes);
                self.export(CatchingUp(now), stage)
            }
            (CatchingUp(_), Exported(chunk)) => confirm(chunk, Checkpoint::Keys),
            (CatchingUp(started), Received(reply)) => self.end_pass(started, now, reply)?,
            (ComparingSaves, SnapshotTime(latest)) => {
                if latest < self.save.requested || self.save_repeats_left == 0 {
                    self.pause(now)
                } else {
                    vec![Effect::Export(ExportStage::CatchingUp(0))]
                }
            }
            (ComparingSaves, Exported(chunk)) => {
                self.save_repeats_left -= 1;
                self.save = Save::default();
                self.state = BetweenPasses;
                send(chunk, vec![Effect::Send(Message::SaveAgain)])
            }
            (Paused(_), Exported(chunk)) => confirm(chunk, Checkpoint::Final),
            (Paused(since), Received(Message::Confirmed(confirmed))) => {
                self.export(Committing(since, confirmed), ExportStage::Committing)
            }
            // No more changes need to be sent: since the pause, keys can only have been evicted, and the target
            // evicts keys itself.
            (Committing(since, confirmed), Exported(_)) => {
                vec![Effect::Finish(MigrationChange::Finish {
                    attempt: self.attempt,
                    confirmed,
                    pause_ms: (now - since).as_millis() as u64,
                })]
            }
            (_, Received(_)) => return Err(link_error(unexpected())),
            (state, _) => unreachable!("the source did not request this event in {state:?}"),
        })
    }

    fn end_pass(&mut self, started: Instant, now: Instant, reply: Message) -> Step {
        let requested = self.save.requested.expect("a pass has started");
        self.save.is_confirmed = matches!(reply, Message::Confirmed(_));
        self.state = State::BetweenPasses;
        match reply {
            Message::Confirmed(_) => {
                self.save.slow_passes += 1;
                if now - started > QUICK_PASS && self.save.slow_passes < PASSES_MAX {
                    return Ok(Vec::new());
                }
                self.state = State::ComparingSaves;
                Ok(vec![Effect::ReadSnapshotTime])
            }
            Message::NotYet if started - requested < CONFIRM_TIMEOUT => Ok(vec![Effect::Sleep]),
            Message::NotYet => Err(TransferError::Temporary(
                "the target did not replicate and save the keys in time".to_owned(),
            )),
            _ => Err(link_error(unexpected())),
        }
    }

    fn pause(&mut self, now: Instant) -> Vec<Effect> {
        self.export(State::Paused(now), ExportStage::Paused)
    }

    fn export(&mut self, next: State, stage: ExportStage) -> Vec<Effect> {
        // The simulator must find the planted bug by the keys that it loses.
        if stage >= ExportStage::Paused && !Bug::EarlyDeletion.is_planted() {
            assert!(self.save.is_confirmed, "{stage:?} before the target saved");
        }
        let is_paused = matches!(self.state, State::Paused(_));
        assert_eq!(stage == ExportStage::Committing, is_paused);
        self.state = next;
        vec![Effect::Export(stage)]
    }
}
