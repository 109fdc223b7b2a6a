//! The labels of a series.

use std::sync::Arc;

/// Pairs of a name and a value, in one shared allocation. Names may repeat.
#[derive(Debug, Clone, Default, Eq)]
pub struct Labels {
    /// Each string follows its length, a `u32`.
    bytes: Arc<[u8]>,
    count: usize,
}

fn take_string<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let (length, rest) = bytes.split_first_chunk().expect("each string has a length");
    let (string, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
    *bytes = rest;
    string
}

impl Labels {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> + Clone {
        let mut rest = &*self.bytes;
        (0..self.count).map(move |_| (take_string(&mut rest), take_string(&mut rest)))
    }

    /// Returns the first value of `name`.
    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| value)
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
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
                bytes.extend((string.len() as u32).to_le_bytes());
                bytes.extend_from_slice(string);
            }
            count += 1;
        }
        Labels {
            bytes: bytes.into(),
            count,
        }
    }
}
