//! The labels of a series.

use std::sync::Arc;

/// Pairs of a name and a value, in one shared allocation. Names may repeat.
#[derive(Debug, Clone, Default, Eq)]
pub struct Labels {
    /// The number of pairs, and then each string after its length. The numbers are in LEB128.
    bytes: Arc<[u8]>,
}

fn put_number(mut number: usize, bytes: &mut Vec<u8>) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// Returns 0 at the end.
#[inline]
fn take_number(bytes: &mut &[u8]) -> usize {
    let (mut number, mut shift) = (0, 0);
    while let Some(&byte) = bytes.split_off_first() {
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
        shift += 7;
    }
    number
}

#[inline]
fn take_string<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let length = take_number(bytes);
    let (string, rest) = bytes.split_at(length);
    *bytes = rest;
    string
}

impl Labels {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> + Clone {
        let mut rest = &*self.bytes;
        (0..take_number(&mut rest)).map(move |_| (take_string(&mut rest), take_string(&mut rest)))
    }

    /// Returns the first value of `name`.
    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| value)
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub fn memory(&self) -> usize {
        self.bytes.len()
    }
}

impl PartialEq for Labels {
    fn eq(&self, other: &Labels) -> bool {
        Arc::ptr_eq(&self.bytes, &other.bytes) || self.bytes == other.bytes
    }
}

impl<'a> FromIterator<(&'a [u8], &'a [u8])> for Labels {
    fn from_iter<I: IntoIterator<Item = (&'a [u8], &'a [u8])>>(pairs: I) -> Labels {
        let mut bytes = Vec::new();
        let mut count = 0;
        for (name, value) in pairs {
            for string in [name, value] {
                put_number(string.len(), &mut bytes);
                bytes.extend_from_slice(string);
            }
            count += 1;
        }
        if count == 0 {
            return Labels::default();
        }
        let strings = bytes.len();
        put_number(count, &mut bytes);
        bytes.rotate_left(strings);
        Labels {
            bytes: bytes.into(),
        }
    }
}
