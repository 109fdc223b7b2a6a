//! Validates untrusted listpacks and splits oversized ones.

use std::collections::HashSet;

use super::{
    COUNT_UNKNOWN, END, EncodeBuffer, FIRST, Listpack, after, backlen_size, canonical_int,
    encode_backlen, encoded_len, string,
};
use crate::{Blob, StrRef};

/// Up to this many elements are checked for duplicates pairwise; more use a hash set.
const PAIRWISE_MAX: usize = 16;

/// The result of validating a listpack.
struct Validated {
    count: usize,
    /// Whether every string that could be an integer is stored as one, which lookups rely on.
    canonical: bool,
}

impl Listpack {
    /// Parses a listpack from an RDB file or DUMP payload. Returns `None` if it is malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (total, body) = bytes.split_first_chunk::<4>()?;
        if u32::from_le_bytes(*total) as usize != bytes.len() {
            return None;
        }
        let validated = validate(body)?;
        let header_count = u16::from_le_bytes(*body.first_chunk()?);
        if header_count != COUNT_UNKNOWN && usize::from(header_count) != validated.count {
            return None;
        }
        let pack = Listpack(Blob::from_slice(body));
        Some(if validated.canonical {
            pack
        } else {
            pack.iter().map(StrRef::to_vec).collect()
        })
    }

    /// Returns whether every `stride`-th element is distinct.
    pub fn all_distinct(&self, stride: usize) -> bool {
        let elements = || self.iter().step_by(stride);
        if self.len() <= PAIRWISE_MAX * stride {
            let (mut is_seen, mut rest) = ([false; 256], self.iter());
            let (mut next, mut at) = (rest.next(), 0);
            while let Some(element) = next {
                let is_suspect =
                    std::mem::replace(&mut is_seen[usize::from(fingerprint(element))], true);
                if is_suspect && elements().take(at).any(|other| other == element) {
                    return false;
                }
                (next, at) = (rest.nth(stride - 1), at + 1);
            }
            return true;
        }
        let hasher = foldhash::fast::RandomState::default();
        let mut seen = HashSet::with_capacity_and_hasher(self.len() / stride + 1, hasher);
        elements().all(|element| seen.insert(element))
    }

    /// Splits into listpacks of at most `max_size` bytes, unless a single element is larger.
    pub(crate) fn split(&self, max_size: usize) -> impl Iterator<Item = Listpack> {
        let bytes = self.bytes();
        let mut next = FIRST;
        std::iter::from_fn(move || {
            let (start, mut count) = (next, 0_usize);
            while bytes[next] != END {
                let end = after(bytes, next);
                if count > 0 && end - start + FIRST + 5 > max_size {
                    break;
                }
                (next, count) = (end, count + 1);
            }
            (count > 0).then(|| Listpack::from_encoded(count, &bytes[start..next]))
        })
    }

    /// Builds a listpack from `count` encoded elements.
    fn from_encoded(count: usize, elements: &[u8]) -> Self {
        let count = u16::try_from(count).unwrap_or(COUNT_UNKNOWN);
        let mut pack = Listpack(Blob::from_slice(&[0, 0, END]));
        pack.0.splice(FIRST..FIRST, elements);
        pack.set_header_count(count);
        pack
    }
}

impl<E: AsRef<[u8]>> FromIterator<E> for Listpack {
    fn from_iter<I: IntoIterator<Item = E>>(elements: I) -> Self {
        let mut encoded = EncodeBuffer::default();
        let mut count = 0;
        for element in elements {
            encoded.add(element.as_ref());
            count += 1;
        }
        Listpack::from_encoded(count, encoded.as_slice())
    }
}

/// Checks the structure of every element. Returns `None` if any is malformed.
fn validate(bytes: &[u8]) -> Option<Validated> {
    let (mut at, mut count, mut canonical) = (FIRST, 0, true);
    loop {
        let rest = bytes.get(at..)?;
        match *rest.first()? {
            END => return (rest.len() == 1).then_some(Validated { count, canonical }),
            0xf5..=0xfe => return None,
            0xe0..=0xef if rest.len() < 2 => return None,
            0xf0 if rest.len() < 5 => return None,
            _ => {}
        }
        let len = encoded_len(bytes, at);
        let width = backlen_size(len);
        let is_intact = match rest.get(len..len + width)? {
            [back] => usize::from(*back) == len,
            back => back == &encode_backlen(len).0[..width],
        };
        if !is_intact {
            return None;
        }
        canonical &= string(bytes, at).is_none_or(|text| canonical_int(text).is_none());
        at += len + width;
        count += 1;
    }
}

/// A cheap hash that spares most elements the pairwise comparison.
#[inline]
fn fingerprint(element: StrRef<'_>) -> u8 {
    match element {
        StrRef::Int(n) => n as u8,
        StrRef::Bytes(bytes) => bytes
            .iter()
            .fold(0, |sum: u8, byte| sum.rotate_left(3) ^ byte),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rng;

    fn texts(pack: &Listpack) -> Vec<Vec<u8>> {
        pack.iter().map(StrRef::to_vec).collect()
    }

    #[test]
    fn normalizes_integer_strings() {
        let bytes = [13, 0, 0, 0, 2, 0, 0x82, b'1', b'2', 3, 7, 1, 0xff];
        let pack = Listpack::from_bytes(&bytes).expect("well-formed");
        assert_eq!(texts(&pack), [b"12".to_vec(), b"7".to_vec()]);
        assert!(pack.find(b"12", 1).is_some());
        assert_eq!(pack.as_bytes().len(), 11);
    }

    #[test]
    fn detects_duplicates_at_any_size() {
        for count in [1, 2, 15, 16, 17, 40, 500] {
            let mut pack: Listpack = (0..count).map(|n| format!("member {n}")).collect();
            assert!(pack.all_distinct(1), "{count}");
            pack.push_back(format!("member {}", count / 2).as_bytes());
            assert!(!pack.all_distinct(1), "{count}");
            let pairs: Listpack = (0..count)
                .flat_map(|n| [n.to_string(), "same".to_owned()])
                .collect();
            assert!(pairs.all_distinct(2), "{count}");
            assert_eq!(pairs.all_distinct(1), count == 1, "{count}");
        }
    }

    #[test]
    fn split_preserves_elements() {
        let mut rng = Rng::new(3);
        for max_size in [10, 64, 1024, 1 << 20] {
            let elements: Vec<Vec<u8>> = (0..400)
                .map(|n| match rng.below(4) {
                    0 => (n * 977).to_string().into_bytes(),
                    1 => vec![b'x'; rng.below(300)],
                    _ => vec![b'y'; rng.below(20)],
                })
                .collect();
            let pack: Listpack = elements.iter().collect();
            let parts: Vec<Listpack> = pack.split(max_size).collect();
            assert!(parts.iter().all(|p| p.size() <= max_size || p.len() == 1));
            assert_eq!(parts.iter().map(Listpack::len).sum::<usize>(), 400);
            assert!(parts.iter().flat_map(texts).eq(elements));
        }
        assert_eq!(Listpack::new().split(100).count(), 0);
    }
}
