//! `almandine failover`: a planned change of primary, which loses no write.

use std::cmp::Reverse;

use almandine_cluster::health::Facts;
use anyhow::{Context, Result, bail, ensure};

use crate::deployment::{Deployment, Mode, Node, Role, State};
use crate::members::operation::{CommonFlags, Operation};
use crate::output;

/// How long a standalone primary pauses writes before it gives up.
const PAUSE_MS: &str = "5000";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The primary to demote, by address or ID. It can be omitted if there is one shard
    #[arg(value_name = "PRIMARY")]
    from: Option<String>,
    /// The replica to promote [default: the one with the best priority and the least lag]
    #[arg(long, value_name = "REPLICA")]
    to: Option<String>,
    /// Promote the replica even if `almandine status` reports a defect that concerns it
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    pub(crate) common: CommonFlags,
}

pub(crate) fn run(flags: &Flags) -> Result<()> {
    let mut operation = Operation::start_with_quorum(&flags.common)?;
    let deployment = &operation.deployment;
    let find = |name: &Option<String>| name.as_ref().map(|name| deployment.find(name)).transpose();
    let (from, to) = (find(&flags.from)?, find(&flags.to)?);
    let primary = match (from, to) {
        (_, Some(node)) if node.role == Role::Primary => {
            return unchanged(node, "is already a primary");
        }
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
    switchover.run(&mut operation)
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
            deployment.state(replica)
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
                replica.number("slave_priority"),
                Reverse(replica.offset()),
            )
        });
        Switchover::new(
            deployment,
            primary,
            best.with_context(|| format!("{primary} has no in-sync replica that can take over"))?,
        )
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
        (replica.rehearsal.lacks_primary_comparison).then(|| text.to_owned())
    })
}

fn require_running(primary: &Node) -> Result<()> {
    ensure!(
        primary.info.is_ok(),
        "the primary {primary} does not reply; if no replica takes over, run `almandine recover`"
    );
    Ok(())
}
