//! Reclaims the space of dead records: reads the emptiest blocks, and appends their live records again.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{Block, Cold, Counters, PartRecord, Reads, Tier, UNWRITTEN_MAX, record};
use crate::{Databases, Db};

/// Cleaning starts at this share of dead bytes, in percent of the live ones.
const GARBAGE_PERCENT: u64 = 50;
/// From this share on, spilling waits for the cleaner.
const GARBAGE_PERCENT_MAX: u64 = 75;
/// A block with a larger share of live bytes is left alone. A new block has more.
const LIVE_PERCENT_MAX: usize = 84;
/// Blocks that are compared to choose one.
const SAMPLE: usize = 128;
/// Blocks that are read at once.
const IN_FLIGHT_MAX: usize = 4;

/// The blocks that are being read.
#[derive(Debug, Default)]
pub(crate) struct Cleaner(Vec<(Cold, Reads)>);

impl Cleaner {
    pub(super) fn is_behind(&self, tier: &Tier) -> bool {
        !self.0.is_empty() && tier.has_garbage(GARBAGE_PERCENT_MAX)
    }

    fn choose(&self, tier: &Tier) -> Option<Arc<Block>> {
        let is_crowded = tier.counters.allocated.get() > tier.size.load(Relaxed) / 16 * 13;
        if self.0.len() == IN_FLIGHT_MAX || !(is_crowded || tier.has_garbage(GARBAGE_PERCENT)) {
            return None;
        }
        let share = |block: &Arc<Block>| block.live.load(Relaxed) * 100 / block.size();
        let blocks = tier
            .file
            .next_blocks(SAMPLE)
            .into_iter()
            .filter_map(|it| it.upgrade());
        blocks
            .filter(|block| {
                (1..block.left_behind.load(Relaxed)).contains(&block.live.load(Relaxed))
            })
            .filter(|block| !self.0.iter().any(|(it, _)| Arc::ptr_eq(&it.block, block)))
            .min_by_key(share)
            .filter(|block| share(block) < LIVE_PERCENT_MAX)
    }
}

impl Databases {
    /// Empties at most one block that has been read, and starts reading others.
    pub fn clean(&mut self, tier: &Arc<Tier>) {
        let reading = &mut self.cleaner.0;
        let Counters {
            unwritten, writes, ..
        } = &tier.counters;
        let has_room = unwritten.get() < 2 * UNWRITTEN_MAX || !writes.are_pending();
        if has_room && let Some(at) = reading.iter().position(|(_, reads)| reads.are_done()) {
            let (entire, reads) = reading.swap_remove(at);
            let mut dbs = Vec::from_iter(self.iter_mut().filter(|db| !db.is_empty()));
            let bytes = reads.bytes(&entire).and_then(Result::ok);
            move_records(&entire.block, bytes.unwrap_or_default(), &mut dbs);
            PartRecord::move_all(&entire.block, bytes.unwrap_or_default());
            entire
                .block
                .left_behind
                .store(entire.block.live.load(Relaxed), Relaxed);
        }
        while let Some(block) = self.cleaner.choose(tier) {
            let (entire, mut reads) = (Cold::entire(block), Reads::default());
            reads.request([&entire]);
            self.cleaner.0.push((entire, reads));
        }
    }

    pub fn is_cleaning(&self) -> bool {
        !self.cleaner.0.is_empty()
    }
}

/// Records do not name their database, because SWAPDB would outdate that.
fn move_records(block: &Arc<Block>, bytes: &[u8], dbs: &mut [&mut Db]) {
    let mut offset = 0;
    while let Some((record, key)) = record::first(&bytes[offset..]) {
        let mut named = dbs.iter_mut().filter_map(|db| db.tables.cold_mut(key));
        match named.find(|it| Arc::ptr_eq(&it.block, block) && it.range().start == offset) {
            Some(cold) if cold.matches(record) => {
                *cold = block.tier.append(record, cold.kind, cold.contents);
                let id = record::split_dictionary(record).map(|(id, _)| id);
                if let Some(dictionary) = id.and_then(|id| block.dictionary(id)) {
                    cold.block.keep_dictionary(&dictionary);
                }
            }
            Some(cold) => block.tier.record_damage(cold),
            None => {}
        }
        offset += record.len();
    }
}
