//! Long vector set searches, which are suspended so that other clients can be served.

use std::collections::VecDeque;

use almandine_storage::types::vector::Search;

/// A round-robin queue of suspended searches.
#[derive(Debug, Default)]
pub struct VectorSearches(VecDeque<SuspendedSearch>);

#[derive(Debug)]
struct SuspendedSearch {
    client: u64,
    /// Identity of the vector set.
    set: u64,
    search: Search,
}

impl VectorSearches {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the client whose search runs next.
    pub(crate) fn next(&self) -> Option<u64> {
        self.0.front().map(|suspended| suspended.client)
    }

    /// Cancels the client's search.
    pub(crate) fn cancel(&mut self, client: u64) {
        self.0.retain(|suspended| suspended.client != client);
    }

    /// Puts a search at the back of the queue.
    pub(crate) fn suspend(&mut self, client: u64, set: u64, search: Search) {
        self.0.push_back(SuspendedSearch {
            client,
            set,
            search,
        });
    }

    /// Removes the client's search and returns it if it belongs to `set`.
    pub(crate) fn take(&mut self, client: u64, set: u64) -> Option<Search> {
        let index = self
            .0
            .iter()
            .position(|suspended| suspended.client == client)?;
        let suspended = self.0.remove(index)?;
        (suspended.set == set).then_some(suspended.search)
    }
}
