//! `almandine standby promote`.

use anyhow::{Result, ensure};

use super::{paired, require_fit, start, wait_until_writable};
use crate::deployment::{Deployment, Node, Site};
use crate::members::operation::{CommonFlags, Operation};
use crate::output::{self, count, seconds};

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Promote even if some slots have no complete copy, so that their keys may be missing, or if this site is not fit to take over
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(super) common: CommonFlags,
}

impl Flags {
    /// Returns false for a dry run, and fails unless the operator agrees.
    fn confirm(&self) -> Result<bool> {
        if self.common.stops_after_plan() {
            return Ok(false);
        }
        if !self.yes {
            output::confirm("Promote this site?")?;
        }
        Ok(true)
    }
}

pub(super) fn run(flags: &Flags) -> Result<()> {
    let mut operation = start(&flags.common)?;
    let site = operation.deployment.last_site();
    if site.is_some_and(|site| !site.is_standby()) {
        return promote_active(flags, operation);
    }
    operation.rehearse();
    let deployment = &operation.deployment;
    let site = paired(deployment)?;
    print_loss(deployment, site);
    ensure!(
        flags.force || site.missing_slots() == 0,
        "the copy is incomplete; wait for the sync, or pass --force to do without those keys"
    );
    require_fit(&deployment.facts().standby_unfitness(), flags.force)?;
    operation.warn_of_denied_rehearsal();
    for primary in site.shards().filter(|it| it.info.is_err()) {
        output::notice(format_args!(
            "warning: {primary} does not reply, so its shard may be unfit to take over"
        ));
    }
    output::line(match site.peer_kind() {
        "almandine" => {
            "Plan: make this site active. When the sites meet again, the other one quarantines the writes that are missing here, and follows."
        }
        _ => {
            "Plan: make this site active, and end the pairing. The source is not fenced, so keep clients away from it."
        }
    });
    if site.peer_error().is_none()
        && site
            .silence_ms()
            .is_some_and(|silence_ms| silence_ms < 1500)
        && site.with_link("refused").next().is_none()
        && site
            .shards()
            .all(|it| it.health.vitals.fence_obstacle.is_none())
    {
        output::notice(
            "warning: the source still answers; `almandine standby switch` would lose no write",
        );
    }
    if !flags.confirm()? {
        return Ok(());
    }
    let mut request = vec!["CLUSTER", "STANDBY", "PROMOTE"];
    request.extend(flags.force.then_some("FORCE"));
    let undated = site.epoch + 1;
    operation.commit_unless(&request, |it| it.standby().is_none())?;
    // A node can die between the promotion and the entry that gives it its time. A repeat adds that entry.
    let site = operation.deployment.site();
    if site.is_some_and(|it| it.epoch == undated && it.peer_error().is_some())
        && let Err(error) = operation.commit_once(&request)
    {
        output::notice(format_args!(
            "warning: this promotion may not overrule an earlier one at the other site: {error:#}"
        ));
    }
    wait_until_writable(&mut operation)?;
    output::line("Promoted: this site accepts writes.");
    if operation.deployment.site().is_some() {
        output::line(
            "Once the other site has returned, review its lost writes with `almandine quarantine list`.",
        );
    }
    Ok(())
}

/// The other site may have been promoted while this one was down. It would then replace this one when it returns.
fn promote_active(flags: &Flags, mut operation: Operation) -> Result<()> {
    operation.wait_for("a poll of the other site", |deployment| {
        Ok(deployment
            .site()
            .is_none_or(|site| site.peer_error().is_some() || site.silence_ms().is_some()))
    })?;
    let site = operation.deployment.site();
    ensure!(
        site.is_none_or(|site| !site.is_standby()),
        "this site has just become the standby; see `almandine status`"
    );
    if site.is_none_or(|site| site.peer_error().is_none()) {
        output::line("Nothing to do: this site is not a standby.");
        return Ok(());
    }
    output::line(
        "Plan: keep this site active, even if the unreachable one has been promoted. When the sites meet again, the other one quarantines the writes that are missing here, and follows.",
    );
    if !flags.confirm()? {
        return Ok(());
    }
    operation.commit(&["CLUSTER", "STANDBY", "PROMOTE"])?;
    output::line("Promoted: this site accepts writes.");
    Ok(())
}

fn print_loss(deployment: &Deployment, site: Site<'_>) {
    let rows = site.shards().map(|primary| {
        let cell = |name, phrase: fn(String) -> String| {
            worst(deployment, primary, name).map_or("unknown".to_owned(), |ms| phrase(seconds(ms)))
        };
        vec![
            primary.to_string(),
            cell("site_lag_ms", |time| format!("the last {time}")),
            cell("site_peer_silence_ms", |time| format!("{time} ago")),
        ]
    });
    output::line(output::table(
        &[
            "SHARD OF",
            "WRITES THAT MAY BE LOST",
            "SOURCE LAST ANSWERED",
        ],
        rows,
    ));
    output::line("");
    let lost_ms = |primary| {
        let lag_ms = worst(deployment, primary, "site_lag_ms")?;
        Some(lag_ms.saturating_sub(worst(deployment, primary, "site_peer_silence_ms")?))
    };
    let losses: Option<Vec<u64>> = site.shards().map(lost_ms).collect();
    let worst_ms = losses.and_then(|it| it.into_iter().max());
    if let Some(worst_ms) = worst_ms.filter(|_| site.peer_error().is_some()) {
        output::line(format_args!(
            "If the source stopped when it last answered, about {} of writes are lost.",
            seconds(worst_ms)
        ));
    }
    if site.missing_slots() > 0 {
        output::line(format_args!(
            "ALL KEYS may be lost in {} without a complete copy.",
            count(site.missing_slots(), "slot")
        ));
    }
}

/// Returns a field of the primary or, if that is down, the highest value among the replicas that may replace it.
fn worst(deployment: &Deployment, primary: &Node, name: &str) -> Option<u64> {
    if primary.info.is_ok() {
        return primary.number(name);
    }
    let running = deployment.replicas_of(primary).filter(|it| it.info.is_ok());
    let values: Option<Vec<_>> = running.map(|it| it.number(name)).collect();
    values?.into_iter().max()
}
