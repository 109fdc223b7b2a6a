//! Searches in vector sets that take long: they rest while others are served.

use std::collections::VecDeque;

use almandine_storage::vector::Search;

/// Searches that rest, by their clients and sets, the one whose turn is next first.
#[derive(Debug, Default)]
pub struct Searches(VecDeque<SuspendedSearch>);

#[derive(Debug)]
struct SuspendedSearch {
    client: u64,
    /// What tells the set from others.
    set: u64,
    search: Search,
}

impl Searches {
    /// Whose turn is next.
    pub(crate) fn next(&self) -> Option<u64> {
        self.0.front().map(|resting| resting.client)
    }

    /// A client wants nothing any more.
    pub(crate) fn forget(&mut self, client: u64) {
        self.0.retain(|resting| resting.client != client);
    }

    /// A search rests until all others have had a turn.
    pub(crate) fn suspend(&mut self, client: u64, set: u64, search: Search) {
        self.0.push_back(SuspendedSearch {
            client,
            set,
            search,
        });
    }

    /// The search of a client in a set.
    pub(crate) fn take(&mut self, client: u64, set: u64) -> Option<Search> {
        let place = self.0.iter().position(|resting| resting.client == client)?;
        let resting = self.0.remove(place)?;
        (resting.set == set).then_some(resting.search)
    }
}
