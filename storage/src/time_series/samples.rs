//! The chunks of a series.
//!
//! Retention frees entire chunks, and the older samples that remain can become visible again. The boundaries of the chunks
//! therefore depend only on the writes, and files preserve them.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::Sample;
use super::chunk::{Capacity, Chunk, Tail};

#[derive(Debug, Clone, Default)]
pub(super) struct Samples {
    /// Shared with frozen copies.
    pub(super) chunks: VecDeque<Arc<Chunk>>,
    pub(super) count: usize,
    /// The state of the last chunk before its last sample, if known. It makes replacing that sample cheap.
    before_last: Option<Tail>,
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
            self.before_last = Some(tail);
            self.count += 1;
        }
        fits
    }

    pub(super) fn start_chunk(&mut self, sample: Sample) {
        if let Some(closed) = self.chunks.back_mut().and_then(Arc::get_mut) {
            closed.words.shrink_to_fit();
        }
        self.chunks.push_back(Arc::new(Chunk::new(sample)));
        self.before_last = None;
        self.count += 1;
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
        self.chunks
            .range(self.overlapping(from, to))
            .flat_map(|chunk| chunk.samples())
            .skip_while(move |sample| sample.time < from)
            .take_while(move |sample| sample.time <= to)
    }

    pub(super) fn descending(&self, from: u64, to: u64) -> impl Iterator<Item = Sample> + Clone {
        self.chunks
            .range(self.overlapping(from, to))
            .rev()
            .flat_map(move |chunk| {
                let samples = chunk.samples().skip_while(|sample| sample.time < from);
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
        if let Some((tail, chunk)) = self.before_last.zip(self.chunks.back_mut())
            && chunk.last_time() == sample.time
            && Arc::make_mut(chunk).write_after(tail, sample, capacity)
        {
            return 1;
        }
        let index = self
            .chunks
            .partition_point(|chunk| chunk.first_time() <= sample.time)
            .saturating_sub(1);
        let mut samples = Vec::from_iter(self.chunks[index].samples());
        match samples.binary_search_by_key(&sample.time, |known| known.time) {
            Ok(at) => samples[at] = sample,
            Err(at) => samples.insert(at, sample),
        }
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
