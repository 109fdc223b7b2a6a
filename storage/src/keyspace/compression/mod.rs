//! Compresses values in memory, with zstd and a dictionary that is trained on the dataset.
//!
//! ```text
//!   sweep ──▶ samples ──▶ Training, on another thread ──▶ dictionary ──▶ sweep ──▶ compressed entries
//! ```
//!
//! A compressed entry holds its frame and a reference to its dictionary, so any thread can expand it without waiting.
//! A read uses a temporary copy, and a write makes the entry plain again; see `db/compressed.rs`. Nothing that leaves
//! the process is compressed in this way.

mod compressor;
mod dictionary;
mod estimate;
mod sweep;
mod training;
mod value;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use self::compressor::{Compressor, Effort};
pub(crate) use self::dictionary::Dictionary;
pub use self::estimate::Estimate;
use self::sweep::{Position, Search};
pub use self::training::{Trained, Training};
pub use self::value::Compressed;
pub(crate) use self::value::{Form, Header};
use crate::{Databases, Db};

/// The values of `value-compression`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compression {
    #[default]
    Off,
    On,
    /// For tests: compresses values whether or not that saves memory, and replaces the dictionary often.
    Always,
}

/// The values that a sweep compresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    Idle,
    All,
}

/// The outcome of one step of a sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Swept {
    /// It has freed memory.
    Saved,
    Searching,
    /// The caller must run [`Databases::take_training`], or wait for its result.
    AwaitsTraining,
    /// It has passed the last key, or has nothing to look for.
    Finished,
}

/// The compressed values in memory. `plain_bytes` and `stored_bytes` are their sizes before and after.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompressionStats {
    pub values: usize,
    pub plain_bytes: usize,
    pub stored_bytes: usize,
    pub dictionaries: usize,
    pub dictionary_bytes: usize,
}

/// The compression of one dataset.
#[derive(Debug, Default)]
pub(crate) struct State {
    compressor: Compressor,
    /// The sweep for idle values.
    position: Position,
    /// The searches for memory: in all databases under `None`, and else in one that has a limit.
    searches: BTreeMap<Option<usize>, Search>,
}

impl State {
    /// Continues with the dictionary of a dataset that replaces this one's.
    pub(crate) fn replace_with(&mut self, other: State) {
        self.compressor.replace_with(other.compressor);
        self.restart_sweeps();
    }

    fn restart_sweeps(&mut self) {
        self.position = Position::default();
        self.searches.clear();
    }
}

impl Databases {
    /// Values that are compressed when this turns compression off stay so until they are written or hot.
    pub fn set_compression(&mut self, setting: Compression) {
        if self.compression.compressor.setting() != setting {
            self.compression.compressor.set(setting);
            self.compression.restart_sweeps();
        }
    }

    #[inline]
    pub fn compresses(&self) -> bool {
        self.compression.compressor.setting() != Compression::Off
    }

    /// Takes one short step of the sweep for idle values.
    pub fn compress_idle(&mut self) -> Swept {
        let (state, dbs) = self.compression_and_dbs();
        state.position.sweep_idle(&mut state.compressor, dbs)
    }

    /// Takes one short step to free memory, in `db` or in all databases. `Finished` means that nearly nothing is left
    /// to compress. Later calls still try a few keys, so that new values are found.
    pub fn compress_for_room(&mut self, db: Option<usize>) -> Swept {
        let (state, dbs) = self.compression_and_dbs();
        let dbs = match db {
            Some(db) => &mut dbs[db..=db],
            None => dbs,
        };
        let search = state.searches.entry(db).or_default();
        search.step(&mut state.compressor, dbs)
    }

    /// Makes the next search thorough again, except in a database near its limit. Call it while memory is plentiful.
    pub fn forget_compression_searches(&mut self) {
        let (state, dbs) = self.compression_and_dbs();
        let is_short = |db: usize| dbs[db].is_near_limit();
        state.searches.retain(|db, _| db.is_some_and(is_short));
    }

    /// Notes that memory has grown. After enough new data, a dictionary is tried again even if the last one has failed.
    pub fn record_growth(&mut self, bytes: usize) {
        self.compression.compressor.trainer.record_growth(bytes);
        // The new values may all be in one database or slot, far from the cursor of a search that has given up.
        self.compression
            .searches
            .values_mut()
            .for_each(Search::resume);
    }

    /// Compresses a key that has just been loaded. It blocks for a training if one is due.
    #[inline]
    pub fn compress_loaded(&mut self, db: usize, key: &[u8]) {
        if self.compresses() {
            self.compress_key(db, key);
            self.train_here();
        }
    }

    /// Compresses one value, however hot it is.
    pub fn compress_key(&mut self, db: usize, key: &[u8]) {
        let (state, db) = self.compression_and_db(db);
        let compressor = &mut state.compressor;
        compressor.start_training_if_due(db.mode.now_ms());
        db.replace_entry(key, &mut |entry, access| {
            let size = entry.block_memory() + entry.heap_memory(1);
            compressor.trainer.record_growth(size);
            compressor.shrink(entry, Reach::All, access, &mut Effort::default())
        });
    }

    /// Like [`Databases::compress_for_room`] in all databases, but blocks for a training if one is due.
    pub fn compress_while_loading(&mut self) -> Swept {
        let swept = self.compress_for_room(None);
        self.train_here();
        swept
    }

    /// Implements [`Compression::Always`] for all keys.
    pub fn compress_everything(&mut self) {
        let (state, dbs) = self.compression_and_dbs();
        let mut position = Position::default();
        while position.sweep_idle(&mut state.compressor, dbs) != Swept::Finished {}
    }

    fn train_here(&mut self) {
        if let Some(training) = self.take_training() {
            self.finish_training(training.run());
        }
    }

    /// Returns a training whose samples are complete. Its result belongs to [`Databases::finish_training`].
    pub fn take_training(&mut self) -> Option<Training> {
        self.compression.compressor.take_training()
    }

    /// Returns whether there is a new dictionary.
    pub fn finish_training(&mut self, trained: Trained) -> bool {
        let (state, dbs) = self.compression_and_dbs();
        let is_new = state
            .compressor
            .finish_training(trained, dbs[0].mode.now_ms());
        if is_new {
            // The sweeps have passed values that they have only sampled.
            state.restart_sweeps();
        }
        is_new
    }

    /// Returns the bytes of the samples that no training has taken yet.
    pub fn sample_memory(&self) -> usize {
        self.compression.compressor.trainer.memory()
    }

    /// Gives up on a training that could not run. Another follows after a pause.
    pub fn abandon_training(&mut self) {
        let (state, dbs) = self.compression_and_dbs();
        state.compressor.trainer.abandon(dbs[0].mode.now_ms());
    }

    /// Drops the dictionary and the samples, which contain users' data, if no key is left.
    pub fn forget_dictionary_if_empty(&mut self) {
        if self.iter().all(Db::is_empty) {
            self.compression.compressor.forget();
            self.compression.restart_sweeps();
            self.release_expansions();
        }
    }

    pub fn compression_stats(&self) -> CompressionStats {
        let counters = self.compression.compressor.counters();
        CompressionStats {
            values: counters.values.load(Relaxed),
            plain_bytes: counters.plain_bytes.load(Relaxed),
            stored_bytes: counters.stored_bytes.load(Relaxed),
            dictionaries: counters.dictionaries.load(Relaxed),
            dictionary_bytes: counters.dictionary_bytes.load(Relaxed),
        }
    }
}

impl CompressionStats {
    /// Returns the bytes that the values would take in addition if they were plain.
    pub fn saved_bytes(&self) -> usize {
        let overhead = self.values * size_of::<Header>() + self.dictionary_bytes;
        self.plain_bytes
            .saturating_sub(self.stored_bytes + overhead)
    }
}

#[cfg(test)]
mod tests;
