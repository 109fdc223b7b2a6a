//! Builds a report from INFO for a server without HEALTH REPORT, such as the Redis primary of a standalone replica.

use almandine_health::{FailoverSettings, NodeHealth, Vitals, WriteRefusal};

use super::{Node, Role, State};

pub(super) fn report(node: &Node) -> NodeHealth {
    let number = |name| node.number(name).unwrap_or(0);
    let required_replicas = node.numeric_param("min-replicas-to-write").unwrap_or(0);
    let state = state(node, required_replicas);
    let saves = ["rdb_last_bgsave_status", "aof_last_bgrewrite_status"];
    NodeHealth {
        state,
        write_refusal: match state {
            _ if node.role == Role::Replica => Some(WriteRefusal::NotPrimary),
            State::Loading | State::Syncing => Some(WriteRefusal::Loading),
            State::Impaired => Some(WriteRefusal::Impaired),
            State::Waiting => Some(WriteRefusal::NoLease),
            State::NoReplicas => Some(WriteRefusal::NoReplicas),
            _ => None,
        },
        is_replica: node.get("role") == Some("slave"),
        vitals: Vitals {
            memory: (number("used_memory"), number("maxmemory")),
            clients: (number("connected_clients"), number("maxclients")),
            refuses_when_full: node.get("maxmemory_policy") == Some("noeviction"),
            has_failed_save: saves.iter().any(|it| node.get(it) == Some("err")),
            ..Vitals::default()
        },
        failover: Some(FailoverSettings {
            is_promotable: node.number("slave_priority") != Some(0),
            required_replicas,
            ..FailoverSettings::default()
        }),
        ..NodeHealth::default()
    }
}

fn state(node: &Node, required_replicas: usize) -> State {
    // INFO has this field only while `min-replicas-to-write` is in force.
    let good_replicas = node.number("min_slaves_good_slaves");
    match node.role {
        _ if node.number("master_sync_in_progress") == Some(1) => State::Syncing,
        _ if node.number("loading") == Some(1) => State::Loading,
        _ if node.get("aof_last_write_status") == Some("err") => State::Impaired,
        Role::Replica if node.get("master_link_status") == Some("up") => State::Up,
        Role::Replica => State::Disconnected,
        _ if node.get("role") != Some("master") => State::Waiting,
        _ if good_replicas.is_some_and(|it| it < required_replicas as u64) => State::NoReplicas,
        _ => State::Up,
    }
}
