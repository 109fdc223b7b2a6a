//! Interprets what the nodes report.

pub(crate) use almandine_cluster::health::State;

use super::{Deployment, Mode, Node, Role};
use almandine_cluster::slot::SLOTS;

impl Node {
    pub(crate) fn is_durable(&self) -> bool {
        self.get("ack_mode") == Some("durable")
    }

    pub(crate) fn offset(&self) -> Option<u64> {
        self.number("master_repl_offset")
    }

    /// Returns how many replicas this primary needs to accept writes.
    pub(crate) fn required_replicas(&self) -> usize {
        let in_sync = self
            .numeric_param("min-insync")
            .filter(|_| self.is_durable())
            .map(|nodes| nodes.saturating_sub(1));
        in_sync
            .max(self.numeric_param("min-replicas-to-write"))
            .unwrap_or(0)
    }

    /// Whether its configuration allows an automatic promotion.
    pub(crate) fn is_promotable(&self) -> bool {
        self.number("slave_priority") != Some(0)
            && self.param("cluster-replica-no-failover") != Some("yes")
    }
}

impl Deployment {
    pub(crate) fn state(&self, node: &Node) -> State {
        if node.info.is_err() {
            return if node.is_suspected {
                State::Down
            } else {
                State::Unreachable
            };
        }
        let lacks_replicas = node
            .number("min_slaves_good_slaves")
            .is_some_and(|good| Some(good as usize) < node.numeric_param("min-replicas-to-write"));
        // The primary of a standby keeps its copy until the snapshot of a full resync has arrived.
        let serves_copy =
            node.site_link().is_some() && node.number("site_synced_slots") == Some(SLOTS as u64);
        match node.get("shard_state").or(node.get("group_state")) {
            _ if node.number("master_sync_in_progress") == Some(1) && !serves_copy => {
                State::Syncing
            }
            _ if node.number("loading") == Some(1) => State::Loading,
            Some("no-majority") => State::NoQuorum,
            Some("impaired") => State::Impaired,
            _ if node.get("aof_last_write_status") == Some("err") => State::Impaired,
            _ if node.get("replica_mismatch") == Some("key-counts") => State::Differs,
            _ if node.role == Role::Replica => self.replica_state(node),
            _ if node.slots.is_empty() => State::Up,
            Some("following") => State::Up,
            Some("waiting") => State::Waiting,
            _ if node.get("role") != Some("master") => State::Waiting,
            Some("no-replicas") => State::NoReplicas,
            _ if lacks_replicas => State::NoReplicas,
            _ => State::Up,
        }
    }

    fn replica_state(&self, replica: &Node) -> State {
        let Some(primary) = self
            .primary_of(replica)
            .filter(|_| replica.get("master_link_status") == Some("up"))
        else {
            return State::Disconnected;
        };
        // The primary lists its links by address. If that of the replica differs, as behind a proxy, all must be ready.
        let links: Vec<_> = primary
            .info
            .iter()
            .flat_map(|info| info.numbered("slave"))
            .map(|(_, link)| link)
            .collect();
        let ports = [
            Some(replica.address.port.into()),
            replica.number("tcp_port"),
        ];
        let own = links.iter().find(|link| {
            link.get("ip") == Some(&replica.address.host) && ports.contains(&link.number("port"))
        });
        let needs_in_sync = primary.is_durable()
            && !primary.slots.is_empty()
            && primary.get("role") == Some("master");
        let is_ready = match own {
            Some(link) => {
                link.get("state") == Some("online")
                    && (!needs_in_sync || link.get("insync") == Some("yes"))
            }
            None => {
                !needs_in_sync
                    || primary.number("insync_replicas")
                        >= Some(
                            self.replicas_of(primary)
                                .filter(|it| !it.is_suspected)
                                .count() as u64,
                        )
            }
        };
        if is_ready { State::Up } else { State::Syncing }
    }

    /// Returns two members of one shard that both accept writes, the one with the older epoch first.
    pub(crate) fn rival_primaries(&self) -> Option<[&Node; 2]> {
        let accepts_writes = |node: &&Node| {
            let state = node.get("shard_state").or(node.get("group_state"));
            node.get("role") == Some("master") && state == Some("ok")
        };
        self.primaries().filter(accepts_writes).find_map(|primary| {
            let mut rivals = [primary, self.replicas_of(primary).find(accepts_writes)?];
            rivals.sort_by_key(|it| {
                it.number("last_failover_epoch")
                    .max(it.number("group_epoch"))
            });
            Some(rivals)
        })
    }

    pub(crate) fn is_up(&self, node: &Node) -> bool {
        self.state(node) == State::Up
    }

    pub(crate) fn primary_of(&self, replica: &Node) -> Option<&Node> {
        self.by_id(replica.primary.as_ref()?)
    }

    pub(crate) fn synced_replicas(&self, primary: &Node) -> impl Iterator<Item = &Node> {
        self.replicas_of(primary)
            .filter(|replica| self.is_up(replica))
    }

    /// Returns how many bytes a replica is behind. The two offsets are read a moment apart.
    pub(crate) fn lag(&self, replica: &Node) -> Option<u64> {
        Some(
            self.primary_of(replica)?
                .offset()?
                .saturating_sub(replica.offset()?),
        )
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.is_voter())
    }

    /// Returns how many more voters could fail after the `lost` nodes, or `None` if there would be no quorum.
    pub(crate) fn spare_voters(&self, lost: impl Fn(&Node) -> bool) -> Option<usize> {
        let running = self
            .voters()
            .filter(|node| !node.is_suspected && !lost(node))
            .count();
        running.checked_sub(self.voters().count() / 2 + 1)
    }

    pub(crate) fn lacks_quorum(&self) -> bool {
        self.mode != Mode::Standalone && self.spare_voters(|_| false).is_none()
    }

    /// Returns the number of replicas that each shard of a cluster should have, if the operator has set one.
    pub(crate) fn wanted_replicas(&self) -> Option<usize> {
        match &self.layout {
            Some(layout) => layout.get("replicas")?.parse().ok(),
            None => self
                .nodes
                .iter()
                .find(|node| {
                    self.mode == Mode::Cluster && node.numeric_param("cluster-primaries") > Some(0)
                })?
                .numeric_param("cluster-replicas"),
        }
    }
}
