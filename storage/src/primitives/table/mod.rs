//! A hash table of pointer-sized records that grows and shrinks one bucket at a time.
//!
//! It uses linear hashing (Litwin 1980): with `n = 2^level + split` buckets, a key belongs to bucket `hash mod
//! 2^(level+1)`, or to `hash mod 2^level` if that bucket does not exist yet. Growing splits bucket `split`, so an
//! insert rehashes at most one bucket and the load factor is steady at every size. The first 1024 buckets are in one
//! block that is reallocated on doubling, so lookups in a small table need not read the list of segments.
//!
//! ```text
//! bucket = one cache line   | tags 7 x u8 | marks, chained: u8 | record | record | ... | record or child |
//! block                     [0 1 2 3 ... up to 1023]      reallocated on doubling
//! segments                  [1024 ... 2047] [2048 ... ]   small, then large; never moved
//! ```
//!
//! Each of a bucket's seven cells has a tag, one byte of the hash (0 means empty), so lookups rarely dereference the
//! wrong record. A full bucket chains a child bucket from its last cell. Each cell also has a mark bit for the table's
//! owner; a database marks the keys that have a TTL.
//!
//! [`Table::scan`] cursors increment in reverse bit order, as in Redis's dict. A cursor identifies the hashes visited
//! rather than the buckets, so splits and merges during a scan lose nothing.
#![expect(
    unsafe_code,
    reason = "records are thin pointers in a union with the child pointer"
)]

mod bucket;
mod compaction;
mod frozen;
mod growth;
pub(crate) mod hashing;
mod iter;
mod lookahead;
mod marks;
mod random;
mod scan;
mod segments;

use std::marker::PhantomData;
use std::mem::size_of;
use std::ptr::NonNull;

use self::bucket::{Bucket, CELLS, CHAINED, Location, TAGS, matches, tag};
pub use self::frozen::{Shareable, Sharing};
pub(crate) use self::hashing::hash;
pub use self::hashing::seed_hashing;
pub use self::iter::Iter;
use self::segments::{BLOCK_MAX, allocate, block_capacity, locate, release, size_of_segment};

/// An element of a [`Table`]: a pointer to a heap block that starts with the data needed to compare keys.
///
/// # Safety
/// The type must be exactly one non-null pointer wide, and its key must not change while it is in a table.
pub unsafe trait Record: Sized {
    type Sharing: Sharing<Self>;

    fn key(&self) -> &[u8];

    #[inline]
    fn has_key(&self, key: &[u8]) -> bool {
        same_bytes(self.key(), key)
    }
}

/// Compares short byte strings without calling `memcmp`, eight bytes at a time with an overlapping final load.
#[inline]
fn same_bytes(a: &[u8], b: &[u8]) -> bool {
    const WORD: usize = size_of::<u64>();
    if a.len() != b.len() {
        return false;
    }
    if a.len() > 64 || a.len() < WORD {
        return a == b;
    }
    let word = |bytes: &[u8], at: usize| {
        let word = bytes[at..at + WORD].try_into();
        u64::from_le_bytes(word.expect("eight bytes"))
    };
    let last = a.len() - WORD;
    let mut at = 0;
    while at < last {
        if word(a, at) != word(b, at) {
            return false;
        }
        at += WORD;
    }
    word(a, last) == word(b, last)
}

/// Load factor thresholds in quarter records per bucket: split above 5.25, merge below 2.
const SPLIT_ABOVE_QUARTERS: usize = 21;
const MERGE_BELOW_QUARTERS: usize = 8;

/// A linear hash table with cache-line buckets.
pub struct Table<R: Record> {
    /// The first [`block_capacity`] buckets.
    block: NonNull<Bucket<R>>,
    /// The remaining buckets, addressed by [`locate`]. Freed segments are null.
    segments: Box<[*mut Bucket<R>]>,
    /// Number of buckets in use, excluding chained ones.
    buckets: u32,
    /// `2^level - 1` where `2^level <= buckets < 2^(level+1)`.
    mask: u32,
    len: usize,
    marked: usize,
    /// Number of overflow (child) buckets.
    chained: u32,
    /// Length of the longest bucket chain so far.
    depth: u32,
    seed: u64,
    sharing: R::Sharing,
    owns: PhantomData<R>,
}

// SAFETY: a table owns its buckets. It shares records only if they are `Sync`, and does not change those.
unsafe impl<R: Record + Send> Send for Table<R> {}

impl<R: Record> std::fmt::Debug for Table<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Table")
            .field("len", &self.len)
            .field("buckets", &self.buckets)
            .finish_non_exhaustive()
    }
}

impl<R: Record> Table<R> {
    /// Creates an empty table with one bucket. Hashes depend on `seed` and on the secret from [`seed_hashing`].
    pub fn new(seed: u64) -> Self {
        const {
            assert!(
                size_of::<R>() == size_of::<usize>(),
                "a record is one pointer"
            )
        };
        Table {
            block: allocate(1),
            segments: Box::default(),
            buckets: 1,
            mask: 0,
            len: 0,
            marked: 0,
            chained: 0,
            depth: 1,
            seed,
            sharing: R::Sharing::default(),
            owns: PhantomData,
        }
    }

    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// Creates an empty table with the same hash seed.
    pub fn empty_like(&self) -> Self {
        Table::new(self.seed)
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of marked records.
    pub fn marked(&self) -> usize {
        self.marked
    }

    /// Returns the number of buckets, excluding chained ones.
    #[inline]
    pub fn buckets(&self) -> usize {
        self.buckets as usize
    }

    /// Returns the table's size in bytes, excluding records but including unused segment capacity.
    pub fn memory(&self) -> usize {
        let segments = self.segments.iter().enumerate();
        let used = segments.filter(|(_, buckets)| !buckets.is_null());
        let segments: usize = used.map(|(segment, _)| size_of_segment(segment)).sum();
        let allocated = block_capacity(self.buckets()) + segments;
        (allocated + self.chained as usize) * size_of::<Bucket<R>>() + size_of_val(&*self.segments)
    }

    /// Hashes `key`. The result is valid only for this table's `*_hashed` methods.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        hashing::hash(self.seed, key)
    }

    #[inline]
    pub fn get(&self, key: &[u8]) -> Option<&R> {
        self.get_hashed(self.hash(key), key)
    }

    /// Like [`Table::get`], with a precomputed hash.
    #[inline]
    pub fn get_hashed(&self, hash: u64, key: &[u8]) -> Option<&R> {
        // SAFETY: `find` returns occupied cells, and the borrow of `self` keeps the record alive.
        self.find(hash, key).map(|found| unsafe { found.record() })
    }

    /// Returns a record that satisfies `is_match`. Candidates include all records with this hash, and possibly more.
    pub(crate) fn get_where(&self, hash: u64, is_match: impl Fn(&R) -> bool) -> Option<&R> {
        // SAFETY: as above.
        self.find_where(hash, is_match)
            .map(|found| unsafe { found.record() })
    }

    /// Borrows a record mutably. It may be modified or replaced, but its key must not change.
    #[inline]
    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut R> {
        self.get_mut_hashed(self.hash(key), key)
    }

    /// Like [`Table::get_mut`], with a precomputed hash.
    #[inline]
    pub fn get_mut_hashed(&mut self, hash: u64, key: &[u8]) -> Option<&mut R> {
        let mut found = self.find(hash, key)?;
        // SAFETY: as in `get_hashed`, and `self` is borrowed exclusively.
        let record = unsafe { found.record_mut() };
        self.sharing.unshare(record);
        Some(record)
    }

    /// Inserts `record` and returns the one it replaces, if any. The mark is preserved.
    pub fn insert(&mut self, record: R) -> Option<R> {
        let hash = self.hash(record.key());
        match self.get_mut_hashed(hash, record.key()) {
            Some(old) => Some(std::mem::replace(old, record)),
            None => {
                self.insert_new(hash, record);
                None
            }
        }
    }

    /// Inserts an unmarked record whose key must not be present, and returns a reference to it.
    ///
    /// # Panics
    /// If the key is present while a frozen copy exists, or in a debug build.
    pub fn insert_new(&mut self, hash: u64, record: R) -> &mut R {
        // Sharing is tracked by key, so a duplicate would let this table free a record that the copy still reads.
        if self.sharing.has_frozen_copy() || cfg!(debug_assertions) {
            assert!(self.find(hash, record.key()).is_none(), "duplicate key");
        }
        if (self.len + 1) * 4 > self.buckets() * SPLIT_ABOVE_QUARTERS {
            self.split();
        }
        self.len += 1;
        self.sharing.inserted(&record);
        let mut found = self.add(self.bucket(self.index(hash)), tag(hash), false, record);
        // SAFETY: the cell was just filled, and `self` is borrowed exclusively.
        unsafe { found.record_mut() }
    }

    pub fn remove(&mut self, key: &[u8]) -> Option<R> {
        self.remove_hashed(self.hash(key), key)
    }

    /// Like [`Table::remove`], with a precomputed hash.
    pub fn remove_hashed(&mut self, hash: u64, key: &[u8]) -> Option<R> {
        let found = self.find(hash, key)?;
        let head = self.bucket(self.index(hash));
        let record = self.take(head, found);
        self.merge_if_sparse();
        Some(record)
    }

    /// Iterates over all records in bucket order.
    pub fn iter(&self) -> Iter<'_, R> {
        Iter {
            table: self,
            index: 0,
            bucket: Some(self.bucket(0)),
            cell: 0,
        }
    }

    /// Returns the bucket that the nonzero bucket `index` splits from and merges into.
    pub(crate) fn parent(index: usize) -> usize {
        index - (1 << index.ilog2())
    }

    /// Returns the bucket index for a hash.
    #[inline]
    pub(crate) fn index(&self, hash: u64) -> usize {
        let mask = u64::from(self.mask);
        let wide = (hash & (mask << 1 | 1)) as usize;
        if wide < self.buckets() {
            wide
        } else {
            (hash & mask) as usize
        }
    }

    /// Returns the mask of the hash bits that select bucket `index`.
    fn mask_of(&self, index: usize) -> u64 {
        let mask = u64::from(self.mask);
        let half = self.mask as usize + 1;
        let is_split = index >= half || index + half < self.buckets();
        if is_split { mask << 1 | 1 } else { mask }
    }

    #[inline]
    fn bucket(&self, index: usize) -> NonNull<Bucket<R>> {
        debug_assert!(index < self.buckets());
        if index < BLOCK_MAX {
            // SAFETY: the block holds all buckets below `buckets` and this limit.
            return unsafe { self.block.add(index) };
        }
        let (segment, offset) = locate(index);
        // SAFETY: the segment was allocated with its first bucket, and `index` is below `buckets`.
        unsafe { NonNull::new_unchecked(self.segments[segment].add(offset)) }
    }

    #[inline]
    fn find(&self, hash: u64, key: &[u8]) -> Option<Location<R>> {
        self.find_where(hash, |record| record.has_key(key))
    }

    #[inline(always)]
    fn find_where(&self, hash: u64, is_match: impl Fn(&R) -> bool) -> Option<Location<R>> {
        let tag = tag(hash);
        let mut bucket = self.bucket(self.index(hash));
        loop {
            // SAFETY: the bucket belongs to the table.
            let this = unsafe { bucket.as_ref() };
            let mut hits = matches(this.meta, tag);
            while hits != 0 {
                let cell = (hits.trailing_zeros() / 8) as usize;
                // SAFETY: a cell with a nonzero tag holds a record.
                if is_match(unsafe { &this.cells[cell].record }) {
                    return Some(Location { bucket, cell });
                }
                hits &= hits - 1;
            }
            bucket = this.child()?;
        }
    }

    /// Stores a record in a free cell of the chain at `head`.
    fn add(
        &mut self,
        head: NonNull<Bucket<R>>,
        tag: u8,
        is_marked: bool,
        record: R,
    ) -> Location<R> {
        self.marked += usize::from(is_marked);
        let (mut bucket, mut depth) = (head, 1);
        loop {
            // SAFETY: the bucket belongs to the table, which is borrowed exclusively.
            let this = unsafe { bucket.as_mut() };
            if let Some(cell) = this.free_cell() {
                this.fill(cell, tag, is_marked, record);
                return Location { bucket, cell };
            }
            bucket = match this.child() {
                Some(child) => child,
                None => {
                    self.chained += 1;
                    this.chain()
                }
            };
            depth += 1;
            self.depth = self.depth.max(depth);
        }
    }

    /// Removes the record from a cell and frees the chain's last bucket if it is now empty.
    fn take(&mut self, head: NonNull<Bucket<R>>, mut found: Location<R>) -> R {
        self.len -= 1;
        // SAFETY: the cell is occupied and belongs to the chain at `head`, which is borrowed exclusively.
        let (mut record, was_marked) = unsafe { found.bucket.as_mut().clear(found.cell) };
        self.sharing.removed(&mut record);
        self.marked -= usize::from(was_marked);
        self.trim(head);
        record
    }

    /// Frees empty children of a chain.
    fn trim(&mut self, head: NonNull<Bucket<R>>) {
        let mut bucket = head;
        loop {
            // SAFETY: the chain is borrowed exclusively, and an empty child is unlinked before it is freed.
            let this = unsafe { bucket.as_mut() };
            let Some(child) = this.child() else { return };
            // SAFETY: the child belongs to the same chain.
            let below = unsafe { child.as_ref() };
            if below.meta & TAGS != 0 || below.child().is_some() {
                bucket = child;
                continue;
            }
            this.meta &= !CHAINED;
            self.chained -= 1;
            // SAFETY: the child is empty and has just been unlinked.
            unsafe { release(child, 1) };
            return;
        }
    }
}

impl<R: Record + Clone> Clone for Table<R> {
    /// Clones the records and the hash seed, but not the marks.
    fn clone(&self) -> Self {
        let mut table = self.empty_like();
        for record in self {
            table.insert_new(table.hash(record.key()), record.clone());
        }
        table
    }
}

impl<R: Record> Drop for Table<R> {
    fn drop(&mut self) {
        for index in 0..self.buckets() {
            if self.sharing.is_frozen() {
                self.free_children(self.bucket(index));
            } else {
                let chain = self.drain_bucket(index).into_iter();
                self.sharing.release(chain.map(|(record, ..)| record));
            }
        }
        // SAFETY: the block was allocated with this size and its buckets are empty now.
        unsafe { release(self.block, block_capacity(self.buckets())) };
        for (segment, buckets) in self
            .segments
            .iter()
            .enumerate()
            .filter(|(_, buckets)| !buckets.is_null())
        {
            // SAFETY: the segment is non-null, was allocated with this size and is now empty.
            unsafe { release(NonNull::new_unchecked(*buckets), size_of_segment(segment)) };
        }
    }
}

#[inline]
pub(crate) fn prefetch(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch is a hint and touches nothing, whatever the address.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch(address.cast(), _MM_HINT_T0);
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: as above. The intrinsic for this instruction is not stable.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let _ = address;
}

#[cfg(test)]
mod tests;
