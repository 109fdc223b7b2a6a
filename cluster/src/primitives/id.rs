//! Stable identifiers of nodes, shards and clusters.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Length of an ID in bytes. Clients see it as hex.
const BYTES: usize = 20;

/// The error for a malformed ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotAnId;

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub struct $name([u8; BYTES]);

        impl $name {
            /// Creates an ID from random bytes that the caller supplies.
            pub const fn new(random: [u8; BYTES]) -> $name {
                $name(random)
            }

            pub const fn bytes(self) -> [u8; BYTES] {
                self.0
            }

            /// Formats the ID as 40 hex digits.
            pub fn to_hex(self) -> String {
                self.to_string()
            }

            /// Returns the first eight digits, for logs and the console.
            pub fn short(self) -> String {
                self.to_hex()[..8].to_owned()
            }
        }

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &$name) -> Ordering {
                sort_key(self.0).cmp(&sort_key(other.0))
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &$name) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }

        impl FromStr for $name {
            type Err = NotAnId;

            /// Parses exactly 40 hex digits of either case.
            fn from_str(text: &str) -> Result<$name, NotAnId> {
                parse_hex(text).map($name)
            }
        }
    )*};
}

ids! {
    /// Identifies a node from its first start until `CLUSTER RESET HARD`.
    NodeId
    /// Identifies a primary and its replicas, across failovers.
    ShardId
    /// Identifies an atomic slot migration, across its attempts.
    MigrationId
    /// Identifies the nodes that share a Raft log. Every frame carries it.
    ClusterId
}

/// Orders IDs like their bytes, without a call to `memcmp` at each step of a map lookup.
#[inline]
fn sort_key([head @ .., a, b, c, d]: [u8; BYTES]) -> (u128, u32) {
    (u128::from_be_bytes(head), u32::from_be_bytes([a, b, c, d]))
}

fn parse_hex(text: &str) -> Result<[u8; BYTES], NotAnId> {
    let mut bytes = [0; BYTES];
    let digits = text.as_bytes();
    if digits.len() != 2 * BYTES {
        return Err(NotAnId);
    }
    for (byte, &[high, low]) in bytes.iter_mut().zip(digits.as_chunks().0) {
        *byte = digit(high)? << 4 | digit(low)?;
    }
    Ok(bytes)
}

fn digit(byte: u8) -> Result<u8, NotAnId> {
    let value = char::from(byte).to_digit(16).ok_or(NotAnId)?;
    u8::try_from(value).map_err(|_| NotAnId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_round_trips_through_hex() {
        let id = NodeId::new(std::array::from_fn(|at| at as u8 * 13));
        assert_eq!(id.to_hex().len(), 40);
        assert_eq!(id.to_hex().parse(), Ok(id));
        assert_eq!(id.to_hex().to_uppercase().parse(), Ok(id));
        for bad in ["", "ab", &"g".repeat(40), &"é".repeat(20), &"0".repeat(41)] {
            assert_eq!(bad.parse::<NodeId>(), Err(NotAnId), "{bad}");
        }
    }
}
