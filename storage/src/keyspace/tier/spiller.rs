//! Chooses the values to spill. It sweeps the key tables, and takes the idlest quarter of every few dozen values that
//! can move. Random samples would mostly find keys that are cold already.

use std::cmp::Reverse;
use std::sync::Arc;

use foldhash::HashMap;

use super::cold::Contents;
use super::{Tier, record};
use crate::keyspace::entry::Entry;
use crate::primitives::table::hashing::hash;
use crate::types::node_deque::Ends;
use crate::{Access, Databases, Db, Kind, Rng, Value, ValueRef};

/// A smaller value would free too little memory.
const VALUE_MIN: usize = 128;
/// Larger collections would keep the command thread busy for too long on their way out and back.
const COLLECTION_MAX: usize = 8 << 20;
/// Elements that are measured to estimate the size of a value.
const SIZE_SAMPLES: usize = 4;
const CANDIDATES: usize = 64;
/// The keys and buckets that one search visits, usually and after complete sweeps have found nothing.
const VISITS_MAX: usize = 4096;
const VISITS_WHEN_EXHAUSTED: usize = 32;
/// The cleaner gets a turn after this many bytes were spilled.
const CLEAN_INTERVAL: usize = 128 << 10;
const SCRATCH_MAX: usize = 256 << 10;

/// The outcome of an attempt to spill a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spill {
    Moved,
    /// The search for a value continues with the next attempt.
    Searching,
    /// The disk or the cleaner must catch up first.
    Busy,
    Full,
    /// Nearly nothing in memory can move.
    Exhausted,
}

#[derive(Debug)]
struct Candidate {
    idleness: u64,
    db: usize,
    key: Vec<u8>,
    portion: Portion,
}

/// What can move of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Portion {
    All,
    Parts(Ends),
    /// The ends of a list or stream that is in use. They would soon be read and written again, so they go last.
    BusyEnds,
}

#[derive(Debug, Default)]
pub(crate) struct Spiller {
    /// The position of the sweep in each database.
    cursors: Vec<u64>,
    steps: u64,
    chosen: Vec<Candidate>,
    /// The lowest idleness among the last chosen values.
    horizon: u64,
    /// Visits that have not paid off. Each spilled byte pays for one.
    debt: usize,
    since_cleaning: usize,
    scratch: Vec<u8>,
    oversized: Oversized,
}

/// The values that have turned out too large for a record, although their sampled size is not. The search skips them:
/// measuring every candidate would be slow, and choosing them again would keep it from ending.
#[derive(Debug, Default)]
struct Oversized {
    /// By a hash of the database and the key. A value whose sampled size has changed gets another chance.
    sampled_sizes: HashMap<u64, usize>,
}

impl Oversized {
    fn insert(&mut self, db: usize, entry: &Entry) {
        let id = hash(db as u64, entry.key());
        self.sampled_sizes
            .insert(id, entry.value_size(SIZE_SAMPLES));
    }

    fn contains(&self, db: usize, entry: &Entry) -> bool {
        !self.sampled_sizes.is_empty() && {
            let id = hash(db as u64, entry.key());
            self.sampled_sizes.get(&id) == Some(&entry.value_size(SIZE_SAMPLES))
        }
    }
}

impl Entry {
    fn movable_portion(&self, access: Access, tier: &Tier) -> Option<Portion> {
        let Some(parted) = self
            .value()
            .and_then(ValueRef::parted)
            .filter(|parted| parted.is_long(Ends::Stay))
        else {
            return self.can_move(VALUE_MIN, tier).then_some(Portion::All);
        };
        let ends = if access.is_recent(self.access()) {
            Ends::Stay
        } else {
            Ends::Move
        };
        if parted.can_spill(ends) {
            return Some(Portion::Parts(ends));
        }
        parted.can_spill(Ends::Move).then_some(Portion::BusyEnds)
    }

    /// Whether the value may be spilled as one record if it has at least `min` bytes. Its size is only sampled.
    #[inline]
    fn can_move(&self, min: usize, tier: &Tier) -> bool {
        if let Some(compressed) = self.compressed() {
            // Compression must not keep a value in memory that could move before.
            let size = compressed.frame().len();
            return usize::from(compressed.plain_length()) >= min && self.fits_record(size, tier);
        }
        let Some(value) = self.value() else {
            return false;
        };
        let is_movable = match value {
            _ if value.has_parts() => false,
            // A record would lose the graph of the one and the scan cursors of the other.
            ValueRef::VectorSet(_) | ValueRef::PathHash(_) => false,
            // Rules reach keys that a request does not name, and that nothing has read ahead.
            ValueRef::TimeSeries(series) => !series.is_linked(),
            // Elements must expire without a read.
            ValueRef::Hash(hash) => !hash.tracks_ttls(),
            ValueRef::Set(set) => set.backing_hash().is_none(),
            ValueRef::Zset(zset) => zset.ttls().is_none(),
            _ => true,
        };
        is_movable && {
            let size = self.value_size(SIZE_SAMPLES);
            size >= min && self.fits_record(size, tier)
        }
    }

    /// Returns the bytes of the value in memory, estimated from `samples` elements (0 means all).
    #[inline]
    fn value_size(&self, samples: usize) -> usize {
        self.value().map_or(0, |value| {
            value
                .as_string()
                .map_or_else(|| value.memory(samples), |it| it.len())
        })
    }

    #[inline]
    fn fits_record(&self, value_size: usize, tier: &Tier) -> bool {
        let max = if self.kind() == Kind::String {
            usize::MAX
        } else {
            COLLECTION_MAX
        };
        value_size + self.key().len() <= max.min(tier.record_max())
    }

    /// Returns the bytes of the record, or `None` if the value is too large once all its elements are measured.
    fn spill(&mut self, tier: &Arc<Tier>, scratch: &mut Vec<u8>) -> Option<usize> {
        if !self.fits_record(self.value_size(0), tier) {
            return None;
        }
        record::encode(self, scratch)?;
        let contents = if matches!(self.value(), Some(ValueRef::Tagged(_))) {
            Contents::Tagged
        } else {
            Contents::Value
        };
        let cold = tier.append(scratch, self.kind(), contents);
        if let Some(compressed) = self.compressed() {
            cold.block.keep_dictionary(compressed.dictionary());
        }
        let size = cold.size();
        self.replace_value(Value::Cold(cold));
        tier.counters.spills.add(1);
        scratch.clear();
        scratch.shrink_to(SCRATCH_MAX);
        Some(size)
    }
}

impl Spiller {
    fn spill(&mut self, dbs: &mut Databases, tier: &Arc<Tier>) -> Spill {
        if let Some(obstacle) = tier
            .obstacle()
            .or(dbs.cleaner.is_behind(tier).then_some(Spill::Busy))
        {
            if obstacle == Spill::Busy {
                dbs.clean(tier);
            }
            // A snapshot of a long queue keeps the consumed parts alive. That space returns without evicting any key.
            let retained: usize = dbs.iter().map(|db| db.snapshot.retained_parts()).sum();
            return if retained as u64 > tier.capacity() / 4 {
                Spill::Busy
            } else {
                obstacle
            };
        }
        // A frozen copy shares its nodes with the original, so their memory is freed only when both have spilled them.
        let retained = (0..dbs.count()).find_map(|db| {
            dbs[db].snapshot.db_index()?;
            dbs[db].snapshot.spill_retained(tier)
        });
        let is_exhausted = self.chosen.is_empty() && self.search(dbs, tier);
        let Some(size) = self.spill_chosen(dbs, tier).or(retained) else {
            return if is_exhausted {
                Spill::Exhausted
            } else {
                Spill::Searching
            };
        };
        self.debt = self.debt.saturating_sub(size);
        self.since_cleaning += size;
        if self.since_cleaning >= CLEAN_INTERVAL {
            self.since_cleaning = 0;
            dbs.clean(tier);
        }
        Spill::Moved
    }

    /// Returns the bytes that have moved.
    fn spill_chosen(&mut self, dbs: &mut Databases, tier: &Arc<Tier>) -> Option<usize> {
        while let Some(candidate) = self.chosen.pop() {
            let db = &mut dbs[candidate.db];
            let mut spill_part = |ends| {
                db.tables
                    .parted_mut(&candidate.key)
                    .filter(|parted| parted.is_long(ends))?
                    .spill(ends, tier)
            };
            let moved = match candidate.portion {
                Portion::Parts(ends) => spill_part(ends),
                Portion::BusyEnds => spill_part(Ends::Move),
                Portion::All => db
                    .spillable_entry(&candidate.key, candidate.idleness)
                    .filter(|entry| entry.can_move(VALUE_MIN, tier))
                    .and_then(|entry| {
                        let moved = entry.spill(tier, &mut self.scratch);
                        if moved.is_none() {
                            self.oversized.insert(candidate.db, entry);
                        }
                        moved
                    }),
            };
            if moved.is_some() {
                // A long value keeps its turn, because finding it again could take an entire sweep. It may come into use.
                if let Portion::Parts(_) = candidate.portion {
                    self.chosen.push(Candidate {
                        portion: Portion::Parts(Ends::Stay),
                        ..candidate
                    });
                }
                return moved;
            }
        }
        None
    }

    /// Fills `chosen`. Returns whether several sweeps have gained next to nothing, and this search nothing.
    fn search(&mut self, dbs: &mut Databases, tier: &Tier) -> bool {
        let keys: usize = dbs.iter().map(Db::len).sum();
        let debt_max = 4 * keys;
        let budget = debt_max
            .saturating_sub(self.debt)
            .clamp(VISITS_WHEN_EXHAUSTED, VISITS_MAX);
        self.cursors.resize(dbs.count(), 0);
        let mut visits = 0;
        while keys > 0 && visits < budget && self.chosen.len() < CANDIDATES {
            // Databases take turns in proportion to their size, so that their values compete.
            self.steps += 1;
            let mut rank = Rng::new(self.steps).below(keys);
            let db = dbs
                .iter()
                .position(|db| {
                    rank.checked_sub(db.len())
                        .inspect(|rest| rank = *rest)
                        .is_none()
                })
                .unwrap_or(0);
            visits += 1;
            self.cursors[db] = dbs[db].sweep(self.cursors[db], &mut |entry, access| {
                visits += 1;
                if let Some(portion) = entry.movable_portion(access, tier)
                    && !self.oversized.contains(db, entry)
                {
                    self.chosen.push(Candidate {
                        portion,
                        idleness: access.idleness(entry.access()),
                        db,
                        key: entry.key().to_vec(),
                    });
                }
            });
        }
        self.debt = debt_max.min(self.debt + visits);
        let is_preferred = |candidate: &Candidate| candidate.portion != Portion::BusyEnds;
        if self.chosen.iter().any(is_preferred) {
            self.chosen.retain(is_preferred);
        }
        self.chosen.sort_by_key(|it| Reverse(it.idleness));
        self.chosen.truncate(self.chosen.len().div_ceil(4));
        self.horizon = self.chosen.last().map_or(self.horizon, |it| it.idleness);
        self.chosen.reverse();
        self.debt == debt_max && self.chosen.is_empty()
    }
}

impl Databases {
    /// Tries to spill one value, in bounded time.
    pub fn spill(&mut self, tier: &Arc<Tier>) -> Spill {
        let mut spiller = std::mem::take(&mut self.spiller);
        let outcome = spiller.spill(self, tier);
        self.spiller = spiller;
        outcome
    }

    /// Makes the next search thorough again. Call it while memory is plentiful.
    pub fn forget_exhaustion(&mut self) {
        self.spiller.debt = 0;
        self.spiller.oversized = Oversized::default();
    }

    /// Whether a value of this idleness would stay in memory.
    pub fn is_hot(&self, idleness: u64) -> bool {
        idleness < self.spiller.horizon.max(1)
    }
}

impl Db {
    /// Spills a value however small or hot it is, if it can move.
    pub fn force_spill(&mut self, key: &[u8], tier: &Arc<Tier>) {
        if tier.obstacle() == Some(Spill::Full) {
            return;
        }
        if let Some(parted) = self
            .tables
            .parted_mut(key)
            .filter(|parted| parted.is_long(Ends::Forced))
        {
            while parted.spill(Ends::Forced, tier).is_some() {}
        } else if let Some(entry) = self
            .spillable_entry(key, 0)
            .filter(|it| it.can_move(0, tier))
        {
            entry.spill(tier, &mut Vec::new());
        }
    }

    /// Like [`Db::force_spill`], for every key.
    pub fn force_spill_all(&mut self, tier: &Arc<Tier>) {
        let (mut cursor, mut keys) = (0, Vec::new());
        loop {
            cursor = self.sweep(cursor, &mut |entry, _| {
                let parted = entry.value().and_then(ValueRef::parted);
                if parted.is_some_and(|parted| parted.can_spill(Ends::Forced))
                    || entry.can_move(0, tier)
                {
                    keys.push(entry.key().to_vec());
                }
            });
            keys.drain(..).for_each(|key| self.force_spill(&key, tier));
            if cursor == 0 {
                return;
            }
        }
    }
}
