//! Embeds a value with named fields in a positional message, for `#[serde(with)]`. A later release can then add fields,
//! which earlier ones ignore. Every new bus message uses this.

use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::ByteBuf;

pub(crate) fn serialize<S: Serializer>(value: &impl Serialize, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_bytes(&rmp_serde::to_vec_named(value).map_err(S::Error::custom)?)
}

pub(crate) fn deserialize<'a, T, D>(input: D) -> Result<T, D::Error>
where
    T: DeserializeOwned,
    D: Deserializer<'a>,
{
    /// Skipping an unknown field recurses, so a peer could otherwise exhaust the stack.
    const DEPTH_MAX: usize = 16;
    let bytes = ByteBuf::deserialize(input)?;
    let mut fields = rmp_serde::Deserializer::from_read_ref(&bytes);
    fields.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut fields).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_that_only_one_release_has_do_no_harm() {
        #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        struct Earlier {
            kept: u8,
            dropped: u8,
        }
        #[derive(Serialize)]
        struct Later {
            added: Vec<String>,
            kept: u8,
        }
        let added = vec!["text".to_owned()];
        let mut bytes = Vec::new();
        let mut out = rmp_serde::Serializer::new(&mut bytes);
        serialize(&Later { added, kept: 7 }, &mut out).unwrap();
        let read: Earlier = deserialize(&mut rmp_serde::Deserializer::new(&bytes[..])).unwrap();
        assert_eq!((read.kept, read.dropped), (7, 0));
    }
}
