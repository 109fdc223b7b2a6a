//! HOTKEYS: finds the keys that use the most CPU time or network traffic, as in Redis 8.6.

use almandine_catalog::{Args, CommandError, Flags, Group};
use almandine_cluster::slot::{SLOTS, SlotSet};
use almandine_protocol::Reply;

use crate::commands::cluster::slot;
use crate::commands::help;
use crate::commands::{Command, CommandResult, NodeCall, Run};
use crate::stats::hot_keys::{HotKeys, Plan};

/// Maximum number of keys reported.
const COUNT_MAX: i64 = 64;
const SECONDS_MAX: i64 = 1_000_000;

fn start(call: &mut NodeCall<'_>) -> CommandResult {
    let plan = parse(call)?;
    if call
        .stats
        .hot_keys
        .as_ref()
        .is_some_and(|tracker| tracker.is_running(call.now_ms))
    {
        return Err(CommandError::new(
            "ERR hotkey tracking session already in progress",
        ));
    }
    call.stats.hot_keys = Some(Box::new(HotKeys::new(plan, call.now_ms)));
    call.stats.configure(call.params);
    call.reply.ok();
    Ok(())
}

fn parse(call: &NodeCall<'_>) -> Result<Plan, CommandError> {
    const MISSING: CommandError = CommandError::new("ERR METRICS parameter is required");
    let (args, now_ms) = (call.args, call.now_ms);
    if !args.is(2, "metrics") || args.len() < 4 {
        return Err(MISSING);
    }
    let count = args.integer(3).ok().filter(|count| (1..=2).contains(count));
    let count = count.ok_or(CommandError::new("ERR METRICS count must be > 0 and <= 2"))?;
    let mut plan = Plan {
        count: 10,
        ratio: 1,
        ..Plan::default()
    };
    let mut i = 4;
    for _ in 0..count {
        let (metric, name) = match () {
            () if args.is(i, "cpu") => (&mut plan.cpu, "CPU"),
            () if args.is(i, "net") => (&mut plan.net, "NET"),
            () => break,
        };
        if std::mem::replace(metric, true) {
            let twice = format!("ERR METRICS {name} defined more than once!");
            return Err(CommandError::text(twice));
        }
        i += 1;
    }
    match i - 4 {
        0 if args.len() > 4 => {
            return Err(CommandError::new(
                "ERR METRICS no valid metrics passed. Supported: CPU|NET",
            ));
        }
        given if given as i64 != count => {
            return Err(CommandError::new(
                "ERR METRICS count does not match number of metric types provided",
            ));
        }
        _ => {}
    }
    while i < args.len() {
        let number = |args: Args<'_>| args.integer(i + 1).ok();
        if i + 1 == args.len() {
            return Err(CommandError::SYNTAX);
        } else if args.is(i, "count") {
            let count = number(args).filter(|count| (1..=COUNT_MAX).contains(count));
            plan.count =
                count.ok_or(CommandError::new("ERR COUNT must be between 1 and 64"))? as usize;
        } else if args.is(i, "duration") {
            let seconds = number(args).filter(|seconds| (1..=SECONDS_MAX).contains(seconds));
            let seconds = seconds.ok_or(CommandError::new(
                "ERR DURATION must be between 1 and 1000000",
            ))?;
            plan.until_ms = Some(now_ms + seconds * 1000);
        } else if args.is(i, "sample") {
            let ratio = number(args).and_then(|ratio| u64::try_from(ratio).ok());
            let ratio = ratio.filter(|ratio| *ratio > 0);
            plan.ratio = ratio.ok_or(CommandError::new("ERR SAMPLE ratio must be positive"))?;
        } else if args.is(i, "slots") {
            let slots = parse_slots(call, i + 1, &plan)?;
            i += slots.len();
            plan.slots = Some(slots);
        } else {
            return Err(CommandError::SYNTAX);
        }
        i += 2;
    }
    Ok(plan)
}

/// Parses `count slot...`, which starts at argument `at`.
fn parse_slots(call: &NodeCall<'_>, at: usize, plan: &Plan) -> Result<SlotSet, CommandError> {
    if !call.services.mode().is_cluster() {
        return Err(CommandError::new(
            "ERR SLOTS parameter cannot be used in non-cluster mode",
        ));
    }
    if plan.slots.is_some() {
        return Err(CommandError::new("ERR SLOTS parameter already specified"));
    }
    let count = call.args.integer(at).ok();
    let count = count.filter(|count| (1..=SLOTS as i64).contains(count));
    let count = count.ok_or(CommandError::new(
        "ERR SLOTS count must be between 1 and 16384",
    ))?;
    let last = at + count as usize;
    if last >= call.args.len() {
        return Err(CommandError::new("ERR not enough slot numbers provided"));
    }
    let (served, mut slots) = (served_slots(call), SlotSet::default());
    for i in at + 1..=last {
        let slot = slot(call.args, i)?;
        if !served.contains(slot) {
            return Err(CommandError::text(format!(
                "ERR slot {slot} not handled by this node"
            )));
        }
        if !slots.insert(slot) {
            return Err(CommandError::new("ERR duplicate slot number"));
        }
    }
    Ok(slots)
}

/// Returns the slots of this node's shard, or all slots outside cluster mode.
fn served_slots(call: &NodeCall<'_>) -> SlotSet {
    let Some(view) = call.cluster.cluster_mode_view() else {
        return SlotSet::full();
    };
    let member = view.topology.member(view.myself);
    let shard = member.and_then(|member| view.topology.shards().get(&member.shard));
    shard.map(|shard| shard.slots.clone()).unwrap_or_default()
}

fn stop(call: &mut NodeCall<'_>) -> CommandResult {
    let tracker = call.stats.hot_keys.as_mut();
    match tracker.filter(|tracker| tracker.is_running(call.now_ms)) {
        None => call.reply.null(),
        Some(tracker) => {
            tracker.end(call.now_ms);
            call.stats.configure(call.params);
            call.reply.ok();
        }
    }
    Ok(())
}

fn reset(call: &mut NodeCall<'_>) -> CommandResult {
    let tracker = call.stats.hot_keys.as_ref();
    if tracker.is_some_and(|tracker| tracker.is_running(call.now_ms)) {
        return Err(CommandError::new(
            "ERR hotkey tracking session in progress, stop tracking first",
        ));
    }
    call.stats.hot_keys = None;
    call.stats.configure(call.params);
    call.reply.ok();
    Ok(())
}

fn get(call: &mut NodeCall<'_>) -> CommandResult {
    call.stats.expire_hot_keys(call.now_ms, call.params);
    let served = served_slots(call);
    let (reply, now_ms) = (&mut call.reply, call.now_ms);
    let Some(tracker) = &call.stats.hot_keys else {
        reply.null();
        return Ok(());
    };
    let is_active = tracker.is_running(now_ms);
    let ended = tracker.ended_ms.unwrap_or(now_ms);
    let mut process = tracker.process_cpu_time;
    if is_active {
        let now = almandine_platform::process::CpuTime::of_process();
        process.user = now.user.saturating_sub(process.user);
        process.system = now.system.saturating_sub(process.system);
    }
    let Plan {
        cpu, net, ratio, ..
    } = tracker.plan;
    let totals = totals(tracker);
    reply.array(1);
    reply.map(5 + totals.len() + if cpu { 3 } else { 0 } + if net { 2 } else { 0 });
    number(reply, "tracking-active", u64::from(is_active));
    number(reply, "sample-ratio", ratio);
    reply.bulk(b"selected-slots");
    write_ranges(reply, tracker.plan.slots.as_ref().unwrap_or(&served));
    for (name, total) in totals {
        number(reply, name, total);
    }
    number(
        reply,
        "collection-start-time-unix-ms",
        tracker.started_ms.unsigned_abs(),
    );
    let duration_ms = (ended - tracker.started_ms).max(0);
    number(reply, "collection-duration-ms", duration_ms.unsigned_abs());
    if cpu {
        number(
            reply,
            "total-cpu-time-user-ms",
            process.user.as_millis() as u64,
        );
        number(
            reply,
            "total-cpu-time-sys-ms",
            process.system.as_millis() as u64,
        );
    }
    if net {
        number(reply, "total-net-bytes", tracker.sampled.bytes);
    }
    if cpu {
        write_ranking(reply, "by-cpu-time-us", tracker.by_cpu());
    }
    if net {
        write_ranking(reply, "by-net-bytes", tracker.by_net());
    }
    Ok(())
}

/// Returns the totals that apply to the session's options, in the order of Redis.
fn totals(tracker: &HotKeys) -> Vec<(&'static str, u64)> {
    let (all, selected, sampled) = (tracker.all, tracker.selected, tracker.sampled);
    let has_slots = tracker.plan.slots.is_some();
    let is_sampled = has_slots && tracker.plan.ratio > 1;
    let totals = [
        is_sampled.then_some(("sampled-commands-selected-slots-us", sampled.micros)),
        has_slots.then_some(("all-commands-selected-slots-us", selected.micros)),
        Some(("all-commands-all-slots-us", all.micros)),
        is_sampled.then_some(("net-bytes-sampled-commands-selected-slots", sampled.bytes)),
        has_slots.then_some(("net-bytes-all-commands-selected-slots", selected.bytes)),
        Some(("net-bytes-all-commands-all-slots", all.bytes)),
    ];
    totals.into_iter().flatten().collect()
}

/// Writes each range as its first and last slot, or as its only one.
fn write_ranges(reply: &mut Reply<'_>, slots: &SlotSet) {
    let ranges = slots.ranges();
    reply.array(ranges.len());
    for range in ranges {
        let bounds = &[*range.start(), *range.end()][..range.len().min(2)];
        reply.array(bounds.len());
        bounds.iter().for_each(|&slot| reply.integer(slot.into()));
    }
}

fn number(reply: &mut Reply<'_>, name: &str, number: u64) {
    reply.bulk(name.as_bytes());
    reply.integer(i64::try_from(number).unwrap_or(i64::MAX));
}

/// Writes keys with their costs, highest first.
fn write_ranking(reply: &mut Reply<'_>, name: &str, keys: Vec<(&[u8], u64)>) {
    reply.bulk(name.as_bytes());
    reply.array(keys.len() * 2);
    for (key, cost) in keys {
        reply.bulk(key);
        reply.integer(i64::try_from(cost).unwrap_or(i64::MAX));
    }
}

const DEFAULTS: Command = Command {
    arity: 2,
    flags: Flags::ADMIN.union(Flags::NOSCRIPT),
    group: Group::Server,
    since: "8.6.0",
    complexity: "O(1)",
    tips: &["request_policy:special"],
    ..Command::DEFAULTS
};

pub(super) const HOTKEYS: Command = Command {
    name: "hotkeys",
    arity: -2,
    group: Group::Server,
    since: "8.6.0",
    summary: "Groups the subcommands that find the keys with the highest CPU or network usage.",
    complexity: "Depends on the subcommand.",
    run: Run::Container(&[
        Command {
            name: "hotkeys|get",
            summary: "Returns the tracked keys with the highest CPU or network usage.",
            complexity: "O(K) where K is the number of keys shown",
            tips: &[
                "nondeterministic_output",
                "request_policy:special",
                "response_policy:special",
            ],
            run: Run::Node(get),
            ..DEFAULTS
        },
        Command {
            name: "hotkeys|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            group: Group::Server,
            since: "8.6.1",
            summary: "Describes the subcommands.",
            complexity: "O(1)",
            run: Run::Node(help::reply),
            ..Command::DEFAULTS
        },
        Command {
            name: "hotkeys|reset",
            summary: "Discards the results of hot key tracking.",
            run: Run::Node(reset),
            ..DEFAULTS
        },
        Command {
            name: "hotkeys|start",
            arity: -2,
            summary: "Starts tracking hot keys.",
            args: "METRICS metrics=(count:integer [CPU] [NET]) [COUNT k:integer] [DURATION seconds:integer] [SAMPLE ratio:integer] [SLOTS slots=(count:integer slot:integer...)]",
            run: Run::Node(start),
            ..DEFAULTS
        },
        Command {
            name: "hotkeys|stop",
            summary: "Stops tracking hot keys.",
            run: Run::Node(stop),
            ..DEFAULTS
        },
    ]),
    ..Command::DEFAULTS
};
