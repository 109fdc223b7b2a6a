//! Compresses single entries with the present dictionary, and takes samples for the next.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::dictionary::{Counters, Dictionary, Encoder};
use super::training::{Trained, Trainer, Training};
use super::value::{Compressed, Form, Header, VALUE_MIN, is_worthwhile};
use super::{Compression, Reach};
use crate::Access;
use crate::keyspace::entry::Entry;

/// The values of a dictionary are compressed again once it has this many successors, so that it can be dropped.
const SUCCESSORS_MAX: u64 = 16;
/// Blocks of the tier can keep dictionaries for longer. With this many, no further one is trained.
const DICTIONARIES_MAX: usize = 64;
/// [`Compression::Always`] makes a dictionary from one in this many values.
const VALUES_PER_TEST_DICTIONARY: usize = 50;

#[derive(Debug, Default)]
pub(super) struct Compressor {
    setting: Compression,
    encoder: Option<Encoder>,
    pub(super) trainer: Trainer,
    counters: Arc<Counters>,
    test_values: usize,
    plain: Vec<u8>,
    frame: Vec<u8>,
}

/// What one step of a sweep has done so far.
#[derive(Debug, Default)]
pub(super) struct Effort {
    /// Keys and buckets.
    pub(super) visits: usize,
    pub(super) encoded_bytes: usize,
    pub(super) saved_bytes: usize,
}

impl Compressor {
    pub(super) fn setting(&self) -> Compression {
        self.setting
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.counters
    }

    pub(super) fn can_compress(&self) -> bool {
        self.encoder.is_some() || self.setting == Compression::Always
    }

    pub(super) fn set(&mut self, setting: Compression) {
        self.setting = setting;
        self.forget();
    }

    /// Drops all that was derived from the values.
    pub(super) fn forget(&mut self) {
        self.trainer.reset();
        self.encoder = None;
        self.plain = Vec::new();
        self.frame = Vec::new();
    }

    pub(super) fn replace_with(&mut self, mut other: Compressor) {
        other.trainer.succeed(&self.trainer);
        if other.setting != self.setting {
            other.set(self.setting);
        }
        *self = other;
    }

    pub(super) fn start_training_if_due(&mut self, now_ms: i64) {
        let has_room = self.counters.dictionaries.load(Relaxed) < DICTIONARIES_MAX;
        if self.setting == Compression::On && has_room {
            self.trainer.start_if_due(now_ms);
        }
    }

    pub(super) fn take_training(&mut self) -> Option<Training> {
        self.trainer
            .take_training(self.encoder.as_ref(), &self.counters)
    }

    /// Returns whether the dictionary was replaced.
    pub(super) fn finish_training(&mut self, trained: Trained, now_ms: i64) -> bool {
        let Some(encoder) = self.trainer.finish(trained, now_ms) else {
            return false;
        };
        self.encoder = Some(encoder);
        true
    }

    /// Returns a smaller entry with the same key and value. It also takes the value as a sample, if one is wanted.
    pub(super) fn shrink(
        &mut self,
        entry: &Entry,
        reach: Reach,
        access: Access,
        effort: &mut Effort,
    ) -> Option<Entry> {
        if let Some(compressed) = entry.compressed() {
            return self.renew(entry, compressed, effort);
        }
        let value = entry.value()?;
        let (form, size) = Form::of(value, entry.string_encoding())?;
        if self.setting == Compression::Always {
            form.encode(value, &mut self.plain)?;
            self.rotate_test_dictionary();
            return self.compress(entry, form);
        }
        // While a better dictionary is being made, only a lack of memory is a reason to use the present one.
        let is_sampled = self.trainer.is_sampling();
        let is_due = reach == Reach::All || (access.is_idle(entry.access()) && !is_sampled);
        let compresses = is_due && self.encoder.is_some();
        if size < VALUE_MIN || !(compresses || is_sampled) {
            return None;
        }
        effort.encoded_bytes += size;
        form.encode(value, &mut self.plain)?;
        self.trainer.add_sample(&self.plain);
        if !compresses {
            return None;
        }
        let new = self.compress(entry, form)?;
        self.trainer
            .record_result(self.plain.len(), self.frame.len());
        let before = entry.block_memory() + entry.heap_memory(0);
        if !is_worthwhile(before, new.block_memory()) {
            return None;
        }
        effort.saved_bytes += before - new.block_memory();
        Some(new)
    }

    /// Moves a value from an old dictionary to the present one.
    fn renew(&mut self, entry: &Entry, old: Compressed<'_>, effort: &mut Effort) -> Option<Entry> {
        let newest = self.encoder.as_ref()?.dictionary.ordinal;
        if newest < old.dictionary().ordinal + SUCCESSORS_MAX {
            return None;
        }
        self.plain = old.plain();
        effort.encoded_bytes += self.plain.len();
        self.compress(entry, old.form())
    }

    /// Returns a copy of `entry` whose value is the compressed `self.plain`.
    fn compress(&mut self, entry: &Entry, form: Form) -> Option<Entry> {
        let encoder = self.encoder.as_mut()?;
        encoder.compress(&self.plain, &mut self.frame)?;
        if !form.can_decode(&self.plain) {
            return None;
        }
        let header = Header::new(form, &self.plain, &self.frame, encoder.dictionary.clone())?;
        Some(entry.with_frame(header, &self.frame))
    }

    fn rotate_test_dictionary(&mut self) {
        if self.encoder.is_none() || self.test_values.is_multiple_of(VALUES_PER_TEST_DICTIONARY) {
            // zstd uses any bytes as a dictionary, unless they start with its magic number.
            let content = [b"not trained", &self.plain[..]].concat();
            let ordinal = (self.test_values / VALUES_PER_TEST_DICTIONARY) as u64;
            self.encoder = Dictionary::new(content, ordinal, &self.counters).and_then(Encoder::new);
        }
        self.test_values += 1;
    }
}
