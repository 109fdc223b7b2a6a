//! The input and the result of running a batch.

use almandine_catalog::Args;
use almandine_protocol::Batch;

/// The parsed requests of one read.
#[derive(Debug, Clone, Copy)]
pub struct Requests<'a> {
    /// The read buffer.
    pub buffer: &'a [u8],
    /// The positions of the requests in the buffer.
    pub batch: &'a Batch,
}

/// The result of running a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Number of requests completed, counted from the start of the batch.
    pub done: usize,
    pub stop: Stop,
}

/// Why a batch stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// All requests are done.
    Finished,
    /// The last request blocked. Its reply is delivered later.
    Blocked,
    /// The next request must be retried later, for example after CLIENT PAUSE ends.
    Paused,
    /// The next request must be retried once the session's cold values have been read, or its token has been verified.
    Fetching,
    /// The connection must be closed once the replies are sent.
    Closing,
    /// The buffered replies must be sent before the batch continues.
    OutputFull,
    /// The batch has run for a whole turn. Other tasks run before the client's next request.
    TurnOver,
}

impl<'a> Requests<'a> {
    /// Returns the number of requests.
    #[inline]
    pub fn len(self) -> usize {
        self.batch.requests.len()
    }

    /// Whether the batch has no requests.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the arguments of request `i`.
    #[inline]
    pub fn args(self, i: usize) -> Args<'a> {
        let (buffer, spans) = self.batch.slices(self.buffer, i);
        Args::new(buffer, spans)
    }

    /// Returns the wire size of request `i` in bytes.
    #[inline]
    pub fn size(self, i: usize) -> usize {
        self.batch.requests[i].end as usize - self.start(i)
    }

    /// Returns the position of request `i` in the buffer.
    #[inline]
    pub fn start(self, i: usize) -> usize {
        let previous = i.checked_sub(1);
        previous.map_or(0, |i| self.batch.requests[i].end as usize)
    }
}
