//! Turns what the nodes report into the facts that `almandine_cluster::health` judges.

use std::thread;
use std::time::{Duration, Instant};

use almandine_cluster::defect::{Defect, DefectKind};
use almandine_cluster::health::{
    DiskVitals, EndpointVitals, Facts, LinkFacts, NodeFacts, SiteFacts, SiteLink, TierVitals,
    Vitals,
};
use almandine_cluster::slot::SLOTS;
use almandine_protocol::Value;
use anyhow::{Result, ensure};

use super::discovery::PARALLEL_MAX;
use super::{Deployment, Node, Role, Site, optional};
use crate::client::{Connector, Fields, in_parallel};

/// A rehearsal whose checks all time out takes 9 s, and may have to wait for the previous one.
const REHEARSAL_TIMEOUT: Duration = Duration::from_secs(20);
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
            site: self.site().map(site_facts),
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
            node.rehearsal = Rehearsal::parse(&health);
            return Ok(());
        }
        ensure!(
            began.elapsed() < REHEARSAL_TIMEOUT,
            "its rehearsal did not finish in time"
        );
        thread::sleep(REHEARSAL_POLL);
    }
}

/// The results of a node's last rehearsal.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rehearsal {
    pub(crate) defects: Vec<Defect>,
    pub(crate) disk: Option<DiskVitals>,
    /// Why a switch could not stop the writes of a Redis or Valkey source.
    pub(crate) fence_obstacle: Option<String>,
    /// Whether the replica has yet to be compared with its primary, and the primary with its counterpart. Releases
    /// before 0.9.1 report neither.
    pub(crate) lacks_primary_comparison: bool,
    pub(crate) lacks_site_comparison: bool,
}

impl Rehearsal {
    /// Reads the section `health` of INFO.
    pub(super) fn parse(info: &Fields) -> Rehearsal {
        let disk = || {
            Some(DiskVitals {
                free: info.number("disk_free_bytes")?,
                total: info.number("disk_total_bytes")?,
                needed: info.number("disk_needed_bytes")?,
                shortfall: info.number("disk_shortfall_bytes")?,
            })
        };
        Rehearsal {
            defects: defects(info),
            disk: disk(),
            fence_obstacle: info.get("site_fence_obstacle").map(str::to_owned),
            lacks_primary_comparison: info.number("primary_compared") == Some(0),
            lacks_site_comparison: info.number("site_compared") == Some(0),
        }
    }
}

fn defects(info: &Fields) -> Vec<Defect> {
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

fn site_facts(site: Site<'_>) -> SiteFacts {
    SiteFacts {
        is_standby: site.is_standby(),
        is_foreign: site.is_foreign(),
        is_promoted: site.cause() == "promote",
        epoch: site.epoch,
        peer_error: site.peer_error().map(str::to_owned),
        unpaired_shards: site.unpaired_shards(),
        missing_slots: site.missing_slots(),
        abort_reason: (site.switch_stage() == "aborted")
            .then(|| site.switch_problem().unwrap_or_default().to_owned()),
    }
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
        link: node
            .site_link()
            .and_then(SiteLink::from_name)
            .map(|state| LinkFacts {
                state,
                problem: node.get("site_link_problem").map(str::to_owned),
                lag_ms: node.number("site_lag_ms"),
            }),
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
            disk: node.rehearsal.disk,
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
            defects: node.rehearsal.defects.clone(),
            site_error: node.get("site_peer_error").map(str::to_owned),
            fence_obstacle: node.rehearsal.fence_obstacle.clone(),
        },
    }
}
