//! The Sentinel port's versions of INFO and COMMAND.

use almandine_catalog::{Command, Handlers, docs};
use almandine_cluster::view::Verdict;
use almandine_engine::commands::server::{CommandFilter, describe, info_sections};
use almandine_engine::commands::{CommandResult, NodeCall};
use almandine_engine::report::fields::{Fields, Value};
use almandine_protocol::Reply;

use super::group::PortContext;
use super::table;

/// The sections that Redis's Sentinel has in common with its server.
const SECTIONS: [&str; 4] = ["server", "clients", "stats", "cpu"];

pub(super) fn info(context: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let sections: &[&str] = if context.is_anonymous { &[] } else { &SECTIONS };
    let (mut text, wants_sentinel) = info_sections(call, sections, "sentinel");
    if context.is_anonymous {
        // Some libraries recognize a Sentinel by these fields.
        text.start_section("Server");
        text.text("redis_version", &context.params.redis_version.to_string());
        text.text("redis_mode", "sentinel");
    }
    if wants_sentinel {
        let group_view = context.records.group_view;
        let status = match group_view.primary.verdict {
            Verdict::Reachable => "ok",
            Verdict::Suspected => "sdown",
            Verdict::Failed => "odown",
        };
        text.start_section("Sentinel");
        text.numbers(&[("sentinel_masters", 1), ("sentinel_tilt", 0)]);
        text.field("sentinel_tilt_since_seconds", Value::Integer(-1));
        text.numbers(&[
            ("sentinel_total_tilt", 0),
            ("sentinel_running_scripts", 0),
            ("sentinel_scripts_queue_length", 0),
            ("sentinel_simulate_failure_flags", 0),
        ]);
        let (name, port) = (&group_view.name, group_view.primary.port);
        let host = group_view.primary.host(context.records.local_ip);
        let (replicas, sentinels) = (group_view.replicas.len(), group_view.sentinels.len() + 1);
        let primary = format_args!(
            "name={name},status={status},address={host}:{port},slaves={replicas},sentinels={sentinels}"
        );
        text.field("master0", Value::Formatted(primary));
    }
    // A bulk string even in RESP3, unlike on the data port.
    call.reply.bulk(text.as_bytes());
    Ok(())
}

/// An entry of either the shared or the Sentinel command table.
pub(super) trait Listed {
    fn name(&self) -> &'static str;
    fn describe(&self, reply: &mut Reply<'_>);
    fn document(&self, reply: &mut Reply<'_>);
    fn passes(&self, filter: &CommandFilter) -> bool;
}

impl<H: Handlers> Listed for Command<H> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn describe(&self, reply: &mut Reply<'_>) {
        describe(reply, self);
    }

    fn document(&self, reply: &mut Reply<'_>) {
        docs::write(reply, self);
    }

    fn passes(&self, filter: &CommandFilter) -> bool {
        filter.passes(self)
    }
}

/// COMMAND and COMMAND INFO.
pub(super) fn command_info(_: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    if call.args.len() <= 2 {
        let all = table::listed();
        call.reply.array(all.len());
        all.iter().for_each(|entry| entry.describe(&mut call.reply));
        return Ok(());
    }
    call.reply.array(call.args.len() - 2);
    for name in call.args.from(2) {
        match table::named(name) {
            Some(entry) => entry.describe(&mut call.reply),
            None => call.reply.null(),
        }
    }
    Ok(())
}

pub(super) fn command_count(_: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.length(table::listed().len());
    Ok(())
}

pub(super) fn command_list(_: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let filter = CommandFilter::parse(call.args)?;
    let all = table::listed();
    let passing: Vec<_> = all.iter().filter(|entry| entry.passes(&filter)).collect();
    call.reply.array(passing.len());
    for entry in passing {
        call.reply.bulk(entry.name().as_bytes());
    }
    Ok(())
}

pub(super) fn command_docs(_: &PortContext<'_>, call: &mut NodeCall<'_>) -> CommandResult {
    let requested = match call.args.len() {
        2 => table::listed(),
        _ => call.args.from(2).filter_map(table::named).collect(),
    };
    call.reply.map(requested.len());
    for entry in requested {
        call.reply.bulk(entry.name().as_bytes());
        entry.document(&mut call.reply);
    }
    Ok(())
}
