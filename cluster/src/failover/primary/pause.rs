//! The primary's side of a switchover: it pauses writes until the replica is promoted or gives up. See
//! `replica/switchover.rs`.

use super::Primary;
use crate::failover::{
    Context, Effect, LocalView, Message, Position, RETRY_MS, SWITCHOVER_TIMEOUT_MS, SeqNo,
    SwitchoverMessage,
};
use crate::id::NodeId;
use crate::refusal::Refusal;
use crate::topology::Role;

/// How much longer than [`SWITCHOVER_TIMEOUT_MS`] the primary stays paused, since a late proposal may still be committed.
const PAUSE_MARGIN_MS: u64 = 1000;

/// The primary's side of a switchover.
#[derive(Debug)]
pub(super) struct Pause {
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

impl Primary {
    pub(in crate::failover) fn on_switchover_message(
        &mut self,
        replica: NodeId,
        message: SwitchoverMessage,
        cx: &mut Context<'_>,
    ) {
        let local = &mut *cx.local;
        let is_current = |attempt| {
            let pause = self.pause.as_ref();
            pause.is_some_and(|pause| (pause.replica, pause.attempt) == (replica, attempt))
        };
        let (attempt, epoch, offer) = match message {
            SwitchoverMessage::Requested {
                attempt,
                epoch,
                offer,
            } => (attempt, epoch, offer),
            SwitchoverMessage::Cancelled { attempt } if is_current(attempt) => {
                return self.resume_writes(Ok(()), local);
            }
            _ => return,
        };
        if is_current(attempt) {
            return self.send_position(local);
        }
        let own_shard = local.primary_shard().filter(|&id| {
            local.shard(id).is_some_and(|shard| shard.epoch == epoch)
                && local.role(replica) == Some(Role::Replica(id))
        });
        // A stalled replica may respond to a withdrawn offer.
        let is_valid_offer = offer.is_none_or(|offer| self.shutdown.is_current_offer(offer));
        if own_shard.is_none() || self.pause.is_some() || !is_valid_offer {
            let declined = SwitchoverMessage::Declined { attempt };
            return local.send(replica, Message::Switchover(declined));
        }
        let until = cx.now + SWITCHOVER_TIMEOUT_MS + PAUSE_MARGIN_MS;
        self.pause = Some(Pause {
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

    /// Records that writes are paused and sends the position to the replica.
    pub(in crate::failover) fn on_paused(
        &mut self,
        attempt: SeqNo,
        position: Position,
        local: &mut LocalView,
    ) {
        if let Some(pause) = &mut self.pause
            && pause.attempt == attempt
        {
            pause.position = Some(position);
            self.send_position(local);
        }
    }

    fn send_position(&self, local: &mut LocalView) {
        if let Some(pause) = &self.pause
            && let Some(position) = pause.position
        {
            let attempt = pause.attempt;
            let paused = SwitchoverMessage::Paused { attempt, position };
            local.send(pause.replica, Message::Switchover(paused));
        }
    }

    /// Returns whether this primary is pausing writes for a switchover.
    pub(in crate::failover) fn is_pausing(&self) -> bool {
        self.pause.is_some()
    }

    /// Aborts the switchover on the primary. Once the pause position has been sent, the replica may have proposed its
    /// promotion and must confirm the abort.
    pub(in crate::failover) fn abort(&mut self, client: Option<u64>, cx: &mut Context<'_>) {
        let Some(pause) = &mut self.pause else {
            return;
        };
        let abort = pause.pending_abort.get_or_insert_default();
        abort.clients.extend(client);
        match pause.position {
            Some(_) => self.check_pause(cx),
            None => {
                let attempt = pause.attempt;
                let declined = SwitchoverMessage::Declined { attempt };
                cx.local.send(pause.replica, Message::Switchover(declined));
                self.resume_writes(Ok(()), cx.local);
            }
        }
    }

    pub(in crate::failover) fn check_pause(&mut self, cx: &mut Context<'_>) {
        let is_primary = cx.local.primary_shard().is_some();
        let Some(pause) = &mut self.pause else {
            return;
        };
        if !is_primary {
            self.resume_writes(Err(Refusal::AlreadyPromoted), cx.local);
        } else if cx.now >= pause.until {
            self.resume_writes(Ok(()), cx.local);
        } else if let Some(pending_abort) = &mut pause.pending_abort
            && cx.now >= pending_abort.sent_at + RETRY_MS
        {
            pending_abort.sent_at = cx.now;
            let attempt = pause.attempt;
            let abort = SwitchoverMessage::AbortRequested { attempt };
            cx.local.send(pause.replica, Message::Switchover(abort));
        }
    }

    /// Resumes writes and replies to the clients that requested an abort.
    fn resume_writes(&mut self, abort_result: Result<(), Refusal>, local: &mut LocalView) {
        let pause = self.pause.take();
        let pending_abort = pause.and_then(|pause| pause.pending_abort);
        local.emit(Effect::ResumeWrites);
        for client in pending_abort.unwrap_or_default().clients {
            let outcome = abort_result.clone();
            local.emit(Effect::Reply { client, outcome });
        }
    }
}
