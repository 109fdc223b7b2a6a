//! Collects the reports of the nodes, as the facts that `almandine_health` judges.

use std::thread;
use std::time::{Duration, Instant};

use almandine_health::{Facts, NodeFacts, NodeHealth};
use almandine_protocol::Value;
use anyhow::{Result, ensure};

use super::discovery::PARALLEL_MAX;
use super::{Deployment, Node, adapter, optional};
use crate::client::{Connection, Connector, in_parallel};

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
                    node.health = NodeHealth::default();
                }
            });
        }
        self
    }

    pub(crate) fn facts(&self) -> Facts {
        let facts = |node: &Node| NodeFacts {
            id: node.id.parse().ok(),
            name: node.to_string(),
            region: node.region().map(str::to_owned),
            zone: node.zone.clone(),
            role: node.role,
            primary: (node.primary.as_ref()).and_then(|id| self.index_of(id)),
            slots: node.slots.len(),
            vote: node.vote,
            is_suspected: node.is_suspected,
            error: node.info.as_ref().err().cloned(),
            report: node.health.clone(),
        };
        Facts {
            mode: self.mode,
            nodes: self.nodes.iter().map(facts).collect(),
        }
    }

    /// Returns why `node` should not be promoted, if there is a reason. `facts` are those of this deployment.
    pub(crate) fn unfitness(&self, facts: &Facts, node: &Node) -> Option<String> {
        facts.unfitness(self.index_of(&node.id)?)
    }

    fn index_of(&self, id: &str) -> Option<usize> {
        self.nodes.iter().position(|it| it.id == id)
    }
}

/// Returns `None` if the node's release has no report, or the user may not read it.
pub(super) fn read(connection: &mut Connection) -> Result<Option<NodeHealth>> {
    let reply = optional(connection.call(&["HEALTH", "REPORT"]))?;
    let json = reply.as_ref().and_then(Value::bytes);
    Ok(json.map(serde_json::from_slice).transpose()?)
}

fn rehearse(connector: &Connector, node: &mut Node) -> Result<()> {
    let (mut connection, began) = (connector.connect(&node.address)?, Instant::now());
    let Some(Value::Integer(wanted)) = optional(connection.call(&["HEALTH", "REHEARSE"]))? else {
        node.refuses_rehearsal = true;
        return Ok(());
    };
    let info = loop {
        let info = connection.fields(&["INFO", "health"])?;
        if info.number("rehearsals") >= Some(wanted.unsigned_abs()) {
            break info;
        }
        ensure!(
            began.elapsed() < REHEARSAL_TIMEOUT,
            "its rehearsal did not finish in time"
        );
        thread::sleep(REHEARSAL_POLL);
    };
    let report = match node.has_report {
        true => read(&mut connection)?,
        false => None,
    };
    // The rest of the report must stay as old as the roles that it is judged by.
    let fresh = report.unwrap_or_else(|| adapter::rehearsal(node, &info));
    let health = &mut node.health;
    health.vitals.defects = fresh.vitals.defects;
    health.vitals.disk = fresh.vitals.disk;
    health.vitals.fence_obstacle = fresh.vitals.fence_obstacle;
    (health.successor, health.standby) = (fresh.successor, fresh.standby);
    Ok(())
}
