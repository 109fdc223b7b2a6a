//! The records of the parts of long lists and streams, and their reads.

use std::fmt;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::cold::Contents;
use super::{Block, Cold, Reads, Tier, Unreadable, lock, record};
use crate::Kind;

/// With more memory in reads, no part is read ahead.
const AHEAD_MEMORY_MAX: u64 = 8 << 20;
/// How long a hung disk may block the thread for a command that can fail.
const BLOCKING_MAX: Duration = Duration::from_secs(5);

/// The record of a part. It names no key, so it survives a rename, and a frozen copy can share it.
#[derive(Debug, Clone)]
pub(crate) struct PartRecord(Arc<Mutex<Cold>>);

impl PartRecord {
    pub(crate) const MEMORY: usize = 3 * size_of::<usize>() + size_of::<Mutex<Cold>>();

    pub(crate) fn write(
        tier: &Arc<Tier>,
        kind: Kind,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) -> PartRecord {
        let cold = tier.append(&record::encode_part(write_body), kind, Contents::Part);
        tier.counters.spills.add(1);
        let part = PartRecord(Arc::new(Mutex::new(cold)));
        part.register();
        part
    }

    fn register(&self) {
        lock(&self.location().block.parts).push(Arc::downgrade(&self.0));
    }

    /// Appends the live parts of a block again. `bytes` are its contents, or empty if they are unreadable.
    pub(super) fn move_all(block: &Arc<Block>, bytes: &[u8]) {
        let parts = std::mem::take(&mut *lock(&block.parts));
        for part in parts
            .iter()
            .filter_map(|part| part.upgrade())
            .map(PartRecord)
        {
            let mut cold = lock(&part.0);
            match bytes.get(cold.range()) {
                Some(record) if cold.matches(record) => {
                    *cold = block.tier.append(record, cold.kind, Contents::Part)
                }
                Some(_) => block.tier.record_damage(&cold),
                None => {}
            }
            drop(cold);
            part.register();
        }
    }

    /// Returns where the record is now. That stays readable if the cleaner moves the record.
    pub(crate) fn location(&self) -> Cold {
        lock(&self.0).clone()
    }

    pub(crate) fn size(&self) -> usize {
        lock(&self.0).size()
    }

    /// Whether the last read has failed.
    pub(crate) fn is_damaged(&self) -> bool {
        let cold = lock(&self.0);
        cold.tier().counters.damaged.get() > 0
            && lock(&cold.tier().damaged).contains_key(&cold.id())
    }

    /// Starts a read that no request waits for yet, if there is memory for it.
    pub(crate) fn read_ahead(&self, reads: &mut Reads) {
        let location = self.location();
        if location.tier().counters.staged.get() < AHEAD_MEMORY_MAX {
            reads.request([&location]);
        }
    }

    /// Returns the body of the record, whose read from `location` has finished.
    pub(crate) fn body<'r>(
        &self,
        location: &Cold,
        reads: &'r Reads,
    ) -> Result<&'r [u8], Unreadable> {
        let bytes = reads.bytes(location).expect("the read has finished");
        let bytes = bytes.inspect_err(|_| lock(&self.0).share_damage_of(location))?;
        Ok(&bytes[record::PART_HEADER..])
    }
}

/// Why the parts that a command needs are not in memory. The command must not have changed anything yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PartError {
    /// The request runs again when its reads are done, or can start.
    #[error("the value has not been read")]
    Declined,
    #[error("the values of this request are larger than 'maxmemory'.")]
    TooLarge,
    #[error("{0}")]
    Unreadable(Unreadable),
}

impl From<Unreadable> for PartError {
    fn from(error: Unreadable) -> PartError {
        PartError::Unreadable(error)
    }
}

/// How a command waits for the disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Waiting {
    /// It may decline to run, so that only its client waits.
    #[default]
    Declines,
    /// It blocks the thread.
    Blocks,
    /// It blocks the thread, and is neither refused for its size nor timed out. A replay must succeed.
    BlocksForAnySize,
}

/// What one command has asked of the tier.
#[derive(Debug, Clone, Default)]
pub struct PartReads {
    pub reads: Reads,
    pub waiting: Waiting,
    /// The bytes that the command has loaded.
    loaded: u64,
    is_declined: bool,
}

impl PartReads {
    pub fn new(waiting: Waiting) -> PartReads {
        PartReads {
            waiting,
            ..PartReads::default()
        }
    }

    /// Whether the command has needed anything from the tier.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.is_declined || self.loaded > 0 || !self.reads.is_empty()
    }

    /// Notes that the command must run again after a read.
    pub fn decline(&mut self) -> PartError {
        self.is_declined = true;
        PartError::Declined
    }

    pub fn is_declined(&self) -> bool {
        self.is_declined
    }

    /// Prepares for the next command. If this one has declined, its retry gets the reads, and does not decline again.
    pub fn finish(&mut self) {
        let PartReads {
            reads, is_declined, ..
        } = std::mem::take(self);
        if is_declined && !reads.is_empty() {
            self.reads = reads;
            self.waiting = Waiting::Blocks;
        }
    }

    /// Counts a record that will stay in memory until the command ends.
    pub(crate) fn charge(&mut self, location: &Cold) -> Result<(), PartError> {
        self.loaded += location.size() as u64;
        if self.loaded > location.tier().load_max.load(Relaxed)
            && self.waiting != Waiting::BlocksForAnySize
        {
            return Err(PartError::TooLarge);
        }
        Ok(())
    }

    /// Reads the records together.
    pub(crate) fn fetch<'a>(
        &mut self,
        wanted: impl Iterator<Item = &'a Cold> + Clone,
    ) -> Result<(), PartError> {
        let Some(missing) = wanted.clone().find(|cold| !self.reads.has(cold)) else {
            return Ok(());
        };
        if self.waiting == Waiting::Declines && missing.tier().has_too_many_reads() {
            self.reads = Reads::default();
            return Err(self.decline());
        }
        self.reads.request(wanted);
        if !self.reads.are_done() {
            if self.waiting == Waiting::Declines {
                return Err(self.decline());
            }
            missing.tier().counters.blocking_reads.add(1);
            let timeout = if self.waiting == Waiting::Blocks {
                BLOCKING_MAX
            } else {
                Duration::MAX
            };
            if !self.reads.wait(timeout) {
                return Err(Unreadable::new("the disk does not respond").into());
            }
        }
        Ok(())
    }
}

/// What a decoder does with a list or stream that may not fit into memory.
#[derive(Clone, Default)]
pub enum Overflow {
    #[default]
    Keep,
    /// Drops most of the contents, because the caller only validates its input.
    Discard,
    /// Spills for as long as the function returns a tier. The function may block while the disk is behind.
    Spill(Arc<dyn Fn() -> io::Result<Option<Arc<Tier>>> + Send + Sync>),
}

impl fmt::Debug for Overflow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Overflow::Keep => "Keep",
            Overflow::Discard => "Discard",
            Overflow::Spill(_) => "Spill",
        })
    }
}
