//! Replies that are independent of the RESP version.

/// A reply that has not been encoded yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tree {
    Integer(u64),
    Bulk(String),
    Nil,
    Array(Vec<Tree>),
    /// Encoded as a flat array in RESP2.
    Map(Vec<(&'static str, Tree)>),
}

impl From<u64> for Tree {
    fn from(number: u64) -> Tree {
        Tree::Integer(number)
    }
}

impl From<u16> for Tree {
    fn from(number: u16) -> Tree {
        Tree::Integer(number.into())
    }
}

impl From<String> for Tree {
    fn from(text: String) -> Tree {
        Tree::Bulk(text)
    }
}

impl From<&str> for Tree {
    fn from(text: &str) -> Tree {
        Tree::Bulk(text.to_owned())
    }
}
