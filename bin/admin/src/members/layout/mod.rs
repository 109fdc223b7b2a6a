//! `almandine scale`, `rebalance` and `drain`.

mod change;
mod placement;
mod selection;

use std::io::{self, IsTerminal};

use anyhow::{Context, Result, bail, ensure};

pub(crate) use self::change::{LayoutChange, Size};
pub(crate) use self::selection::Keep;
use self::selection::Selection;
use crate::deployment::{Deployment, Mode, Node};
use crate::members::failover::Switchover;
use crate::members::operation::{CommonFlags, Operation};
use crate::output::{self, count, list};

#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub struct ScaleFlags {
    #[command(flatten)]
    size: Size,
    #[command(flatten)]
    keep: Keep,
    /// Return once the cluster has accepted the layout
    #[arg(long)]
    no_wait: bool,
    /// Do not ask on a terminal before removing all replicas
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

#[derive(Debug, clap::Args)]
pub struct RebalanceFlags {
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

#[derive(Debug, clap::Args)]
pub struct DrainFlags {
    /// The nodes, by address or ID
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    /// Let the cluster use these nodes again
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    size: Size,
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

pub(crate) fn scale(flags: &ScaleFlags) -> Result<()> {
    let mut operation = Operation::start_with_quorum(&flags.common)?;
    let Selection { kept, leaving } = flags.keep.select(&mut operation)?;
    let deployment = &operation.deployment;
    if deployment.mode != Mode::Cluster {
        return scale_one_shard(&mut operation, flags, &leaving);
    }
    // The missing nodes may be started only after this command has returned.
    let no_wait = flags.no_wait || (flags.keep.ignore_missing && leaving.is_empty());
    let change = LayoutChange::new(&operation, flags.size, leaving, kept)?;
    change.print(deployment);
    let ends_redundancy =
        flags.size.replicas == Some(0) && deployment.nodes.iter().any(|it| it.primary.is_some());
    if ends_redundancy {
        output::line("  No replica remains, so a shard is down whenever its primary is.");
    }
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    if ends_redundancy && !flags.yes && io::stdin().is_terminal() {
        output::confirm("Remove all replicas?")?;
    }
    change.declare(&mut operation)?;
    match no_wait {
        true => Ok(()),
        false => change.wait(&mut operation),
    }
}

/// Outside a cluster every node is a replica, so scaling means starting or removing nodes.
fn scale_one_shard(operation: &mut Operation, flags: &ScaleFlags, leaving: &[Node]) -> Result<()> {
    ensure!(
        flags.size.shards.is_none_or(|shards| shards == 1),
        "only a cluster has several shards; move the data to one with `almandine backup` and `restore`"
    );
    let deployment = &operation.deployment;
    let current = deployment
        .nodes
        .iter()
        .filter(|node| node.primary.is_some())
        .count();
    let wanted = flags.size.replicas.map_or(current, usize::from);
    ensure!(
        wanted >= current && leaving.is_empty(),
        "only a cluster has spares; choose the nodes to stop with `almandine remove`"
    );
    if wanted > current {
        let flag = if deployment.mode == Mode::Group {
            "cluster-seeds"
        } else {
            "replicaof"
        };
        output::line(format_args!(
            "Plan: wait for {}. Start them with {flag} set.",
            count(wanted - current, "more node")
        ));
    }
    if flags.common.stops_after_plan() || flags.no_wait {
        return Ok(());
    }
    let goal = count(wanted, "in-sync replica");
    operation.wait_for(&goal, |deployment| {
        Ok(deployment
            .nodes
            .iter()
            .filter(|node| node.primary.is_some() && deployment.is_up(node))
            .count()
            >= wanted)
    })?;
    output::line(format_args!("The primary has {goal}."));
    Ok(())
}

pub(crate) fn rebalance(flags: &RebalanceFlags) -> Result<()> {
    let mut operation = Operation::start_with_quorum(&flags.common)?;
    if operation.deployment.mode != Mode::Cluster {
        output::line("Nothing to do: only a cluster has slots.");
        return Ok(());
    }
    let change = LayoutChange::new(&operation, Size::default(), Vec::new(), Vec::new())?;
    change.print(&operation.deployment);
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    change.declare(&mut operation)?;
    change.wait(&mut operation)?;
    ensure!(
        operation.deployment.plan("blocked").next().is_none(),
        "the cluster is not balanced yet; it continues by itself when it has the nodes that it needs"
    );
    Ok(())
}

pub(crate) fn drain(flags: &DrainFlags) -> Result<()> {
    let mut operation = Operation::start_with_quorum(&flags.common)?;
    let deployment = &operation.deployment;
    let nodes = deployment.find_all(&flags.nodes)?;
    // A cluster moves the votes, provided that enough nodes remain to take them.
    let remaining = deployment
        .nodes
        .iter()
        .filter(|node| !node.is_suspected && !nodes.contains(node));
    if !flags.undo && (deployment.mode != Mode::Cluster || remaining.count() < 2) {
        check_quorum(deployment, &nodes)?;
    }
    let evacuation = match flags.undo {
        false => Evacuation::plan(&operation, flags.size, &nodes)?,
        true if nodes.iter().any(|node| deployment.is_draining(node)) => Evacuation::Layout(
            LayoutChange::new(&operation, flags.size, Vec::new(), nodes.clone())?,
        ),
        true => Evacuation::Unneeded,
    };
    evacuation.print(deployment);
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    evacuation.run(&mut operation)?;
    let (deployment, names) = (&operation.deployment, list(&nodes));
    if flags.undo {
        output::line(format_args!("Not draining: {names}."));
        return Ok(());
    }
    check_quorum(deployment, &nodes)?;
    output::line(format_args!("Safe to stop: {names}."));
    Ok(())
}

fn check_quorum(deployment: &Deployment, stopping: &[Node]) -> Result<()> {
    let keeps_quorum = deployment
        .spare_voters(|node| stopping.contains(node))
        .is_some();
    let down = list(deployment.voters().filter(|it| it.is_suspected));
    let remedy = match down.is_empty() {
        true => "add a witness, or use `almandine remove`".to_owned(),
        false => format!("start {down} first"),
    };
    ensure!(
        keeps_quorum || deployment.mode == Mode::Standalone,
        "stopping {} would lose the quorum; {remedy}",
        list(stopping)
    );
    Ok(())
}

/// What must happen before some nodes can be stopped.
pub(crate) enum Evacuation {
    Unneeded,
    Switchover(Box<Switchover>),
    Layout(LayoutChange),
}

impl Evacuation {
    pub(crate) fn plan(operation: &Operation, size: Size, leaving: &[Node]) -> Result<Evacuation> {
        let deployment = &operation.deployment;
        if deployment.mode == Mode::Cluster {
            // Under a declared layout an idle spare must be drained too, or the planner could give it a role.
            let is_idle = deployment.layout.is_none() && !leaving.iter().any(Node::is_in_shard);
            return match size == Size::default() && (is_idle || leaving.is_empty()) {
                true => Ok(Evacuation::Unneeded),
                false => LayoutChange::new(operation, size, leaving.to_vec(), Vec::new())
                    .map(Evacuation::Layout),
            };
        }
        ensure!(
            size == Size::default(),
            "--shards and --replicas apply only to a cluster"
        );
        let primary = deployment
            .primaries()
            .next()
            .context("there is no primary")?;
        let copies = deployment
            .synced_replicas(primary)
            .chain([primary])
            .filter(|node| !leaving.contains(node));
        let affects_copies = leaving.iter().any(Node::is_in_shard);
        match copies.count() {
            _ if !affects_copies => Ok(Evacuation::Unneeded),
            0 => bail!("no other node has the data; start a replica and let it sync first"),
            _ if !deployment.is_up(primary) => {
                bail!("the primary {primary} is not serving; see `almandine status`")
            }
            copies if copies <= primary.required_replicas() => bail!(
                "writes need {}; start another node first",
                count(primary.required_replicas(), "replica")
            ),
            _ if leaving.contains(primary) => Ok(Evacuation::Switchover(Box::new(
                Switchover::to_best(deployment, primary, leaving)?,
            ))),
            _ => Ok(Evacuation::Unneeded),
        }
    }

    pub(crate) fn print(&self, deployment: &Deployment) {
        match self {
            Evacuation::Unneeded => {}
            Evacuation::Switchover(switchover) => switchover.print(),
            Evacuation::Layout(change) => change.print(deployment),
        }
    }

    pub(crate) fn run(&self, operation: &mut Operation) -> Result<()> {
        match self {
            Evacuation::Unneeded => Ok(()),
            Evacuation::Switchover(switchover) => switchover.run(operation),
            Evacuation::Layout(change) => {
                change.declare(operation)?;
                change.wait(operation)
            }
        }
    }
}
