//! `almandine recover`: continues without nodes that are gone for good, at the price of the writes that only they had.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use almandine_protocol::Value;
use anyhow::{Context, Result, bail, ensure};

use crate::client::field;
use crate::deployment::{Deployment, Mode, Node, Role, Site, State};
use crate::members::operation::{CommonFlags, Operation};
use crate::output::{self, count, list};

/// How long failure detection and automatic failover get before anything is forced.
const SETTLE_TIME: Duration = Duration::from_secs(3);
const TAKEOVER: &[&str] = &["CLUSTER", "FAILOVER", "TAKEOVER"];

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Promote these nodes instead of those with the highest replication offset
    #[arg(long, value_name = "NODE", num_args = 1..)]
    promote: Vec<String>,
    /// Give the slots of each shard that has lost all its nodes to a spare, without their keys
    #[arg(long)]
    abandon_lost_shards: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

/// What happens to a shard that is not serving.
#[derive(PartialEq)]
struct Repair {
    primary: Node,
    action: Action,
}

#[derive(PartialEq)]
enum Action {
    /// This node becomes or stays the primary.
    Promote(Node),
    /// This spare takes the slots, without their keys.
    Abandon(Node),
    /// No node of the shard is left.
    None,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let mut operation = Operation::start(&flags.common)?;
    let began = Instant::now();
    let is_working = |it: &Deployment| {
        !it.lacks_quorum() && it.primaries().all(|primary| has_authority(it, primary))
    };
    operation.wait_for("automatic failover", |it| {
        Ok(began.elapsed() > SETTLE_TIME
            || (is_working(it)
                && it
                    .nodes
                    .iter()
                    .all(|node| it.state(node) != State::Unreachable)))
    })?;
    if is_working(&operation.deployment) {
        if let Some(error) = operation.deployment.standby().and_then(Site::peer_error) {
            bail!(
                "this standby is intact, but cannot reach its source: {error}\nIf the source is gone, run `almandine standby promote` to accept writes here."
            );
        }
        output::line("Nothing to do: every shard has a primary, and no quorum is lost.");
        return Ok(());
    }
    let repairs = plan(&operation.deployment, flags)?;
    print(&operation.deployment, &repairs);
    let remedies = describe_missing_replicas(&operation.deployment, &repairs);
    if !remedies.is_empty() {
        output::line(format_args!("\n{}", remedies.trim_end()));
    }
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    let is_possible = operation.deployment.lacks_quorum()
        || repairs.iter().any(|repair| repair.action != Action::None);
    if is_possible && !flags.yes {
        let missing = missing_nodes(&operation.deployment);
        output::confirm("Are the missing nodes stopped for good?")?;
        operation.refresh()?;
        ensure!(
            missing_nodes(&operation.deployment) == missing
                && plan(&operation.deployment, flags)? == repairs,
            "nothing was changed, because the state of the nodes has changed; run the command again"
        );
    }
    if operation.deployment.lacks_quorum() {
        restore_quorum(&mut operation, &repairs)?;
    }
    for repair in &repairs {
        repair.run(&mut operation, flags)?;
    }
    let lost: usize = repairs
        .iter()
        .filter(|repair| repair.action == Action::None)
        .map(|repair| repair.primary.slots.len())
        .sum();
    ensure!(
        lost == 0,
        "no node has the keys of {}; to serve them empty, start a new node and pass --abandon-lost-shards",
        count(lost, "slot")
    );
    print_result(&operation.deployment, &remedies);
    Ok(())
}

fn print_result(deployment: &Deployment, remedies: &str) {
    match remedies.is_empty() {
        true => output::line(
            "Recovered. Start new nodes, and then run `almandine remove` for dead members that are still listed.",
        ),
        false => output::line(format_args!(
            "Every shard has a primary, but not all serve yet.\n{remedies}Afterwards, run `almandine remove` for dead members that are still listed."
        )),
    }
    if deployment.standby().is_some() {
        output::line(
            "This site is still a standby. If its source is gone, run `almandine standby promote`.",
        );
    }
}

/// Whether the node is accepted as a primary. It may still refuse writes for reasons that a takeover cannot fix.
fn has_authority(deployment: &Deployment, node: &Node) -> bool {
    node.role == Role::Primary
        && match deployment.state(node) {
            State::Up | State::NoReplicas | State::Impaired => true,
            State::Syncing | State::Differs => {
                deployment.standby().is_some() && node.site_link().is_some()
            }
            _ => false,
        }
}

fn missing_nodes(deployment: &Deployment) -> Vec<Node> {
    deployment
        .nodes
        .iter()
        .filter(|node| node.info.is_err())
        .cloned()
        .collect()
}

fn plan(deployment: &Deployment, flags: &Flags) -> Result<Vec<Repair>> {
    for node in &deployment.nodes {
        match (&node.info, deployment.state(node)) {
            (Ok(_), _) if node.is_suspected => bail!(
                "{node} is running but cut off from its peers; repair the network, or stop it first"
            ),
            (_, State::Loading) => bail!("{node} is still loading its data; wait for it"),
            // Without a quorum, nodes do not learn about the failure of every non-voter.
            (Err(reason), State::Unreachable) if node.is_voter() || !deployment.lacks_quorum() => {
                bail!("{node} seems to be running, but cannot be queried: {reason}")
            }
            _ => {}
        }
    }
    let chosen = deployment.find_all(&flags.promote)?;
    let mut spares = deployment.nodes.iter().filter(|node| {
        flags.abandon_lost_shards && node.role == Role::Spare && node.keys() == Some(0)
    });
    let affected = deployment
        .primaries()
        .filter(|primary| deployment.lacks_quorum() || !has_authority(deployment, primary));
    let repairs: Vec<Repair> = affected
        .map(|primary| {
            let survivors = deployment
                .replicas_of(primary)
                .chain([primary])
                .filter(|node| node.info.is_ok());
            let best = survivors.max_by_key(|node| {
                (
                    chosen.contains(node),
                    has_authority(deployment, node),
                    node.offset(),
                    *node == primary,
                    node.keys(),
                )
            });
            let action = match best {
                Some(node) => Action::Promote(node.clone()),
                None => spares.next().cloned().map_or(Action::None, Action::Abandon),
            };
            Repair {
                primary: primary.clone(),
                action,
            }
        })
        .collect();
    match chosen
        .iter()
        .find(|node| !repairs.iter().any(|repair| repair.promoted() == Some(node)))
    {
        Some(node) => {
            bail!("{node} cannot be promoted: name one running node of each shard that is down")
        }
        None => Ok(repairs),
    }
}

fn print(deployment: &Deployment, repairs: &[Repair]) {
    let missing = missing_nodes(deployment);
    if !missing.is_empty() {
        output::line(format_args!("Missing: {}.", list(&missing)));
        output::line(
            "If they can be started with their data, do that instead: it keeps all that they have saved.",
        );
        output::line("If they are only cut off, both sides will accept writes.\n");
    }
    let rows = repairs.iter().map(|Repair { primary, action }| {
        let (step, loss) = match action {
            Action::Promote(node) => (
                format!(
                    "{} {node} ({})",
                    if node == primary { "keep" } else { "promote" },
                    count(node.keys().unwrap_or(0), "key")
                ),
                possible_loss(deployment, primary, node),
            ),
            Action::Abandon(spare) => (
                format!("start empty on {spare}"),
                "ALL KEYS of the shard".to_owned(),
            ),
            Action::None => (
                "none: no node is left".to_owned(),
                "the shard stays down".to_owned(),
            ),
        };
        vec![primary.to_string(), step, loss]
    });
    output::line(output::table(&["SHARD OF", "PLAN", "MAY BE LOST"], rows));
    if deployment.lacks_quorum() {
        output::line(
            "\nThe survivors form a new quorum. Changes of roles, slots and settings that they missed are lost.",
        );
    } else if deployment.mode == Mode::Standalone {
        output::line(
            "\nOther replicas of the dead primary cannot be found. Compare their offsets, and repoint them with REPLICAOF.",
        );
    }
}

/// Returns a line for each new primary that will have fewer replicas than it requires.
fn describe_missing_replicas(deployment: &Deployment, repairs: &[Repair]) -> String {
    let describe = |repair: &Repair| {
        let (node, former) = (repair.promoted()?, &repair.primary);
        let shard = deployment.replicas_of(former).chain([former]);
        let replicas = shard.filter(|it| *it != node && it.info.is_ok()).count();
        let missing = node
            .required_replicas()
            .checked_sub(replicas)
            .filter(|it| *it > 0)?;
        let (failing, setting) = match node.numeric_param("min-replicas-to-write") > Some(replicas)
        {
            true => ("writes", format!("min-replicas-to-write {replicas}")),
            false => (
                "writes, and possibly reads,",
                format!("min-insync {}", replicas + 1),
            ),
        };
        Some(format!(
            "{node} refuses {failing} until it has {}. Start new nodes, or accept fewer copies with `CONFIG SET {setting}` on that node.\n",
            count(missing, "more replica")
        ))
    };
    repairs.iter().filter_map(describe).collect()
}

fn possible_loss(deployment: &Deployment, primary: &Node, promoted: &Node) -> String {
    if promoted == primary {
        let is_complete = deployment
            .replicas_of(primary)
            .all(|replica| replica.info.is_ok() && replica.offset() <= primary.offset());
        return if is_complete {
            "nothing"
        } else {
            "writes that only a replica has"
        }
        .to_owned();
    }
    match promoted.number("master_link_down_since_seconds") {
        _ if promoted.keys() == Some(0) => "ALL KEYS: this node is empty".to_owned(),
        Some(seconds) => {
            format!("writes that it had not received when its link broke, {seconds} s ago")
        }
        None => "all writes that it has not received".to_owned(),
    }
}

/// The first takeover restarts the Raft log from that node's state, so it runs on the node that has applied the most.
fn restore_quorum(operation: &mut Operation, repairs: &[Repair]) -> Result<()> {
    let mut candidates = Vec::new();
    let spares = operation
        .deployment
        .nodes
        .iter()
        .filter(|node| node.role == Role::Spare && node.info.is_ok());
    for node in repairs.iter().filter_map(Repair::promoted).chain(spares) {
        let raft = operation
            .connector
            .connect(&node.address)?
            .call(&["CLUSTER", "VOTERS"])?;
        candidates.push((
            ["generation", "applied"].map(|name| field(&raft, name).and_then(Value::integer)),
            node,
        ));
    }
    let (_, first) = candidates
        .into_iter()
        .min_by_key(|(position, _)| Reverse(*position))
        .context("no data node is left; restore a backup into a new deployment")?;
    operation.call(first, TAKEOVER)?;
    operation.deployment = Deployment::discover(&operation.connector, &first.address)?;
    operation.wait_for("the survivors to join", |it| {
        Ok(!it.lacks_quorum()
            && it
                .nodes
                .iter()
                .all(|node| it.state(node) != State::NoQuorum))
    })?;
    output::line("The quorum is restored.");
    Ok(())
}

impl Repair {
    fn promoted(&self) -> Option<&Node> {
        match &self.action {
            Action::Promote(node) => Some(node),
            Action::Abandon(_) | Action::None => None,
        }
    }

    fn run(&self, operation: &mut Operation, flags: &Flags) -> Result<()> {
        let (Action::Promote(node) | Action::Abandon(node)) = &self.action else {
            return Ok(());
        };
        // With a quorum the shard may have failed over by itself. Only the operator's choice overrules that.
        let is_chosen = operation
            .deployment
            .find_all(&flags.promote)?
            .contains(node);
        let serving = |it: &Deployment| {
            it.primaries()
                .find(|primary| {
                    !primary.slots.is_disjoint(&self.primary.slots)
                        && has_authority(it, primary)
                        && (!is_chosen || *primary == node)
                })
                .cloned()
        };
        operation.refresh()?;
        if serving(&operation.deployment).is_none() {
            if self.promoted().is_none() {
                operation.attach(node, &self.primary)?;
            }
            operation.call(
                node,
                match operation.deployment.mode {
                    Mode::Standalone => &["REPLICAOF", "NO", "ONE"],
                    Mode::Group | Mode::Cluster => TAKEOVER,
                },
            )?;
            operation.wait_for(&format!("{node} to serve"), |it| Ok(serving(it).is_some()))?;
        }
        output::line(format_args!(
            "{} is a primary.",
            list(serving(&operation.deployment))
        ));
        if self.promoted().is_none() {
            let slots = self.primary.slots.to_string().replace(' ', ",");
            output::line(format!(
                "To refill only its slots: almandine restore BACKUP --slots {slots} --replace --node {node}"
            ));
        }
        Ok(())
    }
}
