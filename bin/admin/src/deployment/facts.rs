//! Turns what the nodes report into the facts that `almandine_cluster::health` judges.

use std::thread;
use std::time::{Duration, Instant};

use almandine_cluster::defect::{Defect, DefectKind};
use almandine_cluster::health::{EndpointVitals, Facts, NodeFacts, TierVitals, Vitals};
use almandine_cluster::slot::SLOTS;
use almandine_protocol::Value;
use anyhow::{Result, ensure};

use super::discovery::PARALLEL_MAX;
use super::{Deployment, Node, Role, optional};
use crate::client::{Connector, Fields, in_parallel};

/// A rehearsal takes up to 2.5 s, and may have to wait for the previous one.
const REHEARSAL_TIMEOUT: Duration = Duration::from_secs(10);
const REHEARSAL_POLL: Duration = Duration::from_millis(50);

impl Deployment {
    /// Makes every node rehearse now, and adds the defects that it finds. The last regular rehearsal may predate a change.
    pub(crate) fn rehearsed(mut self, connector: &Connector) -> Deployment {
        for chunk in self.nodes.chunks_mut(PARALLEL_MAX) {
            in_parallel(chunk, |node| {
                if node.number("rehearsals").is_some()
                    && let Err(error) = rehearse(connector, node)
                {
                    node.info = Err(format!("{error:#}"));
                }
            });
        }
        self
    }

    pub(crate) fn facts(&self) -> Facts {
        let owned = self.primaries().map(|it| it.slots.len());
        Facts {
            lacks_quorum: self.lacks_quorum(),
            spare_voters: self.spare_voters(|_| false),
            unowned_slots: SLOTS.saturating_sub(owned.sum()),
            nodes: self.nodes.iter().map(|it| node_facts(self, it)).collect(),
        }
    }

    /// Returns why `node` should not be promoted, if there is a reason. `facts` are those of this deployment.
    pub(crate) fn unfitness(&self, facts: &Facts, node: &Node) -> Option<String> {
        facts.unfitness(self.nodes.iter().position(|it| it == node)?)
    }
}

fn rehearse(connector: &Connector, node: &mut Node) -> Result<()> {
    let (mut connection, began) = (connector.connect(&node.address)?, Instant::now());
    let Some(Value::Integer(wanted)) = optional(connection.call(&["HEALTH", "REHEARSE"]))? else {
        node.refuses_rehearsal = true;
        return Ok(());
    };
    loop {
        let health = connection.fields(&["INFO", "health"])?;
        if health.number("rehearsals") >= Some(wanted.unsigned_abs()) {
            node.defects = defects(&health);
            return Ok(());
        }
        ensure!(
            began.elapsed() < REHEARSAL_TIMEOUT,
            "its rehearsal did not finish in time"
        );
        thread::sleep(REHEARSAL_POLL);
    }
}

pub(super) fn defects(info: &Fields) -> Vec<Defect> {
    Vec::from_iter(info.numbered("defect").map(|(number, fields)| {
        Defect {
            kind: DefectKind::from_name(fields.get("kind").unwrap_or_default()),
            peer: fields.get("peer").and_then(|it| it.parse().ok()),
            text: info
                .get(&format!("defect{number}_text"))
                .unwrap_or_default()
                .to_owned(),
        }
    }))
}

fn node_facts(deployment: &Deployment, node: &Node) -> NodeFacts {
    let (number, owns_keys) = (
        |name| node.number(name).unwrap_or(0),
        !node.slots.is_empty(),
    );
    let saves = ["rdb_last_bgsave_status", "aof_last_bgrewrite_status"];
    let replicas = deployment.replicas_of(node).count();
    NodeFacts {
        id: node.id.parse().ok(),
        name: node.to_string(),
        state: deployment.state(node),
        owns_keys,
        lacks_replica: owns_keys && Some(replicas) < deployment.wanted_replicas(),
        vitals: Vitals {
            memory: (number("used_memory"), number("maxmemory")),
            clients: (number("connected_clients"), number("maxclients")),
            tier: node
                .number("tier_capacity_bytes")
                .map(|capacity| TierVitals {
                    usage: (number("tier_used_bytes"), capacity),
                    is_exhausted: number("tier_exhausted") == 1,
                    has_damage: number("tier_damaged_keys") > 0,
                }),
            refuses_when_full: node.get("maxmemory_policy") == Some("noeviction"),
            has_failed_save: saves.iter().any(|it| node.get(it) == Some("err")),
            has_unapplied_settings: number("settings_unapplied") > 0,
            has_failed_verification: node.get("replica_mismatch") == Some("contents"),
            has_healed_mismatch: node.get("replica_mismatch") == Some("healed"),
            refuses_source: number("master_link_refused") == 1 && node.site_link().is_none(),
            endpoint: match node.number("endpoint_clients") {
                Some(clients) => Some(EndpointVitals::Clients(clients)),
                None => (node.info.is_ok() && node.role != Role::Witness)
                    .then_some(EndpointVitals::Missing),
            },
            defects: node.defects.clone(),
        },
    }
}
