//! `almandine remove`: takes nodes out of a deployment for good. Their files are not deleted.

use anyhow::{Context, Result, bail, ensure};

use crate::client::ErrorReply;
use crate::deployment::{Deployment, Mode, Node, Role, State};
use crate::members::layout::{Evacuation, Keep, Size};
use crate::members::operation::{CommonFlags, Operation};
use crate::output::{self, list};

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The nodes, by address or ID
    #[arg(
        value_name = "NODE",
        required_unless_present_any = ["keep", "missing"],
        conflicts_with = "keep"
    )]
    nodes: Vec<String>,
    #[command(flatten)]
    keep: Keep,
    #[command(flatten)]
    size: Size,
    /// Stop reporting the members that a replication group has removed by itself, because they stayed down
    #[arg(long, conflicts_with_all = ["nodes", "keep"])]
    missing: bool,
    /// Succeed even if none of the nodes is a member, as in a script that is run again
    #[arg(long, conflicts_with = "keep")]
    if_member: bool,
    /// Do not ask before leaving too few nodes for automatic failover
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let mut operation = Operation::start_with_quorum(&flags.common)?;
    if flags.missing {
        return accept_size(&mut operation, flags);
    }
    let selection = flags.keep.select(&mut operation)?;
    let deployment = &operation.deployment;
    let leaving = [named_members(deployment, flags)?, selection.leaving].concat();
    if leaving.is_empty() {
        output::line("Nothing to do: no node leaves.");
        return Ok(());
    }
    ensure!(
        leaving.len() < deployment.nodes.len(),
        "no node would remain; to stop a deployment, run SHUTDOWN on its nodes"
    );
    leaving
        .iter()
        .try_for_each(|node| check(deployment, node))?;
    let (running, dead): (Vec<Node>, Vec<Node>) =
        leaving.iter().cloned().partition(|node| node.info.is_ok());
    let evacuation = Evacuation::plan(&operation, flags.size, &running)?;
    let refills = refills(deployment, &leaving);
    for (spare, primary) in &refills {
        output::line(format_args!("Plan: make {spare} a replica of {primary}."));
    }
    evacuation.print(deployment);
    output::line(format_args!(
        "Plan: {} {}.",
        if running.is_empty() {
            "remove"
        } else {
            "shut down and remove"
        },
        list(&leaving)
    ));
    let ends_failover = deployment.mode != Mode::Standalone
        && deployment.nodes.len() >= 3
        && deployment.nodes.len() - leaving.len() < 3;
    if ends_failover {
        output::line("  Fewer than three nodes remain, so failover will not be automatic.");
    }
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    if ends_failover && !flags.yes {
        output::confirm("Remove the nodes?")?;
    }
    // Dead members go first, because the first declaration of a layout needs all members to be up.
    remove_all(&mut operation, &dead)?;
    for (spare, primary) in &refills {
        operation.attach(spare, primary)?;
    }
    evacuation.run(&mut operation)?;
    remove_all(&mut operation, &running)?;
    output::line("A removed node joins again if it is started with the same configuration.");
    Ok(())
}

fn accept_size(operation: &mut Operation, flags: &Flags) -> Result<()> {
    let is_short = |it: &Deployment| {
        let mut nodes = it.nodes.iter().filter(|it| !it.is_suspected);
        it.mode == Mode::Group && nodes.any(|node| node.health.wanted_nodes > Some(it.nodes.len()))
    };
    if !is_short(&operation.deployment) {
        output::line("Nothing to do: no member is missing.");
        return Ok(());
    }
    let size = output::count(operation.deployment.nodes.len(), "node");
    output::line(format_args!("Plan: keep the group at {size}."));
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    operation.commit(&["HEALTH", "RESIZE"])?;
    operation.wait_for("all nodes to accept the size", |it| Ok(!is_short(it)))
}

/// Skips the nodes that an interrupted run has removed. If no name is a member, a mistake is more likely.
fn named_members(deployment: &Deployment, flags: &Flags) -> Result<Vec<Node>> {
    let names = &flags.nodes;
    let (unknown, known): (Vec<_>, Vec<_>) = names
        .iter()
        .cloned()
        .partition(|name| matches!(deployment.try_find(name), Ok(None)));
    if known.is_empty() && !flags.if_member {
        return deployment
            .find_all(names)
            .context("nothing to remove, which --if-member would accept");
    }
    for name in unknown {
        output::line(format_args!("Skipping {name}, which is not a member."));
    }
    deployment.find_all(&known)
}

/// Pairs empty spares with the primaries of dead replicas. Under a declared layout the planner does this.
fn refills(deployment: &Deployment, leaving: &[Node]) -> Vec<(Node, Node)> {
    let spares = deployment.nodes.iter().filter(|node| {
        deployment.layout.is_none()
            && node.role == Role::Spare
            && node.keys() == Some(0)
            && !leaving.contains(node)
    });
    let is_short = |primary: &&Node| {
        deployment.wanted_replicas().is_none_or(|wanted| {
            deployment
                .replicas_of(primary)
                .filter(|node| node.info.is_ok())
                .count()
                < wanted
        })
    };
    let primaries = leaving
        .iter()
        .filter(|node| node.info.is_err())
        .filter_map(|node| deployment.primary_of(node))
        .filter(is_short);
    spares.cloned().zip(primaries.cloned()).collect()
}

fn remove_all(operation: &mut Operation, nodes: &[Node]) -> Result<()> {
    for node in nodes {
        remove(operation, node)?;
        output::line(format_args!("Removed {node}."));
    }
    Ok(())
}

/// Refuses a node that may have the only copy of some data.
fn check(deployment: &Deployment, node: &Node) -> Result<()> {
    match (
        deployment.state(node),
        &node.info,
        deployment.primary_of(node),
    ) {
        (State::Unreachable, Err(reason), _) => {
            bail!("{node} seems to be running, but cannot be shut down: {reason}")
        }
        (State::Down, ..) if !node.slots.is_empty() => {
            bail!("{node} is down, and no replica has taken over; run `almandine failover` first")
        }
        (.., Some(primary))
            if !matches!(deployment.state(primary), State::Up | State::NoReplicas) =>
        {
            bail!("the data of {node} may be needed, because its primary {primary} is not serving")
        }
        _ => Ok(()),
    }
}

fn remove(operation: &mut Operation, node: &Node) -> Result<()> {
    operation.refresh()?;
    let deployment = &operation.deployment;
    // The planner forgets drained nodes that are down. A standalone node can be listed under a new name by now.
    let is_same = |other: &&Node| {
        *other == node || (node.info.is_ok() && other.get("run_id") == node.get("run_id"))
    };
    let Some(node) = &deployment.nodes.iter().find(is_same).cloned() else {
        return Ok(());
    };
    check(deployment, node)?;
    ensure!(
        node.role != Role::Primary,
        "{node} has become a primary; run the command again"
    );
    let forget = ["CLUSTER", "FORGET", &node.id];
    let (is_member, is_needed) = (
        deployment.mode != Mode::Standalone,
        deployment.spare_voters(|other| other == node).is_none(),
    );
    // A forgotten node soon joins again, so it is stopped first unless the quorum needs its vote for its own removal.
    if is_member && is_needed {
        operation.commit(&forget)?;
    }
    if node.info.is_ok() {
        shut_down(operation, node)?;
    }
    operation.deployment.nodes.retain(|other| other != node);
    if is_member && !is_needed {
        operation.commit(&forget)?;
    }
    operation.wait_for(&format!("{node} to leave"), |deployment| {
        Ok(deployment.by_id(&node.id).is_none())
    })
}

fn shut_down(operation: &Operation, node: &Node) -> Result<()> {
    // SHUTDOWN replies only if it fails.
    match operation.call(node, &["SHUTDOWN"]) {
        Err(error) if ErrorReply::of(&error).is_some() => Err(error),
        _ => Ok(()),
    }
}
