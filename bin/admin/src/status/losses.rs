//! Names the losses that would stop writes although every shard still has a copy.

use std::collections::BTreeSet;
use std::fmt;

use almandine_health::{FatalLoss, Redundancy, StopCause};
use serde::Serialize;

use crate::client::Address;
use crate::deployment::{Deployment, Mode, Node, Role};
use crate::output;

#[derive(Debug, Serialize)]
pub(super) struct Loss {
    cause: StopCause,
    any: usize,
    of: Vec<Address>,
    /// The kinds of outage that are enough, such as `zone a`.
    outages: Vec<String>,
}

/// Nodes that tend to fail together, by their index.
struct Outage {
    name: String,
    nodes: BTreeSet<usize>,
}

pub(super) fn of(deployment: &Deployment, redundancy: &Redundancy) -> Vec<Loss> {
    if deployment.mode == Mode::Standalone {
        return Vec::new();
    }
    let mut outages = outages(&deployment.nodes);
    outages.retain(|it| redundancy.keeps_every_shard(|node| it.nodes.contains(&node)));
    let name = |loss: FatalLoss| Loss {
        cause: loss.cause,
        any: loss.any,
        of: Vec::from_iter((loss.of.iter()).map(|&it| deployment.nodes[it].address.clone())),
        outages: (outages.iter())
            .filter(|it| loss.is_caused_by(|node| it.nodes.contains(&node)))
            .map(|it| it.name.clone())
            .collect(),
    };
    redundancy.fatal_losses().into_iter().map(name).collect()
}

fn select(nodes: &[Node], is_wanted: impl Fn(&Node) -> bool) -> impl Iterator<Item = usize> {
    (0..nodes.len()).filter(move |&at| is_wanted(&nodes[at]))
}

fn outages(nodes: &[Node]) -> Vec<Outage> {
    let outage = |name: String, is_lost: &dyn Fn(&Node) -> bool| Outage {
        name,
        nodes: select(nodes, is_lost).collect(),
    };
    let regions = BTreeSet::from_iter(nodes.iter().filter_map(Node::region));
    let regions = (regions.into_iter())
        .map(|name| outage(format!("region {name}"), &|it| it.region() == Some(name)));
    let zone_of = |node: &Node| match node.region() {
        Some(region) => Some(format!("{region}/{}", node.zone.as_ref()?)),
        None => node.zone.clone(),
    };
    let zones = BTreeSet::from_iter(nodes.iter().filter_map(zone_of));
    let hosts = BTreeSet::from_iter(nodes.iter().map(|it| &it.address.host));
    let zones = (zones.into_iter()).map(|zone| {
        outage(format!("zone {zone}"), &|it| {
            zone_of(it).as_ref() == Some(&zone)
        })
    });
    let hosts = (hosts.into_iter())
        .map(|host| outage(format!("host {host}"), &|it| it.address.host == *host));
    let replicas = outage("all replicas".to_owned(), &|it| it.role == Role::Replica);
    let all = [replicas]
        .into_iter()
        .chain(regions)
        .chain(zones)
        .chain(hosts);
    all.filter(|it| it.nodes.len() > 1).collect()
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (nodes, cause) = (output::list(&self.of), self.cause);
        match (self.any, self.of.len()) {
            (_, 1) => write!(f, "{nodes} fails")?,
            (any, all) if any == all => write!(f, "all of {nodes} fail")?,
            (1, _) => write!(f, "any of {nodes} fails")?,
            (any, _) => write!(f, "any {any} of {nodes} fail")?,
        }
        if !self.outages.is_empty() {
            write!(f, ", as in the loss of {}", self.outages.join(" or "))?;
        }
        f.write_str(match cause {
            StopCause::NoQuorum => ": no quorum is left.",
            StopCause::TooFewReplicas => ": too few replicas are left.",
            StopCause::NoSuccessor => ": no replica may take over.",
        })
    }
}
