//! The chunks of a series.
//!
//! Retention frees entire chunks, and the older samples that remain can become visible again. The boundaries of the chunks
//! therefore depend only on the writes, and files preserve them.

use std::collections::{VecDeque, vec_deque};
use std::ops::Range;
use std::sync::Arc;

use super::Sample;
use super::chunk::{Capacity, Chunk, Reader, Tail};

#[derive(Debug, Clone, Default)]
pub(super) struct Samples {
    /// Shared with frozen copies.
    pub(super) chunks: VecDeque<Arc<Chunk>>,
    pub(super) count: usize,
    /// The state of the last chunk before its last sample, if known. It makes replacing that sample cheap.
    pub(super) before_last: Option<Box<Tail>>,
}

const BATCH: usize = 32;
/// A late sample splits a chunk of more samples, so that the next ones near it decode little. Regular samples compress
/// to two bits, and a chunk holds up to 16,000 of them.
const REWRITTEN_SAMPLES_MAX: u32 = 1024;

/// Decodes a range in batches, during which the decoder's state stays in registers.
#[derive(Clone)]
struct Ascending<'a> {
    chunks: vec_deque::Iter<'a, Arc<Chunk>>,
    /// `None` after the end of the range.
    reader: Option<Reader<'a>>,
    to: u64,
    batch: [Sample; BATCH],
    unread: Range<usize>,
}

impl Ascending<'_> {
    /// Decodes the next batch, which may be empty. Returns `None` at the end.
    fn refill(&mut self) -> Option<()> {
        let mut reader = self.reader.take()?;
        self.unread = 0..BATCH;
        for (index, item) in self.batch.iter_mut().enumerate() {
            let Some(sample) = reader.next().filter(|sample| sample.time <= self.to) else {
                self.unread.end = index;
                self.reader = self.chunks.next().map(|chunk| chunk.samples());
                return Some(());
            };
            *item = sample;
        }
        self.reader = Some(reader);
        Some(())
    }
}

impl Iterator for Ascending<'_> {
    type Item = Sample;

    #[inline(always)]
    fn next(&mut self) -> Option<Sample> {
        while self.unread.start == self.unread.end {
            self.refill()?;
        }
        self.unread.start += 1;
        Some(self.batch[self.unread.start - 1])
    }
}

/// Encodes samples as one chunk, or in halves, which leaves room for further late samples.
fn encode(samples: &[Sample], capacity: Capacity, out: &mut Vec<Chunk>) {
    let Some((first, rest)) = samples.split_first() else {
        return;
    };
    let mut chunk = Chunk::new(*first);
    if rest.iter().all(|sample| chunk.push(*sample, capacity)) {
        chunk.words.shrink_to_fit();
        out.push(chunk);
    } else {
        let (earlier, later) = samples.split_at(samples.len() / 2);
        encode(earlier, capacity, out);
        encode(later, capacity, out);
    }
}

impl Samples {
    pub(super) fn last(&self) -> Option<Sample> {
        self.chunks.back().map(|chunk| chunk.tail.sample)
    }

    /// Appends a later sample to the last chunk. Returns whether it fits.
    pub(super) fn extend_chunk(&mut self, sample: Sample, capacity: Capacity) -> bool {
        let Some(chunk) = self.chunks.back_mut() else {
            return false;
        };
        let tail = chunk.tail;
        let fits = Arc::make_mut(chunk).push(sample, capacity);
        if fits {
            **self.before_last.get_or_insert_with(|| Box::new(tail)) = tail;
            self.count += 1;
        }
        fits
    }

    pub(super) fn start_chunk(&mut self, sample: Sample) {
        self.push_chunk(Chunk::new(sample));
    }

    /// Appends a chunk of later samples.
    pub(super) fn push_chunk(&mut self, chunk: Chunk) {
        if let Some(closed) = self.chunks.back_mut().and_then(Arc::get_mut) {
            closed.words.shrink_to_fit();
        }
        if self.chunks.is_empty() {
            // Many series never get a second chunk.
            self.chunks.reserve_exact(1);
        }
        self.before_last = None;
        self.count += chunk.sample_count();
        self.chunks.push_back(Arc::new(chunk));
    }

    /// Copies the chunks that a clone shares.
    pub(super) fn unshare(&mut self) {
        for chunk in &mut self.chunks {
            Arc::make_mut(chunk);
        }
    }

    pub(super) fn drop_chunks_before(&mut self, time: u64) {
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.last_time() < time) {
            self.count -= chunk.sample_count();
        }
    }

    /// Returns the indexes of the chunks that overlap an inclusive range.
    fn overlapping(&self, from: u64, to: u64) -> Range<usize> {
        let start = self
            .chunks
            .partition_point(|chunk| chunk.last_time() < from);
        start
            ..self
                .chunks
                .partition_point(|chunk| chunk.first_time() <= to)
                .max(start)
    }

    /// Returns the most samples that reading a range decodes.
    pub(super) fn cost(&self, from: u64, to: u64) -> usize {
        self.chunks
            .range(self.overlapping(from, to))
            .map(|chunk| chunk.sample_count())
            .sum()
    }

    pub(super) fn ascending(&self, from: u64, to: u64) -> impl Iterator<Item = Sample> + Clone {
        let mut chunks = self.chunks.range(self.overlapping(from, to));
        let reader = chunks.next().map(|chunk| chunk.samples().starting_at(from));
        Ascending {
            chunks,
            reader,
            to,
            batch: [Sample::default(); BATCH],
            unread: 0..0,
        }
    }

    pub(super) fn descending(&self, from: u64, to: u64) -> impl Iterator<Item = Sample> + Clone {
        self.chunks
            .range(self.overlapping(from, to))
            .rev()
            .flat_map(move |chunk| {
                let samples = chunk.samples().starting_at(from);
                Vec::from_iter(samples.take_while(|sample| sample.time <= to))
                    .into_iter()
                    .rev()
            })
    }

    pub(super) fn get(&self, time: u64) -> Option<Sample> {
        self.last()
            .filter(|last| last.time == time)
            .or_else(|| self.ascending(time, time).next())
    }

    /// Inserts or replaces a sample that is not later than the last. Returns the number of samples that it has encoded.
    pub(super) fn set(&mut self, sample: Sample, capacity: Capacity) -> usize {
        if let Some((tail, chunk)) = self
            .before_last
            .as_deref()
            .copied()
            .zip(self.chunks.back_mut())
            && chunk.last_time() == sample.time
            && Arc::make_mut(chunk).write_after(tail, sample, capacity)
        {
            return 1;
        }
        let index = self.index_of(sample.time);
        let capacity = Capacity {
            samples: capacity.samples.min(REWRITTEN_SAMPLES_MAX),
            ..capacity
        };
        let Some(chunk) = self.chunks[index].spliced(sample, capacity) else {
            return self.merge_into(index, &[sample], capacity);
        };
        if index + 1 == self.chunks.len() {
            self.before_last = None;
        }
        let count = chunk.sample_count();
        self.count += count - self.chunks[index].sample_count();
        self.chunks[index] = Arc::new(chunk);
        count
    }

    /// Returns the index of the chunk that a late sample belongs to.
    fn index_of(&self, time: u64) -> usize {
        self.chunks
            .partition_point(|chunk| chunk.first_time() <= time)
            .saturating_sub(1)
    }

    /// Like [`Samples::set`] for each sample in turn, but rewrites a chunk only once.
    pub(super) fn merge(&mut self, mut late: Vec<Sample>) {
        late.sort_by_key(|sample| sample.time);
        let mut rest = &late[..];
        while let Some(first) = rest.first() {
            let index = self.index_of(first.time);
            let end = self
                .chunks
                .get(index + 1)
                .map_or(u64::MAX, |next| next.first_time());
            let (own, later) = rest.split_at(rest.partition_point(|sample| sample.time < end));
            self.merge_into(index, own, Capacity::MAX);
            rest = later;
        }
    }

    /// Returns the number of samples that it has encoded.
    fn merge_into(&mut self, index: usize, late: &[Sample], capacity: Capacity) -> usize {
        let mut samples = Vec::from_iter(self.chunks[index].samples());
        samples.extend(late);
        samples.sort_by_key(|sample| sample.time);
        samples.dedup_by(|new, kept| {
            let replaces = new.time == kept.time;
            if replaces {
                *kept = *new;
            }
            replaces
        });
        self.replace(index..index + 1, &samples, capacity);
        samples.len()
    }

    /// Removes an inclusive range, and returns the number of its samples.
    pub(super) fn remove(&mut self, from: u64, to: u64, capacity: Capacity) -> usize {
        if self.ascending(from, to).next().is_none() {
            return 0;
        }
        let indexes = self.overlapping(from, to);
        let earlier = self.chunks[indexes.start]
            .samples()
            .take_while(|sample| sample.time < from);
        let later = self.chunks[indexes.end - 1]
            .samples()
            .skip_while(|sample| sample.time <= to);
        let kept = Vec::from_iter(earlier.chain(later));
        let before = self.count;
        self.replace(indexes, &kept, capacity);
        before - self.count
    }

    fn replace(&mut self, indexes: Range<usize>, samples: &[Sample], capacity: Capacity) {
        if indexes.end == self.chunks.len() {
            self.before_last = None;
        }
        self.count -= self
            .chunks
            .range(indexes.clone())
            .map(|chunk| chunk.sample_count())
            .sum::<usize>();
        self.count += samples.len();
        let mut chunks = Vec::new();
        encode(samples, capacity, &mut chunks);
        self.chunks
            .drain((indexes.start + chunks.len()).min(indexes.end)..indexes.end);
        for (index, chunk) in (indexes.start..).zip(chunks) {
            if index < indexes.end {
                self.chunks[index] = Arc::new(chunk);
            } else {
                self.chunks.insert(index, Arc::new(chunk));
            }
        }
    }
}
