//! XACK, XNACK and XPENDING: commands on entries that were delivered but not acknowledged.

use almandine_catalog::{ArgNote, Args, CommandError, Flags, KeyFlags, KeySpec};
use almandine_protocol::Reply;
use almandine_storage::Stream;
use almandine_storage::types::stream::{self, Id};

use super::{FAMILY, entries, ids, no_such_key_or_group, stream_with_group};
use crate::{Call, Command, CommandResult, Run};

fn xack(call: &mut Call<'_>) -> CommandResult {
    let (args, key, name) = (call.args, call.args.at(1), call.args.at(2));
    let stream = stream_with_group(call.keys, key, name)?;
    let Some(group) = stream.and_then(|stream| stream.group_mut(name)) else {
        call.reply.integer(0);
        return Ok(());
    };
    let ids = args
        .from(3)
        .map(ids::parse)
        .collect::<Result<Vec<_>, _>>()?;
    let acknowledged = ids.into_iter().filter_map(|id| group.acknowledge(id));
    let acknowledged = acknowledged.count();
    call.changes.dirty += acknowledged as u64;
    call.reply.length(acknowledged);
    Ok(())
}

/// How XNACK changes the delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NackMode {
    /// Decrements it, so that the delivery does not count.
    Silent,
    /// Leaves it unchanged.
    Fail,
    /// Sets it to the maximum, marking a permanent failure.
    Fatal,
}

/// `SILENT|FAIL|FATAL IDS numids id ... [RETRYCOUNT count] [FORCE]`
#[derive(Debug)]
struct NackRequest {
    mode: NackMode,
    ids: Vec<Id>,
    deliveries: Option<u64>,
    /// FORCE: also adds entries that are not pending.
    is_forced: bool,
}

impl NackRequest {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        let modes = [
            ("silent", NackMode::Silent),
            ("fail", NackMode::Fail),
            ("fatal", NackMode::Fatal),
        ];
        let mode = modes.into_iter().find(|(word, _)| args.is(3, word));
        let (_, mode) = mode.ok_or(CommandError::new("ERR mode must be SILENT, FAIL, or FATAL"))?;
        let mut release = NackRequest {
            mode,
            ids: Vec::new(),
            deliveries: None,
            is_forced: false,
        };
        let mut i = 4;
        while i < args.len() {
            i = release.option(args, i)?;
        }
        if release.ids.is_empty() {
            return Err(CommandError::SYNTAX);
        }
        Ok(release)
    }

    /// Parses the option at argument `i` and returns the index of the next one.
    fn option(&mut self, args: Args<'_>, i: usize) -> Result<usize, CommandError> {
        let more = args.len() - 1 - i;
        if args.is(i, "ids") && more > 0 {
            let count = args.integer(i + 1).ok();
            let count = count.and_then(|count| usize::try_from(count).ok());
            let count = count
                .filter(|count| *count > 0)
                .ok_or(CommandError::new("ERR numids must be a positive integer"))?;
            if count > more - 1 {
                return Err(CommandError::new("ERR number of IDs doesn't match numids"));
            }
            let ids = args.from(i + 2).take(count).map(ids::parse);
            self.ids = ids.collect::<Result<_, _>>()?;
            return Ok(i + 2 + count);
        }
        if args.is(i, "force") {
            self.is_forced = true;
            return Ok(i + 1);
        }
        if args.is(i, "retrycount") && more > 0 {
            let count = u64::try_from(args.integer(i + 1)?);
            let invalid = CommandError::new("ERR Invalid RETRYCOUNT value, must be >= 0");
            self.deliveries = Some(count.map_err(|_| invalid)?);
            return Ok(i + 2);
        }
        Err(CommandError::quoting(
            "ERR Unrecognized XNACK option '",
            args.at(i),
            "'",
        ))
    }

    /// Returns the new delivery count. `before` is `None` if the entry was not pending.
    fn deliveries(&self, before: Option<u64>) -> u64 {
        match (self.deliveries, self.mode, before) {
            (Some(deliveries), ..) => deliveries,
            (None, NackMode::Fatal, _) => i64::MAX as u64,
            (None, NackMode::Silent, before) => before.unwrap_or(0).saturating_sub(1),
            (None, NackMode::Fail, before) => before.unwrap_or(0),
        }
    }
}

fn xnack(call: &mut Call<'_>) -> CommandResult {
    let (args, key, name) = (call.args, call.args.at(1), call.args.at(2));
    let Some(stream) = stream_with_group(call.keys, key, name)? else {
        return Err(no_such_key_or_group(key, name, ""));
    };
    let release = NackRequest::parse(args)?;
    stream.load_ids(release.ids.iter().copied(), call.parts)?;
    let mut released = 0;
    for id in &release.ids {
        let exists = stream.get(*id).is_some();
        let Some(group) = stream.group_mut(name) else {
            break;
        };
        let before = group.pending(*id).map(|pending| pending.deliveries);
        if before.is_some() || (release.is_forced && exists) {
            group.release(*id, release.deliveries(before));
            released += 1;
        }
    }
    call.changes.dirty += released as u64;
    call.reply.length(released);
    Ok(())
}

/// `[IDLE min-idle-time] start end count [consumer]`
#[derive(Debug, Clone, Copy)]
struct Query<'a> {
    idle_ms: i64,
    start: Id,
    stop: Id,
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> Query<'a> {
    /// Parses the filters starting at argument 3. Returns `None` for the summary form.
    fn parse(args: Args<'a>) -> Result<Option<Self>, CommandError> {
        if args.len() == 3 {
            return Ok(None);
        }
        if !(6..=9).contains(&args.len()) {
            return Err(CommandError::SYNTAX);
        }
        let (mut idle_ms, mut at) = (0, 3);
        if args.is(3, "idle") {
            (idle_ms, at) = (args.integer(4)?, 5);
            if args.len() < 8 {
                return Err(CommandError::SYNTAX);
            }
        }
        let count = usize::try_from(args.integer(at + 2)?).unwrap_or(0);
        Ok(Some(Query {
            idle_ms,
            start: ids::parse_start(args.at(at))?,
            stop: ids::parse_stop(args.at(at + 1))?,
            count,
            consumer: args.get(at + 3),
        }))
    }
}

fn xpending(call: &mut Call<'_>) -> CommandResult {
    let (key, name, now_ms) = (call.args.at(1), call.args.at(2), call.now_ms);
    let query = Query::parse(call.args)?;
    let stream = call.keys.get_as::<Stream>(key)?;
    let Some(group) = stream.and_then(|stream| stream.group(name)) else {
        return Err(no_such_key_or_group(key, name, ""));
    };
    let reply = &mut call.reply;
    let Some(query) = query else {
        summarize(group, reply);
        return Ok(());
    };
    let consumer = query.consumer.map(|name| group.find(name));
    if consumer == Some(None) {
        reply.array(0);
        return Ok(());
    }
    let pending = group.pending_in(query.start..=query.stop, consumer.flatten());
    // XNACK returns an entry to the group without an owner. Such an entry counts as idle since time 0.
    let pending = pending.filter(|(_, pending)| {
        query.idle_ms == 0 || now_ms.saturating_sub(pending.delivered_ms) >= query.idle_ms
    });
    let (header, mut length) = (reply.reserve(), 0);
    for (id, pending) in pending.take(query.count) {
        reply.array(4);
        entries::id(reply, id);
        match pending.owner.and_then(|owner| group.consumer(owner)) {
            Some(consumer) => {
                reply.bulk(&consumer.name);
                reply.integer(now_ms.saturating_sub(pending.delivered_ms).max(0));
            }
            None => {
                reply.bulk(b"");
                reply.integer(-1);
            }
        }
        reply.integer(pending.deliveries as i64);
        length += 1;
    }
    reply.fill_array(header, length);
    Ok(())
}

fn summarize(group: &stream::Group, reply: &mut Reply<'_>) {
    reply.array(4);
    reply.length(group.pending_count());
    let Some((first, last)) = group.pending_bounds() else {
        reply.null();
        reply.null();
        reply.null_array();
        return;
    };
    entries::id(reply, first);
    entries::id(reply, last);
    let (header, mut length) = (reply.reserve(), 0);
    for consumer in group
        .consumers()
        .filter(|consumer| consumer.pending_count() > 0)
    {
        reply.array(2);
        reply.bulk(&consumer.name);
        reply.bulk_integer(consumer.pending_count() as i64);
        length += 1;
    }
    reply.fill_array(header, length);
}

pub static COMMANDS: &[Command] = &[
    Command {
        name: "xack",
        arity: -4,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "5.0.0",
        summary: "Acknowledges entries that were delivered to a consumer group.",
        complexity: "O(1) for each entry",
        args: "key:key group id...",
        run: Run::Keyspace(xack),
        ..FAMILY
    },
    Command {
        name: "xnack",
        arity: -7,
        flags: Flags::FAST.union(Flags::WRITE),
        keys: &[KeySpec::key(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        since: "8.8.0",
        summary: "Releases pending entries so that other consumers can claim them.",
        complexity: "O(1) for each entry",
        args: "key:key group mode=<SILENT|FAIL|FATAL> IDS ids=(numids:integer id...) [RETRYCOUNT count:integer] [FORCE]",
        run: Run::Keyspace(xnack),
        ..FAMILY
    },
    Command {
        name: "xpending",
        arity: -3,
        flags: Flags::READONLY,
        keys: &[KeySpec::key(1, KeyFlags::RO_ACCESS)],
        since: "5.0.0",
        summary: "Returns a consumer group's delivered but unacknowledged entries.",
        complexity: "O(N) with N being the number of returned entries, O(1) for the summary of a group with few consumers",
        args: "key:key group [filters=([IDLE min-idle-time:integer] start end count:integer [consumer])]",
        tips: &["nondeterministic_output"],
        notes: &[ArgNote::on("filters/min-idle-time").since("6.2.0")],
        run: Run::Keyspace(xpending),
        ..FAMILY
    },
];
