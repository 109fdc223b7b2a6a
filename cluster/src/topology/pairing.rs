//! Distributes the replicas of a new or restored cluster over regions and availability zones.
//!
//! Those are not in the Raft log, so the layout cannot use them when it is applied. The Raft leader therefore assigns
//! the other replicas before it admits the last node, for which the layout then has only one shard left.

use std::net::IpAddr;

use super::{Admission, Change, Kind, Layout, Topology};
use crate::id::NodeId;
use crate::location::Location;

#[derive(Debug, Clone, Copy)]
struct Placed<'a> {
    id: NodeId,
    location: &'a Location,
    host: Option<IpAddr>,
}

impl Topology {
    /// Whether admitting this node would apply a layout with replicas.
    pub(crate) fn is_completed_by(&self, joiner: &Admission) -> bool {
        self.layout.is_some_and(|layout| {
            let data = self.members.values().filter(|it| it.kind == Kind::Data);
            layout.replicas > 0
                && joiner.kind == Kind::Data
                && self.member(joiner.node).is_none()
                && data.count() + 1 == layout.nodes()
        })
    }

    /// Returns the next change that must precede the admission of the last node. Earlier changes do not alter the
    /// plan, so a new Raft leader continues it.
    pub(crate) fn next_pairing<'a>(
        &self,
        joiner: &Admission,
        location_of: impl Fn(NodeId) -> Option<&'a Location>,
    ) -> Option<Change> {
        let placed = |id, host| Placed {
            id,
            location: location_of(id).unwrap_or(Location::UNSPECIFIED),
            host,
        };
        let mut members = Vec::from_iter(self.members.iter().filter(|it| it.1.kind == Kind::Data));
        members.sort_by_key(|(_, member)| member.raft_id);
        let wanted = usize::from(self.layout?.primaries);
        let (mut shards, mut replicas) = (Vec::new(), Vec::new());
        for (&id, member) in members {
            match shards.len() < wanted && self.is_primary(id) {
                true => shards.push(vec![placed(id, member.address.ip)]),
                false => replicas.push(placed(id, member.address.ip)),
            }
        }
        replicas.push(placed(joiner.node, joiner.address.ip));
        distribute(&mut shards, replicas);
        let shard_of = |node| self.member(node).map(|member| member.shard);
        shards.iter().find_map(|shard| {
            let primary = shard[0].id;
            let mut replicas = shard.iter().map(|it| it.id).filter(|&it| it != joiner.node);
            let node = replicas.find(|&it| shard_of(it) != shard_of(primary))?;
            Some(Change::Replicate { node, primary })
        })
    }

    /// Returns the next assignment of a replica in a restored cluster, once all nodes of the layout have joined.
    pub(crate) fn next_restored_pairing<'a>(
        &self,
        layout: Layout,
        location_of: impl Fn(NodeId) -> Option<&'a Location>,
    ) -> Option<Change> {
        let has_slots = |node| {
            let shard = self
                .member(node)
                .and_then(|member| self.shards.get(&member.shard));
            shard.is_some_and(|shard| !shard.slots.is_empty())
        };
        let mut shards = Vec::new();
        let mut replicas = Vec::new();
        for (&id, member) in self.members.iter().filter(|it| it.1.kind == Kind::Data) {
            let node = Placed {
                id,
                location: location_of(id).unwrap_or(Location::UNSPECIFIED),
                host: member.address.ip,
            };
            if self.is_primary(id) && has_slots(id) {
                shards.push(vec![node]);
            } else {
                replicas.push(node);
            }
        }
        if replicas.len() < shards.len() * usize::from(layout.replicas) {
            return None;
        }
        distribute(&mut shards, replicas);
        let planned = shards.iter().find_map(|shard| {
            let primary = shard[0].id;
            let node = shard.iter().find(|node| !has_slots(node.id))?.id;
            let size = 1 + self.replicas(self.member(primary)?.shard).count();
            (size < shard.len()).then_some(Change::Replicate { node, primary })
        });
        // A failover changes the plan, but nodes that have data stay in their shards.
        planned.or_else(|| self.next_replica())
    }
}

/// Adds the replicas to the shards, each of which starts with its primary.
fn distribute<'a>(shards: &mut [Vec<Placed<'a>>], replicas: Vec<Placed<'a>>) {
    for replica in replicas {
        if let Some(smallest) = shards.iter_mut().min_by_key(|shard| shard.len()) {
            smallest.push(replica);
        }
    }
    while exchange_replicas(shards) {}
}

/// Makes each exchange of two replicas that lowers the overlap. Returns whether there was one.
fn exchange_replicas(shards: &mut [Vec<Placed<'_>>]) -> bool {
    let seats = shards.iter().enumerate();
    let seats =
        Vec::from_iter(seats.flat_map(|(at, it)| (1..it.len()).map(move |seat| (at, seat))));
    let mut has_changed = false;
    for &(a, i) in &seats {
        if overlap(&shards[a], i, shards[a][i]) == [0; 3] {
            continue;
        }
        for &(b, j) in seats.iter().filter(|(b, _)| *b != a) {
            let cost = |in_a, in_b| {
                let (first, second) = (overlap(&shards[a], i, in_a), overlap(&shards[b], j, in_b));
                [0, 1, 2].map(|domain| first[domain] + second[domain])
            };
            let (first, second) = (shards[a][i], shards[b][j]);
            if cost(second, first) < cost(first, second) {
                (shards[a][i], shards[b][j], has_changed) = (second, first, true);
            }
        }
    }
    has_changed
}

/// Counts the nodes that would share a region, a zone and a host with `node` at index `seat` of the shard.
fn overlap(shard: &[Placed<'_>], seat: usize, node: Placed<'_>) -> [usize; 3] {
    let peers = || shard[..seat].iter().chain(&shard[seat + 1..]);
    [
        peers()
            .filter(|it| it.location.region == node.location.region)
            .count(),
        peers().filter(|it| it.location == node.location).count(),
        peers().filter(|it| it.host == node.host).count(),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::id::{ClusterId, ShardId};
    use crate::id_generator::IdGenerator;
    use crate::topology::Address;

    fn admission(number: u8) -> Admission {
        Admission {
            node: NodeId::new([number; 20]),
            join_seq: 0,
            kind: Kind::Data,
            address: Address {
                ip: Some([10, 0, 0, number].into()),
                port: 7000,
                bus_port: 17000,
                hostname: String::new(),
                tls_port: 0,
            },
        }
    }

    #[test]
    fn no_shard_has_two_nodes_in_a_region_or_a_zone_whatever_the_order_of_joining() {
        for seed in 0..1200 {
            let mut random = IdGenerator::new(seed);
            let [primaries, replicas, extra, ..] = random.id();
            let layout = Layout {
                primaries: u16::from(2 + primaries % 5),
                replicas: u16::from(1 + replicas % 3),
            };
            let count = usize::from(layout.replicas + 1) + usize::from(extra % 2);
            // With regions, every node has a separate zone, which says nothing about its region.
            let has_regions = seed % 4 >= 2;
            let names = ["a", "b", "c", "d", "e"];
            let mut zones = Vec::from_iter((0..layout.nodes()).map(|it| names[it % count]));
            zones.sort_by_cached_key(|_| random.id());
            let zone_of = |node: NodeId| zones[usize::from(node.bytes()[0])];
            let locations = Vec::from_iter(zones.iter().enumerate().map(|(number, &name)| {
                if !has_regions {
                    return Location::in_zone(name);
                }
                Location {
                    region: name.to_owned(),
                    zone: number.to_string(),
                }
            }));
            let shard = |number| ShardId::new([number; 20]);
            let mut topology =
                Topology::single_node(ClusterId::new([9; 20]), shard(0), admission(0));
            // A restored cluster has its slots before it has replicas.
            let is_restored = seed % 2 == 1;
            topology.set_layout(Some(Layout {
                replicas: if is_restored { 0 } else { layout.replicas },
                ..layout
            }));
            let announced = |node: NodeId| locations.get(usize::from(node.bytes()[0]));
            for number in (1..).take(layout.nodes() - 1) {
                let joiner = admission(number);
                while topology.is_completed_by(&joiner)
                    && let Some(change) = topology.next_pairing(&joiner, announced)
                {
                    topology.apply(&change).expect("a valid change");
                }
                topology.admit(shard(number), joiner);
                topology.apply_layout();
                while is_restored
                    && let Some(change) = topology.next_restored_pairing(layout, announced)
                {
                    topology.apply(&change).expect("a valid change");
                }
            }
            assert_eq!(topology.shards().len(), usize::from(layout.primaries));
            for (&id, shard) in topology.shards() {
                let nodes = topology.replicas(id).map(|it| it.0).chain([shard.primary]);
                let found = BTreeSet::from_iter(nodes.map(zone_of)).len();
                assert_eq!(
                    found,
                    usize::from(layout.replicas + 1),
                    "seed {seed}: {zones:?}"
                );
            }
        }
    }
}
