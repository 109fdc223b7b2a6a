//! Estimates what compression would save on a dataset, from a sample of its values.

use std::sync::Arc;

use super::training::{SAMPLE_BYTES, SAMPLE_BYTES_MIN, Samples};
use super::value::{Form, Header, VALUE_MIN, is_worthwhile};
use crate::ValueRef;

/// The key and the header of a typical entry, which compression does not shrink.
const ENTRY_BYTES: usize = 32;

/// Takes every value of a dataset once.
#[derive(Debug, Default)]
pub struct Estimate {
    /// The number and the memory of the values that could be compressed.
    values: u64,
    bytes: u64,
    /// Every value at a multiple of two to the power of `thinnings`, with its memory.
    sample: Vec<(usize, Vec<u8>)>,
    sample_bytes: usize,
    thinnings: u32,
}

impl Estimate {
    pub fn add(&mut self, value: ValueRef<'_>) {
        let Some((form, size)) = Form::of(value, None).filter(|(_, size)| *size >= VALUE_MIN)
        else {
            return;
        };
        let is_sampled = self.values.is_multiple_of(1 << self.thinnings);
        self.values += 1;
        self.bytes += size as u64;
        let mut plain = Vec::new();
        if !is_sampled || form.encode(value, &mut plain).is_none() {
            return;
        }
        self.sample_bytes += plain.len();
        self.sample.push((size, plain));
        if self.sample_bytes > 4 * SAMPLE_BYTES {
            self.sample = std::mem::take(&mut self.sample)
                .into_iter()
                .step_by(2)
                .collect();
            self.sample_bytes = self.sample.iter().map(|(_, plain)| plain.len()).sum();
            self.thinnings += 1;
        }
    }

    /// Trains a dictionary, and returns the bytes of memory that it would save.
    pub fn saved_bytes(&self) -> u64 {
        self.saved_share()
            .map_or(0, |share| (self.bytes as f64 * share) as u64)
    }

    fn saved_share(&self) -> Option<f64> {
        // A node would not train a dictionary either.
        if self.sample_bytes < SAMPLE_BYTES_MIN {
            return None;
        }
        let mut samples = Samples::default();
        for (_, plain) in self.sample.iter().step_by(2) {
            samples.add(plain);
        }
        let mut encoder = samples.train(0, &Arc::default())?;
        let (mut total, mut saved, mut frame) = (0, 0, Vec::new());
        for (size, plain) in self.sample.iter().skip(1).step_by(2) {
            encoder.compress(plain, &mut frame)?;
            let stored = frame.len() + size_of::<Header>();
            total += size;
            if is_worthwhile(ENTRY_BYTES + size, ENTRY_BYTES + stored) {
                saved += size - stored;
            }
        }
        Some(saved as f64 / total.max(1) as f64)
    }
}
