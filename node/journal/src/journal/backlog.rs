//! The replication backlog: the most recent bytes of the stream.

use std::collections::VecDeque;

/// Allocation unit in bytes.
const CHUNK: usize = 64 << 10;

/// A sliding window of `capacity` bytes, or more while a reader needs them. Stored in chunks so that resizing copies
/// nothing.
#[derive(Debug)]
pub struct Backlog {
    /// All but the last one are full.
    chunks: VecDeque<Vec<u8>>,
    /// The offset of the first byte of the first chunk.
    base: u64,
    /// The lowest readable offset.
    start: u64,
    end: u64,
    capacity: usize,
}

/// The `floor`, which is the lowest offset that a replica link still needs, when no link needs any.
pub(super) const NO_FLOOR: u64 = u64::MAX;

impl Backlog {
    /// Creates an empty backlog at `offset` that grows to `capacity` bytes.
    pub fn new(capacity: usize, offset: u64) -> Self {
        Backlog {
            chunks: VecDeque::new(),
            base: offset,
            start: offset,
            end: offset,
            capacity: capacity.max(1),
        }
    }

    /// Appends `bytes` and trims the oldest data, but never at or after `floor`.
    pub fn append(&mut self, bytes: &[u8], floor: u64) {
        let end = self.end + bytes.len() as u64;
        let excess_bytes = bytes.len().saturating_sub(self.capacity);
        let bytes = if excess_bytes > 0 && floor >= end {
            self.restart(end - self.capacity as u64);
            &bytes[excess_bytes..]
        } else {
            bytes
        };
        let mut rest = bytes;
        while !rest.is_empty() {
            if self.chunks.back().is_none_or(|chunk| chunk.len() == CHUNK) {
                self.chunks.push_back(Vec::with_capacity(CHUNK));
            }
            let Some(chunk) = self.chunks.back_mut() else {
                unreachable!("a chunk was just pushed");
            };
            let (head, tail) = rest.split_at(rest.len().min(CHUNK - chunk.len()));
            chunk.extend_from_slice(head);
            rest = tail;
        }
        self.end = end;
        self.trim(floor);
    }

    /// The offset of the first byte.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The offset after the last byte.
    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn len(&self) -> usize {
        (self.end - self.start) as usize
    }

    /// Returns the bytes allocated beyond the capacity: data kept for lagging readers, and the unused parts of chunks.
    pub fn excess_bytes(&self) -> usize {
        let index = self.chunks.capacity() * size_of::<Vec<u8>>();
        (self.chunks.len() * CHUNK + index).saturating_sub(self.capacity)
    }

    pub fn is_empty(&self) -> bool {
        self.end == self.start
    }

    /// Appends up to `max` bytes from `offset` to `into`. Returns `false` if `offset` is outside the backlog.
    pub fn read(&self, offset: u64, max: usize, into: &mut Vec<u8>) -> bool {
        if offset < self.start || offset > self.end {
            return false;
        }
        let mut at = (offset - self.base) as usize;
        let mut left = max.min((self.end - offset) as usize);
        while left > 0 {
            let chunk = &self.chunks[at / CHUNK][at % CHUNK..];
            let taken = &chunk[..left.min(chunk.len())];
            into.extend_from_slice(taken);
            at += taken.len();
            left -= taken.len();
        }
        true
    }

    /// Sets the capacity and trims, but never at or after `floor`.
    pub fn resize(&mut self, capacity: usize, floor: u64) {
        self.capacity = capacity.max(1);
        self.trim(floor);
    }

    /// Empties the backlog and continues at `offset`.
    pub fn restart(&mut self, offset: u64) {
        *self = Backlog::new(self.capacity, offset);
    }

    fn trim(&mut self, floor: u64) {
        let wanted = self.end.saturating_sub(self.capacity as u64).min(floor);
        self.start = self.start.max(wanted);
        while self.base + CHUNK as u64 <= self.start && self.chunks.pop_front().is_some() {
            self.base += CHUNK as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use almandine_storage::Rng;

    use super::*;

    /// Reference model: all appended bytes and the range that must still be readable.
    struct Model {
        backlog: Backlog,
        all: Vec<u8>,
        capacity: usize,
        start: usize,
        floor: u64,
    }

    impl Model {
        fn trim(&mut self) {
            let floor = usize::try_from(self.floor).unwrap_or(usize::MAX);
            let wanted = self.all.len().saturating_sub(self.capacity).min(floor);
            self.start = self.start.max(wanted);
        }

        fn check(&self, rng: &mut Rng, seed: u64) {
            let Model { backlog, all, .. } = self;
            assert_eq!(backlog.end(), all.len() as u64, "seed {seed}");
            assert_eq!(backlog.start(), self.start as u64, "seed {seed}");
            let offset = rng.below(all.len() + 2);
            let max = rng.below(2 * CHUNK);
            let mut read = b"x".to_vec();
            let in_range = offset >= self.start && offset <= all.len();
            assert_eq!(
                backlog.read(offset as u64, max, &mut read),
                in_range,
                "seed {seed}"
            );
            let expected = match in_range {
                true => &all[offset..(offset + max).min(all.len())],
                false => &[],
            };
            assert!(read[1..] == *expected, "seed {seed}");
        }
    }

    fn run_model(seed: u64, max_size: usize, max_capacity: usize) {
        let mut rng = Rng::new(seed);
        let capacity = 1 + rng.below(max_capacity);
        let mut model = Model {
            backlog: Backlog::new(capacity, 7),
            all: vec![0; 7],
            capacity,
            start: 7,
            floor: NO_FLOOR,
        };
        for _ in 0..100 {
            let bytes: Vec<u8> = (0..rng.below(max_size)).map(|_| rng.bits() as u8).collect();
            if rng.below(5) == 0 {
                let kept = model.all.len() - rng.below(model.all.len() - model.start + 1);
                model.floor = if rng.below(2) == 0 {
                    kept as u64
                } else {
                    NO_FLOOR
                };
            }
            model.backlog.append(&bytes, model.floor);
            model.all.extend(&bytes);
            model.trim();
            if rng.below(10) == 0 {
                model.capacity = 1 + rng.below(max_capacity);
                model.backlog.resize(model.capacity, model.floor);
                model.trim();
            }
            model.check(&mut rng, seed);
        }
    }

    #[test]
    fn matches_reference_model() {
        for seed in 0..200 {
            run_model(seed, 40, 50);
        }
        for seed in 0..10 {
            run_model(seed, 50_000, 300_000);
        }
    }

    #[test]
    fn frees_unneeded_chunks() {
        let mut backlog = Backlog::new(2 * CHUNK, 0);
        for _ in 0..100 {
            backlog.append(&vec![1; CHUNK / 3], NO_FLOOR);
            assert!(backlog.chunks.len() <= 3);
        }
        backlog.append(&vec![1; 10 * CHUNK], 0);
        assert!(backlog.chunks.len() > 10, "a reader needs them");
        backlog.append(b"1", NO_FLOOR);
        assert!(backlog.chunks.len() <= 3);
    }

    #[test]
    fn excess_bytes_covers_all_memory_beyond_the_capacity() {
        let mut backlog = Backlog::new(10 << 10, 0);
        for _ in 0..10_000 {
            backlog.append(&[1; 137], 0);
            let allocated: usize = backlog.chunks.iter().map(Vec::capacity).sum();
            assert!(allocated <= (10 << 10) + backlog.excess_bytes());
        }
    }

    #[test]
    fn restart_discards_data() {
        let mut backlog = Backlog::new(10, 0);
        backlog.append(b"abc", NO_FLOOR);
        backlog.restart(100);
        assert_eq!((backlog.start(), backlog.end()), (100, 100));
        assert!(!backlog.read(2, 1, &mut Vec::new()));
        assert!(backlog.read(100, 1, &mut Vec::new()));
    }
}
