//! The output that a connection has queued in the ring.

use almandine_storage::SharedBytes;

/// Copied bytes, with at most one large value spliced in by reference.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    bytes: Vec<u8>,
    /// The value and its position in `bytes`.
    value: Option<(usize, SharedBytes)>,
    /// The number of bytes sent, including those of the value.
    sent: usize,
}

impl Outgoing {
    /// Creates an empty buffer that reuses the allocation of `empty`.
    pub(super) fn reusing(empty: Vec<u8>) -> Self {
        debug_assert!(empty.is_empty());
        Outgoing {
            bytes: empty,
            ..Outgoing::default()
        }
    }

    /// Returns the cleared allocation.
    pub(super) fn into_spare(mut self) -> Vec<u8> {
        self.bytes.clear();
        self.bytes
    }

    /// Returns whether the buffer has an allocation.
    pub(super) fn has_memory(&self) -> bool {
        self.bytes.capacity() > 0
    }

    /// Returns the number of unsent bytes.
    pub(super) fn len(&self) -> usize {
        let value = self.value.as_ref().map_or(0, |(_, value)| value.len());
        self.bytes.len() + value - self.sent
    }

    /// Returns the number of copied bytes, which excludes the value.
    pub(super) fn copied(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn has_value(&self) -> bool {
        self.value.is_some()
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Appends `value` without copying it. No value may be attached yet.
    pub(super) fn attach(&mut self, value: SharedBytes) {
        debug_assert!(!self.has_value());
        self.value = Some((self.bytes.len(), value));
    }

    /// Returns the unsent bytes in order. Without a value, they are all in the first slice.
    pub(super) fn parts(&self) -> [&[u8]; 3] {
        let Some((at, value)) = &self.value else {
            return [&self.bytes[self.sent..], &[], &[]];
        };
        let mut sent = self.sent;
        [&self.bytes[..*at], value, &self.bytes[*at..]].map(|part| {
            let skipped = sent.min(part.len());
            sent -= skipped;
            &part[skipped..]
        })
    }

    /// Marks `count` bytes as sent. `count` must not exceed the unsent length.
    pub(super) fn advance(&mut self, count: usize) {
        self.sent += count;
        if self.is_empty() {
            self.bytes.clear();
            (self.value, self.sent) = (None, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn resumes_after_partial_send() {
        let expected = b"+OK\r\n$5\r\nvalue\r\n:1\r\n";
        let block = Arc::new(b"value".to_vec());
        for step in 1..=expected.len() {
            let mut out = Outgoing::default();
            out.push(b"+OK\r\n$5\r\n");
            out.attach(SharedBytes::from_prefix(&block, 5).expect("the value fills the block"));
            out.push(b"\r\n:1\r\n");
            for sent in (0..expected.len()).step_by(step) {
                assert_eq!(out.parts().concat(), &expected[sent..]);
                out.advance(step.min(out.len()));
            }
            assert!(out.is_empty());
            assert_eq!(Arc::strong_count(&block), 1, "the value should be released");
        }
    }
}
