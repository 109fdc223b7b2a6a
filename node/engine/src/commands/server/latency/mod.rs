//! LATENCY: latency spikes and per-command latency histograms.

mod doctor;
mod graph;

use almandine_catalog::{CommandError, CommandId, Flags, Group};

use crate::commands::help;
use crate::commands::{ADMIN_FLAGS, Command, CommandResult, NodeCall, Run, table};

fn latency_doctor(call: &mut NodeCall<'_>) -> CommandResult {
    let report = doctor::report(&call.stats.latency, call.params, call.now_ms / 1000);
    call.reply.verbatim(b"txt", report.as_bytes());
    Ok(())
}

fn latency_graph(call: &mut NodeCall<'_>) -> CommandResult {
    let event = call.args.at(2);
    let Some(series) = call.stats.latency.series(event) else {
        let event = String::from_utf8_lossy(event);
        return Err(CommandError::text(format!(
            "ERR No samples available for event '{event}'"
        )));
    };
    let graph = graph::draw(&String::from_utf8_lossy(event), series, call.now_ms / 1000);
    call.reply.verbatim(b"txt", graph.as_bytes());
    Ok(())
}

/// Skips unknown commands and those that were never called. A container's name includes its subcommands.
fn latency_histogram(call: &mut NodeCall<'_>) -> CommandResult {
    let ids: Vec<CommandId> = match call.args.len() {
        2 => table::index().ids().collect(),
        _ => call.args.from(2).flat_map(with_subcommands).collect(),
    };
    let header = call.reply.reserve();
    let mut count = 0;
    for id in ids {
        let Some(distribution) = call.stats.commands.row(id).distribution() else {
            continue;
        };
        count += 1;
        call.reply.bulk(table::entry(id).name.as_bytes());
        call.reply.map(2);
        call.reply.bulk(b"calls");
        call.reply.integer(distribution.calls as i64);
        call.reply.bulk(b"histogram_usec");
        call.reply.map(distribution.steps.len());
        for (micros, calls) in distribution.steps {
            call.reply.integer(micros as i64);
            call.reply.integer(calls as i64);
        }
    }
    call.reply.fill_map(header, count);
    Ok(())
}

/// Returns the named command and its subcommands.
fn with_subcommands(name: &[u8]) -> Vec<CommandId> {
    let Some(id) = table::index().find_full(name) else {
        return Vec::new();
    };
    let command = table::entry(id);
    let subcommands = command.subcommands().iter();
    let subcommands = subcommands.filter_map(|sub| table::index().find_full(sub.name.as_bytes()));
    std::iter::once(id).chain(subcommands).collect()
}

fn latency_history(call: &mut NodeCall<'_>) -> CommandResult {
    let Some(series) = call.stats.latency.series(call.args.at(2)) else {
        call.reply.array(0);
        return Ok(());
    };
    call.reply.array(series.samples().len());
    for sample in series.samples() {
        call.reply.array(2);
        call.reply.integer(sample.time_s);
        call.reply.integer(sample.took_ms as i64);
    }
    Ok(())
}

fn latency_latest(call: &mut NodeCall<'_>) -> CommandResult {
    let events = call.stats.latency.events();
    call.reply.array(events.len());
    for (event, series) in events {
        let last = series.samples().next_back();
        call.reply.array(4);
        call.reply.bulk(event.as_bytes());
        call.reply.integer(last.map_or(0, |sample| sample.time_s));
        call.reply
            .integer(last.map_or(0, |sample| sample.took_ms as i64));
        call.reply.integer(series.worst_ms as i64);
    }
    Ok(())
}

fn latency_reset(call: &mut NodeCall<'_>) -> CommandResult {
    let monitor = &mut call.stats.latency;
    let reset_count = match call.args.len() {
        2 => monitor.reset(None),
        _ => call
            .args
            .from(2)
            .map(|event| monitor.reset(Some(event)))
            .sum(),
    };
    call.reply.length(reset_count);
    Ok(())
}

const FAMILY: Command = Command {
    group: Group::Server,
    since: "2.8.13",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

pub(super) const LATENCY: Command = Command {
    name: "latency",
    arity: -2,
    flags: Flags::empty(),
    summary: "Groups the subcommands of the latency monitor.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "latency|doctor",
            arity: 2,
            flags: ADMIN_FLAGS,
            summary: "Returns a readable analysis of latency spikes, with advice.",
            tips: &[
                "nondeterministic_output",
                "request_policy:all_nodes",
                "response_policy:special",
            ],
            run: Run::Node(latency_doctor),
            ..FAMILY
        },
        Command {
            name: "latency|graph",
            arity: 3,
            flags: ADMIN_FLAGS,
            summary: "Draws the latency of an event over time.",
            args: "event",
            tips: &[
                "nondeterministic_output",
                "request_policy:all_nodes",
                "response_policy:special",
            ],
            run: Run::Node(latency_graph),
            ..FAMILY
        },
        Command {
            name: "latency|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            summary: "Describes the subcommands.",
            run: Run::Node(help::reply),
            ..FAMILY
        },
        Command {
            name: "latency|histogram",
            arity: -2,
            flags: ADMIN_FLAGS,
            since: "7.0.0",
            summary: "Returns the distribution of the run time of one, several or all commands.",
            complexity: "O(N) with N commands",
            args: "[command...]",
            tips: &[
                "nondeterministic_output",
                "request_policy:all_nodes",
                "response_policy:special",
            ],
            run: Run::Node(latency_histogram),
            ..FAMILY
        },
        Command {
            name: "latency|history",
            arity: 3,
            flags: ADMIN_FLAGS,
            summary: "Returns the latest samples of an event.",
            args: "event",
            tips: &[
                "nondeterministic_output",
                "request_policy:all_nodes",
                "response_policy:special",
            ],
            run: Run::Node(latency_history),
            ..FAMILY
        },
        Command {
            name: "latency|latest",
            arity: 2,
            flags: ADMIN_FLAGS,
            summary: "Returns the latest sample of every event.",
            tips: &[
                "nondeterministic_output",
                "request_policy:all_nodes",
                "response_policy:special",
            ],
            run: Run::Node(latency_latest),
            ..FAMILY
        },
        Command {
            name: "latency|reset",
            arity: -2,
            flags: ADMIN_FLAGS,
            summary: "Discards the latency samples of the given events, or of all events.",
            args: "[event...]",
            tips: &["request_policy:all_nodes", "response_policy:agg_sum"],
            run: Run::Node(latency_reset),
            ..FAMILY
        },
    ]),
    ..FAMILY
};
