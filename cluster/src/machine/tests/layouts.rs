//! Automatic assignment of roles and slots in a new cluster.

use super::*;

impl Net {
    /// Starts a new node with a layout of three primaries with one replica each.
    fn add_node_with_layout(&mut self, number: u8) {
        let options = NodeOptions {
            node: node(number),
            kind: Kind::Data,
            address: Net::address(number),
            group: None,
            layout: Some(Layout {
                primaries: 3,
                replicas: 1,
            }),
            has_seeds: false,
            seed: u64::from(number),
        };
        let (machine, effects) = Machine::create(options);
        self.machines.insert(node(number), machine);
        self.run_effects(node(number), effects);
    }

    /// Returns the slot and replica counts of each shard in the topology of `observer`.
    fn shards(&self, observer: u8) -> Vec<(usize, usize)> {
        let topology = self.machine(observer).topology();
        let shards = topology.shards().iter();
        shards
            .map(|(&id, shard)| (shard.slots.len(), topology.replicas(id).count()))
            .collect()
    }
}

#[test]
fn six_nodes_form_cluster_through_one_seed() {
    let mut net = Net {
        loss_percent: 20,
        ..Net::default()
    };
    (1..=6).for_each(|number| net.add_node_with_layout(number));
    // Each node retries the MEET, as it does with `cluster-seeds`.
    for _ in 0..20 {
        for number in [6, 2, 5, 3, 4] {
            let client = net.client();
            let (ip, bus_port) = (LOCALHOST, port(1));
            let event = Event::Meet {
                client,
                ip,
                bus_port,
            };
            net.event(node(number), event);
        }
        net.tick(40);
    }
    net.loss_percent = 0;
    net.tick(200);
    net.assert_converged(1..=6);
    let mut shards = net.shards(1);
    shards.sort_unstable();
    assert_eq!(shards, [(5461, 1), (5461, 1), (5462, 1)]);
    // A restart does not apply the layout again.
    let before = net.machine(1).topology().clone();
    (1..=6).for_each(|number| net.restart(number));
    net.tick(200);
    assert_eq!(net.machine(1).topology(), &before);
}

#[test]
fn node_removed_from_incomplete_cluster_keeps_layout() {
    let mut net = Net::default();
    (1..=7).for_each(|number| net.add_node_with_layout(number));
    net.meet(2, 1).unwrap();
    net.tick(40);
    net.propose(1, Proposal::Forget(node(2))).unwrap();
    net.tick(80);
    assert_eq!(net.machine(2).topology().members().len(), 1);
    for number in 3..=7 {
        net.meet(number, 2).unwrap();
    }
    net.tick(80);
    net.assert_converged(2..=7);
    assert_eq!(net.shards(2).len(), 3);
}
