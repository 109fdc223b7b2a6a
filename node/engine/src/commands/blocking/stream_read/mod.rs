//! XREAD and XREADGROUP.

mod parts;
mod query;

use almandine_catalog::keys::KeyParser;
use almandine_catalog::{
    Acl, ArgNote, BeginSearch, CommandError, FindKeys, Flags, Group, KeyFlags, KeySpec,
};
use almandine_datatypes::stream::claim::{increment_deliveries, touch_consumer};
use almandine_datatypes::stream::propagation::{CreatesPending, Deliveries, GroupConsumer};
use almandine_datatypes::stream::{entries, ids, metadata_changed, no_such_key_or_group, seen_ms};
use almandine_datatypes::work::{self, Repeats};
use almandine_protocol::{Reply, Reserved, Version};
use almandine_storage::Stream;
use almandine_storage::types::stream::{ConsumerId, Id, Pending};

use self::query::{Query, Syntax};
use super::distinct;
use crate::commands::{Call, Command, CommandResult, NodeCall, Run};
use crate::registries::wait::{StreamWait, Wait};

/// Maximum number of pending entries scanned to find when the next one becomes claimable.
const SCAN_MAX: usize = 1000;

/// Builds the reply stream by stream, within the request's limits.
struct ReplyBuilder<'a> {
    query: Query<'a>,
    header: Reserved,
    start: usize,
    streams: usize,
    entries: usize,
}

impl<'a> ReplyBuilder<'a> {
    fn new(query: Query<'a>, reply: &mut Reply<'_>) -> Self {
        ReplyBuilder {
            query,
            header: reply.reserve(),
            start: reply.position(),
            streams: 0,
            entries: 0,
        }
    }

    /// Returns whether another entry may be added. The first entry is always allowed.
    fn has_capacity(&self, reply: &Reply<'_>) -> bool {
        // A reply that has overflowed no longer grows, so its length says nothing about a limit in bytes.
        let is_short = self.query.max_bytes == usize::MAX
            || (!reply.has_overflowed() && reply.position() - self.start < self.query.max_bytes);
        self.entries == 0 || (is_short && self.entries < self.query.max_count)
    }

    /// Writes one stream. `write` writes its entries and returns their number. An empty stream is omitted unless
    /// `include_empty` is set.
    fn stream(
        &mut self,
        reply: &mut Reply<'_>,
        key: &[u8],
        include_empty: bool,
        write: impl FnOnce(&mut Self, &mut Reply<'_>) -> usize,
    ) {
        let before = reply.position();
        if reply.version() == Version::Resp2 {
            reply.array(2);
        }
        reply.bulk(key);
        let header = reply.reserve();
        let count = write(self, reply);
        if count == 0 && !include_empty {
            return reply.rewind(before);
        }
        reply.fill_array(header, count);
        self.streams += 1;
    }

    /// Completes the reply. Returns `false` if it contains no streams.
    fn finish(self, reply: &mut Reply<'_>) -> bool {
        if self.streams == 0 {
            return false;
        }
        match reply.version() {
            Version::Resp2 => reply.fill_array(self.header, self.streams),
            Version::Resp3 => reply.fill_map(self.header, self.streams),
        }
        true
    }
}

fn xread(call: &mut NodeCall<'_>) -> CommandResult {
    let (args, db) = (call.args, call.db);
    let query = Query::parse(args, Syntax::Xread, call.now_ms)?;
    let after = positions(call, query)?;
    let mut builder = ReplyBuilder::new(query, &mut call.reply);
    let mut repeats = Repeats::new(call.reply.position());
    for ((key, _), after) in query.keys_and_ids(args).zip(&after) {
        if !builder.has_capacity(&call.reply) {
            break;
        }
        let Some(first) = after.next() else { continue };
        let Some(stream) = call.dbs[db].get_as::<Stream>(key)? else {
            continue;
        };
        parts::load_new(stream, first, query, 1, &mut call.session.parts)?;
        builder.stream(&mut call.reply, key, false, |builder, reply| {
            let before = builder.entries;
            for entry in stream.range(first..=Id::MAX).take(query.count) {
                if !builder.has_capacity(reply) {
                    break;
                }
                entries::entry(reply, &entry);
                builder.entries += 1;
            }
            builder.entries - before
        });
        repeats.record_written(key, &call.reply)?;
    }
    if builder.finish(&mut call.reply) {
        return Ok(());
    }
    let stream_wait = StreamWait {
        after,
        wakes_on_delete: false,
        retry_ms: None,
    };
    wait(call, query, stream_wait)
}

/// Returns the ID after which to read each stream. A blocked client reuses the IDs that `$` and `+` first resolved to.
fn positions(call: &mut NodeCall<'_>, query: Query<'_>) -> Result<Vec<Id>, CommandError> {
    let waiter = call.registries.blocked.get(call.session.id());
    let stream_wait = waiter.and_then(|waiter| waiter.command.wait.stream());
    let known = stream_wait
        .map(|stream_wait| stream_wait.after.clone())
        .or_else(|| {
            let resume = call.session.forwarded.as_ref()?.resume.as_ref()?;
            Some(
                resume
                    .streams
                    .iter()
                    .map(|&(ms, seq)| Id { ms, seq })
                    .collect(),
            )
        });
    let mut positions = Vec::with_capacity(query.streams);
    for (index, (key, position)) in query.keys_and_ids(call.args).enumerate() {
        let stream = call.dbs[call.db].get_as::<Stream>(key)?;
        let known = known.as_ref().and_then(|known| known.get(index).copied());
        if let (b"+", Some(stream)) = (position, stream) {
            stream.load_last(&mut call.session.parts)?;
        }
        let last = || stream.map_or(Id::MIN, Stream::last_id);
        positions.push(match position {
            b"$" => known.unwrap_or_else(last),
            b"+" => known.unwrap_or_else(|| {
                let newest = stream.and_then(Stream::last);
                newest.map_or_else(last, |entry| entry.id.previous().unwrap_or(Id::MIN))
            }),
            b">" => {
                return Err(CommandError::new(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> \
                     option.",
                ));
            }
            id => ids::parse(id)?,
        });
    }
    Ok(positions)
}

/// Blocks the client if BLOCK was given, and otherwise replies with null.
fn wait(call: &mut NodeCall<'_>, query: Query<'_>, stream_wait: StreamWait) -> CommandResult {
    let Some(deadline) = query.block else {
        call.reply.null_array();
        return Ok(());
    };
    let keys = distinct(query.keys_and_ids(call.args).map(|(key, _)| key));
    call.wait(Wait::Entries(keys, stream_wait, deadline))
}

/// The entries that XREADGROUP reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadPosition {
    /// Entries not yet delivered to the group (`>`).
    New,
    /// The consumer's own pending entries after this ID.
    History(Id),
}

fn xreadgroup(call: &mut NodeCall<'_>) -> CommandResult {
    let args = call.args;
    let query = Query::parse(args, Syntax::Xreadgroup, call.now_ms)?;
    let Some((group, consumer)) = query.reader else {
        return Err(CommandError::SYNTAX);
    };
    let mut positions = Vec::with_capacity(query.streams);
    for (key, position) in query.keys_and_ids(args) {
        let stream = call.dbs[call.db].get_as::<Stream>(key)?;
        if stream.and_then(|stream| stream.group(group)).is_none() {
            return Err(no_such_key_or_group(
                key,
                group,
                " in XREADGROUP with GROUP option",
            ));
        }
        positions.push(parse_position(position)?);
    }
    let keys = query.keys_and_ids(args).map(|(key, _)| key);
    work::check_sources(&call.keys(), keys, work::traversal_steps)?;
    if call.params.has_tier() {
        parts::load_for_group(&mut call.keys(), (group, consumer), &positions, query)?;
    }
    let mut builder = ReplyBuilder::new(query, &mut call.reply);
    for ((key, _), position) in query.keys_and_ids(args).zip(positions) {
        if !builder.has_capacity(&call.reply) {
            break;
        }
        let reader = GroupConsumer {
            key,
            group,
            consumer,
        };
        read_for_consumer(&mut call.keys(), reader, position, &mut builder)?;
    }
    if builder.finish(&mut call.reply) {
        return Ok(());
    }
    let retry_ms = query.claim_ms.and_then(|idle_ms| {
        let keys = query.keys_and_ids(args).map(|(key, _)| key);
        keys.filter_map(|key| claimable_at(&mut call.keys(), key, group, idle_ms))
            .min()
    });
    let stream_wait = StreamWait {
        after: Vec::new(),
        wakes_on_delete: true,
        retry_ms,
    };
    wait(call, query, stream_wait)
}

fn parse_position(text: &[u8]) -> Result<ReadPosition, CommandError> {
    let meaningless = |id: char| {
        CommandError::text(format!(
            "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return an empty \
             result set."
        ))
    };
    match text {
        b">" => Ok(ReadPosition::New),
        b"$" => Err(meaningless('$')),
        b"+" => Err(meaningless('+')),
        id => ids::parse(id).map(|id| match id {
            Id::MAX => ReadPosition::New,
            id => ReadPosition::History(id),
        }),
    }
}

/// Reads one stream for a consumer.
fn read_for_consumer(
    call: &mut Call<'_>,
    reader: GroupConsumer<'_>,
    position: ReadPosition,
    builder: &mut ReplyBuilder<'_>,
) -> CommandResult {
    let (now_ms, db, query) = (seen_ms(call), call.db, builder.query);
    let Some(stream) = call.keys.get_mut::<Stream>(reader.key)? else {
        return Ok(());
    };
    let Some((owner, is_new)) = touch_consumer(stream, reader, now_ms) else {
        return Ok(());
    };
    if is_new {
        metadata_changed(call.changes, db, reader.key, "xgroup-createconsumer");
    }
    let (mut redelivered, mut read) = (Vec::new(), Vec::new());
    let is_history = position != ReadPosition::New;
    builder.stream(&mut call.reply, reader.key, is_history, |builder, reply| {
        let before = builder.entries;
        match position {
            ReadPosition::History(after) => {
                redelivered = write_history(stream, reader, owner, after, builder, reply)
            }
            ReadPosition::New => {
                if let Some(idle_ms) = query.claim_ms {
                    let before_ms = now_ms.saturating_sub(idle_ms);
                    redelivered = write_idle(stream, reader, (before_ms, now_ms), builder, reply);
                }
                let limit = query.count.saturating_sub(redelivered.len());
                read = write_new(stream, reader, limit, builder, reply);
            }
        }
        builder.entries - before
    });
    redeliver(stream, reader, owner, now_ms, &redelivered);
    stream.advance(reader.group, &read);
    if !query.is_noack {
        deliver(stream, reader, owner, now_ms, &read);
    }
    let group = stream.group(reader.group);
    let progress = group.map(|group| (group.last_id, group.entries_read));
    reader.propagate_claim(
        call,
        &redelivered,
        now_ms,
        Deliveries::Increment,
        CreatesPending::No,
        None,
    );
    if let (false, Some((last_id, entries_read))) = (read.is_empty(), progress) {
        if !query.is_noack {
            let once = Deliveries::Set(1);
            reader.propagate_claim(
                call,
                &read,
                now_ms,
                once,
                CreatesPending::Yes,
                Some(last_id),
            );
        }
        reader.propagate_position(call, last_id, entries_read);
    }
    if is_new && redelivered.is_empty() && (read.is_empty() || query.is_noack) {
        reader.propagate_create(call);
    }
    call.changes.dirty += u64::from(!redelivered.is_empty() || !read.is_empty());
    Ok(())
}

/// Writes the consumer's pending entries and returns the IDs of those that still exist.
fn write_history(
    stream: &Stream,
    reader: GroupConsumer<'_>,
    owner: ConsumerId,
    after: Id,
    builder: &mut ReplyBuilder<'_>,
    reply: &mut Reply<'_>,
) -> Vec<Id> {
    let (Some(group), Some(first)) = (stream.group(reader.group), after.next()) else {
        return Vec::new();
    };
    let mut existing = Vec::new();
    let own = group.pending_in(first..=Id::MAX, Some(owner));
    for (id, _) in own.take(builder.query.count) {
        if !builder.has_capacity(reply) {
            break;
        }
        builder.entries += 1;
        match stream.get(id) {
            Some(entry) => {
                entries::entry(reply, &entry);
                existing.push(id);
            }
            None => {
                reply.array(2);
                entries::id(reply, id);
                reply.null_array();
            }
        }
    }
    existing
}

/// Writes the pending entries that XNACK released or that were last delivered at or before `before_ms`, and returns
/// their IDs.
fn write_idle(
    stream: &mut Stream,
    reader: GroupConsumer<'_>,
    (before_ms, now_ms): (i64, i64),
    builder: &mut ReplyBuilder<'_>,
    reply: &mut Reply<'_>,
) -> Vec<Id> {
    if let Some(group) = stream.group_mut(reader.group) {
        group.index_by_age();
    }
    let (stream, mut redelivered) = (&*stream, Vec::new());
    let groups = stream.group(reader.group).into_iter();
    let idle = groups.flat_map(|group| {
        let idle = group.idle(before_ms);
        idle.filter_map(|id| Some((group.pending(id)?, stream.get(id)?)))
    });
    for (pending, entry) in idle {
        if redelivered.len() == builder.query.count || !builder.has_capacity(reply) {
            break;
        }
        reply.array(4);
        entries::id_and_fields(reply, &entry);
        reply.integer(now_ms.saturating_sub(pending.delivered_ms).max(0));
        reply.integer(pending.deliveries as i64);
        builder.entries += 1;
        redelivered.push(entry.id);
    }
    redelivered
}

/// Writes entries not yet delivered to the group and returns their IDs.
fn write_new(
    stream: &Stream,
    reader: GroupConsumer<'_>,
    limit: usize,
    builder: &mut ReplyBuilder<'_>,
    reply: &mut Reply<'_>,
) -> Vec<Id> {
    let group = stream.group(reader.group);
    let Some(first) = group.and_then(|group| group.last_id.next()) else {
        return Vec::new();
    };
    let mut read = Vec::new();
    for entry in stream.range(first..=Id::MAX).take(limit) {
        if !builder.has_capacity(reply) {
            break;
        }
        match builder.query.claim_ms {
            None => entries::entry(reply, &entry),
            // Use the format of claimed entries, with zero idle time and deliveries.
            Some(_) => {
                reply.array(4);
                entries::id_and_fields(reply, &entry);
                reply.integer(0);
                reply.integer(0);
            }
        }
        builder.entries += 1;
        read.push(entry.id);
    }
    read
}

fn deliver(
    stream: &mut Stream,
    reader: GroupConsumer<'_>,
    owner: ConsumerId,
    now_ms: i64,
    ids: &[Id],
) {
    let Some(group) = stream.group_mut(reader.group).filter(|_| !ids.is_empty()) else {
        return;
    };
    for id in ids {
        group.deliver(*id, Pending::new(Some(owner), now_ms, 1));
    }
    if let Some(consumer) = group.consumer_mut(owner) {
        consumer.active_ms = Some(now_ms);
    }
}

fn redeliver(
    stream: &mut Stream,
    reader: GroupConsumer<'_>,
    owner: ConsumerId,
    now_ms: i64,
    ids: &[Id],
) {
    let Some(group) = stream.group_mut(reader.group).filter(|_| !ids.is_empty()) else {
        return;
    };
    for id in ids {
        let pending = group.pending(*id);
        let deliveries = pending.map_or(1, |pending| increment_deliveries(pending.deliveries));
        group.deliver(*id, Pending::new(Some(owner), now_ms, deliveries));
    }
    if let Some(consumer) = group.consumer_mut(owner) {
        consumer.active_ms = Some(now_ms);
    }
}

/// Returns the earliest time at which an entry can be claimed, or `None` if none is pending.
fn claimable_at(call: &mut Call<'_>, key: &[u8], group: &[u8], idle_ms: i64) -> Option<i64> {
    let now_ms = call.now_ms;
    let stream = call.keys.get_mut::<Stream>(key).ok()??;
    stream.group_mut(group)?.index_by_age();
    let group = stream.group(group)?;
    let mut oldest = group.idle(i64::MAX).take(SCAN_MAX).peekable();
    oldest.peek()?;
    let existing = oldest.find(|id| stream.may_contain(*id));
    let since_ms = existing.and_then(|id| group.pending(id));
    let since_ms = since_ms.map_or(now_ms, |pending| pending.delivered_ms);
    Some(since_ms.saturating_add(idle_ms).max(now_ms + 1))
}

/// The key spec for the keys after the STREAMS keyword, which is searched for from argument `from`.
const fn after_streams(from: i32) -> KeySpec {
    KeySpec {
        flags: KeyFlags::RO_ACCESS.union(KeyFlags::INCOMPLETE),
        begin: BeginSearch::Keyword("STREAMS", from),
        find: FindKeys::Range {
            last: -1,
            step: 1,
            limit: 2,
        },
    }
}

pub(in crate::commands) static COMMANDS: &[Command] = &[
    Command {
        name: "xread",
        arity: -4,
        flags: Flags::BLOCKING
            .union(Flags::MOVABLEKEYS)
            .union(Flags::READONLY),
        acl: Acl::STREAM,
        keys: &[after_streams(1)],
        key_parser: Some(KeyParser::Streams),
        group: Group::Stream,
        since: "5.0.0",
        summary: "Returns the entries after the given IDs in one or more streams, optionally blocking until there are some.",
        complexity: "O(N) with N being the number of returned entries",
        args: "[COUNT count:integer] [MAXCOUNT maxcount:integer] [MAXSIZE maxsize:integer] \
               [BLOCK milliseconds:integer] STREAMS streams=(key:key... id...)",
        notes: &[
            ArgNote::on("maxcount").since("8.10.0"),
            ArgNote::on("maxsize").since("8.10.0"),
        ],
        run: Run::Node(xread),
        ..Command::DEFAULTS
    },
    Command {
        name: "xreadgroup",
        arity: -7,
        flags: Flags::BLOCKING
            .union(Flags::MOVABLEKEYS)
            .union(Flags::WRITE),
        acl: Acl::STREAM,
        keys: &[after_streams(4)],
        key_parser: Some(KeyParser::Streams),
        group: Group::Stream,
        since: "5.0.0",
        summary: "Reads entries as a consumer in a group, optionally blocking until there are some.",
        complexity: "O(M) for each stream, with M being the number of returned entries",
        args: "GROUP group-block=(group consumer) [COUNT count:integer] [MAXCOUNT maxcount:integer] \
               [MAXSIZE maxsize:integer] [BLOCK milliseconds:integer] [CLAIM min-idle-time:integer] [NOACK] \
               STREAMS streams=(key:key... id...)",
        notes: &[
            ArgNote::on("maxcount").since("8.10.0"),
            ArgNote::on("maxsize").since("8.10.0"),
            ArgNote::on("min-idle-time").since("8.4.0"),
        ],
        run: Run::Node(xreadgroup),
        ..Command::DEFAULTS
    },
];
