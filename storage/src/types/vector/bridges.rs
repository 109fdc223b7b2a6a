//! Keeps the clusters of a graph connected.
//!
//! The links between tight clusters are the longest ones, so a full node that drops its farthest link cuts them. Links
//! are bidirectional, so no way back remains either. These methods drop links that have a detour instead.

use super::graph::Graph;
use super::search::Neighbour;
use super::vectors::Vectors;

/// Bounds the links of a node that are checked for a detour, and the detours per link.
const CHECKS_MAX: usize = 32;

/// What a new link contributes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// It leads where no other link does.
    Bridge,
    /// It only shortens a path.
    Shortcut,
}

impl Graph {
    /// Drops a link of `node` if it is full, in favour of a new one of `length`. Returns whether the new one may be added.
    pub(super) fn admit_link(
        &mut self,
        vectors: &Vectors,
        node: u32,
        level: usize,
        length: f32,
        need: Need,
    ) -> bool {
        let links = self.node(node).links(level);
        if links.len() < self.max_links(level) {
            return true;
        }
        let mut by_index = Vec::new();
        vectors.distances(vectors.get(node), links, &mut by_index);
        let mut droppable = by_index.clone();
        droppable.retain(|link| need == Need::Bridge || link.distance() > length);
        droppable.sort_unstable();
        by_index.sort_unstable_by_key(|link| link.index());
        let mut farthest_first = droppable
            .iter()
            .rev()
            .filter(|link| self.can_spare_link(link.index(), level));
        let redundant = farthest_first
            .clone()
            .take(CHECKS_MAX)
            .find(|link| self.has_detour(vectors, **link, &by_index, level));
        let dropped = redundant.or_else(|| {
            farthest_first
                .next()
                .filter(|link| need == Need::Bridge && link.distance() > length)
        });
        if let Some(link) = dropped {
            self.remove_link(node, link.index(), level);
        }
        dropped.is_some()
    }

    /// Whether `link` is the longest side of a triangle with one of the same node's `links`, which are sorted by index.
    fn has_detour(
        &self,
        vectors: &Vectors,
        link: Neighbour,
        links: &[Neighbour],
        level: usize,
    ) -> bool {
        let is_nearer = |corner: &&u32| {
            links
                .binary_search_by_key(*corner, |other| other.index())
                .is_ok_and(|at| links[at] < link)
        };
        let corners = self.node(link.index()).links(level).iter();
        let mut side = Vec::new();
        corners.filter(is_nearer).take(CHECKS_MAX).any(|corner| {
            side.clear();
            vectors.distances(vectors.get(link.index()), &[*corner], &mut side);
            side[0].distance() <= link.distance()
        })
    }

    /// Joins the former neighbours of a removed node with a spanning tree, and returns which of them gained a link.
    /// `pairs` holds distances and offsets into `nodes`, nearest first.
    pub(super) fn bridge_gap(
        &mut self,
        vectors: &Vectors,
        nodes: &[u32],
        pairs: &[(Neighbour, usize, usize)],
        level: usize,
    ) -> Vec<bool> {
        let mut groups = Vec::from_iter(0..nodes.len());
        for &(_, one, other) in pairs {
            if groups[one] != groups[other]
                && self.node(nodes[one]).links(level).contains(&nodes[other])
            {
                merge(&mut groups, one, other);
            }
        }
        let mut has_gained = vec![false; nodes.len()];
        let mut has_refused = vec![false; nodes.len()];
        for &(length, one, other) in pairs {
            if groups[one] == groups[other] || has_refused[one] || has_refused[other] {
                continue;
            }
            let refuses = |end: &usize| {
                !self.admit_link(vectors, nodes[*end], level, length.distance(), Need::Bridge)
            };
            if let Some(end) = [one, other].into_iter().find(refuses) {
                has_refused[end] = true;
            } else {
                self.add_link(nodes[one], nodes[other], level);
                has_gained[one] = true;
                has_gained[other] = true;
                merge(&mut groups, one, other);
            }
        }
        has_gained
    }
}

fn merge(groups: &mut [usize], one: usize, other: usize) {
    let from = groups[one];
    let to = groups[other];
    groups
        .iter_mut()
        .filter(|group| **group == from)
        .for_each(|group| *group = to);
}
