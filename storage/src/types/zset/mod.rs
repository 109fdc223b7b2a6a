//! Sorted sets: an ordered listpack of member-score pairs while small, then a hash table from member to score plus an
//! order-statistic tree on `(score, member)`.
//!
//! The tree stores pointers to the table's pairs. Invariant: it has exactly one pointer per pair, and pairs never move,
//! because scores are updated in place.

mod bulk;
mod expiring;
mod hidden;
mod live;
mod score_filter;

use std::cmp::Ordering;
use std::ops::Range;

use crate::primitives::compaction::{Compact, CompactInSteps, Compactor, Cursor};
use crate::primitives::pair::{Pair, PairRef};
use crate::primitives::table::Table;
use crate::primitives::tree::{self, Tree};
use crate::types::listpack::{Listpack, Offset};
use crate::{Rng, StrRef, TableStats, Thresholds};

/// A sorted set value, two words wide.
#[derive(Debug, Clone)]
pub enum Zset {
    /// `listpack`
    Packed(Listpack),
    /// `skiplist`, as Redis calls it.
    Indexed(Box<Indexed>),
    /// One of the above, once a member has had a TTL.
    Expiring(Box<Expiring>),
}

pub use bulk::ZsetBuilder;
pub use expiring::Expiring;
pub use live::{LiveIter, LiveScores, LiveZset};

/// A sorted set that outgrew the listpack.
#[derive(Debug)]
pub struct Indexed {
    scores: Table<Pair>,
    order: Tree<Item>,
}

/// An entry of the tree.
#[derive(Debug, Clone, Copy)]
struct Item {
    score: f64,
    member: PairRef,
}

impl Default for Zset {
    fn default() -> Self {
        Zset::Packed(Listpack::new())
    }
}

impl Zset {
    pub fn len(&self) -> usize {
        match self {
            Zset::Packed(pack) => pack.len() / 2,
            Zset::Indexed(index) => index.scores.len(),
            Zset::Expiring(it) => it.members.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        match self {
            Zset::Packed(pack) => pack.is_empty(),
            Zset::Indexed(index) => index.scores.is_empty(),
            Zset::Expiring(it) => it.members.is_empty(),
        }
    }

    /// Returns the name reported by OBJECT ENCODING.
    pub fn encoding(&self) -> &'static str {
        match self {
            Zset::Packed(_) => "listpack",
            Zset::Indexed(_) => "skiplist",
            Zset::Expiring(it) => it.members.encoding(),
        }
    }

    /// Returns the listpack bytes, if the set has that encoding.
    pub fn packed(&self) -> Option<&[u8]> {
        match self {
            Zset::Packed(pack) => Some(pack.as_bytes()),
            Zset::Indexed(_) => None,
            Zset::Expiring(it) => it.members.packed(),
        }
    }

    /// Returns the hash seed of a table without TTLs.
    pub(crate) fn table_seed(&self) -> Option<u64> {
        match self {
            Zset::Indexed(index) => Some(index.scores.seed()),
            _ => None,
        }
    }

    /// Returns hash table statistics, or `None` for a listpack.
    pub fn table_stats(&self, full: bool) -> Option<TableStats> {
        match self {
            Zset::Packed(_) => None,
            Zset::Indexed(index) => Some(index.scores.stats(full)),
            Zset::Expiring(it) => it.members.table_stats(full),
        }
    }

    /// Returns heap usage in bytes, estimated from `samples` members (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        match self {
            Zset::Packed(pack) => pack.memory(),
            Zset::Indexed(index) => {
                let sample_count = if samples == 0 {
                    index.scores.len()
                } else {
                    samples.min(index.scores.len())
                };
                let sampled: usize = index
                    .scores
                    .iter()
                    .take(sample_count)
                    .map(Pair::memory)
                    .sum();
                let members = (sampled * index.scores.len())
                    .checked_div(sample_count)
                    .unwrap_or(0);
                size_of::<Indexed>() + index.scores.memory() + index.order.memory() + members
            }
            Zset::Expiring(it) => it.memory(samples),
        }
    }

    pub fn score(&self, member: &[u8]) -> Option<f64> {
        match self {
            Zset::Packed(pack) => {
                let at = pack.find(member, 2)?;
                Some(score_at(pack, pack.next(at)?))
            }
            Zset::Indexed(index) => index.scores.get(member).map(score_of),
            Zset::Expiring(it) => it.members.score(member),
        }
    }

    /// Adds a member or updates its score, and returns the old score. A TTL stays. `score` must not be NaN.
    pub fn set(
        &mut self,
        member: &[u8],
        score: f64,
        limits: &Thresholds,
        rng: &mut Rng,
    ) -> Option<f64> {
        debug_assert!(!score.is_nan());
        if let Zset::Expiring(it) = self {
            return it.set(member, score, limits, rng);
        }
        if let Zset::Packed(pack) = self {
            let old = remove_from(pack, member);
            let count = pack.len() / 2;
            if old.is_some()
                || (count < limits.zset_max_listpack_entries
                    && member.len() <= limits.zset_max_listpack_value)
            {
                insert_into(pack, member, score);
                return old;
            }
        }
        self.index(rng).set(member, score)
    }

    /// Removes a member and returns its score.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        match self {
            Zset::Packed(pack) => remove_from(pack, member),
            Zset::Indexed(index) => index.remove(member),
            Zset::Expiring(it) => it.remove(member),
        }
    }

    /// Removes the members in a range of ranks.
    pub fn remove_range(&mut self, range: Range<usize>) {
        match self {
            Zset::Packed(pack) => {
                if let (Some(at), false) = (pack.seek(range.start * 2), range.is_empty()) {
                    pack.remove(at, range.len() * 2);
                }
            }
            Zset::Indexed(index) => {
                let scores = &mut index.scores;
                index
                    .order
                    .remove_range(range, |item| drop(scores.remove(item.name())));
            }
            Zset::Expiring(it) => it.remove_range(range),
        }
    }

    /// Returns a member's 0-based rank.
    pub fn rank(&self, member: &[u8]) -> Option<usize> {
        match self {
            Zset::Packed(pack) => {
                let mut digits = itoa::Buffer::new();
                pack.iter().step_by(2).position(|other| {
                    let other = other.bytes(&mut digits);
                    other.last() == member.last() && other == member
                })
            }
            Zset::Indexed(index) => {
                let score = index.scores.get(member).map(score_of)?;
                Some(index.order.rank(|item| item.compare(score, member).is_lt()))
            }
            Zset::Expiring(it) => it.members.rank(member),
        }
    }

    /// Counts the members that satisfy `before`, which must be true for exactly a prefix of the order.
    pub fn rank_where(&self, mut before: impl FnMut(f64, StrRef<'_>) -> bool) -> usize {
        match self {
            Zset::Packed(_) => self
                .iter()
                .take_while(|(member, score)| before(*score, *member))
                .count(),
            Zset::Indexed(index) => {
                let before = std::cell::RefCell::new(before);
                index
                    .order
                    .rank(|item| before.borrow_mut()(item.score, StrRef::Bytes(item.name())))
            }
            Zset::Expiring(it) => it.members.rank_where(before),
        }
    }

    /// Iterates over the members and scores in ascending order.
    pub fn iter(&self) -> Iter<'_> {
        self.iter_from(0)
    }

    /// Iterates forwards from `rank`.
    pub fn iter_from(&self, rank: usize) -> Iter<'_> {
        match self {
            Zset::Packed(pack) => Iter(IterState::Packed {
                pack,
                next: pack.seek(rank * 2),
                backward: false,
            }),
            Zset::Indexed(index) => Iter(IterState::Forward(index.order.iter_from(rank))),
            Zset::Expiring(it) => it.members.iter_from(rank),
        }
    }

    /// Iterates backwards from `rank`.
    pub fn iter_back_from(&self, rank: usize) -> Iter<'_> {
        match self {
            Zset::Packed(pack) => Iter(IterState::Packed {
                pack,
                next: pack.seek(rank * 2),
                backward: true,
            }),
            Zset::Indexed(index) => Iter(IterState::Backward(index.order.iter_back_from(rank))),
            Zset::Expiring(it) => it.members.iter_back_from(rank),
        }
    }

    /// Visits the members at `cursor` and returns the next cursor, or 0 at the end; see [`Table::scan`].
    pub fn scan(&self, cursor: u64, visit: &mut dyn FnMut(StrRef<'_>, f64)) -> u64 {
        match self {
            Zset::Packed(_) => {
                self.iter().for_each(|(member, score)| visit(member, score));
                0
            }
            Zset::Indexed(index) => index.scores.scan(cursor, &mut |pair| {
                visit(StrRef::Bytes(pair.key()), score_of(pair))
            }),
            Zset::Expiring(it) => it.members.scan(cursor, visit),
        }
    }

    pub fn get(&self, rank: usize) -> Option<(StrRef<'_>, f64)> {
        self.iter_from(rank).next()
    }

    /// Converts up front if `members` members of up to `longest` bytes would exceed the listpack limits.
    pub fn prepare_insert(
        &mut self,
        members: usize,
        longest: usize,
        limits: &Thresholds,
        rng: &mut Rng,
    ) {
        if members > limits.zset_max_listpack_entries || longest > limits.zset_max_listpack_value {
            self.index(rng);
        }
    }

    /// Converts to the indexed encoding if needed, and returns it.
    pub fn index(&mut self, rng: &mut Rng) -> &mut Indexed {
        if let Zset::Packed(pack) = self {
            let mut index = Indexed {
                scores: Table::new(rng.bits()),
                order: Tree::default(),
            };
            let mut next = pack.first();
            while let Some(at) = next {
                let Some(value) = pack.next(at) else { break };
                index.set(&pack.get(at).to_vec(), score_at(pack, value));
                next = pack.next(value);
            }
            *self = Zset::Indexed(Box::new(index));
        }
        match self {
            Zset::Indexed(index) => index,
            Zset::Packed(_) => unreachable!("just converted"),
            Zset::Expiring(it) => it.members.index(rng),
        }
    }

    /// Returns a read-only copy that shares the members; see [`Table::freeze`].
    pub(crate) fn freeze(&mut self) -> Zset {
        let index = match self {
            Zset::Packed(_) => return self.clone(),
            Zset::Expiring(it) => return it.freeze(),
            Zset::Indexed(index) => index,
        };
        let (scores, order) = (index.scores.freeze(), index.order.clone());
        Zset::Indexed(Box::new(Indexed { scores, order }))
    }

    /// Converts back to a listpack if the set fits, as after ZINTERSTORE.
    pub fn pack_if_small(&mut self, limits: &Thresholds) {
        let Zset::Indexed(index) = self else { return };
        let fits = index.scores.len() <= limits.zset_max_listpack_entries
            && index
                .scores
                .iter()
                .all(|pair| pair.key().len() <= limits.zset_max_listpack_value);
        if fits {
            let mut pack = Listpack::new();
            for item in index.order.iter_from(0) {
                push_pair(&mut pack, item.name(), item.score);
            }
            *self = Zset::Packed(pack);
        }
    }
}

impl Indexed {
    fn set(&mut self, member: &[u8], score: f64) -> Option<f64> {
        let hash = self.scores.hash(member);
        let old = self.scores.get_hashed(hash, member).map(score_of);
        let bytes = score.to_le_bytes();
        let handle = match old {
            None => self
                .scores
                .insert_new(hash, Pair::new(member, &bytes))
                .handle(),
            Some(old) if old == score => return Some(old),
            Some(old) => {
                // The item goes first, because borrowing the pair mutably replaces it if a frozen copy shares it.
                self.order
                    .remove(|other| other.compare(old, member).is_lt());
                let pair = self.scores.get_mut_hashed(hash, member)?;
                pair.value_mut().copy_from_slice(&bytes);
                pair.handle()
            }
        };
        let item = Item {
            score,
            member: handle,
        };
        self.order
            .insert(item, |other| other.compare(score, member).is_lt());
        old
    }

    fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let score = self.scores.get(member).map(score_of)?;
        self.order
            .remove(|other| other.compare(score, member).is_lt());
        self.scores.remove(member);
        Some(score)
    }
}

impl Clone for Indexed {
    /// Rebuilds the tree to point to the cloned pairs.
    fn clone(&self) -> Self {
        let (scores, mut order) = (self.scores.clone(), Tree::default());
        for item in self.order.iter_from(0) {
            if let Some(pair) = scores.get(item.name()) {
                order.insert(
                    Item {
                        score: item.score,
                        member: pair.handle(),
                    },
                    |_| true,
                );
            }
        }
        Indexed { scores, order }
    }
}

impl Item {
    #[expect(
        unsafe_code,
        reason = "dereferences a pair that outlives its tree item"
    )]
    fn name<'a>(self) -> &'a [u8] {
        // SAFETY: items are private to this module and exist only while their pair is in the table (the module
        // invariant). Callers tie the returned slice to a borrow of the sorted set.
        unsafe { self.member.key() }
    }

    fn compare(self, score: f64, member: &[u8]) -> Ordering {
        self.score
            .partial_cmp(&score)
            .unwrap_or(Ordering::Equal)
            .then_with(|| self.name().cmp(member))
    }
}

/// See [`Zset::iter_from`].
#[derive(Debug)]
pub struct Iter<'a>(IterState<'a>);

#[derive(Debug)]
enum IterState<'a> {
    Packed {
        pack: &'a Listpack,
        next: Option<Offset>,
        backward: bool,
    },
    Forward(tree::Iter<'a, Item>),
    Backward(tree::RevIter<'a, Item>),
}

impl<'a> Iterator for Iter<'a> {
    type Item = (StrRef<'a>, f64);

    fn next(&mut self) -> Option<(StrRef<'a>, f64)> {
        match &mut self.0 {
            IterState::Packed {
                pack,
                next,
                backward,
            } => {
                let at = (*next)?;
                let value = pack.next(at)?;
                *next = if *backward {
                    pack.previous(at).and_then(|at| pack.previous(at))
                } else {
                    pack.next(value)
                };
                Some((pack.get(at), score_at(pack, value)))
            }
            IterState::Forward(items) => items
                .next()
                .map(|item| (StrRef::Bytes(item.name()), item.score)),
            IterState::Backward(items) => items
                .next()
                .map(|item| (StrRef::Bytes(item.name()), item.score)),
        }
    }
}

fn score_of(pair: &Pair) -> f64 {
    f64::from_le_bytes(pair.value().try_into().unwrap_or_default())
}

/// Reads a listpack score, stored as an integer or as the shortest decimal that round-trips.
fn score_at(pack: &Listpack, at: Offset) -> f64 {
    match pack.get(at) {
        StrRef::Int(n) => n as f64,
        StrRef::Bytes(text) => parse(text).unwrap_or(0.0),
    }
}

fn parse(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn remove_from(pack: &mut Listpack, member: &[u8]) -> Option<f64> {
    let at = pack.find(member, 2)?;
    let score = score_at(pack, pack.next(at)?);
    pack.remove(at, 2);
    Some(score)
}

fn insert_into(pack: &mut Listpack, member: &[u8], score: f64) {
    let mut digits = itoa::Buffer::new();
    let mut next = pack.first();
    while let Some(at) = next {
        let Some(value) = pack.next(at) else { break };
        let other = score_at(pack, value);
        if other > score || (other == score && pack.get(at).bytes(&mut digits) > member) {
            pack.insert_before(at, &format_score(score));
            pack.insert_before(at, member);
            return;
        }
        next = pack.next(value);
    }
    push_pair(pack, member, score);
}

fn push_pair(pack: &mut Listpack, member: &[u8], score: f64) {
    pack.push_pair(member, &format_score(score));
}

fn format_score(score: f64) -> Vec<u8> {
    if score.fract() == 0.0 && score.abs() < 1e17 {
        return itoa::Buffer::new().format(score as i64).as_bytes().to_vec();
    }
    if score.is_infinite() {
        return if score < 0.0 {
            b"-inf".to_vec()
        } else {
            b"inf".to_vec()
        };
    }
    // Both notations round-trip; plain notation is nearly always shorter in this range.
    let text = match (1e-5..1e17).contains(&score.abs()) {
        true => format!("{score}"),
        false => format!("{score:e}"),
    };
    text.into_bytes()
}

impl CompactInSteps for Zset {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        match self {
            Zset::Packed(pack) => {
                pack.compact(compactor);
                true
            }
            Zset::Indexed(index) => {
                compactor.boxed(index);
                index.compact_step(at, compactor)
            }
            Zset::Expiring(expiring) => {
                compactor.boxed(expiring);
                expiring.compact_step(at, compactor)
            }
        }
    }
}

impl CompactInSteps for Indexed {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let Indexed { scores, order } = self;
        if at.stage > 0 {
            return order.compact_step(at, compactor);
        }
        at.position = scores.compact_bucket(at.position, compactor, &mut |pair, compactor| {
            if compactor.should_move(pair.value()) {
                // The tree points to the pair, so the old one must outlive its item.
                let old = std::mem::replace(pair, pair.clone());
                let score = score_of(pair);
                let is_before = |other: &Item| other.compare(score, old.key()).is_lt();
                order.remove(is_before);
                order.insert(
                    Item {
                        score,
                        member: pair.handle(),
                    },
                    is_before,
                );
            }
        });
        at.advance_if(at.position == 0)
    }
}
#[cfg(test)]
mod tests;
