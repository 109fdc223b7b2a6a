//! Exposes the HNSW graphs of search indexes to the task that caches them in files.

pub use almandine_search::{Graph, GraphError, GraphFile, GraphId, Lag, Restored};

use crate::execution::Engine;

impl Engine {
    /// Returns `None` while the dataset is loaded or replaced, when a missing index has not been dropped.
    pub fn search_graphs(&self) -> Option<Vec<Graph>> {
        let indexes = &self.core.registries.search.indexes;
        self.core.has_valid_dataset().then(|| indexes.graphs())
    }
}
