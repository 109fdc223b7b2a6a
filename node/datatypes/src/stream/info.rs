//! XINFO: reports on streams, consumer groups and consumers.

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::params::RedisVersion;
use almandine_catalog::{Acl, Args, CommandError, Flags, Group, KeyFlags, KeySpec};
use almandine_protocol::{Reply, Reserved};
use almandine_storage::Stream;
use almandine_storage::types::list::End;
use almandine_storage::types::stream::{self, Consumer, Id};

use super::{entries, no_such_group};
use crate::{Call, Command, CommandResult, Run, help};

/// Default COUNT for FULL.
const DEFAULT_COUNT: usize = 10;
/// The Redis version that added the idempotency fields. Some older clients reject unknown fields.
const IDMP_SINCE: [u8; 3] = [8, 6, 0];
/// The Redis version that added `nacked-count`.
const NACK_SINCE: [u8; 3] = [8, 8, 0];

/// Writes a map whose size is not known in advance.
struct InfoFields<'a, 'b> {
    reply: &'a mut Reply<'b>,
    header: Reserved,
    count: usize,
}

impl<'a, 'b> InfoFields<'a, 'b> {
    fn new(reply: &'a mut Reply<'b>) -> Self {
        let header = reply.reserve();
        InfoFields {
            reply,
            header,
            count: 0,
        }
    }

    /// Writes a field name and returns the reply, to which the caller writes the value.
    fn field(&mut self, name: &str) -> &mut Reply<'b> {
        self.reply.bulk(name.as_bytes());
        self.count += 1;
        self.reply
    }

    fn number(&mut self, name: &str, n: u64) {
        self.field(name).integer(n as i64);
    }

    fn id(&mut self, name: &str, id: Id) {
        entries::id(self.field(name), id);
    }

    fn finish(self) {
        self.reply.fill_map(self.header, self.count);
    }
}

/// The level of detail in XINFO STREAM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Detail {
    Summary,
    /// Full detail, with at most this many elements per list.
    Full(usize),
}

impl Detail {
    /// Parses `[FULL [COUNT count]]`. A count of 0 means unlimited.
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        match args.len() {
            3 => Ok(Detail::Summary),
            4 if args.is(3, "full") => Ok(Detail::Full(DEFAULT_COUNT)),
            6 if args.is(3, "full") && args.is(4, "count") => Ok(match args.integer(5)? {
                ..0 => Detail::Full(DEFAULT_COUNT),
                0 => Detail::Full(usize::MAX),
                count => Detail::Full(count as usize),
            }),
            _ => Err(wrong_subcommand_syntax(args)),
        }
    }
}

fn xinfo_stream(call: &mut Call<'_>) -> CommandResult {
    let now_ms = call.now_ms;
    let stream = call.keys.get_as::<Stream>(call.args.at(2))?;
    let stream = stream.ok_or(CommandError::NO_SUCH_KEY)?;
    let detail = Detail::parse(call.args)?;
    let shown = match detail {
        Detail::Summary => 1,
        Detail::Full(limit) => limit,
    };
    stream.load_range(Id::MIN..=Id::MAX, End::Right, shown, call.parts)?;
    stream.load_last(call.parts)?;
    let mut fields = InfoFields::new(&mut call.reply);
    fields.number("length", stream.len());
    fields.number("radix-tree-keys", stream.node_count() as u64);
    // Streams have no radix tree here. Approximate a small one: a node per key plus the root.
    fields.number("radix-tree-nodes", stream.node_count() as u64 + 1);
    fields.id("last-generated-id", stream.last_id());
    fields.id("max-deleted-entry-id", stream.max_deleted_id());
    fields.number("entries-added", stream.added());
    fields.id("recorded-first-entry-id", stream.first_id());
    let (idmp, params) = (stream.producers(), call.params);
    if idmp.is_some() || params.redis_version.0 >= IDMP_SINCE {
        let (producers, iids) = idmp.map_or((0, 0), |it| it.tracked(now_ms));
        let defaults = (params.stream_idmp_duration, params.stream_idmp_maxsize);
        let (duration_s, max_size) = idmp.map_or(defaults, |it| (it.duration_s, it.max_size));
        fields.number("idmp-duration", duration_s);
        fields.number("idmp-maxsize", max_size as u64);
        fields.number("pids-tracked", producers as u64);
        fields.number("iids-tracked", iids as u64);
        fields.number("iids-added", idmp.map_or(0, |it| it.added));
        fields.number("iids-duplicates", idmp.map_or(0, |it| it.duplicates));
    }
    match detail {
        Detail::Summary => summarize(stream, &mut fields),
        Detail::Full(limit) => write_full(stream, limit, params.redis_version, &mut fields),
    }
    fields.finish();
    Ok(())
}

fn summarize(stream: &Stream, fields: &mut InfoFields<'_, '_>) {
    fields.number("groups", stream.groups().len() as u64);
    let first = stream.range(Id::MIN..=Id::MAX).next();
    for (name, entry) in [("first-entry", first), ("last-entry", stream.last())] {
        let reply = fields.field(name);
        match entry {
            Some(entry) => entries::entry(reply, &entry),
            None => reply.null(),
        }
    }
}

fn write_full(
    stream: &Stream,
    limit: usize,
    version: RedisVersion,
    fields: &mut InfoFields<'_, '_>,
) {
    let reply = fields.field("entries");
    let (header, mut length) = (reply.reserve(), 0);
    for entry in stream.range(Id::MIN..=Id::MAX).take(limit) {
        entries::entry(reply, &entry);
        length += 1;
    }
    reply.fill_array(header, length);
    let reply = fields.field("groups");
    reply.array(stream.groups().len());
    for (name, group) in stream.groups() {
        write_group(stream, name, group, limit, version, reply);
    }
}

fn write_group(
    stream: &Stream,
    name: &[u8],
    group: &stream::Group,
    limit: usize,
    version: RedisVersion,
    reply: &mut Reply<'_>,
) {
    let mut fields = InfoFields::new(reply);
    fields.field("name").bulk(name);
    fields.id("last-delivered-id", group.last_id);
    progress(stream, group, &mut fields);
    fields.number("pel-count", group.pending_count() as u64);
    let released = group.released_count();
    if released > 0 || version.0 >= NACK_SINCE {
        fields.number("nacked-count", released as u64);
    }
    let reply = fields.field("pending");
    reply.array(group.pending_count().min(limit));
    for (id, pending) in group.pending_in(Id::MIN..=Id::MAX, None).take(limit) {
        let owner = pending.owner.and_then(|owner| group.consumer(owner));
        reply.array(4);
        entries::id(reply, id);
        reply.bulk(owner.map_or(b"", |owner| &owner.name));
        reply.integer(pending.delivered_ms);
        reply.integer(pending.deliveries as i64);
    }
    let reply = fields.field("consumers");
    reply.array(group.consumer_count());
    for consumer in group.consumers() {
        write_consumer(group, consumer, limit, reply);
    }
    fields.finish();
}

fn write_consumer(group: &stream::Group, consumer: &Consumer, limit: usize, reply: &mut Reply<'_>) {
    let mut fields = InfoFields::new(reply);
    fields.field("name").bulk(&consumer.name);
    fields.field("seen-time").integer(consumer.seen_ms);
    let active_ms = consumer.active_ms.unwrap_or(-1);
    fields.field("active-time").integer(active_ms);
    fields.number("pel-count", consumer.pending_count() as u64);
    let reply = fields.field("pending");
    reply.array(consumer.pending_count().min(limit));
    let own = group.pending_in(Id::MIN..=Id::MAX, group.find(&consumer.name));
    for (id, pending) in own.take(limit) {
        reply.array(3);
        entries::id(reply, id);
        reply.integer(pending.delivered_ms);
        reply.integer(pending.deliveries as i64);
    }
    fields.finish();
}

/// Writes a group's `entries-read` and `lag`.
fn progress(stream: &Stream, group: &stream::Group, fields: &mut InfoFields<'_, '_>) {
    let read = group.entries_read.map(|read| read as i64);
    for (name, n) in [("entries-read", read), ("lag", stream.lag(group))] {
        let reply = fields.field(name);
        match n {
            Some(n) => reply.integer(n),
            None => reply.null(),
        }
    }
}

fn xinfo_groups(call: &mut Call<'_>) -> CommandResult {
    let stream = call.keys.get_as::<Stream>(call.args.at(2))?;
    let stream = stream.ok_or(CommandError::NO_SUCH_KEY)?;
    call.reply.array(stream.groups().len());
    for (name, group) in stream.groups() {
        let mut fields = InfoFields::new(&mut call.reply);
        fields.field("name").bulk(name);
        fields.number("consumers", group.consumer_count() as u64);
        fields.number("pending", group.pending_count() as u64);
        fields.id("last-delivered-id", group.last_id);
        progress(stream, group, &mut fields);
        fields.finish();
    }
    Ok(())
}

fn xinfo_consumers(call: &mut Call<'_>) -> CommandResult {
    let (key, name, now_ms) = (call.args.at(2), call.args.at(3), call.now_ms);
    let stream = call.keys.get_as::<Stream>(key)?;
    let group = stream.ok_or(CommandError::NO_SUCH_KEY)?.group(name);
    let group = group.ok_or_else(|| no_such_group(key, name))?;
    call.reply.array(group.consumer_count());
    for consumer in group.consumers() {
        let since = |ms: i64| now_ms.saturating_sub(ms).max(0);
        let mut fields = InfoFields::new(&mut call.reply);
        fields.field("name").bulk(&consumer.name);
        fields.number("pending", consumer.pending_count() as u64);
        fields.field("idle").integer(since(consumer.seen_ms));
        let inactive = consumer.active_ms.map_or(-1, since);
        fields.field("inactive").integer(inactive);
        fields.finish();
    }
    Ok(())
}

const FAMILY: Command = Command {
    acl: Acl::STREAM,
    group: Group::Stream,
    since: "5.0.0",
    complexity: "O(1)",
    ..Command::DEFAULTS
};

pub static COMMANDS: &[Command] = &[Command {
    name: "xinfo",
    arity: -2,
    flags: Flags::empty(),
    acl: Acl::empty(),
    keys: &[],
    summary: "Groups the subcommands that inspect streams, consumer groups and consumers.",
    complexity: "Depends on subcommand.",
    args: "",
    run: Run::Container(&[
        Command {
            name: "xinfo|consumers",
            arity: 4,
            flags: Flags::READONLY,
            keys: &[KeySpec::key(2, KeyFlags::RO_ACCESS)],
            summary: "Lists the consumers of a group.",
            args: "key:key group",
            tips: &["nondeterministic_output"],
            run: Run::Keyspace(xinfo_consumers),
            ..FAMILY
        },
        Command {
            name: "xinfo|groups",
            arity: 3,
            flags: Flags::READONLY,
            keys: &[KeySpec::key(2, KeyFlags::RO_ACCESS)],
            summary: "Lists the groups of a stream.",
            args: "key:key",
            run: Run::Keyspace(xinfo_groups),
            ..FAMILY
        },
        Command {
            name: "xinfo|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            keys: &[],
            summary: "Describes the subcommands.",
            args: "",
            run: Run::Keyspace(|call| help::reply(call, COMMANDS)),
            ..FAMILY
        },
        Command {
            name: "xinfo|stream",
            arity: -3,
            flags: Flags::READONLY,
            keys: &[KeySpec::key(2, KeyFlags::RO_ACCESS)],
            summary: "Describes a stream.",
            args: "key:key [full-block=(FULL [COUNT count:integer])]",
            run: Run::Keyspace(xinfo_stream),
            ..FAMILY
        },
    ]),
    ..FAMILY
}];
