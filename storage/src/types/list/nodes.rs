//! Converts between a list and a sequence of listpacks, its RDB representation.

use std::io;

use super::{List, NODE_BYTES, Quicklist, SizeLimit};
use crate::Thresholds;
use crate::keyspace::tier::Overflow;
use crate::types::listpack::Listpack;

impl List {
    /// Iterates over the listpacks from head to tail.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Listpack> {
        (0..self.node_count()).map(|node| self.node(node).expect("node index is in range"))
    }
}

/// Builds a list from listpacks. As in Redis, a single listpack within the limits keeps that encoding; anything else
/// becomes a quicklist.
#[derive(Default)]
pub(crate) struct ListBuilder {
    /// The last listpack, which may be the only one.
    last: Option<Listpack>,
    quicklist: Quicklist,
    unchecked: usize,
}

impl ListBuilder {
    pub(crate) fn push(&mut self, pack: Listpack, overflow: &Overflow) -> io::Result<()> {
        if !pack.is_empty()
            && let Some(previous) = self.last.replace(pack)
        {
            let size = previous.size();
            self.append(previous);
            self.quicklist
                .nodes
                .overflow(overflow, &mut self.unchecked, size)?;
        }
        Ok(())
    }

    fn append(&mut self, pack: Listpack) {
        if pack.size() > NODE_BYTES && pack.len() > 1 {
            pack.split(NODE_BYTES)
                .for_each(|piece| self.quicklist.append(piece));
        } else {
            self.quicklist.append(pack);
        }
    }

    /// Returns `None` if all listpacks were empty.
    pub(crate) fn finish(mut self, limits: &Thresholds) -> Option<List> {
        let last = self.last.take()?;
        let bound = SizeLimit::from_config(limits);
        if self.quicklist.len == 0
            && last.size() <= bound.bytes
            && (bound.elements == usize::MAX || last.len() <= bound.elements)
        {
            return Some(List::Packed(last));
        }
        self.append(last);
        Some(List::Quicklist(Box::new(self.quicklist)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StrRef;

    fn pack(elements: std::ops::Range<usize>) -> Listpack {
        elements.map(|n| format!("element {n}")).collect()
    }

    fn build(nodes: Vec<Listpack>, limits: &Thresholds) -> Option<List> {
        let mut builder = ListBuilder::default();
        nodes
            .into_iter()
            .for_each(|node| builder.push(node, &Overflow::Keep).unwrap());
        builder.finish(limits)
    }

    fn check(nodes: Vec<Listpack>, limits: &Thresholds, encoding: &str) {
        let expected: Vec<Vec<u8>> = nodes
            .iter()
            .flat_map(|node| node.iter().map(StrRef::to_vec))
            .collect();
        let list = build(nodes, limits).expect("list is not empty");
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
        assert!(build(vec![Listpack::new()], &limits).is_none());
        assert!(build(Vec::new(), &limits).is_none());
    }
}
