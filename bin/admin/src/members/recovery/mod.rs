//! Continues without missing nodes, at the price of the writes that only they had. `almandine failover` does this for a
//! primary that is down, and `almandine recover` for nodes that are gone for good.

mod plan;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::thread;
use std::time::{Duration, Instant};

use almandine_health::{Recency, VOTERS_MIN, WriteRefusal};
use almandine_protocol::Value;
use anyhow::{Context, Result, ensure};

pub(super) use self::plan::Choices;
use self::plan::{Action, Repair, has_authority, objection, plan};
use crate::client::{ErrorReply, Wording, field};
use crate::deployment::{Deployment, Mode, Node, POLL_INTERVAL, Retry, Role, State};
use crate::members::operation::{CommonFlags, Operation};
use crate::output::{self, count, list};

/// How long failure detection and automatic failover get before anything is forced.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// The survivor of a pair refuses FORCE until it has noticed the loss, and a running switchover has timed out.
const FORCE_TIME: Duration = Duration::from_secs(8);
const TAKEOVER: &[&str] = &["CLUSTER", "FAILOVER", "TAKEOVER"];

/// Which command has asked for the recovery.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The missing nodes are gone for good, so even a primary that serves needs a new quorum.
    Recover,
    /// The missing nodes may return.
    Failover,
}

/// A request to continue without the nodes that are missing.
pub(super) struct Recovery<'a> {
    pub(super) purpose: Purpose,
    pub(super) choices: Choices<'a>,
    pub(super) is_confirmed: bool,
    pub(super) common: &'a CommonFlags,
}

impl Recovery<'_> {
    fn is_needless(&self, deployment: &Deployment) -> bool {
        let mut primaries = deployment
            .primaries()
            .filter(|it| self.choices.concerns(it));
        !primaries.any(|it| is_stuck(deployment, it))
            && (self.purpose == Purpose::Failover || !deployment.lacks_quorum())
    }

    /// Gives the nodes a moment to repair the shards by themselves, and returns whether they have.
    pub(super) fn await_automatic_failover(&self, operation: &mut Operation) -> Result<bool> {
        let began = Instant::now();
        operation.wait_for("automatic failover", |it| {
            let is_decided = (it.nodes.iter()).all(|node| it.state(node) != State::Unreachable);
            let is_final = self.is_needless(it) || (is_pair(it) && it.lacks_quorum());
            Ok(began.elapsed() > SETTLE_TIME || (is_decided && is_final))
        })?;
        Ok(self.is_needless(&operation.deployment))
    }

    pub(super) fn run(&self, operation: &mut Operation) -> Result<()> {
        let repairs = plan(&operation.deployment, &self.choices)?;
        let forced = self.survivor_of_pair(&operation.deployment, &repairs);
        print(&operation.deployment, &repairs, forced.is_some());
        let remedies = describe_missing_replicas(&operation.deployment, &repairs);
        if !remedies.is_empty() {
            output::line(format_args!("\n{}", remedies.trim_end()));
        }
        if self.common.stops_after_plan() {
            return Ok(());
        }
        let is_possible = operation.deployment.lacks_quorum()
            || repairs.iter().any(|repair| repair.action != Action::None);
        // Even a durable survivor cannot know whether the missing node was promoted while it was away.
        if is_possible {
            self.confirm(operation, &repairs)?;
        }
        if let Some(node) = forced
            && let Some(refusal) = force(operation, node)?
            && node.health.recency == Recency::Complete
        {
            output::line(format_args!(
                "{node} cannot rule out that it lacks acknowledged writes: {refusal}"
            ));
            self.confirm(operation, &repairs)?;
        }
        if operation.deployment.lacks_quorum() {
            restore_quorum(operation, &repairs)?;
        }
        for repair in &repairs {
            repair.run(operation, self.choices.promote)?;
        }
        let lost = repairs.iter().filter(|it| it.action == Action::None);
        let lost: usize = lost.map(|it| it.primary.slots.len()).sum();
        ensure!(
            lost == 0,
            "no node has the keys of {}; start one of their nodes. To serve them empty, start a new node and run `almandine recover --abandon-lost-shards`",
            count(lost, "slot")
        );
        self.print_result(&operation.deployment, &remedies);
        Ok(())
    }

    /// Returns the node on which FORCE is tried before a takeover.
    fn survivor_of_pair<'a>(
        &self,
        deployment: &Deployment,
        repairs: &'a [Repair],
    ) -> Option<&'a Node> {
        match repairs {
            [repair] if is_pair(deployment) && deployment.lacks_quorum() => repair
                .promoted()
                .filter(|_| self.purpose == Purpose::Failover),
            _ => None,
        }
    }

    fn confirm(&self, operation: &mut Operation, repairs: &[Repair]) -> Result<()> {
        if self.is_confirmed {
            return Ok(());
        }
        let missing = missing_nodes(&operation.deployment);
        output::confirm(match self.purpose {
            Purpose::Recover => "Are the missing nodes stopped for good?",
            Purpose::Failover => "Are the missing nodes down, and do you accept this loss?",
        })?;
        operation.refresh()?;
        ensure!(
            missing_nodes(&operation.deployment) == missing
                && plan(&operation.deployment, &self.choices)? == repairs,
            "nothing was changed, because the state of the nodes has changed; run the command again"
        );
        Ok(())
    }

    fn print_result(&self, deployment: &Deployment, remedies: &str) {
        if !remedies.is_empty() {
            output::line(format_args!(
                "Every shard has a primary, but not all serve yet.\n{}",
                remedies.trim_end()
            ));
        }
        output::line(match (self.purpose, deployment.mode) {
            (Purpose::Recover, _) if remedies.is_empty() => {
                "Recovered. Start new nodes, and then run `almandine remove ADDRESS` for dead members that are still listed."
            }
            (Purpose::Recover, _) => {
                "Afterwards, run `almandine remove ADDRESS` for dead members that are still listed."
            }
            (Purpose::Failover, Mode::Standalone) => {
                "Point the clients to the new primary. Set replicaof on the old one before you start it."
            }
            (Purpose::Failover, _) => {
                "Start the missing nodes when you can. They rejoin as replicas, and quarantine the writes that only their files have. If one is gone for good, run `almandine remove ADDRESS`."
            }
        });
        if deployment.standby().is_some() {
            output::line(
                "This site is still a standby. If its source is gone, run `almandine standby promote`.",
            );
        }
    }
}

fn is_pair(deployment: &Deployment) -> bool {
    deployment.mode != Mode::Standalone && deployment.nodes.len() < VOTERS_MIN
}

/// Runs CLUSTER FAILOVER FORCE on the survivor of a pair. Returns its refusal, if that lasts.
fn force(operation: &mut Operation, node: &Node) -> Result<Option<String>> {
    let began = Instant::now();
    loop {
        let Err(error) = operation.call(node, &["CLUSTER", "FAILOVER", "FORCE"]) else {
            operation.wait_for(&format!("{node} to serve"), |it| Ok(!it.lacks_quorum()))?;
            return Ok(None);
        };
        let Some(reply) = ErrorReply::of(&error).filter(|_| !ErrorReply::is_denial(&error)) else {
            return Err(error);
        };
        // A primary refuses like that of Redis until it has noticed the loss of its replica.
        let may_pass = Retry::is_transient(reply) || Wording::FailoverOnPrimary.matches(reply);
        if !may_pass || began.elapsed() > FORCE_TIME {
            // The advice after the semicolon is to run this very subcommand.
            let reason = reply.split(';').next().unwrap_or(reply);
            return Ok(Some(reason.to_owned()));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Whether the primary can neither serve nor hand over unless an operator acts.
pub(super) fn is_stuck(deployment: &Deployment, primary: &Node) -> bool {
    !has_authority(deployment, primary)
        || primary.health.write_refusal == Some(WriteRefusal::Unconfirmed)
}

fn missing_nodes(deployment: &Deployment) -> Vec<Node> {
    deployment
        .nodes
        .iter()
        .filter(|node| node.info.is_err())
        .cloned()
        .collect()
}

/// With `is_forced`, the survivor of a pair has every committed change.
fn print(deployment: &Deployment, repairs: &[Repair], is_forced: bool) {
    let missing = missing_nodes(deployment);
    if !missing.is_empty() {
        output::line(format_args!("Missing: {}.", list(&missing)));
        output::line(match deployment.mode {
            Mode::Standalone => "If the primary has an AOF and can be started, do that instead.",
            Mode::Group | Mode::Cluster => {
                "If they can be started with their data, do that instead: it keeps all that they have saved."
            }
        });
        output::line("If they are only cut off, both sides may accept writes.\n");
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
                match &whole_databases(deployment, primary)[..] {
                    [] => "ALL KEYS of the shard".to_owned(),
                    [db] => format!("ALL KEYS of the shard, and all of database {db}"),
                    dbs => format!("ALL KEYS of the shard, and all of databases {}", list(dbs)),
                },
            ),
            Action::None => (
                "none: no node is left".to_owned(),
                "the shard stays down".to_owned(),
            ),
        };
        vec![primary.to_string(), step, loss]
    });
    output::line(output::table(&["SHARD OF", "PLAN", "MAY BE LOST"], rows));
    let facts = deployment.facts();
    let promoted = repairs.iter().filter_map(Repair::promoted);
    for reason in promoted.filter_map(|it| objection(deployment, &facts, it)) {
        output::notice(format_args!("warning: {reason}"));
    }
    if deployment.lacks_quorum() && !is_forced {
        output::line(
            "\nThe survivors form a new quorum. Changes of roles, slots and settings that they missed are lost.",
        );
    } else if deployment.mode == Mode::Standalone {
        output::line(
            "\nOther replicas of the dead primary cannot be found. Compare their offsets, and repoint them with REPLICAOF.",
        );
    }
}

fn whole_databases(deployment: &Deployment, primary: &Node) -> Vec<usize> {
    let homes = deployment.homes();
    let own = homes.iter().filter(|it| primary.slots.contains(it.1));
    own.map(|(db, _)| db).collect()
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
        let (failing, setting) = if node.numeric_param("min-replicas-to-write") > Some(replicas) {
            ("writes", format!("min-replicas-to-write {replicas}"))
        } else {
            (
                "writes, and possibly reads,",
                format!("min-insync {}", replicas + 1),
            )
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
    match promoted.keys() {
        Some(0) => "ALL KEYS: this node is empty".to_owned(),
        _ => describe_loss(promoted),
    }
}

/// The survivor cannot know for how long its primary ran after their last contact.
fn describe_loss(node: &Node) -> String {
    let seconds = |ms: u64| ms.div_ceil(1000).max(1);
    match node.health.recency {
        Recency::Complete => {
            "nothing, unless a missing node has since acknowledged writes without this one"
                .to_owned()
        }
        Recency::Measured { age_ms, silence_ms } => format!(
            "{} s of writes if the primary stopped when it last answered, and at most the last {} s",
            seconds(age_ms.saturating_sub(silence_ms)),
            seconds(age_ms)
        ),
        Recency::Loaded { file_age_ms } => format!(
            "all writes since it wrote its files {} s ago, and any that it lacked then",
            seconds(file_age_ms)
        ),
        // A standalone replica knows only when it gave up on the link.
        Recency::Unknown => match node.number("master_link_down_since_seconds") {
            Some(seconds) => format!(
                "the writes that it has not received; its link has been down for at least {seconds} s"
            ),
            None => "all writes that it has not received; it cannot tell since when".to_owned(),
        },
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
    fn run(&self, operation: &mut Operation, chosen: &[String]) -> Result<()> {
        let (Action::Promote(node) | Action::Abandon(node)) = &self.action else {
            return Ok(());
        };
        // With a quorum the shard may have failed over by itself. Only the operator's choice overrules that.
        let is_chosen = operation.deployment.find_all(chosen)?.contains(node);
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
            for db in whole_databases(&operation.deployment, &self.primary) {
                output::line(format!(
                    "That includes the whole database {db}, which is empty now. To refill only it: almandine restore BACKUP --db {db} --replace --node {node}"
                ));
            }
        }
        Ok(())
    }
}
