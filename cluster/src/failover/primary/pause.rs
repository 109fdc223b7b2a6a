//! The primary's side of a switchover: it pauses writes until the replica is promoted or gives up. See
//! `replica/switchover.rs`.

use super::shutdown::Shutdown;
use crate::failover::{
    Effect, LocalView, Message, Position, RETRY_MS, SWITCHOVER_TIMEOUT_MS, SeqNo, SwitchoverMessage,
};
use crate::id::NodeId;
use crate::refusal::Refusal;
use crate::topology::Role;

/// How much longer than [`SWITCHOVER_TIMEOUT_MS`] the primary stays paused, since a late proposal may still be committed.
const PAUSE_MARGIN_MS: u64 = 1000;

/// The primary's side of a switchover.
#[derive(Debug)]
struct Pause {
    replica: NodeId,
    attempt: SeqNo,
    until: u64,
    position: Option<Position>,
    /// Set while the primary is trying to abort.
    pending_abort: Option<PendingAbort>,
}

/// The primary's attempt to abort a switchover.
#[derive(Debug, Default)]
struct PendingAbort {
    /// The clients waiting for the result.
    clients: Vec<u64>,
    sent_at: u64,
}

/// A node's switchover state as a primary. Writes are paused for at most one replica.
#[derive(Debug, Default)]
pub(super) struct WritePause {
    active: Option<Pause>,
}

impl WritePause {
    pub(super) fn on_request(
        &mut self,
        replica: NodeId,
        request: (SeqNo, u64, Option<SeqNo>),
        now: u64,
        local: &mut LocalView,
        shutdown: &Shutdown,
    ) {
        let (attempt, epoch, offer) = request;
        if let Some(pause) = &self.active
            && (pause.replica, pause.attempt) == (replica, attempt)
        {
            return self.send_position(local);
        }
        let own_shard = local.primary_shard().filter(|&id| {
            local.shard(id).is_some_and(|shard| shard.epoch == epoch)
                && local.role(replica) == Some(Role::Replica(id))
        });
        // A stalled replica may respond to a withdrawn offer.
        let is_valid_offer = offer.is_none_or(|offer| shutdown.is_current_offer(offer));
        if own_shard.is_none() || self.active.is_some() || !is_valid_offer {
            let declined = SwitchoverMessage::Declined { attempt };
            return local.send(replica, Message::Switchover(declined));
        }
        let until = now + SWITCHOVER_TIMEOUT_MS + PAUSE_MARGIN_MS;
        self.active = Some(Pause {
            replica,
            attempt,
            until,
            position: None,
            pending_abort: None,
        });
        local.emit(Effect::PauseWrites {
            attempt,
            until_ms: until,
        });
    }

    pub(super) fn on_cancelled(&mut self, replica: NodeId, attempt: SeqNo, local: &mut LocalView) {
        let is_current = |pause: &Pause| (pause.replica, pause.attempt) == (replica, attempt);
        if self.active.as_ref().is_some_and(is_current) {
            self.resume_writes(Ok(()), local);
        }
    }

    /// Records that writes are paused and sends the position to the replica.
    pub(super) fn on_paused(&mut self, attempt: SeqNo, position: Position, local: &mut LocalView) {
        if let Some(pause) = &mut self.active
            && pause.attempt == attempt
        {
            pause.position = Some(position);
            self.send_position(local);
        }
    }

    fn send_position(&self, local: &mut LocalView) {
        let Some(pause) = &self.active else {
            return;
        };
        if let Some(position) = pause.position {
            let attempt = pause.attempt;
            let paused = SwitchoverMessage::Paused { attempt, position };
            local.send(pause.replica, Message::Switchover(paused));
        }
    }

    /// Returns whether this primary is pausing writes for a switchover.
    pub(super) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Aborts the switchover on the primary. Once the pause position has been sent, the replica may have proposed its
    /// promotion and must confirm the abort.
    pub(super) fn abort(&mut self, client: Option<u64>, now: u64, local: &mut LocalView) {
        let Some(pause) = &mut self.active else {
            return;
        };
        let abort = pause.pending_abort.get_or_insert_default();
        abort.clients.extend(client);
        match pause.position {
            Some(_) => self.check(now, local),
            None => {
                let declined = SwitchoverMessage::Declined {
                    attempt: pause.attempt,
                };
                local.send(pause.replica, Message::Switchover(declined));
                self.resume_writes(Ok(()), local);
            }
        }
    }

    pub(super) fn check(&mut self, now: u64, local: &mut LocalView) {
        let is_primary = local.primary_shard().is_some();
        let Some(pause) = &mut self.active else {
            return;
        };
        if !is_primary {
            self.resume_writes(Err(Refusal::AlreadyPromoted), local);
        } else if now >= pause.until {
            self.resume_writes(Ok(()), local);
        } else if let Some(pending_abort) = &mut pause.pending_abort
            && now >= pending_abort.sent_at + RETRY_MS
        {
            pending_abort.sent_at = now;
            let abort = SwitchoverMessage::AbortRequested {
                attempt: pause.attempt,
            };
            local.send(pause.replica, Message::Switchover(abort));
        }
    }

    /// Resumes writes and replies to the clients that requested an abort.
    fn resume_writes(&mut self, abort_result: Result<(), Refusal>, local: &mut LocalView) {
        let pause = self.active.take();
        let pending_abort = pause.and_then(|pause| pause.pending_abort);
        local.emit(Effect::ResumeWrites);
        for client in pending_abort.unwrap_or_default().clients {
            let outcome = abort_result.clone();
            local.emit(Effect::Reply { client, outcome });
        }
    }
}
