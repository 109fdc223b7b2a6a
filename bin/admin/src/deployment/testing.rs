//! Builds nodes for the tests of decisions, which contact none of them.

use almandine_cluster::slot::Slot;
use almandine_health::FailoverSettings;

use super::discovery::new_node;
use super::{Node, Role, State, Usage, Usages};
use crate::client::{Address, Fields};

impl Node {
    /// Returns a healthy node. Its ID and host are `name`, and `info` has the lines of INFO, separated by spaces.
    pub(crate) fn example(name: &str, role: Role, info: &str) -> Node {
        let address = Address {
            host: name.to_owned(),
            port: 6379,
        };
        let mut node = new_node(name, address, role);
        node.info = Ok(Fields::parse(&info.replace(' ', "\r\n")));
        node.health.state = State::Up;
        node.health.is_replica = role == Role::Replica;
        node.health.failover = Some(FailoverSettings {
            is_promotable: true,
            ..FailoverSettings::default()
        });
        node
    }

    /// Gives it a range of slots, such as `0-8191`.
    pub(crate) fn owning(mut self, range: &str) -> Node {
        self.slots = Slot::parse_range(range).unwrap().collect();
        self
    }
}

impl Usages {
    pub(crate) fn of_one(db: usize, usage: Usage) -> Usages {
        Usages([(db, usage)].into())
    }
}
