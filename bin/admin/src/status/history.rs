//! `almandine history`: the incidents that the nodes have recorded, in one list.

use almandine_health::incident::{Event, Incident};
use anyhow::{Result, ensure};

use crate::client::{Connector, Target};
use crate::deployment::{Deployment, Mode, Node};
use crate::output;
use crate::time::Time;

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Leave out what happened before this time, such as 2026-12-30T22:00:00Z
    #[arg(long, value_name = "TIME")]
    since: Option<Time>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let connector = flags.target.connector()?;
    let deployment = Deployment::survey(&connector, &connector.seed)?;
    ensure!(
        deployment.mode != Mode::Standalone,
        "only the nodes of a replication group or cluster keep a history"
    );
    let (mut incidents, mut sources) = (Vec::new(), 0);
    for node in &deployment.nodes {
        match read(&connector, node) {
            Ok(recorded) => {
                incidents.extend(recorded);
                sources += 1;
            }
            Err(error) => {
                output::notice(format_args!("The history of {node} is missing: {error:#}"))
            }
        }
    }
    ensure!(sources > 0, "no node has sent its history");
    let time = |incident: &Incident| Time(incident.at_ms.try_into().unwrap_or(i64::MAX));
    merge(&mut incidents);
    incidents.retain(|it| flags.since.is_none_or(|since| time(it) >= since));
    if flags.json {
        output::json(&incidents);
    } else if incidents.is_empty() {
        output::line("No incident is recorded.");
    } else {
        let rows = incidents
            .iter()
            .map(|it| vec![time(it).to_string(), it.event.to_string()]);
        output::line(output::table(&["TIME", "EVENT"], rows));
    }
    Ok(())
}

fn read(connector: &Connector, node: &Node) -> Result<Vec<Incident>> {
    node.info
        .as_ref()
        .map_err(|reason| anyhow::anyhow!("{reason}"))?;
    let reply = connector
        .connect(&node.address)?
        .call(&["HEALTH", "HISTORY"])?;
    let lines = reply.elements().unwrap_or_default();
    let known = Vec::from_iter(
        lines
            .iter()
            .flat_map(|it| serde_json::from_slice(it.bytes().unwrap_or_default())),
    );
    if known.len() < lines.len() {
        output::notice(format_args!(
            "Some incidents of {node} need a newer release of this program."
        ));
    }
    Ok(known)
}

/// Sorts by time, and keeps one record of each failover: one with a reason, if a node has seen it.
fn merge(incidents: &mut Vec<Incident>) {
    incidents.sort_by_key(|it| {
        let failover = match &it.event {
            Event::Failover { epoch, reason, .. } => Some((*epoch, reason.is_none())),
            _ => None,
        };
        (it.at_ms, failover)
    });
    for incident in std::mem::take(incidents) {
        if !incidents.iter().rev().any(|kept| kept.is_same(&incident)) {
            incidents.push(incident);
        }
    }
}
