//! Automatic assignment of roles and slots in a new cluster.

use super::*;

impl Net {
    /// Starts a new node with a layout of three primaries with one replica each.
    fn begin(&mut self, number: u8) {
        let founder = Founder {
            node: node(number),
            kind: Kind::Data,
            address: Net::address(number),
            group: None,
            layout: Some(Layout {
                primaries: 3,
                replicas: 1,
            }),
            seed: u64::from(number),
        };
        let (machine, effects) = Machine::found(founder);
        self.machines.insert(node(number), machine);
        self.carry(node(number), effects);
    }

    /// Returns the slot and replica counts of each shard in the topology of `observer`.
    fn shards(&self, by: u8) -> Vec<(usize, usize)> {
        let topology = self.machine(by).topology();
        let shards = topology.shards().iter();
        shards
            .map(|(&id, shard)| (shard.slots.len(), topology.replicas(id).count()))
            .collect()
    }
}

#[test]
fn six_new_nodes_that_meet_at_one_become_a_whole_cluster() {
    let mut net = Net {
        loss: 20,
        ..Net::default()
    };
    (1..=6).for_each(|number| net.begin(number));
    // Each node retries the MEET, as it does with `cluster-seeds`.
    for _ in 0..20 {
        for number in [6, 2, 5, 3, 4] {
            let client = net.client();
            let (ip, bus_port) = (HERE, port(1));
            let event = Event::Meet {
                client,
                ip,
                bus_port,
            };
            net.event(node(number), event);
        }
        net.tick(40);
    }
    net.loss = 0;
    net.tick(200);
    net.agree(1..=6);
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
fn who_leaves_before_the_cluster_is_complete_may_begin_another() {
    let mut net = Net::default();
    (1..=7).for_each(|number| net.begin(number));
    net.meet(2, 1).unwrap();
    net.tick(40);
    net.propose(1, Order::Forget(node(2))).unwrap();
    net.tick(80);
    assert_eq!(net.machine(2).topology().members().len(), 1);
    for number in 3..=7 {
        net.meet(number, 2).unwrap();
    }
    net.tick(80);
    net.agree(2..=7);
    assert_eq!(net.shards(2).len(), 3);
}
