//! MessagePack, the encoding of bus messages, log entries and stored records.

use serde::{Deserialize, Serialize};

/// A MessagePack decoding error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DecodeError(pub(crate) String);

/// Encodes a value as MessagePack.
pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    rmp_serde::to_vec(value).expect("encoding these types to memory cannot fail")
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    rmp_serde::from_slice(bytes).map_err(|error| DecodeError(error.to_string()))
}

/// Serializes and deserializes a type in the form of its `#[serde(remote)]` mirror.
macro_rules! encode_as {
    ($live:ty, $mirror:ty) => {
        impl serde::Serialize for $live {
            fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                <$mirror>::serialize(self, out)
            }
        }

        impl<'de> serde::Deserialize<'de> for $live {
            fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                <$mirror>::deserialize(input)
            }
        }
    };
}
pub(crate) use encode_as;
