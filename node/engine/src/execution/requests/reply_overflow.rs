//! Closes a client whose reply has exceeded its [`ReplyLimit`].
//!
//! Handlers write through a `Reply` that stops growing at [`Session::reply_end`]. A write still runs to its end, and so
//! does a transaction or script, so none is half applied.

use tracing::debug;

use crate::clients::reply_limit::ReplyLimit;
use crate::clients::session::{ReplyMode, Session};
use crate::execution::Core;

/// Whether `out` ends with an incomplete reply that the client expects.
#[inline]
pub(super) fn has_lost_reply(session: &Session, out: &[u8]) -> bool {
    out.len() > session.reply_end
        && !matches!(session.replies, ReplyMode::Off | ReplyMode::SkipThis)
}

/// Discards the reply at `start` and ends the running batch, if that reply is incomplete.
#[inline]
pub(super) fn check_reply(core: &mut Core, session: &mut Session, out: &mut Vec<u8>, start: usize) {
    if has_lost_reply(session, out) {
        session.spliced.truncate(start);
        out.truncate(start);
        (session.reply_end, session.closing) = (usize::MAX, true);
        close_client(core, session);
    }
}

/// Closes a client whose reply is incomplete, and counts that as its connection would have.
#[cold]
pub(super) fn close_client(core: &mut Core, session: &Session) {
    if ReplyLimit::of(&core.params, session).is_set_by_output_buffer() {
        debug!(
            client = session.id(),
            "Closing client that exceeded its output buffer limit"
        );
        // The command thread is worker 0.
        core.node.traffic.for_worker(0).output_too_long();
        session.client.kill();
    } else {
        core.node.clients.evict(&session.client);
    }
    core.forwarding.lose_reply(session.id());
    core.remove_client(session.id());
}
