//! XINFO: reports on streams, consumer groups and consumers.

use almandine_catalog::index::wrong_subcommand_syntax;
use almandine_catalog::{Acl, Args, Fault, Flags, Group, KeyFlags, KeySpec};
use almandine_protocol::{Reply, Reserved};
use almandine_storage::Stream;
use almandine_storage::stream::{self, Consumer, Id};

use super::super::help::help;
use super::super::{Call, Command, Outcome, Run};
use super::{entries, no_such_group};

/// Default COUNT for FULL.
const SHOWN: usize = 10;

/// Writes a map whose size is not known in advance.
struct InfoFields<'a, 'b> {
    reply: &'a mut Reply<'b>,
    place: Reserved,
    count: usize,
}

impl<'a, 'b> InfoFields<'a, 'b> {
    fn begin(reply: &'a mut Reply<'b>) -> Self {
        let place = reply.reserve();
        InfoFields {
            reply,
            place,
            count: 0,
        }
    }

    /// Writes a field name and returns the reply, to which the caller writes the value.
    fn of(&mut self, name: &str) -> &mut Reply<'b> {
        self.reply.bulk(name.as_bytes());
        self.count += 1;
        self.reply
    }

    fn number(&mut self, name: &str, n: u64) {
        self.of(name).integer(n as i64);
    }

    fn id(&mut self, name: &str, id: Id) {
        entries::id(self.of(name), id);
    }

    fn end(self) {
        self.reply.fill_map(self.place, self.count);
    }
}

/// The level of detail in XINFO STREAM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    Summary,
    /// Full detail, with at most this many elements per list.
    Full(usize),
}

impl Extent {
    /// Parses `[FULL [COUNT count]]`. A count of 0 means unlimited.
    fn parse(args: Args<'_>) -> Result<Self, Fault> {
        match args.len() {
            3 => Ok(Extent::Summary),
            4 if args.is(3, "full") => Ok(Extent::Full(SHOWN)),
            6 if args.is(3, "full") && args.is(4, "count") => Ok(match args.integer(5)? {
                ..0 => Extent::Full(SHOWN),
                0 => Extent::Full(usize::MAX),
                count => Extent::Full(count as usize),
            }),
            _ => Err(wrong_subcommand_syntax(args)),
        }
    }
}

fn xinfo_stream(call: &mut Call<'_>) -> Outcome {
    let now_ms = call.now_ms;
    let stream = call.dbs[call.db].stream(call.args.at(2))?;
    let stream = stream.ok_or(Fault::NO_SUCH_KEY)?;
    let extent = Extent::parse(call.args)?;
    let mut facts = InfoFields::begin(&mut call.reply);
    facts.number("length", stream.len());
    facts.number("radix-tree-keys", stream.node_count() as u64);
    // Streams have no radix tree here. Approximate a small one: a node per key plus the root.
    facts.number("radix-tree-nodes", stream.node_count() as u64 + 1);
    facts.id("last-generated-id", stream.last_id());
    facts.id("max-deleted-entry-id", stream.max_deleted_id());
    facts.number("entries-added", stream.added());
    facts.id("recorded-first-entry-id", stream.first_id());
    if let Some(known) = stream.producers() {
        let (producers, names) = known.tracked(now_ms);
        facts.number("idmp-duration", known.duration_s);
        facts.number("idmp-maxsize", known.most as u64);
        facts.number("pids-tracked", producers as u64);
        facts.number("iids-tracked", names as u64);
        facts.number("iids-added", known.added);
        facts.number("iids-duplicates", known.duplicates);
    }
    match extent {
        Extent::Summary => summarize(stream, &mut facts),
        Extent::Full(most) => show(stream, most, &mut facts),
    }
    facts.end();
    Ok(())
}

fn summarize(stream: &Stream, facts: &mut InfoFields<'_, '_>) {
    facts.number("groups", stream.groups().len() as u64);
    let first = stream.range(Id::MIN..=Id::MAX).next();
    for (name, entry) in [("first-entry", first), ("last-entry", stream.last())] {
        let reply = facts.of(name);
        match entry {
            Some(entry) => entries::entry(reply, &entry),
            None => reply.null(),
        }
    }
}

fn show(stream: &Stream, most: usize, facts: &mut InfoFields<'_, '_>) {
    let reply = facts.of("entries");
    let (place, mut length) = (reply.reserve(), 0);
    for entry in stream.range(Id::MIN..=Id::MAX).take(most) {
        entries::entry(reply, &entry);
        length += 1;
    }
    reply.fill_array(place, length);
    let reply = facts.of("groups");
    reply.array(stream.groups().len());
    for (name, group) in stream.groups() {
        show_group(stream, name, group, most, reply);
    }
}

fn show_group(
    stream: &Stream,
    name: &[u8],
    group: &stream::Group,
    most: usize,
    reply: &mut Reply<'_>,
) {
    let mut facts = InfoFields::begin(reply);
    facts.of("name").bulk(name);
    facts.id("last-delivered-id", group.last_id);
    progress(stream, group, &mut facts);
    facts.number("pel-count", group.pending_count() as u64);
    let released = group.released_count();
    if released > 0 {
        facts.number("nacked-count", released as u64);
    }
    let reply = facts.of("pending");
    reply.array(group.pending_count().min(most));
    for (id, pending) in group.pending_in(Id::MIN..=Id::MAX, None).take(most) {
        let owner = pending.owner.and_then(|owner| group.consumer(owner));
        reply.array(4);
        entries::id(reply, id);
        reply.bulk(owner.map_or(b"", |owner| &owner.name));
        reply.integer(pending.delivered_ms);
        reply.integer(pending.deliveries as i64);
    }
    let reply = facts.of("consumers");
    reply.array(group.consumer_count());
    for consumer in group.consumers() {
        show_consumer(group, consumer, most, reply);
    }
    facts.end();
}

fn show_consumer(group: &stream::Group, consumer: &Consumer, most: usize, reply: &mut Reply<'_>) {
    let mut facts = InfoFields::begin(reply);
    facts.of("name").bulk(&consumer.name);
    facts.of("seen-time").integer(consumer.seen_ms);
    let active_ms = consumer.active_ms.unwrap_or(-1);
    facts.of("active-time").integer(active_ms);
    facts.number("pel-count", consumer.pending_count() as u64);
    let reply = facts.of("pending");
    reply.array(consumer.pending_count().min(most));
    let own = group.pending_in(Id::MIN..=Id::MAX, group.find(&consumer.name));
    for (id, pending) in own.take(most) {
        reply.array(3);
        entries::id(reply, id);
        reply.integer(pending.delivered_ms);
        reply.integer(pending.deliveries as i64);
    }
    facts.end();
}

/// Writes a group's `entries-read` and `lag`.
fn progress(stream: &Stream, group: &stream::Group, facts: &mut InfoFields<'_, '_>) {
    let read = group.entries_read.map(|read| read as i64);
    for (name, n) in [("entries-read", read), ("lag", stream.lag(group))] {
        let reply = facts.of(name);
        match n {
            Some(n) => reply.integer(n),
            None => reply.null(),
        }
    }
}

fn xinfo_groups(call: &mut Call<'_>) -> Outcome {
    let stream = call.dbs[call.db].stream(call.args.at(2))?;
    let stream = stream.ok_or(Fault::NO_SUCH_KEY)?;
    call.reply.array(stream.groups().len());
    for (name, group) in stream.groups() {
        let mut facts = InfoFields::begin(&mut call.reply);
        facts.of("name").bulk(name);
        facts.number("consumers", group.consumer_count() as u64);
        facts.number("pending", group.pending_count() as u64);
        facts.id("last-delivered-id", group.last_id);
        progress(stream, group, &mut facts);
        facts.end();
    }
    Ok(())
}

fn xinfo_consumers(call: &mut Call<'_>) -> Outcome {
    let (key, name, now_ms) = (call.args.at(2), call.args.at(3), call.now_ms);
    let stream = call.dbs[call.db].stream(key)?;
    let group = stream.ok_or(Fault::NO_SUCH_KEY)?.group(name);
    let group = group.ok_or_else(|| no_such_group(key, name))?;
    call.reply.array(group.consumer_count());
    for consumer in group.consumers() {
        let since = |ms: i64| now_ms.saturating_sub(ms).max(0);
        let mut facts = InfoFields::begin(&mut call.reply);
        facts.of("name").bulk(&consumer.name);
        facts.number("pending", consumer.pending_count() as u64);
        facts.of("idle").integer(since(consumer.seen_ms));
        let inactive = consumer.active_ms.map_or(-1, since);
        facts.of("inactive").integer(inactive);
        facts.end();
    }
    Ok(())
}

fn xinfo_help(call: &mut Call<'_>) -> Outcome {
    help(&mut call.reply, "XINFO", HELP);
    Ok(())
}

const HELP: &[(&str, &[&str])] = &[
    (
        "CONSUMERS <key> <groupname>",
        &["Show consumers of <groupname>."],
    ),
    ("GROUPS <key>", &["Show the stream consumer groups."]),
    (
        "STREAM <key> [FULL [COUNT <count>]",
        &["Show information about the stream."],
    ),
];

pub(in crate::commands) static COMMANDS: &[Command] = &[Command {
    name: "xinfo",
    arity: -2,
    flags: Flags::empty(),
    acl: Acl::empty(),
    keys: &[],
    group: Group::Stream,
    since: "5.0.0",
    summary: "Shows streams, their groups and the consumers of these.",
    complexity: "Depends on subcommand.",
    args: "",
    run: Run::Container(&[
        Command {
            name: "xinfo|consumers",
            arity: 4,
            flags: Flags::READONLY,
            acl: Acl::STREAM,
            keys: &[KeySpec::key(2, KeyFlags::RO.union(KeyFlags::ACCESS))],
            group: Group::Stream,
            since: "5.0.0",
            summary: "Lists the consumers of a group.",
            complexity: "O(1)",
            args: "key:key group",
            tips: &["nondeterministic_output"],
            run: Run::Shard(xinfo_consumers),
            ..Command::PLAIN
        },
        Command {
            name: "xinfo|groups",
            arity: 3,
            flags: Flags::READONLY,
            acl: Acl::STREAM,
            keys: &[KeySpec::key(2, KeyFlags::RO.union(KeyFlags::ACCESS))],
            group: Group::Stream,
            since: "5.0.0",
            summary: "Lists the groups of a stream.",
            complexity: "O(1)",
            args: "key:key",
            run: Run::Shard(xinfo_groups),
            ..Command::PLAIN
        },
        Command {
            name: "xinfo|help",
            arity: 2,
            flags: Flags::LOADING.union(Flags::STALE),
            acl: Acl::STREAM,
            keys: &[],
            group: Group::Stream,
            since: "5.0.0",
            summary: "Explains the subcommands.",
            complexity: "O(1)",
            args: "",
            run: Run::Node(xinfo_help),
            ..Command::PLAIN
        },
        Command {
            name: "xinfo|stream",
            arity: -3,
            flags: Flags::READONLY,
            acl: Acl::STREAM,
            keys: &[KeySpec::key(2, KeyFlags::RO.union(KeyFlags::ACCESS))],
            group: Group::Stream,
            since: "5.0.0",
            summary: "Describes a stream.",
            complexity: "O(1)",
            args: "key:key [full-block=(FULL [COUNT count:integer])]",
            run: Run::Shard(xinfo_stream),
            ..Command::PLAIN
        },
    ]),
    ..Command::PLAIN
}];
