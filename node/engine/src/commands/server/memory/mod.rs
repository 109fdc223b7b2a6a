//! MEMORY: memory usage reports and allocator control.

mod doctor;
mod stats;

use almandine_catalog::{Flags, Group, KeyFlags, KeySpec};

use crate::commands::help;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::report::memory::Memory;

fn memory_doctor(call: &mut NodeCall<'_>) -> CommandResult {
    let memory = Memory::collect(&mut call.report());
    let report = doctor::report(&memory);
    call.reply.verbatim(b"txt", report.as_bytes());
    Ok(())
}

fn memory_malloc_stats(call: &mut NodeCall<'_>) -> CommandResult {
    let report = match call.services.process().allocator.report {
        Some(report) => report(),
        None => "Stats not supported for the current allocator".into(),
    };
    call.reply.verbatim(b"txt", report.as_bytes());
    Ok(())
}

/// Returns the allocator's unused pages to the OS. This runs on the command thread, because the allocator has a heap
/// per thread and this thread allocated the keys.
fn memory_purge(call: &mut NodeCall<'_>) -> CommandResult {
    call.stats
        .keyspace
        .compaction
        .since_ms
        .get_or_insert(call.now_ms);
    call.reply.ok();
    Ok(())
}

fn memory_stats(call: &mut NodeCall<'_>) -> CommandResult {
    let memory = Memory::collect(&mut call.report());
    stats::reply(&memory, call);
    Ok(())
}

const FAMILY: Command = Command {
    group: Group::Server,
    since: "4.0.0",
    ..Command::DEFAULTS
};

pub(super) const MEMORY: Command = Command {
    name: "memory",
    arity: -2,
    flags: Flags::empty(),
    summary: "Groups the subcommands that report on memory usage.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "memory|doctor",
            arity: 2,
            flags: Flags::empty(),
            summary: "Returns a readable analysis of memory problems.",
            complexity: "O(1)",
            tips: &[
                "nondeterministic_output",
                "request_policy:all_shards",
                "response_policy:special",
            ],
            run: Run::Node(memory_doctor),
            ..FAMILY
        },
        Command {
            name: "memory|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            summary: "Describes the subcommands.",
            complexity: "O(1)",
            run: Run::Node(help::reply),
            ..FAMILY
        },
        Command {
            name: "memory|malloc-stats",
            arity: 2,
            flags: Flags::empty(),
            summary: "Returns the allocator's internal statistics.",
            complexity: "Depends on the allocator.",
            tips: &[
                "nondeterministic_output",
                "request_policy:all_shards",
                "response_policy:special",
            ],
            run: Run::Node(memory_malloc_stats),
            ..FAMILY
        },
        Command {
            name: "memory|purge",
            arity: 2,
            flags: Flags::empty(),
            summary: "Releases unused allocator memory to the operating system.",
            complexity: "Depends on the allocator.",
            tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
            run: Run::Node(memory_purge),
            ..FAMILY
        },
        Command {
            name: "memory|stats",
            arity: 2,
            flags: Flags::empty(),
            summary: "Returns a breakdown of memory usage.",
            complexity: "O(1)",
            tips: &[
                "nondeterministic_output",
                "request_policy:all_shards",
                "response_policy:special",
            ],
            run: Run::Node(memory_stats),
            ..FAMILY
        },
        Command {
            name: "memory|usage",
            arity: -3,
            flags: Flags::READONLY,
            keys: &[KeySpec::key(2, KeyFlags::RO)],
            summary: "Estimates the memory of a key and its value.",
            complexity: "O(N) with N elements sampled",
            args: "key:key [SAMPLES count:integer]",
            run: Run::Keyspace(super::usage::memory_usage),
            ..FAMILY
        },
    ]),
    ..FAMILY
};
