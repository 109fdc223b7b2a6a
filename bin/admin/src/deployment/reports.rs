//! Collects the reports of the nodes, as the facts that `almandine_health` judges.

use std::thread;
use std::time::{Duration, Instant};

use almandine_health::{Facts, NodeFacts, NodeHealth};
use almandine_protocol::Value;
use anyhow::{Error, Result, ensure};

use super::discovery::PARALLEL_MAX;
use super::{Deployment, Node, optional};
use crate::client::{Connection, Connector, ErrorReply, in_parallel};

/// A rehearsal whose checks all time out takes 9 s, and may have to wait for the previous one.
const REHEARSAL_TIMEOUT: Duration = Duration::from_secs(20);
const REHEARSAL_POLL: Duration = Duration::from_millis(50);

impl Deployment {
    /// Fails if a node has refused its report. A task that judges health must call this, because an empty report shows
    /// no problem.
    pub(crate) fn require_reports(&self) -> Result<()> {
        for node in self.nodes.iter().filter(|it| !it.is_foreign()) {
            if let Some(refusal) = &node.report_refusal {
                let advice = format!("the health of {node} is unknown; grant this user +health");
                return Err(Error::new(ErrorReply(refusal.clone())).context(advice));
            }
        }
        Ok(())
    }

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

pub(super) fn read(connection: &mut Connection) -> Result<NodeHealth> {
    let json = connection.text(&["HEALTH", "REPORT"])?;
    Ok(serde_json::from_str(&json)?)
}

fn rehearse(connector: &Connector, node: &mut Node) -> Result<()> {
    let (mut connection, began) = (connector.connect(&node.address)?, Instant::now());
    let Some(Value::Integer(wanted)) = optional(connection.call(&["HEALTH", "REHEARSE"]))? else {
        node.refuses_rehearsal = true;
        return Ok(());
    };
    loop {
        let info = connection.fields(&["INFO", "health"])?;
        if info.number("rehearsals") >= Some(wanted.unsigned_abs()) {
            break;
        }
        ensure!(
            began.elapsed() < REHEARSAL_TIMEOUT,
            "its rehearsal did not finish in time"
        );
        thread::sleep(REHEARSAL_POLL);
    }
    // The rest of the report must stay as old as the roles that it is judged by.
    let fresh = read(&mut connection)?;
    let health = &mut node.health;
    health.vitals.defects = fresh.vitals.defects;
    health.vitals.disk = fresh.vitals.disk;
    health.vitals.fence_obstacle = fresh.vitals.fence_obstacle;
    (health.successor, health.standby) = (fresh.successor, fresh.standby);
    Ok(())
}
