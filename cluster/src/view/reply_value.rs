//! Replies that are independent of the RESP version.

/// A reply that has not been encoded yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplyValue {
    Integer(u64),
    Bulk(String),
    Nil,
    Array(Vec<ReplyValue>),
    /// Encoded as a flat array in RESP2.
    Map(Vec<(&'static str, ReplyValue)>),
}

impl From<u64> for ReplyValue {
    fn from(number: u64) -> ReplyValue {
        ReplyValue::Integer(number)
    }
}

impl From<u16> for ReplyValue {
    fn from(number: u16) -> ReplyValue {
        ReplyValue::Integer(number.into())
    }
}

impl From<String> for ReplyValue {
    fn from(text: String) -> ReplyValue {
        ReplyValue::Bulk(text)
    }
}

impl From<&str> for ReplyValue {
    fn from(text: &str) -> ReplyValue {
        ReplyValue::Bulk(text.to_owned())
    }
}
