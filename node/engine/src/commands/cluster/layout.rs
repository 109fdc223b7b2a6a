//! CLUSTER LAYOUT: declares the numbers of shards and replicas, and shows the cluster's progress toward them.
//!
//! The declaration is stored as a `Goal`. A spare is an empty node that can replace one that has been down for GRACE
//! seconds. Draining moves all roles off a node so that it can be stopped.

use std::ops::RangeInclusive;

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Args, CommandError};
use almandine_cluster::id::NodeId;
use almandine_cluster::topology::{AckMode, Change, Goal, GoalChange, Layout, Role, Topology};

use super::entries::{MUTATION, entry};
use super::{parse_node_id, propose, require_cluster_mode, topology, unknown_node};
use crate::commands::{Command, CommandResult, NodeCall};

pub(super) const LAYOUT: Command = Command {
    since: "8.4.0",
    summary: "Declares the numbers of shards and replicas, drains nodes, and shows or pauses the resulting plan.",
    complexity: "O(N) with N nodes",
    args: "subcommand=<SET set=([SHARDS shards:integer] [REPLICAS replicas:integer] [GRACE seconds:integer] [PAUSED])|SHOW|PAUSE|RESUME|CANCEL|\
           DRAIN drained-id...|UNDRAIN restored-id...>",
    tips: &["nondeterministic_output"],
    ..entry("cluster|layout", -3, MUTATION, layout)
};

fn layout(call: &mut NodeCall<'_>) -> CommandResult {
    require_cluster_mode(call)?;
    let args = call.args;
    let nodes = || {
        (3..args.len())
            .map(|i| parse_node_id(args, i).ok_or_else(|| unknown_node(args, i)))
            .collect::<Result<_, _>>()
    };
    let change = match args.len() {
        3 if args.is(2, "show") => return show(call),
        3 if args.is(2, "pause") => GoalChange::Pause,
        3 if args.is(2, "resume") => GoalChange::Resume,
        3 if args.is(2, "cancel") => GoalChange::Cancel,
        4.. if args.is(2, "set") => parse_declaration(args, topology(call)?.goal())?,
        4.. if args.is(2, "drain") => GoalChange::Drain(nodes()?),
        4.. if args.is(2, "undrain") => GoalChange::Undrain(nodes()?),
        _ => return Err(wrong_subcommand_syntax(args)),
    };
    if let GoalChange::Declare { layout, .. } = change {
        check_writable(call, layout)?;
    }
    let at_ms = call.now_ms.unsigned_abs();
    propose(call, Change::Goal { change, at_ms })
}

/// Refuses a layout with too few replicas for a shard to accept writes. With `ack-mode durable`, a write needs
/// `min-insync` up-to-date nodes, including the primary.
fn check_writable(call: &NodeCall<'_>, layout: Layout) -> CommandResult {
    let is_durable = call.params.ack_mode.is_durable()
        || topology(call)?
            .shards()
            .values()
            .any(|shard| shard.ack_mode == AckMode::Durable);
    let minimums = [
        (
            "min-insync",
            if is_durable {
                call.params
                    .min_insync
                    .fixed()
                    .map_or(0, |nodes| nodes as u32 - 1)
            } else {
                0
            },
        ),
        ("min-replicas-to-write", call.params.min_replicas_to_write),
    ];
    match minimums
        .into_iter()
        .find(|&(_, minimum)| u32::from(layout.replicas) < minimum)
    {
        Some((name, minimum)) => Err(CommandError::text(format!(
            "ERR REPLICAS must be at least {minimum}, or {name} would refuse all writes"
        ))),
        None => Ok(()),
    }
}

/// Parses the options of SET. Those that are omitted keep their values from `current`.
fn parse_declaration(args: Args<'_>, current: Option<&Goal>) -> Result<GoalChange, CommandError> {
    let (mut primaries, mut replicas) = current
        .map(|goal| (goal.layout.primaries, goal.layout.replicas))
        .unzip();
    let mut grace_ms = current.map_or(Goal::DEFAULT_GRACE_MS, |goal| goal.grace_ms);
    let mut is_paused = current.is_some_and(|goal| goal.is_paused);
    let mut positions = 3..args.len();
    while let Some(i) = positions.next() {
        let mut number = |name: &str, range: RangeInclusive<u16>| {
            let number = args.integer(positions.next().ok_or(CommandError::SYNTAX)?)?;
            u16::try_from(number)
                .ok()
                .filter(|number| range.contains(number))
                .ok_or_else(|| {
                    CommandError::text(format!(
                        "ERR {name} must be between {} and {}",
                        range.start(),
                        range.end()
                    ))
                })
        };
        match args.at(i).to_ascii_lowercase().as_slice() {
            b"shards" => primaries = Some(number("SHARDS", 1..=1024)?),
            b"replicas" => replicas = Some(number("REPLICAS", 0..=100)?),
            b"grace" => grace_ms = 1000 * u64::from(number("GRACE", 1..=u16::MAX)?),
            b"paused" => is_paused = true,
            _ => return Err(CommandError::SYNTAX),
        }
    }
    let (primaries, replicas) = primaries.zip(replicas).ok_or(CommandError::new(
        "ERR The first declaration needs both SHARDS and REPLICAS",
    ))?;
    Ok(GoalChange::Declare {
        layout: Layout {
            primaries,
            replicas,
        },
        grace_ms,
        is_paused,
    })
}

fn show(call: &mut NodeCall<'_>) -> CommandResult {
    let topology = topology(call)?;
    let voters = call
        .cluster
        .cluster_mode_view()
        .map_or(&[][..], |view| &view.voters.voters);
    let lines = topology.goal().map_or_else(
        || vec!["state:none".to_owned()],
        |goal| describe(topology, goal, voters),
    );
    call.reply
        .verbatim(b"txt", (lines.join("\r\n") + "\r\n").as_bytes());
    Ok(())
}

fn describe(topology: &Topology, goal: &Goal, voters: &[NodeId]) -> Vec<String> {
    let report = &goal.report;
    let mut lines = vec![
        format!("state:{}", report.state.name()),
        format!("paused:{}", u8::from(goal.is_paused)),
        format!("shards:{}", goal.layout.primaries),
        format!("replicas:{}", goal.layout.replicas),
        format!("grace_seconds:{}", goal.grace_ms / 1000),
        format!("slots_to_move:{}", report.slots_to_move),
    ];
    lines.extend(report.steps.iter().map(|step| format!("step:{step}")));
    lines.extend(
        report
            .blockers
            .iter()
            .map(|reason| format!("blocked:{reason}")),
    );
    for (&node, member) in topology.members() {
        let is_spare = matches!(topology.role(node), Some(Role::Primary(shard)) if !topology.holds_data(shard) && topology.replicas(shard).next().is_none());
        let label = match (
            goal.draining.contains(&node),
            is_spare,
            voters.contains(&node),
        ) {
            (true, true, false) => "drained",
            (true, ..) => "draining",
            (false, true, false) => "spare",
            (false, true, true) => "voting_spare",
            (false, false, _) => continue,
        };
        let ip = member
            .address
            .ip
            .map(|ip| ip.to_string())
            .unwrap_or_default();
        lines.push(format!(
            "{label}:{node} {ip}:{}",
            member.address.port_for(false)
        ));
    }
    lines
}
