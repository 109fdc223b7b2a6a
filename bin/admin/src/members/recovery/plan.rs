//! Decides, from one survey of the nodes, which of them a recovery promotes.

use almandine_cluster::replication_ids::History;
use almandine_cluster::slot::SlotSet;
use almandine_health::Facts;
use anyhow::{Result, bail, ensure};

use crate::deployment::{Deployment, Node, Role, State};

/// What the operator has requested.
pub(in crate::members) struct Choices<'a> {
    /// The nodes to promote, whatever their data.
    pub(in crate::members) promote: &'a [String],
    /// The slots of the shards to repair while there is a quorum, or `None` for all.
    pub(in crate::members) shards: Option<SlotSet>,
    pub(in crate::members) abandons_lost_shards: bool,
}

impl Choices<'_> {
    pub(super) fn concerns(&self, primary: &Node) -> bool {
        (self.shards.as_ref()).is_none_or(|slots| !slots.is_disjoint(&primary.slots))
    }
}

/// What happens to a shard that is not serving.
#[derive(PartialEq)]
pub(super) struct Repair {
    pub(super) primary: Node,
    pub(super) action: Action,
}

#[derive(PartialEq)]
pub(super) enum Action {
    /// This node becomes or stays the primary.
    Promote(Node),
    /// This spare takes the slots, without their keys.
    Abandon(Node),
    /// No node of the shard is left.
    None,
}

impl Repair {
    pub(super) fn promoted(&self) -> Option<&Node> {
        match &self.action {
            Action::Promote(node) => Some(node),
            Action::Abandon(_) | Action::None => None,
        }
    }
}

/// Of the running nodes of a shard, the one with the highest rank is promoted. An earlier field outweighs all later ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_chosen: bool,
    /// Such a primary may be acknowledging writes, so the offsets are already out of date.
    has_authority: bool,
    offset: u64,
    is_primary: bool,
    is_fit: bool,
    keys: u64,
}

/// Returns a repair for each shard that needs one. Without a quorum, every shard does.
pub(super) fn plan(deployment: &Deployment, choices: &Choices<'_>) -> Result<Vec<Repair>> {
    check_nodes(deployment, choices)?;
    let chosen = deployment.find_all(choices.promote)?;
    let facts = deployment.facts();
    let mut spares = deployment.nodes.iter().filter(|node| {
        choices.abandons_lost_shards && node.role == Role::Spare && node.keys() == Some(0)
    });
    let affected = deployment.primaries().filter(|primary| {
        deployment.lacks_quorum()
            || (choices.concerns(primary) && !has_authority(deployment, primary))
    });
    let mut repairs = Vec::new();
    for primary in affected {
        let shard = deployment.replicas_of(primary).chain([primary]);
        let survivors = shard.filter(|it| it.info.is_ok() && !it.health.vitals.has_damaged_files);
        let survivors = Vec::from_iter(survivors);
        let best = survivors.iter().copied().max_by_key(|node| Rank {
            is_chosen: chosen.contains(node),
            has_authority: has_authority(deployment, node),
            offset: node.offset().unwrap_or(0),
            is_primary: *node == primary,
            is_fit: objection(deployment, &facts, node).is_none(),
            keys: node.keys().unwrap_or(0),
        });
        if let Some(best) = best
            && !chosen.contains(best)
            && !has_authority(deployment, best)
            && let Some(newer) = survivors.iter().find(|it| has_superseded(it, best))
        {
            bail!(
                "{best} has the highest offset, but {newer} has other writes from after a later failover; choose one with `almandine recover --promote NODE`, and the other's writes go to quarantine"
            );
        }
        let action = match best {
            Some(node) => Action::Promote(node.clone()),
            None => spares.next().cloned().map_or(Action::None, Action::Abandon),
        };
        repairs.push(Repair {
            primary: primary.clone(),
            action,
        });
    }
    for node in &chosen {
        ensure!(
            repairs.iter().any(|repair| repair.promoted() == Some(node)),
            "{node} cannot be promoted: name one running node of each shard that is down"
        );
    }
    Ok(repairs)
}

/// Whether the stream of `node` has left that of `other` at a failover, and both have continued. Their offsets then count
/// different writes, and those of `node` are the later ones.
fn has_superseded(node: &Node, other: &Node) -> bool {
    let (Some((history, end)), Some((theirs, their_end))) = (stream(node), stream(other)) else {
        return false;
    };
    let Some(common) = history.common_offset(end, &theirs, their_end) else {
        return false;
    };
    let have_diverged = common < end && common < their_end;
    have_diverged && history.has_prefix(theirs.id_of_last_write(their_end), common)
}

/// Returns a node's last two replication IDs, and its offset.
fn stream(node: &Node) -> Option<(History, u64)> {
    let info = node.info.as_ref().ok()?;
    let id = |name| info.get(name)?.parse().ok();
    let branch = node
        .number("second_repl_offset")
        .and_then(|next| next.checked_sub(1));
    let earlier = Vec::from_iter(id("master_replid2").zip(branch));
    Some((
        History::restore(id("master_replid")?, earlier),
        node.offset()?,
    ))
}

/// Fails if a node that may have the most data cannot be compared, or could continue as a second primary.
fn check_nodes(deployment: &Deployment, choices: &Choices<'_>) -> Result<()> {
    // With a quorum, the nodes of other shards take no part.
    let takes_part = |node: &&Node| {
        let primary = deployment.primary_of(node).unwrap_or(node);
        deployment.lacks_quorum() || choices.concerns(primary)
    };
    for node in deployment.nodes.iter().filter(takes_part) {
        match (&node.info, deployment.state(node)) {
            (Ok(_), _) if node.is_suspected => bail!(
                "{node} is running but cut off from its peers; repair the network, or stop it first"
            ),
            (_, State::Loading) if !node.health.vitals.has_damaged_files => {
                bail!("{node} is still loading its data; wait for it")
            }
            // Without a quorum, nodes do not learn about the failure of every non-voter.
            (Err(reason), State::Unreachable) if node.is_voter() || !deployment.lacks_quorum() => {
                bail!("{node} seems to be running, but cannot be queried: {reason}")
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether the node is accepted as a primary. It may still refuse writes for reasons that a takeover cannot fix.
pub(super) fn has_authority(deployment: &Deployment, node: &Node) -> bool {
    node.role == Role::Primary
        && match deployment.state(node) {
            State::Up | State::NoReplicas | State::Impaired => true,
            State::Syncing | State::Differs => {
                deployment.standby().is_some() && node.site_link().is_some()
            }
            _ => false,
        }
}

/// Returns why a planned step would not promote this replica. In an outage, having the most data comes first.
pub(super) fn objection(deployment: &Deployment, facts: &Facts, node: &Node) -> Option<String> {
    if node.role != Role::Replica {
        return None;
    }
    if deployment.state(node) == State::Differs {
        return Some(format!("{node} is known to differ from its primary"));
    }
    if !node.is_promotable() {
        return Some(format!("{node} is not meant to be promoted"));
    }
    deployment.unfitness(facts, node)
}
