//! Path hashes, a data type of Valkey 9.2: an ordered map from paths to hashes.
//!
//! ```text
//!   "/a"      { owner: ann }
//!   "/a/b"    { owner: bob, size: 7 }        a path is any byte string; prefixes are matched bytewise
//! ```
//! Paths are sorted lexicographically, so those with a common prefix are adjacent. A path is removed with its last
//! field.

#[cfg(test)]
mod tests;

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound::{self, Included, Unbounded};

use crate::primitives::compaction::{CompactInSteps, Compactor, Cursor};
use crate::{Hash, Member, Rng, Thresholds};

/// Estimated B-tree overhead per path in bytes, excluding its name and fields.
const PATH_OVERHEAD: usize = 24;

#[derive(Debug, Default, Clone)]
pub struct PathHash {
    paths: BTreeMap<Path, Hash>,
    /// Total number of fields across all paths.
    fields: usize,
}

/// A path name, ordered bytewise.
#[derive(Debug, Clone)]
struct Path(Member);

impl Path {
    fn new(path: &[u8]) -> Self {
        Path(Member::new(path))
    }
}

impl Borrow<[u8]> for Path {
    fn borrow(&self) -> &[u8] {
        self.0.bytes()
    }
}

impl Ord for Path {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.bytes().cmp(other.0.bytes())
    }
}

impl PartialOrd for Path {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Path {
    fn eq(&self, other: &Self) -> bool {
        self.0.bytes() == other.0.bytes()
    }
}

impl Eq for Path {}

impl PathHash {
    /// Returns the number of paths.
    pub fn len(&self) -> usize {
        self.paths.len()
    }

    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns the total number of fields.
    pub fn fields(&self) -> usize {
        self.fields
    }

    /// Returns the fields of a path.
    pub fn get(&self, path: &[u8]) -> Option<&Hash> {
        self.paths.get(path)
    }

    /// Sets fields of a path. `pairs` must not be empty.
    pub fn set<'t>(
        &mut self,
        path: &[u8],
        pairs: impl Iterator<Item = (&'t [u8], &'t [u8])>,
        limits: &Thresholds,
        rng: &mut Rng,
    ) {
        let fields = match self.paths.get_mut(path) {
            Some(fields) => fields,
            None => self.paths.entry(Path::new(path)).or_default(),
        };
        for (field, value) in pairs {
            self.fields += usize::from(fields.set(field, value, limits, rng));
        }
        debug_assert!(!fields.is_empty());
    }

    /// Inserts a path with a non-empty hash. Returns `false` and changes nothing if the path exists.
    pub(crate) fn insert(&mut self, path: &[u8], fields: Hash) -> bool {
        if self.paths.contains_key(path) {
            return false;
        }
        self.fields += fields.len();
        self.paths.insert(Path::new(path), fields);
        true
    }

    /// Removes fields, and the path if it becomes empty. Returns the number of fields removed.
    pub fn remove<'t>(&mut self, path: &[u8], names: impl Iterator<Item = &'t [u8]>) -> usize {
        let Some(fields) = self.paths.get_mut(path) else {
            return 0;
        };
        let removed = names.filter(|name| fields.remove(name)).count();
        if fields.is_empty() {
            self.paths.remove(path);
        }
        self.fields -= removed;
        removed
    }

    /// Removes a path. Returns whether it existed.
    pub fn remove_path(&mut self, path: &[u8]) -> bool {
        let removed = self.paths.remove(path);
        self.fields -= removed.as_ref().map_or(0, Hash::len);
        removed.is_some()
    }

    /// Removes all paths that start with `prefix` and returns their count.
    pub fn remove_prefix(&mut self, prefix: &[u8]) -> usize {
        if prefix.is_empty() {
            let all = std::mem::take(self);
            return all.len();
        }
        let mut removed = 0;
        while let Some(path) = self.first_with_prefix(prefix) {
            self.remove_path(path.0.bytes());
            removed += 1;
        }
        removed
    }

    fn first_with_prefix(&self, prefix: &[u8]) -> Option<Path> {
        let (first, _) = self.tree_from(Included(prefix)).next()?;
        let has_prefix = first.0.bytes().starts_with(prefix);
        has_prefix.then(|| first.clone())
    }

    /// Iterates over the paths from `from` in lexicographic order.
    pub fn iter_from(&self, from: Bound<&[u8]>) -> impl Iterator<Item = (&[u8], &Hash)> {
        let paths = self.tree_from(from);
        paths.map(|(path, fields)| (path.0.bytes(), fields))
    }

    fn tree_from(&self, from: Bound<&[u8]>) -> impl Iterator<Item = (&Path, &Hash)> {
        self.paths.range::<[u8], _>((from, Unbounded))
    }

    /// Counts the paths that start with `prefix`.
    pub fn count_prefix(&self, prefix: &[u8]) -> usize {
        if prefix.is_empty() {
            return self.len();
        }
        let paths = self.iter_from(Included(prefix));
        let matching = paths.take_while(|(path, _)| path.starts_with(prefix));
        matching.count()
    }

    /// Iterates over the paths that are prefixes of `text`, longest first.
    pub fn prefixes<'a>(&'a self, text: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a Hash)> {
        let mut end = Some(text.len());
        std::iter::from_fn(move || {
            loop {
                // The greatest path <= `rest` is either the longest match, or its common prefix with `rest` bounds the
                // length of any match.
                let rest = &text[..end?];
                let before = (Unbounded, Included(rest));
                let (path, fields) = self.paths.range::<[u8], _>(before).next_back()?;
                let path = path.0.bytes();
                let common = common_prefix_len(path, rest);
                if common == path.len() {
                    end = common.checked_sub(1);
                    return Some((path, fields));
                }
                end = Some(common);
            }
        })
    }

    /// Returns heap usage in bytes, extrapolated from the first `samples` paths (0 means all).
    pub fn memory(&self, samples: usize) -> usize {
        let limit = if samples == 0 { usize::MAX } else { samples };
        let (mut bytes, mut seen) = (0, 0);
        for (path, fields) in self.paths.iter().take(limit) {
            bytes += PATH_OVERHEAD + path.0.memory() + fields.memory(samples);
            seen += 1;
        }
        let all = bytes as u128 * self.len() as u128 / seen.max(1) as u128;
        usize::try_from(all).unwrap_or(usize::MAX)
    }
}

fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    let pairs = a.iter().zip(b);
    pairs.take_while(|(a, b)| a == b).count()
}

impl CompactInSteps for PathHash {
    fn compact_step(&mut self, at: &mut Cursor, compactor: &mut Compactor) -> bool {
        let after = at.name.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let Some((path, hash)) = self
            .paths
            .range_mut::<[u8], _>((after, Bound::Unbounded))
            .next()
        else {
            compactor.map(&mut self.paths);
            return true;
        };
        if hash.compact_step(at.inner(), compactor) {
            let name = path.0.bytes().to_vec();
            if compactor.should_move(path.0.bytes())
                && let Some((path, hash)) = self.paths.remove_entry(name.as_slice())
            {
                self.paths.insert(path.clone(), hash);
            }
            at.advance_if(true);
            at.name = Some(name);
        }
        false
    }
}
