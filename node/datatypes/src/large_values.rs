//! Large arguments and replies, which pass between connections and the keyspace without a copy.

use std::sync::Arc;

use almandine_storage::SharedBytes;

/// A request in a dedicated buffer, rearranged so that its largest argument comes first: `argument \r\n | bytes before
/// it | bytes after it`.
#[derive(Debug, Clone)]
pub struct LargeRequest {
    pub block: Arc<Vec<u8>>,
    /// Length of the large argument.
    pub length: usize,
    /// Number of request bytes that originally preceded the argument.
    pub before: usize,
}

/// Large values that are spliced into replies without copying, with their positions in the reply buffer.
#[derive(Debug, Clone, Default)]
pub struct SplicedValues {
    values: Vec<(usize, SharedBytes)>,
    bytes: usize,
}

impl LargeRequest {
    /// Returns a zero-copy handle to `argument` if it is the large argument.
    pub fn share(&self, argument: &[u8]) -> Option<SharedBytes> {
        let is_first = std::ptr::eq(argument.as_ptr(), self.block.as_ptr());
        (is_first && argument.len() == self.length)
            .then(|| SharedBytes::from_prefix(&self.block, self.length))?
    }

    /// Returns the first `end` bytes in their original order.
    pub fn to_wire_order(&self, end: usize) -> Vec<u8> {
        let (argument, rest) = self.block[..end].split_at(self.length + 2);
        let (before, after) = rest.split_at(self.before);
        [before, argument, after].concat()
    }
}

impl SplicedValues {
    /// Splices `bytes` in at `position` in the reply buffer.
    pub fn push(&mut self, position: usize, bytes: SharedBytes) {
        self.bytes += bytes.len();
        self.values.push((position, bytes));
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the size of all values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the values should be sent before the next request runs: they exceed `bytes_max`, or are enough for
    /// an efficient write.
    #[inline]
    pub fn is_full(&self, bytes_max: usize) -> bool {
        const VALUES_MAX: usize = 16;
        const SENT_ALONE: usize = 64 << 10;
        self.values.last().is_some_and(|(_, last)| {
            last.len() >= SENT_ALONE || self.values.len() >= VALUES_MAX || self.bytes > bytes_max
        })
    }

    /// Returns the number of bytes spliced in at or after `position`.
    #[inline]
    pub fn len_from(&self, position: usize) -> usize {
        if self.values.is_empty() {
            return 0;
        }
        let following = self
            .values
            .iter()
            .rev()
            .take_while(|(at, _)| *at >= position);
        following.map(|(_, bytes)| bytes.len()).sum()
    }

    /// Drops the values at or after `position`.
    pub fn truncate(&mut self, position: usize) {
        self.bytes -= self.len_from(position);
        self.values.retain(|(at, _)| *at < position);
    }

    /// Splits `out` at `start` and returns the tail with its spliced values copied in.
    pub fn split_off(&mut self, out: &mut Vec<u8>, start: usize) -> Vec<u8> {
        let (mut tail, mut from) = (Vec::new(), start);
        for (at, bytes) in self.values.iter().filter(|(at, _)| *at >= start) {
            tail.extend_from_slice(&out[from..*at]);
            tail.extend_from_slice(bytes);
            from = *at;
        }
        tail.extend_from_slice(&out[from..]);
        self.truncate(start);
        out.truncate(start);
        tail
    }

    /// Removes and returns all values in order.
    #[inline]
    pub fn take(&mut self) -> Vec<(usize, SharedBytes)> {
        std::mem::take(self).values
    }
}
