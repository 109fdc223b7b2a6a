//! Stream entry IDs.

use std::fmt;

/// A stream entry ID, ordered by time and then by sequence number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// Unix time in milliseconds, or a value chosen by the client.
    pub ms: u64,
    /// Sequence number within the millisecond.
    pub seq: u64,
}

impl Id {
    /// `0-0`, which is below every valid entry ID.
    pub const MIN: Id = Id { ms: 0, seq: 0 };
    /// The highest valid ID.
    pub const MAX: Id = Id {
        ms: u64::MAX,
        seq: u64::MAX,
    };

    /// Returns the successor, or `None` for [`Id::MAX`].
    pub fn next(self) -> Option<Id> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(Id { seq, ..self }),
            None => Some(Id {
                ms: self.ms.checked_add(1)?,
                seq: 0,
            }),
        }
    }

    /// Returns the predecessor, or `None` for [`Id::MIN`].
    pub fn previous(self) -> Option<Id> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(Id { seq, ..self }),
            None => Some(Id {
                ms: self.ms.checked_sub(1)?,
                seq: u64::MAX,
            }),
        }
    }

    /// Encodes the ID as in RDB files: big endian, so byte order matches ID order.
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    /// See [`Id::to_bytes`].
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Id {
        let both = u128::from_be_bytes(bytes);
        Id {
            ms: (both >> 64) as u64,
            seq: both as u64,
        }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_and_previous_carry() {
        let id = |ms, seq| Id { ms, seq };
        for (one, next) in [
            (id(0, 0), id(0, 1)),
            (id(5, u64::MAX), id(6, 0)),
            (id(u64::MAX, 3), id(u64::MAX, 4)),
        ] {
            assert!(one < next);
            assert!(one.to_bytes() < next.to_bytes());
            assert_eq!((one.next(), next.previous()), (Some(next), Some(one)));
            assert_eq!(Id::from_bytes(next.to_bytes()), next);
        }
        assert_eq!((Id::MAX.next(), Id::MIN.previous()), (None, None));
        assert_eq!(id(7, 1).to_string(), "7-1");
    }
}
