//! Tracks which entries of `cluster-seeds`, the addresses that a new node contacts to join, are known to be members.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::id::NodeId;
use crate::topology::{Member, Topology};

/// If every node of a large cluster dialled every other, forming it would be quadratic.
const DIALS_MAX: usize = 8;

/// The configured seeds, and what is known about each.
#[derive(Debug, Default)]
pub struct Seeds {
    /// Each entry with the bus addresses that it resolved to.
    entries: Vec<(String, Vec<SocketAddr>)>,
    /// The node that last responded at an address. It may announce another address, for example behind a proxy.
    responders: BTreeMap<SocketAddr, NodeId>,
    /// Counts the calls of [`Seeds::next_dials`].
    turn: usize,
}

impl Seeds {
    /// Sets the entries. Existing entries keep their resolved addresses.
    pub fn configure(&mut self, names: &[String]) {
        let known: BTreeMap<_, _> = std::mem::take(&mut self.entries).into_iter().collect();
        let entry = |name: &String| (name.clone(), known.get(name).cloned().unwrap_or_default());
        self.entries = names.iter().map(entry).collect();
    }

    /// Records the result of a DNS lookup.
    pub fn record_resolution(&mut self, name: &str, addresses: &[SocketAddr]) {
        for (_, known) in self.entries.iter_mut().filter(|(entry, _)| entry == name) {
            addresses.clone_into(known);
        }
        let entries = &self.entries;
        self.responders.retain(|addr, _| is_listed(entries, *addr));
    }

    /// Records which node responded at an address.
    pub fn record_responder(&mut self, address: SocketAddr, node: NodeId) {
        if is_listed(&self.entries, address) {
            self.responders.insert(address, node);
        }
    }

    /// Selects the addresses to dial now: those of the first entry, which starts a new cluster, and the rest in turns.
    pub fn next_dials(
        &mut self,
        resolved: BTreeSet<SocketAddr>,
        myself: NodeId,
    ) -> BTreeSet<SocketAddr> {
        let (mut dials, rest): (BTreeSet<_>, BTreeSet<_>) =
            resolved.into_iter().partition(|&it| self.is_first(it));
        self.turn += 1;
        let start = (usize::from(myself.bytes()[0]) + self.turn * DIALS_MAX) % rest.len().max(1);
        dials.extend(rest.iter().cycle().skip(start).take(DIALS_MAX));
        dials
    }

    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    /// Whether the first entry resolves to this address.
    pub(super) fn is_first(&self, address: SocketAddr) -> bool {
        is_listed(self.entries.get(..1).unwrap_or_default(), address)
    }

    /// Whether the first entry resolves to a member of `topology`.
    pub(super) fn is_first_in(&self, topology: &Topology) -> bool {
        let mut addresses = self.entries.iter().take(1).flat_map(|(_, known)| known);
        addresses.any(|&address| {
            topology
                .members()
                .iter()
                .any(|(&node, member)| self.is_at(address, node, member))
        })
    }

    fn is_at(&self, address: SocketAddr, node: NodeId, member: &Member) -> bool {
        let announced = (member.address.ip, member.address.bus_port);
        announced == (Some(address.ip()), address.port())
            || self.responders.get(&address) == Some(&node)
    }

    /// The entries that are not known to be members of `topology`.
    pub fn missing<'a>(&'a self, topology: &'a Topology) -> impl Iterator<Item = &'a str> {
        let is_member = move |addr: &SocketAddr| {
            topology
                .members()
                .iter()
                .any(|(&node, member)| self.is_at(*addr, node, member))
        };
        // A name may resolve to several nodes, or to one node that listens in only one address family.
        let has_joined = move |addresses: &[SocketAddr]| {
            [true, false].into_iter().any(|is_ipv4| {
                let family = addresses.iter().filter(|addr| addr.is_ipv4() == is_ipv4);
                family.clone().next().is_some() && family.clone().all(is_member)
            })
        };
        let missing = self
            .entries
            .iter()
            .filter(move |(_, addr)| !has_joined(addr));
        missing.map(|(name, _)| name.as_str())
    }
}

fn is_listed(entries: &[(String, Vec<SocketAddr>)], address: SocketAddr) -> bool {
    entries.iter().any(|(_, known)| known.contains(&address))
}
