//! The RDB-encoded length of a value, reported as `serializedlength` by DEBUG OBJECT. LZF compression is not applied.

use crate::formats::rdb::{Compression, Encoder};
use crate::{StrRef, ValueRef};

/// Returns the encoded size of `value` in bytes, excluding its type byte and key.
pub fn serialized_len(value: ValueRef<'_>) -> usize {
    let mut encoder = Encoder::new(Compression::None);
    match value {
        // RDB 10 has no listpack sets, but report the length that newer Redis versions do.
        ValueRef::Set(_) if value.listpack().is_some() => {
            let bytes = value.listpack().unwrap_or_default();
            encoder.encoded_len(ValueRef::String(StrRef::Bytes(&bytes)))
        }
        value => encoder.encoded_len(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::list::End;
    use crate::{Hash, List, Rng, Set, Thresholds, Zset};

    /// The expected lengths come from Redis 8.2.
    #[test]
    fn lengths_match_redis() {
        let (limits, mut rng) = (Thresholds::default(), Rng::new(1));
        for (text, expected) in [
            ("1", 2),
            ("-129", 3),
            ("2147483647", 5),
            ("2147483648", 11),
            ("01", 3),
            ("hello", 6),
        ] {
            let value = StrRef::Bytes(text.as_bytes());
            assert_eq!(serialized_len(ValueRef::String(value)), expected, "{text}");
        }
        let (mut list, mut ints, mut letters) = (List::default(), Set::default(), Set::default());
        for element in ["a", "b", "c", "1", "2"] {
            list.push(End::Right, element.as_bytes(), &limits);
        }
        for n in ["1", "2", "3"] {
            ints.add(n.as_bytes(), &limits, &mut rng);
        }
        for letter in ["a", "b", "c"] {
            letters.add(letter.as_bytes(), &limits, &mut rng);
        }
        let mut hash = Hash::default();
        hash.set(b"f", b"v", &limits, &mut rng);
        hash.set(b"g", b"w", &limits, &mut rng);
        assert_eq!(serialized_len(ValueRef::List(&list)), 23);
        assert_eq!(serialized_len(ValueRef::Set(&ints)), 15);
        assert_eq!(serialized_len(ValueRef::Set(&letters)), 17);
        assert_eq!(serialized_len(ValueRef::Hash(&hash)), 20);
        let mut zset = Zset::default();
        zset.set(b"a", 1.0, &limits, &mut rng);
        zset.set(b"b", 2.5, &limits, &mut rng);
        assert_eq!(serialized_len(ValueRef::Zset(&zset)), 21);
    }

    #[test]
    fn tables_count_every_string() {
        let limits = Thresholds {
            set_max_listpack_entries: 0,
            hash_max_listpack_entries: 0,
            zset_max_listpack_entries: 0,
            ..Thresholds::default()
        };
        let mut rng = Rng::new(1);
        let (mut set, mut hash, mut zset) = (Set::default(), Hash::default(), Zset::default());
        set.add(b"ab", &limits, &mut rng);
        hash.set(b"field", b"7", &limits, &mut rng);
        zset.set(b"ab", 2.5, &limits, &mut rng);
        assert_eq!(serialized_len(ValueRef::Set(&set)), 1 + 3);
        assert_eq!(serialized_len(ValueRef::Hash(&hash)), 1 + 6 + 2);
        assert_eq!(serialized_len(ValueRef::Zset(&zset)), 1 + 3 + 8);
    }
}
