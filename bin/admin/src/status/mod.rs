//! `almandine status`.

mod fits;
pub(crate) mod history;
mod losses;
mod regions;
mod report;
mod site;
mod tolerance;
mod warnings;

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use almandine_health::defect::DefectKind;
use anyhow::Result;

pub(crate) use self::report::{Health, NodeRow, Report};
pub(crate) use self::warnings::Severity;
use crate::client::{ErrorReply, Target};
use crate::deployment::{DatabaseRow, Deployment, POLL_INTERVAL};
use crate::output;

/// The exit code when the state cannot be read, as in Nagios plugins.
const UNKNOWN: u8 = 3;
/// These defects last until a rolling change has reached all nodes of both sites, so it must not wait for their repair.
const IGNORED_WHILE_ROLLING: [DefectKind; 4] = [
    DefectKind::Parameters,
    DefectKind::Standby,
    DefectKind::Reserves,
    // The change may be the repair. Besides, a client without a login must not be able to hold it up.
    DefectKind::Tokens,
];

#[derive(Debug, clap::Args)]
#[command(after_help = "Exit code: 0 healthy, 1 degraded, 2 unavailable, 3 unknown.")]
pub struct Flags {
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Wait up to this long for the deployment to be healthy, and for its primaries to move to a new home region
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    /// Ignore parameters that differ between nodes, refused tokens, and what the standby lacks, as during a rolling change
    #[arg(long)]
    rolling: bool,
    /// Only check that lowering maxmemory to SIZE would leave room for the data. Exits with 1 if it would not, or if a running node cannot be checked
    #[arg(long, value_name = "SIZE", value_parser = fits::parse_size, conflicts_with_all = ["json", "wait", "rolling"])]
    fits: Option<u64>,
    /// With --fits, the maxmemory that the nodes have now. If it does not fall, a node may refuse the login
    #[arg(long, value_name = "SIZE", env = "ALMANDINECLI_PREVIOUS_MAXMEMORY", value_parser = fits::parse_limit)]
    previous_maxmemory: Option<u64>,
    /// With --fits, also exit with 1 if no node is running
    #[arg(long, requires = "fits")]
    require_reply: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) fn run(flags: &Flags) -> ExitCode {
    if let Some(maxmemory) = flags.fits {
        return fits::run(flags, maxmemory);
    }
    let result = read(flags);
    match (&result, flags.json) {
        (Ok(report), false) => print(report),
        (Ok(report), true) => output::json(report),
        (Err(error), false) => output::error(error),
        (Err(error), true) => output::json(
            &serde_json::json!({ "health": "unknown", "summary": format!("{error:#}") }),
        ),
    }
    ExitCode::from(result.map_or(UNKNOWN, |report| report.health as u8))
}

fn read(flags: &Flags) -> Result<Report> {
    let deadline = Instant::now() + Duration::from_secs(flags.wait.into());
    loop {
        let connector = flags.target.connector()?;
        let result = Deployment::survey(&connector, &connector.seed).and_then(|deployment| {
            deployment.require_reports()?;
            let deployment = deployment.rehearsed(&connector);
            let mut facts = deployment.facts();
            if flags.rolling {
                facts.ignore(&IGNORED_WHILE_ROLLING);
            }
            Ok(Report::new(&deployment, &facts))
        });
        if result.as_ref().is_err_and(ErrorReply::is_denial)
            || Instant::now() >= deadline
            || result
                .as_ref()
                .is_ok_and(|report| report.health == Health::Healthy && !report.is_moving_home)
        {
            return result;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn print(report: &Report) {
    const HEADER: [&str; 11] = [
        "ADDRESS", "ID", "ROLE", "STATE", "SLOTS", "ZONE", "VERSION", "LAG", "KEYS", "MEMORY",
        "VOTE",
    ];
    output::line(format_args!("{}: {}\n", report.health, report.summary));
    let header = HEADER.map(|name| match name {
        "ZONE" if !report.regions.is_empty() => "REGION/ZONE",
        name => name,
    });
    output::line(output::table(&header, report.nodes.iter().map(cells)));
    regions::print(&report.regions);
    if !report.databases.is_empty() {
        output::line(format_args!("\n{}", DatabaseRow::table(&report.databases)));
    }
    output::line(format_args!("\n{}", report.tolerance));
    report.tolerance.print_losses();
    if let Some(source) = &report.source {
        output::line(source);
    }
    let disks = (report.nodes.iter())
        .filter_map(|it| Some((it, it.disk_free_bytes?, it.disk_needed_bytes?)));
    if let Some((row, free, needed)) =
        disks.min_by_key(|&(_, free, needed)| i128::from(free) - i128::from(needed))
    {
        output::line(format_args!(
            "Least disk space: {} free on {}, whose next rewrite or resync needs {}.",
            output::bytes(free),
            row.address,
            output::bytes(needed)
        ));
    }
    let entry_nodes = Vec::from_iter(
        report
            .nodes
            .iter()
            .filter_map(|row| Some(format!("{} on {}", row.endpoint_clients?, row.address))),
    );
    if !entry_nodes.is_empty() {
        output::line(format_args!(
            "Clients of the endpoint: {}.",
            entry_nodes.join(", ")
        ));
    }
    if let Some(site) = &report.site {
        output::line(format_args!("\n{site}"));
    }
    for step in &report.activity {
        output::line(format_args!("In progress: {step}"));
    }
    for warning in &report.warnings {
        output::line(format_args!(
            "\n{}: {}\n  {}",
            warning.severity, warning.message, warning.remedy
        ));
    }
}

fn cells(row: &NodeRow) -> Vec<String> {
    let memory = |used| match row.max_memory_bytes {
        Some(limit) => format!(
            "{} ({}%)",
            output::bytes(used),
            used.saturating_mul(100) / limit
        ),
        None => match row.container_memory_bytes {
            Some(limit) => format!("{} of {}", output::bytes(used), output::bytes(limit)),
            None => output::bytes(used),
        },
    };
    let tier = row
        .tier_bytes
        .zip(row.tier_capacity_bytes)
        .map(|(used, capacity)| {
            format!(
                " + {} tier ({}%)",
                output::bytes(used),
                used.saturating_mul(100) / capacity.max(1)
            )
        });
    let indent = if row.primary.is_some() { "  " } else { "" };
    let cells = [
        Some(format!("{indent}{}", row.address)),
        row.id.as_ref().map(|id| format!("{id:.8}")),
        Some(format!(
            "{}{}",
            row.role,
            if row.is_drained {
                ", drained"
            } else if row.is_draining {
                ", draining"
            } else {
                ""
            }
        )),
        Some(row.state.to_string()),
        row.slots.map(|slots| slots.to_string()),
        match (&row.region, &row.zone) {
            (Some(region), Some(zone)) => Some(format!("{region}/{zone}")),
            (region, zone) => region.clone().or_else(|| zone.clone()),
        },
        row.version.clone(),
        row.lag_bytes.map(output::bytes),
        row.keys.map(|keys| keys.to_string()),
        row.memory_bytes
            .map(|used| memory(used) + &tier.unwrap_or_default()),
        row.vote.map(|vote| vote.to_string()),
    ];
    cells
        .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
        .into()
}
