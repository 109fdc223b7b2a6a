//! The limits on a reply while it is built. A connection checks only complete replies, and a short request can ask for
//! far more than the node has memory.

use almandine_catalog::params::Params;
use almandine_protocol::Limits;

use crate::clients::session::Session;

/// A reply may exceed `maxmemory-clients` by this much, because the part that the socket accepts does not count.
const SOCKET_BYTES: usize = 1 << 20;

/// The size of the largest reply that can be delivered to a client. `usize::MAX` means no limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyLimit {
    /// From the hard `client-output-buffer-limit`.
    output_buffer: usize,
    /// From `maxmemory-clients`.
    client_memory: usize,
}

impl ReplyLimit {
    #[inline]
    pub(crate) fn of(params: &Params, session: &Session) -> Self {
        let mut limit = ReplyLimit::of_class(params, session.subscriptions > 0);
        if session.no_evict {
            limit.client_memory = usize::MAX;
        }
        limit
    }

    /// The limit of a client whose session is not at hand, because it is on another thread or node.
    pub(crate) fn of_normal_client(params: &Params) -> Self {
        ReplyLimit::of_class(params, false)
    }

    #[inline]
    fn of_class(params: &Params, is_subscribed: bool) -> Self {
        let of_class = |is_subscribed| match params.output_limit(is_subscribed).hard {
            0 => usize::MAX,
            hard => to_usize(hard).max(Limits::UNCHECKED_OUTPUT),
        };
        ReplyLimit {
            // A subscriber is a normal client by the end of an UNSUBSCRIBE from all its channels.
            output_buffer: of_class(is_subscribed).max(of_class(false)),
            client_memory: client_memory_limit(params)
                .map_or(usize::MAX, |it| it.saturating_add(SOCKET_BYTES)),
        }
    }

    #[inline]
    pub(crate) fn bytes(self) -> usize {
        self.output_buffer.min(self.client_memory)
    }

    /// Whether `client-output-buffer-limit` is the lower limit.
    pub(crate) fn is_set_by_output_buffer(self) -> bool {
        self.output_buffer < self.client_memory
    }

    /// Returns the limit for a result that is not sent as it is, such as the reply to a script's call. Redis allows any
    /// size, so it may also be as large as `maxmemory`.
    pub(crate) fn intermediate_bytes(self, params: &Params) -> usize {
        self.bytes().max(maxmemory(params))
    }

    /// Like [`ReplyLimit::intermediate_bytes`], for samples of time series. They are measured by their shortest
    /// encoding in a reply, and take four times as much while they are sorted or sent to another node.
    pub(crate) fn sample_bytes(self, params: &Params) -> usize {
        self.bytes().max(maxmemory(params) / 4)
    }
}

fn maxmemory(params: &Params) -> usize {
    match params.maxmemory {
        0 => usize::MAX,
        bytes => to_usize(bytes),
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Returns `maxmemory-clients` in bytes.
#[inline]
pub fn client_memory_limit(params: &Params) -> Option<usize> {
    params
        .maxmemory_clients
        .to_bytes(params.maxmemory)
        .map(to_usize)
}
