//! The target's protocol for one attempt, as a pure state machine. `wire.rs` shows the exchange.
//!
//! **States.** `Preparing` empties the slots. `Importing` applies requests, and alternates with `Saving` whenever the source asks
//! for a confirmation. `Finishing` follows the source's pause.
//!
//! **Invariant.** The final confirmation is sent only when every request is applied and replicated.
//!
//! **Calls.** The first call of [`Target::step`] passes [`Event::Done`]. Each later one passes the result of the last effect.

use std::mem::replace;

use almandine_cluster::topology::Confirmed;
use almandine_engine::execution::cluster::slot_transfer::{Checkpoint, TransferError};
use almandine_protocol::{Batch, Limits, Parser};

use super::wire::Message;

/// The result of the last effect of the previous step.
pub(super) enum Event {
    /// There was no effect, or it has no result.
    Done,
    Received(Message),
    Prepared(bool),
    Replicated(Option<Confirmed>),
    Saved(bool),
}

#[derive(Debug)]
pub(super) enum Effect {
    Send(Message),
    Receive,
    /// Empties the slots, for at most one keepalive interval.
    Prepare,
    /// Records that the slots hold only copies from now on.
    RecordStart,
    Apply(Vec<u8>, Batch),
    /// Checks once whether the initial copy is replicated.
    CheckKeys,
    /// Waits until all changes are replicated.
    AwaitChanges,
    /// Checks the save on the nodes of this shard, and first starts one if there is none.
    CheckSave,
    ForgetSave,
    Finish,
}

#[derive(Debug, Default, Clone, Copy)]
enum State {
    #[default]
    Preparing,
    Importing,
    Saving(Option<Confirmed>),
    Finishing,
}

#[derive(Default)]
pub(super) struct Target {
    state: State,
    parser: Parser,
    /// The start of a request that continues in the next message.
    unparsed: Vec<u8>,
}

fn malformed() -> TransferError {
    TransferError::Temporary("the target received a malformed message".to_owned())
}

impl Target {
    /// Returns the effects to carry out, in order. An error, here or in an effect, ends the attempt.
    pub(super) fn step(&mut self, event: Event) -> Result<Vec<Effect>, TransferError> {
        use Effect::{Receive, Send};
        Ok(match (self.state, event) {
            (State::Preparing, Event::Done) => vec![Effect::Prepare],
            (State::Preparing, Event::Prepared(false)) => vec![Send(Message::NotYet)],
            (State::Preparing, Event::Prepared(true)) => {
                self.state = State::Importing;
                vec![Effect::RecordStart, Send(Message::Ready), Receive]
            }
            (State::Importing, Event::Received(message)) => vec![self.receive(message)?],
            (State::Importing, Event::Done) => vec![self.parse()?],
            (State::Importing, Event::Replicated(confirmed)) => {
                self.state = State::Saving(confirmed);
                vec![Effect::CheckSave]
            }
            // Confirm the keys once every reachable node of this shard would still have them after a crash.
            (State::Saving(confirmed), Event::Saved(is_saved)) => {
                self.state = State::Importing;
                let reply = confirmed.filter(|_| is_saved).map(Message::Confirmed);
                vec![Send(reply.unwrap_or(Message::NotYet)), Receive]
            }
            (State::Finishing, Event::Replicated(Some(confirmed))) => {
                assert!(self.unparsed.is_empty(), "a request was not applied");
                vec![Send(Message::Confirmed(confirmed)), Effect::Finish]
            }
            (state, _) => unreachable!("the target did not request this event in {state:?}"),
        })
    }

    fn receive(&mut self, message: Message) -> Result<Effect, TransferError> {
        match message {
            Message::Commands(bytes) if self.unparsed.is_empty() => self.unparsed = bytes,
            Message::Commands(bytes) => self.unparsed.extend_from_slice(&bytes),
            // This check precedes the save, because it reports a target that cannot write.
            Message::Confirm(Checkpoint::Keys) => return Ok(Effect::CheckKeys),
            Message::SaveAgain => return Ok(Effect::ForgetSave),
            Message::Confirm(Checkpoint::Final) if self.unparsed.is_empty() => {
                self.state = State::Finishing;
                return Ok(Effect::AwaitChanges);
            }
            _ => return Err(malformed()),
        }
        self.parse()
    }

    /// Applies all complete requests before the next message is received.
    fn parse(&mut self) -> Result<Effect, TransferError> {
        // Positions in a batch are 32 bits wide.
        u32::try_from(self.unparsed.len()).map_err(|_| {
            TransferError::Permanent("a value needs a request of more than 4 GiB".to_owned())
        })?;
        let mut batch = Batch::default();
        self.parser
            .parse(&self.unparsed, &Limits::STREAM, &mut batch)
            .map_err(|_| malformed())?;
        let Some(last) = batch.requests.last() else {
            return Ok(Effect::Receive);
        };
        let rest = self.unparsed.split_off(last.end as usize);
        Ok(Effect::Apply(replace(&mut self.unparsed, rest), batch))
    }
}
