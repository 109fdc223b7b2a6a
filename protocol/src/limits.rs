//! Limits on client input.

/// Limits for the request parser and a connection's buffers. Memory grows with the bytes received, never with a
/// declared length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum argument length in bytes (`proto-max-bulk-len`).
    pub bulk: u64,
    /// Maximum number of arguments per request.
    pub arguments: usize,
    /// Maximum length in bytes of an inline request or header line, excluding its terminator.
    pub line: usize,
    /// Maximum number of requests parsed in one call (a batch).
    pub batch: usize,
    /// Whether the `UNAUTHENTICATED_*` limits also apply.
    pub is_unauthenticated: bool,
}

impl Limits {
    /// Maximum number of arguments before AUTH.
    pub const UNAUTHENTICATED_ARGUMENTS: usize = 10;
    /// Maximum argument length in bytes before AUTH.
    pub const UNAUTHENTICATED_BULK: u64 = 16 * 1024;
    /// Maximum bytes of unread replies before AUTH.
    pub const UNAUTHENTICATED_OUTPUT: u64 = 64 * 1024;
    /// Maximum bytes of an incomplete request before AUTH.
    pub const UNAUTHENTICATED_QUERY: usize = 1 << 20;
    /// Output up to this size counts toward the output buffer limit only if the socket does not accept it. Redis
    /// likewise exempts its fixed reply buffer.
    pub const UNCHECKED_OUTPUT: usize = 16 << 10;

    /// The limits for a replication stream. A replica must accept whatever its primary sends.
    pub const STREAM: Limits = Limits {
        bulk: u32::MAX as u64,
        arguments: i32::MAX as usize,
        line: 64 << 10,
        batch: 8192,
        is_unauthenticated: false,
    };

    /// Returns the limits before AUTH. Requests are parsed one at a time, because AUTH changes the limits for the next
    /// one.
    #[must_use]
    pub fn unauthenticated(self) -> Self {
        Limits {
            batch: 1,
            is_unauthenticated: true,
            ..self
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            bulk: 512 << 20,
            arguments: i32::MAX as usize,
            line: 64 * 1024,
            batch: 1024,
            is_unauthenticated: false,
        }
    }
}
