//! The HNSW graphs of all indexes.

#[cfg(test)]
mod tests;

use super::Indexes;
use crate::index::Graph;

impl Indexes {
    /// Returns the graphs that deserve a file, or may once their index is built. It visits every index.
    pub fn graphs(&self) -> Vec<Graph> {
        self.roster.iter().flat_map(Graph::all_of).collect()
    }
}
