//! Finds the indexes that cover a key, at a cost that does not depend on their number.

use foldhash::HashMap;

/// The key prefixes of numbered indexes, for use on any thread.
#[derive(Debug, Default)]
pub struct Prefixes {
    /// In the order of their lengths.
    tables: Vec<Table>,
}

/// The prefixes of one length.
#[derive(Debug)]
struct Table {
    length: usize,
    indexes: HashMap<Vec<u8>, Vec<usize>>,
}

/// Leaves out the prefixes that start with another, so that a key has at most one.
fn shortest(prefixes: &[Vec<u8>]) -> Vec<&Vec<u8>> {
    let mut sorted = Vec::from_iter(prefixes);
    sorted.sort_unstable();
    sorted.dedup_by(|longer, shorter| longer.starts_with(shorter));
    sorted
}

impl Prefixes {
    /// Returns the numbers of the indexes that cover a key, each once.
    pub fn matching(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let tables = self
            .tables
            .iter()
            .take_while(|table| table.length <= key.len());
        tables
            .filter_map(|table| table.indexes.get(&key[..table.length]))
            .flatten()
            .copied()
    }

    fn position(&self, prefix: &[u8]) -> Result<usize, usize> {
        self.tables
            .binary_search_by_key(&prefix.len(), |table| table.length)
    }

    pub(crate) fn insert(&mut self, index: usize, prefixes: &[Vec<u8>]) {
        for prefix in shortest(prefixes) {
            let at = self.position(prefix).unwrap_or_else(|at| {
                self.tables.insert(
                    at,
                    Table {
                        length: prefix.len(),
                        indexes: HashMap::default(),
                    },
                );
                at
            });
            self.tables[at]
                .indexes
                .entry(prefix.clone())
                .or_default()
                .push(index);
        }
    }

    pub(crate) fn remove(&mut self, index: usize, prefixes: &[Vec<u8>]) {
        for prefix in shortest(prefixes) {
            if let Ok(at) = self.position(prefix)
                && let Some(indexes) = self.tables[at].indexes.get_mut(prefix)
            {
                indexes.retain(|other| *other != index);
                if indexes.is_empty() {
                    self.tables[at].indexes.remove(prefix);
                }
            }
        }
        self.tables.retain(|table| !table.indexes.is_empty());
    }
}
