//! Follows MULTI and WATCH, whose state a new connection would lose.

use almandine_protocol::Value;

use super::Words;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transaction {
    None,
    Watching,
    Queueing,
}

impl Transaction {
    /// Updates the state for a request and its reply. Returns whether the request has taken effect, and was not just queued.
    pub(super) fn track(&mut self, words: &Words, reply: &Value) -> bool {
        let is_queueing = *self == Transaction::Queueing;
        let (next, has_run) = match &words.0[0].to_ascii_lowercase()[..] {
            // EXEC ends the transaction even if it fails.
            b"exec" if is_queueing => (Transaction::None, false),
            _ if reply.is_error() => (*self, false),
            b"reset" | b"discard" => (Transaction::None, true),
            _ if is_queueing => (*self, false),
            b"multi" => (Transaction::Queueing, true),
            b"watch" => (Transaction::Watching, true),
            b"unwatch" => (Transaction::None, true),
            _ => (*self, true),
        };
        *self = next;
        has_run
    }
}
