//! Protocol errors, with Redis's messages.

use std::fmt;

/// Invalid RESP from a client. The server sends one error reply and closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtocolError {
    /// The count after `*` is malformed or out of range.
    InvalidMultibulkLength,
    /// Too many arguments for an unauthenticated client.
    UnauthenticatedMultibulkLength,
    /// A `*` line exceeds the line limit.
    TooBigMultibulkCount,
    /// An argument starts with this byte instead of `$`.
    ExpectedDollar(u8),
    /// The length after `$` is malformed, negative or above `proto-max-bulk-len`.
    InvalidBulkLength,
    /// An argument is too long for an unauthenticated client.
    UnauthenticatedBulkLength,
    /// A `$` line exceeds the line limit.
    TooBigBulkCount,
    /// An inline request exceeds the line limit.
    TooBigInline,
    /// A quote in an inline request is unclosed, or is not followed by whitespace.
    UnbalancedQuotes,
    /// A line or an argument that does not end in CR LF.
    InvalidCrlf,
}

impl ProtocolError {
    /// Returns the message for [`crate::Reply::error`], starting with the error code and without `-` or CRLF.
    pub fn text(self) -> Vec<u8> {
        let mut text = [b"ERR Protocol error: ", self.reason().as_bytes()].concat();
        if let ProtocolError::ExpectedDollar(got) = self {
            text.extend_from_slice(&[got, b'\'']);
        }
        text
    }

    fn reason(self) -> &'static str {
        match self {
            ProtocolError::InvalidMultibulkLength => "invalid multibulk length",
            ProtocolError::UnauthenticatedMultibulkLength => "unauthenticated multibulk length",
            ProtocolError::TooBigMultibulkCount => "too big mbulk count string",
            ProtocolError::ExpectedDollar(_) => "expected '$', got '",
            ProtocolError::InvalidBulkLength => "invalid bulk length",
            ProtocolError::UnauthenticatedBulkLength => "unauthenticated bulk length",
            ProtocolError::TooBigBulkCount => "too big bulk count string",
            ProtocolError::TooBigInline => "too big inline request",
            ProtocolError::UnbalancedQuotes => "unbalanced quotes in request",
            ProtocolError::InvalidCrlf => "invalid CRLF in request",
        }
    }
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProtocolError::ExpectedDollar(got) => {
                write!(f, "expected '$', got '{}'", got.escape_ascii())
            }
            other => f.write_str(other.reason()),
        }
    }
}

impl std::error::Error for ProtocolError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_redis() {
        let table: &[(ProtocolError, &[u8])] = &[
            (
                ProtocolError::InvalidMultibulkLength,
                b"invalid multibulk length",
            ),
            (
                ProtocolError::UnauthenticatedMultibulkLength,
                b"unauthenticated multibulk length",
            ),
            (
                ProtocolError::TooBigMultibulkCount,
                b"too big mbulk count string",
            ),
            (
                ProtocolError::ExpectedDollar(b'x'),
                b"expected '$', got 'x'",
            ),
            (
                ProtocolError::ExpectedDollar(0xff),
                b"expected '$', got '\xff'",
            ),
            (ProtocolError::InvalidBulkLength, b"invalid bulk length"),
            (
                ProtocolError::UnauthenticatedBulkLength,
                b"unauthenticated bulk length",
            ),
            (ProtocolError::TooBigBulkCount, b"too big bulk count string"),
            (ProtocolError::TooBigInline, b"too big inline request"),
            (
                ProtocolError::UnbalancedQuotes,
                b"unbalanced quotes in request",
            ),
            (ProtocolError::InvalidCrlf, b"invalid CRLF in request"),
        ];
        for (error, message) in table {
            assert_eq!(
                error.text(),
                [b"ERR Protocol error: ", *message].concat(),
                "{error}"
            );
        }
    }
}
