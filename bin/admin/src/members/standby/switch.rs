//! `almandine standby switch`.

use std::time::Instant;

use almandine_health::defect::DefectKind;
use almandine_health::{FENCE_REMEDY, Fitness};
use anyhow::{Context, Result, bail, ensure};

use super::{
    Progress, is_following, link_problems, paired, require_fit, start, wait_until_writable,
};
use crate::deployment::{Deployment, Site};
use crate::interrupt;
use crate::members::operation::{CommonFlags, Operation};
use crate::output::{self, count, list};

const FOREIGN_PLAN: &str = "  \
The source stays fenced: min-replicas-to-write is raised by 1000000 on its nodes, so writes there get NOREPLICAS.
  Lowering it again, or a restart of those nodes, lifts the fence. This command cannot switch back.
  The `default` user is not copied; set its password at this site.";

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Switch even if `almandine status` reports that the standby is not fit to take over
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    pub(super) common: CommonFlags,
}

pub(super) fn run(flags: &Flags) -> Result<()> {
    let mut operation = start(&flags.common)?;
    let epoch = paired(&operation.deployment)?.epoch;
    operation.rehearse_while(|deployment| {
        let site = deployment.site().filter(|it| !it.is_switching());
        site.is_some_and(|it| it.peer_error().is_some() || !uncompared(it).is_empty())
    })?;
    let site = paired(&operation.deployment)?;
    ensure!(
        site.epoch == epoch,
        "the roles have just changed; see `almandine status`"
    );
    let (is_new, becomes_active) = (!site.is_switching(), site.is_standby());
    if is_new {
        check(site)?;
        let (defects, uncompared) = (obstacles(&operation.deployment), uncompared(site));
        let obstacles = [&uncompared[..], &defects].concat();
        ensure!(
            flags.force || uncompared.is_empty(),
            "the sites cannot be compared:\n  {}\nWait until the primaries of both sites are up and in sync, or pass --force",
            obstacles.join("\n  ")
        );
        require_fit(&obstacles, flags.force)?;
        operation.warn_of_denied_rehearsal();
    }
    let (here, there) = (
        "this site".to_owned(),
        format!("the site of {}", site.peer()),
    );
    let (from, to) = if becomes_active {
        (there, here)
    } else {
        (here, there)
    };
    output::line(match is_new {
        true => format!(
            "Plan: move the writes from {from} to {to}. They stop briefly, and none is lost."
        ),
        false => format!("Plan: wait for the running switch from {from} to {to}."),
    });
    if site.is_foreign() {
        output::line(FOREIGN_PLAN);
    }
    if flags.common.stops_after_plan() {
        return Ok(());
    }
    let fate = if site.is_foreign() {
        "stays fenced"
    } else {
        "is its standby"
    };
    let (number, began) = (site.switch_number() + u64::from(is_new), Instant::now());
    if is_new {
        request(&operation)?;
    }
    interrupt::explain(
        "The switch continues; see `almandine status`. Once it is done, the same command switches back.",
    );
    wait_for_epoch(&mut operation, epoch, number)?;
    match becomes_active {
        true => wait_until_writable(&mut operation)?,
        false => wait_for_links(&mut operation)?,
    }
    output::line(format_args!(
        "Switched in {:.1} s: {to} accepts writes, and {from} {fate}.",
        began.elapsed().as_secs_f64()
    ));
    Ok(())
}

/// The reports have just been checked, and are newer than what one node has heard of its peers. The request is not
/// repeated after a lost reply, because that could switch back.
fn request(operation: &Operation) -> Result<()> {
    operation.commit_once(&["CLUSTER", "STANDBY", "SWITCH", "FORCE"])
}

/// Refuses a switch that could only time out.
fn check(site: Site<'_>) -> Result<()> {
    if let Some(error) = site.peer_error() {
        let advice = match site.is_standby() {
            true => "\nIf it is gone, run `almandine standby promote`.",
            false => "",
        };
        bail!("a switch needs the other site, which is unreachable: {error}{advice}");
    }
    ensure!(
        site.missing_slots() == 0,
        "the standby has no complete copy of {}; see `almandine status`",
        count(site.missing_slots(), "slot")
    );
    let refusing = list(site.with_link("refused"));
    ensure!(
        refusing.is_empty(),
        "the source does not continue the data of {refusing}; see `almandine status`"
    );
    for node in site.shards() {
        if let Some(reason) = &node.health.vitals.fence_obstacle {
            bail!("a switch cannot fence the source of {node}: {reason}; see `almandine status`");
        }
    }
    Ok(())
}

/// Returns what clients would notice after the switch, and what would keep the other site from following.
fn obstacles(deployment: &Deployment) -> Vec<String> {
    let facts = deployment.facts();
    let links = facts.describe_defects(&[DefectKind::Site]);
    [facts.standby_unfitness(), links].concat()
}

/// Describes the shards whose primary has no defects to report only because it could not look for them.
fn uncompared(site: Site<'_>) -> Vec<String> {
    Vec::from_iter(site.shards().filter_map(|node| {
        let reason = match &node.info {
            Err(error) => error,
            Ok(_) if node.health.standby == Some(Fitness::Unknown) => node
                .get("site_peer_error")
                .unwrap_or("it or its counterpart is syncing, loading or down"),
            Ok(_) => return None,
        };
        Some(format!(
            "{node} has not been compared with the other site: {reason}"
        ))
    }))
}

/// Waits until attempt `number` has ended `epoch`.
fn wait_for_epoch(operation: &mut Operation, epoch: u64, number: u64) -> Result<()> {
    let mut progress = Progress::new(output::spinner("Switching"));
    operation.poll("the switch", |deployment| {
        let site = deployment
            .last_site()
            .context("no node reports the state of the switch")?;
        if site.epoch > epoch || deployment.site().is_none() {
            ensure!(
                site.cause() == "switch",
                "the switch was overtaken by `almandine standby {}`; see `almandine status`",
                site.cause()
            );
            return Ok(true);
        }
        if site.switch_number() >= number {
            ensure!(
                site.switch_stage() != "aborted",
                "the switch was aborted, and the sites keep their roles: {}{}",
                site.switch_problem().unwrap_or_default(),
                if site.is_foreign() {
                    format!("\n{FENCE_REMEDY}")
                } else {
                    String::new()
                }
            );
            progress
                .bar
                .set_message(output::printable(site.switch_stage()));
            progress.report(site.switch_problem().map(str::to_owned));
        }
        Ok(false)
    })
}

/// A primary of the other site accepts a link only once it is active and has its lease.
fn wait_for_links(operation: &mut Operation) -> Result<()> {
    let mut progress = Progress::new(output::spinner("Waiting for the other site to take over"));
    operation.poll("the other site to take over", |deployment| {
        let site = paired(deployment)?;
        progress.report(link_problems(site));
        if site.peer_error().is_some() {
            let advice = "this site has yielded; if the other one is gone, run `almandine standby promote` here";
            progress.report([advice.to_owned()]);
        }
        Ok(is_following(site))
    })
}
