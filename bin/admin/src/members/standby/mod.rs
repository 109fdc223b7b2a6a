//! `almandine standby`. Each subcommand starts an operation that the cluster carries out, and then watches INFO. None
//! connects to the other site.

mod follow;
mod promote;
mod switch;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use almandine_cluster::slot::SLOTS;
use anyhow::{Context, Result, ensure};
use indicatif::ProgressBar;

use crate::deployment::{Deployment, Mode, Node, Site};
use crate::members::operation::{CommonFlags, Operation};
use crate::output::{self, count, list};

/// Problems are printed only after this time, because most of them are ordinary steps until then.
const QUIET_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Make an empty group or cluster a readable standby of another, or of Redis or Valkey
    Follow(follow::Flags),
    /// Exchange the roles of the two sites without losing a write
    Switch(switch::Flags),
    /// Make the standby active when the other site is gone; the latest writes may be lost
    Promote(promote::Flags),
    /// End the pairing at this site, which keeps its data
    Detach(DetachFlags),
}

#[derive(Debug, clap::Args)]
pub struct DetachFlags {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    common: CommonFlags,
}

pub(crate) fn run(action: &Action) -> Result<()> {
    match action {
        Action::Follow(flags) => flags.common.guard(|| follow::run(flags)),
        Action::Switch(flags) => flags.common.guard(|| switch::run(flags)),
        Action::Promote(flags) => flags.common.guard(|| promote::run(flags)),
        Action::Detach(flags) => flags.common.guard(|| detach(flags)),
    }
}

fn start(flags: &CommonFlags) -> Result<Operation> {
    let operation = Operation::start(flags)?;
    ensure!(
        operation.deployment.mode != Mode::Standalone,
        "only a replication group or a cluster can be a site; a standalone node follows another with REPLICAOF"
    );
    operation.require_quorum()?;
    Ok(operation)
}

/// Refuses to make a standby active that has these `defects`, unless that is forced.
fn require_fit(defects: &[String], is_forced: bool) -> Result<()> {
    if is_forced {
        for defect in defects {
            output::notice(format_args!("warning: {defect}"));
        }
        return Ok(());
    }
    ensure!(
        defects.is_empty(),
        "the standby is not fit to take over:\n  {}\nRepair that, or pass --force",
        defects.join("\n  ")
    );
    Ok(())
}

fn paired(deployment: &Deployment) -> Result<Site<'_>> {
    deployment
        .site()
        .context("this deployment is not paired with another site; see `almandine standby follow`")
}

fn detach(flags: &DetachFlags) -> Result<()> {
    let mut operation = start(&flags.common)?;
    let Some(site) = operation.deployment.site() else {
        output::line("Nothing to do: this deployment is not paired with another site.");
        return Ok(());
    };
    ensure!(
        !site.is_switching(),
        "the sites are switching roles; wait for the result"
    );
    output::line(format_args!("Plan: end the pairing with {}.", site.peer()));
    output::line(match site.is_standby() {
        true => {
            "  This site keeps its data and accepts writes. The source is not stopped, so the two will differ."
        }
        false => "  The standby stops receiving writes, and stays read-only.",
    });
    if site.missing_slots() > 0 {
        let slots = count(site.missing_slots(), "slot");
        output::line(format_args!("  This site has no complete copy of {slots}."));
    }
    if site.is_foreign() && site.switch_stage() == "aborted" {
        output::line(
            "  The aborted switch may have fenced the source. If one of its nodes is unreachable now, check its min-replicas-to-write later.",
        );
    }
    output::line("  To pair them again, one site must be emptied.");
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    if !flags.yes {
        output::confirm("End the pairing?")?;
    }
    let (was_standby, is_mutual) = (site.is_standby(), site.peer_kind() == "almandine");
    end_pairing(&mut operation)?;
    output::line("The pairing has ended at this site.");
    if is_mutual {
        output::line("Run `almandine standby detach` at the other site too, unless that is done.");
    }
    if was_standby {
        wait_until_writable(&mut operation)?;
    }
    Ok(())
}

fn end_pairing(operation: &mut Operation) -> Result<()> {
    operation.commit_unless(&["CLUSTER", "STANDBY", "DETACH"], |it| it.site().is_none())
}

/// Waits for the shards of a site that has stopped being a standby.
fn wait_until_writable(operation: &mut Operation) -> Result<()> {
    let mut progress = Progress::new(output::spinner("Waiting for the shards to accept writes"));
    operation.poll("the shards to accept writes", |deployment| {
        let is_writable = |node: &Node| {
            deployment.is_up(node) && node.get("role") == Some("master") && node.get("site_role") != Some("standby")
        };
        let is_lost = |primary: &&Node| {
            let mut nodes = deployment.replicas_of(primary).chain([*primary]);
            nodes.all(|node| node.is_suspected && node.info.is_err())
        };
        let waiting = Vec::from_iter(deployment.primaries().filter(|it| !is_writable(it)));
        ensure!(
            waiting.is_empty() || !waiting.iter().all(is_lost),
            "this site is no longer a standby, but all nodes are down in the shard of {}; start them, or run `almandine recover --abandon-lost-shards`",
            list(&waiting)
        );
        progress.report(waiting.iter().map(|node| {
            format!("{node} accepts no writes yet; its state is {}", deployment.state(node))
        }));
        Ok(waiting.is_empty())
    })?;
    drop(progress);
    let unowned = operation.deployment.facts().unowned_slots();
    if (1..SLOTS).contains(&unowned) {
        output::notice(format_args!(
            "warning: no node is assigned to {}; assign them with CLUSTER ADDSLOTS",
            count(unowned, "slot")
        ));
    }
    Ok(())
}

/// Returns what keeps a standby from following with all shards.
fn link_problems(site: Site<'_>) -> Vec<String> {
    if let Some(error) = site.peer_error() {
        return vec![format!("cannot reach the other site: {error}")];
    }
    let links = site.shards().filter_map(|node| {
        let problem = node
            .site_link_problem()
            .or(node.info.as_ref().err().map(String::as_str))?;
        Some(format!("{node}: {problem}"))
    });
    // A free node is paired a moment after it has been seen.
    let unpaired = (site.unpaired_shards() > site.free_nodes()).then(|| {
        format!(
            "no node is free for {} of the source; start spare nodes at this site",
            count(site.unpaired_shards(), "shard")
        )
    });
    links.chain(unpaired).collect()
}

/// Whether a standby has a complete copy, and receives the stream of every shard.
fn is_following(site: Site<'_>) -> bool {
    // Right after a switch, a primary can still report the link in its former direction.
    let is_linked = |node: &Node| {
        node.site_link() == Some("up") && node.get("master_link_status") == Some("up")
    };
    site.missing_slots() == 0 && site.unpaired_shards() == 0 && site.shards().all(is_linked)
}

/// A progress bar that prints each problem once.
struct Progress {
    bar: ProgressBar,
    began: Instant,
    reported: BTreeSet<String>,
}

impl Progress {
    fn new(bar: ProgressBar) -> Progress {
        Progress {
            bar,
            began: Instant::now(),
            reported: BTreeSet::new(),
        }
    }

    fn report(&mut self, problems: impl IntoIterator<Item = String>) {
        for problem in problems {
            if self.began.elapsed() > QUIET_TIME && self.reported.insert(problem.clone()) {
                self.bar
                    .suspend(|| output::line(format_args!("waiting: {problem}")));
            }
        }
    }
}
