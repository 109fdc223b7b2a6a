//! Converts between a list and a sequence of listpacks, its RDB representation.

use std::collections::VecDeque;

use super::{List, NODE_BYTES, Quicklist, SizeLimit};
use crate::Thresholds;
use crate::listpack::Listpack;

impl List {
    /// Iterates over the listpacks from head to tail.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Listpack> {
        self.nodes_from(0)
    }

    pub(crate) fn nodes_from(&self, first: usize) -> impl ExactSizeIterator<Item = &Listpack> {
        (first..self.node_count()).map(|node| self.node(node).expect("node index is in range"))
    }

    /// Builds a list from listpacks, or returns `None` if all are empty. As in Redis, a single listpack within the
    /// limits keeps that encoding; anything else becomes a quicklist.
    pub fn from_nodes(nodes: Vec<Listpack>, limits: &Thresholds) -> Option<Self> {
        let mut nodes: VecDeque<Listpack> = nodes.into();
        nodes.retain(|node| !node.is_empty());
        let bound = SizeLimit::from_config(limits);
        if let [only] = nodes.make_contiguous()
            && only.size() <= bound.bytes
            && (bound.elements == usize::MAX || only.len() <= bound.elements)
        {
            return nodes.pop_front().map(List::Packed);
        }
        if nodes.iter().any(|node| node.size() > NODE_BYTES) {
            nodes = nodes
                .into_iter()
                .flat_map(|node| node.split(NODE_BYTES).collect::<Vec<_>>())
                .collect();
        }
        (!nodes.is_empty()).then(|| List::Quicklist(Box::new(Quicklist::new(nodes))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StrRef;

    fn pack(elements: std::ops::Range<usize>) -> Listpack {
        elements.map(|n| format!("element {n}")).collect()
    }

    fn check(nodes: Vec<Listpack>, limits: &Thresholds, encoding: &str) {
        let expected: Vec<Vec<u8>> = nodes
            .iter()
            .flat_map(|node| node.iter().map(StrRef::to_vec))
            .collect();
        let list = List::from_nodes(nodes, limits).expect("list is not empty");
        let elements: Vec<Vec<u8>> = list.iter().map(StrRef::to_vec).collect();
        assert_eq!((list.len(), list.encoding()), (expected.len(), encoding));
        assert_eq!(elements, expected);
        assert_eq!(list.nodes().map(Listpack::len).sum::<usize>(), list.len());
        assert!(list.nodes().len() == 1 || list.nodes().all(|node| node.size() <= NODE_BYTES));
    }

    #[test]
    fn encoding_depends_on_node_count_and_limits() {
        let mut limits = Thresholds::default();
        check(vec![pack(0..300)], &limits, "listpack");
        check(vec![Listpack::new(), pack(0..3)], &limits, "listpack");
        check(vec![pack(0..3), pack(3..4)], &limits, "quicklist");
        check(
            vec![pack(0..5_000), pack(5_000..5_010)],
            &limits,
            "quicklist",
        );
        limits.list_max_listpack_size = 3;
        check(vec![pack(0..3)], &limits, "listpack");
        check(vec![pack(0..4)], &limits, "quicklist");
        assert!(List::from_nodes(vec![Listpack::new()], &limits).is_none());
        assert!(List::from_nodes(Vec::new(), &limits).is_none());
    }
}
