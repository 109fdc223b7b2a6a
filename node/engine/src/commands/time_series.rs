//! The time series commands that need the node: those that can create a key, and TS.READ, which can block.

use almandine_catalog::{Acl, CommandError, Flags, Group, KeyFlags, KeySpec, Traits};
use almandine_datatypes::Origin;
use almandine_datatypes::time_series::{self, ReadOptions};
use almandine_resources::moment::now_ms;
use almandine_storage::TimeSeries;

use super::blocking::deadline_after;
use super::{Command, CommandResult, KeyHandler, NodeCall, Run};
use crate::registries::wait::Wait;

/// `time` is what a replayed request gets if it states none. Our journal states every time, but Redis's stream does not.
fn run_at(call: &mut NodeCall<'_>, handler: KeyHandler, time: Option<i64>) -> CommandResult {
    let mut call = call.keys();
    if call.origin.is_replay() {
        call.now_ms = time.unwrap_or_else(now_ms);
    }
    handler(&mut call)
}

/// Redis's stream leaves automatic rules to each node's policy, so they are as local as the times that it leaves out. Our
/// journal creates a series before its first sample.
fn note_automatic_rules(call: &mut NodeCall<'_>) {
    if call.origin.is_replay()
        && !call.params.ts_compaction_policy.rules.is_empty()
        && !call.dbs[call.db].contains(call.args.at(1))
    {
        call.registries.sample_times.assign();
    }
}

fn add(call: &mut NodeCall<'_>) -> CommandResult {
    note_automatic_rules(call);
    run_at(call, time_series::add, None)
}

fn run_incrementing(call: &mut NodeCall<'_>, handler: KeyHandler) -> CommandResult {
    note_automatic_rules(call);
    let mut rest = call
        .args
        .from(3)
        .skip_while(|word| !word.eq_ignore_ascii_case(b"timestamp"));
    let is_untimed = call.origin.is_replay() && rest.nth(1).is_none_or(|time| time == b"*");
    let time = is_untimed
        .then(|| call.registries.sample_times.assign())
        .flatten();
    let is_in_journal = matches!(call.origin, Origin::Primary | Origin::Aof);
    run_at(call, handler, time.filter(|_| is_in_journal))
}

fn read(call: &mut NodeCall<'_>) -> CommandResult {
    let key = call.args.at(1);
    let keys = &mut call.dbs[call.db];
    let lookup = keys.get_as::<TimeSeries>(key);
    let mut options = ReadOptions::parse(call.args, lookup.ok().flatten())?;
    // `$` and `+` keep their first meaning, also after the endpoint has moved the client.
    let waiter = call.registries.blocked.get(call.session.id());
    let resumed = || {
        Some(
            call.session
                .forwarded
                .as_ref()?
                .resume
                .as_ref()?
                .streams
                .clone(),
        )
    };
    let positions = waiter
        .map(|waiter| waiter.command.wait.positions())
        .or_else(resumed);
    if let Some(&[(from, _)]) = positions.as_deref() {
        options.from = from;
    }
    // A client may wait for a new key, but a deletion ends its wait.
    let must_wait = lookup.is_ok_and(|series| {
        series.map_or(waiter.is_none(), |series| !options.is_satisfied(series))
    });
    let ReadOptions {
        from, max_count, ..
    } = options;
    match options.timeout_ms.filter(|_| must_wait) {
        None => time_series::write_from(&mut call.reply, keys, key, from, max_count),
        Some(_) if call.in_exec => Err(CommandError::new(
            "ERR TSDB: TS.READ cannot block in a transaction or script",
        )),
        Some(timeout_ms) => call.wait(Wait::Samples {
            key: key.to_vec(),
            from,
            max_count,
            deadline: deadline_after(timeout_ms, call.now_ms)?,
        }),
    }
}

/// Defaults for the entries of commands that write.
const WRITER: Command = Command {
    flags: Flags::MODULE.union(Flags::WRITE).union(Flags::DENYOOM),
    acl: Acl::TIMESERIES,
    keys: &[KeySpec::key(1, KeyFlags::RW_ACCESS_UPDATE)],
    group: Group::Module,
    since: "8.0.0",
    complexity: "O(1)",
    traits: Traits::FOLLOWS_RULES,
    ..Command::DEFAULTS
};

const INCRBY: Command = Command {
    name: "ts.incrby",
    arity: -3,
    summary: "Adds a sample that is higher than the newest by an amount.",
    args: "key:key amount:double [TIMESTAMP timestamp] \
               [RETENTION retention:integer] [ENCODING encoding] [CHUNK_SIZE size:integer] [DUPLICATE_POLICY policy] \
               [IGNORE ignore=(time:integer difference:double)] [LABELS labels=(label value)...]",
    run: Run::Node(|call| run_incrementing(call, time_series::increment)),
    ..WRITER
};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "ts.add",
        arity: -4,
        summary: "Adds a sample, and creates the time series if needed.",
        args: "key:key timestamp value:double [ON_DUPLICATE override] \
               [RETENTION retention:integer] [ENCODING encoding] [CHUNK_SIZE size:integer] [DUPLICATE_POLICY policy] \
               [IGNORE ignore=(time:integer difference:double)] [LABELS labels=(label value)...]",
        run: Run::Node(add),
        ..WRITER
    },
    Command {
        name: "ts.create",
        arity: -2,
        summary: "Creates an empty time series.",
        args: "key:key [RETENTION retention:integer] [ENCODING encoding] [CHUNK_SIZE size:integer] [DUPLICATE_POLICY policy] \
               [IGNORE ignore=(time:integer difference:double)] [LABELS labels=(label value)...]",
        run: Run::Node(|call| run_at(call, time_series::create, None)),
        ..WRITER
    },
    Command {
        name: "ts.decrby",
        arity: -3,
        summary: "Adds a sample that is lower than the newest by an amount.",
        run: Run::Node(|call| run_incrementing(call, time_series::decrement)),
        ..INCRBY
    },
    INCRBY,
    Command {
        name: "ts.read",
        arity: -3,
        flags: Flags::MODULE.union(Flags::READONLY).union(Flags::BLOCKING),
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "8.10.0",
        summary: "Returns the samples from a time on, and can wait for them.",
        complexity: "O(N) where N is the number of samples returned",
        args: "key:key timestamp [BLOCK block=(milliseconds:integer min-count:integer)] [MAX_COUNT max-count:integer]",
        run: Run::Node(read),
        ..WRITER
    },
];
