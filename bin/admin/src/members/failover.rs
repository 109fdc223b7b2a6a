//! `almandine failover`: the one command that promotes a node. It switches over without loss while the primary runs, and
//! otherwise continues without it, by way of `recovery`.

use std::cmp::Reverse;

use almandine_cluster::slot::SlotSet;
use almandine_health::Facts;
use anyhow::{Context, Result, bail, ensure};

use crate::deployment::{Deployment, Mode, Node, Role, State};
use crate::members::operation::{CommonFlags, Operation};
use crate::members::recovery::{Choices, Purpose, Recovery, is_stuck};
use crate::output;

/// How long a standalone primary pauses writes before it gives up.
const PAUSE_MS: &str = "5000";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The primary to demote, by address or ID. It can be omitted if there is one shard, or to promote wherever the primary is down
    #[arg(value_name = "PRIMARY")]
    from: Option<String>,
    /// The replica to promote [default: the one in the same region with the best priority and the least lag]
    #[arg(long, value_name = "REPLICA")]
    to: Option<String>,
    /// Promote the replica even if `almandine status` reports a defect that concerns it
    #[arg(long)]
    force: bool,
    /// Do not ask before a promotion that can lose writes, which happens only if the primary is down or cannot serve
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let mut operation = Operation::start(&flags.common)?;
    let stuck = stuck_slots(&operation.deployment, flags)?;
    if !stuck.is_empty() {
        let recovery = Recovery {
            purpose: Purpose::Failover,
            choices: Choices {
                promote: flags.to.as_slice(),
                shards: Some(stuck),
                abandons_lost_shards: false,
            },
            is_confirmed: flags.yes,
            common: &flags.common,
        };
        if !recovery.await_automatic_failover(&mut operation)? {
            return recovery.run(&mut operation);
        }
        // The command was meant to end the outage, so another switchover would be a surprise.
        if flags.to.is_none() {
            output::line("Nothing to do: a primary has begun to serve by itself.");
            return Ok(());
        }
    }
    let target = (flags.to.as_ref()).map(|it| operation.deployment.find(it));
    if let Some(node) = target.transpose()?.filter(|it| it.role == Role::Primary) {
        return unchanged(node, "is already a primary");
    }
    require_replica_of_pair(&operation.deployment)?;
    operation.prepare_planned_step()?;
    switch_over(&mut operation, flags)
}

/// Returns the slots of the shards that the flags concern, and whose primary cannot hand over or serve.
fn stuck_slots(deployment: &Deployment, flags: &Flags) -> Result<SlotSet> {
    let named = match flags.from.as_ref().or(flags.to.as_ref()) {
        Some(name) => Some(deployment.find(name)?),
        None => None,
    };
    let named = named.map(|it| {
        deployment
            .primary_of(it)
            .filter(|_| flags.from.is_none())
            .unwrap_or(it)
    });
    let primaries = deployment.primaries().filter(|it| is_stuck(deployment, it));
    let concerned = primaries.filter(|it| named.is_none_or(|named| named == *it));
    Ok(concerned.flat_map(|it| it.slots.iter()).collect())
}

/// Without a quorum, only the primary of a pair serves.
fn require_replica_of_pair(deployment: &Deployment) -> Result<()> {
    let absent = output::list(deployment.nodes.iter().filter(|it| it.is_suspected));
    let serving = deployment.primaries().next();
    match serving.filter(|_| deployment.lacks_quorum() && deployment.nodes.len() == 2) {
        Some(primary) => bail!(
            "nothing was changed: {primary} is the primary and serves, and {absent} is down or cut off from it. \
             Start that node, or repair the network. If it is gone for good, run `almandine recover`"
        ),
        None => Ok(()),
    }
}

fn switch_over(operation: &mut Operation, flags: &Flags) -> Result<()> {
    let deployment = &operation.deployment;
    let find = |name: &Option<String>| name.as_ref().map(|name| deployment.find(name)).transpose();
    let (from, to) = (find(&flags.from)?, find(&flags.to)?);
    let primary = match (from, to) {
        (Some(node), None) if node.role != Role::Primary => {
            return unchanged(node, "is not a primary (to promote a replica, use --to)");
        }
        (Some(primary), _) => primary,
        (None, Some(replica)) => deployment
            .primary_of(replica)
            .with_context(|| format!("{replica} is not a replica"))?,
        (None, None) => match deployment.primaries().collect::<Vec<_>>()[..] {
            [primary] => primary,
            _ => bail!(
                "name the primary to demote, or a replica with --to; `almandine status` lists them"
            ),
        },
    };
    let switchover = match to {
        Some(replica) => Switchover::new(deployment, primary, replica)?,
        None => Switchover::choose(deployment, primary, &[])?,
    };
    if !flags.force {
        switchover.require_fit()?;
    }
    operation.warn_of_denied_rehearsal();
    if !switchover.to.is_promotable() {
        output::notice(format_args!(
            "warning: {} is not meant to be promoted, so it has not been compared with its primary",
            switchover.to
        ));
    }
    switchover.print();
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    switchover.run(operation)
}

fn unchanged(node: &Node, reason: &str) -> Result<()> {
    output::line(format_args!("Nothing to do: {node} {reason}."));
    Ok(())
}

/// A primary, and the replica that is ready to replace it.
pub(crate) struct Switchover {
    from: Node,
    to: Node,
    /// Why the replica should not be promoted.
    unfitness: Option<String>,
}

impl Switchover {
    fn new(deployment: &Deployment, primary: &Node, replica: &Node) -> Result<Switchover> {
        ensure!(
            primary.role == Role::Primary && deployment.primary_of(replica) == Some(primary),
            "{replica} is not a direct replica of the primary {primary}"
        );
        require_running(primary)?;
        ensure!(
            deployment.is_up(replica),
            "{replica} is not in sync: its state is {}",
            describe_state(deployment, replica)
        );
        Ok(Switchover {
            from: primary.clone(),
            to: replica.clone(),
            unfitness: unfitness(deployment, &deployment.facts(), replica),
        })
    }

    fn require_fit(&self) -> Result<()> {
        let Some(reason) = &self.unfitness else {
            return Ok(());
        };
        bail!(
            "{} is not fit to take over: {reason}. Repair that, or run `almandine failover --force`",
            self.to
        )
    }

    /// Chooses a fit replica that is not `leaving`.
    pub(crate) fn to_best(
        deployment: &Deployment,
        primary: &Node,
        leaving: &[Node],
    ) -> Result<Switchover> {
        let switchover = Switchover::choose(deployment, primary, leaving)?;
        switchover.require_fit().map(|()| switchover)
    }

    fn choose(deployment: &Deployment, primary: &Node, leaving: &[Node]) -> Result<Switchover> {
        require_running(primary)?;
        let facts = deployment.facts();
        let candidates = deployment
            .synced_replicas(primary)
            .filter(|replica| replica.is_promotable() && !leaving.contains(replica));
        let best = candidates.min_by_key(|replica| {
            (
                unfitness(deployment, &facts, replica).is_some(),
                deployment.is_draining(replica),
                replica.region() != primary.region(),
                replica.number("slave_priority"),
                Reverse(replica.offset()),
            )
        });
        let Some(best) = best else {
            let replicas = deployment.replicas_of(primary);
            let reasons = replicas.map(|it| match deployment.is_up(it) {
                false => format!("\n  {it} is {}", describe_state(deployment, it)),
                true if leaving.contains(it) => format!("\n  {it} is leaving too"),
                true => format!("\n  {it} has replica-priority 0, and needs --to"),
            });
            let reasons = String::from_iter(reasons);
            bail!("{primary} has no replica that can take over; see `almandine status`{reasons}")
        };
        Switchover::new(deployment, primary, best)
    }

    pub(crate) fn print(&self) {
        output::line(format_args!(
            "Plan: promote {} in place of {}. Writes pause briefly, and none is lost.",
            self.to, self.from
        ));
    }

    pub(crate) fn run(&self, operation: &mut Operation) -> Result<()> {
        let Switchover { from, to, .. } = self;
        let copies = operation.deployment.synced_replicas(from).count();
        match operation.deployment.mode {
            Mode::Standalone => self.run_standalone(operation)?,
            Mode::Group | Mode::Cluster => operation.call(to, &["CLUSTER", "FAILOVER"])?,
        }
        let mut failed_queries = 0;
        operation.wait_for(&format!("the replicas to follow {to}"), |deployment| {
            let Some(primary) = deployment.by_id(&to.id).filter(|node| node.info.is_ok()) else {
                // A promotion closes the node's client connections, which can interrupt one query.
                failed_queries += 1;
                ensure!(failed_queries == 1, "{to} failed after its promotion");
                return Ok(false);
            };
            // A former primary with a full disk follows only once that is repaired.
            let is_settled = |replica: &&Node| {
                matches!(
                    deployment.state(replica),
                    State::Up | State::Down | State::Impaired
                )
            };
            Ok(primary.role == Role::Primary
                && deployment.replicas_of(primary).filter(is_settled).count() >= copies)
        })?;
        output::line(format_args!(
            "{to} is the primary, and {from} is its replica."
        ));
        Ok(())
    }

    fn run_standalone(&self, operation: &mut Operation) -> Result<()> {
        let Switchover { from, to, .. } = self;
        let (host, port) = (&to.address.host, &to.address.port.to_string());
        let others: Vec<Node> = operation
            .deployment
            .replicas_of(from)
            .filter(|node| *node != to)
            .cloned()
            .collect();
        operation.call(from, &["FAILOVER", "TO", host, port, "TIMEOUT", PAUSE_MS])?;
        operation.wait_for("the switchover", |deployment| {
            Ok(deployment.nodes.iter().all(|node| {
                node.get("master_failover_state")
                    .is_none_or(|state| state == "no-failover")
            }))
        })?;
        operation.refresh()?;
        ensure!(
            operation.deployment.primaries().eq([to]),
            "{from} cancelled the switchover; its log has the reason"
        );
        for replica in &others {
            operation.call(replica, &["REPLICAOF", host, port])?;
        }
        output::line(
            "Point the clients to the new primary, and update replicaof in the configuration files.",
        );
        Ok(())
    }
}

/// A replica that has not been compared with its primary reports no defects, whatever it lacks.
fn unfitness(deployment: &Deployment, facts: &Facts, replica: &Node) -> Option<String> {
    deployment.unfitness(facts, replica).or_else(|| {
        let text = "it could not be compared with its primary; see `almandine status`";
        replica.awaits_comparison().then(|| text.to_owned())
    })
}

fn describe_state(deployment: &Deployment, node: &Node) -> String {
    match &node.health.cause {
        Some(cause) => format!("{}: {cause}", deployment.state(node)),
        None => deployment.state(node).to_string(),
    }
}

fn require_running(primary: &Node) -> Result<()> {
    ensure!(
        primary.info.is_ok(),
        "the primary {primary} does not reply; if no replica takes over, run `almandine failover`"
    );
    Ok(())
}
