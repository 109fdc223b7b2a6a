//! Digests of keys that are the same on every node with the same data, whatever its encodings and hash seeds.
//!
//! Each call does a bounded amount of work, so a large value is digested in parts, and may change in between. Work is
//! measured in *cost*: the bytes read, plus a constant for each element. Only a single element is never divided.
//!
//! Left out is the state that is not replicated: LRU and LFU fields, the cached cardinality of a HyperLogLog, the graph
//! of a vector set, and the idle times and idempotency records of a stream.
//!
//! Nodes of different releases compare these digests, so the algorithm is a wire format.

mod members;
mod sequences;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{StoredKey, StrRef, ValueRef};

/// The cost of visiting a key or an element, which is usually a cache miss.
pub const ELEMENT_COST: usize = 1024;

/// Where a part of a value starts. The default is the start of the value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Position {
    /// The item of a sketch, or the entries or a consumer group of a stream.
    pub section: u64,
    /// An offset, index or scan cursor.
    pub index: u64,
    /// A path, vector name, suggestion or stream ID.
    pub name: Vec<u8>,
}

/// The digest of an entire key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Complete {
    pub digest: u64,
    pub cost: usize,
}

/// A member of a set, sorted set, hash or path hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberName {
    /// Empty except in a path hash.
    pub path: Vec<u8>,
    pub name: Vec<u8>,
}

/// The digest of a part of a value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Part {
    pub digest: u64,
    /// The members that it covers. Each node scans a hash table in a different order, so a position is not enough.
    pub members: Vec<MemberName>,
    /// `None` for the last part.
    pub next: Option<Position>,
}

/// Digests a key's value and metadata. Returns `None` if that costs more than `limit`.
pub fn complete(entry: StoredKey<'_>, limit: usize) -> Option<Complete> {
    let mut hasher = Hasher::new(entry, limit);
    let is_done = if members::are_unordered(entry.value) {
        members::add_all(entry.value, &mut hasher)
    } else {
        sequences::add_part(entry.value, &Position::default(), &mut hasher).is_none()
    };
    (is_done && !hasher.is_full()).then_some(Complete {
        digest: hasher.state,
        cost: hasher.cost,
    })
}

/// Digests a key's metadata and the part of its value that starts at `at` and costs about `limit`.
pub fn part(entry: StoredKey<'_>, at: &Position, limit: usize) -> Part {
    let mut hasher = Hasher::new(entry, limit);
    let (members, next) = if members::are_unordered(entry.value) {
        members::list(entry.value, at, limit)
    } else {
        (
            Vec::new(),
            sequences::add_part(entry.value, at, &mut hasher),
        )
    };
    members::add_named(entry.value, &members, &mut hasher);
    Part {
        digest: hasher.state,
        members,
        next,
    }
}

/// Returns whether `entry` has the part that [`part`] returned on another node for the same `at` and `limit`.
pub fn has_part(entry: StoredKey<'_>, at: &Position, limit: usize, part: &Part) -> bool {
    let mut hasher = Hasher::new(entry, limit);
    if !members::are_unordered(entry.value) {
        sequences::add_part(entry.value, at, &mut hasher);
    }
    members::add_named(entry.value, &part.members, &mut hasher);
    hasher.state == part.digest
}

/// Digests strings in any order.
pub fn unordered<'a>(strings: impl Iterator<Item = &'a [u8]>) -> u64 {
    strings.fold(0, |sum, it| sum.wrapping_add(xxh3_64_with_seed(it, 0)))
}

/// Digests a sequence, and adds up its cost.
#[derive(Debug, Default)]
struct Hasher {
    state: u64,
    cost: usize,
    limit: usize,
}

impl Hasher {
    /// Starts with the type, size and metadata of a key, which every part repeats.
    fn new(entry: StoredKey<'_>, limit: usize) -> Hasher {
        let mut hasher = Hasher {
            state: 0,
            cost: 0,
            limit,
        };
        hasher.bytes(entry.value.kind().name().as_bytes());
        hasher.time(entry.expire_at);
        hasher.number(entry.is_no_evict.into());
        hasher.number(length(entry.value));
        hasher.cost = 0;
        hasher
    }

    fn is_full(&self) -> bool {
        self.cost > self.limit
    }

    /// Starts another element. Returns `false` if it belongs to the next part.
    fn next_element(&mut self) -> bool {
        let fits = !self.is_full();
        self.cost += ELEMENT_COST;
        fits
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.state = xxh3_64_with_seed(bytes, self.state);
        self.cost += bytes.len();
    }

    fn text(&mut self, text: StrRef<'_>) {
        self.bytes(text.bytes(&mut itoa::Buffer::new()));
    }

    fn number(&mut self, number: u64) {
        self.bytes(&number.to_le_bytes());
    }

    fn time(&mut self, ms: Option<i64>) {
        match ms {
            Some(ms) => self.bytes(&ms.to_le_bytes()),
            None => self.bytes(&[]),
        }
    }
}

/// Returns the number of bytes or elements. The dimensions of a filter, sketch or time series are among its items instead.
fn length(value: ValueRef<'_>) -> u64 {
    let length = match value {
        ValueRef::String(text) => text.len(),
        ValueRef::Tagged(it) => it.text().len(),
        ValueRef::List(list) => list.len(),
        ValueRef::Set(set) => set.len(),
        ValueRef::Hash(hash) => hash.len(),
        ValueRef::Zset(zset) => zset.len(),
        ValueRef::Stream(stream) => return stream.len(),
        ValueRef::Array(array) => array.len(),
        ValueRef::Json(json) => json.view().text_len(),
        ValueRef::PathHash(paths) => paths.fields(),
        ValueRef::VectorSet(set) => set.len(),
        ValueRef::Suggestions(dictionary) => dictionary.len(),
        ValueRef::Bloom(_)
        | ValueRef::Cuckoo(_)
        | ValueRef::CountMin(_)
        | ValueRef::TopK(_)
        | ValueRef::TimeSeries(_)
        | ValueRef::TDigest(_) => 0,
    };
    length as u64
}
