//! INFO search, and the metrics of the same names.

use super::Source;
use super::fields::Fields;
use super::fields::Figure;

#[derive(Debug, Clone)]
pub struct Search {
    pub gauges: Vec<Figure>,
}

impl Search {
    pub fn collect(source: &Source<'_>) -> Search {
        let search = &source.registries.search;
        let it = search.indexes.summary();
        let gauges = [
            ("search_number_of_indexes", it.indexes, "Search indexes."),
            (
                "search_indexes_building",
                it.building,
                "Indexes that are still reading older keys.",
            ),
            (
                "search_indexes_failed",
                it.failed,
                "Indexes that do not fit within maxmemory.",
            ),
            (
                "search_documents",
                it.documents,
                "This node's documents in all indexes.",
            ),
            (
                "search_indexing_failures",
                it.failures,
                "Rejections of keys with invalid values by the current indexes.",
            ),
            (
                "search_unlinked_vectors",
                it.unlinked_vectors,
                "Vectors that are not in an HNSW graph yet.",
            ),
            (
                "search_index_bytes",
                it.index_memory,
                "Memory of all indexes.",
            ),
            (
                "search_query_bytes",
                it.query_memory,
                "Memory of running queries and open cursors.",
            ),
            (
                "search_running_queries",
                search.jobs.len() as u64,
                "Queries that have yielded or wait for other nodes.",
            ),
            ("search_cursors", it.cursors, "Open cursors."),
        ];
        Search {
            gauges: gauges
                .map(|(name, value, help)| Figure { name, help, value })
                .into(),
        }
    }

    pub fn fields(&self, out: &mut impl Fields) {
        self.gauges
            .iter()
            .for_each(|it| out.number(it.name, it.value));
    }
}
